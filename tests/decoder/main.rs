//! Property tests with invalid input. There is no panic, each error has its codes, and only valid
//! requests are accepted. The input is damaged requests of real clients. The targets in `fuzz/` run
//! the same checks.

mod raft_data;
mod releases;
mod replay;

use proptest::{prelude::*, sample::Index};
use prost::Message;
use roster_api::xds::ResourceType;
use roster_engine_test_support::few_or_all;
use roster_test_support::decoder::{
    check::{self, Outcome},
    dns, http, peer, raft,
    samples::SAMPLES,
    xds,
};
use roster_wire::{envelope::payload, proto::xds::DiscoveryRequest};
use serde_json::{Value, json};

/// A way to damage bytes.
#[derive(Clone, Debug)]
enum Damage {
    Flip(Index, u8),
    Truncate(Index),
    /// Inserts a part of another sample.
    Splice(Index, Index, Index),
    /// Repeats a part.
    Repeat(Index, Index),
    /// Inserts brackets that are never closed.
    Nest(Index, usize),
}

fn damage() -> impl Strategy<Value = Vec<Damage>> {
    let index = any::<Index>;
    let one = prop_oneof![
        4 => (index(), any::<u8>()).prop_map(|(at, byte)| Damage::Flip(at, byte)),
        1 => index().prop_map(Damage::Truncate),
        2 => (index(), index(), index()).prop_map(|(at, sample, from)| Damage::Splice(at, sample, from)),
        1 => (index(), index()).prop_map(|(from, to)| Damage::Repeat(from, to)),
        1 => (index(), 1usize..2_000).prop_map(|(at, depth)| Damage::Nest(at, depth)),
    ];
    prop::collection::vec(one, 1..6)
}

