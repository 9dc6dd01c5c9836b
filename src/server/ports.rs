//! Binds the three ports of a node, and finds the address at which others reach them.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicU16, Ordering},
};

use roster_model::{GRPC_OFFSET, PEER_OFFSET};
use tokio::net::TcpListener;

use crate::server::{StartError, listen};

/// With port 0 the node looks for free ports from here on. The ports are below the range for
/// outgoing connections. After a burst of connections thousands of ports in that range are in use
/// for a minute.
const FIRST_FREE_PORT: u16 = 30_000;
const FREE_PORTS: u16 = 1_000;

/// Addresses that are reserved for documentation, so only the default route leads to them.
const OUTSIDE_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const OUTSIDE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

/// The listeners of a node. Connections wait in their backlogs until a task accepts them.
pub(super) struct BoundPorts {
    pub(super) main: TcpListener,
    pub(super) grpc: TcpListener,
    pub(super) cluster: TcpListener,
}

impl BoundPorts {
    /// Listens on the main port, the gRPC port and the cluster port. With `port` 0, searches for
    /// three free ports with the right offsets.
    pub(super) fn bind(host: IpAddr, port: u16) -> Result<Self, StartError> {
        if port == 0 {
            return Self::bind_free(host);
        }
        Ok(Self {
            main: listen::bind(host, port)?,
            grpc: listen::bind(host, port + GRPC_OFFSET)?,
            cluster: listen::bind(host, port + PEER_OFFSET)?,
        })
    }

    /// Tries one main port after the other.
    fn bind_free(host: IpAddr) -> Result<Self, StartError> {
        static ATTEMPTS: AtomicU16 = AtomicU16::new(0);

        // If this machine does not have the address, this fails with the right error.
        drop(listen::bind(host, 0)?);

        // Each process begins elsewhere, so that processes seldom compete for a port.
        let start = (std::process::id() % u32::from(FREE_PORTS)) as u16;
        for _ in 0..FREE_PORTS {
            let attempt = ATTEMPTS.fetch_add(1, Ordering::Relaxed) % FREE_PORTS;
            let port = FIRST_FREE_PORT + (start + attempt) % FREE_PORTS;
            if let Ok(ports) = Self::bind(host, port) {
                return Ok(ports);
            }
        }
        Err(StartError::NoFreePorts)
    }

    /// The main address and the address for gRPC clients.
    pub(super) fn client_addresses(&self) -> Result<[SocketAddr; 2], StartError> {
        Ok([local_address(&self.main)?, local_address(&self.grpc)?])
    }
}

/// The address to which a listener is bound.
fn local_address(listener: &TcpListener) -> Result<SocketAddr, StartError> {
    let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
    listener.local_addr().map_err(|cause| StartError::Listen {
        address: unknown,
        cause,
    })
}

/// The address at which other nodes reach a node that listens on `address`: that address itself,
/// unless it is a wildcard. Then it is the IP that the system uses for outgoing connections, or
/// loopback if there is no route. Sends no packet.
pub(super) fn reachable(address: SocketAddr) -> SocketAddr {
    if !address.ip().is_unspecified() {
        return address;
    }

    let wildcard = address.ip();
    let ip = if wildcard.is_ipv4() {
        outgoing_ip(wildcard, OUTSIDE_V4.into()).unwrap_or(Ipv4Addr::LOCALHOST.into())
    } else {
        outgoing_ip(wildcard, OUTSIDE_V6.into()).unwrap_or(Ipv6Addr::LOCALHOST.into())
    };
    SocketAddr::new(ip, address.port())
}

/// The source address that the system chooses for packets to `destination`.
fn outgoing_ip(wildcard: IpAddr, destination: IpAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((wildcard, 0))?;
    socket.connect((destination, 9))?;
    Ok(socket.local_addr()?.ip())
}
