//! Connections between simulated nodes: real gRPC over the sockets of the simulated network.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use hyper::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf},
    sync::mpsc,
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::either::Either;
use tonic::transport::Channel;
use turmoil::net::{TcpListener, TcpStream};

use super::lossy_tcp::PacketLoss;
use crate::peer::{AddressError, PeerConnector, PeerDialer, Peers};

/// Distance between the main port and the cluster port.
pub(super) const OFFSET: u16 = 1_001;

/// Accepts connections to the cluster port of the current host.
pub(super) async fn incoming(
    main_port: u16,
) -> io::Result<ReceiverStream<io::Result<(TcpStream, Option<SocketAddr>)>>> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, main_port + OFFSET)).await?;
    let (sender, receiver) = mpsc::channel(16);
    tokio::spawn(async move {
        loop {
            let accepted = listener
                .accept()
                .await
                .map(|(stream, from)| (stream, Some(from)));
            if sender.send(accepted).await.is_err() {
                return;
            }
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// What a firewall does with the packets of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Block {
    /// It drops them. An open connection goes on if the rule ends in time.
    Drop,
    /// It resets open connections, and refuses new ones.
    Reset,
}

/// The rules for the connections that one machine opens. Unlike a partition, they leave those alone
/// that the other side opens. Clones share the rules.
#[derive(Clone, Default)]
pub(super) struct Firewall(Arc<Mutex<FirewallState>>);

#[derive(Default)]
struct FirewallState {
    /// By the name of the called machine.
    rules: BTreeMap<String, Block>,
    /// The tasks that wait for a dropped packet.
    waiting: Vec<Waker>,
    loss: Option<PacketLoss>,
}

impl Firewall {
    /// Blocks the connections to a machine, or with `None` allows them again.
    pub(super) fn set(&self, to: String, block: Option<Block>) {
        let mut state = self.0.lock();
        match block {
            Some(block) => state.rules.insert(to, block),
            None => state.rules.remove(&to),
        };
        state.waiting.drain(..).for_each(Waker::wake);
    }

    /// Subjects the connections that are opened from now on to `loss`, in both directions.
    pub(super) fn set_loss(&self, loss: PacketLoss) {
        self.0.lock().loss = Some(loss);
    }

    /// Ready when packets to a machine pass, or with the error `reset` if they are answered by one.
    fn poll_pass(
        &self,
        context: &Context<'_>,
        to: &str,
        reset: io::ErrorKind,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        match state.rules.get(to) {
            None => Poll::Ready(Ok(())),
            Some(Block::Reset) => Poll::Ready(Err(reset.into())),
            Some(Block::Drop) => {
                state.waiting.push(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// A socket of the simulated network, or a pipe to one that loses packets.
type Socket = Either<TcpStream, DuplexStream>;

/// A connection that this machine has opened through its firewall.
struct FilteredStream {
    stream: Socket,
    firewall: Firewall,
    to: String,
}

impl FilteredStream {
    fn poll_pass(&mut self, context: &Context<'_>) -> Poll<io::Result<Pin<&mut Socket>>> {
        let reset = io::ErrorKind::ConnectionReset;
        ready!(self.firewall.poll_pass(context, &self.to, reset))?;
        Poll::Ready(Ok(Pin::new(&mut self.stream)))
    }
}

impl AsyncRead for FilteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_pass(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for FilteredStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pass(context))?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Calls other nodes like the product does, but over the simulated network.
pub(super) struct SimulatedCalls {
    pub(super) peers: Arc<Peers>,
    pub(super) firewall: Firewall,
}

impl PeerDialer for SimulatedCalls {
    fn channel(&self, address: &str) -> Result<Channel, AddressError> {
        self.peers
            .channel_over(connector(self.firewall.clone()), address)
    }
}

/// Opens connections through the firewall of a machine.
pub(super) fn connector(firewall: Firewall) -> impl PeerConnector {
    tower::service_fn(move |target| dial(firewall.clone(), target))
}

async fn dial(firewall: Firewall, target: Uri) -> io::Result<TokioIo<FilteredStream>> {
    let to = target.host().unwrap_or_default().to_owned();
    let connect = async {
        let refused = io::ErrorKind::ConnectionRefused;
        std::future::poll_fn(|context| firewall.poll_pass(context, &to, refused)).await?;
        let authority = target.authority().map(ToString::to_string);
        let authority = authority.unwrap_or_default();
        let loss = firewall.0.lock().loss.clone();
        match loss {
            None => TcpStream::connect(authority).await.map(Either::Left),
            Some(loss) => loss.connect(authority).await.map(Either::Right),
        }
    };

    // The connector of the product has the same timeout.
    let stream = timeout(Duration::from_secs(2), connect).await??;
    Ok(TokioIo::new(FilteredStream {
        stream,
        firewall,
        to,
    }))
}
