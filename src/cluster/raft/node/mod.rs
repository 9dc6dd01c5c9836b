//! This node as all parts of the group see it: the supervisor under its lock, and what it has
//! decided.
//!
//! Any thread may report an event. The standing that follows from it is in force when the call
//! returns, and the driver is woken for the actions.

mod running;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use roster_engine::node::Input;
use roster_runtime::Runtime;
use roster_store::{state::applied::SharedAppliedState, types::StoredMembership};
use roster_wire::peer::Phase;
use tokio::{
    runtime::Handle,
    sync::{Notify, SetOnce, watch},
    time::{Instant, timeout_at},
};

pub(super) use self::running::{Raft, RunningRaft};
use crate::{
    peer::{PeerDialer, Peers},
    raft::{
        error::{GroupError, NotRunning},
        settings::{Jitter, Profile},
        supervisor::{Action, Event, GroupExit, Standing, Supervisor, Usage},
        transport::client_pool::ClientPool,
    },
};

/// How much longer a committed write waits for a node that keeps applying earlier entries. With the
/// default `write_timeout`, that ends within the default `http_timeout`.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(25);

/// How this node takes part in the group: with a running Raft, or not at all.
pub(crate) type Participation = Result<Arc<RunningRaft>, NotRunning>;

/// This node in its Raft group.
pub(crate) struct LocalNode {
    pub(crate) profile: Arc<Profile>,
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) peers: Arc<Peers>,
    /// The async runtime of the server. All that must go on while the disk hangs runs there,
    /// because the thread of Raft may block in the database.
    pub(crate) workers: Handle,
    /// For the proposals and reads of callers, and for a read replica. It runs on the `workers`.
    pub(crate) clients: ClientPool,
    /// For heartbeats, votes and status requests. Only the thread of raft uses them, so they never
    /// wait for other threads.
    pub(crate) control: Arc<ClientPool>,
    /// The state that the registry shows. It outlasts Raft. None if no store was read.
    pub(crate) applied: Mutex<Option<Arc<SharedAppliedState>>>,

    /// Never locked while the disk works. Locked until the engine has a change of the standing, so
    /// that it gets them in order.
    supervised: Mutex<Supervised>,
    /// Notified when the supervisor must be polled before its last deadline.
    pub(crate) wake: Notify,
    standing: Mutex<Arc<Standing>>,
    participation: watch::Sender<Participation>,
    /// Why the process must end. Only the first reason is kept.
    pub(crate) exit: SetOnce<GroupExit>,
}

struct Supervised {
    supervisor: Supervisor,
    /// The source of the supervisor's facts.
    raft: Option<Arc<RunningRaft>>,
}

/// The result of polling the supervisor.
pub(crate) struct Orders {
    pub(crate) actions: Vec<Action>,
    /// The time and the log index at which it must be polled again.
    pub(crate) deadline: Option<Instant>,
    pub(crate) awaited_index: Option<u64>,
}

impl Supervised {
    /// Gives the supervisor the current facts of Raft, and returns the time.
    fn refresh(&mut self) -> Instant {
        let facts = self.raft.as_ref().map(|raft| Box::new(raft.facts()));
        let now = Instant::now();
        if let Some(facts) = facts {
            self.supervisor.observe(now, Event::Raft(facts));
        }
        now
    }
}

impl LocalNode {
    /// Makes the engine wait for its persistent data from now on. Must be called within the async
    /// runtime of the server.
    pub(crate) fn new(
        profile: Profile,
        runtime: Arc<Runtime>,
        peers: Arc<Peers>,
        dialer: Arc<dyn PeerDialer>,
        jitter: Jitter,
    ) -> Self {
        let profile = Arc::new(profile);
        let supervisor = Supervisor::new(Instant::now(), profile.clone(), jitter);
        let node = Self {
            profile,
            runtime,
            peers,
            workers: Handle::current(),
            clients: ClientPool::new(dialer.clone(), Some(Handle::current())),
            control: Arc::new(ClientPool::new(dialer, None)),
            applied: Mutex::default(),
            supervised: Mutex::new(Supervised {
                supervisor,
                raft: None,
            }),
            wake: Notify::new(),
            standing: Mutex::default(),
            participation: watch::Sender::new(Err(NotRunning::Starting)),
            exit: SetOnce::new(),
        };
        node.publish(&node.supervised.lock());
        node
    }

    /// Tells the supervisor what has happened.
    pub(crate) fn observe(&self, event: Event) {
        self.decide(|supervisor, now| supervisor.observe(now, event));
    }

    /// Gives the supervisor the current facts of Raft.
    pub(crate) fn report_facts(&self) {
        self.decide(|_, _| ());
    }

    /// Calls the supervisor with the current time, after giving it the current facts of Raft.
    pub(crate) fn decide<T>(&self, call: impl FnOnce(&mut Supervisor, Instant) -> T) -> T {
        let mut supervised = self.supervised.lock();
        let now = supervised.refresh();
        let result = self.call_and_wake(&mut supervised.supervisor, |it| call(it, now));
        self.publish(&supervised);
        result
    }

    /// Like [`Self::observe`], for a frequent event that needs no facts and changes no standing.
    pub(crate) fn note(&self, event: impl Into<Event>) {
        let supervisor = &mut self.supervised.lock().supervisor;
        self.call_and_wake(supervisor, |it| it.observe(Instant::now(), event.into()));
    }

    fn call_and_wake<T>(
        &self,
        supervisor: &mut Supervisor,
        call: impl FnOnce(&mut Supervisor) -> T,
    ) -> T {
        let deadline = supervisor.next_deadline();
        let result = call(supervisor);
        if supervisor.next_deadline() != deadline {
            self.wake.notify_one();
        }
        result
    }

