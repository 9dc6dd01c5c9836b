//! A client like Java 1.x. It polls over HTTP, receives pushes over UDP and acknowledges them.

use std::{fmt, io::Read, net::SocketAddr};

use flate2::read::GzDecoder;
use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use tokio::net::UdpSocket;

use super::{DEADLINE, HttpRequest, Node};

/// The header of a client that gets pushes over UDP.
pub const JAVA: (&str, &str) = ("User-Agent", "Nacos-Java-Client:v1.4.2");

pub struct Subscriber {
    socket: UdpSocket,
}

/// A received push.
pub struct Datagram {
    /// The address of the sender, to which acks are sent.
    pub from: SocketAddr,
    pub compressed: bool,
    /// The text of the datagram.
    pub text: String,
    /// The list in it.
    pub data: String,
    /// The number that the ack must contain.
    pub token: Value,
}

impl Datagram {
    fn read(bytes: &[u8], from: SocketAddr) -> Self {
        let compressed = bytes.starts_with(&[0x1f, 0x8b]);
        let mut text = String::new();
        if compressed {
            GzDecoder::new(bytes)
                .read_to_string(&mut text)
                .expect("a compressed text");
        } else {
            text = String::from_utf8(bytes.to_vec()).expect("a text");
        }
        let packet: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(packet["type"], "dom");
        let (data, token) = (
            packet["data"].as_str().expect("a text").to_owned(),
            packet["lastRefTime"].clone(),
        );
        Self {
            from,
            compressed,
            text,
            data,
            token,
        }
    }

    pub fn list(&self) -> Value {
        serde_json::from_str(&self.data).expect("JSON")
    }

    /// The sorted ports of all hosts.
    pub fn ports(&self) -> Vec<u64> {
        let list = self.list();
        let hosts = list["hosts"].as_array().expect("hosts").iter();
        let mut ports: Vec<u64> = hosts
            .map(|host| host["port"].as_u64().expect("a port"))
            .collect();
        ports.sort_unstable();
        ports
    }
}

impl Subscriber {
    /// Opens a socket on any free port of this address.
    pub async fn at(ip: &str) -> Self {
        Self {
            socket: UdpSocket::bind((ip, 0)).await.expect("a free port"),
        }
    }

    /// Opens a socket on this machine.
    pub async fn new() -> Self {
        Self::at("127.0.0.1").await
    }

    pub fn port(&self) -> u16 {
        self.socket.local_addr().expect("bound").port()
    }

    /// Polls with this address and port for pushes. Returns the status and the text of the
    /// response.
    pub async fn poll(
        &self,
        node: &Node,
        path_and_query: &str,
        agent: (&str, &str),
    ) -> (u16, String) {
        let target = path_and_query.replace("UDP_PORT", &self.port().to_string());
        let answer = HttpRequest::new("GET", &target)
            .headers(&[agent])
            .to(node)
            .await;
        (answer.status, answer.text())
    }

    pub async fn receive(&self) -> Datagram {
        let mut buffer = vec![0; 65_535];
        let received = tokio::time::timeout(DEADLINE, self.socket.recv_from(&mut buffer)).await;
        let (length, from) = received.expect("pushed in time").expect("readable");
        Datagram::read(&buffer[..length], from)
    }

    /// Sends any bytes to the sender of a push.
    pub async fn send(&self, to: &Datagram, bytes: &[u8]) {
        self.socket.send_to(bytes, to.from).await.expect("sent");
    }

    /// Acknowledges a push, with its number as a text.
    pub async fn acknowledge(&self, push: &Datagram) {
        let as_text = push.token.to_string().into();
        self.acknowledge_with(push, &as_text).await;
    }

    /// Sends an ack with this `lastRefTime`. Some clients send a number, and others a text.
    pub async fn acknowledge_with(&self, push: &Datagram, token: &Value) {
        let ack = format!(r#"{{"type": "push-ack", "lastRefTime": {token}, "data":""}}"#);
        self.send(push, ack.as_bytes()).await;
    }
}

/// The member names of an object in their order.
pub fn member_order(object: &str) -> Vec<String> {
    struct InOrder;

    impl<'de> Visitor<'de> for InOrder {
        type Value = Vec<String>;

        fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
            out.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<String>, A::Error> {
            let mut names = Vec::new();
            while let Some((name, IgnoredAny)) = map.next_entry()? {
                names.push(name);
            }
            Ok(names)
        }
    }

    serde_json::Deserializer::from_str(object)
        .deserialize_map(InOrder)
        .expect("an object")
}
