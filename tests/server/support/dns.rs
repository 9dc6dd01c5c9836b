//! DNS queries over UDP.

use std::net::SocketAddr;

use domain::base::{MessageBuilder, Name, Rtype};
use tokio::{net::UdpSocket, time::timeout};

use super::DEADLINE;

pub fn question(id: u16, name: &str, rtype: Rtype) -> Vec<u8> {
    let mut message = MessageBuilder::new_vec();
    message.header_mut().set_id(id);
    let mut message = message.question();
    message
        .push((Name::vec_from_str(name).expect("a name"), rtype))
        .expect("short");
    message.finish()
}

pub async fn connect(to: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    socket.connect(to).await.expect("an address");
    socket
}

/// Asks one question, and returns the answer.
pub async fn udp(to: SocketAddr, name: &str, rtype: Rtype) -> Vec<u8> {
    let socket = connect(to).await;
    socket.send(&question(7, name, rtype)).await.expect("sent");
    let mut answer = vec![0; 4_096];
    let length = timeout(DEADLINE, socket.recv(&mut answer))
        .await
        .expect("in time")
        .expect("answered");
    answer.truncate(length);
    answer
}
