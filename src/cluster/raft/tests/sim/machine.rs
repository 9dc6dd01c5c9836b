//! A simulated machine. Its directory, its disk and its clock survive when its process ends.
//!
//! The process runs only the parts of a server that the group needs: the core of the node, the
//! cluster port and the group itself. The directory is a real one. The store is in memory.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::{Duration, UNIX_EPOCH},
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::{
    node::{self, Input, Membership, Output},
    serving::Fence,
};
use roster_model::{ClusterVersion, NodeId, Suffrage};
use roster_platform::durable;
use roster_runtime::{Clock, DataDir, Runtime};
use roster_store::{
    Medium, Store,
    memory::{InMemory, MemoryDisk},
    state::applied::AppliedState,
};
use tempfile::TempDir;
use tokio::{sync::mpsc, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{
    requests::{self, Call},
    sockets::{Firewall, OFFSET, SimulatedCalls, connector, incoming},
};
use crate::{
    peer::{self, Peers},
    raft::{Bootstrap, Consensus, Group, RaftSettings, prepare_rejoin},
};

pub(super) const PORT: u16 = 8848;
/// The simulated time of day when a simulation starts.
pub(super) const EPOCH: Duration = Duration::from_secs(1_800_000_000);
/// Shorter than in the product, because simulated minutes take real time too.
pub(super) const NON_VOTER_TIMEOUT: Duration = Duration::from_secs(15);
/// What is added to the disk id of a machine when it gets an empty directory.
const NEXT_DISK_ID: u128 = 1_000;
/// Capacity of the queue of requests.
const WAITING: usize = 64;

/// A machine.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) seeds: Vec<CompactString>,
    pub(super) is_initial_member: bool,
    pub(super) suffrage: Suffrage,
    pub(super) disk: MemoryDisk,
    data: DataDirectory,
    pub(super) firewall: Firewall,
    pub(super) incarnations: u64,
    /// Whether the machine runs without the process of its node.
    pub(super) is_vacant: bool,
    /// The newest cluster version of its binary.
    pub(super) newest_version: ClusterVersion,
    /// How many milliseconds its clock is ahead.
    pub(super) clock_off: Arc<AtomicI64>,
    /// Where callers send their requests. None while the node does not run.
    pub(super) requests: Option<mpsc::Sender<Call>>,
    group: Weak<Group>,
    /// The fences for which a test has given a cause. Any other is a false alarm.
    pub(super) expected_fences: BTreeSet<Fence>,
    /// Whether a test has given it another history than that of the other machines.
    pub(super) has_own_history: bool,
    /// Whether its node exchanges heartbeats with the others. Only then does it finish loading, and
    /// know whether they serve.
    pub(super) runs_distro: bool,
    /// Whether its node has ever begun an evacuation.
    pub(super) has_evacuated: bool,
}

/// A copy of all that a machine has stored.
pub(super) struct DiskImage {
    data: DataDirectory,
    disk: MemoryDisk,
}

/// A directory with a fixed disk id. The product would draw a random one.
struct DataDirectory {
    dir: TempDir,
    id: u128,
}

impl DataDirectory {
    fn new(id: u128) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let data = Self { dir, id };
        data.write_id();
        data
    }

    fn raft(&self) -> PathBuf {
        DataDir::raft_in(self.dir.path())
    }

    fn write_id(&self) {
        fs::create_dir(self.raft()).expect("is new");
        durable::replace(&self.raft(), "disk", |file| {
            let line = durable::seal(&format!("roster-raft-disk 1 {}", NodeId(self.id)));
            std::io::Write::write_all(file, line.as_bytes())
        })
        .expect("is written");
    }
}

fn copy_tree(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("is readable");
        let copy = to.join(entry.file_name());
        if entry.path().is_dir() {
            fs::create_dir(&copy).expect("is new");
            copy_tree(&entry.path(), &copy);
        } else {
            fs::copy(entry.path(), copy).expect("is copied");
        }
    }
}

pub(super) fn address(name: &str) -> CompactString {
    format!("{name}:{PORT}").into()
}

