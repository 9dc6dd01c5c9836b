//! Performs the actions of the supervisor, and tells it how they have ended. It decides nothing.
//!
//! The driver shares a thread with openraft and with nothing else, so that pushes to many
//! subscribers never delay heartbeats. If the store fails, only Raft stops: the node goes on as a
//! read replica, and ephemeral instances are not affected.

mod compaction;
mod probes;
mod start;
mod upkeep;

use std::{collections::BTreeMap, future::pending, io, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use openraft::{
    errors::{InitializeError, RaftError},
    raft::TransferLeaderRequest,
};
use roster_runtime::propagate_panic;
use roster_store::{
    Medium, SavedVote,
    blocking::off_thread,
    types::{RaftMember, Vote},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{
    probes::Prober,
    start::{OpenStore, read_marks},
};
use crate::raft::{
    directory::quarantine,
    error::{NotRunning, RaftFailure},
    members::{Members, enrollment::Enrollment},
    monitoring::disk_scan::DiskScanner,
    node::{LocalNode, RunningRaft},
    replica::ReadReplica,
    requests::reads::Reads,
    supervisor::{Action, Event, Finding, MemberEvent, Note, Query},
    transport::poller::Poller,
};

/// How long Raft may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The parts of the group with which the driver works.
pub(crate) struct Tools {
    pub(crate) node: Arc<LocalNode>,
    pub(crate) medium: Arc<dyn Medium>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) members: Arc<Members>,
    pub(crate) enrollment: Arc<Enrollment>,
    pub(crate) replica: Arc<ReadReplica>,
    pub(crate) scanner: Arc<DiskScanner>,
}

/// Owns openraft, and runs the supervisor.
pub(crate) struct Driver {
    tools: Arc<Tools>,
    stop: CancellationToken,
    store: Option<OpenStore>,
    raft: Option<WatchedRaft>,
    /// The actions in progress. Most of them end with an event.
    tasks: FuturesUnordered<BoxFuture<'static, Option<Event>>>,
}

/// A running Raft, and the changes of it that the driver has seen.
struct WatchedRaft {
    running: Arc<RunningRaft>,
    roles: watch::Receiver<()>,
    votes: watch::Receiver<Option<SavedVote>>,
}

impl Driver {
    pub(crate) fn new(tools: Tools, stop: CancellationToken) -> Self {
        Self {
            tools: Arc::new(tools),
            stop,
            store: None,
            raft: None,
            tasks: FuturesUnordered::new(),
        }
    }

    /// Runs until `stop` is cancelled and Raft has stopped.
    pub(crate) async fn run(mut self) {
        let node = self.tools.node.clone();
        let mut event = None;
        let mut is_stopping = false;

        loop {
            is_stopping |= matches!(event, Some(Event::Stop));
            let orders = node.poll(event.take());
            if !orders.actions.is_empty() {
                for action in orders.actions {
                    self.perform(action).await;
                }
                continue;
            }
            if is_stopping {
                return;
            }
            // Raft will not start on a store that is still here.
            self.store = None;

            let deadline = async {
                match orders.deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => pending().await,
                }
            };
            event = tokio::select! {
                biased;
                () = self.stop.cancelled() => Some(Event::Stop),
                Some(event) = self.tasks.next() => event,
                event = next_change(&node, self.raft.as_mut(), orders.awaited_index) => event,
                () = node.wake.notified() => None,
                () = deadline => None,
            };
        }
    }

    async fn perform(&mut self, action: Action) {
        let tools = self.tools.clone();
        match action {
            Action::Load { is_cleared } => {
                self.tasks.clear();
                let loaded = self.load(is_cleared).await;
                tools.node.observe(loaded.unwrap_or_else(Event::Failed));
            }
            Action::StartRaft => {
                if let Err(failure) = self.start_raft().await {
                    tools.node.observe(Event::Failed(failure));
                }
            }
            Action::StopRaft => self.stop_raft().await,
            Action::Record(finding) => tools.record(&finding),
            Action::Remember(note) => drop(tokio::spawn(async move { tools.remember(note).await })),

            Action::Poll(queries) => self.spawn(async move { tools.poll(&queries).await }),
            Action::Announce(queries) => self.spawn_silent(async move {
                Poller(&tools.node.control).announce(&queries).await;
            }),
            Action::Join(at) => self.spawn(async move {
                Event::AttemptEnded(tools.members.ask_to_join(&at).await.err())
            }),
            Action::CreateIdentity(id) => self.spawn(async move {
                tools.enrollment.create_identity(id).await;
                Event::AttemptEnded(None)
            }),

            Action::AskCommitIndex => self.spawn(async move { tools.ask_commit_index().await }),
            Action::Reach(point) => self.spawn(async move {
                let agrees = tools.reads.reach(point).await.is_ok();
                let has_user_data = tools.node.has_stored_data();
                MemberEvent::Reached {
                    agrees,
                    has_user_data,
                }
            }),
            Action::AwaitRegistrations => self.spawn(async move { tools.finish_restore().await }),
            Action::FollowAsReplica => self.spawn(async move {
                tools.replica.replace_raft().await;
                Event::Removed
            }),
            Action::Lead(duty) => self.spawn(async move {
                if let Err(error) = tools.members.attend_to(duty).await {
                    tracing::debug!(?duty, %error, "a duty of the leader is not done yet");
                }
                MemberEvent::DutyEnded(duty)
            }),

            Action::SetElections(is_on) => self.running().raft.runtime_config().elect(is_on),
            Action::SetTimers(is_on) => self.running().raft.runtime_config().tick(is_on),
            Action::Found(members) => self.spawn(found(self.running(), members)),
            Action::Elect => {
                let running = self.running();
                // The upkeep notices if Raft has failed.
                self.spawn_silent(async move { running.raft.trigger().elect(false).await });
            }
            Action::Depose(vote) => self.spawn_silent(depose(self.running(), vote)),
            Action::ProbeLeader { vote, address } => {
                self.spawn(self.prober(vote).probe_leader(address));
            }
            Action::AwaitLeader { vote, address } => {
                self.spawn(self.prober(vote).await_leader(address));
            }
            Action::ProbeVoter {
                vote,
                voter,
                rank,
                has_doubts,
            } => self.spawn(self.prober(vote).probe_voter(voter, rank, has_doubts)),
        }
    }

    /// Runs a task that ends with an event.
    fn spawn(&self, task: impl Future<Output: Into<Event>> + Send + 'static) {
        self.tasks
            .push(Box::pin(task.map(|event| Some(event.into()))));
    }

    /// Runs a task whose end the supervisor need not know of.
    fn spawn_silent(&self, task: impl Future + Send + 'static) {
        self.tasks.push(Box::pin(task.map(|_| None)));
    }

    fn running(&self) -> Arc<RunningRaft> {
        let raft = self.raft.as_ref();
        let raft = raft.expect("only a member has such actions");
        raft.running.clone()
    }

    fn prober(&self, vote: Vote) -> Prober {
        Prober {
            control: self.tools.node.control.clone(),
            own: self.running().identity,
            vote,
        }
    }

    async fn load(&mut self, is_cleared: bool) -> Result<Event, RaftFailure> {
        let Tools { node, medium, .. } = &*self.tools;
        if is_cleared {
            medium.clear().map_err(RaftFailure::Clear)?;
        }

        let file = node.profile.identity_file();
        let Some(identity) = file.load()? else {
            let is_retired = file.is_retired();
            return Ok(Event::NoIdentity { is_retired });
        };

        self.store = Some(OpenStore::open(node, medium.clone(), identity).await?);
        // Opening the store may have changed its key.
        self.tools.scanner.scan().await;
        Ok(Event::Opened(read_marks(&node.profile)))
    }

    async fn start_raft(&mut self) -> Result<(), RaftFailure> {
        let node = self.tools.node.clone();
        let store = self.store.take().expect("the store was opened before");
        let running = Arc::new(store.start(&node).await?);

        self.raft = Some(WatchedRaft {
            roles: running.role_changes.clone(),
            votes: running.log.watch_saved_vote(),
            running: running.clone(),
        });
        self.spawn(upkeep::run(node.profile.clone(), running.clone()).map(Event::Failed));
        node.set_raft(Some(running.clone()));
        node.observe(Event::Started(Box::new(running.facts())));

        // Dropping the set ends the task.
        let replica = self.tools.replica.clone();
        let mut task = JoinSet::new();
        task.spawn_on(
            async move { replica.assist_raft(&running).await },
            &node.workers,
        );
        self.spawn_silent(async move { task.join_next().await.map(propagate_panic) });
        Ok(())
    }

    /// Shuts Raft down. Gives up waiting after a timeout, unless a read replica is to follow.
    async fn stop_raft(&mut self) {
        let node = self.tools.node.clone();
        let running = self.running();
        self.tasks.clear();
        self.raft = None;
        node.set_raft(None);

        let shut_down = async {
            // It never returns an error.
            let _ = running.raft.shutdown().await;
            running.state_machine_dropped.cancelled().await;
            if let Err(error) = running.log.update_witness().await {
                tracing::warn!(%error, "cannot record the end of the log");
            }
        };
        if timeout(STOP_TIMEOUT, shut_down).await.is_ok() {
            return;
        }

        tracing::warn!("raft did not stop in time");
        if let Err(NotRunning::Failed(_)) = node.running() {
            // A read replica must wait, because the state machine may still apply entries.
            node.observe(Event::CannotFollow);
            let dropped = running.state_machine_dropped.cancelled();
            self.stop.run_until_cancelled(dropped).await;
        }
    }
}

