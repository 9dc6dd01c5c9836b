//! A TCP relay for one connection, which makes a client look frozen or slow to its node.

use std::io;

use roster_harness::client::ServerEndpoint;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::watch,
    task::JoinSet,
};

/// What a relay forwards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RelayMode {
    Open,
    /// The client still sends, but reads nothing from its node.
    NotReading,
    Frozen,
}

/// Forwards one connection until it is dropped. A stopped direction stays open.
pub(crate) struct Relay {
    /// Where the client connects.
    pub endpoint: ServerEndpoint,
    mode: watch::Sender<RelayMode>,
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
        let (mode, modes) = watch::channel(RelayMode::Open);
        let mut task = JoinSet::new();
        task.spawn(relay(listener, address, modes));
        Ok(Self {
            endpoint,
            mode,
            _task: task,
        })
    }

    /// Stops or resumes forwarding. No data is lost.
    pub(crate) fn set(&self, mode: RelayMode) {
        self.mode.send_replace(mode);
    }
}

/// Accepts one client, and copies data between it and the node until one of them closes.
async fn relay(
    listener: TcpListener,
    address: String,
    modes: watch::Receiver<RelayMode>,
) -> io::Result<()> {
    let (mut client, _) = listener.accept().await?;
    let mut node = TcpStream::connect(address).await?;
    let (from_node, to_node) = node.split();
    let (from_client, to_client) = client.split();

    let requests = forward(from_client, to_node, modes.clone(), |mode| {
        *mode != RelayMode::Frozen
    });
    let responses = forward(from_node, to_client, modes, |mode| *mode == RelayMode::Open);
    tokio::select! {
        result = requests => result,
        result = responses => result,
    }
}

/// Copies one direction. Its data and its end wait for a mode that `is_open` accepts.
async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut modes: watch::Receiver<RelayMode>,
    is_open: fn(&RelayMode) -> bool,
) -> io::Result<()> {
    let mut buffer = vec![0; 8 << 10];
    loop {
        let length = from.read(&mut buffer).await;
        modes.wait_for(is_open).await.map_err(io::Error::other)?;
        match length? {
            0 => return Ok(()),
            length => to.write_all(&buffer[..length]).await?,
        }
    }
}