/// The clock of a machine.
fn clock(machine: &Machine) -> Clock {
    let off = machine.clock_off.clone();
    // Other threads cannot ask the simulation.
    let (epoch, start) = (
        turmoil::since_epoch().expect("in the simulation"),
        tokio::time::Instant::now(),
    );
    Clock::with_wall(move || {
        let millis = (epoch + start.elapsed()).as_millis() as u64;
        UNIX_EPOCH + Duration::from_millis(millis.saturating_add_signed(off.load(Relaxed)))
    })
}

impl Machine {
    /// A machine that bootstraps a group with `seeds`.
    pub(super) fn initial_member(number: usize, seeds: Vec<CompactString>) -> Self {
        Self {
            is_initial_member: true,
            ..Self::joining(number, seeds)
        }
    }

    /// A machine that joins the group of `seeds`.
    pub(super) fn joining(number: usize, seeds: Vec<CompactString>) -> Self {
        Self {
            name: format!("n{number}"),
            seeds,
            is_initial_member: false,
            suffrage: Suffrage::Voter,
            disk: MemoryDisk::default(),
            data: DataDirectory::new(number as u128 + 1),
            firewall: Firewall::default(),
            incarnations: 0,
            is_vacant: false,
            newest_version: ClusterVersion::NEWEST,
            clock_off: Arc::default(),
            requests: None,
            group: Weak::new(),
            expected_fences: BTreeSet::new(),
            has_own_history: false,
            runs_distro: false,
            has_evacuated: false,
        }
    }

    /// Calls `inspect` with the group of the node. `None` if the node does not run.
    ///
    /// The call sees the simulated clock. Outside of the node's runtime, Tokio would measure ages
    /// with the real one, and a test would fail on a slow machine.
    pub(super) fn with_group<T>(&self, inspect: impl FnOnce(&Group) -> T) -> Option<T> {
        let group = self.group.upgrade()?;
        let _simulated_time = group.node.workers.enter();
        Some(inspect(&group))
    }

    /// Empties the disk and the directory.
    pub(super) fn wipe(&mut self) {
        self.data = DataDirectory::new(self.data.id + NEXT_DISK_ID);
        self.disk = MemoryDisk::default();
    }

    /// Copies the disk and the directory of a stopped node.
    pub(super) fn image(&self) -> DiskImage {
        let dir = tempfile::tempdir().expect("a directory");
        copy_tree(self.data.dir.path(), dir.path());
        DiskImage {
            data: DataDirectory {
                dir,
                id: self.data.id,
            },
            disk: self.disk.after_power_cut_with(usize::MAX),
        }
    }

    /// Replaces the disk and the directory of a stopped node.
    pub(super) fn restore(&mut self, image: DiskImage) {
        (self.data, self.disk) = (image.data, image.disk);
    }

    /// Does what the server does before it starts a node that has found itself rolled back.
    pub(super) fn prepare_rejoin(&mut self) {
        let data = DataDir::open(self.data.dir.path()).expect("is usable");
        let members = prepare_rejoin(&data).expect("the data is set aside");
        self.seeds = members.expect("the node has marked its directory");
        self.is_initial_member = false;

        self.data.id += NEXT_DISK_ID;
        self.data.write_id();
        self.disk = MemoryDisk::default();
    }

    /// Changes the store of a stopped node. No simulated time passes.
    pub(super) fn edit_store(&self, edit: impl AsyncFnOnce(&Store)) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(async { edit(&self.medium().open().expect("is intact")).await });
    }

    /// Gives a stopped node a snapshot, from which it loads its state at the next start.
    pub(super) fn write_snapshot(&self, AppliedState { state, meta }: AppliedState) {
        self.edit_store(async |store| {
            store
                .snapshots()
                .write(state, meta)
                .await
                .expect("is written");
        });
    }

    fn medium(&self) -> InMemory {
        InMemory {
            disk: self.disk.clone(),
            snapshots: self.dir().join("snapshots"),
        }
    }

    pub(super) fn disk_id(&self) -> u128 {
        self.data.id
    }

    fn settings(&self, seed: u64) -> RaftSettings {
        RaftSettings {
            // So few that nodes make snapshots all the time, and that a node which was away gets
            // one.
            snapshot_entries: 60,
            kept_entries: 20,
            non_voter_timeout: NON_VOTER_TIMEOUT,
            seed: Some(seed ^ (self.data.id as u64) << 32 ^ self.incarnations),
            newest_version: self.newest_version,
            ..RaftSettings::DEFAULT
        }
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.data.raft()
    }
}

