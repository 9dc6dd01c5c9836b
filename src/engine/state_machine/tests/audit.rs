//! Which changes get an audit record, and who loses records when there are too many.

use compact_str::{CompactString, format_compact};
use roster_model::{
    AccessOperation, Audience, AuditRecord, AuditedRequest, ChangedBy, ClusterVersion, Command,
    CommittedKey, CommittedValue, Config, ConfigAttributes, ConfigKey, ConfigOperation, Outcome,
    Precondition, Proposal, ProposalId, StorageLimits, User, limits,
};
use roster_wire::raft::{encode, encode_value};

use crate::state_machine::State;

fn request(user: &str, operation: &str) -> AuditedRequest {
    AuditedRequest {
        id: Some(1 << 52),
        at: 1_800_000_000_000,
        node: "192.0.2.11:8848".into(),
        node_id: u32::MAX,
        user: Some(user.into()),
        from: Some([192, 0, 2, 200].into()),
        operation: operation.into(),
        target: "something".into(),
        ..AuditedRequest::default()
    }
}

fn config(namespace: &str, content: &str) -> Config {
    let key = ConfigKey::new(namespace, "", "app.yaml").unwrap();
    Config::new(
        key,
        content,
        ConfigAttributes::default(),
        ChangedBy::default(),
    )
}

fn publish(user: &str, config: Config) -> Command {
    Command::audited(
        Proposal::Config(ConfigOperation::publish(config)),
        request(user, "publishConfig"),
    )
}

fn create_user(by: &str, name: &str) -> Command {
    let operation = AccessOperation::CreateUser(User::new(name, "hash"));
    Command::audited(Proposal::Access(operation), request(by, "createUser"))
}

/// Applies a command with the limits of a node that has `total` bytes.
fn apply_within(state: &mut State, total: usize, command: Command) -> Outcome {
    let limits = Some(StorageLimits { total, quota: None });
    state
        .apply_without_id(Command { limits, ..command })
        .outcome
}

#[track_caller]
fn accept(state: &mut State, command: Command) {
    assert_eq!(apply_within(state, 1 << 30, command), Outcome::Done);
}

/// Adds `count` records about configs, which is much faster than publishing as many.
fn flood(state: &mut State, user: &str, count: usize, namespace: impl Fn(usize) -> CompactString) {
    for index in 0..count {
        state.sequence += 1;
        let record = AuditRecord {
            number: state.sequence,
            request: AuditedRequest {
                namespace: Some(namespace(index)),
                ..request(user, "publishConfig")
            },
            ..AuditRecord::default()
        };
        state.insert(&CommittedValue::AuditRecord(Box::new(record)));
    }
}

fn count(state: &State, matches: impl Fn(&AuditedRequest) -> bool) -> usize {
    let records = state.audit_records();
    records.filter(|record| matches(&record.request)).count()
}

