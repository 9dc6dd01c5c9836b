//! Leases and takeovers when members die, leave or return.

use std::collections::BTreeMap;

use roster_model::{Attributes, ClientId, Millis, NodeId};
use roster_wire::peer::{Digest, Message};

use super::*;
use crate::membership::Transition;

#[test]
fn leases_are_as_long_as_each_sdk_needs() {
    let mut side = Side::linked();
    let agents = [
        ("java", "Nacos-Java-Client:v2.5.1", 30_000),
        ("go", "Nacos-Go-Client:v2.3.5", 20_000),
        ("csharp", "Nacos-CSharp-Client:v1.3.10", 35_000),
        ("rust", "Nacos-Rust-Client:0.8.3", 40_000),
        ("python", "Nacos-Python-Client:3.2.0", 55_000),
        ("none", "", 35_000),
    ];
    for (id, agent, _) in agents {
        let attributes = Attributes {
            agent: agent.into(),
            app: "".into(),
            ..Attributes::default()
        };
        side.learn(&PublicationState {
            attributes,
            ..state_of(id, 5, OTHER, 1)
        });
    }
    side.note(Transition::Confirmed(OTHER));
    assert_eq!(side.counts().orphans, 6);
    let over = side.expire_until(side.now + 60_000);
    let over: BTreeMap<String, Millis> = over
        .into_iter()
        .map(|(after, due)| match due {
            LeaseAction::Gone(id, _) => (id.client.to_string(), after),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(
        over,
        agents
            .map(|(id, _, lease)| (id.to_owned(), lease))
            .into_iter()
            .collect()
    );
    let counts = side.counts();
    assert_eq!(
        (counts.leases_expired, counts.records, counts.tombstones),
        (6, 6, 6),
        "nothing older brings them back"
    );
}

#[test]
fn a_lease_starts_once_and_is_cancelled_when_the_owner_returns() {
    let mut side = Side::linked();
    side.learn(&state_of("a", 5, OTHER, 1));
    let began = side.now;
    side.note(Transition::Leaving(OTHER));
    side.expire_until(began + 20_000);
    side.note(Transition::Confirmed(OTHER));
    let over = side.expire_until(began + 90_000);
    assert_eq!(
        over,
        [(
            15_000,
            LeaseAction::Gone(of("a"), Cause::LeaseOver(OTHER.node))
        )],
        "it runs from when it began to leave"
    );

    side.learn(&state_of("a", 6, OTHER, 1));
    side.note(Transition::Confirmed(OTHER));
    side.expire_until(side.now + 30_000);
    side.note(Transition::Returned(OTHER));
    assert_eq!(
        (side.counts().orphans, side.expire_until(side.now + 90_000)),
        (0, vec![])
    );

    side.note(Transition::GivenUp(OTHER));
    assert_eq!(
        side.expire_until(side.now + 1),
        [(0, LeaseAction::Gone(of("a"), Cause::LeaseOver(OTHER.node)))],
        "they had three minutes"
    );
}

#[test]
fn a_sent_state_carries_its_remaining_lease() {
    let mut side = Side::linked();
    side.learn(&PublicationState {
        lease: Some(4_000),
        ..state_of("a", 5, incarnation(9), 1)
    });
    side.now = side.now + 1_000;
    let distro = &side.distro;
    side.members
        .all
        .iter_mut()
        .for_each(|member| distro.send_state(side.now, member, &of("a")));
    let passed = side
        .poll()
        .into_iter()
        .find_map(|(_, message)| match message {
            Message::Sync { states, .. } => Some(states[0].lease),
            _ => None,
        });
    assert_eq!(passed, Some(Some(3_000)));
    assert_eq!(
        side.expire_until(side.now + 9_000),
        [(
            3_000,
            LeaseAction::Gone(of("a"), Cause::LeaseOver(roster_model::NodeId(9)))
        )]
    );
}

#[test]
fn a_pause_of_the_node_postpones_leases() {
    let mut side = Side::linked();
    side.learn(&PublicationState {
        lease: Some(4_000),
        ..state_of("a", 5, incarnation(9), 1)
    });
    side.poll();
    side.now = side.now + 60_000;
    side.members.resume_after_pause(side.now, 59_500);
    side.distro.postpone_leases(59_500);
    assert_eq!(
        side.expire_until(side.now + 9_000),
        [(
            3_500,
            LeaseAction::Gone(of("a"), Cause::LeaseOver(roster_model::NodeId(9)))
        )]
    );
}

/// The id of an HTTP client for which `node` is responsible while all members are up.
fn address_of(side: &Side, node: NodeId) -> String {
    let ids = (1..1_000).map(|port| ClientId::address("10.0.0.1", port));
    ids.into_iter()
        .find(|id| side.members.cluster().responsible(id) == node)
        .expect("one of a thousand")
        .to_string()
}

#[test]
fn a_takeover_needs_a_dead_owner_or_a_matching_digest() {
    let mut side = Side::linked();
    let id = address_of(&side, OWN.node);
    side.learn(&state_of(&id, 5, OTHER, 1));
    assert_eq!(
        side.expire_until(side.now + 10_000),
        [],
        "its owner lives, and may know better"
    );
    let digest = Digest {
        number: 1,
        buckets: side.held(OTHER),
    };
    side.distro.compare_digest(
        side.now,
        side.members.get_mut(OTHER.node).expect("a member"),
        OTHER,
        &digest,
    );
    let due = side.expire_until(side.now + limits::REPAIR_MILLIS);
    assert!(
        matches!(due[..], [(_, LeaseAction::TakenOver(..))]),
        "{due:?}"
    );
    assert_eq!(side.counts().claimed, 1);
    let judgement = side
        .distro
        .compare_state(&state_of(&id, 5, OTHER, 1), true, &side.registry);
    assert_eq!(
        judgement,
        StateComparison::Older,
        "it goes on above what its owner said"
    );
    assert_eq!(side.expire_until(side.now + 60_000), [], "once");

    let mut side = Side::linked();
    side.learn(&state_of(&id, 5, OTHER, 1));
    side.note(Transition::Confirmed(OTHER));
    let due = side.expire_until(side.now + limits::REPAIR_MILLIS);
    assert!(
        matches!(due[..], [(_, LeaseAction::TakenOver(..))]),
        "{due:?}"
    );
    assert_eq!(
        side.counts().orphans,
        0,
        "clients known by their address live by their beats"
    );
}

#[test]
fn an_http_client_of_a_dead_owner_is_sent_to_the_responsible_node_after_a_delay() {
    let mut side = Side::linked();
    let id = address_of(&side, THIRD.node);
    side.learn(&state_of(&id, 5, OTHER, 1));
    side.note(Transition::Confirmed(OTHER));
    let after = |side: &mut Side, millis| {
        side.now = side.now + millis;
        side.expire();
        side.sent(1)
    };
    assert_eq!(after(&mut side, limits::TAKE_OVER_MILLIS - 1), []);
    assert_eq!(
        after(&mut side, 1),
        [(1, vec![shown(&id, &[1])])],
        "it may not have it"
    );
    assert_eq!(side.counts().claimed, 0);
}
