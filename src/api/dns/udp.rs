//! DNS over UDP. Each task has a socket of its own, and the kernel spreads the clients over them.

use std::{
    array,
    io::{self, IoSliceMut},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    thread::available_parallelism,
    time::Duration,
};

use fastrand::Rng;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use roster_platform::sockets::{CAN_SHARE_PORTS, grow_receive_buffer, share_port};
use roster_runtime::random_bits;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{
    io::Interest,
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::dns::{DnsTransport, ResolveContext, Responder};

/// The most sockets. More do not make the node faster, because each answer takes microseconds.
const SOCKETS: usize = 4;
/// Size of the receive buffer of each socket. nginx asks for all instances of a service at once,
/// two queries for each.
const RECEIVE_BYTES: usize = 8 * 1024 * 1024;
/// Receive buffers below this may lose queries in a burst, and the log says so.
const ENOUGH_BYTES: usize = 4 * 1024 * 1024;
/// Datagrams that are read at once.
const BATCH: usize = 16;
/// Space for one of them. The kernel may join several of one sender.
const DATAGRAM_BYTES: usize = 64 * 1024;
/// How long to wait until the send buffer has space. Then the answer is dropped, and the client
/// asks again.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);
/// Pause after a failed read.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// One of the sockets.
pub(super) struct UdpSocket {
    socket: tokio::net::UdpSocket,
    /// Reads several datagrams at once, with the address that each was sent to. The answer must
    /// come from there.
    state: UdpSocketState,
    rng: Rng,
}

/// Opens one socket for each CPU, up to [`SOCKETS`], on the same address.
pub(super) fn open(address: SocketAddr) -> io::Result<Vec<UdpSocket>> {
    let count = if CAN_SHARE_PORTS {
        available_parallelism().map_or(1, usize::from).min(SOCKETS)
    } else {
        1
    };
    (0..count).map(|_| open_one(address)).collect()
}

/// Logs a hint if the receive buffers of the sockets are small.
pub(super) fn check_buffers(sockets: &[UdpSocket]) -> io::Result<()> {
    let given = sockets.first().map_or(Ok(0), |first| {
        socket2::SockRef::from(&first.socket).recv_buffer_size()
    })?;
    if given < ENOUGH_BYTES {
        tracing::info!(
            bytes = given,
            "the DNS receive buffer is small; set net.core.rmem_max to {RECEIVE_BYTES} or more"
        );
    }
    Ok(())
}

/// Binds one socket with a large receive buffer, and with `SO_REUSEPORT` so that the others can
/// share its port.
fn open_one(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    share_port(&socket)?;
    grow_receive_buffer(&socket, RECEIVE_BYTES);
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    let state = UdpSocketState::new((&socket).into())?;
    let rng = Rng::with_seed(random_bits()? as u64);
    Ok(UdpSocket {
        socket: tokio::net::UdpSocket::from_std(socket.into())?,
        state,
        rng,
    })
}

impl UdpSocket {
    /// Answers queries until the server has `ended`. Then it still answers all that have arrived,
    /// because their senders would wait for seconds.
    pub(super) async fn serve(mut self, responder: Arc<Responder>, ended: CancellationToken) {
        let mut space = vec![0; BATCH * DATAGRAM_BYTES];
        let mut answer = Vec::new();
        let mut metas = [RecvMeta::default(); BATCH];

        loop {
            let count = match self.next_batch(&mut space, &mut metas, &ended).await {
                Ok(count) => count,
                // The server stops, and no query is left to read.
                Err(_) if ended.is_cancelled() => return,
                Err(error) => {
                    tracing::debug!(%error, "cannot read DNS queries");
                    sleep(READ_PAUSE).await;
                    continue;
                }
            };

            let context = responder.context();
            for (datagrams, meta) in space.chunks(DATAGRAM_BYTES).zip(&metas[..count]) {
                // The system may join several datagrams of one sender, each `stride` bytes long.
                for query in datagrams[..meta.len].chunks(meta.stride.max(1)) {
                    self.answer(&responder, context, query, meta, &mut answer)
                        .await;
                }
            }

            // Other tasks get their turn between two batches.
            yield_now().await;
        }
    }

    /// Receives a batch of datagrams into `space`, and returns how many entries of `metas` were
    /// filled. Once the server has `ended`, it returns only what has arrived already, and fails
    /// instead of waiting.
    async fn next_batch(
        &self,
        space: &mut [u8],
        metas: &mut [RecvMeta; BATCH],
        ended: &CancellationToken,
    ) -> io::Result<usize> {
        while let Some(readable) = ended.run_until_cancelled(self.socket.readable()).await {
            readable?;
            let received = self
                .socket
                .try_io(Interest::READABLE, || self.receive(space, metas));
            match received {
                // The socket only seemed readable. Wait again.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }

        // The server has ended. Take what is left in the receive buffer.
        self.reject_new_datagrams().await?;
        self.receive(space, metas)
    }

    /// Receives the datagrams that have arrived, each into its part of `space`, without waiting.
    fn receive(&self, space: &mut [u8], metas: &mut [RecvMeta; BATCH]) -> io::Result<usize> {
        let mut parts = space.chunks_mut(DATAGRAM_BYTES);
        let mut buffers: [_; BATCH] =
            array::from_fn(|_| IoSliceMut::new(parts.next().unwrap_or_default()));
        self.state.recv((&self.socket).into(), &mut buffers, metas)
    }

    /// Makes the socket reject new datagrams, so that a stopping server can empty its receive
    /// buffer. The socket stays open: datagrams that have arrived can still be read and answered.
    async fn reject_new_datagrams(&self) -> io::Result<()> {
        let mut own = self.socket.local_addr()?;
        if own.ip().is_unspecified() {
            own.set_ip(if own.is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            });
        }
        // A connected socket takes datagrams from one address only. Here this is its own.
        self.socket.connect(own).await
    }

    /// Resolves one query and sends the answer, unless its source exceeds the rate limit. An answer
    /// that cannot be sent soon is dropped, because the client asks again.
    async fn answer(
        &mut self,
        responder: &Responder,
        context: ResolveContext<'_>,
        query: &[u8],
        meta: &RecvMeta,
        answer: &mut Vec<u8>,
    ) {
        if !responder.limit.allows(meta.addr.ip(), context.now) {
            responder.limited.increment(1);
            return;
        }
        let has_answer = responder.answer(context, query, DnsTransport::Udp, &mut self.rng, answer);
        if !has_answer {
            return;
        }

        // If the socket's buffer is full, wait briefly and try once more.
        let mut sent = self.send(meta, answer);
        let is_full = matches!(&sent, Err(error) if error.kind() == io::ErrorKind::WouldBlock);
        if is_full && let Ok(Ok(())) = timeout(SEND_TIMEOUT, self.socket.writable()).await {
            sent = self.send(meta, answer);
        }
        if let Err(error) = sent {
            tracing::debug!(to = %meta.addr, %error, "cannot send a DNS answer");
        }
    }

    /// Sends an answer without waiting, from the local address to which the query was sent.
    fn send(&self, meta: &RecvMeta, contents: &[u8]) -> io::Result<()> {
        let transmit = Transmit {
            destination: meta.addr,
            ecn: None,
            contents,
            segment_size: None,
            src_ip: meta.dst_ip,
        };
        self.socket.try_io(Interest::WRITABLE, || {
            self.state.try_send((&self.socket).into(), &transmit)
        })
    }
}
