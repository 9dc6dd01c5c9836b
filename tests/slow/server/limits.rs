//! Three nodes with the default limits stay within 1 GiB, and serve a tenant, while other callers
//! keep open as much as they can. All of them have the same address.

use std::time::Duration;

use futures_util::future::join_all;
use roster_process::ProcessStats;
use roster_test_support::{
    grpc::{FakeSdk, payload},
    metric,
};
use roster_wire::proto::xds::DiscoveryRequest;
use serde_json::json;
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tokio_stream::StreamExt;

use crate::{
    server::support::{
        ENDPOINTS, Session,
        auth::{call_signed, done, log_in, read, user},
        flood::{Flood, OpenRequest},
        instance, named, xds,
    },
    support::{Cluster, DEADLINE, MACHINE, NodeProcess, Ports, eventually, until},
};

const PASSWORD: &str = "long-enough";
const JAVA: &str = "Nacos-Java-Client:v2.5.1";

struct Scene {
    cluster: Cluster,
    admin: String,
    tenant: String,
}

impl Scene {
    async fn new() -> Self {
        roster_process::allow_open_files(20_000).expect("is allowed");
        let flags: &[&str] = &[
            "--auth",
            "on",
            "--admin-password",
            PASSWORD,
            "--write-timeout",
            "20s",
        ];
        let cluster = Cluster::launch(&[flags; 3]);
        for node in &cluster.nodes {
            node.wait_until_ready().await;
        }

        let node = &cluster.nodes[0];
        let admin = log_in(node, "nacos", PASSWORD).await;
        let tenant = user(node, &admin, "tenant", "public:*:*", "rw").await;
        Self {
            cluster,
            admin,
            tenant,
        }
    }

    /// The node that gets all load.
    fn node(&self) -> &NodeProcess {
        &self.cluster.nodes[0]
    }

    /// Starts an application: it logs in, subscribes, registers, gets its push, publishes a config
    /// of 40 kB, and reads it.
    async fn start_application(&self, user: &str, service: &str) -> FakeSdk {
        let token = log_in(self.node(), user, "pw").await;
        self.connect_application(token, service).await
    }

    async fn connect_application(&self, token: String, service: &str) -> FakeSdk {
        let sdk = self.node().connect(JAVA).await.with_token(token);
        sdk.subscribe(service).await;
        sdk.register(service, 80).await;
        eventually("the push arrives", async || {
            sdk.lists().last() == Some(&Ports::from([80]))
        })
        .await;

        let config = json!({"dataId": service, "group": "g", "content": "x".repeat(40_000)});
        for kind in ["ConfigPublishRequest", "ConfigQueryRequest"] {
            let answer = sdk.call(kind, config.clone()).await.expect("answered");
            assert_eq!(answer["resultCode"], 200, "{kind}: {}", answer["message"]);
        }
        sdk
    }

    async fn metric(&self, name: &str, label: &str) -> f64 {
        metric(&self.node().metrics().await, name, label)
    }

    /// Waits until `roster doctor` names the limit and its holder, and checks that a tenant is
    /// served and that no node has needed 1 GiB.
    async fn assert_contained(&self, limit: &str, holder: &str) {
        eventually("the doctor names the holder", async || {
            let report = read(self.node(), "/roster/v1/doctor", &self.admin).await;
            report.contains(limit) && report.contains(&format!("largest holder is {holder}"))
        })
        .await;
        self.start_application("tenant", "orders").await;

        for node in &self.cluster.nodes {
            let stats = ProcessStats::take(node.pid()).expect("the node runs");
            let peak = stats.peak_resident_bytes >> 20;
            println!("{limit} of {holder}: peak of {peak} MiB");
            assert!(peak < 1024, "{peak} MiB");
        }
    }

