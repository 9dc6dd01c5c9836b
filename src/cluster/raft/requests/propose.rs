//! The write path: this node validates a change, the leader commits it, and the caller is answered
//! when this node has applied it.
//!
//! The node repeats the proposal until the deadline, through elections and lost answers. Promises:
//!
//! - A proposal is applied at most once. Its id is part of the log entry, and the state machine
//!   remembers which ids it applied.
//! - If the caller is told that nothing changed, then nothing did and nothing will. Otherwise the
//!   caller is told that the outcome is unknown.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use roster_engine::{
    node::{Input, Reply},
    serving::Access,
};
use roster_model::{Command, Outcome, Proposal, RaftPart};
use roster_wire::raft::encode_command;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};
use tracing::Instrument;

use super::{
    outbox::Outbox,
    proposal_ids::ProposalIds,
    route::{Attempt, FIRST_PAUSE, LONGEST_PAUSE, Router},
};
use crate::raft::{error::GroupError, node::LocalNode, settings::Jitter};

/// The maximum number of proposals of this node's callers under way at the same time. Beyond that
/// callers get [`GroupError::Busy`].
pub const PROPOSALS: usize = 4_096;
/// For so many bytes, a proposal may take one more millisecond. The largest config gets 21 s,
/// within the default `http_timeout`.
const BYTES_PER_MILLISECOND: u64 = 50;
/// Why the outcome of a committed proposal can be unknown.
const LATE: &str = "the change was committed so late that the group no longer knows whether it \
                    was already made before";

/// Commits the proposals of this node.
pub(crate) struct Proposer {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    pub(crate) outbox: Arc<Outbox>,
    ids: ProposalIds,
    /// One permit for each further proposal that callers of this node may make.
    permits: Semaphore,
    jitter: Jitter,
}

impl Proposer {
    /// `run_id` must differ in each run of each node.
    pub(crate) fn new(node: Arc<LocalNode>, router: Arc<Router>, run_id: u128) -> Self {
        Self {
            outbox: Arc::new(Outbox::new(node.clone(), router.clone())),
            node,
            router,
            ids: ProposalIds::new(run_id),
            permits: Semaphore::new(PROPOSALS),
            jitter: Jitter::new(run_id as u64),
        }
    }

    /// Waits until this node has caught up after its start, has the engine validate the proposal,
    /// and commits it. A proposal that would change nothing gets no log entry.
    pub(crate) async fn check_and_propose(&self, command: Command) -> Result<Reply, GroupError> {
        let deadline = Instant::now() + self.node.profile.settings.write_timeout;

        // The validation needs current data.
        let runtime = &self.node.runtime;
        let recovered = runtime.wait_for_policy(|policy| policy.persistent != Access::Wait);
        if timeout_at(deadline, recovered).await.is_err() {
            return Err(self.router.not_ready());
        }

        let kind = command.change.kind();
        let validated = runtime.handle(Input::Validate(Box::new(command)))?;
        let Reply::Validated(Some(command)) = validated else {
            tracing::debug!(kind, "skipped a proposal that would change nothing");
            return Ok(Reply::Done);
        };

        let _permit = self.permits.try_acquire().map_err(|_| GroupError::Busy)?;
        self.forget_old_service(&command.change, deadline).await?;
        let outcome = self.commit(&command, deadline).await?;
        Ok(Reply::of(outcome)?)
    }

    /// Before a service is created: removes the settings of an earlier service of the same name.
    async fn forget_old_service(
        &self,
        proposal: &Proposal,
        deadline: Instant,
    ) -> Result<(), GroupError> {
        // Most proposals are of other kinds, and need no copy of the state.
        if !matches!(proposal, Proposal::Metadata(_)) {
            return Ok(());
        }
        let Some(applied) = self.node.applied() else {
            return Ok(());
        };
        let Some(forget) = applied.current().state.removal_of_old_service(proposal) else {
            return Ok(());
        };
        self.commit(&forget.into(), deadline).await.map(drop)
    }

    /// Commits a proposal of the group itself, such as the record of an eviction. The engine does
    /// not validate it, so this works before the node serves.
    pub(crate) async fn commit_own(&self, proposal: Proposal) -> Result<(), GroupError> {
        let deadline = Instant::now() + self.node.profile.settings.write_timeout;
        self.commit(&proposal.into(), deadline).await.map(drop)
    }

    /// Sends a proposal to the leader until it is committed, always with the same id so that it is
    /// applied at most once. Then waits until this node has applied it. Gives up at `deadline`, or
    /// later for a large proposal: with `Unavailable` if nothing was changed, and otherwise with
    /// `Unknown`.
    async fn commit(&self, command: &Command, deadline: Instant) -> Result<Outcome, GroupError> {
        // As long as `pending` lives, the state machine remembers the outcome for retries.
        let pending = self.ids.next();
        let id = pending.id;
        let kind = command.change.kind();
        let command = encode_command(&id, command);
        tracing::debug!(%id, kind, bytes = command.len(), "submitted a proposal");

        let span = tracing::debug_span!("proposal", %id, kind);
        let result = self
            .send_until_committed(&command, deadline)
            .instrument(span)
            .await;
        if let Err(error) = &result {
            tracing::debug!(%id, kind, %error, "a proposal failed");
        }
        result
    }

    /// The retry loop of [`Self::commit`], for an encoded proposal.
    async fn send_until_committed(
        &self,
        command: &Bytes,
        deadline: Instant,
    ) -> Result<Outcome, GroupError> {
        // A retry would send the same bytes again, and add them to the log again. So a large
        // proposal gets the time for them.
        let transfer_time = Duration::from_millis(command.len() as u64 / BYTES_PER_MILLISECOND);
        let mut pause = FIRST_PAUSE;
        let mut why_unknown = None;

        loop {
            let retry_at = Instant::now() + self.outbox.retry_timeout();
            let attempt_deadline = deadline.min(retry_at) + transfer_time;
            let reason = match self.outbox.attempt(command, attempt_deadline).await {
                // The state machine skipped the proposal, because it no longer remembers whether an
                // earlier attempt was applied.
                Attempt::Committed(Outcome::Late, _) => {
                    return Err(GroupError::Unknown(LATE.into()));
                }
                Attempt::Committed(outcome, index) => {
                    tracing::trace!(index, "the proposal is committed");
                    self.node
                        .wait_until_applied(index, deadline + transfer_time)
                        .await?;
                    return Ok(outcome);
                }
                // Retrying is safe: the state machine recognizes a proposal that it has applied.
                Attempt::Unknown(why) => {
                    why_unknown = Some(why.clone());
                    why
                }
                not_applied => not_applied.to_string(),
            };

            // After one attempt with an unknown outcome, no later rejection proves that nothing
            // has changed.
            if self.is_leaderless_for_good() || Instant::now() + pause >= deadline {
                return Err(match why_unknown {
                    Some(why) => GroupError::Unknown(why),
                    None => self.router.unavailable(&reason),
                });
            }

            tracing::debug!(reason, "retrying a proposal");
            // The end of an election cuts the pause short.
            let elected = Box::pin(self.router.route_replaced(None));
            let _ = timeout(pause.mul_f64(self.jitter.factor()), elected).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// Whether this node can reach no leader while its process runs, so that retrying a proposal is
    /// useless: the group has removed it, or Raft has failed on the only member.
    fn is_leaderless_for_good(&self) -> bool {
        match self.node.running().map_err(|cause| cause.part()) {
            Err(RaftPart::Removed) => true,
            Err(RaftPart::Broken) => self.node.runtime.cluster().peers.is_empty(),
            _ => false,
        }
    }
}