fn runtime(machine: &Machine) -> Arc<Runtime> {
    let peers = machine
        .seeds
        .iter()
        .filter(|seed| **seed != address(&machine.name))
        .cloned()
        .collect();
    let membership = Membership {
        this: NodeId(machine.data.id),
        address: address(&machine.name),
        peers,
        joins: !machine.is_initial_member,
    };
    // The server would store a ceiling for its clock and raise it regularly. This one is high
    // enough for the whole run.
    let data = TempDir::new().expect("a directory");
    let data = DataDir::open(data.path()).expect("is usable");
    let runtime = Runtime::start_with(
        clock(machine),
        Default::default(),
        node::NodeSettings::DEFAULT,
        membership,
        &data,
    )
    .expect("starts");
    runtime
        .handle(Input::CeilingStored(EPOCH.as_millis() as u64 * 2))
        .expect("not rejected");
    runtime
}

fn begin(machine: &mut Machine, seed: u64) -> (Arc<Group>, Arc<Peers>) {
    machine.incarnations += 1;
    let runtime = runtime(machine);
    let members = runtime
        .cluster()
        .peers
        .iter()
        .map(|peer| peer.address.clone())
        .collect();
    let settings = peer::PeerSettings {
        members,
        offset: OFFSET,
        ..peer::PeerSettings::default()
    };
    let peers = Peers::new(runtime.clone(), &settings).expect("are dialled");
    let bootstrap = Bootstrap {
        dir: machine.dir(),
        keys: roster_store::encryption::KeyRing::default(),
        seeds: machine.seeds.clone(),
        is_initial_member: machine.is_initial_member,
        accepts_published_secret: false,
        suffrage: machine.suffrage,
    };
    let calls = Arc::new(SimulatedCalls {
        peers: peers.clone(),
        firewall: machine.firewall.clone(),
    });
    let group = Group::from_parts(
        runtime,
        peers.clone(),
        calls,
        Arc::new(machine.medium()),
        bootstrap,
        machine.settings(seed),
    );
    let group = group.expect("the directory is usable");
    machine.group = Arc::downgrade(&group);
    (group, peers)
}

/// Connects the engine to the other members, and gives it the health reports of the group.
async fn run_distro(machine: Arc<Mutex<Machine>>, group: Arc<Group>, peers: Arc<Peers>) {
    let firewall = machine.lock().firewall.clone();
    let deliver = |output| match output {
        Output::Peer { to, message } => peers.deliver(to, message),
        Output::Evacuating => machine.lock().has_evacuated = true,
        _ => {}
    };
    let report = async {
        let mut policies = group.node.runtime.policy_changes();
        loop {
            group.measure_lag();
            let report = Input::Health(group.node.runtime.health_report(group.health_report()));
            group.node.runtime.handle(report).expect("not rejected");
            let _ = timeout(Duration::from_millis(500), policies.changed()).await;
        }
    };

    tokio::join!(
        peers.clone().dial_over(connector(firewall)),
        group.node.runtime.dispatch(deliver, std::future::pending()),
        report,
    );
}

/// Runs the process of a machine until the simulation ends it.
pub(super) async fn run(machine: Arc<Mutex<Machine>>, seed: u64) -> turmoil::Result {
    if machine.lock().is_vacant {
        return std::future::pending().await;
    }

    let (group, peers) = begin(&mut machine.lock(), seed);
    let stop = CancellationToken::new();
    tokio::spawn(group.clone().run(stop.clone()));
    let serving = peer::serve_on(
        peers.clone(),
        incoming(PORT).await?,
        group.routes(),
        std::future::pending(),
    );
    tokio::spawn(async move { serving.await.expect("serves") });
    group.loaded().await;
    if machine.lock().runs_distro {
        tokio::spawn(run_distro(machine.clone(), group.clone(), peers));
    }

    let (sender, asked) = mpsc::channel(WAITING);
    machine.lock().requests = Some(sender);
    tokio::select! {
        () = requests::answer(&group, asked) => {}
        // The server ends the process of a node that was removed, for example.
        _ = group.exit() => {}
    }
    machine.lock().requests = None;
    std::future::pending().await
}
