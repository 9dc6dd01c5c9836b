//! The Raft group as the rest of the server sees it. It builds the parts, and passes each call on to
//! one of them.

use std::{io, sync::Arc, thread, time::Duration};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft_rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use roster_engine::{node::Reply, serving::Access, state_machine::State};
use roster_model::{AuditedRequest, ClusterVersion, Command, HealthReport, Proposal};
use roster_runtime::{Runtime, random_bits, release_memory};
use roster_store::{Medium, OnDisk};
use roster_wire::proto::raft::{self as proto, change_request::Change};
use tokio::{
    runtime::Builder,
    sync::oneshot,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    peer::{PeerDialer, Peers},
    raft::{
        backups::backup::{Backup, stream_state},
        consensus::{Consensus, MemberChange},
        directory::{
            identity::{IdentityFile, MemberIdentityError},
            key_usage::KeyUsage,
        },
        driver::{Driver, Tools},
        error::{GroupError, NotRunning},
        members::{Members, enrollment::Enrollment},
        monitoring::{disk_scan::DiskScanner, health, metrics, status::Status},
        node::{LocalNode, Participation},
        replica::ReadReplica,
        requests::{propose::Proposer, reads::Reads, route::Router},
        settings::{Bootstrap, Jitter, Profile, RaftSettings},
        supervisor::{Event, GroupExit},
    },
};

/// How long the start of the server waits until the stored data is read.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the start of the server then waits until a node that is the only voter has caught up.
/// A new node must first bootstrap its group, which takes a few syncs of the disk.
const ALONE_TIMEOUT: Duration = Duration::from_secs(15);

/// The Raft group, seen from this node.
pub struct Group {
    pub(crate) node: Arc<LocalNode>,
    pub(crate) router: Arc<Router>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) members: Arc<Members>,
    pub(crate) enrollment: Arc<Enrollment>,
    pub(crate) replica: Arc<ReadReplica>,
    scanner: Arc<DiskScanner>,
    medium: Arc<dyn Medium>,
    /// Held while a backup is written.
    backing_up: Arc<tokio::sync::Mutex<()>>,
}

impl Group {
    /// Creates the group without starting raft. The node waits for its persistent data from now on.
    /// Fails if `roster backup restore` or `recover` was interrupted in the directory. Must be
    /// called within the async runtime of the server.
    pub fn new(
        runtime: Arc<Runtime>,
        peers: Arc<Peers>,
        bootstrap: Bootstrap,
        settings: RaftSettings,
    ) -> Result<Arc<Self>, MemberIdentityError> {
        IdentityFile::new(&bootstrap.dir).check_finished()?;
        let calls = peers.clone();
        let medium = OnDisk {
            dir: bootstrap.dir.join("store"),
            keys: bootstrap.keys.clone(),
        };
        Self::from_parts(runtime, peers, calls, Arc::new(medium), bootstrap, settings)
    }

    /// Like [`Group::new`], but with another network (`calls`) and another disk (`medium`), for the
    /// simulation.
    pub(crate) fn from_parts(
        runtime: Arc<Runtime>,
        peers: Arc<Peers>,
        calls: Arc<dyn PeerDialer>,
        medium: Arc<dyn Medium>,
        bootstrap: Bootstrap,
        settings: RaftSettings,
    ) -> Result<Arc<Self>, MemberIdentityError> {
        let disk_id = IdentityFile::new(&bootstrap.dir).disk_id()?;
        let run_id = match settings.seed {
            Some(seed) => seed.into(),
            None => random_bits().map_err(|error| MemberIdentityError::Io {
                path: bootstrap.dir.clone(),
                cause: io::Error::other(error),
            })?,
        };

        let profile = Profile {
            address: runtime.cluster().address.clone(),
            disk_id,
            bootstrap,
            settings,
        };
        let jitter = Jitter::new(!run_id as u64);
        let node = Arc::new(LocalNode::new(profile, runtime, peers, calls, jitter));

        let router = Arc::new(Router::new(node.clone()));
        let proposer = Arc::new(Proposer::new(node.clone(), router.clone(), run_id));
        let reads = Arc::new(Reads::new(node.clone(), router.clone()));
        let members = Members::new(
            node.clone(),
            router.clone(),
            proposer.clone(),
            reads.clone(),
        );
        let members = Arc::new(members);
        let replica =
            ReadReplica::new(node.clone(), router.clone(), reads.clone(), members.clone());

        Ok(Arc::new(Self {
            enrollment: Arc::new(Enrollment::new(node.clone())),
            scanner: Arc::new(DiskScanner::new(node.clone())),
            node,
            router,
            proposer,
            reads,
            members,
            replica: Arc::new(replica),
            medium,
            backing_up: Arc::default(),
        }))
    }

