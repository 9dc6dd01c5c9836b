//! Sends the proposals of this node to the leader, in batches.
//!
//! A proposal that arrives while a request is under way waits for the next one (group commit).
//! Under load the outbox then lingers, so that the callers that were just answered can join. The
//! leader puts the proposals of other members into its own outbox, so that one round of replication
//! serves the callers of all nodes.
//!
//! Promises:
//!
//! - A proposal that is withdrawn before it is sent is never applied.
//! - A proposal waits no longer than its deadline.
//! - When another member becomes the leader, nobody waits for the old one any longer.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    ServerState,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, Fatal},
};
use parking_lot::Mutex;
use roster_net::is_refused;
use roster_store::types::{RaftCommand, TypeConfig};
use roster_wire::{
    proto::{raft as proto, raft::propose_result::Result as ProposeResult},
    raft::{decode, decode_command, encode},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use tokio_stream::StreamExt;
use tonic::{Code, Request, Status};

use super::route::{Attempt, Route, Router};
use crate::raft::node::{LocalNode, RunningRaft};

/// Requests to the leader under way at the same time.
const MAX_IN_FLIGHT: usize = 4;
/// While a request is under way, another one needs so many proposals. Each costs all members a
/// sync, whatever its size.
const WORTHWHILE_BATCH: usize = 64;
/// With fewer concurrent proposals the outbox never lingers.
const LINGER_FROM: usize = 8;
/// It lingers no longer than this, and no longer than the last request took.
const LONGEST_LINGER: Duration = Duration::from_millis(5);
/// The maximum number of proposals of one request.
const MAX_BATCH: usize = 256;
/// A request gets no further proposal once it has this many bytes.
const BATCH_BYTES: usize = 512 << 10;
/// The maximum number of proposals that wait for a request. Beyond that callers get
/// [`Attempt::Busy`].
const WAITING: usize = 8_192;
/// A leader with more uncommitted bytes takes no proposals. Otherwise callers could fill its disk
/// faster than a slow link drains it.
pub const UNCOMMITTED_BYTES: u64 = 8 << 20;
/// The limit for the time that another member grants, so that no deadline overflows.
const LONGEST_TIME_LIMIT: Duration = Duration::from_secs(86_400);

/// The shortest wait for the leader's answer, after which a proposal is sent again.
const MIN_RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait lasts at least so many round trips. One of them may pass in the queue.
const RETRY_ROUND_TRIPS: u32 = 4;
/// An older round trip says nothing about the next one, whose connection may have died meanwhile.
const ROUND_TRIP_LIFETIME: Duration = Duration::from_secs(10);

/// The proposals that wait, and how many requests are under way.
pub(crate) struct Outbox {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    state: Mutex<OutboxState>,
}

/// What a caller keeps of its queued proposal.
struct Receipt {
    number: u64,
    answer: oneshot::Receiver<Attempt>,
}

#[derive(Default)]
struct OutboxState {
    waiting: VecDeque<QueuedProposal>,
    last_number: u64,
    under_way: usize,
    linger: Option<Linger>,
    /// The estimated round-trip time, and when it was updated. It rises at once, and falls by at
    /// most half with each request.
    last_round_trip: Option<(Duration, Instant)>,
}

/// The next request waits for a number of proposals, until a deadline.
struct Linger {
    proposals: usize,
    until: Instant,
}

struct QueuedProposal {
    /// Grows by one with each proposal.
    number: u64,
    command: Bytes,
    deadline: Instant,
    result: oneshot::Sender<Attempt>,
}

impl OutboxState {
    /// As in TCP, the timeout follows the round-trip time: with a fixed one and slow disks, each
    /// attempt would be given up shortly before its commit.
    fn retry_timeout(&self) -> Duration {
        MIN_RETRY_TIMEOUT.max(self.round_trip() * RETRY_ROUND_TRIPS)
    }

    /// Records how long a request took until its answer, its failure or its timeout.
    fn record_round_trip(&mut self, took: Duration) {
        let estimate = took.max(self.round_trip() / 2);
        self.last_round_trip = Some((estimate, Instant::now()));
    }

    /// The estimated round-trip time. Zero without a recent request.
    fn round_trip(&self) -> Duration {
        match self.last_round_trip {
            Some((estimate, at)) if at.elapsed() < ROUND_TRIP_LIFETIME => estimate,
            _ => Duration::ZERO,
        }
    }

    /// Called when a request with `count` proposals was answered. Under load, delays the next
    /// request briefly, so that the callers just answered can join it. Returns the end of that
    /// delay, if there is one.
    fn start_linger(&mut self, now: Instant, count: usize, took: Duration) -> Option<Instant> {
        let proposals = WORTHWHILE_BATCH.min(count + self.waiting.len());
        if proposals < LINGER_FROM {
            return None;
        }

        let until = now + took.min(LONGEST_LINGER);
        self.linger = Some(Linger { proposals, until });
        Some(until)
    }

    /// Takes the proposals for the next request to the leader, and counts that request as under
    /// way. Discards proposals whose caller is gone. None if nothing waits, or the request should
    /// wait for more proposals or for earlier requests.
    fn take_batch(&mut self, now: Instant, state: ServerState) -> Option<Vec<QueuedProposal>> {
        // The linger, a brief wait for more proposals, ends on time or when enough have come.
        if let Some(linger) = &self.linger
            && (now >= linger.until || self.waiting.len() >= linger.proposals)
        {
            self.linger = None;
        }

        // An idle outbox sends at once. A busy one waits until another request is worth its sync.
        let is_idle = self.under_way == 0 && self.linger.is_none();
        let is_worth_another = self.under_way < MAX_IN_FLIGHT && self.has_worthwhile_batch(state);
        if !is_idle && !is_worth_another {
            return None;
        }

        let batch = self.pop_batch();
        if batch.is_empty() {
            return None;
        }

        self.under_way += 1;
        Some(batch)
    }

    /// Whether enough waits for a request of its own, at a node in this `state`.
    ///
    /// At the leader, large proposals count too: one round for each of them would delay the small
    /// ones of all members. Other nodes send them one after the other, because their link may be
    /// narrow.
    fn has_worthwhile_batch(&self, state: ServerState) -> bool {
        let sizes = self.waiting.iter().map(|proposal| proposal.command.len());
        self.waiting.len() >= WORTHWHILE_BATCH
            || (state.is_leader() && sizes.sum::<usize>() >= BATCH_BYTES)
    }

    /// Removes the oldest proposals from the queue, as many as fit into one request.
    fn pop_batch(&mut self) -> Vec<QueuedProposal> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < MAX_BATCH && bytes < BATCH_BYTES {
            let Some(proposal) = self.waiting.pop_front() else {
                break;
            };
            // Skip it if its caller is gone.
            if !proposal.result.is_closed() {
                bytes += proposal.command.len();
                batch.push(proposal);
            }
        }
        batch
    }
}

