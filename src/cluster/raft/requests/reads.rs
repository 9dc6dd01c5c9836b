//! Strong reads: this node asks the leader for its commit index, and waits until it has applied the
//! log up to there.

use std::{sync::Arc, time::Duration};

use openraft::{
    ReadPolicy,
    errors::{LinearizableReadError, RaftError},
};
use roster_store::state::checkpoint::Checkpoint;
use roster_wire::proto::raft::{self as proto, read_index_answer};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    read_batch::ReadBatcher,
    route::{Attempt, BEHIND, FIRST_PAUSE, LONGEST_PAUSE, Route, Router},
};
use crate::raft::{
    node::{LocalNode, RunningRaft},
    supervisor::CommitPoint,
};

/// How long the leader waits until a quorum confirms its leadership for a read.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(1_000);

/// Finds out what the leader has committed.
pub(crate) struct Reads {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    batcher: Arc<ReadBatcher<Result<CommitPoint, Attempt>>>,
}

impl Reads {
    pub(crate) fn new(node: Arc<LocalNode>, router: Arc<Router>) -> Self {
        Self {
            node,
            router,
            batcher: ReadBatcher::new(),
        }
    }

    /// Waits until this node has applied all that was committed before the call. Retries until
    /// `write_timeout`, and then fails. Also fails if the local state differs from that of the
    /// leader.
    pub(crate) async fn confirm_current(self: &Arc<Self>) -> Result<(), Attempt> {
        let deadline = Instant::now() + self.node.profile.settings.write_timeout;
        let mut pause = FIRST_PAUSE;
        loop {
            // Concurrent readers share one request to the leader.
            let reads = self.clone();
            let request = async move { Box::pin(reads.read_index()).await };
            let answer = timeout_at(deadline, self.batcher.share(request)).await;

            let failed = match answer {
                Ok(Some(Ok(point))) => match timeout_at(deadline, self.reach(point)).await {
                    Ok(result) => return result,
                    Err(_) => Attempt::Rejected(BEHIND.into()),
                },
                Ok(Some(Err(failed))) => failed,
                // The async runtime is stopping, or no leader has answered by the deadline.
                Ok(None) | Err(_) => Attempt::NotLeader(None),
            };

            if Instant::now() + pause >= deadline {
                return Err(failed);
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// Waits until this node has applied the log up to `point`. Fails if its state then differs
    /// from that of the leader.
    pub(crate) async fn reach(&self, point: CommitPoint) -> Result<(), Attempt> {
        let Some(shared) = self.node.applied() else {
            return Err(Attempt::Rejected(BEHIND.into()));
        };

        shared.wait_applied(point.index).await;
        if shared.contradicts(point.leader_applied) {
            let why = "this node's data differs from the leader's";
            return Err(Attempt::Rejected(why.into()));
        }
        Ok(())
    }

    /// Asks the leader for the index of the last committed log entry. A node that has applied it
    /// shows every change that was acknowledged before this call.
    pub(crate) async fn read_index(&self) -> Result<CommitPoint, Attempt> {
        let route = self.router.route()?.ok_or(Attempt::NotLeader(None))?;
        self.read_index_over(&route).await
    }

    /// Gets the leader's commit index and a checkpoint of its state over `route`, which may lead to
    /// this node. Gives up when another route replaces it.
    pub(crate) async fn read_index_over(&self, route: &Route) -> Result<CommitPoint, Attempt> {
        let asked = async {
            if let Some(running) = self.router.running_as(route) {
                return read_index_as_leader(&running).await;
            }
            self.router
                .suspect_leader_if_late(self.request_read_index(route))
                .await
        };
        // A leader that was replaced may never answer.
        tokio::select! {
            biased;
            read = asked => read,
            () = self.router.route_replaced(Some(route)) => Err(Attempt::NotLeader(None)),
        }
    }

    /// Asks another node for the leader's commit index, and for a checkpoint with which to compare
    /// the local state.
    pub(crate) async fn request_read_index(&self, route: &Route) -> Result<CommitPoint, Attempt> {
        use read_index_answer::Result as Answer;

        let request = proto::ReadIndexRequest {
            target: Some(route.identity.encode()),
            may_relay: route.is_relayed(),
        };
        let call = self
            .node
            .clients
            .hedged(&route.address, |mut client| async move {
                client.read_index(request).await
            });
        let answer = match timeout(self.node.profile.settings.write_timeout, call).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(status)) => {
                self.node.peers.connection_failed.notify_one();
                return Err(Attempt::Rejected(format!(
                    "the leader is unreachable ({}), and no quorum has elected another",
                    status.message()
                )));
            }
            Err(_) => {
                return Err(Attempt::Rejected(
                    "the leader did not answer in time".into(),
                ));
            }
        };

        match answer.result {
            Some(Answer::Index(index)) => {
                let applied = answer.applied.map(Checkpoint::decode);
                Ok(CommitPoint {
                    index,
                    leader_applied: applied.unwrap_or_default(),
                })
            }
            Some(Answer::NotLeader(other)) => Err(Attempt::NotLeader(other.leader)),
            Some(Answer::Failed(why)) => Err(Attempt::Rejected(why)),
            None => Err(Attempt::Rejected(
                "the leader's answer cannot be decoded".into(),
            )),
        }
    }
}

/// As the leader: the index of the last committed log entry, after a quorum has confirmed that this
/// node still leads.
pub(crate) async fn read_index_as_leader(running: &RunningRaft) -> Result<CommitPoint, Attempt> {
    // Before the index is read, so that the caller has applied this entry when it compares.
    let leader_applied = running.shared.checkpoint();
    let confirmed = running.raft.get_read_log_id(ReadPolicy::ReadIndex);

    match timeout(CONFIRMATION_TIMEOUT, confirmed).await {
        Ok(Ok((read, _))) => Ok(CommitPoint {
            index: read.index(),
            leader_applied,
        }),
        Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
            Err(Attempt::NotLeader(to.leader_id))
        }
        Ok(Err(error)) => Err(Attempt::Rejected(error.to_string())),
        Err(_) => Err(Attempt::NotLeader(None)),
    }
}
