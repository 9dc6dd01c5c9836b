//! Whatever a node can say comes out as it went in, and whatever bytes come are read or rejected.

use std::sync::Arc;

use proptest::prelude::*;
use prost::Message as _;
use roster_model::{
    Address, Attributes, Cause, ClientId, HealthReport, HealthStatus, HybridTime, Incarnation,
    Instance, InstanceHealth, InstanceId, LeaderContact, NodeId, Publication, PublicationId,
    PublicationState, Published, ServiceKey, SteadyTime, StoreState, Version, limits,
};

use crate::{
    peer::{
        Bucket, BucketContents, DIGEST_BUCKETS, Digest, Heartbeat, JournalTime, MemberGossip,
        MemberState, Message, MessageError, Phase, StatesError, append_state, begin_states, decode,
        decode_content, decode_instance, decode_states, encode, encode_content, encode_instance,
    },
    proto::peer as proto,
};

fn text() -> impl Strategy<Value = String> {
    prop_oneof!["[a-z]{0,12}", "\\PC{0,8}"]
}

fn client() -> impl Strategy<Value = ClientId> {
    prop_oneof![
        "[0-9.]{1,15}".prop_map(|ip| ClientId::address(&ip, 8080)),
        any::<u64>().prop_map(|at| ClientId::connection(
            NodeId(1),
            0,
            at,
            ([10, 0, 0, 1], 80).into()
        )),
    ]
}

fn service() -> impl Strategy<Value = ServiceKey> {
    // Blank names too: readers may ask for them, so such keys can be held.
    let names = prop_oneof![
        Just(String::new()),
        Just(" ".into()),
        "[A-Za-z0-9_./:-]{1,20}",
        Just("providers:é#".into())
    ];
    ("[a-z0-9_-]{0,8}", "[a-z0-9_.:-]{0,8}", names).prop_map(|(namespace, group, name)| {
        ServiceKey::new(&namespace, &group, &name).expect("legal")
    })
}

fn instance(ids: impl Strategy<Value = InstanceId>) -> impl Strategy<Value = Instance> {
    let weight = any::<u64>()
        .prop_map(f64::from_bits)
        .prop_filter("finite", |weight| weight.is_finite());
    let labels = prop::collection::vec((text(), text()), 0..4);
    (
        text(),
        any::<u16>(),
        text(),
        weight,
        any::<[bool; 2]>(),
        labels,
        ids,
    )
        .prop_map(
            |(ip, port, cluster, weight, [healthy, enabled], labels, id)| Instance {
                ip: ip.into(),
                port,
                cluster: cluster.into(),
                weight,
                healthy,
                enabled,
                metadata: labels
                    .into_iter()
                    .map(|(key, value)| (key.into(), value.into()))
                    .collect(),
                id,
            },
        )
}

fn published_id() -> impl Strategy<Value = InstanceId> {
    prop_oneof![
        Just(InstanceId::Derived),
        text().prop_map(|id| InstanceId::Given(Box::new(format!("#{id}").into())))
    ]
}

fn content() -> impl Strategy<Value = Published> {
    prop_oneof![
        instance(published_id()).prop_map(Published::One),
        prop::collection::vec(instance(published_id()), 0..3)
            .prop_map(|all| Published::Batch(all.into())),
    ]
}

fn node() -> impl Strategy<Value = NodeId> {
    any::<u128>().prop_map(NodeId)
}

fn time() -> impl Strategy<Value = HybridTime> {
    any::<u64>().prop_map(HybridTime)
}

fn version() -> impl Strategy<Value = Version> {
    (time(), time(), node()).prop_map(|(time, heard, node)| Version {
        time: SteadyTime(time.0),
        heard,
        node,
    })
}

fn id() -> impl Strategy<Value = PublicationId> {
    (client(), service()).prop_map(|(client, service)| PublicationId {
        client,
        service: Arc::new(service),
    })
}

