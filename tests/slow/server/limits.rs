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
        encoded,
        flood::{Flood, OpenRequest},
        instance, named, parsed, xds,
    },
    support::{Cluster, MACHINE, NodeProcess, Ports, eventually},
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
        Self::with(&[]).await
    }

    async fn with(more_flags: &[&str]) -> Self {
        roster_process::allow_open_files(20_000).expect("is allowed");
        let flags: &[&str] = &[
            "--auth",
            "on",
            "--admin-password",
            PASSWORD,
            "--write-timeout",
            "20s",
        ];
        let mut cluster = Cluster::launch(&[[flags, more_flags].concat().as_slice(); 3]);
        for node in &mut cluster.nodes {
            node.allow_slow_responses();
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
        self.assert_serving(limit).await;
    }

    /// Checks that a tenant is served after the `load`, and that no node has needed 1 GiB.
    async fn assert_serving(&self, load: &str) {
        self.start_application("tenant", "orders").await;

        // Other systems have no /proc.
        if !cfg!(target_os = "linux") {
            return;
        }
        for node in &self.cluster.nodes {
            let stats = ProcessStats::take(node.pid()).expect("the node runs");
            let peak = stats.peak_resident_bytes >> 20;
            println!("{load}: peak of {peak} MiB");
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
    // `docs/reference/limits.md` promises about 200 that also subscribe to the clusters, which
    // doubles their names.
    println!("{} proxies fit", proxies.len());
    assert!(proxies.len() >= 400);
    scene.assert_contained("stream-memory", "user tenant").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs /proc, 20,000 open files and 4 GiB; run by make verify-all"]
async fn the_documented_fleet_with_long_polls_meets_no_rejection() {
    let _alone = MACHINE.write().await;
    let scene = Scene::new().await;
    let request = OpenRequest::long_poll(&scene.tenant);

    let fleet = scene.flood(&request, 4_700, 1).await;
    scene.assert_contained("stream-memory", "user tenant").await;
    assert_eq!(fleet.iter().filter(|poll| !poll.is_closed()).count(), 4_700);
    assert_eq!(
        scene.metric("roster_rejected_messages_total", "").await,
        0.0
    );
}

/// The storage, the config history and the list of failed logins, in one cluster to save time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_records_harm_no_other_tenant() {
    let _shared = MACHINE.read().await;
    let scene = Scene::with(&["--max-storage-bytes", "16MiB"]).await;
    let (node, admin) = (scene.node(), &scene.admin);

    let publish = async |id: &str, content: &str, schema: &str| {
        let form = encoded(&[("dataId", id), ("content", content), ("schema", schema)]);
        let target = format!("/nacos/v1/cs/configs?tenant=full&group=g&accessToken={admin}");
        node.http_with("POST", &target, &form).await.0
    };
    let versions = async |id: &str| {
        let target = format!("/roster/v1/configs/versions?namespace=full&group=g&dataId={id}");
        let history = parsed(&read(node, &target, admin).await);
        history["versions"].as_array().expect("a list").len()
    };
    let former = "x".repeat(10_000);
    for content in [former.as_str(), "short"] {
        assert_eq!(publish("by-hand", content, "").await, 200);
    }

    // A schema is not compressed, so each version counts with 64 kB.
    let schema = "x".repeat(32_000);
    let generate = async |id: usize| {
        for version in 0..28 {
            let status = publish(&format!("generated-{id}"), &version.to_string(), &schema).await;
            assert_eq!(status, 200);
        }
    };
    join_all((0..40).map(generate)).await;
    assert!(versions("generated-0").await < 28, "the history is full");
    assert_eq!(versions("by-hand").await, 2);

    let mut number = 0;
    for content in [1_000_000, 50_000, 1].map(|bytes| "y".repeat(bytes)) {
        while publish(&number.to_string(), &content, "").await == 200 {
            number += 1;
        }
    }
    assert_ne!(publish("by-hand", &"z".repeat(10_000), "").await, 200);
    assert_eq!(publish("by-hand", &former, "").await, 200);

    // No password is that long, so the node hashes only the guesses.
    let too_long = "x".repeat(100);
    for number in 0..2_200 {
        let login = match number % 440 {
            0 => format!("username=nacos&password=guess-{number}"),
            _ => format!("username={number}&password={too_long}"),
        };
        let answer = node
            .http_with("POST", "/nacos/v1/auth/users/login", &login)
            .await;
        assert_eq!(answer.0, 403);
    }
    let rejections = read(node, "/roster/v1/access/rejections", admin).await;
    assert!(rejections.contains("user nacos"), "the guesses are listed");

    scene.assert_serving("full records").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_hundred_applications_start_at_once_behind_one_address() {
    let _shared = MACHINE.read().await;
    // On a busy machine, a debug build needs more than the default timeout for the last of them.
    let scene = Scene::with(&["--http-timeout", "2m"]).await;

    let start = async |number: usize| {
        let service = format!("service-{number}");
        scene.start_application("tenant", &service).await
    };
    let _applications = join_all((0..300).map(start)).await;
    assert_eq!(scene.metric("roster_shed_connections_total", "").await, 0.0);
    assert_eq!(
        scene.metric("roster_rejected_messages_total", "").await,
        0.0
    );
}

/// All providers have the same address, as behind a proxy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_outage_of_one_tenant_is_recognized_and_hides_no_frozen_provider_of_another() {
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

    // The node must hear somebody, or it would suspect its own network.
    let consumer = Session::connect(scene.node()).await;
    let suspicions = async || {
        call_signed(&consumer, "HealthCheckRequest", &"{}", &scene.admin).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        scene.metric("roster_suspicions_total", "").await
    };

    // Without a suspicion, the node would close the connection first.
    eventually("the frozen provider is suspected", async || {
        assert_eq!(frozen.stream.end(), None);
        suspicions().await > 0.0
    })
    .await;

    // The hosts of the zone fell silent earlier, so their verdicts were due before.
    for _ in 0..5 {
        assert_eq!(suspicions().await, 1.0);
    }
    scene.assert_serving("silent hosts").await;
}
