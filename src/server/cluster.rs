//! The parts of a node that communicate with the other nodes.

use std::{collections::BTreeMap, io, sync::Arc};

use compact_str::{CompactString, ToCompactString};
use roster_api::nacos::udp::UdpPusher;
use roster_auth::Authorizer;
use roster_cluster::{
    peer::{self, Peers},
    raft::{Bootstrap, prepare_rejoin},
};
use roster_engine::{
    node::{Input, Output},
    serving::Clients,
};
use roster_model::{Address, ClientId, HostPort, InstanceHealth, PEER_OFFSET, limits};
use roster_runtime::{DataDir, Runtime, connection::Connections, probe::Prober};
use roster_settings::ServerSettings;
use roster_wire::peer::Phase;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::server::{
    Signals, StartError,
    own_entry::OwnEntry,
    tasks::BackgroundTasks,
    tls::{CertificateWatch, ClientTls, load_for_nodes},
};

/// What is wrong with a secret from the documentation, and what to do.
pub(super) const PUBLISHED_SECRET: &str = "the peer secret is an example that everybody knows; \
    create one with `head -c 24 /dev/urandom | base64`, and set it on all nodes (docs/guides/tls.md)";

/// Creates the transport to the other nodes, without connecting yet. With TLS, also returns the
/// watcher that reloads its certificate.
pub(super) fn create_peers(
    settings: &ServerSettings,
    runtime: &Arc<Runtime>,
    members: Vec<CompactString>,
) -> Result<(Arc<Peers>, Option<CertificateWatch>), StartError> {
    let cluster = &settings.cluster;
    let (tls, certificate) = match &cluster.tls {
        Some(files) => {
            let (tls, certificate) = load_for_nodes(files, runtime)?;
            (Some(tls), Some(certificate))
        }
        None => (None, None),
    };
    if cluster.accepts_published_secret() {
        tracing::error!("{PUBLISHED_SECRET}");
    }
    if cluster.previous_secret.is_some() || cluster.is_tls_optional {
        tracing::warn!(
            "remove peer_previous_secret and peer_tls_optional when all nodes have the new secret \
             or their certificate"
        );
    }

    let peer_settings = peer::PeerSettings {
        cluster: cluster.name.to_compact_string(),
        secret: cluster
            .secret
            .as_ref()
            .map(|secret| secret.reveal().into())
            .unwrap_or_default(),
        tls,
        previous_secret: cluster
            .previous_secret
            .as_ref()
            .map(|secret| secret.reveal().into()),
        is_tls_optional: cluster.is_tls_optional,
        unprotected: !settings.host.is_loopback() && !cluster.is_protected(),
        members,
        offset: PEER_OFFSET,
        request_timeout: cluster.request_timeout,
        routes: BTreeMap::new(),
    };
    Ok((Peers::new(runtime.clone(), &peer_settings)?, certificate))
}

/// Loads the ephemeral instances that the last run wrote to the journal, and passes them to the
/// engine. An unreadable file is only logged, because clients register again.
pub(super) fn restore(runtime: &Runtime, data: &DataDir) {
    match data.load_publications() {
        Ok((_, states)) if states.is_empty() => {}
        Ok((at, states)) => {
            tracing::info!(
                publications = states.len(),
                "restored the publications of the last run"
            );
            let mut states = states.into_iter();
            while states.len() > 0 {
                let batch = states.by_ref().take(limits::JOURNAL_BATCH).collect();
                let restored = runtime.handle(Input::Restore { at, states: batch });
                debug_assert!(restored.is_ok(), "the node never rejects `Input::Restore`");
            }
        }
        Err(error) => tracing::warn!(%error, "starting without the publications of the last run"),
    }
}

/// Tells the engine whether the node connects to the other members. It does not finish loading
/// before that.
pub(super) fn set_dialing(runtime: &Runtime, is_dialing: bool) {
    let told = runtime.handle(Input::Dialing(is_dialing));
    debug_assert!(told.is_ok(), "the node never rejects `Input::Dialing`");
}

/// Determines how this node finds its Raft group: the addresses to contact, and whether the node
/// may help to create a new group or must join an existing one. If the last run has found the data
/// rolled back, this sets that data aside, and the node joins its former members as a new member.
pub(super) fn raft_bootstrap(
    settings: &ServerSettings,
    data: &DataDir,
    own_entry: &OwnEntry,
) -> io::Result<Bootstrap> {
    let cluster = &settings.cluster;
    let mut is_initial_member = cluster.join.is_empty();
    let mut seeds = Vec::new();
    if is_initial_member {
        seeds.extend_from_slice(&own_entry.peers);
        seeds.push(own_entry.address.clone());
    } else {
        seeds.extend(cluster.join.iter().map(HostPort::to_compact_string));
    }

    // After a rollback the group exists already, so this node must not found another one.
    if let Some(former_members) = prepare_rejoin(data)? {
        is_initial_member = false;
        seeds.extend(former_members);
    }

    seeds.sort_unstable();
    seeds.dedup();
    Ok(Bootstrap {
        dir: data.raft(),
        keys: settings.encryption_keys.clone(),
        seeds,
        is_initial_member,
        accepts_published_secret: cluster.accepts_published_secret(),
        suffrage: cluster.suffrage,
    })
}