fn state() -> impl Strategy<Value = PublicationState> {
    let publication = (time(), any::<bool>(), content());
    let attributes = (text(), text(), text())
        .prop_map(|(agent, app, host)| Attributes::new(&agent, &app).on_host(&host));
    (
        id(),
        version(),
        any::<u64>(),
        any::<Option<u64>>(),
        attributes,
        prop::option::of(publication),
    )
        .prop_map(|(id, version, since, lease, attributes, publication)| {
            let owner = Incarnation {
                node: version.node,
                since,
            };
            let can_beat = |content: &Published| {
                id.client.is_address() && matches!(content, Published::One(_))
            };
            let publication = publication.map(|(published, beating, content)| Publication {
                published,
                rank: SteadyTime(since),
                beating: beating && can_beat(&content),
                suspected_at: lease.map(roster_model::SuspicionTime::at),
                content,
            });
            let ended = publication.is_none().then_some(Cause::Reported(
                owner.node,
                Some(Box::new(Cause::Silence(owner.since))),
            ));
            let successor = publication.is_none().then(|| id.client.clone());
            PublicationState {
                id,
                version,
                owner,
                lease,
                attributes,
                publication,
                ended,
                successor,
            }
        })
}

fn heartbeat() -> impl Strategy<Value = Heartbeat> {
    let phases = prop_oneof![
        Just(Phase::Loading),
        Just(Phase::Serving),
        Just(Phase::Leaving)
    ];
    let receiver_states = prop_oneof![
        Just(MemberState::Up),
        Just(MemberState::Suspect),
        Just(MemberState::Down)
    ];
    let incarnation = (node(), any::<u64>()).prop_map(|(node, since)| Incarnation { node, since });
    let known = (text(), prop::option::of(incarnation), any::<bool>()).prop_map(
        |(address, incarnation, is_relayed)| MemberGossip {
            address: address.into(),
            incarnation,
            is_relayed,
        },
    );
    let known = prop::collection::vec(known, 0..3);
    let lacks = prop::collection::vec(text().prop_map(Into::into), 0..3);
    (
        any::<[u64; 4]>(),
        phases,
        prop::collection::vec(node(), 0..4),
        receiver_states,
        lacks,
        known,
        any::<u64>(),
        prop::option::of(health_report()),
    )
        .prop_map(
            |(
                [time, steady, wall, stale_for],
                phase,
                missed,
                receiver_state,
                lacks,
                known,
                status_digest,
                health,
            )| {
                Heartbeat {
                    time,
                    steady: SteadyTime(steady),
                    wall,
                    phase,
                    missed,
                    receiver_state,
                    lacks,
                    known,
                    status_digest,
                    stale_for,
                    peer_count: status_digest as u32,
                    registration_wait: stale_for / 2,
                    health: health.map(Box::new),
                }
            },
        )
}

fn health_report() -> impl Strategy<Value = HealthReport> {
    let store = prop_oneof![
        Just(StoreState::Writable),
        Just(StoreState::Stalled),
        Just(StoreState::Failed),
        Just(StoreState::FailedAtStart)
    ];
    let leader = prop_oneof![
        Just(LeaderContact::None),
        Just(LeaderContact::Leads),
        Just(LeaderContact::LostQuorum),
        text().prop_map(|address| LeaderContact::Follows(address.into()))
    ];
    let ports = proptest::collection::vec(any::<u16>(), 0..3);
    (store, leader, any::<u64>(), any::<[bool; 8]>(), ports).prop_map(
        |(store, leader, applied, flags, blocked_ports)| HealthReport {
            store,
            leader,
            applied,
            has_joined: flags[0],
            is_recovered: flags[1],
            is_untrusted: flags[2],
            is_lagging: flags[3],
            is_cut_off: flags[4],
            is_ready: flags[5],
            is_read_replica: flags[6],
            is_starved: flags[7],
            blocked_ports,
        },
    )
}

fn status() -> impl Strategy<Value = InstanceHealth> {
    let address = (text(), any::<u16>(), text());
    (id(), address, any::<bool>(), text(), time(), node()).prop_map(
        |(publication, address, healthy, reason, since, by)| {
            let (ip, port, cluster) = (address.0.into(), address.1, address.2.into());
            let status = HealthStatus {
                healthy,
                reason: reason.into(),
                since,
                by,
            };
            InstanceHealth {
                publication,
                address: Address { ip, port, cluster },
                status,
            }
        },
    )
}

