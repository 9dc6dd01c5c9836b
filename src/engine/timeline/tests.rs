//! The events of several nodes become one timeline.

use roster_model::{CloseReason, MemberEvent};

use super::*;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn service() -> Arc<ServiceKey> {
    Arc::new(ServiceKey::new("", "", "orders").expect("legal"))
}

fn of_instance(at: Millis, kind: EventKind) -> Event {
    let address = Address {
        ip: "10.0.0.5".into(),
        port: 8080,
        cluster: "DEFAULT".into(),
    };
    Event {
        at: HybridTime::at(at),
        ahead: 0,
        service: Some(service()),
        address: Some(address),
        kind,
    }
}

fn of_node(at: Millis, kind: EventKind) -> Event {
    Event {
        at: HybridTime::at(at),
        ahead: 0,
        service: None,
        address: None,
        kind,
    }
}

fn registered(at: Millis, client: &str, published: Millis, cause: Cause) -> Event {
    let (client, published) = (client.into(), HybridTime::at(published));
    of_instance(
        at,
        EventKind::Registered {
            client,
            agent: "Nacos-Java-Client:v2.5.1".into(),
            published,
            cause,
        },
    )
}

fn ended(at: Millis, client: &str, published: Millis, cause: Cause) -> Event {
    of_instance(
        at,
        EventKind::Ended {
            client: client.into(),
            published: HybridTime::at(published),
            cause,
            zone: "".into(),
            app: "".into(),
            client_app: "".into(),
            healthy: true,
        },
    )
}

fn acknowledged(at: Millis, revision: Millis, subscribers: u32) -> Event {
    let kind = EventKind::Acknowledged {
        revision: HybridTime::at(revision),
        subscribers,
        missed: 0,
    };
    Event {
        at: HybridTime::at(at),
        ahead: 0,
        service: Some(service()),
        address: None,
        kind,
    }
}

/// The timeline of these events, which the first nodes have recorded.
fn timeline<const N: usize>(noted: [Vec<Event>; N]) -> Timeline {
    let node_events = |(index, events): (usize, Vec<Event>)| NodeEvents {
        node: NODES[index],
        address: format!("n{}:1", index + 1).into(),
        events,
    };
    let names = [(NODES[2], "n3:1".into())];
    Timeline::new(
        noted.into_iter().enumerate().map(node_events).collect(),
        names,
    )
}

fn texts(timeline: &Timeline) -> Vec<String> {
    timeline
        .moments
        .iter()
        .map(|moment| timeline.describe(moment))
        .collect()
}

const CLIENT: &str = "1_10.0.0.5_40123";

#[test]
fn an_event_of_several_nodes_is_shown_once_from_the_best_informed_node() {
    let reported = |cause| Cause::Reported(NODES[1], cause);
    let broke = Cause::Closed(CloseReason::TransportBroke);
    let reported_by_others = vec![
        registered(1_050, CLIENT, 1_000, reported(None)),
        // Its clock is a little behind.
        ended(8_990, CLIENT, 1_000, reported(None)),
        acknowledged(9_020, 8_991, 2),
    ];
    let own = vec![
        registered(1_000, CLIENT, 1_000, Cause::Client),
        ended(9_000, CLIENT, 1_000, broke),
        acknowledged(9_014, 9_000, 1),
    ];
    let timeline = timeline([reported_by_others, own]);
    assert_eq!(
        texts(&timeline),
        [
            "The client 10.0.0.5:40123 (Nacos-Java-Client:v2.5.1) registered it at n2:1.",
            "Its client's connection broke: the process was killed or crashed, or the \
             network failed. All 3 subscribers had the new list after 30 ms.",
        ]
    );
    assert!(timeline.moments.iter().all(|moment| moment.seen.len() == 2));
    assert_eq!(
        texts(&Timeline {
            language: Language::Chinese,
            ..timeline
        }),
        [
            "客户端 10.0.0.5:40123 (Nacos-Java-Client:v2.5.1) 在 n2:1 上注册了它。",
            "它的客户端连接中断：进程被杀死或崩溃，或者网络故障。全部 3 个订阅者在 30 \
             毫秒后获得了新列表。",
        ]
    );
}

