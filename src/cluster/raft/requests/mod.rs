//! Proposals and strong reads, from the node that gets them to the leader and back.
//!
//! Start with `propose.rs`. `outbox.rs` sends the proposals to the leader in batches.

pub(super) mod outbox;
mod proposal_ids;
pub(super) mod propose;
mod read_batch;
pub(super) mod reads;
pub(super) mod route;
