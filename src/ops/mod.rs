//! What operators ask, independent of any protocol. Start at [`Ops`], which has a method for each operation.
//!
//! - `drain.rs` takes an instance out of traffic, and waits until no client uses it.
//! - `doctor/` finds what is wrong with the cluster and its clients.
//! - `explain/` tells what happened to instances, from the events in `recorder/`.
//! - `losses/` finds services that lost instances, `dependencies.rs` who calls whom, and `trend/` has numbers over time.
//! - `search/`, `name_patterns.rs`, `clients.rs` and `subscribers.rs` find services and their clients. `watch.rs` streams changes.
//! - `configs/` has searches, history, imports and listeners of configs.
//! - `origins.rs` starts, shows and ends migrations and links.
//! - `reads.rs` reads the registry for all of them and for the HTTP handlers. Each read takes an authorization proof.
//!
//! One node answers for the whole cluster: `scatter_gather.rs` asks the other nodes, and `operator_service.rs` answers there.

pub(crate) mod audit;
pub(crate) mod clients;
pub(crate) mod configs;
pub(crate) mod connections;
pub(crate) mod dependencies;
pub(crate) mod doctor;
pub(crate) mod drain;
pub mod explain;
pub(crate) mod losses;
pub(crate) mod name_patterns;
pub(crate) mod namespaces;
mod operator_service;
pub(crate) mod origins;
pub(crate) mod reads;
pub(crate) mod recorder;
mod scatter_gather;
pub mod search;
pub(crate) mod subscribers;
pub(crate) mod trend;
pub mod watch;

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use compact_str::CompactString;
pub(crate) use operator_service::operator_service;
use thiserror::Error;

use crate::{
    auth::{AuthError, Authorizer},
    bridge::Bridges,
    cluster::{peer::Peers, raft::Consensus},
    engine::{membership::Cluster, node::NodeError},
    model::Millis,
    ops::{recorder::FlightRecorder, search::SearchCache, trend::LoadSamples},
    runtime::{FairQueue, connection::Connections, metrics::Metrics},
};

/// The parts of a running node that operations use.
pub struct Ops {
    pub(crate) connections: Arc<Connections>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) group: Arc<dyn Consensus>,
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) bridges: Arc<Bridges>,
    /// `None` if the flight recorder is off.
    recorder: Option<Arc<FlightRecorder>>,
    search: SearchCache,
    load: LoadSamples,
    /// Allows one scan of all events or all clients at a time.
    scans: FairQueue,
    /// Allows one search, export or syntax check of configs at a time.
    config_work: FairQueue,
}

/// A time in milliseconds since 1970 as text in UTC. The script of the console shows it in the time zone of the browser.
pub(crate) fn moment(at: Millis) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(at)).to_string()
}

/// Why an operation failed.
#[derive(Debug, Error)]
pub(crate) enum OpsError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Auth(#[from] AuthError),
    #[error("the flight recorder of this node is off; turn it on with the setting recorder_bytes")]
    RecorderOff,
    #[error("cannot read {0}: {1}")]
    Read(&'static str, std::io::Error),
    /// Its thread panicked.
    #[error("the search failed; see the log of this node")]
    Search,
}

/// A result that is merged from all nodes that responded.
pub(crate) struct Gathered<T> {
    /// The entries, each with the main address of its node.
    pub(crate) entries: Vec<(CompactString, T)>,
    /// Nodes that are not down and did not respond.
    pub(crate) silent: Vec<CompactString>,
    pub(crate) down: Vec<CompactString>,
}

impl Ops {
    pub(crate) fn new(
        connections: Arc<Connections>,
        metrics: Arc<Metrics>,
        peers: Arc<Peers>,
        group: Arc<dyn Consensus>,
        authorizer: Arc<Authorizer>,
        recorder: Option<Arc<FlightRecorder>>,
    ) -> Arc<Self> {
        let (search, load, scans, config_work) = Default::default();
        let bridges = Bridges::new(connections.clone(), group.clone());
        Arc::new(Self {
            bridges,
            connections,
            metrics,
            peers,
            group,
            authorizer,
            recorder,
            search,
            load,
            scans,
            config_work,
        })
    }

    /// The members of the cluster.
    pub(crate) fn cluster(&self) -> Arc<Cluster> {
        self.connections.runtime().cluster()
    }
}
