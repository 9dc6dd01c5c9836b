//! Messages as frames of the stream between two nodes.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use roster_model::{HybridTime, PublicationId, SteadyTime, Version, limits};

use crate::{
    peer::{
        Bucket, BucketContents, DIGEST_BUCKETS, Digest, Heartbeat, MemberGossip, MemberState,
        Message, MessageError, Phase, decode_client, decode_incarnation, encode_incarnation,
        error::{at_most, checked_text},
        health_report::{decode_report, encode_report},
        health_status::{decode_status, encode_status},
        state::{
            decode_id, decode_node, decode_state, decode_version, encode_id, encode_node,
            encode_state, encode_version,
        },
    },
    proto::peer as proto,
};

type FrameMessage = proto::frame::Message;

/// A bucket: its count and its sum.
const BUCKET_BYTES: usize = 12;

/// Converts a message to the protobuf frame that is sent to another node.
pub fn encode(message: &Message) -> proto::Frame {
    let kind = match message {
        Message::Heartbeat(heartbeat) => FrameMessage::Heartbeat(encode_heartbeat(heartbeat)),
        Message::Sync { number, states } => {
            let states = states.iter().map(|state| encode_state(state)).collect();
            FrameMessage::Sync(proto::Sync {
                number: *number,
                states,
            })
        }
        Message::SyncTaken { number } => {
            FrameMessage::SyncTaken(proto::SyncTaken { number: *number })
        }
        Message::Digest(digest) => FrameMessage::Digest(encode_digest(digest)),
        Message::Compared { number, differ } => FrameMessage::Compared(proto::Compared {
            number: *number,
            differ: Bytes::copy_from_slice(differ),
        }),
        Message::Contents { at, buckets } => FrameMessage::Contents(proto::Contents {
            at: at.0,
            buckets: buckets.iter().map(encode_bucket).collect(),
        }),
        Message::Want { wanted } => FrameMessage::Want(proto::Want {
            wanted: wanted.iter().map(encode_wanted).collect(),
        }),
        Message::ConnectionBroke(client) => FrameMessage::ConnectionBroke(proto::ConnectionBroke {
            client: client.to_string(),
        }),
        Message::LeaveTaken => FrameMessage::LeaveTaken(proto::LeaveTaken {}),
        Message::HealthStatuses(statuses) => FrameMessage::HealthStatuses(proto::HealthStatuses {
            statuses: statuses.iter().map(encode_status).collect(),
        }),
    };
    proto::Frame {
        message: Some(kind),
    }
}

/// Reads a frame from another node, and validates its fields and the lengths of its lists.
pub fn decode(frame: proto::Frame) -> Result<Message, MessageError> {
    match frame.message.ok_or(MessageError::Missing("a message"))? {
        FrameMessage::Heartbeat(heartbeat) => decode_heartbeat(&heartbeat).map(Message::Heartbeat),
        FrameMessage::Sync(sync) => decode_sync(sync),
        FrameMessage::SyncTaken(proto::SyncTaken { number }) => Ok(Message::SyncTaken { number }),
        FrameMessage::Digest(digest) => decode_digest(&digest).map(Message::Digest),
        FrameMessage::Compared(compared) => decode_compared(compared),
        FrameMessage::Contents(contents) => decode_contents(contents),
        FrameMessage::Want(want) => decode_want(want),
        FrameMessage::ConnectionBroke(broke) => {
            decode_client(&broke.client).map(Message::ConnectionBroke)
        }
        FrameMessage::LeaveTaken(_) => Ok(Message::LeaveTaken),
        FrameMessage::HealthStatuses(reported) => decode_statuses(reported.statuses),
    }
}

fn decode_sync(sync: proto::Sync) -> Result<Message, MessageError> {
    at_most(limits::SYNC_STATES, "states", sync.states.len())?;

    let states = sync
        .states
        .into_iter()
        .map(|state| decode_state(state).map(Arc::new));
    Ok(Message::Sync {
        number: sync.number,
        states: states.collect::<Result<_, _>>()?,
    })
}

