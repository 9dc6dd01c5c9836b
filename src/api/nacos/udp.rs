//! Pushes over UDP to old clients, and the acks of these pushes (Nacos `UdpConnector`).
//!
//! All pushes are sent from one socket, because clients send their acks to the address that a push
//! came from. The queue is bounded, and nothing waits for a client. A datagram from outside can
//! only acknowledge a push that was sent to the same IP address. A push that is dropped here is not
//! recorded: the push engine notices the missing ack, and the clients poll anyway.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use roster_engine::{
    node::{Input, Reply},
    push::{Backlog, Push, PushNo},
};
use roster_model::ServiceKey;
use roster_runtime::{
    Runtime,
    connection::log_push,
    metrics::{Metrics, names},
};
use roster_wire as wire;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::{net::UdpSocket, sync::Notify};

/// Bytes of instance lists that may wait to be sent. A list that several pushes share counts for
/// each of them.
const WAITING_BYTES: usize = 64 * 1024 * 1024;
/// Pushes that may wait to be sent.
const WAITING: usize = 64 * 1024;
/// How long to wait until the socket's send buffer has space. A machine in the same network that
/// does not respond to ARP can fill it for seconds.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);
/// Bytes that are read of a datagram. The rest is cut off. Acks have less than 100 bytes.
const READ_BYTES: usize = 2 * 1024;
/// Pause after a failed read.
const READ_PAUSE: Duration = Duration::from_millis(100);
/// Services that are remembered so that the warning about a too large list is logged once for each.
/// When there are more, the memory is cleared.
const MAX_WARNED: usize = 1_024;

/// The UDP socket with the pushes that wait to be sent.
pub struct UdpPusher {
    runtime: Arc<Runtime>,
    metrics: Arc<Metrics>,
    socket: UdpSocket,
    /// Whether the socket uses IPv6 and needs IPv4 addresses in IPv6 form.
    mapped: bool,
    waiting: Mutex<Backlog>,
    /// Notified when a push was queued.
    added: Notify,
}

impl UdpPusher {
    /// Opens the socket on `host`. If `host` is 0.0.0.0 or ::, the socket uses IPv4 and IPv6, as
    /// far as the machine has both.
    pub fn open(
        host: IpAddr,
        runtime: Arc<Runtime>,
        metrics: Arc<Metrics>,
    ) -> io::Result<Arc<Self>> {
        let socket = if host.is_unspecified() {
            // One IPv6 socket reaches clients of both families, but the machine may have no IPv6.
            bind(Ipv6Addr::UNSPECIFIED.into()).or_else(|_| bind(host))?
        } else {
            bind(host)?
        };

        // A socket for both families needs IPv4 addresses in their mapped form, `::ffff:a.b.c.d`.
        let mapped = socket.local_addr()?.ip() == Ipv6Addr::UNSPECIFIED;
        Ok(Arc::new(Self {
            runtime,
            metrics,
            socket,
            mapped,
            waiting: Mutex::default(),
            added: Notify::new(),
        }))
    }

    /// Queues a push. It replaces the push that it supersedes, if that was not sent yet. If the
    /// queue is full, the push is dropped and only counted in the metrics.
    pub fn deliver(&self, push: Push) {
        let added = {
            let mut waiting = self.waiting.lock();
            waiting.len() < WAITING && waiting.add(push, WAITING_BYTES).is_ok()
        };
        if added {
            self.added.notify_one();
        } else {
            tracing::debug!(udp = true, "push dropped: the queue is full");
            self.count("dropped");
        }
    }

    /// The task that sends the queued pushes as datagrams, one at a time, and counts the results in
    /// the metrics. Never completes.
    pub async fn send(self: Arc<Self>) {
        let mut warned = BTreeSet::new();
        loop {
            let next = self.waiting.lock().take();
            match next {
                Some(push) => {
                    let outcome = self.send_one(&push, &mut warned).await;
                    log_push(&push, outcome);
                    self.count(outcome);

                    // Encoding and compressing long lists takes time, so other tasks get their
                    // turn.
                    tokio::task::yield_now().await;
                }
                None => self.added.notified().await,
            }
        }
    }

    /// Sends one push as a datagram, and returns the label for the metric: `sent`, `failed`,
    /// `oversized` or `dropped`. `warned` has the services whose oversized list was logged already.
    async fn send_one(&self, push: &Push, warned: &mut BTreeSet<ServiceKey>) -> &'static str {
        // UDP needs a client with an IP address and port, and carries only lists of instances.
        let Some((address, info)) = push.client.udp_address().zip(push.info()) else {
            return "failed";
        };

        let datagram = match wire::udp_push(push.number.0, &info) {
            Ok(datagram) => datagram,
            Err(too_large) => {
                if warned.len() >= MAX_WARNED {
                    warned.clear();
                }
                if warned.insert(info.service.clone()) {
                    tracing::warn!(
                        service = %info.service, %too_large,
                        "not pushed over UDP; subscribers poll"
                    );
                }
                return "oversized";
            }
        };

        let sending = self.socket.send_to(&datagram, self.reachable(address));
        match tokio::time::timeout(SEND_TIMEOUT, sending).await {
            Ok(Ok(_)) => "sent",
            Ok(Err(error)) => {
                tracing::debug!(%address, %error, "a datagram cannot be sent");
                "failed"
            }
            // The send buffer of the socket stayed full.
            Err(_timed_out) => "dropped",
        }
    }

    /// Converts an IPv4 address to its IPv4-mapped IPv6 form if the socket is dual-stack. Otherwise
    /// returns the address unchanged.
    fn reachable(&self, address: SocketAddr) -> SocketAddr {
        match address {
            SocketAddr::V4(v4) if self.mapped => {
                SocketAddr::new(v4.ip().to_ipv6_mapped().into(), v4.port())
            }
            _ => address,
        }
    }

    /// The task that receives the clients' acks of UDP pushes, and passes them to the engine. Never
    /// completes.
    pub async fn read(self: Arc<Self>) {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            match self.socket.recv_from(&mut buffer).await {
                Ok((length, from)) => self.handle_ack(&buffer[..length], from.ip().to_canonical()),
                Err(error) => {
                    tracing::debug!(%error, "cannot read datagrams");
                    tokio::time::sleep(READ_PAUSE).await;
                }
            }
        }
    }

    /// Passes a received ack to the engine, and records the delay of its push. Other datagrams are
    /// counted as ignored.
    fn handle_ack(&self, datagram: &[u8], from: IpAddr) {
        let Some(number) = wire::decode_udp_ack(datagram) else {
            return self.count_ignored();
        };

        let push = PushNo(number);
        match self.runtime.handle(Input::AckedByUdp { from, push }) {
            Ok(Reply::Acked(Some(delay))) => {
                tracing::debug!(%from, push = number, udp = true, "push acked");
                self.metrics.push_delay(delay);
            }
            _ => self.count_ignored(),
        }
    }

    /// Increments the metric of UDP pushes with this result.
    fn count(&self, result: &'static str) {
        self.runtime
            .meter()
            .counter(names::UDP_PUSHES, &[("result", result)])
            .increment(1);
    }

    /// Counts a datagram that is no expected ack.
    fn count_ignored(&self) {
        self.runtime
            .meter()
            .counter(names::UDP_IGNORED, &[])
            .increment(1);
    }
}

/// Binds a UDP socket to a free port of `host`. On `::` it serves IPv4 too.
fn bind(host: IpAddr) -> io::Result<UdpSocket> {
    let address = SocketAddr::new(host, 0);
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    if address.is_ipv6() {
        socket.set_only_v6(!host.is_unspecified())?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}
