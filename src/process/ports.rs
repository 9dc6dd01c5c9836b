//! Finds free ports for nodes that this process starts. Another program may take a port before the
//! node does; then the node fails to start.

use std::{net::Ipv4Addr, ops::Range};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use roster_model::{GRPC_OFFSET, PEER_OFFSET};
use tokio::net::TcpSocket;

/// Main ports are below the range that the system uses for outgoing connections. Otherwise the port
/// of a stopped node might be taken.
const PORTS: Range<u16> = 10_000..28_000;

/// Where in [`PORTS`] this process begins to search. Processes begin at different ports, so that
/// they rarely compete for one.
fn offset_of_this_process() -> u16 {
    const STARTING_POINTS: u32 = 997;
    const PORTS_APART: u16 = 20;
    (std::process::id() % STARTING_POINTS) as u16 * PORTS_APART
}

/// Finds free main ports for `count` nodes, whose gRPC and cluster ports are free too. Two calls in
/// one process return different ports. The ports are not reserved, so another program may still
/// take one. Fails if there are too few.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    static LAST_OFFSET: Mutex<u16> = Mutex::new(0);
    let mut offset = LAST_OFFSET.lock();
    let process_offset = offset_of_this_process();

    let mut ports = Vec::new();
    for _ in 0..PORTS.len() {
        if ports.len() == count {
            break;
        }

        // Leave gaps, so that the gRPC port of one node is not the main port of another.
        *offset = offset.wrapping_add(3);
        let port = PORTS.start + process_offset.wrapping_add(*offset) % PORTS.len() as u16;
        let node_ports = [port, port + GRPC_OFFSET, port + PEER_OFFSET];
        if node_ports.into_iter().all(is_free_port) {
            ports.push(port);
        }
    }

    ensure!(ports.len() == count, "no free ports for {count} nodes");
    Ok(ports)
}

/// Whether a server could listen on this port of the loopback address.
pub fn is_free_port(port: u16) -> bool {
    // It does not listen. A process that is just being started has a copy of the socket, and that
    // would keep the port.
    let bind = |socket: TcpSocket| {
        socket
            .set_reuseaddr(true)
            .and_then(|()| socket.bind((Ipv4Addr::LOCALHOST, port).into()))
    };
    TcpSocket::new_v4().and_then(bind).is_ok()
}