/// Returns when the supervisor needs the facts of `raft` anew, with an event if they do not show
/// the change. Never returns while Raft does not run.
async fn next_change(
    node: &LocalNode,
    raft: Option<&mut WatchedRaft>,
    awaited_index: Option<u64>,
) -> Option<Event> {
    let Some(raft) = raft else {
        return pending().await;
    };
    let shown = raft
        .running
        .shared
        .wait_applied(awaited_index.unwrap_or_default());

    tokio::select! {
        biased;
        Ok(()) = raft.votes.changed() => Some(MemberEvent::VoteSaved.into()),
        Ok(()) = raft.roles.changed() => None,
        () = shown, if awaited_index.is_some() => None,
        () = node.peers.connection_failed.notified() => Some(MemberEvent::ConnectionFailed.into()),
    }
}

async fn found(running: Arc<RunningRaft>, members: BTreeMap<u64, RaftMember>) -> Event {
    match running.raft.initialize(members).await {
        Ok(()) => tracing::info!("bootstrapped the raft group for persistent instances"),
        // Raft has data already. The next step sees that.
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        Err(error) => tracing::error!(%error, "cannot found the group"),
    }
    Event::AttemptEnded(None)
}

async fn depose(running: Arc<RunningRaft>, vote: Vote) {
    // Openraft ignores this if the vote has changed meanwhile.
    let transfer = TransferLeaderRequest::new(vote, running.identity.id, None);
    let result = running.raft.handle_transfer_leader(transfer).await;
    tracing::debug!(?result, "asked Raft for an election");
}

