//! Changes of the members. Any node takes the request, and passes it on to the leader.
//!
//! A change has one deadline, which the leader is told. The node that asks waits a little longer
//! than the leader works, so nobody is told that a change failed while it still goes on. If the
//! outcome is not known, the caller is told so.
//!
//! - `leader.rs` checks and makes a change, with the log entries in `entries.rs`.
//! - `handover.rs` transfers the leadership, and `upgrade.rs` raises the cluster version.
//! - `enrollment.rs` gives this node its identity.

pub(super) mod enrollment;
mod entries;
pub(super) mod error;
mod handover;
mod leader;
mod upgrade;

use std::{sync::Arc, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_model::{AuditedRequest, limits::OPERATION_TIMEOUT};
use roster_net::is_refused;
use roster_wire::{
    proto::raft::{self as proto, change_request::Change},
    raft::encode,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::{
    error::{MemberChangeError, decode_result},
    handover::members_up,
    leader::Leader,
};
use crate::raft::{
    error::GroupError,
    node::LocalNode,
    requests::{propose::Proposer, reads::Reads, route::Router},
    supervisor::Duty,
};

/// How much longer than the leader another node waits for the leader's answer.
const ANSWER_MARGIN: Duration = Duration::from_secs(1);
/// How long a node that stops waits until another member leads.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change waits for the change before it.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the leader is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Takes requests to change the members.
pub(crate) struct Members {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    proposer: Arc<Proposer>,
    reads: Arc<Reads>,
    /// Held by the leader while it changes the members.
    changing: Arc<tokio::sync::Mutex<()>>,
    /// The members that were last logged as preventing the first raise of the cluster version.
    blockers: Mutex<Vec<CompactString>>,
}

impl Members {
    pub(crate) fn new(
        node: Arc<LocalNode>,
        router: Arc<Router>,
        proposer: Arc<Proposer>,
        reads: Arc<Reads>,
    ) -> Self {
        Self {
            node,
            router,
            proposer,
            reads,
            changing: Arc::default(),
            blockers: Mutex::default(),
        }
    }

    /// Changes a member, or transfers the leadership, through whichever node leads. Retries while
    /// no leader has a quorum, until the operation times out. Returns the id of the affected
    /// member. After `GroupError::Unknown` the change may still be made.
    pub(crate) async fn change(
        &self,
        change: Change,
        request: Option<AuditedRequest>,
    ) -> Result<u64, GroupError> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        loop {
            let leader = self.router.route()?;
            let result = match &leader {
                Some(leader) if self.router.running_as(leader).is_some() => {
                    self.change_as_leader(change.clone(), request.clone(), deadline)
                        .await
                }
                Some(leader) => {
                    self.request_change(leader.leader(), change.clone(), request.as_ref(), deadline)
                        .await
                }
                None => Err(MemberChangeError::NotLeader),
            };

            match result {
                Ok(id) => return Ok(id),
                Err(MemberChangeError::NotLeader | MemberChangeError::NotListening(_)) => {}
                Err(MemberChangeError::Unavailable(why)) => {
                    return Err(GroupError::Unavailable(why));
                }
                Err(MemberChangeError::Conflict(why)) => return Err(GroupError::Conflict(why)),
                Err(MemberChangeError::NoMember(address)) => {
                    return Err(GroupError::NoMember(address));
                }
                Err(MemberChangeError::Unknown(why)) => return Err(GroupError::Unknown(why)),
            }

            if Instant::now() + PAUSE >= deadline {
                let why = "no leader has a quorum; start more members";
                return Err(GroupError::Unavailable(why.into()));
            }
            sleep(PAUSE).await;
        }
    }

    /// If this node leads and another member is up, tries for up to 2 s to transfer the leadership.
    /// A failure is only logged.
    pub(crate) async fn hand_over(&self) {
        if members_up(&self.node.runtime).is_empty() {
            return;
        }

        let to_any = Change::Transfer(proto::TransferTo {
            address: String::new(),
        });
        let transfer = self.change_as_leader(to_any, None, Instant::now() + HAND_OVER_TIMEOUT);
        match timeout(HAND_OVER_TIMEOUT, transfer).await {
            Ok(Ok(to)) => tracing::info!(peer = to, "another member leads now"),
            Ok(Err(MemberChangeError::NotLeader)) => {}
            Ok(Err(error)) => {
                tracing::debug!(reason = error.to_string(), "leadership was not handed over");
            }
            Err(_) => tracing::warn!(
                "no other member took over the leadership in time; there will be an election"
            ),
        }
    }

    /// As the leader: makes a change of the members, one at a time, and returns the id of the
    /// affected member. Other nodes fail with `NotLeader`. Once begun, the change goes on even if
    /// the caller stops waiting. `deadline` only limits how long a new voter may catch up, so the
    /// call may end later. The `request` of an operator is recorded in the audit log.
    pub(crate) async fn change_as_leader(
        &self,
        change: Change,
        request: Option<AuditedRequest>,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        let leader = self.lead().await?;

        // A task of its own finishes the change even if the caller stops waiting. A joining node
        // stops waiting as soon as it gets its identity.
        let done = tokio::spawn(async move { leader.change(change, request, deadline).await });
        done.await
            .map_err(|panic| MemberChangeError::Unknown(panic.to_string()))?
    }

    /// Makes one attempt at a duty of the leader. The supervisor repeats it while it is needed.
    pub(crate) async fn attend_to(&self, duty: Duty) -> Result<(), MemberChangeError> {
        let leader = self.lead().await?;
        match duty {
            Duty::RaiseFirstVersion => {
                let members = leader.upgrade().raise_first_version(&self.reads).await;
                let mut logged = self.blockers.lock();
                if !members.is_empty() && members != *logged {
                    tracing::info!(
                        ?members,
                        "the cluster version stays: these members do not answer"
                    );
                    *logged = members;
                }
            }
            // The change that held the lock may have finished by itself.
            Duty::LeaveJointConfiguration if !leader.running.facts().is_joint() => {}
            Duty::LeaveJointConfiguration => {
                leader.log().leave_joint_configuration().await?;
                tracing::info!("finished a change of the members that was interrupted");
            }
            Duty::EvictDeadNonVoters => leader.evict_dead_non_voters().await?,
        }
        Ok(())
    }

    /// Waits until no other change is in progress. Fails unless this node leads.
    async fn lead(&self) -> Result<Leader, MemberChangeError> {
        let running = self
            .node
            .running()
            .map_err(MemberChangeError::unavailable)?;
        let check_leads = || match running.leader() {
            Some((id, _)) if id == running.identity.id => Ok(()),
            _ => Err(MemberChangeError::NotLeader),
        };
        check_leads()?;

        let lock = timeout(BUSY_TIMEOUT, self.changing.clone().lock_owned()).await;
        let lock = lock.map_err(|_| {
            MemberChangeError::unavailable("a membership change is already in progress")
        })?;
        // The change before may have been a transfer.
        check_leads()?;

        Ok(Leader {
            node: self.node.clone(),
            running,
            proposer: self.proposer.clone(),
            reads: self.reads.clone(),
            _lock: lock,
        })
    }

    /// Asks the node at the address `at` to add this node to its group, without retrying. A failure
    /// is logged, and returned as a text for the operator.
    pub(crate) async fn ask_to_join(&self, at: &str) -> Result<(), String> {
        // Until the next election, the others may name the dead leader that this node replaces.
        let address = self.node.profile.address.to_string();
        if at == address {
            return Ok(());
        }

        let change = Change::Join(proto::Join { address });
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        if let Err(why) = self.request_change(at, change, None, deadline).await {
            tracing::info!(peer = at, reason = %why, "this node could not join the group yet");
            return Err(format!("this node cannot join at {at}: {why}"));
        }
        Ok(())
    }

    /// Asks the node at the address `at`, which must be the leader, to change the members, without
    /// retrying. Returns the id of the affected member. After an `Unknown` error, such as a
    /// timeout, the change may still be made.
    async fn request_change(
        &self,
        at: &str,
        change: Change,
        audited: Option<&AuditedRequest>,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        let mut client = self
            .node
            .clients
            .connect(at)
            .map_err(|status| MemberChangeError::unavailable(status.message()))?;

        // The leader must give up first, so that its answer still arrives.
        let time_limit = deadline
            .saturating_duration_since(Instant::now())
            .saturating_sub(ANSWER_MARGIN);
        let request = proto::ChangeRequest {
            change: Some(change),
            timeout: time_limit.as_millis() as u64,
            audited_request: audited.map(encode),
        };

        let answer = match timeout_at(deadline, client.change(request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(status)) if is_refused(&status) => {
                return Err(MemberChangeError::NotListening(at.into()));
            }
            Ok(Err(status)) => {
                let why = format!("{at}: {}", status.message());
                return Err(MemberChangeError::Unknown(why));
            }
            Err(_) => {
                let why = format!("{at} did not answer in time");
                return Err(MemberChangeError::Unknown(why));
            }
        };
        decode_result(answer.into_inner(), at)
    }
}
