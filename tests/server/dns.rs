//! DNS over real sockets: cut answers, changes, bursts, and many questions on one connection.

use std::{collections::BTreeSet, net::SocketAddr};

use domain::{
    base::{Message, Rtype, iana::Rcode},
    rdata::A,
};
use roster_engine::node::{Input, WriteOperation};
use roster_model::{Attributes, Instance, Published, ServiceKey};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::support::{
    DEADLINE, EmbeddedNode,
    dns::{connect, question, udp},
    until,
};

/// A node with a DNS server, and its address.
async fn start() -> (EmbeddedNode, SocketAddr) {
    let node = EmbeddedNode::start_with_dns(|_| {}).await;
    let address = node.server().dns_address().expect("DNS is on");
    node.server().ready().await;
    (node, address)
}

/// Registers this many instances as the whole content of a service.
fn publish(node: &EmbeddedNode, service: &str, count: u32) {
    let runtime = node.server().connections().runtime();
    let ip = |n| format!("10.0.{}.{}", n / 250, n % 250).into();
    let all = (0..count)
        .map(|n| Instance {
            ip: ip(n),
            port: 8_080,
            ..Instance::default()
        })
        .collect();
    let service = ServiceKey::new("", "", service).expect("legal");
    runtime
        .handle(Input::Connect("c1".into(), Attributes::default()))
        .expect("never rejected");
    let write = Input::write(
        "c1".into(),
        service,
        WriteOperation::Register(Published::Batch(all)),
    );
    runtime.handle(write).expect("registers");
}

/// The code of an answer that is not cut, and the number of its records.
fn summary(answer: &[u8]) -> (Rcode, u16) {
    let message = Message::from_slice(answer).expect("a header");
    assert!(!message.header().tc(), "records are missing");
    (message.header().rcode(), message.header_counts().ancount())
}

async fn send_over_tcp(stream: &mut TcpStream, question: &[u8]) {
    let message = [&(question.len() as u16).to_be_bytes(), question].concat();
    stream.write_all(&message).await.expect("sent");
}

async fn read_over_tcp(stream: &mut TcpStream) -> Vec<u8> {
    let reading = async {
        let mut answer = vec![0; stream.read_u16().await.expect("a length").into()];
        stream.read_exact(&mut answer).await.expect("an answer");
        answer
    };
    timeout(DEADLINE, reading).await.expect("in time")
}