/// Counts one request as under way until it is dropped.
struct InFlightGuard(Arc<Outbox>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.state.lock().under_way -= 1;
    }
}

impl Outbox {
    pub(crate) fn new(node: Arc<LocalNode>, router: Arc<Router>) -> Self {
        Self {
            node,
            router,
            state: Mutex::default(),
        }
    }

    /// Queues a proposal without sending it. Fails with `Busy` if the queue is full.
    fn enqueue(&self, command: Bytes, deadline: Instant) -> Result<Receipt, Attempt> {
        let mut state = self.state.lock();
        if state.waiting.len() >= WAITING {
            return Err(Attempt::Busy);
        }

        let (result, answer) = oneshot::channel();
        state.last_number += 1;
        let number = state.last_number;
        state.waiting.push_back(QueuedProposal {
            number,
            command,
            deadline,
            result,
        });
        Ok(Receipt { number, answer })
    }

    /// How long an attempt waits for the leader.
    pub(crate) fn retry_timeout(&self) -> Duration {
        self.state.lock().retry_timeout()
    }

    /// Queues a command for the next batch to the leader, and waits for the result, without
    /// retrying. Returns `Busy` if the queue is full. At the deadline it returns `Rejected` if the
    /// command was never sent, and otherwise `Unknown`.
    pub(crate) async fn attempt(self: &Arc<Self>, command: &Bytes, deadline: Instant) -> Attempt {
        let receipt = self.enqueue(command.clone(), deadline);
        self.send_batch();
        self.wait_for_result(receipt, deadline).await
    }