    /// Opens `connections`, each with `count` copies of a request. Checks meanwhile that
    /// applications can start.
    async fn flood(&self, request: &OpenRequest, connections: usize, count: usize) -> Vec<Flood> {
        let mut floods = Vec::new();
        for number in 1..=connections {
            floods.push(Flood::of(self.node().http_port(), request, count).await);
            floods.retain(|flood| !flood.is_closed());
            if number % (connections / 5) == 0 {
                self.start_application("tenant", &format!("during-{number}"))
                    .await;
            }
        }
        floods
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs /proc, 20,000 open files and 4 GiB; run by make verify-all"]
async fn unfinished_logins() {
    let _alone = MACHINE.write().await;
    let scene = Scene::new().await;
    let _floods = scene
        .flood(&OpenRequest::unfinished_login(), 3_750, 15)
        .await;
    scene
        .assert_contained("unauthenticated-memory", "127.0.0.1")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs /proc, 20,000 open files and 4 GiB; run by make verify-all"]
async fn unfinished_heads() {
    let _alone = MACHINE.write().await;
    let scene = Scene::new().await;

    let head = format!("GET / HTTP/1.1\r\nPadding: {}", "x".repeat(60_000));
    let mut sockets = Vec::new();
    for _ in 0..12_000 {
        let mut socket = TcpStream::connect(&scene.node().address)
            .await
            .expect("accepted");
        // The node may have shed the connection already.
        let _ = socket.write_all(head.as_bytes()).await;
        sockets.push(socket);
    }
    scene
        .assert_contained("unauthenticated-memory", "127.0.0.1")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs /proc, 20,000 open files and 4 GiB; run by make verify-all"]
async fn long_polls_of_a_user_without_permissions() {
    let _alone = MACHINE.write().await;
    let scene = Scene::new().await;
    let create = "/nacos/v3/auth/user?username=nobody&password=pw";
    done(scene.node(), "POST", create, &scene.admin).await;
    let request = OpenRequest::long_poll(&log_in(scene.node(), "nobody", "pw").await);

    let _floods = scene.flood(&request, 100, 1_000).await;
    scene.assert_contained("stream-memory", "user nobody").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs /proc, 20,000 open files and 4 GiB; run by make verify-all"]
async fn unread_responses_of_another_tenant() {
    let _alone = MACHINE.write().await;
    let scene = Scene::new().await;
    let token = user(scene.node(), &scene.admin, "other", "public:*:*", "rw").await;
    let config = json!({"dataId": "short", "group": "g", "content": "x".repeat(15_000)});
    call_signed(
        &Session::connect(scene.node()).await,
        "ConfigPublishRequest",
        &config,
        &token,
    )
    .await;

    let request = OpenRequest::get("/nacos/v1/cs/configs?dataId=short&group=g", &token);
    let _floods = scene.flood(&request, 100, 1_000).await;
    scene.assert_contained("request-memory", "user other").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs /proc, 20,000 open files and 4 GiB; run by make verify-all"]
async fn a_mesh_of_the_same_user() {
    let _alone = MACHINE.write().await;
    let scene = Scene::new().await;
    let names = (0..1_000).map(|number| format!("public~DEFAULT_GROUP~service-{number}"));
    let subscription = DiscoveryRequest {
        type_url: ENDPOINTS.into(),
        resource_names: names.collect(),
        ..DiscoveryRequest::default()
    };

    let mut proxies = Vec::new();
    loop {
        let messages = tokio_stream::once(subscription.clone()).chain(tokio_stream::pending());
        let mut request = tonic::Request::new(messages);
        let token = scene.tenant.parse().expect("text");
        request.metadata_mut().insert("accesstoken", token);
        let mut proxy = xds::connect(scene.node()).await;
        let Ok(mut stream) = proxy.stream_aggregated_resources(request).await else {
            break;
        };
        if stream.get_mut().message().await.is_err() {
            break;
        }
        proxies.push(stream);
        assert!(proxies.len() < 2_000, "no proxy is rejected");
    }
    println!("{} proxies fit", proxies.len());
    scene.assert_contained("stream-memory", "user tenant").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_hundred_applications_start_at_once_behind_one_address() {
    let _shared = MACHINE.read().await;
    let scene = Scene::new().await;

    let start = async |number: usize| {
        let service = format!("service-{number}");
        scene
            .connect_application(scene.tenant.clone(), &service)
            .await
    };
    let _applications = join_all((0..300).map(start)).await;
    assert_eq!(scene.metric("roster_shed_connections_total", "").await, 0.0);
    assert_eq!(scene.metric("roster_refused_messages_total", "").await, 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_silent_hosts_of_one_tenant_do_not_hide_the_frozen_provider_of_another() {
    let _shared = MACHINE.read().await;
    let scene = Scene::new().await;
    let other = user(scene.node(), &scene.admin, "other", "public:*:*", "rw").await;

    let silent_provider = async |host: &str, token: &str| {
        let session = Session::open_acking(scene.node(), |_| None).await;
        let setup = json!({"clientVersion": JAVA}).to_string();
        let mut setup = payload("ConnectionSetupRequest", setup);
        setup.metadata.get_or_insert_default().client_ip = host.into();
        session.stream.send_payload(setup);
        let body = json!({"type": "registerInstance", "instance": instance(80)});
        let answer = call_signed(&session, "InstanceRequest", &named(host, body), token).await;
        assert_eq!(answer["errorCode"], 0, "{answer}");
        session
    };
    let mut providers = Vec::new();
    for host in ["10.0.0.1", "10.0.0.2", "10.0.0.3"] {
        providers.push(silent_provider(host, &other).await);
    }
    let frozen = silent_provider("10.0.1.1", &scene.tenant).await;

    // Without a suspicion, the node would close the connection first.
    until("the frozen provider is suspected", DEADLINE, async || {
        assert_eq!(frozen.stream.end(), None);
        tokio::time::sleep(Duration::from_millis(200)).await;
        (scene.metric("roster_suspicions_total", "").await == 1.0).then_some(())
    })
    .await;
}