fn message() -> impl Strategy<Value = Message> {
    let bucket = any::<(u32, u64)>().prop_map(|(count, sum)| Bucket { count, sum });
    let digest = (any::<u64>(), prop::collection::vec(bucket, DIGEST_BUCKETS)).prop_map(
        |(number, buckets)| Digest {
            number,
            buckets: buckets.into(),
        },
    );
    let entries = prop::collection::vec((id(), version(), any::<u64>()), 0..3);
    let contents = prop::collection::btree_map(any::<u8>(), entries, 0..3).prop_map(|buckets| {
        buckets
            .into_iter()
            .map(|(bucket, states)| BucketContents { bucket, states })
            .collect()
    });
    prop_oneof![
        heartbeat().prop_map(Message::Heartbeat),
        (
            any::<u64>(),
            prop::collection::vec(state().prop_map(Arc::new), 0..3)
        )
            .prop_map(|(number, states)| Message::Sync { number, states }),
        any::<u64>().prop_map(|number| Message::SyncTaken { number }),
        digest.prop_map(Message::Digest),
        (
            any::<u64>(),
            prop::collection::btree_set(any::<u8>(), 0..DIGEST_BUCKETS)
        )
            .prop_map(|(number, differ)| Message::Compared {
                number,
                differ: differ.into_iter().collect()
            }),
        (time(), contents).prop_map(|(at, buckets)| Message::Contents { at, buckets }),
        prop::collection::vec((id(), prop::option::of(version())), 0..4)
            .prop_map(|wanted| Message::Want { wanted }),
        Just(Message::LeaveTaken),
        prop::collection::vec(status(), 0..3).prop_map(Message::HealthStatuses),
    ]
}

const AT: JournalTime = JournalTime {
    hybrid: 7,
    steady: SteadyTime(8),
    leases: 9,
};

/// States as the journal has them, numbered in their order.
fn encode_states(states: &[PublicationState]) -> Vec<u8> {
    let mut out = Vec::new();
    begin_states(AT, &mut out);
    states
        .iter()
        .zip(0..)
        .for_each(|(state, number)| append_state(number, Some(state), &mut out));
    out
}

fn weights(states: &[PublicationState]) -> Vec<u64> {
    let publications = states.iter().filter_map(|state| state.publication.as_ref());
    publications
        .flat_map(|publication| publication.content.instances())
        .map(|one| one.weight.to_bits())
        .collect()
}

proptest! {
    #[test]
    fn messages_come_out_as_they_went_in(message in message()) {
        let bytes = encode(&message).encode_to_vec();
        let frame = proto::Frame::decode(bytes.as_slice()).expect("a frame");
        prop_assert_eq!(decode(frame), Ok(message));
    }

    #[test]
    fn kept_states_come_out_as_they_went_in(states in prop::collection::vec(state(), 0..4)) {
        let read = decode_states(&encode_states(&states)).expect("readable");
        prop_assert_eq!(read.0, AT);
        let read: Vec<_> = read.1.into_iter().filter_map(|(_, state)| state).collect();
        prop_assert_eq!(weights(&read), weights(&states));
        prop_assert_eq!(read, states);
    }

    #[test]
    fn any_bytes_are_read_or_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(frame) = proto::Frame::decode(bytes.as_slice()) {
            let _ = decode(frame);
        }
        let _ = decode_states(&bytes);
        let _ = decode_states(&[&[2], bytes.as_slice()].concat());
    }

    #[test]
    fn a_damaged_message_is_read_or_rejected(
        message in message(), at in any::<prop::sample::Index>(), byte in any::<u8>(),
    ) {
        let mut bytes = encode(&message).encode_to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(frame) = proto::Frame::decode(bytes.as_slice()) {
            let _ = decode(frame);
        }
    }

    #[test]
    fn an_instance_to_be_minted_travels_in_writes_only(
        one in instance(Just(InstanceId::pending())),
    ) {
        prop_assert_eq!(decode_instance(encode_instance(&one)), Ok(one.clone()));
        let content = Published::One(one);
        prop_assert_eq!(decode_content(Some(encode_content(&content))), Ok(content.clone()));
        let publication = Some(Publication {
            published: HybridTime::at(1),
            rank: SteadyTime(0),
            beating: false,
            suspected_at: None,
            content,
        });
        let states = encode_states(&[PublicationState { publication, ..example() }]);
        let rejection = StatesError::Illegal(MessageError::IdNotGenerated);
        prop_assert_eq!(decode_states(&states), Err(rejection));
    }
}

