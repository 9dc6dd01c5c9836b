//! A node in the process of the test, with free ports and its own data directory.

use std::ops::Deref;

use clap::{Args, Command, FromArgMatches};
use roster::server::Server;
use roster_api::dns::DnsSettings;
use roster_engine::node::Stats;
use roster_model::ClientId;
use roster_settings::{RawSettings, ServerSettings};
use tempfile::TempDir;

use super::{DEADLINE, Node, data_directory, eventually};
use crate::TIMERS;

pub struct EmbeddedNode {
    node: Node,
    server: Server,
    /// The data directory. It is deleted with the node.
    _data: TempDir,
}

impl Deref for EmbeddedNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl EmbeddedNode {
    /// Starts a node with the default settings for tests.
    pub async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    /// Starts a node with the default settings for tests, changed by `change`.
    pub async fn start_with(change: impl FnOnce(&mut RawSettings)) -> Self {
        Self::launch(change, |_| {}).await
    }

    /// Starts a node with a DNS server on a free port.
    pub async fn start_with_dns(change: impl FnOnce(&mut DnsSettings)) -> Self {
        Self::launch_with_dns(|_| {}, change).await
    }

    /// Starts a node with a DNS server on a free port, and with other settings changed by `change`.
    pub async fn start_with_dns_and(change: impl FnOnce(&mut RawSettings)) -> Self {
        Self::launch_with_dns(change, |_| {}).await
    }

    async fn launch_with_dns(
        change: impl FnOnce(&mut RawSettings),
        change_dns: impl FnOnce(&mut DnsSettings),
    ) -> Self {
        // The setting cannot choose a free port, because 0 turns DNS off.
        let on = |settings: &mut RawSettings| {
            settings.dns_port = Some(1);
            change(settings);
        };
        Self::launch(on, |settings| {
            let dns = settings.dns.as_mut().expect("DNS is on");
            dns.port = 0;
            change_dns(dns);
        })
        .await
    }

    async fn launch(
        change: impl FnOnce(&mut RawSettings),
        amend: impl FnOnce(&mut ServerSettings),
    ) -> Self {
        // A setting in the environment would change the tests.
        let leak = std::env::vars_os()
            .map(|(name, _)| name)
            .find(|name| name.to_string_lossy().starts_with("ROSTER_"));
        assert_eq!(
            leak, None,
            "tests need an environment without settings of the server"
        );

        let timers = RawSettings::augment_args(Command::new("roster").no_binary_name(true))
            .get_matches_from(TIMERS.flags());
        let data = data_directory();
        let mut raw = RawSettings {
            port: Some(0),
            data: Some(data.path().join("node")),
            ..RawSettings::from_arg_matches(&timers).expect("legal timers")
        };
        // Tests and recordings have instances at addresses that may exist in the network of this
        // machine.
        raw.probe_targets = Some("loopback".parse().expect("legal"));
        // No other node takes the clients, so closing their connections in groups only takes time.
        raw.shutdown_grace_period = Some("0s".parse().expect("a span"));
        // Tests wait for the push of one change before they make the next, so nothing would merge.
        raw.push_window = Some("10ms".parse().expect("a span"));
        change(&mut raw);

        let mut settings = raw.load(None).expect("legal settings");
        amend(&mut settings);
        let server = Server::start(&settings).await.expect("the node starts");
        let [http_port, grpc_port] = server.addresses().map(|address| address.port());
        Self {
            node: Node::at(http_port, grpc_port, DEADLINE),
            server,
            _data: data,
        }
    }

    pub fn stats(&self) -> Stats {
        self.server.connections().runtime().stats()
    }

    /// Waits until `holds` returns true.
    pub async fn until(&self, holds: impl Fn(&Self) -> bool) {
        eventually("the node is in the expected state", async || holds(self)).await;
    }

    pub fn server(&self) -> &Server {
        &self.server
    }

    pub async fn until_set_up(&self, connection: &ClientId) {
        self.until(|node| node.is_set_up(connection)).await;
    }

    pub async fn until_ended(&self, connection: &ClientId) {
        self.until(|node| !node.is_set_up(connection)).await;
    }

    /// Waits until the instances of an ended connection are gone. They leave the registry a moment
    /// after the connection has left its table.
    pub async fn until_removed(&self, connection: &ClientId) {
        self.until_ended(connection).await;
        let views = self.server.connections().runtime().reader().views();
        self.until(|_| views.count_publications(connection) == 0)
            .await;
    }

    fn is_set_up(&self, connection: &ClientId) -> bool {
        let all = self.server.connections().all();
        all.iter().any(|open| open.id() == connection)
    }

    pub async fn stop(self) {
        self.server.stop().await;
    }
}