fn broken(mut bytes: Vec<u8>, damages: &[Damage]) -> Vec<u8> {
    for damage in damages {
        let position = |index: &Index| index.index(bytes.len() + 1);
        match damage {
            Damage::Flip(at, byte) if !bytes.is_empty() => {
                let at = at.index(bytes.len());
                bytes[at] = *byte;
            }
            Damage::Flip(..) => bytes.clear(),
            Damage::Truncate(at) => bytes.truncate(position(at)),
            Damage::Splice(at, sample, from) => {
                let (at, (_, body)) = (position(at), SAMPLES[sample.index(SAMPLES.len())]);
                bytes.splice(at..at, body.bytes().skip(from.index(body.len())));
            }
            Damage::Repeat(from, to) => {
                let (from, to) = (
                    position(from).min(position(to)),
                    position(from).max(position(to)),
                );
                bytes.extend_from_within(from..to);
            }
            Damage::Nest(at, depth) => {
                let at = position(at);
                bytes.splice(at..at, br#"{"a":["#.repeat(*depth));
            }
        }
    }
    bytes
}

/// Values of each JSON type, also at and beyond the limits.
fn unusual_values() -> Vec<Value> {
    let numbers = [
        json!(0),
        json!(-1),
        json!(65_535),
        json!(65_536),
        json!(i64::MIN),
        json!(u64::MAX),
        json!(1e308),
        json!(0.5),
    ];
    let texts = [
        "",
        " ",
        "NaN",
        "-Infinity",
        "1e999",
        "true",
        "12",
        "a b",
        "a,b",
        "x@@y",
        "é\u{1F600}",
        "\0",
    ];
    let long = [64, 65, 128, 129, 512, 513, 1_025].map(|length| json!("x".repeat(length)));
    let nested = [
        json!([]),
        json!({}),
        json!([[[1]]]),
        json!({"k": "v"}),
        json!({"k": {"k": null}}),
        json!([{"ip": "1.1.1.1"}, null]),
    ];
    let plain = [Value::Null, json!(true), json!(false)];
    plain
        .into_iter()
        .chain(numbers)
        .chain(texts.map(Value::from))
        .chain(long)
        .chain(nested)
        .collect()
}

/// The number of values inside `value`, including itself.
fn count(value: &Value) -> usize {
    1 + match value {
        Value::Array(list) => list.iter().map(count).sum(),
        Value::Object(map) => map.values().map(count).sum(),
        _ => 0,
    }
}

/// Replaces the value number `at`, in the order of [`count`], with `other`.
fn replace(value: &mut Value, at: &mut usize, other: &Value) {
    if *at == 0 {
        *value = other.clone();
    }
    *at = at.wrapping_sub(1);
    match value {
        _ if *at > usize::MAX / 2 => {}
        Value::Array(list) => list.iter_mut().for_each(|inner| replace(inner, at, other)),
        Value::Object(map) => map.values_mut().for_each(|inner| replace(inner, at, other)),
        _ => {}
    }
}

fn envelope(kind: &str, body: &[u8]) -> Vec<u8> {
    payload(kind, body.to_vec()).encode_to_vec()
}

#[test]
fn requests_of_real_clients_are_accepted() {
    for (kind, body) in SAMPLES {
        let on_the_stream = matches!(*kind, "ConnectionSetupRequest" | "NotifySubscriberResponse");
        let expected = if on_the_stream {
            Outcome::Unknown
        } else {
            Outcome::Accepted
        };
        assert_eq!(
            check::payload(&envelope(kind, body.as_bytes())),
            expected,
            "{kind} {body}"
        );
    }
    for ack in check::UDP_ACKS {
        assert_eq!(check::datagram(ack.as_bytes()), Some(12), "{ack}");
    }
    assert_eq!(
        check::token(check::CLAIMS.as_bytes()).as_deref(),
        Some("ann")
    );
}

#[test]
fn every_unusual_value_at_every_position_of_every_sample() {
    let (mut outcomes, unusual_values) = ([0; 2], unusual_values());
    for (kind, body) in SAMPLES {
        let sample: Value = serde_json::from_str(body).expect("samples are JSON");
        for position in 0..count(&sample) {
            for odd in &unusual_values {
                let mut changed = sample.clone();
                replace(&mut changed, &mut position.clone(), odd);
                match check::body(kind, changed.to_string().as_bytes()) {
                    Outcome::Accepted => outcomes[0] += 1,
                    Outcome::Rejected => outcomes[1] += 1,
                    Outcome::Unknown => {}
                }
            }
        }
    }
    assert!(
        outcomes.iter().all(|count| *count > 1_000),
        "too few of one outcome: {outcomes:?}"
    );
}

#[test]
fn endless_nesting_is_rejected_without_a_stack_overflow() {
    for open in [
        "[",
        "{\"a\":",
        "{\"instance\":",
        "{\"headers\":",
        "{\"instances\":[",
    ] {
        for (kind, _) in SAMPLES.iter().take(few_or_all(2, SAMPLES.len())) {
            let outcome = check::body(kind, open.repeat(100_000).as_bytes());
            assert_ne!(outcome, Outcome::Accepted, "{kind}");
        }
    }
}

#[test]
fn every_example_of_the_http_api_works_as_query_and_as_form() {
    let server = http::Server::start();
    assert!(
        server.operations.len() > 20,
        "only {} operations",
        server.operations.len()
    );
    for (number, operation) in server.operations.iter().enumerate() {
        let query = operation.example.as_bytes();
        let asked = server.ask(number, query, 0, Vec::new());
        let again = server.ask(number, b"", 1, query.to_vec());
        assert_ne!((asked, again), (413, 413));
    }
}

#[test]
fn messages_between_nodes_are_decoded() {
    for said in 0..8 {
        for frame in peer::samples() {
            assert!(peer::receive(&[&[said], &frame[..]].concat()));
        }
    }
}

#[test]
fn dns_queries_of_all_forms_are_answered() {
    let answered = dns::samples()
        .iter()
        .filter(|question| dns::ask(question).is_some_and(|(_, count)| count > 0))
        .count();
    // 5 names have records of about 3 types, each with 3 sizes of EDNS. The zone itself has one
    // record.
    assert!((30..=48).contains(&answered), "{answered}");
}

/// Found by fuzzing: the answer repeated half of the pointer.
#[test]
fn a_dns_question_whose_name_points_into_the_header_is_a_format_error() {
    let question = [0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0xC0, 0, 0, 1, 0, 1];
    assert_eq!(
        dns::ask(&question),
        Some((domain::base::iana::Rcode::FORMERR, 0))
    );
}

/// The backup of the first release, without its checksum.
fn backup() -> Vec<u8> {
    let whole = include_bytes!("../releases/1.0.0-rc.1/backup");
    whole[..whole.len() - 4].to_vec()
}

#[test]
fn log_entries_and_backups_are_accepted() {
    assert_eq!(
        raft::append(&raft::append_request(raft_data::commands())),
        raft_data::commands().len()
    );
    assert!(raft::restore(&backup()));
}

proptest! {
    #[test]
    fn broken_log_entries(sample in any::<Index>(), damages in damage()) {
        let mut commands = raft_data::commands();
        let command = sample.get_mut(&mut commands);
        *command = broken(command.clone(), &damages);
        raft::append(&raft::append_request(commands));
    }

    #[test]
    fn broken_backups(damages in damage()) {
        raft::restore(&broken(backup(), &damages));
    }

    #[test]
    fn any_frame(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        peer::receive(&bytes);
    }

    #[test]
    fn broken_frames(sample in any::<Index>(), said in any::<u8>(), damages in damage()) {
        let samples = peer::samples();
        peer::receive(&[&[said], &broken(samples[sample.index(samples.len())].clone(), &damages)[..]].concat());
    }

    #[test]
    fn contradictory_states(said in any::<u8>(), choices in prop::collection::vec(any::<u8>(), 0..60)) {
        peer::receive(&[&[said], &peer::contradictions(&choices)[..]].concat());
    }

    #[test]
    fn any_request_for_xds(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        xds::request(&bytes);
    }

    #[test]
    fn any_names_in_xds(kind in 0..ResourceType::ALL.len(), names in prop::collection::vec(any::<String>(), 0..5), damages in damage()) {
        let type_url = ResourceType::ALL[kind].type_url().to_owned();
        let request = DiscoveryRequest { type_url, resource_names: names, ..DiscoveryRequest::default() };
        prop_assert_eq!(xds::request(&request.encode_to_vec()), Outcome::Accepted);
        xds::request(&broken(xds::samples()[kind].clone(), &damages));
    }

    #[test]
    fn any_http_request(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        http::ask(&bytes);
    }

    #[test]
    fn broken_http_parameters(operation in any::<u8>(), kind in 0u8..4, in_query in any::<bool>(), damages in damage()) {
        thread_local! {
            static EXAMPLES: Vec<String> =
                http::Server::start().operations.into_iter().map(|operation| operation.example).collect();
        }
        let example = EXAMPLES.with(|all| all[usize::from(operation) % all.len()].clone());
        let broken = broken(example.into_bytes(), &damages);
        let (query, body) = if in_query { (&broken[..], &b""[..]) } else { (&b""[..], &broken[..]) };
        http::ask(&[&[operation, kind], query, b"\n", body].concat());
    }

    #[test]
    fn broken_dns_queries(sample in any::<Index>(), damages in damage()) {
        let samples = dns::samples();
        dns::ask(&broken(samples[sample.index(samples.len())].clone(), &damages));
    }

    #[test]
    fn any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..300), kind in any::<Index>()) {
        check::payload(&bytes);
        check::datagram(&bytes);
        dns::ask(&bytes);
        check::token(&bytes);
        check::body(SAMPLES[kind.index(SAMPLES.len())].0, &bytes);
    }

    #[test]
    fn broken_bodies(sample in any::<Index>(), kind in any::<Index>(), own in any::<bool>(), damages in damage()) {
        let (own_kind, body) = SAMPLES[sample.index(SAMPLES.len())];
        let kind = if own { own_kind } else { SAMPLES[kind.index(SAMPLES.len())].0 };
        check::body(kind, &broken(body.as_bytes().to_vec(), &damages));
    }

    #[test]
    fn broken_acks(sample in any::<Index>(), damages in damage()) {
        let ack = check::UDP_ACKS[sample.index(check::UDP_ACKS.len())];
        check::datagram(&broken(ack.as_bytes().to_vec(), &damages));
        check::token(&broken(check::CLAIMS.into(), &damages));
    }

    #[test]
    fn broken_envelopes(sample in any::<Index>(), damages in damage()) {
        let (kind, body) = SAMPLES[sample.index(SAMPLES.len())];
        check::payload(&broken(envelope(kind, body.as_bytes()), &damages));
    }

    #[test]
    fn several_unusual_values_at_once(sample in any::<Index>(), changes in prop::collection::vec((any::<Index>(), any::<Index>()), 2..6)) {
        let (kind, body) = SAMPLES[sample.index(SAMPLES.len())];
        let (mut value, odd) = (serde_json::from_str(body).expect("samples are JSON"), unusual_values());
        for (position, other) in changes {
            let mut position = position.index(count(&value));
            replace(&mut value, &mut position, &odd[other.index(odd.len())]);
        }
        check::body(kind, value.to_string().as_bytes());
    }
}