#[test]
fn only_a_proposal_that_changes_something_gets_a_record() {
    let mut state = State::default();
    let id = ProposalId {
        origin: 1,
        number: 1,
        oldest: 1,
    };
    for _retry in 0..2 {
        state.apply(&id, create_user("root", "ann"));
    }
    accept(&mut state, publish("ann", config("shop", "a")));
    assert_eq!(state.audit_records().count(), 2);

    accept(&mut state, publish("ann", config("shop", "a")));
    let outdated = ConfigOperation::publish(config("shop", "b"));
    let outdated = Proposal::Config(outdated.expecting(Precondition::Md5("other".into())));
    for (total, rejected) in [
        (1 << 30, create_user("root", "ann")),
        (
            1 << 30,
            Command::audited(outdated, request("ann", "publishConfig")),
        ),
        (1, publish("ann", config("shop", "too long for the room"))),
    ] {
        let outcome = apply_within(&mut state, total, rejected);
        assert!(matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
    assert_eq!(state.audit_records().count(), 2);
}

#[test]
fn the_record_of_a_config_has_its_name_and_revision_and_adds_little_to_the_log() {
    let mut state = State::default();
    let gray = Config {
        audience: Audience::Tag("blue".into()),
        ..config("shop", "a")
    };
    let key = gray.key.clone();

    let plain = Proposal::Config(ConfigOperation::publish(gray.clone()));
    let added = encode(&publish("deploy", gray.clone())).len() - encode(&plain).len();
    assert!(added <= 128, "{added} bytes");

    accept(&mut state, publish("deploy", gray));
    let stored = state.get(&CommittedKey::Config(key.clone(), "tag_blue".into()));
    assert!(matches!(stored, Some(CommittedValue::Config(config)) if config.revision == 1));
    accept(&mut state, publish("deploy", config("shop", "b")));
    let removal = ConfigOperation::remove(key, "", ChangedBy::default());
    let removal = Command::audited(Proposal::Config(removal), request("deploy", "removeConfig"));
    accept(&mut state, removal);

    let records: Vec<AuditRecord> = state.audit_records().collect();
    let params = records.iter().map(|record| record.request.params.as_str());
    assert_eq!(
        Vec::from_iter(params),
        [
            r#"{"gray":"tag_blue","revision":1}"#,
            r#"{"revision":2}"#,
            r#"{"revision":4}"#
        ]
    );
    for AuditRecord { request, .. } in &records {
        assert_eq!(request.target, "shop:DEFAULT_GROUP:config/app.yaml");
        assert_eq!(request.namespace.as_deref(), Some("shop"));
    }
}

#[test]
fn no_request_is_too_long_for_its_record() {
    let long = CompactString::from("订".repeat(2_000));
    let request = AuditedRequest {
        changeset_id: Some(u64::MAX),
        id: Some(u64::MAX),
        at: u64::MAX,
        node: long.clone(),
        node_id: u32::MAX,
        user: Some(long.clone()),
        display_name: Some(long.clone()),
        from: Some([u8::MAX; 16].into()),
        operation: long.clone(),
        namespace: Some(long.clone()),
        target: long.clone(),
        params: "x".repeat(AuditedRequest::LONG_TEXT_BYTES).into(),
        removed_node: Some(long),
    };
    let record = AuditRecord {
        number: u64::MAX,
        is_administrative: true,
        predecessors: u64::MAX,
        request: request.bounded(),
    };

    let bytes = encode_value(&CommittedValue::AuditRecord(Box::new(record))).len();
    assert!(bytes <= limits::AUDIT_RECORD_BYTES, "{bytes}");
}

#[test]
fn a_loop_erases_only_the_oldest_records_of_its_own_series() {
    let mut state = State::default();
    accept(&mut state, create_user("loop", "ann"));
    accept(
        &mut state,
        publish("ann", config("shop", "of another user")),
    );
    accept(&mut state, publish("loop", config("other", "elsewhere")));
    let room_left = limits::DATA_AUDIT_RECORDS - 2;
    flood(&mut state, "loop", room_left - 1, |_| "shop".into());
    accept(
        &mut state,
        publish("loop", config("shop", "the last that fits")),
    );
    assert_eq!(
        state.audit_records().count(),
        limits::DATA_AUDIT_RECORDS + 1
    );

    // A node that has loaded a snapshot drops the same records.
    let mut restored = State::default();
    for (key, value) in state.pairs() {
        restored.restore(&key, Some(&value)).unwrap();
    }
    for node in [&mut state, &mut restored] {
        for number in 0..5 {
            accept(node, publish("loop", config("shop", &number.to_string())));
        }
    }
    assert_eq!(restored.hash(), state.hash());

    let numbers: Vec<u64> = state.audit_records().map(|record| record.number).collect();
    assert_eq!(numbers.len(), limits::DATA_AUDIT_RECORDS + 1);
    assert_eq!(numbers[..4], [1, 2, 3, 9]);
    assert_eq!(state.audit_horizon(), None);
}

#[test]
fn a_series_that_has_lost_records_shows_it() {
    let mut state = State::default();
    for content in ["a", "b", "c"] {
        accept(&mut state, publish("ann", config("shop", content)));
    }
    accept(&mut state, publish("bob", config("shop", "d")));
    assert_eq!(state.trimmed_audit_series().count(), 0);

    state.remove(&CommittedKey::AuditRecord(1));

    let trimmed = state.trimmed_audit_series().map(|oldest| oldest.number);
    assert_eq!(Vec::from_iter(trimmed), [2]);
}

#[test]
fn many_namespaces_give_a_user_no_more_room() {
    let mut state = State::default();
    for content in ["a", "b", "c"] {
        accept(&mut state, publish("ann", config("shop", content)));
    }
    let room_left = limits::DATA_AUDIT_RECORDS - 3;
    flood(&mut state, "eve", room_left, |index| {
        format_compact!("n{index}")
    });
    assert_eq!(state.audit_horizon(), None);

    accept(&mut state, publish("eve", config("newest", "a")));

    let in_namespace = |id| count(&state, |request| request.namespace.as_deref() == Some(id));
    assert_eq!(
        ["shop", "n0", "n1", "newest"].map(in_namespace),
        [3, 0, 1, 1]
    );
    assert_eq!(state.audit_horizon(), Some(request("", "").at));
}

#[test]
fn records_alone_are_no_user_data() {
    let mut state = State::default();
    let join = Proposal::RecordMemberChange(Box::new(request("root", "joinCluster")));
    accept(&mut state, join.into());

    assert_eq!(state.audit_records().count(), 1);
    assert!(!state.has_user_data());
}

#[test]
fn deleted_users_and_namespaces_lose_their_oldest_records_first() {
    const HALF: usize = limits::DATA_AUDIT_RECORDS / 2;
    for (version, kept) in [(5, HALF), (6, HALF + 11)] {
        let mut state = State::default();
        accept(
            &mut state,
            Proposal::RaiseVersion(ClusterVersion(version)).into(),
        );
        for name in ["ann", "ci", "former"] {
            accept(&mut state, create_user("nacos", name));
        }
        flood(&mut state, "ann", HALF + 1, |_| "public".into());
        flood(&mut state, "former", HALF / 2, |_| "public".into());
        flood(&mut state, "ci", HALF / 2 - 1, |index| {
            format_compact!("preview-{index}")
        });
        let delete = AccessOperation::DeleteUser("former".into());
        accept(&mut state, Proposal::Access(delete).into());

        for number in 0..10 {
            accept(&mut state, publish("ann", config("", &number.to_string())));
        }
        accept(&mut state, publish("ci", config("", "last")));
        let of_ann = count(&state, |request| request.user.as_deref() == Some("ann"));
        assert_eq!(of_ann, kept, "cluster version {version}");
    }
}

#[test]
fn the_last_records_of_a_deleted_user_stay_in_a_full_room() {
    let mut state = State::default();
    accept(
        &mut state,
        Proposal::RaiseVersion(ClusterVersion::NEWEST).into(),
    );
    accept(&mut state, create_user("nacos", "ann"));
    flood(&mut state, "former", 100, |_| "public".into());
    flood(&mut state, "ann", limits::DATA_AUDIT_RECORDS - 100, |_| {
        "public".into()
    });

    accept(&mut state, publish("ann", config("", "new")));
    let of_former = count(&state, |request| request.user.as_deref() == Some("former"));
    assert_eq!(of_former, 100);
}