    /// Waits for the result of a queued proposal. If it was not queued, that rejection is the
    /// result.
    async fn wait_for_result(
        &self,
        receipt: Result<Receipt, Attempt>,
        deadline: Instant,
    ) -> Attempt {
        let Receipt { number, answer } = match receipt {
            Ok(receipt) => receipt,
            Err(rejection) => return rejection,
        };

        match timeout_at(deadline, answer).await {
            Ok(Ok(attempt)) => attempt,
            Ok(Err(_)) => {
                Attempt::Unknown("raft stopped on this node while the change was being sent".into())
            }
            Err(_) => {
                // Only a proposal that never left the queue is certain not to be applied.
                if self.withdraw(number) {
                    let why = "earlier changes took so long that this one was not sent in time";
                    Attempt::Rejected(why.into())
                } else {
                    Attempt::Unknown("the leader did not answer in time".into())
                }
            }
        }
    }

    /// Removes a proposal that still waits. False if it was already sent.
    fn withdraw(&self, number: u64) -> bool {
        let waiting = &mut self.state.lock().waiting;
        let index = waiting.binary_search_by_key(&number, |proposal| proposal.number);
        index.ok().and_then(|index| waiting.remove(index)).is_some()
    }

    /// Takes the next batch of waiting proposals, and spawns a task that sends it to the leader.
    /// Does nothing if no proposal waits, or if the batch should wait for more proposals or for
    /// earlier requests.
    fn send_batch(self: &Arc<Self>) {
        let state = match self.node.running() {
            Ok(running) => running.raft.metrics().borrow_watched().state,
            Err(_) => ServerState::Shutdown,
        };
        let batch = self.state.lock().take_batch(Instant::now(), state);
        if let Some(batch) = batch {
            let under_way = InFlightGuard(self.clone());
            self.node.workers.spawn(self.clone().send(batch, under_way));
        }
    }

    /// Sends one batch to the leader and starts the next batch. Then waits until this node has
    /// applied the committed proposals, and answers their callers.
    async fn send(self: Arc<Self>, batch: Vec<QueuedProposal>, under_way: InFlightGuard) {
        let deadline = batch
            .iter()
            .map(|proposal| proposal.deadline)
            .max()
            .expect("a batch is not empty");
        let commands = batch
            .iter()
            .map(|proposal| proposal.command.clone())
            .collect();

        let sent = Instant::now();
        let result = self.propose_to_leader(commands, deadline).await;
        self.state.lock().record_round_trip(sent.elapsed());

        // The next batch need not wait until this one is applied here.
        self.delay_next_batch(batch.len(), sent.elapsed());
        drop(under_way);
        self.send_batch();

        let attempts = match result {
            Ok(attempts) => {
                // Wait here once for the whole batch. Otherwise each applied entry would wake every
                // caller.
                self.wait_applied(&attempts, deadline).await;
                attempts
            }
            Err(failure) => vec![failure; batch.len()],
        };
        for (proposal, attempt) in batch.into_iter().zip(attempts) {
            // The caller may be gone.
            let _ = proposal.result.send(attempt);
        }
    }

    /// Under load, delays the request that follows one with `count` proposals, and spawns a task
    /// that sends it when the delay ends.
    fn delay_next_batch(self: &Arc<Self>, count: usize, took: Duration) {
        let until = self.state.lock().start_linger(Instant::now(), count, took);
        if let Some(until) = until {
            let outbox = self.clone();
            tokio::spawn(async move {
                sleep_until(until).await;
                outbox.send_batch();
            });
        }
    }

    /// Waits until this node has applied all committed proposals of a batch, but not past
    /// `deadline`.
    async fn wait_applied(&self, attempts: &[Attempt], deadline: Instant) {
        let indexes = attempts.iter().filter_map(|attempt| match attempt {
            Attempt::Committed(_, index) => Some(*index),
            _ => None,
        });
        let Some(last) = indexes.max() else {
            return;
        };
        // After a timeout each caller checks for itself.
        let _ = self.node.wait_until_applied(last, deadline).await;
    }

