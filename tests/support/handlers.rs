//! A node without sockets. Tests call its HTTP handlers directly.

use std::sync::Arc;

use parking_lot::Mutex;
use roster_api::{
    http::{Api, Process, Router},
    router::{http_router, http_routes},
};
use roster_auth::{Authorizer, audit::AuditTrail};
use roster_bridge::Bridges;
use roster_cluster::{
    peer::{PeerSettings, Peers},
    raft::{Consensus, GroupError},
};
use roster_engine::{
    node::{Input, Membership, Reply},
    state_machine::State,
};
use roster_model::{Command, NodeId, ProposalId};
use roster_ops::{Ops, watch::Watches};
use roster_runtime::{DataDir, Runtime, connection::Connections, metrics::Metrics};
use roster_settings::RawSettings;
use tempfile::TempDir;

/// The handlers of a node, and what must live as long as they do.
pub struct Handlers {
    /// All routes of the main port.
    pub router: Router,
    /// The state that the routes share.
    pub api: Arc<Api>,
    /// The operations behind the routes.
    pub ops: Arc<Ops>,
    _data: TempDir,
}

impl Handlers {
    /// Starts a node with default settings. `group` creates its Raft group.
    pub fn start(group: impl FnOnce(&Arc<Runtime>) -> Arc<dyn Consensus>) -> (Self, Arc<Runtime>) {
        let data = tempfile::tempdir().expect("a directory");
        let raw = RawSettings {
            data: Some(data.path().join("node")),
            ..RawSettings::default()
        };
        let settings = raw.load(None).expect("valid settings");
        let directory = DataDir::open(&settings.data).expect("a new directory");
        let membership = Membership::alone(NodeId(1), "127.0.0.1:8848");
        let runtime = Runtime::start(settings.node, membership, &directory).expect("a node");

        let group = group(&runtime);
        let audit = AuditTrail::start(&settings.data, runtime.meter()).expect("a thread");
        let authorizer = Authorizer::new(settings.auth, runtime.clone(), group.clone(), audit)
            .expect("random numbers");
        let metrics = Metrics::new(runtime.meter());
        let authorizer = Arc::new(authorizer);
        let connections = Connections::new(runtime.clone(), metrics.clone(), settings.connection);
        let peers = Peers::new(runtime.clone(), &PeerSettings::default()).expect("no members");
        let watches = Watches::new(connections.clone(), authorizer.clone());
        let bridges = Bridges::new(connections.clone(), group.clone());
        let ops = Ops::new(
            connections,
            metrics,
            peers,
            group,
            authorizer,
            bridges,
            None,
            roster_runtime::probe::ProbeTargets::Loopback,
        );

        let process = Process {
            stopping: Default::default(),
            log: None,
            recorder: None,
        };
        let routes = http_routes(roster_native_api::ROUTES);
        let api = Api::new(ops.clone(), watches, routes, process, settings.http);
        let router = http_router(&api).build();
        (
            Self {
                router,
                api,
                ops,
                _data: data,
            },
            runtime,
        )
    }
}

/// A Raft group of one node, without a log and a disk. It accepts each valid proposal at once.
pub struct InstantConsensus {
    runtime: Arc<Runtime>,
    machine: Mutex<(State, u64)>,
}

impl InstantConsensus {
    /// Creates a group with an empty state, which passes its changes to `runtime`.
    pub fn new(runtime: Arc<Runtime>) -> Arc<Self> {
        Arc::new(Self {
            runtime,
            machine: Mutex::default(),
        })
    }
}

#[tonic::async_trait]
impl Consensus for InstantConsensus {
    async fn propose(&self, command: Command) -> Result<Reply, GroupError> {
        let Reply::Validated(Some(command)) =
            self.runtime.handle(Input::Validate(Box::new(command)))?
        else {
            return Ok(Reply::Done);
        };
        let applied = {
            let (state, number) = &mut *self.machine.lock();
            *number += 1;
            let id = ProposalId {
                origin: 1,
                number: *number,
                oldest: *number,
            };
            state.apply(&id, *command)
        };
        self.runtime.handle(Input::Committed(applied.changes))?;
        Ok(Reply::of(applied.outcome)?)
    }

    async fn catch_up(&self) -> Result<(), GroupError> {
        Ok(())
    }

    fn state(&self) -> Result<State, GroupError> {
        Ok(self.machine.lock().0.clone())
    }
}
