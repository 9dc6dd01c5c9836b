//! What operators ask, independent of any protocol. Start at [`Ops`], which has a method for each
//! operation. Those for drains, configs and losses have their own types: see [`Ops::drains`],
//! [`Ops::configs`] and [`Ops::losses`].
//!
//! Follow one request: an operator wants to know which subscribers of `orders` have its newest
//! list. The HTTP handler checks the operator's permission and calls [`Ops::push_status`] with the
//! proof. A node knows only the clients that are connected to it, so the method reads the local
//! subscribers and sends the same question to all other nodes that are not down. Each of them
//! answers with `local_push_status`. The method merges the answers into a [`Gathered`], which also
//! names the nodes that did not respond, so the operator can tell that a result is incomplete. The
//! handler turns the result into JSON or HTML.
//!
//! - `drain.rs` takes instances out of traffic, and waits until no client uses them. `hosts.rs`
//!   finds those of a host, and `disabled.rs` lists all that are out.
//! - `connections.rs` rebalances the connections of clients.
//! - `health/` computes the state of each node and the verdict for the cluster.
//! - `doctor/` finds what is wrong with the cluster and its clients.
//! - `explain.rs` tells what happened to instances, from the events in `recorder/`.
//! - `losses/` finds services that lost instances, `dependencies.rs` who calls whom, and `trend/`
//!   has numbers over time. `named_metrics.rs` shows losses and namespaces to Prometheus.
//! - `search/`, `name_patterns.rs`, `clients.rs` and `subscribers.rs` find services and their
//!   clients. `watch.rs` streams changes.
//! - `configs/` has searches, history, imports and listeners of configs.
//! - `ai/` is the MCP registry and the A2A registry, on top of configs and services.
//! - `plan/` tells what changes would do, and to whom.
//! - `user_clients.rs` finds clients by their logins, for plans and for rotations of passwords.
//! - `origins/` starts, shows and ends migrations and links. `restore.rs` restores a namespace from
//!   a backup.
//! - `expiry.rs` removes overrides, settings and maintenance that have ended.
//! - `names/` tells whether a name exists, and which one may have been meant.
//! - `reads.rs` reads the registry for all of them and for the HTTP handlers. Each read takes an
//!   authorization proof.
//!
//! One node answers for the whole cluster: `scatter_gather.rs` asks the other nodes through
//! `operator_client.rs`, and `operator_service.rs` answers there.

pub mod ai;
pub mod audit;
mod blocking;
pub mod clients;
pub mod configs;
pub mod connections;
pub mod dependencies;
pub mod disabled;
pub mod doctor;
pub mod drain;
pub mod endpoints;
pub mod expiry;
pub mod explain;
pub mod health;
mod hosts;
mod identities;
mod limit_usage;
pub mod losses;
pub mod name_patterns;
mod named_metrics;
pub mod names;
mod namespaces;
mod not_checked;
mod operator_client;
mod operator_service;
pub mod origins;
pub mod plan;
pub mod reads;
pub mod recorder;
pub mod restore;
mod scatter_gather;
pub mod search;
pub mod subscribers;
pub mod trend;
mod user_clients;
pub mod watch;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use compact_str::CompactString;
pub use operator_service::add_operator_service;
use parking_lot::Mutex;
use roster_auth::{AuthError, Authorizer, ExamplePasswordCheck};
use roster_bridge::Bridges;
use roster_cluster::{peer::Peers, raft::Consensus};
use roster_engine::{membership::Cluster, node::NodeError};
use roster_runtime::{
    FairQueue, KeyedLock, QuotaKey, ReadLimit, connection::Connections, metrics::Metrics,
    probe::ProbeTargets,
};
use roster_store::encryption::KeyId;
use thiserror::Error;

use crate::{
    configs::syntax::SyntaxCache, health::StarvationDetector, losses::LossSeries,
    recorder::FlightRecorder, search::SearchCache, trend::LoadSamples,
};

roster_model::catalog!("ops");

/// Reads the key file of the node again, and fails if that lacks this key. Blocks on the disk.
type KeyFileCheck = dyn Fn(KeyId) -> io::Result<()> + Send + Sync;