#[test]
fn other_nodes_know_why_when_the_node_of_the_client_is_gone() {
    let why = Some(Box::new(Cause::Silence(30_000)));
    let timeline = timeline([vec![ended(
        5,
        "10.0.0.5:8080#true",
        1,
        Cause::Reported(NODES[2], why),
    )]]);
    assert_eq!(
        texts(&timeline),
        ["It expired: it sent no heartbeat for 30 s."]
    );
    assert_eq!(timeline.moments[0].home.as_deref(), Some("n3:1"));
}

#[test]
fn a_node_that_missed_the_newest_connection_does_not_hide_its_end() {
    let crash = Cause::Closed(CloseReason::TransportBroke);
    let successor = CLIENT.replace("40123", "40124");
    for late in [
        Cause::LeaseOver(NODES[2]),
        Cause::Replaced,
        Cause::SuccessorEnded(None),
    ] {
        let timeline = timeline([
            vec![
                registered(1, CLIENT, 1, Cause::Reported(NODES[2], None)),
                registered(2, &successor, 2, Cause::Client),
                ended(3, &successor, 2, crash.clone()),
                ended(4, CLIENT, 1, Cause::after_successor(&crash)),
            ],
            vec![ended(30_000, CLIENT, 1, late)],
        ]);

        let answer = answer(&ExplainScope::default(), &timeline, &BTreeMap::new());
        assert!(answer[0].contains("killed or crashed"), "{answer:?}");
    }
}

/// Seed 620457 of `tests/sim`.
#[test]
fn a_node_whose_clock_is_days_behind_does_not_put_an_end_before_the_registration() {
    let at = 300_000_000;
    let reported = ended(
        5,
        CLIENT,
        at,
        Cause::Reported(NODES[1], Some(Box::new(Cause::Client))),
    );
    let timeline = timeline([
        vec![reported],
        vec![
            registered(at, CLIENT, at, Cause::Client),
            ended(at + 9, CLIENT, at, Cause::Client),
        ],
    ]);
    assert_eq!(
        timeline
            .moments
            .iter()
            .map(|moment| moment.at.millis())
            .collect::<Vec<_>>(),
        [at, at + 9]
    );
    assert!(
        !texts(&timeline)[1].contains("later"),
        "{:?}",
        texts(&timeline)
    );
}

#[test]
fn two_registrations_of_one_address_hide_each_other() {
    let old = "1_10.0.0.5_1";
    let timeline = timeline([vec![
        registered(1, old, 1, Cause::Client),
        registered(2, CLIENT, 2, Cause::Client),
        ended(3, old, 1, Cause::LeaseOver(NODES[2])),
        ended(4, CLIENT, 2, Cause::Client),
    ]]);
    let others = timeline
        .moments
        .iter()
        .map(|moment| moment.other.as_ref().map(ClientId::as_str));
    assert_eq!(
        others.collect::<Vec<_>>(),
        [None, Some(old), Some(CLIENT), None]
    );
}

#[test]
fn an_event_that_repeats_at_one_node_is_shown_twice() {
    // The node of the client was cut off, and came back.
    let gone = |at| ended(at, CLIENT, 1, Cause::LeaseOver(NODES[2]));
    let back = |at| registered(at, CLIENT, 1, Cause::Reported(NODES[2], None));
    let noted = || vec![back(1), gone(2), back(3), gone(4)];
    let timeline = timeline([noted(), noted()]);
    let seen: Vec<_> = timeline
        .moments
        .iter()
        .map(|moment| (moment.at.millis(), moment.seen.len()))
        .collect();
    assert_eq!(seen, [(1, 2), (2, 2), (3, 2), (4, 2)]);
}

