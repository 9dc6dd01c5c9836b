//! DNS queries over UDP.

use std::{net::SocketAddr, time::Duration};

use domain::base::{MessageBuilder, Name, Rtype};
use tokio::{net::UdpSocket, time::timeout};

use super::DEADLINE;

/// How long a query waits for its answer before it is sent again.
const RETRY: Duration = Duration::from_millis(1_500);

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
    let answer = udp_unless_closed(to, name, rtype).await;
    answer.expect("the port is open")
}

/// Like [`udp`], but `None` if the port is closed.
pub async fn udp_unless_closed(to: SocketAddr, name: &str, rtype: Rtype) -> Option<Vec<u8>> {
    let socket = connect(to).await;
    let mut answer = vec![0; 4_096];
    let asking = async {
        // A query is lost if the port closes while it waits there.
        loop {
            socket.send(&question(7, name, rtype)).await.ok()?;
            if let Ok(received) = timeout(RETRY, socket.recv(&mut answer)).await {
                return received.ok();
            }
        }
    };
    let length = timeout(DEADLINE, asking).await.expect("in time")?;
    answer.truncate(length);
    Some(answer)
}
