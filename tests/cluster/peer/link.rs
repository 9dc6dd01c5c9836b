//! Streams between nodes: messages, and the end of streams.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::NodeId;
use roster_wire::{
    peer::{Message, encode},
    proto::peer as proto,
};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
};
use tonic::{Code, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use super::{
    raw::{self, Identity, SilentMember},
    support::{
        DEADLINE, Member, MemberSetup, NOBODY, bind, empty_state, main_address, numbered, pair,
    },
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_in_both_directions() {
    let mut both = pair().await;
    for (from, to) in [(0, 1), (1, 0)] {
        let (sender, receiver) = (both[from].incarnation(), both[to].incarnation().node);
        for number in 0..60 {
            both[from].peers.deliver(receiver, numbered(number));
        }
        for number in 0..60 {
            let said = both[to].said().await;
            assert_eq!(
                said,
                (main_address(sender.node.0), sender, numbered(number))
            );
        }
    }
}

#[tokio::test]
async fn a_very_large_message_arrives() {
    let [one, mut two] = pair().await;
    let state = |number: u32| {
        let mut state = empty_state(
            format!("10.0.0.1:{number}#true").as_str().into(),
            one.incarnation(),
            number.into(),
        );
        state.attributes.agent = "a".repeat(20_000).into();
        Arc::new(state)
    };
    let sync = Message::Sync {
        number: 1,
        states: (0..512).map(state).collect(),
    };
    one.peers.deliver(two.incarnation().node, sync.clone());
    assert_eq!(two.said().await.2, sync);
}

#[tokio::test]
async fn a_node_reconnects_to_a_member_that_was_down() {
    let [mut one, mut two] = pair().await;
    two.stop_serving().await;
    assert_eq!(one.unlinked().await, main_address(2));
    one.peers.deliver(two.incarnation().node, numbered(1));
    assert_eq!(
        one.unlinked().await,
        main_address(2),
        "the node connects again"
    );

    let listener = TcpListener::bind(two.address)
        .await
        .expect("the port is still free");
    two.serve(listener);
    assert_eq!(one.linked().await, (main_address(2), two.incarnation()));
    one.peers.deliver(two.incarnation().node, numbered(2));
    assert_eq!(
        two.said().await.2,
        numbered(2),
        "messages in the meantime are lost"
    );
}

#[tokio::test]
async fn a_refused_connection_is_reported_differently_from_a_missing_answer() {
    let ((listener, _), (silent, at_silent)) = (bind().await, bind().await);
    let mut node = Member::start(
        MemberSetup::new(1, &[(2, NOBODY), (3, at_silent)]),
        listener,
    );
    let mut vacant = BTreeMap::new();
    while vacant.len() < 2 {
        vacant.extend([node.not_reached().await]);
    }
    assert_eq!(
        vacant,
        BTreeMap::from([(main_address(2), true), (main_address(3), false)])
    );
    drop(silent);
}

#[tokio::test]
async fn a_new_stream_ends_the_old_one() {
    let mut node = Member::first(&[(2, NOBODY)]).await;
    let member = Identity::new(2);
    let (older, ended) = raw::link(node.address, &member).await;
    older.send(encode(&numbered(1))).await.expect("open");
    assert_eq!(node.said().await.2, numbered(1));

    let (newer, _newer) = raw::link(node.address, &member).await;
    newer.send(encode(&numbered(2))).await.expect("open");
    assert_eq!(node.said().await.2, numbered(2));
    let status = ended.await.expect("no panic").expect_err("ended");
    assert_eq!(
        (status.code(), status.message()),
        (Code::Aborted, "the same node has opened a newer stream")
    );

    let (later, _later) = raw::link(node.address, &Identity::of_run(2, 9)).await;
    later.send(encode(&numbered(3))).await.expect("open");
    assert_eq!(node.said().await.2, numbered(3));
    let (_earlier, rejected) = raw::link(node.address, &member).await;
    let status = rejected.await.expect("no panic").expect_err("rejected");
    assert!(
        status
            .message()
            .contains("is connected already after a later start"),
        "{status}"
    );
}

#[tokio::test]
async fn a_stopping_node_tells_the_others() {
    let mut node = Member::first(&[(2, NOBODY)]).await;
    let (frames, ended) = raw::link(node.address, &Identity::new(2)).await;
    frames.send(encode(&numbered(1))).await.expect("open");
    node.said().await;
    node.stop_serving().await;
    let status = ended.await.expect("no panic").expect_err("ended");
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "this node is stopping")
    );
}

#[tokio::test]
async fn the_stream_to_a_member_that_does_not_read_is_closed() {
    let silent = SilentMember::start(Identity::new(2)).await;
    let mut node = Member::first(&[(2, silent)]).await;
    assert_eq!(node.linked().await.1.node, NodeId(2));
    node.flood(NodeId(2));
    assert_eq!(node.unlinked().await, main_address(2));
    assert_eq!(
        node.linked().await.1.node,
        NodeId(2),
        "the node connects again"
    );
}

#[tokio::test]
async fn a_known_member_can_have_its_own_route() {
    let there = Identity::new(2);
    let elsewhere = Identity::of_run(2, 9);
    let (at_first, later) = (
        SilentMember::start(there).await,
        SilentMember::start(elsewhere).await,
    );
    let setup = MemberSetup {
        by_id: vec![(2, later)],
        ..MemberSetup::new(1, &[(2, at_first)])
    };
    let mut node = Member::start(setup, bind().await.0);
    assert_eq!(node.linked().await.1.since, 1);
    node.flood(NodeId(2));
    assert_eq!(node.linked().await.1.since, 9);
}

#[tokio::test]
async fn invalid_messages_do_not_disturb_a_node() {
    let mut node = Member::first(&[(2, NOBODY)]).await;
    let member = Identity::new(2);
    let (frames, _ended) = raw::link(node.address, &member).await;
    let short = proto::Digest {
        number: 1,
        buckets: vec![0; 11].into(),
    };
    frames
        .send(proto::Frame { message: None })
        .await
        .expect("open");
    frames
        .send(proto::Frame {
            message: Some(proto::frame::Message::Digest(short)),
        })
        .await
        .expect("open");
    frames.send(encode(&numbered(1))).await.expect("open");
    assert_eq!(node.said().await.2, numbered(1), "the stream continues");

    let mut noise = TcpStream::connect(node.address).await.expect("connects");
    noise.write_all(&[0xa5; 10_000]).await.ok();
    drop(noise);
    junk(&node, &member).await;

    let (frames, _ended) = raw::link(node.address, &member).await;
    frames.send(encode(&numbered(2))).await.expect("open");
    assert_eq!(node.said().await.2, numbered(2));
}

/// A frame with a number where a message belongs.
#[derive(Clone, PartialEq, prost::Message)]
struct Junk {
    #[prost(uint32, tag = "2")]
    sync: u32,
}

async fn junk(node: &Member, caller: &Identity) {
    let mut client = Grpc::new(raw::channel(node.address, caller));
    client.ready().await.expect("ready");
    let path = PathAndQuery::from_static("/roster.peer.v1.Peer/Link");
    let body = raw::request(tokio_stream::once(Junk { sync: 7 }));
    let call = client.client_streaming(body, path, ProstCodec::<Junk, proto::LinkEnd>::default());
    let ended = tokio::time::timeout(DEADLINE, call).await.expect("in time");
    assert!(ended.is_err(), "the stream with the invalid message ends");
}
