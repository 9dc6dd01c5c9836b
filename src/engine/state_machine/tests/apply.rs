//! Proposals are applied at most once, and their outcome depends only on earlier entries, so it is
//! equal on all nodes.

use bytes::Bytes;
use proptest::prelude::*;
use roster_model::{
    Address, Amended, AmendedMetadata, Amendment, ClusterMetadata, CommittedChange, CommittedKey,
    CommittedValue, ExpiredValue, Instance, MetadataOperation, Namespace, NamespaceOperation,
    Outcome, PersistentOperation, Proposal, ProposalId, RegistryError, ServiceKey, ServiceMetadata,
    Switch, limits,
};

use crate::{
    state_machine::{State, deduplication},
    test_support::StandaloneMachine,
};

fn exists(namespace: &str) -> Outcome {
    Outcome::Rejected(RegistryError::NamespaceExists(namespace.into()))
}

fn service(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

/// The id of a proposal whose node waits for no older proposal.
fn id(number: u64) -> ProposalId {
    of(7, number, number)
}

fn of(origin: u128, number: u64, oldest: u64) -> ProposalId {
    ProposalId {
        origin,
        number,
        oldest,
    }
}

fn instance(port: u16) -> Box<Instance> {
    Box::new(Instance {
        ip: "10.0.0.1".into(),
        port,
        ..Instance::default()
    })
}

fn register(name: &str, port: u16) -> Proposal {
    Proposal::Instance(PersistentOperation::Register {
        service: service(name),
        instance: instance(port),
    })
}

fn deregister(name: &str, port: u16) -> Proposal {
    let (service, ip) = (service(name), "10.0.0.1".into());
    Proposal::Instance(PersistentOperation::Deregister { service, ip, port })
}

fn named(name: &str, port: u16) -> CommittedKey {
    CommittedKey::Instance(service(name), "10.0.0.1".into(), port)
}

fn create(name: &str) -> Proposal {
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.5),
        ..ServiceMetadata::default()
    };
    Proposal::Metadata(MetadataOperation::Create {
        service: service(name),
        ephemeral: false,
        metadata,
    })
}

fn remove(name: &str) -> Proposal {
    Proposal::Metadata(MetadataOperation::Remove {
        service: service(name),
    })
}

fn namespace(id: &str, name: &str) -> Namespace {
    Namespace {
        id: id.into(),
        name: name.into(),
        description: None,
    }
}

fn make(id: &str) -> Proposal {
    Proposal::Namespace(NamespaceOperation::Create(namespace(id, "first")))
}

/// The leader died after applying a registration but before answering. Another client deregisters
/// the instance, and then the registration is retried.
#[test]
fn a_repeated_proposal_is_applied_once() {
    let mut state = State::default();
    assert_eq!(
        state.apply(&of(7, 1, 1), register("s", 80)).outcome,
        Outcome::Done
    );
    assert_eq!(
        state.apply(&of(7, 2, 1), deregister("s", 80)).outcome,
        Outcome::Deregistered(true)
    );
    let hash = state.hash();
    let again = state.apply(&of(7, 1, 1), register("s", 80));
    assert_eq!(
        (again.outcome, again.changes.len(), again.pairs.len()),
        (Outcome::Done, 0, 0)
    );
    assert_eq!((state.hash(), state.get(&named("s", 80))), (hash, None));
    assert_eq!(
        state.apply(&of(7, 2, 1), deregister("s", 80)).outcome,
        Outcome::Deregistered(true),
        "as it was answered"
    );
}

/// One caller waits through an election, or for a message that was lost, while the same node
/// proposes thousands of others.
#[test]
fn a_proposal_is_known_for_as_long_as_somebody_waits_for_it() {
    let mut state = State::default();
    state.apply(&of(7, 0, 0), register("s", 80));
    state.apply(&of(7, 1, 0), deregister("s", 80));
    for number in 3..20_000 {
        state.apply(&of(7, number, 0), register("s", 81));
    }
    assert_eq!(
        state.apply(&of(7, 1, 0), deregister("s", 80)).outcome,
        Outcome::Deregistered(true)
    );
    assert_eq!(
        state.apply(&of(7, 2, 0), register("s", 80)).outcome,
        Outcome::Done,
        "and one that never arrived is done"
    );
    assert!(state.get(&named("s", 80)).is_some());
}

#[test]
fn an_abandoned_proposal_is_rejected_as_late() {
    let mut state = State::default();
    state.apply(&of(7, 3, 3), register("s", 80));
    assert_eq!(
        state.apply(&of(7, 2, 2), register("s", 81)).outcome,
        Outcome::Late
    );
    assert_eq!(state.get(&named("s", 81)), None);
    assert_eq!(
        state.apply(&of(7, 4, 3), register("s", 81)).outcome,
        Outcome::Done
    );
}

