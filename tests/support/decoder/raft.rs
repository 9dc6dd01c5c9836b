//! Checks for any bytes as log entries of a leader, and as a backup. What is accepted must be a
//! state that can be stored, restored and served.

use std::fs;

use prost::Message;
use roster_engine::{
    node::{Input, Membership, Node, NodeSettings},
    state_machine::State,
};
use roster_model::{CommittedChange, NodeId, Now, Tick};
use roster_store::{
    codec::{decode_entry, encode_entry},
    encryption::KeyRing,
    read_snapshot,
};
use roster_wire::{
    proto::raft::{AppendRequest, Entry, LogId, entry::Payload},
    raft::decode_command,
};

const NOW: Now = Now {
    tick: Tick(1_000),
    wall: 1_700_000_000_000,
};

/// The request of a leader that appends these commands.
pub fn append_request(commands: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let entry = |(command, index): (Vec<u8>, u64)| Entry {
        id: Some(LogId {
            term: 1,
            node: 1,
            index,
        }),
        payload: Some(Payload::Command(command.into())),
    };
    AppendRequest {
        entries: commands.into_iter().zip(1..).map(entry).collect(),
        ..Default::default()
    }
    .encode_to_vec()
}

/// Applies the entries of a leader's request. Returns how many were valid proposals.
pub fn append(bytes: &[u8]) -> usize {
    let Ok(request) = AppendRequest::decode(bytes) else {
        return 0;
    };
    let (mut state, mut stored, mut changes) = (State::default(), State::default(), Vec::new());
    for message in request.entries {
        let Ok(entry) = decode_entry(message.clone()) else {
            continue;
        };
        assert_eq!(decode_entry(encode_entry(&entry)), Ok(entry));
        let Some(Payload::Command(command)) = message.payload else {
            continue;
        };
        let Ok((id, proposal)) = decode_command(&command) else {
            continue;
        };
        let applied = state.apply(&id, proposal);
        for (key, value) in applied.pairs {
            stored
                .restore(&key, value.as_deref())
                .expect("what was applied can be read from the disk");
        }
        changes.push(applied.changes);
    }
    assert_eq!(state.hash(), stored.hash());
    let count = changes.len();
    serve(changes);
    count
}

/// Reads a backup that lacks its checksum: a fuzzer would never find the right one. Returns whether
/// it is valid.
pub fn restore(bytes: &[u8]) -> bool {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(
        &file,
        [bytes, &crc32fast::hash(bytes).to_be_bytes()].concat(),
    )
    .expect("is written");
    read_snapshot(file.path(), &KeyRing::default())
        .map(|(state, _)| serve([state.changes().collect()]))
        .is_ok()
}

fn serve(changes: impl IntoIterator<Item = Vec<CommittedChange>>) {
    let mut node = Node::new(
        NodeSettings::DEFAULT,
        Membership::alone(NodeId(1), "n1:8848"),
        NOW,
        0,
    );
    for changes in changes {
        node.handle(NOW, Input::Committed(changes))
            .expect("committed changes are never rejected");
        node.poll(NOW, &mut Vec::new());
        node.assert_invariants();
    }
}