impl Tools {
    /// Asks the other nodes, and compares their states with the history of this node.
    async fn poll(&self, queries: &[Query]) -> Event {
        let mut answers = Poller(&self.node.control).ask_all(queries).await;
        if let Some(shared) = self.node.applied() {
            for peer in answers.values_mut().flatten() {
                peer.compared_here = shared.compare(peer.applied);
            }
        }
        Event::Polled(answers, self.node.usage())
    }

    async fn ask_commit_index(&self) -> MemberEvent {
        let point = self.reads.read_index().await.ok();

        // Reading the members takes the lock of the engine, and an answer proves a quorum anyway.
        let members = match point {
            Some(_) => Vec::new(),
            None => self.node.runtime.members(),
        };
        let mut working = Vec::new();
        for member in members {
            if member
                .health
                .is_some_and(|report| report.is_ready && report.has_leader())
            {
                working.push(member.peer.listed_address);
            }
        }
        MemberEvent::CommitIndex { point, working }
    }

    /// Waits until the clients have had the time to register again. Then records that, so that the
    /// next start is an ordinary one.
    async fn finish_restore(&self) -> Event {
        tracing::info!(
            "this cluster was restored or recovered, so it sends no empty instance lists until \
                 its clients have had one lease to register again"
        );
        self.node
            .runtime
            .wait_for_policy(|policy| !policy.awaits_registrations)
            .await;

        let file = self.node.profile.identity_file();
        if let Ok(Err(error)) = off_thread(move || file.forget_restored()).await {
            tracing::warn!(%error, "cannot store the end of the wait; the next start repeats it");
        }
        tracing::info!("the wait for registrations is over");
        Event::RestoreFinished
    }

    /// Blocks until the finding is on the disk, so that the process cannot end before.
    fn record(&self, finding: &Finding) {
        let profile = &self.node.profile;
        let dir = &profile.bootstrap.dir;
        let recorded = match finding {
            Finding::RolledBack(members) => {
                let recorded = quarantine::mark_rolled_back(dir, members);
                return self.node.observe(Event::RollbackRecorded(recorded));
            }
            Finding::Removed => profile.identity_file().retire().map_err(io::Error::other),
            Finding::Joined => quarantine::finish_rejoin(dir),
            Finding::Diverged => quarantine::mark_diverged(dir),
            Finding::StatesDiffer(members) => quarantine::mark_states_differ(dir, members),
        };

        if let Err(error) = recorded {
            tracing::error!(
                ?finding,
                %error,
                "cannot store a finding; after a restart this node must find it out again"
            );
        }
    }

    async fn remember(&self, note: Note) {
        let file = self.node.profile.identity_file();
        let written = off_thread(move || match note {
            Note::InUse => file.mark_in_use(),
            Note::InvitationsEnded => file.forget_former_members(),
        });
        if let Ok(Err(error)) = written.await {
            tracing::warn!(?note, %error, "cannot store a note for the next start");
        }
    }
}
