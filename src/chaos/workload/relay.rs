//! A TCP relay for one connection, which makes a client look frozen or slow to its node.

use std::{future::pending, io};

use roster_harness::client::ServerEndpoint;
use tokio::{
    io::copy,
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// Forwards one connection until it is dropped. A stopped direction stays open.
pub(crate) struct Relay {
    /// Where the client connects.
    pub endpoint: ServerEndpoint,
    /// Cancel this to stop forwarding what the client sends.
    pub requests: CancellationToken,
    /// Cancel this to stop reading from the node.
    pub responses: CancellationToken,
    _task: JoinSet<io::Result<()>>,
}

impl Relay {
    /// Listens on a free local port.
    pub(crate) async fn start(node: &ServerEndpoint) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = ServerEndpoint {
            uri: format!("http://{}", listener.local_addr()?),
            ..node.clone()
        };

        let address = node.uri.trim_start_matches("http://").to_owned();
        let requests = CancellationToken::new();
        let responses = CancellationToken::new();
        let mut task = JoinSet::new();
        task.spawn(relay(
            listener,
            address,
            requests.clone(),
            responses.clone(),
        ));
        Ok(Self {
            endpoint,
            requests,
            responses,
            _task: task,
        })
    }
}

/// Accepts one client, and copies data between it and the node until one of them closes.
async fn relay(
    listener: TcpListener,
    address: String,
    requests: CancellationToken,
    responses: CancellationToken,
) -> io::Result<()> {
    let (mut client, _) = listener.accept().await?;
    let mut node = TcpStream::connect(address).await?;
    let (from_node, to_node) = node.split();
    let (from_client, to_client) = client.split();
    tokio::select! {
        () = forward(from_client, to_node, requests) => Ok(()),
        () = forward(from_node, to_client, responses) => Ok(()),
    }
}

async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, stop: CancellationToken) {
    if stop
        .run_until_cancelled(copy(&mut from, &mut to))
        .await
        .is_none()
    {
        pending::<()>().await;
    }
}
