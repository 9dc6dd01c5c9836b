//! Opens connections for probes.
//!
//! All of them are closed with a reset. Otherwise each would occupy a local port for a minute after
//! its end, and thousands of probes a second would use up all ports.

use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::Arc,
};

use roster_platform::files::is_out_of_files;
use tokio::{
    net::{TcpSocket, TcpStream},
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use crate::probe::error::ProbeError;

/// Parses the host of an instance as an IP address, with or without brackets. `None` if the host is
/// a name.
pub(super) fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Resolves the host of an instance; an IP address needs no lookup. `lookups` limits how many
/// lookups run at once. Returns `None` if the lookup has begun but not finished by `deadline`. If
/// it could not even begin, the error blames this node.
pub(super) async fn resolve(
    host: &str,
    port: u16,
    lookups: Arc<Semaphore>,
    deadline: Instant,
) -> Result<Option<Vec<SocketAddr>>, ProbeError> {
    if let Some(ip) = parse_ip(host) {
        return Ok(Some(vec![SocketAddr::new(ip, port)]));
    }

    let Ok(Ok(permit)) = timeout_at(deadline, lookups.acquire_owned()).await else {
        return Err(ProbeError::Inconclusive(
            "too many host names are looked up".to_owned(),
        ));
    };
    let name = host.to_owned();
    // The permit is held until the thread ends, which may be long after the deadline.
    let lookup = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        (name.as_str(), port).to_socket_addrs().map(Vec::from_iter)
    });

    let Ok(joined) = timeout_at(deadline, lookup).await else {
        return Ok(None);
    };
    let resolved = joined.map_err(|panic| ProbeError::Inconclusive(panic.to_string()))?;
    let addresses = resolved.map_err(|error| lookup_error(&error))?;
    Ok(Some(addresses))
}

/// Classifies a failed lookup: an unknown name is the fault of the instance, an unavailable
/// resolver or a lack of files that of this node. The standard library shows an unavailable resolver
/// only in the text of the error.
fn lookup_error(error: &io::Error) -> ProbeError {
    let text = error.to_string();
    if is_out_of_files(error) || text.contains("Temporary failure") || text.contains("Try again") {
        ProbeError::Inconclusive(text)
    } else {
        ProbeError::soft("lookup: the host name does not exist")
    }
}

/// Tries the addresses one after the other, and returns the first connection that succeeds, or else
/// the error of the last address. `connect_only` means that nothing will be sent, as in a TCP
/// probe; Linux then hides the connection from the instance's application.
pub(super) async fn first_reachable(
    addresses: &[SocketAddr],
    connect_only: bool,
) -> Result<TcpStream, ProbeError> {
    let mut last = ProbeError::soft("lookup: the host name has no address");
    for address in addresses {
        match open(*address, connect_only).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = ProbeError::of("connect", &error),
        }
    }
    Err(last)
}

/// Opens a TCP connection that is closed with a reset. With `connect_only`, Linux hides the
/// connection from the instance's application.
async fn open(address: SocketAddr, connect_only: bool) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_zero_linger()?;
    if connect_only {
        // The last packet of the handshake waits, and the reset replaces it. So the program of the
        // instance never sees the connection, and neither logs it nor counts it as a failed one.
        roster_platform::sockets::delay_handshake_ack(&socket)?;
    }
    socket.connect(address).await
}
