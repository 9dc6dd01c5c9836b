//! Which nodes are rejected, and with which error.

use std::net::SocketAddr;

use roster_cluster::peer::PeerDialer;
use roster_net::{grpc::peer_client::PeerClient, is_refused};
use roster_wire::proto::peer::AuthorizeRequest;
use tokio::net::TcpListener;
use tonic::Code;

use super::{
    raw::{self, Identity, SilentMember},
    support::{Member, MemberSetup, NOBODY, bind, main_address, pair},
};

#[tokio::test]
async fn nodes_that_do_not_belong_are_rejected_with_the_reason() {
    let node = Member::first(&[(2, NOBODY)]).await;
    let member = Identity::new(2);
    let other_secret = "the cluster's peer_secret differs from this node's";
    let cases = [
        (
            Identity {
                cluster: "other",
                ..member.clone()
            },
            (
                Code::Unavailable,
                r#"this node is of cluster "test", not of "other""#,
            ),
        ),
        (
            Identity {
                secret: "guess",
                ..member.clone()
            },
            (Code::Unavailable, other_secret),
        ),
        (
            Identity {
                secret: "",
                ..member.clone()
            },
            (Code::Unavailable, other_secret),
        ),
        (
            Identity::new(1),
            (
                Code::Unavailable,
                "00000000000000000000000000000001 is this node's own id: either the node dialled \
                 itself, or a data directory was copied",
            ),
        ),
        (
            Identity::new(3),
            (
                Code::PermissionDenied,
                "node 00000000000000000000000000000003 at \"n3:8848\" is not a member: no member \
                 has that address",
            ),
        ),
    ];
    raw::ask(node.address, &member)
        .await
        .expect("a member is accepted");
    for (caller, expected) in cases {
        let status = raw::ask(node.address, &caller).await.expect_err("rejected");
        assert_eq!((status.code(), status.message()), expected);
        let (_frames, ended) = raw::link(node.address, &caller).await;
        let status = ended.await.expect("no panic").expect_err("rejected");
        assert_eq!((status.code(), status.message()), expected);
    }
}

#[tokio::test]
async fn a_member_is_recognized_by_its_id_under_another_address() {
    let elsewhere = Identity {
        address: "elsewhere:8848".into(),
        ..Identity::new(2)
    };
    let silent = SilentMember::start(elsewhere.clone()).await;
    let mut node = Member::first(&[(2, silent)]).await;
    assert_eq!(
        node.linked().await.0,
        main_address(2),
        "reported with the configured address"
    );
    raw::ask(node.address, &elsewhere)
        .await
        .expect("accepted under another address");
}

/// Whether a call from `node` to the member `id` fails as if nobody listened there.
async fn is_call_refused(node: &Member, id: u128) -> bool {
    let mut client = PeerClient::new(node.peers.channel(&main_address(id)).expect("legal"));
    let answer = client.authorize(raw::request(AuthorizeRequest {})).await;
    answer.is_err_and(|status| is_refused(&status))
}

/// Starts node `id`, which accepts node 1, on a port that another node has given up.
async fn start_at(id: u128, address: SocketAddr) -> Member {
    let listener = TcpListener::bind(address)
        .await
        .expect("the port is still free");
    Member::start(MemberSetup::new(id, &[(1, NOBODY)]), listener)
}

#[tokio::test]
async fn members_that_have_swapped_ip_addresses_are_not_confused() {
    let two = SilentMember::start(Identity::new(2)).await;
    let three = SilentMember::start(Identity::new(3)).await;
    let mut node = Member::first(&[(2, three), (3, two)]).await;

    for id in [2, 3] {
        assert!(is_call_refused(&node, id).await);
        // `not_reached` panics if there is a stream.
        while node.not_reached().await != (main_address(id), true) {}
    }
}

#[tokio::test]
async fn a_new_node_with_the_ip_address_of_a_member_is_not_taken_for_it() {
    let [mut one, mut two] = pair().await;
    two.stop_serving().await;
    let mut newcomer = start_at(3, two.address).await;

    assert!(is_call_refused(&one, 2).await);

    newcomer.stop_serving().await;
    let replacement = start_at(2, two.address).await;
    assert_eq!(one.linked().await.1, replacement.incarnation());
}

#[tokio::test]
async fn an_alias_may_lead_to_different_nodes() {
    let (listener, balancer) = bind().await;
    let mut backend = Member::start(MemberSetup::new(2, &[(1, NOBODY)]), listener);
    let mut node = Member::first(&[(9, balancer)]).await;
    assert_eq!(node.linked().await.1, backend.incarnation());

    backend.stop_serving().await;
    let backend = start_at(3, balancer).await;

    assert_eq!(node.linked().await.1, backend.incarnation());
    assert!(!is_call_refused(&node, 9).await);
}

#[tokio::test]
async fn a_copy_of_a_running_member_is_rejected_whatever_address_it_names() {
    let original = SilentMember::start(Identity::new(2)).await;
    let mut node = Member::first(&[(2, original)]).await;
    node.linked().await;

    for address in [main_address(2), "copy:8848".to_owned()] {
        let copy = Identity {
            address,
            ..Identity::of_run(2, 9)
        };
        let status = raw::ask(node.address, &copy).await.expect_err("rejected");
        assert!(status.message().contains("was copied"), "{status}");
    }
    raw::ask(node.address, &Identity::new(2))
        .await
        .expect("the original is accepted");
}

#[tokio::test]
async fn nodes_that_do_not_belong_are_not_called() {
    let member = Identity::new(2);
    let answering = [
        Identity {
            cluster: "other",
            ..member.clone()
        },
        Identity {
            secret: "guess",
            ..member.clone()
        },
        Identity {
            secret: "",
            ..member
        },
        Identity::new(1),
    ];
    for identity in answering {
        let silent = SilentMember::start(identity).await;
        let mut node = Member::first(&[(2, silent)]).await;
        // `unlinked` panics if there is a stream.
        assert_eq!(node.unlinked().await, main_address(2));
        assert_eq!(node.unlinked().await, main_address(2));
    }
}

#[tokio::test]
async fn members_with_different_secrets_reject_each_other() {
    let ((one, at_one), (two, at_two)) = (bind().await, bind().await);
    let mut one = Member::start(MemberSetup::new(1, &[(2, at_two)]), one);
    let mut two = Member::start(
        MemberSetup {
            secret: "",
            ..MemberSetup::new(2, &[(1, at_one)])
        },
        two,
    );
    assert_eq!(
        (one.unlinked().await, two.unlinked().await),
        (main_address(2), main_address(1))
    );
    assert_eq!(
        (one.unlinked().await, two.unlinked().await),
        (main_address(2), main_address(1))
    );
}

#[tokio::test]
async fn a_channel_recovers_when_the_other_node_is_back() {
    let [one, mut two] = pair().await;
    let mut client = PeerClient::new(one.peers.channel(&main_address(2)).expect("legal"));
    client
        .authorize(raw::request(AuthorizeRequest {}))
        .await
        .expect("a member");
    two.stop_serving().await;
    let status = client
        .authorize(raw::request(AuthorizeRequest {}))
        .await
        .expect_err("gone");
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    let listener = TcpListener::bind(two.address)
        .await
        .expect("the port is still free");
    two.serve(listener);
    client
        .authorize(raw::request(AuthorizeRequest {}))
        .await
        .expect("a member again");
}
