//! The nodes that a command talks to, with or without TLS.

use std::{
    env, fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    num::NonZeroU16,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
};

use clap::Args;
use reqwest::{Client, Method, RequestBuilder};
use roster_auth::COMMAND_LINE_AGENT;
use roster_model::HostPort;
use roster_net::{http::client_builder, tls::ClientTlsArgs};
use roster_process::login_of_commands;

use crate::{login::TokenFile, wrong_names::prefer_strict};

/// The default main port of a node.
pub(super) const DEFAULT_PORT: u16 = 8_848;
/// The header for a token. A proxy may replace `Authorization` with its own password.
const TOKEN_HEADER: &str = "accesstoken";

/// The nodes that a command may talk to. Requests and messages refer to the current one.
#[derive(Args, Debug)]
pub(super) struct NodeAddress {
    /// Node addresses, comma-separated.
    ///
    /// The first ready node is used. The default port is 8848, and https://HOST:PORT uses TLS.
    /// Falls back to ROSTER_HOST and ROSTER_PORT.
    #[arg(
        long,
        env = "ROSTER_SERVER",
        default_value_t = ServerList::from_environment(),
        value_name = "HOST[:PORT],...",
        value_parser = parse_list
    )]
    server: ServerList,
    /// The position of the current node in the list.
    #[arg(skip)]
    current: AtomicUsize,
    #[command(flatten)]
    tls: ClientTlsArgs,
    /// Replaces all other credentials.
    #[arg(skip)]
    token: Option<String>,
}

/// At least one `HOST:PORT` or URL.
#[derive(Clone, Debug)]
struct ServerList(Vec<String>);

impl ServerList {
    /// The node that a `roster server` with the environment of this process is. So the health check
    /// and all other commands in a container find its node.
    fn from_environment() -> Self {
        let host = env::var("ROSTER_HOST").unwrap_or_default();
        let port = env::var("ROSTER_PORT").unwrap_or_default();
        Self(vec![local_address(&host, &port).to_string()])
    }
}

impl fmt::Display for ServerList {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.join(","))
    }
}

/// Where this machine reaches a node with the settings `host` and `port`. Values that name no
/// address count as missing: Kubernetes sets `ROSTER_PORT=tcp://…` in the pods of applications.
fn local_address(host: &str, port: &str) -> SocketAddr {
    let host = host
        .parse::<IpAddr>()
        .ok()
        .filter(|host| !host.is_unspecified());
    let port = port.parse().map_or(DEFAULT_PORT, NonZeroU16::get);
    SocketAddr::new(host.unwrap_or(Ipv4Addr::LOCALHOST.into()), port)
}

/// Parses `--server`.
fn parse_list(text: &str) -> Result<ServerList, String> {
    let mut addresses = Vec::new();
    for entry in text.split(',').map(str::trim) {
        let address = parse_address(entry)
            .ok_or_else(|| format!("`{entry}` is not HOST, HOST:PORT or https://HOST:PORT"))?;
        addresses.push(address);
    }

    // A failover must not send a password without TLS.
    let with_tls = addresses
        .iter()
        .filter(|address| address.starts_with("https://"));
    if (1..addresses.len()).contains(&with_tls.count()) {
        return Err("write https:// before all addresses, or before none".to_owned());
    }
    Ok(ServerList(addresses))
}

/// Checks one address, and gives a host the default port. A URL without a port keeps that of its
/// scheme, because it usually names a proxy.
fn parse_address(text: &str) -> Option<String> {
    if let Some((scheme, _)) = text.split_once("://") {
        let is_valid = matches!(scheme, "http" | "https") && reqwest::Url::parse(text).is_ok();
        return is_valid.then(|| text.to_owned());
    }

    let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let address = if host.parse::<Ipv6Addr>().is_ok() {
        format!("[{host}]:{DEFAULT_PORT}")
    } else if host.parse::<HostPort>().is_ok() {
        host.to_owned()
    } else if host.parse::<u32>().is_ok() {
        // This is a port without a host, but a URL would take it for an IP address.
        return None;
    } else {
        format!("{host}:{DEFAULT_PORT}")
    };
    address.parse::<HostPort>().ok()?;
    Some(format!("{address}{path}"))
}

impl NodeAddress {
    /// A node without TLS.
    pub(super) fn plain(addresses: &str) -> Self {
        Self {
            server: ServerList(addresses.split(',').map(str::to_owned).collect()),
            current: AtomicUsize::new(0),
            tls: ClientTlsArgs::default(),
            token: None,
        }
    }

    /// The position of the current node in the list.
    pub(super) fn position(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    /// The positions of all nodes, beginning with the current one.
    pub(super) fn positions(&self) -> Vec<usize> {
        let current = self.position();
        (current..self.server.0.len()).chain(0..current).collect()
    }

    /// Makes the node at `position` the current one.
    pub(super) fn select(&self, position: usize) {
        self.current.store(position, Ordering::Relaxed);
    }

    /// Makes the next node of the list the current one.
    pub(super) fn select_next(&self) {
        self.select((self.position() + 1) % self.server.0.len());
    }

    /// The same options for only the nodes at `positions`, which must not be empty.
    pub(super) fn only(&self, positions: &[usize]) -> Self {
        let addresses = positions.iter().map(|at| self.server.0[*at].clone());
        Self {
            server: ServerList(addresses.collect()),
            current: AtomicUsize::new(0),
            tls: self.tls.clone(),
            token: self.token.clone(),
        }
    }

    /// Each node of the list by itself.
    pub(super) fn each(&self) -> impl Iterator<Item = Self> {
        (0..self.server.0.len()).map(|position| self.only(&[position]))
    }

    /// Rejects a list. A command about the node that it talks to must not fail over to another.
    pub(super) fn require_one(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.server.0.len() == 1,
            "this command queries a single node; pass one of these to --server: {}",
            self.server.0.join(", ")
        );
        Ok(())
    }