fn example() -> PublicationState {
    let instance = Instance {
        ip: "10.0.0.7".into(),
        port: 8080,
        weight: -0.0,
        healthy: false,
        metadata: [("zone".into(), "a".into())].into_iter().collect(),
        ..Instance::default()
    };
    let content = Published::One(instance);
    PublicationState {
        id: PublicationId {
            client: ClientId::address("10.0.0.7", 8080),
            service: Arc::new(ServiceKey::new("dev", "g", "orders").expect("legal")),
        },
        version: Version {
            time: SteadyTime(HybridTime::at(1_760_000_000_001).next().0),
            heard: HybridTime::at(1_760_000_000_002),
            node: NodeId(0x17 << 64 | 0x2),
        },
        owner: Incarnation {
            node: NodeId(0x17 << 64 | 0x2),
            since: 1_759_000_000_000,
        },
        lease: Some(15_000),
        attributes: Attributes {
            agent: "Nacos-Java-Client:v2.5.1".into(),
            app: "shop".into(),
            ..Attributes::default()
        },
        publication: Some(Publication {
            published: HybridTime::at(1_760_000_000_000),
            rank: SteadyTime(0),
            beating: true,
            suspected_at: None,
            content,
        }),
        ended: None,
        successor: None,
    }
}

/// One that a connection published as a batch, and one that is gone.
fn examples() -> [PublicationState; 3] {
    let of = |name: &str, publication| {
        let id = PublicationId {
            client: "7_10.0.0.7_80".into(),
            service: Arc::new(ServiceKey::new("dev", "g", name).expect("legal")),
        };
        PublicationState {
            id,
            lease: None,
            publication,
            ..example()
        }
    };
    let given = Instance {
        id: InstanceId::Given(Box::new("id-1".into())),
        ..Instance::default()
    };
    let batch = Publication {
        published: HybridTime::at(1_760_000_000_000),
        rank: SteadyTime(0),
        beating: false,
        suspected_at: None,
        content: Published::Batch([given].into()),
    };
    [example(), of("carts", Some(batch)), of("gone", None)]
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| {
        u8::from_str_radix(std::str::from_utf8(pair).expect("ascii"), 16).expect("digits")
    };
    digits.chunks(2).map(byte).collect()
}

/// Written by the first release that had this version. Must be read for ever.
#[test]
fn version_3_reads_for_ever() {
    let (at, entries) =
        decode_states(&from_hex(include_str!("fixtures/states-3.hex"))).expect("readable");
    assert_eq!(at, AT);
    let states: Vec<_> = entries.into_iter().filter_map(|(_, state)| state).collect();
    assert_eq!(states, examples());
    assert_eq!(weights(&states), weights(&examples()));
    assert_eq!(
        encode_states(&states),
        from_hex(include_str!("fixtures/states-3.hex")),
        "and is written so still"
    );

    let frame = proto::Frame::decode(from_hex(include_str!("fixtures/sync-1.hex")).as_slice())
        .expect("a frame");
    assert_eq!(
        decode(frame),
        Ok(Message::Sync {
            number: 7,
            states: vec![Arc::new(example())]
        })
    );
    let frame = proto::Frame::decode(from_hex(include_str!("fixtures/heartbeat-1.hex")).as_slice())
        .expect("a frame");
    let heartbeat = Heartbeat {
        time: 1_760_000_000_000,
        steady: SteadyTime(0),
        wall: 0,
        phase: Phase::Loading,
        missed: vec![NodeId(1 << 64 | 2)],
        receiver_state: MemberState::Suspect,
        lacks: Vec::new(),
        known: Vec::new(),
        status_digest: 0,
        stale_for: 0,
        peer_count: 0,
        registration_wait: 0,
        health: None,
    };
    assert_eq!(decode(frame), Ok(Message::Heartbeat(heartbeat)));
}

#[test]
fn a_digest_has_all_its_buckets() {
    let digest = |bytes: usize| proto::Frame {
        message: Some(proto::frame::Message::Digest(proto::Digest {
            number: 1,
            buckets: vec![0; bytes].into(),
        })),
    };
    assert!(decode(digest(DIGEST_BUCKETS * 12)).is_ok());
    let mut buckets = vec![Bucket::default(); DIGEST_BUCKETS];
    buckets[0] = Bucket { count: 1, sum: 2 };
    let encoded = encode(&Message::Digest(Digest {
        number: 1,
        buckets: buckets.into(),
    }));
    let Some(proto::frame::Message::Digest(encoded)) = encoded.message else {
        panic!("a digest")
    };
    assert_eq!(encoded.buckets[..12], [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]);
    for bytes in [
        0,
        DIGEST_BUCKETS * 12 - 1,
        DIGEST_BUCKETS * 12 + 1,
        DIGEST_BUCKETS * 12 + 12,
    ] {
        assert_eq!(
            decode(digest(bytes)),
            Err(MessageError::Length("a digest", bytes))
        );
    }
}

