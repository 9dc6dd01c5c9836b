//! Clients that behave badly.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use anyhow::{Context as _, Result};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::{Channel, Endpoint};

use super::{Injection, Injector, name};
use crate::{
    chaos::client::{Address, Client, envelope::payload, message::Instance, stream::ignore_pushes},
    proto::request_client::RequestClient,
    server::settings::{GRPC_OFFSET, PEER_OFFSET},
};

const STORM: usize = 300;
/// How long the clients of a storm stay connected.
const STAY: Duration = Duration::from_secs(2);
const SLOW: Duration = Duration::from_secs(8);
const PATIENCE: Duration = Duration::from_secs(3);
/// How often to look for a ready node, and the pause between attempts.
const TRIES: usize = 40;
const AGAIN: Duration = Duration::from_millis(250);
/// Number of random bytes in an invalid message.
const NONSENSE: usize = 64 * 1024;

impl Injector {
    /// A ready node, or any node if none is ready.
    pub(super) async fn any_ready(&mut self) -> usize {
        for _ in 0..TRIES {
            let node = self.any();
            if self.nodes.is_ready(node).await {
                return node;
            }
            sleep(AGAIN).await;
        }
        self.any()
    }

    pub(super) async fn storm(&mut self, node: usize) -> Result<Injection> {
        let mut coming = JoinSet::new();
        for number in 0..STORM {
            let address = self.servers[node].clone();
            coming.spawn(async move {
                let client = Client::connect(&address, Arc::default(), ignore_pushes()).await.ok()?;
                let instance = Instance::new(50_000 + number, 80, 1);
                client.register("chaos-storm", &instance).await.ok().map(|()| client)
            });
        }
        let clients: Vec<Client> = coming.join_all().await.into_iter().flatten().collect();
        let came = clients.len();
        sleep(STAY).await;
        let evidence = (came > 0).then(|| format!("{came} of {STORM} clients registered and disconnected at once"));
        Ok(Injection { target: name(node), evidence })
    }

    /// Subscribes to services that change all the time, and does not read from its socket.
    pub(super) async fn slow_subscriber(&mut self, node: usize) -> Result<Injection> {
        let is_frozen = Arc::new(AtomicBool::new(false));
        let Ok(channel) = freezing(&self.servers[node], is_frozen.clone()).await else {
            return Ok(Injection { target: name(node), evidence: None });
        };
        let Ok(client) = Client::over(channel, PATIENCE, None, Arc::default(), ignore_pushes()).await else {
            return Ok(Injection { target: name(node), evidence: None });
        };
        let mut watched = 0;
        for number in 0..6 {
            watched += usize::from(client.subscribe(&format!("chaos-steady-{number}")).await.is_ok());
        }
        is_frozen.store(true, Relaxed);
        sleep(SLOW).await;
        let evidence = (watched > 0).then(|| format!("subscribed to {watched} services and read nothing for {SLOW:?}"));
        Ok(Injection { target: name(node), evidence })
    }

    pub(super) async fn hostile(&mut self, node: usize) -> Result<Injection> {
        let main = &self.nodes.all[node].main;
        let (host, port) = main.rsplit_once(':').context("host:port")?;
        let port: u16 = port.parse()?;
        let mut said = 0;
        for above in [0, GRPC_OFFSET, PEER_OFFSET] {
            let bytes: Vec<u8> = (0..NONSENSE).map(|_| self.chance.below(256) as u8).collect();
            said += usize::from(say(&format!("{host}:{}", port + above), &bytes).await.is_ok());
        }
        let head =
            format!("GET /nacos/v1/ns/instance/list?serviceName={} HTTP/1.1\r\nhost: x\r\n\r\n", "x".repeat(9_000));
        said += usize::from(say(main, head.as_bytes()).await.is_ok());
        said += usize::from(
            say(main, b"POST /nacos/v1/ns/instance HTTP/1.1\r\ncontent-length: 99999999\r\n\r\n").await.is_ok(),
        );
        let refused = self.nonsense(node).await;
        let evidence = format!("{said} connections sent invalid bytes, {refused} invalid messages were refused");
        Ok(Injection { target: name(node), evidence: (said + refused > 0).then_some(evidence) })
    }

    /// Sends invalid messages. Returns how many were refused.
    async fn nonsense(&mut self, node: usize) -> usize {
        let Ok(endpoint) = Endpoint::from_shared(self.servers[node].uri.clone()) else { return 0 };
        let mut client = RequestClient::new(endpoint.connect_timeout(PATIENCE).timeout(PATIENCE).connect_lazy());
        let mut answered = 0;
        for kind in ["InstanceRequest", "NoSuchRequest", "", "SubscribeServiceRequest", "PersistentInstanceRequest"] {
            for length in [0, 7, 5_000] {
                let bytes: Vec<u8> = (0..length).map(|_| self.chance.below(256) as u8).collect();
                answered += usize::from(client.request(payload(kind, bytes)).await.is_ok());
            }
        }
        answered
    }
}

/// Sends some bytes and reads the answer for a moment.
async fn say(address: &str, bytes: &[u8]) -> io::Result<()> {
    let mut socket = TcpStream::connect(address).await?;
    // The server may close the connection before everything is written. That is fine.
    let _ = timeout(PATIENCE, socket.write_all(bytes)).await;
    let mut heard = [0; 1_024];
    let _ = timeout(Duration::from_millis(300), socket.read(&mut heard)).await;
    Ok(())
}

/// Opens a connection that can be frozen. Then it reads nothing any more.
async fn freezing(address: &Address, is_frozen: Arc<AtomicBool>) -> Result<Channel> {
    let target = address.uri.trim_start_matches("http://").to_owned();
    let connect = move |_| {
        let (target, is_frozen) = (target.clone(), is_frozen.clone());
        async move { io::Result::Ok(TokioIo::new(Freezing { socket: TcpStream::connect(target).await?, is_frozen })) }
    };
    let endpoint = Endpoint::from_shared(address.uri.clone())?;
    Ok(endpoint.connect_timeout(PATIENCE).connect_with_connector(tower::service_fn(connect)).await?)
}

struct Freezing {
    socket: TcpStream,
    is_frozen: Arc<AtomicBool>,
}

impl AsyncRead for Freezing {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A frozen connection stays frozen, so no waker is needed.
        if self.is_frozen.load(Relaxed) { Poll::Pending } else { Pin::new(&mut self.socket).poll_read(context, buffer) }
    }
}

impl AsyncWrite for Freezing {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