    /// Proposes commands at the current leader, which may be this node. Returns one result for each
    /// command, or one error that holds for all of them.
    async fn propose_to_leader(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Vec<Attempt>, Attempt> {
        let Some(route) = self.router.route()? else {
            return Err(Attempt::NotLeader(None));
        };
        let time_limit = deadline.saturating_duration_since(Instant::now());
        self.propose_over(&route, commands, time_limit).await
    }

    /// Proposes commands over `route`, and gives up when another route replaces it.
    pub(crate) async fn propose_over(
        &self,
        route: &Route,
        commands: Vec<Bytes>,
        time_limit: Duration,
    ) -> Result<Vec<Attempt>, Attempt> {
        let count = commands.len();
        tracing::trace!(leader = %route.leader(), count, "sending a batch of proposals");

        let proposed = async {
            if let Some(running) = self.router.running_as(route) {
                return self.propose_as_leader(&running, commands, time_limit).await;
            }
            self.router
                .suspect_leader_if_late(self.forward_to_leader(route, commands, time_limit))
                .await
        };

        tokio::select! {
            biased;
            attempts = proposed => attempts,
            // The old leader may be dead. The caller asks the new one, which knows whether the
            // proposals were applied.
            () = self.router.route_replaced(Some(route)) => {
                Err(Attempt::Unknown("another member became the leader".into()))
            }
        }
    }

    /// Sends commands to the leader on another node, or to a relay. An error tells whether the
    /// commands were certainly not proposed, or whether that is unknown.
    async fn forward_to_leader(
        &self,
        route: &Route,
        commands: Vec<Bytes>,
        time_limit: Duration,
    ) -> Result<Vec<Attempt>, Attempt> {
        let mut client = self
            .node
            .clients
            .get(&route.address)
            .map_err(|status| Attempt::Rejected(status.message().to_owned()))?;

        let count = commands.len();
        let target = Some(route.identity.encode());
        let mut request = Request::new(proto::ProposeRequest {
            target,
            commands,
            timeout: time_limit.as_millis() as u64,
            may_relay: route.is_relayed(),
        });
        request.set_timeout(time_limit);

        match timeout(time_limit, client.propose(request)).await {
            Ok(Ok(answer)) => decode_answer(answer.into_inner(), count),
            Ok(Err(status)) => Err(self.handle_failed_request(route, &status)),
            Err(_) => Err(Attempt::Unknown("the leader did not answer in time".into())),
        }
    }

    /// Decides whether a request that failed with `status` may have proposed anything. Drops the
    /// connection to the leader if it may be broken.
    fn handle_failed_request(&self, route: &Route, status: &Status) -> Attempt {
        self.node.peers.connection_failed.notify_one();

        // The TCP connection was refused, so the request was never sent. `NotLeader(None)` tells
        // the caller that nothing was proposed, and that no leader is known.
        if is_refused(status) {
            self.node.clients.retain(|address| address != route.address);
            return Attempt::NotLeader(None);
        }

        // The node got the request, but rejected it before it read the proposals.
        if matches!(
            status.code(),
            Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated
        ) {
            return Attempt::NotLeader(None);
        }

        self.node.clients.retain(|address| address != route.address);
        Attempt::Unknown(format!(
            "the request to the leader failed: {}",
            status.message()
        ))
    }

    /// As the leader: proposes the commands that another node has forwarded, and returns one result
    /// for each, in the same order. Rejects the commands that this release cannot decode, because
    /// such a log entry would stop Raft on this node.
    pub(crate) async fn propose_forwarded(
        self: &Arc<Self>,
        running: &RunningRaft,
        commands: Vec<Bytes>,
        time_limit: Duration,
    ) -> Vec<Attempt> {
        // The outbox would pass them on, and two members that name each other would do so in a
        // circle.
        let route = self.router.route().ok().flatten();
        if route
            .as_ref()
            .is_none_or(|route| route.identity != running.identity)
        {
            let leader = route
                .filter(|route| !route.is_relayed())
                .map(|route| route.identity.id);
            return vec![Attempt::NotLeader(leader); commands.len()];
        }

        let deadline = Instant::now() + time_limit.min(LONGEST_TIME_LIMIT);
        let mut receipts = Vec::with_capacity(commands.len());
        for command in commands {
            receipts.push(match decode_command(&command) {
                Ok(_) => self.enqueue(command, deadline),
                Err(error) => Err(Attempt::Rejected(error.to_string())),
            });
        }
        self.send_batch();

        let mut attempts = Vec::with_capacity(receipts.len());
        for receipt in receipts {
            attempts.push(self.wait_for_result(receipt, deadline).await);
        }
        attempts
    }

    /// Appends commands to the log, and waits up to `time_limit` until they are committed. Returns
    /// one result for each: `NotLeader` if this node does not lead, and `Unknown` if the time ran
    /// out. Fails with `Busy`, proposing nothing, if too many bytes are uncommitted.
    async fn propose_as_leader(
        &self,
        running: &RunningRaft,
        commands: Vec<Bytes>,
        time_limit: Duration,
    ) -> Result<Vec<Attempt>, Attempt> {
        let count = commands.len();
        let uncommitted_bytes = running.log.bytes_after(running.log.meta().committed);
        if uncommitted_bytes > UNCOMMITTED_BYTES {
            return Err(Attempt::Busy);
        }

        // A deliberate bug, with which tests prove that they would notice it.
        #[cfg(feature = "failpoints")]
        if roster_engine::failpoints::Bug::AcknowledgeBeforeCommit.is_planted() {
            let commands = commands.into_iter().map(RaftCommand);
            let _ = running
                .raft
                .client_write_many(commands, Default::default())
                .await;
            return Ok(vec![
                Attempt::Committed(roster_model::Outcome::Done, 0);
                count
            ]);
        }

        // `write_commands` adds each result as it arrives, so a timeout keeps the earlier ones.
        // The commands that are left without a result get `Unknown`.
        let mut attempts = Vec::with_capacity(count);
        let writing = write_commands(running, commands, &mut attempts);
        let why_unanswered = match timeout(time_limit, writing).await {
            Ok(Ok(())) => "raft did not answer".into(),
            Ok(Err(fatal)) => fatal.to_string(),
            Err(_) => "no majority of the members confirmed the change in time".into(),
        };
        attempts.resize(count, Attempt::Unknown(why_unanswered));
        Ok(attempts)
    }
}

/// Gives commands to openraft, and appends the result of each to `attempts` as it arrives.
async fn write_commands(
    running: &RunningRaft,
    commands: Vec<Bytes>,
    attempts: &mut Vec<Attempt>,
) -> Result<(), Fatal<TypeConfig>> {
    let commands = commands.into_iter().map(RaftCommand);
    let mut results = running
        .raft
        .client_write_many(commands, Default::default())
        .await?;

    while let Some(result) = results.try_next().await? {
        attempts.push(match result {
            Ok(written) => match written.response {
                Some(outcome) => Attempt::Committed(outcome, written.log_id.index),
                None => Attempt::Unknown("the state machine did not answer".into()),
            },
            Err(ClientWriteError::ForwardToLeader(to)) => Attempt::NotLeader(to.leader_id),
            Err(error) => Attempt::Unknown(error.to_string()),
        });
    }
    Ok(())
}

/// Encodes the leader's results for a batch of forwarded proposals, in the same order.
pub(crate) fn encode_answer(attempts: Vec<Attempt>) -> proto::ProposeAnswer {
    proto::ProposeAnswer {
        results: attempts.into_iter().map(encode_result).collect(),
    }
}

fn encode_result(attempt: Attempt) -> proto::ProposeResult {
    let result = match attempt {
        Attempt::Committed(outcome, index) => {
            ProposeResult::Committed(proto::propose_result::Committed {
                outcome: encode(&outcome),
                index,
            })
        }
        Attempt::NotLeader(leader) => ProposeResult::NotLeader(proto::NotLeader { leader }),
        Attempt::Unknown(why) => ProposeResult::Unknown(why),
        Attempt::Rejected(why) => ProposeResult::Refused(why),
        Attempt::Busy => ProposeResult::Busy(proto::Busy {}),
    };
    proto::ProposeResult {
        result: Some(result),
    }
}

/// Decodes the leader's results for a batch of `count` proposals. An unreadable result becomes
/// `Unknown`, because the proposal may be committed. A wrong number of results makes the whole
/// batch `Unknown`.
fn decode_answer(answer: proto::ProposeAnswer, count: usize) -> Result<Vec<Attempt>, Attempt> {
    let unreadable = || Attempt::Unknown("the leader's answer cannot be decoded".into());
    if answer.results.len() != count {
        return Err(unreadable());
    }
    let decode = |result: proto::ProposeResult| match result.result {
        Some(ProposeResult::Committed(committed)) => match decode(&committed.outcome) {
            Ok(outcome) => Attempt::Committed(outcome, committed.index),
            Err(_) => unreadable(),
        },
        Some(ProposeResult::NotLeader(other)) => Attempt::NotLeader(other.leader),
        Some(ProposeResult::Refused(why)) => Attempt::Rejected(why),
        Some(ProposeResult::Busy(_)) => Attempt::Busy,
        Some(ProposeResult::Unknown(why)) => Attempt::Unknown(why),
        None => unreadable(),
    };
    Ok(answer.results.into_iter().map(decode).collect())
}

#[cfg(test)]
mod tests {
    use roster_model::Outcome;

