//! Opens TCP ports.

use std::{io, net::SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// Opens a TCP listener on `address`. Up to `backlog` connections wait until they are accepted. A
/// restarted node can bind its port again at once.
pub fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    roster_platform::sockets::allow_rebinding(&socket)?;
    // Systems differ in whether `::` includes IPv4, and local commands connect to 127.0.0.1.
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    TcpListener::from_std(socket.into())
}
