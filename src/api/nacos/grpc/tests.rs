//! The responses without a Raft quorum, and when a read may be stale.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use roster_auth::{AuthMode, Authorizer, audit::AuditTrail};
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    node::{Input, Membership, NodeSettings, Reply},
    serving::{DataState, Fence},
};
use roster_engine_test_support::{data_state, fenced};
use roster_model::{Command, CommittedChange, CommittedValue, Instance, NodeId, ServiceKey};
use roster_runtime::{
    DataDir, Runtime,
    connection::{ConnectionSettings, Connections, Limits, Liveness, TransportGuard},
    metrics::Metrics,
};
use roster_wire::{Compression, Setup, envelope::payload};
use serde_json::{Value, json};

use crate::nacos::grpc::request::UnaryService;

/// A Raft group without a quorum.
struct PartitionedGroup {
    failure: GroupError,
    caught_up: Mutex<u32>,
}

#[tonic::async_trait]
impl Consensus for PartitionedGroup {
    async fn propose(&self, _: Command) -> Result<Reply, GroupError> {
        Err(self.failure.clone())
    }

    async fn catch_up(&self) -> Result<(), GroupError> {
        *self.caught_up.lock() += 1;
        Err(self.failure.clone())
    }
}

/// A client that is set up, of a node in such a group.
struct TestClient {
    unary: UnaryService,
    connections: Arc<Connections>,
    group: Arc<PartitionedGroup>,
    transport: TransportGuard,
    _data: tempfile::TempDir,
}

impl TestClient {
    fn of(failure: GroupError) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(directory.path()).expect("usable");
        let membership = Membership::alone(NodeId(1), "n1:8848");
        let runtime = Runtime::start(NodeSettings::DEFAULT, membership, &data).expect("starts");
        let settings = ConnectionSettings {
            liveness: Liveness {
                scan: 3_000,
                idle: 20_000,
                detection_timeout: 5_000,
                provider_suspect_timeout: None,
            },
            limits: Limits::default(),
            setup_hold: Duration::ZERO,
            setup_deadline: Duration::from_secs(10),
            push_budget: 1 << 20,
            connection_budget: 1 << 20,
            node_budget: 1 << 20,
            sockets: 8,
            metadata: 1 << 10,
        };
        let metrics = Metrics::new(runtime.meter());
        let connections = Connections::new(runtime, metrics.clone(), settings);
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let transport = connections.accept(address, address).expect("room");
        let connection = transport.connection();
        let outbound = connections.outbound(connection, Compression::None);
        let setup = Setup {
            client_version: "test".into(),
            labels: Default::default(),
            negotiates: false,
        };
        connections
            .register(connection, &setup, "", &outbound)
            .expect("set up");
        let group = Arc::new(PartitionedGroup {
            failure,
            caught_up: Mutex::default(),
        });
        let (runtime, own) = (connections.runtime().clone(), group.clone());
        let audit = AuditTrail::start(directory.path(), runtime.meter()).expect("a thread");
        let authorizer =
            Authorizer::new(AuthMode::Off, runtime, own, audit).expect("random numbers");
        let unary = UnaryService {
            connections: connections.clone(),
            metrics,
            group: group.clone(),
            authorizer: Arc::new(authorizer),
        };
        Self {
            unary,
            connections,
            group,
            transport,
            _data: directory,
        }
    }

    /// The class of an answer, its error code and its message.
    async fn ask(&self, kind: &str, body: &Value, consistency: &str) -> (String, i64, String) {
        let mut asked = payload(kind, body.to_string());
        let headers = &mut asked.metadata.as_mut().expect("metadata").headers;
        headers.insert("consistency".to_owned(), consistency.to_owned());
        headers.insert("app".to_owned(), "shop".to_owned());
        let answer = self
            .unary
            .request(
                &asked,
                self.transport.connection(),
                Compression::None,
                Ok(Default::default()),
            )
            .await
            .expect("an answer");
        let body: Value = serde_json::from_slice(&answer.body.concat()).expect("JSON");
        let message = body["message"].as_str().unwrap_or_default().to_owned();
        (
            answer.kind.to_owned(),
            body["errorCode"].as_i64().expect("a code"),
            message,
        )
    }
}

fn named(service: &str) -> Value {
    json!({"namespace": "public", "groupName": "DEFAULT_GROUP", "serviceName": service})
}

#[tokio::test]
async fn what_is_not_agreed_on_is_rejected_with_the_reason_in_the_class_of_the_request() {
    let mut body = named("store");
    body["type"] = "registerInstance".into();
    body["instance"] = json!({"ip": "10.0.0.1", "port": 1});
    for failure in [
        GroupError::Unavailable("no leader".to_owned()),
        GroupError::Unknown("time is up".to_owned()),
        GroupError::Busy,
    ] {
        let client = TestClient::of(failure.clone());
        let rejected = ("InstanceResponse".to_owned(), 500, failure.to_string());
        assert_eq!(
            client.ask("PersistentInstanceRequest", &body, "").await,
            rejected
        );
        // Ephemeral instances need no quorum.
        assert_eq!(client.ask("InstanceRequest", &body, "").await.1, 0);
    }
}