/// Serves the cluster port until `stop` is cancelled: the streams of the other nodes, and the gRPC
/// services in `others`, such as Raft. A failure is only logged.
pub(super) async fn serve(
    peers: Arc<Peers>,
    listener: TcpListener,
    others: Routes,
    stop: CancellationToken,
) {
    if let Err(error) = peer::serve(peers, listener, others, Box::pin(stop.cancelled_owned())).await
    {
        tracing::error!(%error, "the cluster port is closed");
    }
}

/// Passes the outputs of the node to the connections, the UDP socket and the other nodes.
pub(super) struct OutputDelivery {
    pub(super) connections: Arc<Connections>,
    pub(super) authorizer: Arc<Authorizer>,
    /// `None` if clients cannot use TLS.
    pub(super) tls: Option<Arc<ClientTls>>,
    pub(super) udp: Arc<UdpPusher>,
    pub(super) peers: Arc<Peers>,
    pub(super) prober: Prober,
    pub(super) signals: Signals,
}

impl OutputDelivery {
    /// Spawns the dispatcher, which polls the engine and delivers its outputs until the node has
    /// ended. An engine that is loading does not finish before [`set_dialing`] allows it.
    pub(super) fn spawn(self, tasks: &mut BackgroundTasks) {
        let runtime = self.connections.runtime().clone();
        // An engine that serves from the start sends no `Output::Loaded`.
        if runtime.cluster().phase == Phase::Serving {
            self.signals.loaded.cancel();
        }
        set_dialing(&runtime, false);

        tasks.spawn("dispatcher", async move {
            let ended = self.signals.ended.cancelled();
            runtime.dispatch(|output| self.deliver(output), ended).await;
        });
    }

    /// Logs why this node moves its clients, and lets the long polls that wait here move too.
    fn begin_evacuation(&self) {
        let policy = self.connections.runtime().policy();
        match policy.clients {
            Clients::Expel => {
                tracing::warn!("this node is outside its cluster, so it closes all connections");
            }
            Clients::PreferOthers if policy.distrusts_empty_lists => tracing::warn!(
                "this node does not reach a quorum of the voters, so it asks its clients to try \
                 other nodes; it serves those that return"
            ),
            _ => tracing::warn!(
                "this node is missing persistent data that another node has, so it moves its \
                 clients"
            ),
        }
        self.connections.config_watches().all_changed();
    }

    /// Sends a client to another node, unless it could not log in again.
    fn evacuate(&self, client: &ClientId) {
        let expires = self.tls.as_deref().map(ClientTls::expires);
        self.connections.evacuate(client, |connection| {
            self.authorizer.can_log_in_again(connection, expires)
        });
    }

    /// Routes one output of the engine to the part that acts on it: a client connection, another
    /// node, the prober or the log.
    fn deliver(&self, output: Output) {
        match output {
            Output::Encode(_) => unreachable!("the runtime encodes"),
            // A client over HTTP is only an address, and has no connection for pushes.
            Output::Push(push) if push.client.is_address() => self.udp.deliver(push),
            Output::Push(push) => self.connections.deliver(push),
            Output::ServiceChanged(key) => self.connections.service_watches().changed(&key),
            Output::ConfigChanged(key) => self.connections.config_watches().changed(&key),
            Output::LargeList(list) => {
                let service = &list.service;
                let bytes = list.bytes;
                // This counts all subscribers. `%list` shows, by SDK, those near or over their
                // message limit.
                let (subscribers, _) = list.outgrown();
                tracing::warn!(
                    %service, bytes, subscribers, outgrows = %list,
                    "the instance list of a service is too large for some subscribers, which get \
                     no more pushes; split the service"
                );
            }
            Output::Probe(probe) => self.prober.begin(*probe),
            Output::HealthChanged(health) => log_health(&health),
            Output::Peer { to, message } => self.peers.deliver(to, message),
            // The hybrid clock cannot pass the limit that is stored on disk, so have it raised.
            Output::Ceiling(ceiling) => self.connections.runtime().ask_ceiling(ceiling),
            Output::Resumed(millis) => {
                tracing::warn!(
                    millis,
                    "this node did not run for a while; clients may have moved to other nodes"
                );
                // Ask each client whether it is still there.
                self.connections.detect_all();
            }
            Output::Evacuating => self.begin_evacuation(),
            Output::Move(client) => self.evacuate(&client),
            Output::Loaded => {
                tracing::info!("synced the instances from the other nodes");
                self.signals.loaded.cancel();
            }
            Output::Left => self.signals.left.cancel(),
        }
    }
}

/// Logs that a probe has changed the health of an instance.
fn log_health(health: &InstanceHealth) {
    let service = &health.publication.service;
    let Address { ip, port, .. } = &health.address;
    let reason = &health.status.reason;
    if health.status.healthy {
        tracing::info!(%service, %ip, port, %reason, "an instance is healthy again");
    } else {
        tracing::warn!(%service, %ip, port, %reason, "an instance is unhealthy");
    }
}
