//! Writes that are forwarded to the responsible node.

use std::{sync::Arc, time::Duration};

use roster_cluster::peer::ForwardError;
use roster_engine::node::{Beat, Input, NodeError, Reply, Write, WriteOperation};
use roster_model::{
    ClientId, CommittedChange, CommittedValue, Incarnation, Instance, NodeId, RegistryError,
    ServiceKey, ServiceMetadata,
};

use super::{
    raw::{Identity, SilentMember},
    support::{DEADLINE, Member, MemberSetup, bind, empty_state, pair},
};

fn service() -> ServiceKey {
    ServiceKey::new("", "", "orders").expect("legal")
}

fn client() -> ClientId {
    ClientId::address("10.0.0.1", 80)
}

fn register() -> Write {
    let instance = Instance {
        ip: "10.0.0.1".into(),
        port: 80,
        ..Instance::default()
    };
    Write {
        client: client(),
        service: service(),
        what: WriteOperation::RegisterBeating(Box::new(instance)),
        by: None,
    }
}

#[tokio::test]
async fn the_responsible_node_does_the_write_and_answers() {
    let [one, two] = pair().await;
    let to = two.incarnation().node;
    let forward = |write: Write| {
        let peers = one.peers.clone();
        async move {
            peers
                .forward(to, &write, DEADLINE)
                .await
                .expect("answered")
                .result
                .expect("done")
        }
    };
    assert!(matches!(forward(register()).await, Reply::Done));
    let beat = Write {
        client: client(),
        service: service(),
        what: WriteOperation::Beat(None),
        by: None,
    };
    assert!(matches!(
        forward(beat).await,
        Reply::Beat(Beat::Alive { interval: 5_000 })
    ));
    let published = |member: &Member| {
        let found = member
            .runtime
            .reader()
            .service(&service())
            .expect("complete");
        found.map_or(0, |(_, view)| view.instances)
    };
    assert_eq!((published(&one), published(&two)), (0, 1));

    let deregister = || Write {
        client: client(),
        service: service(),
        what: WriteOperation::Deregister,
        by: None,
    };
    assert!(matches!(
        forward(deregister()).await,
        Reply::Deregistered(true)
    ));
    assert!(matches!(
        forward(deregister()).await,
        Reply::Deregistered(false)
    ));
    assert_eq!(published(&two), 0);
}

#[tokio::test]
async fn the_answer_contains_the_new_publication() {
    let ((listener, address), (other, at_other)) = (bind().await, bind().await);
    let state = empty_state(
        client(),
        Incarnation {
            node: NodeId(2),
            since: 3,
        },
        7,
    );
    let mut one = Member::start(MemberSetup::new(1, &[(2, at_other)]), listener);
    let setup = MemberSetup {
        state: Some(Arc::new(state.clone())),
        ..MemberSetup::new(2, &[(1, address)])
    };
    let _two = Member::start(setup, other);
    one.linked().await;
    let forwarded = one
        .peers
        .forward(NodeId(2), &register(), DEADLINE)
        .await
        .expect("answered");
    assert_eq!(forwarded.state, Some(state));
}

#[tokio::test]
async fn an_error_is_the_same_as_on_the_responsible_node() {
    let [one, two] = pair().await;
    let set = CommittedValue::Service {
        service: service(),
        ephemeral: false,
        metadata: ServiceMetadata::default(),
    };
    two.runtime
        .handle(Input::Committed(vec![CommittedChange::Put(set)]))
        .expect("made");
    let forwarded = one
        .peers
        .forward(two.incarnation().node, &register(), DEADLINE)
        .await
        .expect("answered");
    let expected = NodeError::from(RegistryError::IsPersistent(service()));
    assert_eq!(forwarded.result.expect_err("rejected"), expected);
    assert!(forwarded.state.is_none());
}

#[tokio::test]
async fn a_forwarded_write_has_a_timeout() {
    let silent = SilentMember::start(Identity::new(2)).await;
    let mut node = Member::first(&[(2, silent)]).await;
    node.linked().await;
    let deadline = Duration::from_millis(30);
    let late = node
        .peers
        .forward(NodeId(2), &register(), deadline)
        .await
        .expect_err("late");
    assert_eq!(late, ForwardError::TimedOut(deadline));
}

#[tokio::test]
async fn nothing_is_forwarded_to_a_node_without_a_stream() {
    let [mut one, two] = pair().await;
    let rejected = one
        .peers
        .forward(NodeId(3), &register(), DEADLINE)
        .await
        .expect_err("unknown");
    assert_eq!(rejected, ForwardError::NotConnected(NodeId(3)));
    one.stop_dialling().await;
    let rejected = one
        .peers
        .forward(two.incarnation().node, &register(), DEADLINE)
        .await
        .expect_err("gone");
    assert_eq!(rejected, ForwardError::NotConnected(NodeId(2)));
}
