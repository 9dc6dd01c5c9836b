//! Converts openraft's types to protobuf messages and back, for other members and for the disk.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{EntryPayload, vote::RaftLeaderId};
use roster_model::Suffrage;
use roster_wire::{
    peer::{MessageError, decode_node, encode_node},
    proto::{raft as proto, raft::entry::Payload},
};

use crate::types::{
    Entry, LeaderId, LogId, RaftCommand, RaftMember, RaftMembership, SnapshotMeta,
    StoredMembership, Vote,
};

/// Converts a vote into its protobuf message.
pub fn encode_vote(vote: &Vote) -> proto::Ballot {
    let LeaderId { term, node_id } = vote.leader_id;
    proto::Ballot {
        term,
        node: node_id,
        committed: vote.committed,
    }
}

/// Reverses [`encode_vote`]. A missing message is an error.
pub fn decode_vote(vote: Option<proto::Ballot>) -> Result<Vote, MessageError> {
    let vote = vote.ok_or(MessageError::Missing("a vote"))?;
    Ok(Vote {
        leader_id: LeaderId::new(vote.term, vote.node),
        committed: vote.committed,
    })
}

/// Converts the id of a log entry into its protobuf message.
pub fn encode_log_id(id: &LogId) -> proto::LogId {
    let LeaderId { term, node_id } = id.leader_id;
    proto::LogId {
        term,
        node: node_id,
        index: id.index,
    }
}

/// Reverses [`encode_log_id`].
pub fn decode_log_id(id: proto::LogId) -> LogId {
    LogId::new(LeaderId::new(id.term, id.node), id.index)
}

/// Converts a Raft log entry into its protobuf message, for other members and for the disk.
pub fn encode_entry(entry: &Entry) -> proto::Entry {
    let payload = match &entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Normal(command) => Some(Payload::Command(command.0.clone())),
        EntryPayload::Membership(membership) => {
            Some(Payload::Membership(encode_membership(membership)))
        }
    };
    proto::Entry {
        id: Some(encode_log_id(&entry.log_id)),
        payload,
    }
}

/// Converts a protobuf message into a Raft log entry. The proposal in it stays encoded and is not
/// checked. Fails if the id is missing or the membership is invalid.
pub fn decode_entry(entry: proto::Entry) -> Result<Entry, MessageError> {
    let id = entry
        .id
        .ok_or(MessageError::Missing("the id of an entry"))?;
    let payload = match entry.payload {
        None => EntryPayload::Blank,
        Some(Payload::Command(bytes)) => EntryPayload::Normal(RaftCommand(bytes)),
        Some(Payload::Membership(membership)) => {
            EntryPayload::Membership(decode_membership(membership)?)
        }
    };
    Ok(Entry {
        log_id: decode_log_id(id),
        payload,
    })
}

fn encode_membership(membership: &RaftMembership) -> proto::Membership {
    let voters = |ids: &BTreeSet<u64>| proto::Voters {
        ids: ids.iter().copied().collect(),
    };
    let member = |(id, member): (&u64, &RaftMember)| proto::Member {
        id: *id,
        address: member.address.as_str().into(),
        node: Some(encode_node(member.node)),
        non_voter: member.suffrage.is_non_voter(),
    };
    proto::Membership {
        configs: membership.get_joint_config().iter().map(voters).collect(),
        members: membership.nodes().map(member).collect(),
    }
}

fn decode_membership(membership: proto::Membership) -> Result<RaftMembership, MessageError> {
    let mut members = BTreeMap::new();
    for member in membership.members {
        let node = decode_node(member.node.ok_or(MessageError::Missing("a node"))?);
        let suffrage = Suffrage::from_non_voter(member.non_voter);
        let decoded = RaftMember {
            address: member.address.into(),
            node,
            suffrage,
        };
        members.insert(member.id, decoded);
    }

    let configs = membership
        .configs
        .into_iter()
        .map(|voters| voters.ids.into_iter().collect())
        .collect();
    RaftMembership::new(configs, members).map_err(|_| MessageError::Range("a membership"))
}

pub(crate) fn encode_stored_membership(stored: &StoredMembership) -> proto::StoredMembership {
    proto::StoredMembership {
        at: stored.log_id().as_ref().map(encode_log_id),
        membership: Some(encode_membership(stored.membership())),
    }
}

/// Decodes a membership with the id of the log entry that set it. It may be empty only without such
/// an entry, as before the bootstrap. A missing message is an error.
pub(crate) fn decode_stored_membership(
    stored: Option<proto::StoredMembership>,
) -> Result<StoredMembership, MessageError> {
    let stored = stored.ok_or(MessageError::Missing("a membership"))?;
    let membership = stored
        .membership
        .ok_or(MessageError::Missing("a membership"))?;
    if stored.at.is_none() && membership.members.is_empty() {
        return Ok(StoredMembership::default());
    }
    Ok(StoredMembership::new(
        stored.at.map(decode_log_id),
        decode_membership(membership)?,
    ))
}

/// Converts the metadata of a snapshot into its protobuf message.
pub fn encode_meta(meta: &SnapshotMeta) -> proto::SnapshotMeta {
    proto::SnapshotMeta {
        last: meta.last_log_id.as_ref().map(encode_log_id),
        membership: Some(encode_stored_membership(&meta.last_membership)),
    }
}

/// Reverses [`encode_meta`]. Fails if the message is missing or its membership is invalid.
pub fn decode_meta(meta: Option<proto::SnapshotMeta>) -> Result<SnapshotMeta, MessageError> {
    let meta = meta.ok_or(MessageError::Missing("the metadata of a snapshot"))?;
    Ok(SnapshotMeta {
        last_log_id: meta.last.map(decode_log_id),
        last_membership: decode_stored_membership(meta.membership)?,
    })
}