/// Sends the example after `spoil` has changed it, and returns why the receiver rejects it.
fn rejection(spoil: impl FnOnce(&mut proto::PublicationState)) -> String {
    let states = vec![Arc::new(example())];
    let mut frame = encode(&Message::Sync { number: 1, states });
    let Some(proto::frame::Message::Sync(sync)) = &mut frame.message else {
        panic!("a sync")
    };

    spoil(&mut sync.states[0]);
    decode(frame).expect_err("illegal").to_string()
}

fn id_mut(state: &mut proto::PublicationState) -> &mut proto::PublicationId {
    state.id.as_mut().expect("an id")
}

fn content_mut(state: &mut proto::PublicationState) -> &mut proto::Content {
    let publication = state.publication.as_mut().expect("a publication");
    publication.content.as_mut().expect("a content")
}

#[test]
fn a_state_with_an_illegal_client_or_service_is_rejected() {
    let no_client = rejection(|state| id_mut(state).client.clear());
    assert_eq!(no_client, "a client's id has a wrong length: 0 bytes");

    // Persistent instances are replicated only through Raft.
    let persistent = rejection(|state| id_mut(state).client = "10.0.0.7:80#false".into());
    assert_eq!(persistent, "the kind of a client is out of range");

    let no_service = rejection(|state| id_mut(state).service = None);
    assert_eq!(no_service, "a service is missing or unknown");

    let illegal_name = rejection(|state| {
        id_mut(state).service.as_mut().expect("a service").name = "a@@b".into();
    });
    assert!(
        illegal_name.contains("illegal characters"),
        "{illegal_name}"
    );
}

#[test]
fn only_a_single_instance_of_an_http_client_can_have_heartbeats() {
    let connection = rejection(|state| id_mut(state).client = "7_10.0.0.7_80".into());
    let batch = rejection(|state| content_mut(state).batch = true);
    let empty_batch = rejection(|state| {
        content_mut(state).batch = true;
        content_mut(state).instances.clear();
    });

    let expected = "only a single instance of an HTTP client can have heartbeats";
    assert_eq!([connection, batch, empty_batch], [expected; 3]);
}

#[test]
fn a_state_needs_a_version_from_its_owner() {
    let no_version = rejection(|state| state.version = None);
    assert_eq!(no_version, "a version is missing or unknown");

    let no_owner = rejection(|state| state.owner = None);
    assert_eq!(no_owner, "an incarnation is missing or unknown");

    let other_node = rejection(|state| {
        let version = state.version.as_mut().expect("a version");
        version.node = Some(crate::peer::encode_node(NodeId(9)));
    });
    assert_eq!(
        other_node,
        "a version was not made by the owner of its publication"
    );
}

#[test]
fn a_state_with_illegal_instances_is_rejected() {
    let port = rejection(|state| content_mut(state).instances[0].port = 65_536);
    assert_eq!(port, "a port is out of range");

    let weight = rejection(|state| content_mut(state).instances[0].weight = f64::NAN.to_bits());
    assert_eq!(weight, "a weight is out of range");

    let no_instance = rejection(|state| content_mut(state).instances.clear());
    assert_eq!(no_instance, "the number of instances is out of range");
}

#[test]
fn a_comparison_names_each_bucket_once() {
    let repeated = Message::Compared {
        number: 1,
        differ: vec![2, 2],
    };

    assert!(decode(encode(&repeated)).is_err());
}

#[test]
fn a_sync_with_too_many_states_is_rejected() {
    let count = limits::SYNC_STATES + 1;
    let state = Arc::new(example());
    let states = vec![state; count];

    let decoded = decode(encode(&Message::Sync { number: 1, states }));

    assert_eq!(decoded, Err(MessageError::TooMany("states", count)));
}

#[test]
fn an_empty_frame_is_rejected() {
    assert_eq!(
        decode(proto::Frame::default()),
        Err(MessageError::Missing("a message"))
    );
}

#[test]
fn a_truncated_journal_or_one_of_another_version_is_rejected() {
    assert_eq!(decode_states(&[]), Err(StatesError::Short));
    assert_eq!(decode_states(&[4]), Err(StatesError::Version(4)));

    let journal = encode_states(&[example()]);
    let truncated = decode_states(&journal[..journal.len() - 1]);
    assert!(matches!(truncated, Err(StatesError::Encoding(_))));
}

#[test]
fn a_journal_records_the_removal_of_a_state() {
    let mut journal = encode_states(&[example()]);

    append_state(0, None, &mut journal);

    let entries = vec![(0, Some(example())), (0, None)];
    assert_eq!(decode_states(&journal), Ok((AT, entries)));
}