#[tokio::test]
async fn a_long_answer_is_cut_over_udp_and_complete_over_tcp() {
    let (node, address) = start().await;
    publish(&node, "orders", 1_000);

    let cut = udp(address, "orders.service.nacos", Rtype::SRV).await;
    let message = Message::from_slice(&cut).expect("a header");
    assert_eq!(message.header().rcode(), Rcode::NOERROR);
    assert!(message.header().tc(), "the answer says that it is cut");
    assert_eq!(message.header_counts().ancount(), 11);
    assert!(cut.len() <= 512, "{} bytes", cut.len());
    assert_eq!(
        udp(address, "orders.service.nacos", Rtype::SRV).await,
        cut,
        "the same bytes"
    );

    let mut stream = TcpStream::connect(address).await.expect("accepted");
    for _ in 0..3 {
        send_over_tcp(
            &mut stream,
            &question(7, "orders.service.nacos", Rtype::SRV),
        )
        .await;
        assert_eq!(
            summary(&read_over_tcp(&mut stream).await),
            (Rcode::NOERROR, 1_000)
        );
    }

    let metrics = node.http("GET", "/metrics").await.1;
    for line in [
        r#"roster_dns_queries_total{result="answered"}"#,
        r#"roster_dns_truncated_responses_total{transport="udp"}"#,
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    node.stop().await;
}

#[tokio::test]
async fn questions_on_one_connection_are_answered_in_order() {
    let (node, address) = start().await;
    publish(&node, "orders", 3);
    let mut stream = TcpStream::connect(address).await.expect("accepted");
    for id in 0..100 {
        send_over_tcp(&mut stream, &question(id, "orders.service.nacos", Rtype::A)).await;
    }
    for id in 0..100_u16 {
        let answer = read_over_tcp(&mut stream).await;
        assert_eq!(
            (&answer[..2], summary(&answer).1),
            (&id.to_be_bytes()[..], 3)
        );
    }
    // A message that is no question ends the connection.
    stream
        .write_all(&u16::MAX.to_be_bytes())
        .await
        .expect("sent");
    assert_eq!(
        timeout(DEADLINE, stream.read(&mut [0]))
            .await
            .expect("in time")
            .unwrap_or(0),
        0,
        "closed"
    );
    node.stop().await;
}

#[tokio::test]
async fn the_next_answer_after_a_change_has_it() {
    let (node, address) = start().await;
    for count in [3, 2, 5, 0, 1] {
        publish(&node, "orders", count);
        let answer = udp(address, "orders.service.nacos", Rtype::A).await;
        assert_eq!(summary(&answer), (Rcode::NOERROR, count as u16));
    }
    assert_eq!(
        summary(&udp(address, "missing.service.nacos", Rtype::A).await).0,
        Rcode::NXDOMAIN
    );
    node.stop().await;
}

/// nginx asks for all instances of a service at once.
#[tokio::test]
async fn two_thousand_questions_at_once_lose_none() {
    const QUESTIONS: u16 = 2_000;
    let (node, address) = start().await;
    let socket = connect(address).await;
    let reading = async {
        let (mut answer, mut missing) = ([0; 512], (0..QUESTIONS).collect::<BTreeSet<u16>>());
        while !missing.is_empty() {
            let length = socket.recv(&mut answer).await.expect("answered");
            let message = Message::from_slice(&answer[..length]).expect("a header");
            let record = message
                .answer()
                .expect("records")
                .limit_to::<A>()
                .next()
                .expect("one")
                .expect("A");
            let id = message.header().id();
            assert_eq!(
                record.data().addr().octets(),
                [10, 0, (id / 250) as u8, (id % 250) as u8]
            );
            missing.remove(&id);
        }
    };
    let asking = async {
        for id in 0..QUESTIONS {
            let name = format!("10-0-{}-{}-8080.i.nacos", id / 250, id % 250);
            socket
                .send(&question(id, &name, Rtype::A))
                .await
                .expect("sent");
        }
    };
    let all = async { tokio::join!(reading, asking) };
    timeout(DEADLINE, all).await.expect("no question is lost");
    node.stop().await;
}

/// A client whose question is lost waits for seconds. If the port is closed, it asks another node
/// at once.
#[tokio::test]
async fn no_question_is_lost_while_the_node_stops() {
    let (node, address) = start().await;
    let socket = connect(address).await;
    let question = question(7, "nacos", Rtype::SOA);
    socket.send(&question).await.expect("sent");
    assert!(
        socket.recv(&mut [0; 512]).await.is_ok(),
        "it answers before"
    );
    let stopping = tokio::spawn(node.stop());
    // Each question gets an answer or an error. The last ones arrive while the node closes its
    // sockets.
    while socket.send(&question).await.is_ok() {
        if timeout(DEADLINE, socket.recv(&mut [0; 512]))
            .await
            .expect("an answer or an error")
            .is_err()
        {
            break;
        }
    }
    stopping.await.expect("no panic");
}

#[tokio::test]
async fn a_source_above_its_limit_gets_no_answers() {
    let node = EmbeddedNode::start_with_dns(|dns| dns.queries_per_ip = Some(1)).await;
    let address = node.server().dns_address().expect("DNS is on");
    let socket = connect(address).await;
    for id in 0..100 {
        socket
            .send(&question(id, "nacos", Rtype::SOA))
            .await
            .expect("sent");
    }
    let limited = r#"roster_dns_queries_total{result="limited"}"#;
    let count = |page: &str| {
        page.lines()
            .find_map(|line| line.strip_prefix(limited)?.trim().parse::<u32>().ok())
    };
    // The burst may fall into two seconds.
    until("the questions count as limited", DEADLINE, async || {
        count(&node.ok("GET", "/metrics").await).filter(|count| *count >= 98)
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn idle_connections_keep_nobody_out() {
    // This process has both ends of each connection.
    roster_process::allow_open_files(4_096).expect("a hard limit that is high enough");
    let (node, address) = start().await;
    let mut idle = Vec::new();
    for _ in 0..1_010 {
        let mut stream = TcpStream::connect(address).await.expect("connects");
        send_over_tcp(&mut stream, &question(1, "nacos", Rtype::SOA)).await;
        read_over_tcp(&mut stream).await;
        idle.push(stream);
    }
    assert_eq!(
        timeout(DEADLINE, idle[0].read(&mut [0]))
            .await
            .expect("in time")
            .expect("closed"),
        0
    );
    node.stop().await;
}
