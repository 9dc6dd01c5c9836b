//! The messages between nodes, and their encoding (`proto/peer.proto`).
//!
//! Each message is self-contained: loss, duplication and delay do no harm. Unknown fields are
//! ignored, and frames of an unknown kind are skipped.

mod error;
mod frame;
mod health_report;
mod health_status;
mod message;
mod state;
mod states;
#[cfg(test)]
mod tests;

pub use error::{MessageError, decode_client};
pub use frame::{decode, encode};
pub use message::{
    Bucket, BucketContents, DIGEST_BUCKETS, Digest, Heartbeat, MemberGossip, MemberState, Message,
    Phase,
};
pub use state::{
    decode_content, decode_incarnation, decode_instance, decode_node, decode_service, decode_state,
    encode_content, encode_incarnation, encode_instance, encode_node, encode_service, encode_state,
};
pub use states::{
    JournalEntry, JournalTime, StatesError, append_state, begin_states, decode_states,
};

/// Version of what is said on the cluster port. Nodes with different ones reject each other, so a
/// new version means that operators must stop the whole cluster to upgrade it.
pub const PROTOCOL_VERSION: u32 = 15;