#[tokio::test]
async fn a_client_may_name_its_application_when_it_subscribes() {
    let client = TestClient::of(GroupError::Busy);
    let mut body = named("store");
    body["subscribe"] = true.into();
    assert_eq!(client.ask("SubscribeServiceRequest", &body, "").await.1, 0);
    let service = ServiceKey::new("", "", "store").expect("legal");
    let found = client
        .connections
        .runtime()
        .reader()
        .service(&service)
        .expect("serves")
        .expect("exists")
        .1;
    let [subscription] = &found.subscriptions()[..] else {
        panic!("one subscriber")
    };
    assert_eq!(
        (
            &*subscription.attributes().app,
            &*subscription.attributes().agent
        ),
        ("shop", "test")
    );
}

#[tokio::test]
async fn only_a_reader_that_asks_for_it_waits_for_the_others() {
    let failure = GroupError::Unavailable("no leader".to_owned());
    let client = TestClient::of(failure.clone());
    let mut body = named("store");
    body["subscribe"] = true.into();
    for (kind, response) in [
        ("ServiceQueryRequest", "QueryServiceResponse"),
        ("SubscribeServiceRequest", "SubscribeServiceResponse"),
    ] {
        assert_eq!(client.ask(kind, &body, "").await.1, 0);
        assert_eq!(
            client.ask(kind, &body, "strong").await,
            (response.to_owned(), 500, failure.to_string())
        );
    }
    body["subscribe"] = false.into();
    assert_eq!(
        client
            .ask("SubscribeServiceRequest", &body, "strong")
            .await
            .1,
        0,
        "whoever leaves need not wait"
    );
    assert_eq!(*client.group.caught_up.lock(), 2);
}

/// All that a client reads: nothing of it is said not to be there while committed changes may be
/// missing.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_catching_up_rejects_as_one_that_starts() {
    let client = TestClient::of(GroupError::Busy);
    let runtime = client.connections.runtime();
    let service = ServiceKey::new("", "", "store").expect("legal");
    let instance = Box::new(Instance {
        ip: "10.0.0.1".into(),
        port: 1,
        ..Instance::default()
    });
    runtime
        .handle(Input::Committed(vec![CommittedChange::Put(
            CommittedValue::Instance { service, instance },
        )]))
        .expect("never rejected");
    let mut own = named("own");
    own["type"] = "registerInstance".into();
    own["instance"] = json!({"ip": "10.0.0.1", "port": 1});
    assert_eq!(client.ask("InstanceRequest", &own, "").await.1, 0);
    runtime
        .handle(data_state(DataState::CatchingUp))
        .expect("never rejected");
    let reads = |name: &str| {
        let mut body = named(name);
        (body["subscribe"], body["pageNo"], body["pageSize"]) = (true.into(), 1.into(), 10.into());
        [
            "ServiceQueryRequest",
            "SubscribeServiceRequest",
            "ServiceListRequest",
        ]
        .map(|kind| (kind, body.clone()))
    };
    for (kind, body) in ["store", "nobody", "own"].into_iter().flat_map(reads) {
        let (class, code, message) = client.ask(kind, &body, "").await;
        let expected = if kind == "ServiceListRequest" {
            ("ServiceListResponse", 0)
        } else {
            ("ErrorResponse", 300)
        };
        assert_eq!((class.as_str(), code), expected, "{kind}: {message}");
    }
    let server_check = payload("ServerCheckRequest", "{}");
    let check = || {
        client.unary.request(
            &server_check,
            client.transport.connection(),
            Compression::None,
            Ok(Default::default()),
        )
    };
    assert!(check().await.is_err(), "new clients try another node");
    runtime
        .handle(fenced(Fence::Unreadable))
        .expect("never rejected");
    assert!(check().await.is_ok());
    for (kind, body) in reads("own") {
        assert_eq!(
            client.ask(kind, &body, "").await.1,
            0,
            "{kind} of what a client publishes"
        );
    }
    // Whoever asks while it takes a moment is answered.
    for (kind, body) in reads("nobody") {
        runtime
            .handle(data_state(DataState::CatchingUp))
            .expect("never rejected");
        // `join!` polls the request first, so the request is waiting when the node has caught up.
        let catch_up = async { runtime.handle(data_state(DataState::Current)) };
        let (answer, _) = tokio::join!(biased; client.ask(kind, &body, ""), catch_up);
        assert_eq!(answer.1, 0, "{kind}");
    }
}