    fn address(&self) -> &str {
        &self.server.0[self.position()]
    }

    /// Sends this token, whatever the environment has.
    pub(super) fn with_token(self, token: String) -> Self {
        Self {
            token: Some(token),
            ..self
        }
    }

    /// The URL of a path on this node.
    pub(super) fn url(&self, path: &str) -> String {
        let address = self.address().trim_end_matches('/');
        if address.contains("://") {
            format!("{address}{path}")
        } else {
            format!("{}://{address}{path}", self.tls.default_scheme())
        }
    }

    /// The file with the CA of the node's certificate, if it is given.
    pub(super) fn ca(&self) -> Option<&Path> {
        self.tls.ca.as_deref()
    }

    /// Prepares a request without credentials. Probes use it, because they also go to addresses
    /// that the command will not use, and where another program may listen.
    pub(super) fn anonymous_request(
        &self,
        method: Method,
        path: &str,
    ) -> anyhow::Result<RequestBuilder> {
        Ok(self.client()?.request(method, self.url(path)))
    }

    /// Prepares a request to a path on this node. The credentials come from the environment or else
    /// from `roster login`, because other users of the machine could see them in a flag.
    pub(super) fn request(&self, method: Method, path: &str) -> anyhow::Result<RequestBuilder> {
        let request = prefer_strict(self.anonymous_request(method, path)?);
        if let Some(token) = &self.token {
            return Ok(request.header(TOKEN_HEADER, token));
        }
        if let Some((user, password)) = login_of_commands()? {
            return Ok(request.basic_auth(user, Some(password)));
        }

        // Accounts of services often have no home directory, and many requests need no login.
        if let Ok(mut file) = TokenFile::load()
            && let Some(token) = file.take(self)
        {
            return Ok(request.header(TOKEN_HEADER, token));
        }
        Ok(request)
    }

    /// Builds an HTTP client that trusts `--ca` or else the CAs of the system, with the client
    /// certificate if there is one.
    fn client(&self) -> anyhow::Result<Client> {
        let tls = self.tls.config_for(&self.url(""))?;
        Ok(client_builder(tls).user_agent(COMMAND_LINE_AGENT).build()?)
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.address())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
    };

    use super::*;

    #[test]
    fn a_token_leaves_the_authorization_header_to_proxies() {
        let node = NodeAddress::plain("proxy:80").with_token("t".to_owned());
        let request = node.request(Method::GET, "/").unwrap().build().unwrap();
        assert_eq!(request.headers()["accesstoken"], "t");
        assert!(!request.headers().contains_key("authorization"));
    }

    #[tokio::test]
    async fn a_probe_sends_no_credentials() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let (socket, _) = listener.accept().unwrap();
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            (&socket)
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
                .unwrap();
            head
        });

        let node = NodeAddress::plain(&address).with_token("the-token".to_owned());
        assert!(crate::client::probe(&node, "readiness").await.unwrap());
        let head = server.join().unwrap();
        assert!(!head.contains("the-token"), "{head}");
    }

    #[test]
    fn hosts_get_the_default_port_and_mistakes_are_rejected() {
        let list = parse_list("n1, n2:1,::1,[::2],n3/nacos,http://proxy").unwrap();
        assert_eq!(
            list.0.join(" "),
            "n1:8848 n2:1 [::1]:8848 [::2]:8848 n3:8848/nacos http://proxy"
        );

        for text in [
            "",
            "n1,",
            "n1:8848,8858",
            "n1:88480",
            "n1 n2",
            "htps://n1",
            "https://n1,n2",
        ] {
            assert!(parse_list(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_default_node_follows_the_settings_in_the_environment() {
        for (host, port, address) in [
            ("", "", "127.0.0.1:8848"),
            ("0.0.0.0", "9000", "127.0.0.1:9000"),
            ("::", "9000", "127.0.0.1:9000"),
            ("::1", "", "[::1]:8848"),
            ("10.0.0.1", "0", "10.0.0.1:8848"),
            ("registry", "tcp://10.96.0.7:8848", "127.0.0.1:8848"),
        ] {
            assert_eq!(local_address(host, port).to_string(), address);
        }
    }

    #[test]
    fn an_address_without_a_scheme_uses_http() {
        for (address, url) in [
            ("127.0.0.1:8848", "http://127.0.0.1:8848/metrics"),
            ("https://n1:8848", "https://n1:8848/metrics"),
            ("http://n1:8848/", "http://n1:8848/metrics"),
        ] {
            assert_eq!(NodeAddress::plain(address).url("/metrics"), url);
        }
    }
}