    /// Starts a thread that runs raft until `stop` is cancelled. The future ends with the thread,
    /// and panics if the thread does.
    pub fn spawn(self: &Arc<Self>, stop: CancellationToken) -> io::Result<BoxFuture<'static, ()>> {
        let group = self.clone();
        let (sender, ended) = oneshot::channel();
        thread::Builder::new().name("raft".into()).spawn(move || {
            let runtime = Builder::new_current_thread()
                .on_thread_park(release_memory)
                .enable_all()
                .build();
            let result = runtime.map(|runtime| runtime.block_on(group.run(stop)));
            // The server may be gone.
            let _ = sender.send(result);
        })?;
        Ok(Box::pin(async {
            ended
                .await
                .expect("the thread of raft must not panic")
                .expect("raft needs an async runtime");
        }))
    }

    /// Runs Raft on the current async runtime until `stop` is cancelled. May be called once.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        // Nodes with the same seed would start elections at the same moments.
        let Profile {
            settings, disk_id, ..
        } = &*self.node.profile;
        let seed = settings
            .seed
            .unwrap_or(disk_id.0 as u64 ^ self.node.runtime.time());

        let tools = Tools {
            node: self.node.clone(),
            medium: self.medium.clone(),
            reads: self.reads.clone(),
            members: self.members.clone(),
            enrollment: self.enrollment.clone(),
            replica: self.replica.clone(),
            scanner: self.scanner.clone(),
        };
        DeterministicRng::<TokioRuntime>::scope(seed, Driver::new(tools, stop).run()).await;
    }

    /// Waits until the node has its stored state and members, or it is clear that there are none.
    /// Gives up with a warning after a minute. A node that is the only voter also waits briefly
    /// until it has caught up.
    pub fn loaded(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.wait_until_loaded())
    }

    /// The body of [`Self::loaded`], which boxes it so that only this crate compiles it.
    async fn wait_until_loaded(&self) {
        let mut part = self.node.watch_participation();
        let is_loaded = |part: &Participation| !matches!(part, Err(NotRunning::Starting));
        // Only `is_err` is kept: the value itself would lock the part.
        if timeout(LOAD_TIMEOUT, part.wait_for(is_loaded))
            .await
            .is_err()
        {
            tracing::warn!(
                "reading the stored persistent instances takes long; the server starts without \
                 them"
            );
        }

        if self.is_alone() {
            // This node does not wait for others, so it has caught up in a moment.
            let has_caught_up = async {
                let runtime = &self.node.runtime;
                runtime
                    .wait_for_policy(|policy| policy.persistent != Access::Wait)
                    .await;
                // The first writes of a new cluster get the newest rules too.
                if let Ok(running) = self.node.running() {
                    running.shared.version_after(ClusterVersion::FIRST).await;
                }
            };
            let _ = timeout(ALONE_TIMEOUT, has_caught_up).await;
        }
    }

    /// Whether this node is the only voter, or is about to bootstrap a group alone.
    fn is_alone(&self) -> bool {
        if let Ok(running) = self.node.running() {
            let members = running.shared.current().meta.last_membership;
            if members.voter_ids().next().is_some() {
                return members.voter_ids().eq([running.identity.id]);
            }
        }
        let profile = &self.node.profile;
        *profile.initial_members() == [&profile.address]
    }

    /// Whether the group removed this node.
    pub fn is_removed(&self) -> bool {
        matches!(self.node.running(), Err(NotRunning::Removed))
    }

    /// Returns when the process of this node must end, with the reason.
    pub async fn exit(&self) -> GroupExit {
        self.node.exit.wait().await.clone()
    }

    /// If this node leads and another member is up, tries for up to 2 s to transfer the leadership.
    /// A failure is only logged. Call it before the node stops, so that the group need not wait for
    /// an election.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        // With the box, only this crate compiles openraft.
        Box::pin(self.members.hand_over())
    }

    /// Scans the data directory every few seconds. Never completes.
    pub async fn scan_disk_regularly(&self) {
        self.scanner.scan_regularly().await;
    }
}

