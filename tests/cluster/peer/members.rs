//! Members are added and removed while nodes run.

use std::time::Duration;

use roster_cluster::peer::AddressError;
use roster_engine::node::Input;
use roster_model::{NodeId, Suffrage};
use roster_wire::peer::{Message, encode};
use tokio::time::timeout;
use tonic::Code;

use super::{
    raw::{self, Identity, SilentMember},
    support::{Member, MemberSetup, NOBODY, bind, main_address, numbered, pair},
};

/// How long a test waits to be sure that nothing happens.
const QUIET: Duration = Duration::from_millis(300);

/// Two nodes. The second one connects to the first, which does not know it.
async fn strangers() -> [Member; 2] {
    let ((one, at_one), (two, at_two)) = (bind().await, bind().await);
    let setup = MemberSetup {
        strangers: vec![(2, at_two)],
        ..MemberSetup::new(1, &[])
    };
    [
        Member::start(setup, one),
        Member::start(MemberSetup::new(2, &[(1, at_one)]), two),
    ]
}

fn peers(member: &Member) -> Vec<String> {
    member
        .runtime
        .cluster()
        .peers
        .iter()
        .map(|peer| peer.listed_address.to_string())
        .collect()
}

async fn speak(both: &mut [Member; 2], number: u64) {
    for (from, to) in [(0, 1), (1, 0)] {
        let (sender, receiver) = (both[from].incarnation(), both[to].incarnation().node);
        both[from].peers.deliver(receiver, numbered(number));
        assert_eq!(
            both[to].said().await,
            (main_address(sender.node.0), sender, numbered(number))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_current_members_have_streams() {
    let mut both = strangers().await;
    assert_eq!(both[1].unlinked().await, main_address(1), "rejected");
    for round in 0..3 {
        both[0].set_members(&[2]);
        assert_eq!(peers(&both[0]), [main_address(2)], "the node knows");
        assert_eq!(
            both[0].linked().await,
            (main_address(2), both[1].incarnation())
        );
        assert_eq!(
            both[1].linked().await,
            (main_address(1), both[0].incarnation()),
            "let in"
        );
        speak(&mut both, round).await;

        both[0].set_members(&[]);
        assert!(peers(&both[0]).is_empty());
        assert_eq!(
            both[1].unlinked().await,
            main_address(1),
            "the stream of the removed member ends"
        );
        assert_eq!(
            both[1].unlinked().await,
            main_address(1),
            "a new stream of the removed member is rejected"
        );
        let status = raw::ask(both[0].address, &Identity::new(2))
            .await
            .expect_err("rejected");
        assert_eq!(status.code(), Code::PermissionDenied);
        both[0]
            .peers
            .deliver(both[1].incarnation().node, numbered(99));
    }
    let said = async {
        loop {
            if let Input::Peer { message, .. } = both[1].next().await {
                return message;
            }
        }
    };
    assert!(
        timeout(QUIET, said).await.is_err(),
        "nothing is sent to a removed member"
    );
}

#[tokio::test]
async fn an_incoming_stream_ends_when_its_sender_is_removed() {
    let mut node = Member::first(&[(2, NOBODY), (3, NOBODY)]).await;
    let (removed, ended) = raw::link(node.address, &Identity::new(2)).await;
    let (stays, _open) = raw::link(node.address, &Identity::new(3)).await;
    removed.send(encode(&numbered(1))).await.expect("open");
    assert_eq!(node.said().await.2, numbered(1));
    node.set_members(&[3]);
    let status = ended.await.expect("no panic").expect_err("ended");
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    stays.send(encode(&numbered(2))).await.expect("open");
    assert_eq!(
        node.said().await.2,
        numbered(2),
        "the stream of the other member continues"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unchanged_and_invalid_member_lists_have_no_effect() {
    let mut both = pair().await;
    both[0].set_members(&[2]);
    both[0].set_members(&[2, 1, 2]);
    let illegal = [
        (main_address(3).into(), Suffrage::Voter),
        ("nowhere".into(), Suffrage::Voter),
    ];
    assert_eq!(
        both[0].peers.set_members(illegal.into()),
        Err(AddressError("nowhere".into()))
    );
    assert_eq!(peers(&both[0]), [main_address(2)]);
    speak(&mut both, 1).await;
    for member in &mut both {
        assert!(
            timeout(QUIET, member.next()).await.is_err(),
            "no stream ended or started"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_fast_changes_the_last_member_list_counts() {
    let mut both = pair().await;
    both[0].set_members(&[2]);
    for _ in 0..50 {
        both[0].set_members(&[]);
        tokio::task::yield_now().await;
        both[0].set_members(&[2]);
        tokio::task::yield_now().await;
    }
    // Both nodes notice the new stream after a pause. Earlier messages are lost.
    let (one, two) = (both[0].incarnation(), both[1].incarnation());
    for (from, to, incarnation) in [(0, 1, two), (1, 0, one)] {
        let arrives = async {
            loop {
                both[from].peers.deliver(incarnation.node, numbered(7));
                if let Ok((.., Message::SyncTaken { number: 7 })) =
                    timeout(QUIET, both[to].said()).await
                {
                    return;
                }
            }
        };
        timeout(super::support::DEADLINE, arrives)
            .await
            .expect("the stream is open again");
    }
}

#[tokio::test]
async fn an_added_member_can_have_its_own_route() {
    let elsewhere = Identity::of_run(2, 9);
    let (at_first, later) = (
        SilentMember::start(Identity::new(2)).await,
        SilentMember::start(elsewhere).await,
    );
    let setup = MemberSetup {
        strangers: vec![(2, at_first)],
        by_id: vec![(2, later)],
        ..MemberSetup::new(1, &[])
    };
    let mut node = Member::start(setup, bind().await.0);
    node.set_members(&[2]);
    assert_eq!(node.linked().await.1.since, 1);
    node.flood(NodeId(2));
    assert_eq!(node.linked().await.1.since, 9);
}