/// Each incarnation of each node numbers its proposals independently.
#[test]
fn proposal_numbers_of_different_origins_are_independent() {
    let mut state = State::default();
    state.apply(&of(7, 1_000_000, 1_000_000), register("s", 80));
    for origin in [1, 8, u128::MAX] {
        assert_eq!(
            state.apply(&of(origin, 0, 0), deregister("s", 80)).outcome,
            Outcome::Deregistered(true)
        );
        assert_eq!(
            state.apply(&of(origin, 1, 0), register("s", 80)).outcome,
            Outcome::Done
        );
    }
}

#[test]
fn outcomes_that_no_caller_awaits_are_forgotten_in_small_batches() {
    let mut state = State::default();
    for number in 0..100 {
        state.apply(&of(7, number, 0), register("s", 80));
    }
    assert_eq!(state.len(), 101);
    for number in 100..200 {
        let removed = state
            .apply(&id(number), register("s", 80))
            .pairs
            .iter()
            .filter(|(_, value)| value.is_none())
            .count();
        assert!(removed <= 4, "{removed}");
    }
    assert_eq!(state.len(), 2, "the instance and the last proposal");
}

#[test]
fn the_number_of_remembered_outcomes_is_bounded() {
    let mut state = State::default();
    let window = deduplication::WINDOW;
    for number in 0..window + 100 {
        state.apply(&of(7, number, 0), register("s", 80));
    }
    assert!(state.len() as u64 <= window + 2, "{}", state.len());
    assert_eq!(
        state.apply(&of(7, 9, 0), register("s", 81)).outcome,
        Outcome::Late,
        "known no more"
    );
    for origin in 100..100 + deduplication::ORIGINS as u128 {
        state.apply(&of(origin, 0, 0), register("s", 80));
    }
    assert_eq!(
        state.len(),
        deduplication::ORIGINS + 1,
        "the one that did nothing for the longest is forgotten"
    );
}

#[test]
fn a_retry_is_recognized_after_all_members_of_the_largest_cluster_have_proposed_and_restarted() {
    let mut state = State::default();
    state.apply(&of(7, 1, 1), register("s", 80));
    for origin in 100..100 + 2 * limits::CLUSTER_SIZE as u128 {
        state.apply(&of(origin, 0, 0), deregister("s", 80));
    }
    assert!(
        state
            .apply(&of(7, 1, 1), register("s", 80))
            .changes
            .is_empty(),
        "the instance stays deregistered"
    );
}

#[test]
fn a_repeated_registration_causes_no_change() {
    let mut state = State::default();
    state.apply(&id(1), register("s", 80));
    assert!(state.apply(&id(2), register("s", 80)).changes.is_empty());
}

#[test]
fn a_service_with_instances_is_not_removed() {
    let mut group = StandaloneMachine::default();
    group.propose(register("s", 80));
    assert_eq!(
        group.propose(remove("s")).0,
        Outcome::Rejected(RegistryError::NotEmpty(service("s")))
    );
    group.propose(deregister("s", 80));
    let (outcome, changes) = group.propose(remove("s"));
    assert_eq!(
        (outcome, changes),
        (
            Outcome::Done,
            vec![CommittedChange::Gone(CommittedKey::Service(service("s")))]
        )
    );
}

#[test]
fn removing_a_service_removes_all_its_metadata() {
    let mut group = StandaloneMachine::default();
    let cluster = MetadataOperation::UpdateCluster {
        service: service("s"),
        cluster: "c".into(),
        metadata: ClusterMetadata::default(),
    };
    for proposal in [create("s"), create("t"), Proposal::Metadata(cluster)] {
        assert_eq!(group.propose(proposal).0, Outcome::Done);
    }
    assert_eq!(
        group.propose(create("s")).0,
        Outcome::Rejected(RegistryError::ServiceExists(service("s")))
    );
    assert_eq!(group.propose(remove("s")).1.len(), 2);
    let left: Vec<CommittedChange> = group.state.changes().collect();
    assert!(
        matches!(
            &left[..],
            [CommittedChange::Put(CommittedValue::Service { service: t, .. })]
                if *t == service("t")
        ),
        "{left:?}"
    );
}

#[test]
fn an_override_keeps_the_fields_that_an_update_leaves_unchanged() {
    let mut group = StandaloneMachine::default();
    let address = Address {
        ip: "10.0.0.1".into(),
        port: 80,
        cluster: "DEFAULT".into(),
    };
    let mut amend = |weight, enabled| {
        let amendment = Amendment {
            weight,
            enabled,
            metadata: AmendedMetadata::Keep,
            ..Amendment::default()
        };
        let amendments = vec![(address.clone(), amendment)];
        group.propose(Proposal::Metadata(MetadataOperation::Override {
            service: service("s"),
            amendments,
        }));
    };
    amend(Amended::Set(3.0), Amended::Set(true));
    amend(Amended::Unchanged, Amended::Set(false));
    let set = group
        .state
        .get(&CommittedKey::Override(service("s"), address));
    assert!(matches!(
        set,
        Some(CommittedValue::Override { value, .. })
            if (value.weight, value.enabled) == (Some(3.0), Some(false))
    ));
}

