//! A TCP proxy between clients and nodes. It has a port for each node, so clients still choose
//! their node.

use std::{io, sync::Arc};

use roster_harness::client::ServerEndpoint;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

/// Forwards connections until it is dropped.
pub(crate) struct LoadBalancer {
    /// Its ports, in the order of the nodes.
    pub endpoints: Arc<Vec<ServerEndpoint>>,
    /// Each connection has a receiver, and ends with the next change.
    resets: watch::Sender<()>,
    _listeners: JoinSet<()>,
}

impl LoadBalancer {
    /// Listens on a free local port for each node, and forwards its connections to that node.
    pub(crate) async fn start(nodes: impl Iterator<Item = ServerEndpoint>) -> io::Result<Self> {
        let resets = watch::Sender::new(());
        let mut endpoints = Vec::new();
        let mut listeners = JoinSet::new();

        for node in nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            let address = node.uri.trim_start_matches("http://").to_owned();
            endpoints.push(ServerEndpoint {
                uri: format!("http://{}", listener.local_addr()?),
                ..node
            });

            let resets = resets.clone();
            listeners.spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(forward(client, address.clone(), resets.subscribe()));
                }
            });
        }

        Ok(Self {
            endpoints: Arc::new(endpoints),
            resets,
            _listeners: listeners,
        })
    }

    /// Ends all connections between clients and nodes, as a restart of the proxy would, and returns
    /// their number. New connections are still accepted.
    pub(crate) fn reset(&self) -> usize {
        let connections = self.resets.receiver_count();
        self.resets.send_replace(());
        connections
    }
}

/// Copies bytes between a client and a node in both directions, until the connection ends or
/// `reset` fires.
async fn forward(
    mut client: TcpStream,
    node: String,
    mut reset: watch::Receiver<()>,
) -> io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    tokio::select! {
        copied = copy_bidirectional(&mut client, &mut node) => copied.map(drop),
        _ = reset.changed() => Ok(()),
    }
}
