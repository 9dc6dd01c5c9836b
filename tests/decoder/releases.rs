//! The bytes of each release, in `tests/releases`. All later versions must decode them, and encode
//! the same values to the same bytes.
//!
//! A file has one sample on each line, in Base64. `tests/releases/README.md` says when the samples
//! may be renewed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use prost::Message;
use roster_store::codec::{decode_entry, encode_entry};
use roster_test_support::decoder::peer;
use roster_wire::proto::{
    peer::Node,
    raft::{
        AppendRequest, Ballot, Entry, Identity, LogId, Member, Membership, ProposeRequest,
        StatusAnswer, VoteRequest, Voters, entry::Payload,
    },
};

use crate::raft_data;

/// The lines of the file `name` of each release that has it, with the path of the file. If the next
/// release has no such file, writes `lines` to it and fails.
pub fn samples_of_releases(name: &str, lines: &[String]) -> Vec<(PathBuf, String)> {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    let next = releases.join("next").join(name);
    if !next.exists() {
        fs::create_dir_all(next.parent().expect("a directory")).expect("is made");
        fs::write(&next, lines.join("\n") + "\n").expect("is written");
        panic!(
            "{} was missing. It is written now; commit it",
            next.display()
        );
    }

    let mut samples = Vec::new();
    for release in fs::read_dir(releases).expect("a directory") {
        let file = release.expect("an entry").path().join(name);
        if file.exists() {
            let text = fs::read_to_string(&file).expect("a file");
            samples.push((file, text));
        }
    }
    samples
}

/// Checks that this version still has each sample in the file `name` of each release.
pub fn assert_unchanged(name: &str, samples: &[Vec<u8>]) {
    let lines = Vec::from_iter(samples.iter().map(|sample| BASE64_STANDARD.encode(sample)));
    for (release, released) in samples_of_releases(name, &lines) {
        if let Some(line) = released
            .lines()
            .find(|line| !lines.iter().any(|own| own == line))
        {
            let bytes = BASE64_STANDARD.decode(line).expect("Base64");
            panic!(
                "a sample in {} is encoded in another way now: {}",
                release.display(),
                bytes.escape_ascii()
            );
        }
    }
}

#[test]
fn distro_messages_are_those_of_all_releases() {
    assert_unchanged("distro-messages", &peer::samples());
}

const NODE: Option<Node> = Some(Node { high: 1, low: 2 });
const TARGET: Option<Identity> = Some(Identity { group: NODE, id: 3 });
const VOTE: Option<Ballot> = Some(Ballot {
    term: 4,
    node: 5,
    committed: true,
});

fn log_id(index: u64) -> Option<LogId> {
    Some(LogId {
        term: 4,
        node: 5,
        index,
    })
}

/// A log entry of each kind, as the log encodes it: a blank one, a membership, and `command`.
fn entries(command: Bytes) -> Vec<Entry> {
    let membership = Membership {
        configs: vec![Voters { ids: vec![3] }],
        members: vec![Member {
            id: 3,
            address: "n3:8848".into(),
            node: NODE,
            non_voter: false,
        }],
    };
    let payloads = [
        None,
        Some(Payload::Membership(membership)),
        Some(Payload::Command(command)),
    ];

    let mut entries = Vec::new();
    for payload in payloads {
        let id = log_id(8);
        let decoded = decode_entry(Entry { id, payload }).expect("valid");
        entries.push(encode_entry(&decoded));
    }
    entries
}

#[test]
fn raft_messages_are_those_of_all_releases() {
    let command = Bytes::from(raft_data::commands().swap_remove(0));

    let append = AppendRequest {
        target: TARGET,
        vote: VOTE,
        previous: log_id(7),
        entries: entries(command.clone()),
        committed: log_id(6),
        ..AppendRequest::default()
    };
    let vote = VoteRequest {
        target: TARGET,
        vote: VOTE,
        last: log_id(7),
        transfer: true,
        pre: true,
    };
    let propose = ProposeRequest {
        target: TARGET,
        commands: vec![command],
        timeout: 900,
        may_relay: false,
    };
    let status = StatusAnswer {
        identity: TARGET,
        has_data: true,
        initial_members: vec!["n3:8848".into()],
        leader: "n5:8848".into(),
        node: NODE,
        members: vec![3, 5],
        members_at: 6,
        newest_version: 2,
        version: 1,
        ..StatusAnswer::default()
    };

    let samples = [
        append.encode_to_vec(),
        vote.encode_to_vec(),
        propose.encode_to_vec(),
        status.encode_to_vec(),
    ];
    assert_unchanged("raft-messages", &samples);
}

/// This also covers the messages without a sample. A field may be deleted if its number is reserved.
#[test]
fn no_field_or_call_between_nodes_is_changed() {
    let mut all = Vec::new();
    for name in ["peer", "raft", "operator"] {
        let text = fs::read_to_string(format!("{}/proto/{name}.proto", env!("CARGO_MANIFEST_DIR")))
            .expect("a file");
        let mut within = "";
        for line in text.lines().filter_map(|line| line.split("//").next()) {
            if line.starts_with(char::is_alphabetic) {
                within = line;
            } else if line.contains(';') {
                all.push(format!("{name} {within} {}", line.trim()));
            }
        }
    }

    let is_reserved = |field: &str| {
        let parts = field.split_once('{').zip(field.split_once(" = "));
        parts.is_some_and(|((message, _), (_, number))| {
            all.contains(&format!("{message}{{ reserved {number}"))
        })
    };
    let lines = Vec::from_iter(all.iter().map(|line| BASE64_STANDARD.encode(line)));
    for (release, released) in samples_of_releases("fields", &lines) {
        for line in released.lines() {
            let line = BASE64_STANDARD.decode(line).expect("Base64");
            let line = String::from_utf8(line).expect("text");
            assert!(
                all.contains(&line) || is_reserved(&line),
                "{} has `{line}`, which was changed",
                release.display()
            );
        }
    }
}