#[test]
fn a_health_update_applies_only_to_an_existing_instance() {
    let mut group = StandaloneMachine::default();
    let found = |port| {
        let (service, ip) = (service("s"), "10.0.0.1".into());
        Proposal::Instance(PersistentOperation::Health {
            service,
            ip,
            port,
            healthy: false,
        })
    };
    group.propose(register("s", 80));
    assert_eq!(group.propose(found(81)).1, []);
    assert_eq!(group.propose(found(80)).1.len(), 1);
    assert!(matches!(
        group.state.get(&named("s",
        80)), Some(CommittedValue::Instance { instance, .. })
            if !instance.healthy
    ));
}

#[test]
fn namespace_ids_are_unique_and_the_default_one_cannot_be_created() {
    let mut group = StandaloneMachine::default();
    let delete = || Proposal::Namespace(NamespaceOperation::Delete("dev".into()));
    let rename = || Proposal::Namespace(NamespaceOperation::Update(namespace("dev", "second")));
    assert_eq!(
        group.propose(rename()),
        (Outcome::Done, Vec::new()),
        "what is not there is not made"
    );
    assert_eq!(group.propose(delete()), (Outcome::Done, Vec::new()));
    assert_eq!(group.propose(make("dev")).0, Outcome::Done);
    assert_eq!(group.propose(make("dev")).0, exists("dev"));
    assert_eq!(group.propose(make("public")).0, exists("public"));
    assert_eq!(
        group.propose(rename()).1,
        [CommittedChange::Put(CommittedValue::Namespace(namespace(
            "dev", "second"
        )))]
    );
    assert_eq!(group.propose(delete()).1.len(), 1);
    for number in 1..limits::NAMESPACES {
        let one = CommittedValue::Namespace(namespace(&number.to_string(), ""));
        group.state.insert(&one);
    }
    assert_eq!(group.propose(make("last")).0, Outcome::Done);
    assert_eq!(
        group.propose(make("dev")).0,
        Outcome::Rejected(RegistryError::TooManyNamespaces(limits::NAMESPACES))
    );
}

#[test]
fn an_expired_value_is_removed_only_if_it_has_not_changed_meanwhile() {
    let mut group = StandaloneMachine::default();
    group.propose(create("s"));
    let key = CommittedKey::Service(service("s"));
    let was = group.state.fingerprint(&key).expect("there");
    let update = MetadataOperation::Update {
        service: service("s"),
        metadata: ServiceMetadata::default(),
    };
    group.propose(Proposal::Metadata(update));
    let forget = |was| {
        Proposal::Forget(vec![ExpiredValue {
            key: key.clone(),
            was,
        }])
    };
    assert_eq!(group.propose(forget(was)).1, []);
    let was = group.state.fingerprint(&key).expect("there");
    assert_eq!(
        group.propose(forget(was)).1,
        [CommittedChange::Gone(key.clone())]
    );
}

/// Random proposals, each with the random values from which its id is made.
fn proposals() -> impl Strategy<Value = Vec<(u64, Proposal)>> {
    let one = (0..9_u8, 0..3_u16).prop_map(|(kind, which)| {
        let name = ["a", "b", "c"][usize::from(which)];
        match kind {
            0..=2 => register(name, which),
            3 => deregister(name, which),
            4 => create(name),
            5 => remove(name),
            6 => make(name),
            7 => Proposal::Namespace(NamespaceOperation::Delete(name.into())),
            _ => Proposal::Switch(Switch {
                name: "pushEnabled".into(),
                value: (which == 0).into(),
            }),
        }
    });
    prop::collection::vec((any::<u64>(), one), 0..200)
}

proptest! {
    /// Replaying all entries, a snapshot with the later entries, or only the changes gives the same
    /// state.
    #[test]
    fn entries_snapshots_and_changes_give_the_same_state(
        proposals in proposals(), at in 0..200_usize,
    ) {
        let mut state = State::default();
        let mut copy = State::default();
        let mut from_pairs = std::collections::BTreeMap::<Bytes, Bytes>::new();
        for (number, (seed, proposal)) in proposals.into_iter().enumerate() {
            if number == at {
                copy = State::default();
                for (key, value) in state.pairs() {
                    copy.restore(&key, Some(&value)).expect("its own");
                }
            }
            let before = state.clone();
            // Some come again, some late, and there are more origins than are remembered.
            let origin = if number.is_multiple_of(3) { seed % 40 } else { 0 };
            let sequence = number as u64;
            let id = of(origin.into(), sequence ^ (seed & 3), sequence.saturating_sub(seed & 7));
            let applied = state.apply(&id, proposal.clone());
            let same = copy.apply(&id, proposal);
            if number >= at {
                prop_assert_eq!((same.outcome, &same.changes), (applied.outcome, &applied.changes));
            }
            prop_assert_eq!(before.differences(&state).len() <= applied.changes.len(), true);
            for (key, value) in applied.pairs {
                match value {
                    Some(value) => from_pairs.insert(key, value),
                    None => from_pairs.remove(&key),
                };
            }
        }
        prop_assert_eq!(copy.hash(), state.hash());
        prop_assert_eq!(state.pairs().collect::<std::collections::BTreeMap<_, _>>(), from_pairs);
        prop_assert!(state.differences(&copy).is_empty());
    }
}