    use super::*;

    fn proposal(number: u64, length: usize) -> (QueuedProposal, oneshot::Receiver<Attempt>) {
        let (result, answer) = oneshot::channel();
        (
            QueuedProposal {
                number,
                command: vec![0; length].into(),
                deadline: Instant::now(),
                result,
            },
            answer,
        )
    }

    #[tokio::test]
    async fn batches_stay_within_their_bounds() {
        let mut inner = OutboxState::default();
        let (proposals, mut callers): (Vec<_>, Vec<_>) =
            (0..600).map(|number| proposal(number, 10)).unzip();
        inner.waiting.extend(proposals);
        let (long, _caller) = proposal(600, BATCH_BYTES);
        inner.waiting.push_front(long);
        // The caller of this one is gone.
        drop(callers.remove(3));
        let first_and_count =
            |batch: Option<Vec<QueuedProposal>>| batch.map(|batch| (batch[0].number, batch.len()));
        let taken: Vec<_> = (0..MAX_IN_FLIGHT + 1)
            .map(|_| first_and_count(inner.take_batch(Instant::now(), ServerState::Follower)))
            .collect();
        assert_eq!(
            taken,
            [
                Some((600, 1)),
                Some((0, MAX_BATCH)),
                Some((257, MAX_BATCH)),
                Some((513, 87)),
                None
            ]
        );
        assert_eq!(inner.under_way, MAX_IN_FLIGHT);
        inner.waiting.push_back(proposal(601, 1).0);
        assert!(
            inner
                .take_batch(Instant::now(), ServerState::Follower)
                .is_none(),
            "enough requests are under way"
        );
    }