#[test]
fn node_events_before_the_first_service_event_are_left_out() {
    let down = |at| of_node(at, EventKind::Member("n3:1".into(), MemberEvent::Down));
    let mut timeline = timeline([
        vec![
            down(1),
            registered(100_000, CLIENT, 100_000, Cause::Client),
            down(200_000),
        ],
        vec![down(200_100)],
    ]);
    timeline.drop_leading_node_events();
    assert_eq!(
        texts(&timeline)[1],
        "n1:1, n2:1 marked the node n3:1 as down."
    );
    assert_eq!(timeline.moments.len(), 2);
    timeline.retain(|_| false);
    timeline.drop_leading_node_events();
    assert_eq!(
        timeline.moments,
        [],
        "somebody who may not read the service learns nothing"
    );
}

#[test]
fn the_answer_begins_with_the_missing_instances() {
    let timeline = timeline([vec![
        registered(1, CLIENT, 1, Cause::Client),
        ended(60_000, CLIENT, 1, Cause::Client),
    ]]);
    let asked = ExplainScope {
        ip: Some("10.0.0.5".into()),
        port: Some(8080),
        ..ExplainScope::default()
    };
    let missing = "10.0.0.5:8080 of orders has been missing since 1970-01-01 00:01:00 UTC. Its client \
                   deregistered it.";
    assert_eq!(answer(&asked, &timeline, &BTreeMap::new()), [missing]);
    let other = Address {
        ip: "10.0.0.5".into(),
        port: 9090,
        cluster: "DEFAULT".into(),
    };
    let shown = InstanceState {
        since: Some(2_000),
        healthy: true,
        enabled: true,
        weight: 1.0,
        ..InstanceState::default()
    };
    let now = BTreeMap::from([((service(), other), shown)]);
    let here = "10.0.0.5:9090 of orders is registered and healthy. It was registered at \
                1970-01-01 00:00:02 UTC.";
    assert_eq!(answer(&asked, &timeline, &now), [missing, here]);
    let nothing = answer(&asked, &Timeline::default(), &BTreeMap::new());
    assert_eq!(
        nothing,
        ["No instance 10.0.0.5:8080 is registered, nor has been since 1970-01-01 00:00:00 UTC."]
    );
    let nothing = answer(
        &ExplainScope {
            ip: Some("::1".into()),
            ..asked
        },
        &Timeline::default(),
        &BTreeMap::new(),
    );
    assert!(
        nothing[0].starts_with("No instance [::1]:8080 is registered"),
        "{nothing:?}"
    );
}

#[test]
fn an_instance_is_missing_when_its_node_forgot_it() {
    let started = |at| of_node(at, EventKind::Started);
    let place = || {
        (
            service(),
            of_instance(0, EventKind::Configured(None))
                .address
                .expect("an address"),
        )
    };
    let timeline = timeline([
        vec![
            started(1),
            registered(2, CLIENT, 2, Cause::Client),
            started(60_000),
        ],
        vec![started(3)],
    ]);
    let forgotten = InstanceEnd {
        at: 60_000,
        why: InstanceEndReason::Forgotten("n1:1".into()),
    };
    assert_eq!(*timeline.ends(), BTreeMap::from([(place(), forgotten)]));
}

#[test]
fn the_end_of_a_lease_is_not_the_end_of_the_registration() {
    let reported = |cause| Cause::Reported(NODES[0], cause);
    let others = vec![
        registered(1, CLIENT, 1, reported(None)),
        ended(50_000, CLIENT, 1, Cause::LeaseOver(NODES[0])),
        registered(60_000, CLIENT, 1, reported(None)),
        ended(90_001, CLIENT, 1, reported(None)),
    ];
    let timeline = timeline([
        vec![
            registered(1, CLIENT, 1, Cause::Client),
            ended(90_000, CLIENT, 1, Cause::Client),
        ],
        others,
    ]);
    let seen: Vec<_> = timeline
        .moments
        .iter()
        .map(|moment| (moment.at.millis(), moment.seen.len()))
        .collect();
    assert_eq!(seen, [(1, 2), (50_000, 1), (60_000, 1), (90_000, 2)]);
}