/// The parts of a running node that operations use.
pub struct Ops {
    /// The client connections of this node, and its runtime.
    pub connections: Arc<Connections>,
    /// The Prometheus metrics of this node.
    pub metrics: Arc<Metrics>,
    /// The transport to the other nodes.
    pub peers: Arc<Peers>,
    /// The Raft group, for persistent writes and strong reads.
    pub group: Arc<dyn Consensus>,
    /// Authenticates callers and checks their permissions.
    pub authorizer: Arc<Authorizer>,
    /// The bridges to other registries.
    pub bridges: Arc<Bridges>,
    /// Why renewed certificate files are not used, by who checks the certificate: `clients` or
    /// `nodes`.
    pub rejected_certificates: Mutex<BTreeMap<&'static str, String>>,
    /// Whether anybody can join the cluster with a secret from the documentation.
    pub accepts_published_secret: AtomicBool,
    /// Set if other machines can connect, so that the password of the guides is a risk.
    pub example_password: OnceLock<ExamplePasswordCheck>,
    /// Not set if the node has no settings that it could read again.
    key_file_check: OnceLock<Arc<KeyFileCheck>>,
    key_file_reads: ReadLimit,
    /// `None` if the flight recorder is off.
    recorder: Option<Arc<FlightRecorder>>,
    probe_targets: ProbeTargets,
    search: SearchCache,
    syntax_cache: Arc<Mutex<SyntaxCache>>,
    load: LoadSamples,
    /// The losses for the metrics, as of the last sample.
    sampled_losses: Mutex<Arc<LossSeries>>,
    /// Whether the process of this node runs too rarely.
    starvation: Mutex<StarvationDetector>,
    /// Allows one scan of all events or all clients at a time.
    scan_queue: FairQueue,
    /// Allows one search, export, diff or merge of configs at a time.
    config_work: FairQueue,
    /// Allows one check of a write at a time.
    write_checks: FairQueue,
    /// Allows each quota key one plan at a time, because a plan copies the data that it touches.
    pub planning: KeyedLock<QuotaKey>,
    /// Allows one search for similar names at a time.
    name_queue: FairQueue,
}

/// Why an operation failed.
#[derive(Debug, Error)]
pub enum OpsError {
    /// The engine rejected the operation.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The caller is not authenticated, or lacks a permission.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The operation needs the flight recorder, which is switched off.
    #[error(
        "the flight recorder is disabled on this node; enable it with the setting \
         max_recorder_bytes"
    )]
    RecorderOff,
    /// What could not be read from the disk, and why.
    #[error("cannot read {0}: {1}")]
    Read(&'static str, io::Error),
    /// The blocking task that did the work panicked.
    #[error("the search failed; see the log of this node")]
    Search,
}

/// A result that is merged from all nodes that responded.
pub struct Gathered<T> {
    /// The entries, each with the main address of its node.
    pub entries: Vec<(CompactString, T)>,
    /// Nodes that are not down and did not respond.
    pub silent: Vec<CompactString>,
    /// The main addresses of the nodes that are down.
    pub down: Vec<CompactString>,
}

/// The nodes whose part is missing in a result for the whole cluster.
#[derive(Clone, Debug, Default)]
pub struct MissingNodes {
    /// Nodes that are not down and did not respond.
    pub silent: Vec<CompactString>,
    /// The main addresses of the nodes that are down.
    pub down: Vec<CompactString>,
}

impl<T> Gathered<T> {
    /// Separates the entries, without the addresses of their nodes, from the missing nodes.
    fn split(self) -> (Vec<T>, MissingNodes) {
        let Self {
            entries,
            silent,
            down,
        } = self;
        let entries = entries.into_iter().map(|(_, entry)| entry).collect();
        (entries, MissingNodes { silent, down })
    }
}

impl Ops {
    /// Creates the operations of a node. `recorder` is `None` if the flight recorder is switched
    /// off.
    #[expect(clippy::too_many_arguments, reason = "each is a part of the node")]
    pub fn new(
        connections: Arc<Connections>,
        metrics: Arc<Metrics>,
        peers: Arc<Peers>,
        group: Arc<dyn Consensus>,
        authorizer: Arc<Authorizer>,
        bridges: Arc<Bridges>,
        recorder: Option<Arc<FlightRecorder>>,
        probe_targets: ProbeTargets,
    ) -> Arc<Self> {
        Arc::new(Self {
            bridges,
            connections,
            metrics,
            peers,
            group,
            authorizer,
            rejected_certificates: Mutex::default(),
            accepts_published_secret: AtomicBool::default(),
            example_password: OnceLock::new(),
            key_file_check: OnceLock::new(),
            key_file_reads: ReadLimit::default(),
            recorder,
            probe_targets,
            search: SearchCache::default(),
            syntax_cache: Arc::default(),
            load: LoadSamples::default(),
            sampled_losses: Mutex::default(),
            starvation: Mutex::default(),
            scan_queue: FairQueue::default(),
            config_work: FairQueue::default(),
            write_checks: FairQueue::default(),
            planning: KeyedLock::default(),
            name_queue: FairQueue::default(),
        })
    }

    /// Lets the report of this node say whether it could start again with its key file. `check`
    /// reads that file, and fails if it lacks the given key. Only the first call counts.
    pub fn set_key_file_check(
        &self,
        check: impl Fn(KeyId) -> io::Result<()> + Send + Sync + 'static,
    ) {
        self.key_file_check.get_or_init(|| Arc::new(check));
    }

    /// This node's current view of the cluster: its own address and phase, and the other members
    /// with their states.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.connections.runtime().cluster()
    }
}