#[tonic::async_trait]
impl Consensus for Group {
    async fn propose(&self, command: Command) -> Result<Reply, GroupError> {
        let began = Instant::now();
        let kind = command.change.kind();
        // The metrics alert on failed writes, and nobody waits for an expiry.
        let is_counted = !matches!(command.change, Proposal::Forget(_));

        let result = self.proposer.check_and_propose(command).await;
        if let Err(error) = &result {
            // The text of a rejection may quote the proposal.
            tracing::debug!(kind, status = %error.status(), "answering a proposal with an error");
        }
        if is_counted {
            metrics::proposed(self.node.runtime.meter(), &result, began.elapsed());
        }
        result
    }

    fn status(&self) -> Status {
        Status::of(&self.node, self.scanner.problems())
    }

    fn state(&self) -> Result<State, GroupError> {
        if !self.router.is_read_replica() {
            self.node.running()?;
        }
        let applied = self.node.applied().ok_or_else(|| self.router.not_ready())?;
        Ok(applied.current().state)
    }

    async fn change_members(
        &self,
        change: MemberChange,
        request: Option<AuditedRequest>,
    ) -> Result<u64, GroupError> {
        let change = match change {
            MemberChange::Join(address) => Change::Join(proto::Join { address }),
            MemberChange::Remove(address) => Change::Leave(proto::Leave { address }),
            MemberChange::SetSuffrage(address, suffrage) => {
                Change::SetSuffrage(proto::SetSuffrage {
                    address,
                    non_voter: suffrage.is_non_voter(),
                })
            }
            MemberChange::FinishUpgrade => Change::FinishUpgrade(proto::FinishUpgrade {}),
            MemberChange::Transfer(address) => Change::Transfer(proto::TransferTo {
                address: address.unwrap_or_default(),
            }),
        };
        self.members.change(change, request).await
    }

    async fn snapshot(&self) -> Result<(), GroupError> {
        let running = self.node.running()?;
        running
            .raft
            .trigger()
            .snapshot()
            .await
            .map_err(|fatal| GroupError::Unavailable(fatal.to_string()))
    }

    async fn backup(&self) -> Result<Backup, GroupError> {
        // Only one at a time, because each takes a thread and keeps an old state in memory.
        let lock = self
            .backing_up
            .clone()
            .try_lock_owned()
            .map_err(|_| GroupError::Busy)?;

        // Without a leader the backup is made all the same, because it may be the last copy.
        let confirmed = self.reads.confirm_current().await;
        let Some(applied) = self.node.applied().map(|shared| shared.current()) else {
            return Err(self.router.not_ready());
        };
        if applied.meta.last_log_id.is_none() {
            return Err(self.router.not_ready());
        }

        let problems = &self.node.standing().problems;
        let warning = match problems.iter().find(|problem| problem.stops_serving()) {
            Some(problem) => Some(problem.to_string()),
            None => confirmed.err().map(|why| why.to_string()),
        };

        Ok(Backup {
            chunks: stream_state(applied, self.node.profile.bootstrap.keys.clone(), lock),
            warning,
        })
    }

    fn key_usage(&self) -> KeyUsage {
        self.scanner.key_usage()
    }

    fn health_report(&self) -> HealthReport {
        let route = self.router.replica_route.borrow().clone();
        health::report(&self.node, &self.status(), route)
    }

    fn measure_lag(&self) {
        let members = self.node.runtime.members();
        let newest = members
            .iter()
            .filter_map(|member| member.health.as_ref())
            .filter(|report| report.has_leader() && !report.is_untrusted)
            .map(|report| report.applied)
            .max()
            .unwrap_or_default();

        self.node.observe(Event::Progress {
            at: self.node.runtime.clock().tick(),
            applied: self.node.applied_index(),
            newest,
        });
    }

    fn voter_sets(&self) -> Vec<Vec<CompactString>> {
        health::voter_sets(&self.node)
    }

    fn has_leader(&self) -> bool {
        self.router.is_read_replica() || self.node.running().is_ok_and(|running| running.is_led())
    }

    fn is_alone_and_current(&self) -> bool {
        self.node.running().is_ok_and(|running| {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            // A leader applies the entries of earlier terms before the first one of its own.
            let applied_term = metrics.last_applied.as_ref().map(|id| id.leader_id.term);
            metrics.state.is_leader()
                && applied_term == Some(metrics.current_term)
                && metrics.membership_config.nodes().count() == 1
        })
    }

    async fn catch_up(&self) -> Result<(), GroupError> {
        self.reads
            .confirm_current()
            .await
            .map_err(|failed| self.router.unavailable(&failed.to_string()))
    }
}
