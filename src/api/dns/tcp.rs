//! DNS over TCP. A client may ask many queries on one connection.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use fastrand::Rng;
use roster_runtime::{FairLimit, OpenFileShares, connection, random_bits};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::dns::{DnsTransport, Responder};

/// A connection without queries is closed after this time. HAProxy asks each second, and keeps its
/// connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may take to read an answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest query. A name has 255 bytes, and options of EDNS are short.
const QUERY_BYTES: usize = 4_096;
/// Connections that may wait until they are accepted.
const BACKLOG: i32 = 1_024;
/// Pause after a failed accept. The usual reason is that there are no free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Opens the listener for DNS over TCP.
pub(super) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    connection::listen(address, BACKLOG)
}

/// Accepts TCP connections, and answers the queries of each in a task of its own. Never completes.
/// Dropping the future ends all these connections.
pub(super) async fn accept(listener: TcpListener, responder: Arc<Responder>) {
    let mut connections = JoinSet::new();
    let limit = Arc::new(FairLimit::new(OpenFileShares::of_process().dns));
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((stream, from)) => {
                connections.spawn(serve(stream, from, limit.clone(), responder.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept DNS connections");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves one TCP connection, as long as the fair limit on connections leaves room for its source.
async fn serve(
    stream: TcpStream,
    from: SocketAddr,
    limit: Arc<FairLimit>,
    responder: Arc<Responder>,
) {
    match limit
        .run(from.ip().into(), answer_all(stream, &responder))
        .await
    {
        None => responder.limited.increment(1),
        Some(Err(error)) => tracing::debug!(%error, "a DNS connection ended"),
        Some(Ok(())) => {}
    }
}

/// Answers the queries of one connection in their order. Always ends with an error, also when the
/// client merely closes the connection or is idle.
async fn answer_all(stream: TcpStream, responder: &Responder) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::with_capacity(512, stream);
    let mut rng = Rng::with_seed(random_bits()? as u64);
    let mut query = Vec::new();
    let mut answer = Vec::new();
    let mut message = Vec::new();

    loop {
        timeout(IDLE_TIMEOUT, read(&mut stream, &mut query)).await??;
        let context = responder.context();
        if !responder.answer(context, &query, DnsTransport::Tcp, &mut rng, &mut answer) {
            continue;
        }

        // The length and the answer in one write, because some clients expect them in one packet.
        message.clear();
        message.extend_from_slice(&(answer.len() as u16).to_be_bytes());
        message.extend_from_slice(&answer);
        timeout(WRITE_TIMEOUT, stream.write_all(&message)).await??;
    }
}

/// Reads one length-prefixed DNS message into `query`. Fails if it is longer than [`QUERY_BYTES`].
async fn read(stream: &mut BufReader<TcpStream>, query: &mut Vec<u8>) -> io::Result<()> {
    let length = usize::from(stream.read_u16().await?);
    if length > QUERY_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a query of {length} bytes"),
        ));
    }
    query.resize(length, 0);
    stream.read_exact(query).await.map(drop)
}