    #[test]
    fn only_the_leader_has_several_large_proposals_under_way() {
        for (state, expected) in [
            (ServerState::Leader, MAX_IN_FLIGHT),
            (ServerState::Follower, 1),
        ] {
            let mut outbox = OutboxState::default();
            let (proposals, _callers): (Vec<_>, Vec<_>) =
                (0..9).map(|number| proposal(number, BATCH_BYTES)).unzip();
            outbox.waiting.extend(proposals);

            while outbox.take_batch(Instant::now(), state).is_some() {}
            assert_eq!(outbox.under_way, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_lengthens_the_retry_timeout_only_for_a_while() {
        let mut outbox = OutboxState::default();
        outbox.record_round_trip(Duration::from_secs(1));
        assert_eq!(outbox.retry_timeout(), Duration::from_secs(4));
        outbox.record_round_trip(Duration::ZERO);
        assert_eq!(outbox.retry_timeout(), Duration::from_secs(2));

        tokio::time::sleep(ROUND_TRIP_LIFETIME).await;
        assert_eq!(outbox.retry_timeout(), MIN_RETRY_TIMEOUT);
    }

    #[test]
    fn only_a_busy_outbox_lingers_and_not_for_long() {
        let (start, millis) = (Instant::now(), Duration::from_millis);
        for (answered, took, arrived, waited, is_sent) in [
            (7, 9, 1, 0, true),
            (8, 9, 7, 4, false),
            (8, 9, 8, 0, true),
            (8, 9, 1, 5, true),
            (8, 2, 1, 2, true),
            (MAX_BATCH, 9, WORTHWHILE_BATCH as u64, 0, true),
        ] {
            let mut outbox = OutboxState::default();
            outbox.start_linger(start, answered, millis(took));
            let (proposals, _callers): (Vec<_>, Vec<_>) =
                (0..arrived).map(|number| proposal(number, 1)).unzip();
            outbox.waiting.extend(proposals);
            let batch = outbox.take_batch(start + millis(waited), ServerState::Follower);
            assert_eq!(
                batch.is_some(),
                is_sent,
                "{arrived} of {answered} after {waited} ms"
            );
        }
    }

    #[test]
    fn decoded_results_are_those_that_were_encoded() {
        let attempts = vec![
            Attempt::Committed(Outcome::Done, 7),
            Attempt::NotLeader(Some(2)),
            Attempt::Unknown("why".into()),
            Attempt::Rejected("why".into()),
            Attempt::Busy,
        ];
        assert_eq!(
            decode_answer(encode_answer(attempts.clone()), 5),
            Ok(attempts.clone())
        );
        assert!(matches!(
            decode_answer(encode_answer(attempts), 6),
            Err(Attempt::Unknown(_))
        ));
    }
}