/// Decodes the answer to a digest. Its buckets must ascend, so that none is there twice.
fn decode_compared(compared: proto::Compared) -> Result<Message, MessageError> {
    if !compared.differ.is_sorted_by(|a, b| a < b) {
        return Err(MessageError::Range("the order of the buckets"));
    }
    Ok(Message::Compared {
        number: compared.number,
        differ: compared.differ.into(),
    })
}

/// Decodes the contents of buckets. They must ascend, so that none is there twice.
fn decode_contents(contents: proto::Contents) -> Result<Message, MessageError> {
    let mut buckets = Vec::new();
    for bucket in contents.buckets {
        buckets.push(decode_bucket(bucket)?);
    }
    if !buckets.is_sorted_by(|a, b| a.bucket < b.bucket) {
        return Err(MessageError::Range("the order of the buckets"));
    }
    Ok(Message::Contents {
        at: HybridTime(contents.at),
        buckets,
    })
}

fn encode_wanted((id, version): &(PublicationId, Option<Version>)) -> proto::Wanted {
    proto::Wanted {
        id: Some(encode_id(id)),
        version: version.map(encode_version),
    }
}

fn decode_want(want: proto::Want) -> Result<Message, MessageError> {
    at_most(limits::WANTED, "wanted publications", want.wanted.len())?;

    let mut wanted = Vec::with_capacity(want.wanted.len());
    for publication in want.wanted {
        let version = match publication.version {
            Some(version) => Some(decode_version(Some(version))?),
            None => None,
        };
        wanted.push((decode_id(publication.id.as_ref())?, version));
    }
    Ok(Message::Want { wanted })
}

fn decode_statuses(statuses: Vec<proto::HealthStatus>) -> Result<Message, MessageError> {
    at_most(limits::HEALTH_STATUSES, "health statuses", statuses.len())?;

    let statuses = statuses.into_iter().map(decode_status);
    Ok(Message::HealthStatuses(statuses.collect::<Result<_, _>>()?))
}

fn encode_heartbeat(heartbeat: &Heartbeat) -> proto::Heartbeat {
    let phase = match heartbeat.phase {
        Phase::Loading => proto::Phase::Loading,
        Phase::Serving => proto::Phase::Serving,
        Phase::Leaving => proto::Phase::Leaving,
    };
    let receiver_state = match heartbeat.receiver_state {
        MemberState::Up => proto::MemberState::Up,
        MemberState::Suspect => proto::MemberState::Suspect,
        MemberState::Down => proto::MemberState::Down,
    };

    proto::Heartbeat {
        time: heartbeat.time,
        steady: heartbeat.steady.0,
        wall: heartbeat.wall,
        phase: phase.into(),
        missed: heartbeat
            .missed
            .iter()
            .map(|node| encode_node(*node))
            .collect(),
        receiver_state: receiver_state.into(),
        lacks: heartbeat.lacks.iter().map(ToString::to_string).collect(),
        known: heartbeat.known.iter().map(encode_gossip).collect(),
        status_digest: heartbeat.status_digest,
        stale_for: heartbeat.stale_for,
        peer_count: heartbeat.peer_count,
        registration_wait: heartbeat.registration_wait,
        health: heartbeat.health.as_deref().map(encode_report),
    }
}

fn encode_gossip(
    MemberGossip {
        address,
        incarnation,
        is_relayed,
    }: &MemberGossip,
) -> proto::MemberGossip {
    proto::MemberGossip {
        address: address.to_string(),
        incarnation: incarnation.map(encode_incarnation),
        is_relayed: *is_relayed,
    }
}

