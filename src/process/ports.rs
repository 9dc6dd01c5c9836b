//! Finds free ports for nodes that this process starts.
//!
//! A port is unused until its node has started, and again while the node restarts. So a process
//! first reserves a block of ports, and other processes that use this module keep out of it. Any
//! other program may still take a port; then the node fails to start.

use std::{
    net::{Ipv4Addr, UdpSocket},
    ops::Range,
};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use roster_model::{GRPC_OFFSET, PEER_OFFSET};
use tokio::net::TcpSocket;

/// All ports are below the range that the system uses for outgoing connections. Otherwise the port
/// of a stopped node might be taken.
const PORTS: Range<u16> = 10_000..28_000;
/// The number of ports in a block. It divides [`GRPC_OFFSET`].
const BLOCK_SIZE: u16 = 25;
/// The distance between two main ports, so that the cluster port of one node is not the gRPC port
/// of the next.
const PORTS_APART: usize = 3;

/// The first ports of all blocks. The ports that are [`GRPC_OFFSET`] above a block belong to no
/// block, because its nodes need them.
fn blocks() -> impl Iterator<Item = u16> {
    PORTS
        .step_by(BLOCK_SIZE.into())
        .filter(|first| ((first - PORTS.start) / GRPC_OFFSET).is_multiple_of(2))
}

/// The blocks that a process has reserved.
struct PortPool {
    /// For each block, a UDP socket on its last port. That is the reservation: no other process can
    /// bind the port, and the system releases it however this process ends.
    reservations: Vec<UdpSocket>,
    /// The main ports of the newest block that are not handed out yet, the highest first.
    unused: Vec<u16>,
}

impl PortPool {
    const fn new() -> Self {
        Self {
            reservations: Vec::new(),
            unused: Vec::new(),
        }
    }

    /// Hands out a main port whose gRPC and cluster ports are free too. `None` if all blocks are
    /// reserved.
    fn next_port(&mut self) -> Option<u16> {
        loop {
            let Some(port) = self.unused.pop() else {
                self.reserve_block()?;
                continue;
            };

            let node_ports = [port, port + GRPC_OFFSET, port + PEER_OFFSET];
            if node_ports.into_iter().all(is_free_port) {
                return Some(port);
            }
        }
    }

    /// Reserves a block. Processes begin their search at different blocks, so that a new process
    /// rarely gets the ports of one whose nodes are still stopping.
    fn reserve_block(&mut self) -> Option<()> {
        let mut candidates = Vec::from_iter(blocks());
        let start = std::process::id() as usize % candidates.len();
        candidates.rotate_left(start);

        for first in candidates {
            let last = first + BLOCK_SIZE - 1;
            if let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, last)) {
                self.reservations.push(reservation);
                self.unused = (first..last).step_by(PORTS_APART).rev().collect();
                return Some(());
            }
        }
        None
    }
}

/// Finds free main ports for `count` nodes, whose gRPC and cluster ports are free too. No other
/// call returns the same ports while this process runs. Fails if there are too few.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    static POOL: Mutex<PortPool> = Mutex::new(PortPool::new());
    let mut pool = POOL.lock();

    let ports: Option<Vec<u16>> = (0..count).map(|_| pool.next_port()).collect();
    ports.with_context(|| format!("no free ports for {count} nodes"))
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_nodes_of_two_pools_share_no_port() {
        // Both pools begin their search at the same block, as two processes may.
        let mut pools = [PortPool::new(), PortPool::new()];

        let mut taken = BTreeSet::new();
        for _ in 0..200 {
            for pool in &mut pools {
                let main = pool.next_port().expect("a free port");
                for port in [main, main + GRPC_OFFSET, main + PEER_OFFSET] {
                    assert!(taken.insert(port), "port {port} is used twice");
                }
            }
        }
    }
}
