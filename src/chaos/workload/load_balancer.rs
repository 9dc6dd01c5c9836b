//! A TCP proxy between clients and nodes. It has a port for each node, so clients still choose
//! their node.

use std::io;

use parking_lot::Mutex;
use roster_harness::client::ServerEndpoint;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

/// Forwards connections until it is dropped.
#[derive(Default)]
pub(crate) struct LoadBalancer {
    /// Each connection has a receiver, and ends with the next change.
    resets: watch::Sender<()>,
    listeners: Mutex<JoinSet<()>>,
}

impl LoadBalancer {
    /// Forwards a free local port to `node`, and returns the endpoint of that port.
    pub(super) async fn listen_for(&self, node: ServerEndpoint) -> io::Result<ServerEndpoint> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let uri = format!("http://{}", listener.local_addr()?);

        let address = node.uri.trim_start_matches("http://").to_owned();
        let resets = self.resets.clone();
        self.listeners.lock().spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, address.clone(), resets.subscribe()));
            }
        });
        Ok(ServerEndpoint { uri, ..node })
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