/// Reads a member's heartbeat. Fails for a missing or unknown phase or receiver state, an invalid
/// entry, or a list of more than [`limits::MEMBERS`].
fn decode_heartbeat(heartbeat: &proto::Heartbeat) -> Result<Heartbeat, MessageError> {
    let phase = match heartbeat.phase() {
        proto::Phase::Loading => Phase::Loading,
        proto::Phase::Serving => Phase::Serving,
        proto::Phase::Leaving => Phase::Leaving,
        proto::Phase::Unspecified => return Err(MessageError::Missing("a phase")),
    };
    let receiver_state = match heartbeat.receiver_state() {
        proto::MemberState::Up => MemberState::Up,
        proto::MemberState::Suspect => MemberState::Suspect,
        proto::MemberState::Down => MemberState::Down,
        proto::MemberState::Unspecified => {
            return Err(MessageError::Missing("the receiver's state"));
        }
    };

    let proto::Heartbeat {
        missed,
        lacks,
        known,
        ..
    } = heartbeat;
    let longest_list = missed.len().max(lacks.len()).max(known.len());
    at_most(limits::MEMBERS, "members", longest_list)?;

    Ok(Heartbeat {
        time: heartbeat.time,
        steady: SteadyTime(heartbeat.steady),
        wall: heartbeat.wall,
        phase,
        missed: missed.iter().copied().map(decode_node).collect(),
        receiver_state,
        lacks: lacks
            .iter()
            .map(|address| checked_text("an address", address))
            .collect::<Result<_, _>>()?,
        known: known.iter().map(decode_gossip).collect::<Result<_, _>>()?,
        status_digest: heartbeat.status_digest,
        stale_for: heartbeat.stale_for,
        peer_count: heartbeat.peer_count,
        registration_wait: heartbeat.registration_wait,
        health: decode_report(heartbeat.health.as_ref())?.map(Box::new),
    })
}

/// Reads what a heartbeat says about a member that this node cannot reach. Fails for an overlong
/// address, or an incarnation without a node id.
fn decode_gossip(gossip: &proto::MemberGossip) -> Result<MemberGossip, MessageError> {
    let incarnation = gossip
        .incarnation
        .map(|incarnation| decode_incarnation(Some(incarnation)))
        .transpose()?;
    Ok(MemberGossip {
        address: checked_text("an address", &gossip.address)?,
        incarnation,
        is_relayed: gossip.is_relayed,
    })
}

/// Packs the buckets of a digest into one byte string: count and sum of each, big endian.
fn encode_digest(digest: &Digest) -> proto::Digest {
    let mut buckets = BytesMut::with_capacity(digest.buckets.len() * BUCKET_BYTES);
    for bucket in &digest.buckets {
        buckets.put_u32(bucket.count);
        buckets.put_u64(bucket.sum);
    }
    proto::Digest {
        number: digest.number,
        buckets: buckets.freeze(),
    }
}

/// Unpacks the buckets of a digest. Fails unless there are exactly [`DIGEST_BUCKETS`].
fn decode_digest(digest: &proto::Digest) -> Result<Digest, MessageError> {
    let (buckets, rest) = digest.buckets.as_chunks::<BUCKET_BYTES>();
    if buckets.len() != DIGEST_BUCKETS || !rest.is_empty() {
        return Err(MessageError::Length("a digest", digest.buckets.len()));
    }
    let bucket = |[a, b, c, d, sum @ ..]: &[u8; BUCKET_BYTES]| Bucket {
        count: u32::from_be_bytes([*a, *b, *c, *d]),
        sum: u64::from_be_bytes(*sum),
    };
    Ok(Digest {
        number: digest.number,
        buckets: buckets.iter().map(bucket).collect(),
    })
}

/// Converts the ids, versions and hashes of the publications in one digest bucket to protobuf.
fn encode_bucket(contents: &BucketContents) -> proto::BucketContents {
    let entry = |(id, version, hash): &(PublicationId, Version, u64)| proto::BucketEntry {
        id: Some(encode_id(id)),
        version: Some(encode_version(*version)),
        hash: *hash,
    };
    proto::BucketContents {
        bucket: contents.bucket.into(),
        entries: contents.states.iter().map(entry).collect(),
    }
}

/// Reads the ids, versions and hashes of the publications in one digest bucket. Fails for a bucket
/// number above 255, or an invalid entry.
fn decode_bucket(contents: proto::BucketContents) -> Result<BucketContents, MessageError> {
    let bucket = u8::try_from(contents.bucket).map_err(|_| MessageError::Range("a bucket"))?;
    let entry = |entry: proto::BucketEntry| {
        Ok((
            decode_id(entry.id.as_ref())?,
            decode_version(entry.version)?,
            entry.hash,
        ))
    };
    let states: Result<_, MessageError> = contents.entries.into_iter().map(entry).collect();
    Ok(BucketContents {
        bucket,
        states: states?,
    })
}
