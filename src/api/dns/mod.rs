//! Answers DNS queries about services, over UDP and TCP on a port of its own.
//!
//! `name.rs` says which names there are. `resolver.rs` finds the service of a query and caches the
//! encoded answers, without sockets. `docs/guides/xds-dns.md` describes all this for users, and
//! what their programs do with it.

mod answer;
mod cache;
mod endpoint;
mod name;
mod query;
mod rate_limit;
mod resolver;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr},
    str::FromStr,
    sync::Arc,
};

use compact_str::CompactString;
use domain::base::Name;
use fastrand::Rng;
pub use query::DnsTransport;
pub use resolver::{QueryOutcome, ResolveContext, Resolver};
use roster_engine::serving::ClientPort;
use roster_runtime::{
    Runtime,
    metrics::{Counter, names},
    propagate_panic,
};
use serde::{Deserialize, Deserializer, de};
use thiserror::Error;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::dns::{rate_limit::SourceRateLimit, udp::UdpSocket};

/// Settings of the DNS server.
#[derive(Clone, Debug)]
pub struct DnsSettings {
    /// The port for UDP and TCP. 0 chooses a free one.
    pub port: u16,
    /// The namespaces that may be asked for. The first is the default one.
    pub namespaces: Vec<CompactString>,
    /// The name that all answered names end with.
    pub zone: ZoneName,
    /// The TTL of all answers, in seconds.
    pub ttl: u32,
    /// Queries over UDP that one IP address may ask in a second. `None` for no limit.
    pub queries_per_ip: Option<u32>,
}

/// The name of a zone, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneName(Name<Vec<u8>>);

/// A name that cannot be that of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{0}` is not a zone such as nacos or services.example.com, with at most 64 letters")]
pub struct ZoneNameError(String);

impl Default for ZoneName {
    fn default() -> Self {
        Self(Name::vec_from_str("nacos").expect("a name"))
    }
}

impl FromStr for ZoneName {
    type Err = ZoneNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Names of instances and services need the rest of the 255 bytes.
        const LONGEST: usize = 64;
        let is_legal =
            |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_' || byte == b'.';
        let name = Name::vec_from_str(&text.to_ascii_lowercase()).ok();
        let name = name
            .filter(|name| !name.is_root() && text.len() <= LONGEST && text.bytes().all(is_legal));
        name.map(Self).ok_or_else(|| ZoneNameError(text.to_owned()))
    }
}

impl fmt::Display for ZoneName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

impl<'de> Deserialize<'de> for ZoneName {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?
            .parse()
            .map_err(de::Error::custom)
    }
}

/// Creates the DNS server. Returns its address, and the future that answers queries until `stop`
/// is cancelled. Fails if the port cannot be opened.
///
/// The port is closed while the node has no data to serve. Resolvers skip a closed port, but
/// CoreDNS caches a SERVFAIL, and nginx stops resolving after one.
pub fn open(
    host: IpAddr,
    settings: &DnsSettings,
    runtime: Arc<Runtime>,
    stop: CancellationToken,
) -> io::Result<(SocketAddr, impl Future<Output = ()> + use<>)> {
    let (tcp, udp) = listen(SocketAddr::new(host, settings.port))?;
    let address = tcp.local_addr()?;
    udp::check_buffers(&udp)?;
    tracing::info!(%address, "answers DNS queries");

    let responder = Arc::new(Responder::new(settings, runtime.clone()));
    let serving = async move {
        let mut bound = Some((tcp, udp));
        loop {
            let opened = runtime.open_port(ClientPort::Dns, address, bound.take(), listen);
            let Some((tcp, udp)) = stop.run_until_cancelled(opened).await else {
                return;
            };

            let closed = runtime.wait_for_policy(|policy| !policy.is_open());
            serve(
                tcp,
                udp,
                responder.clone(),
                stop.run_until_cancelled(closed),
            )
            .await;
        }
    };
    Ok((address, serving))
}

/// Answers queries on all sockets until `stop` completes or the task of a socket ends. Passes on
/// its panic.
async fn serve(
    tcp: TcpListener,
    udp: Vec<UdpSocket>,
    responder: Arc<Responder>,
    stop: impl Future,
) {
    let ended = CancellationToken::new();
    let mut sockets = JoinSet::new();
    let mut listener = JoinSet::new();
    for socket in udp {
        sockets.spawn(socket.serve(responder.clone(), ended.clone()));
    }
    listener.spawn(tcp::accept(tcp, responder));

    tokio::select! {
        _ = stop => {}
        Some(task) = sockets.join_next() => propagate_panic(task),
        Some(task) = listener.join_next() => propagate_panic(task),
    }

    // The UDP sockets still answer the queries that have arrived.
    ended.cancel();
    listener.shutdown().await;
    while sockets.join_next().await.is_some() {}
}

/// Opens the TCP listener and the UDP sockets on the same port. With port 0 it tries up to 20 free
/// ports, because a port that is free for TCP may be in use for UDP.
fn listen(address: SocketAddr) -> io::Result<(TcpListener, Vec<UdpSocket>)> {
    const ATTEMPTS: usize = 20;
    let open = || {
        // TCP first: only one process can listen on a TCP port, while the UDP sockets share theirs.
        let tcp = tcp::listen(address)?;
        let udp = udp::open(tcp.local_addr()?)?;
        Ok((tcp, udp))
    };
    let mut opened = open();
    for _ in 1..ATTEMPTS {
        if opened.is_ok() || address.port() != 0 {
            break;
        }
        opened = open();
    }
    opened
}

/// Answers messages for all sockets, and counts them.
struct Responder {
    runtime: Arc<Runtime>,
    answers: Resolver,
    limit: SourceRateLimit,
    /// By [`QueryOutcome`].
    outcomes: [Counter; 6],
    limited: Counter,
    /// Answers with missing records, over UDP and TCP.
    cut: [Counter; 2],
}

impl Responder {
    fn new(settings: &DnsSettings, runtime: Arc<Runtime>) -> Self {
        let meter = runtime.meter().clone();
        let count = |result: &'static str| meter.counter(names::DNS_QUERIES, &[("result", result)]);
        Self {
            runtime,
            answers: Resolver::new(settings),
            limit: SourceRateLimit::new(settings.queries_per_ip),
            outcomes: [
                "answered",
                "empty",
                "unknown-name",
                "unavailable",
                "refused",
                "invalid",
            ]
            .map(count),
            limited: count("limited"),
            cut: ["udp", "tcp"]
                .map(|transport| meter.counter(names::DNS_TRUNCATED, &[("transport", transport)])),
        }
    }

    /// Captures the node's reader and time for resolving queries.
    fn context(&self) -> ResolveContext<'_> {
        ResolveContext {
            reader: self.runtime.reader(),
            now: self.runtime.clock().tick(),
        }
    }

    /// Writes the answer to a DNS message into `out`, and counts it in the metrics. False if
    /// nothing must be sent, because the message lacks a header or is itself a response.
    fn answer(
        &self,
        context: ResolveContext<'_>,
        message: &[u8],
        transport: DnsTransport,
        rng: &mut Rng,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some((outcome, is_cut)) = self.answers.answer(context, message, transport, rng, out)
        else {
            return false;
        };
        self.outcomes[outcome as usize].increment(1);
        if is_cut {
            self.cut[transport as usize].increment(1);
        }
        true
    }
}