    /// Reads what the supervisor remembers.
    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&Supervisor) -> T) -> T {
        read(&self.supervised.lock().supervisor)
    }

    /// For the driver: passes on the `event` that has woken it, and gets its next orders.
    pub(crate) fn poll(&self, event: Option<Event>) -> Orders {
        let mut supervised = self.supervised.lock();
        let now = supervised.refresh();
        let supervisor = &mut supervised.supervisor;
        if let Some(event) = event {
            supervisor.observe(now, event);
        }

        let orders = Orders {
            actions: supervisor.poll(now),
            deadline: supervisor.next_deadline(),
            awaited_index: supervisor.awaited_index(),
        };
        self.publish(&supervised);
        orders
    }

    /// For the driver: sets the Raft that it has started, or none once it stops that.
    pub(crate) fn set_raft(&self, raft: Option<Arc<RunningRaft>>) {
        self.supervised.lock().raft = raft;
    }

    /// Puts the standing in force. Nothing else changes what this node is to its group.
    fn publish(&self, supervised: &Supervised) {
        let standing = Arc::new(supervised.supervisor.standing());
        let before = self.standing();

        let has_other_members = match (&before.members, &standing.members) {
            (Some(before), Some(members)) => !before.nodes().eq(members.nodes()),
            (before, members) => before.is_some() != members.is_some(),
        };
        if has_other_members && let Some(members) = &standing.members {
            self.connect(members);
        }
        if has_other_members || standing.foreign != before.foreign {
            self.peers.set_foreign(&standing.foreign);
        }

        for problem in &standing.problems {
            if problem.stops_serving() && !before.problems.contains(problem) {
                tracing::error!("this node does not serve persistent data: {problem}");
            }
        }
        *self.standing.lock() = standing.clone();
        if standing.serving != before.serving {
            let reply = self.runtime.handle(Input::Raft(standing.serving.clone()));
            debug_assert!(reply.is_ok(), "the node never rejects `Input::Raft`");
        }

        // These come last, because the server goes on starting or stops when it sees them.
        if standing.not_running != before.not_running {
            let participation = match standing.not_running.clone() {
                Some(cause) => Err(cause),
                None => supervised.raft.clone().ok_or(NotRunning::Stopping),
            };
            self.participation.send_modify(|it| *it = participation);
        }
        if let Some(exit) = &standing.exit {
            let _ = self.exit.set(exit.clone());
        }
    }

    /// Makes the Raft members the members for Distro too: connects to new ones, and drops the
    /// connections to removed ones. Uses this node's current address instead of its stored one, so
    /// that it does not dial itself.
    fn connect(&self, membership: &StoredMembership) {
        let mut members = BTreeMap::new();
        for (_, member) in membership.nodes() {
            let address = if member.node == self.profile.disk_id {
                self.profile.address.clone()
            } else {
                member.address.clone()
            };
            members.insert(address, member.suffrage);
        }

        for pool in [&self.clients, &*self.control] {
            pool.retain(|address| members.contains_key(address));
        }
        if let Err(error) = self.peers.set_members(members) {
            tracing::error!(%error, "cannot connect to a member");
        }
    }

    /// What this node is to its group.
    pub(crate) fn standing(&self) -> Arc<Standing> {
        self.standing.lock().clone()
    }

    /// The running Raft, or the reason why there is none.
    pub(crate) fn running(&self) -> Participation {
        self.participation.borrow().clone()
    }

    pub(crate) fn watch_participation(&self) -> watch::Receiver<Participation> {
        self.participation.subscribe()
    }

    /// Whether the applied state has any value that a cluster does not write by itself. That may
    /// scan all audit records.
    pub(crate) fn has_stored_data(&self) -> bool {
        let applied = self.applied();
        applied.is_some_and(|shared| shared.current().state.has_user_data())
    }

    /// Whether this node is in use. That may take the lock of the engine.
    pub(crate) fn usage(&self) -> Usage {
        // The phase is read first, because a loading node may not have its instances yet.
        let cluster = self.runtime.cluster();
        let has_stored_data = self.has_stored_data();
        let is_known = has_stored_data || self.inspect(|it| it.foreign_nodes().had_instances);

        let peers = cluster.peers.iter();
        Usage {
            has_stored_data,
            has_instances: !is_known && self.runtime.stats().size.instances > 0,
            is_loading: cluster.phase == Phase::Loading,
            peers: peers.map(|peer| peer.listed_address.clone()).collect(),
        }
    }

    /// The applied state that the registry shows, even after Raft has stopped. `None` if no state
    /// was loaded yet.
    pub(crate) fn applied(&self) -> Option<Arc<SharedAppliedState>> {
        self.applied.lock().clone()
    }

    /// The index of the last log entry that readers see, or 0 if there is none.
    pub(crate) fn applied_index(&self) -> u64 {
        let last = self.applied().and_then(|shared| shared.checkpoint().last);
        last.map_or(0, |last| last.index)
    }

    /// Waits until this node has applied the log entry `index`, so that the caller can read its own
    /// write here. Fails with `Unknown` at `deadline`, although the entry is committed. A node that
    /// is working through a backlog gets up to [`BACKLOG_TIMEOUT`] more.
    pub(crate) async fn wait_until_applied(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<(), GroupError> {
        let mut next_check = deadline;
        while let Some(applied) = self.applied() {
            let before = self.applied_index();
            let reached = timeout_at(next_check, applied.wait_applied(index)).await;
            if reached.is_ok() {
                return Ok(());
            }

            next_check += self.profile.settings.write_timeout;
            if self.applied_index() == before || next_check > deadline + BACKLOG_TIMEOUT {
                break;
            }
        }

        Err(GroupError::Unknown(
            "the change is committed, but this node has not applied it yet".into(),
        ))
    }
}
