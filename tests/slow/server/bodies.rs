//! No body takes a node's memory, whoever sends it to whichever route. The largest documented
//! requests still work.
//!
//! The routes and the types of requests come from the tables of the node, so a new one is covered
//! without an edit. The node is a process of its own, so that its memory can be measured.

use std::io::{Cursor, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::future::select_all;
use prost::Message;
use roster_api::{
    http::route::{Method, RouteHandler},
    router::http_routes,
};
use roster_engine::acl::OperationId;
use roster_model::limits;
use roster_ops::configs::archive::ArchiveLimits;
use roster_process::ProcessStats;
use roster_schema::MAX_PLAN_STEPS;
use roster_wire::RequestType;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::Code;
use zip::{ZipWriter, write::SimpleFileOptions};

use crate::{
    server::support::{
        RawClient, SETUP, Session,
        auth::signed,
        flood::{FORM, Flood, OpenRequest},
        parsed,
    },
    support::{
        self, DEADLINE, Launch, MACHINE, Node, NodeProcess, path, roster, run_command, until,
    },
};

const JSON: &str = "application/json";
const PASSWORD: &str = "long-enough";

/// By how much requests that come one after the other may raise the memory of a node. Parsed, the
/// largest body of tiny objects would take four times as much.
const MAX_GROWTH: u64 = 320 << 20;
/// So many connections, each with so many open requests, exceed a budget of 2 MiB.
const CONNECTIONS: usize = 8;
const OPEN_REQUESTS: usize = 15;

/// A node with logins.
struct Scene {
    node: NodeProcess,
    admin: String,
    /// The name and the token of a stranger, a user without permissions, and a tenant.
    callers: Vec<(&'static str, String)>,
    memory_at_start: u64,
    data: TempDir,
}

/// An HTTP route, or the call for the Nacos requests over gRPC.
#[derive(Debug)]
struct Target {
    method: &'static str,
    path: String,
    content_type: &'static str,
    /// The largest body. `None` if the route may answer without looking at the length.
    body_bytes: Option<usize>,
}

impl Scene {
    async fn new() -> Self {
        Self::with("--unstable-request-connection-bytes 131072").await
    }

    async fn with(flags: &str) -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let mut launch = Launch::single(data.path().join("node"));
        let arguments =
            format!("--auth on --admin-password {PASSWORD} --write-timeout 10s {flags}");
        launch.more = arguments.split(' ').map(str::to_owned).collect();
        let node = NodeProcess::start(launch);
        node.wait_until_ready().await;

        let admin = log_in(&node, "nacos").await;
        for change in [
            format!("user?username=nobody&password={PASSWORD}"),
            format!("user?username=tenant&password={PASSWORD}"),
            "role?role=tenants&username=tenant".to_owned(),
            "permission?role=tenants&resource=public:*:*&action=rw".to_owned(),
        ] {
            let target = format!("/nacos/v3/auth/{change}&accessToken={admin}");
            node.ok("POST", &target).await;
        }
        let callers = vec![
            ("a stranger", String::new()),
            ("a user without permissions", log_in(&node, "nobody").await),
            ("a tenant", log_in(&node, "tenant").await),
        ];

        Self {
            memory_at_start: peak_memory(&node),
            node,
            admin,
            callers,
            data,
        }
    }

    fn check_memory(&self, after: &str) {
        let growth = peak_memory(&self.node).saturating_sub(self.memory_at_start);
        assert!(growth < MAX_GROWTH, "{} MiB after {after}", growth >> 20);
    }

    /// Sends `body` over HTTP/1.1 with a `Content-Length` of `length`, and returns the status.
    async fn send(&self, target: &Target, token: &str, length: usize, body: &[u8]) -> u16 {
        let head = format!(
            "{} {} HTTP/1.1\r\nHost: {}\r\naccessToken: {token}\r\nCookie: \
             roster-session={token}\r\nContent-Type: {}\r\nContent-Length: {length}\r\n\r\n",
            target.method, target.path, self.node.address, target.content_type
        );
        let mut socket = TcpStream::connect(&self.node.address)
            .await
            .expect("the node accepts");
        let (mut read, mut write) = socket.split();
        let sending = async {
            // The node may reject the request before all is sent.
            let _ = write.write_all(&[head.as_bytes(), body].concat()).await;
            std::future::pending::<()>().await;
        };

        let mut status_line = [0; "HTTP/1.1 200".len()];
        tokio::select! {
            () = sending => {}
            answered = timeout(limits::BATCH_TIMEOUT, read.read_exact(&mut status_line)) => {
                answered.expect("in time").expect("a response");
            }
        }
        let status = String::from_utf8_lossy(&status_line["HTTP/1.1 ".len()..]);
        status.parse().expect("a status")
    }

    /// Opens many connections with many requests each, and reads no response. Whether the requests
    /// are `is_complete` or not, they must be answered or shed. Otherwise they wait for a timeout.
    async fn check_open_requests(
        &self,
        target: &Target,
        token: &str,
        body: Bytes,
        is_complete: bool,
    ) {
        let request = OpenRequest {
            method: target.method,
            path: target.path.clone(),
            headers: vec![
                ("accesstoken", token.to_owned()),
                ("cookie", format!("roster-session={token}")),
                ("content-type", target.content_type.to_owned()),
                ("long-pulling-timeout", "120000".to_owned()),
            ],
            body,
            is_complete,
        };
        let mut floods = Vec::new();
        for _ in 0..CONNECTIONS {
            floods.push(Flood::of(self.node.http_port(), &request, OPEN_REQUESTS).await);
        }

        let responses = floods
            .iter_mut()
            .map(|flood| Box::pin(flood.next_response()));
        let Ok((response, ..)) = timeout(DEADLINE, select_all(responses)).await else {
            panic!("open requests are not counted: {request:?}");
        };
        let has_timed_out = response.is_some_and(|response| response.status() == 408);
        assert!(!has_timed_out, "open requests are not counted: {request:?}");
    }

    async fn connect(&self) -> Session {
        let client = RawClient::open(self.node.launch.port + 1_000).await;
        let stream = client.stream().await;
        Session { client, stream }.set_up(SETUP).await
    }

    /// Runs a command as the admin. It must succeed.
    fn run(&self, arguments: &[&str]) {
        let mut command = roster();
        command
            .args(arguments)
            .args(["--server", &self.node.address])
            .env("ROSTER_LOGIN", format!("nacos:{PASSWORD}"));
        run_command(&mut command).expect("succeeds");
    }

    /// Posts JSON as the admin. The request must succeed.
    async fn post(&self, path: &str, body: &Value) -> Value {
        let target = format!("{path}?accessToken={}", self.admin);
        let body = body.to_string();
        let address = &self.node.address;
        let (status, text) =
            support::call_within(limits::BATCH_TIMEOUT, address, "POST", &target, &body)
                .await
                .expect("answered");
        assert_eq!(status, 200, "{path}: {text}");
        parsed(&text)
    }
}

async fn log_in(node: &Node, user: &str) -> String {
    let target = format!("/nacos/v1/auth/users/login?username={user}&password={PASSWORD}");
    until("a login works", DEADLINE, async || {
        let (status, body) = support::call(&node.address, "POST", &target, "")
            .await
            .ok()?;
        (status == 200).then(|| parsed(&body)["accessToken"].as_str().map(str::to_owned))?
    })
    .await
}

fn peak_memory(node: &NodeProcess) -> u64 {
    let stats = ProcessStats::take(node.pid()).expect("the node runs");
    stats.peak_resident_bytes
}

fn method_name(method: Method) -> &'static str {
    match method {
        Method::Get => "GET",
        Method::Post | Method::Any => "POST",
        Method::Put => "PUT",
        Method::Patch => "PATCH",
        Method::Delete => "DELETE",
    }
}

/// All routes of the APIs and of the console, with each format that they read.
fn http_targets() -> Vec<Target> {
    let mut targets = Vec::new();
    for route in http_routes(roster_native_api::ROUTES).iter() {
        let (prefix, content_types) = match route.handler {
            RouteHandler::Nacos(..) => ("/nacos", &[FORM, JSON][..]),
            RouteHandler::Native(_) | RouteHandler::Public(_) => ("", &[JSON][..]),
        };
        let ignores_body = matches!(route.handler, RouteHandler::Public(_))
            || route.operation == OperationId::CreateFirstAdmin;
        targets.extend(content_types.iter().map(|content_type| Target {
            method: method_name(route.method),
            path: format!("{prefix}{}", route.path.replace(['{', '}'], "")),
            content_type,
            body_bytes: (!ignores_body).then_some(route.body_bytes),
        }));
    }

    targets.extend(roster_console::routes().map(|(method, path)| Target {
        method: method_name(method),
        path: path.to_owned(),
        content_type: JSON,
        body_bytes: None,
    }));
    targets
}

/// A text of exactly `bytes`: `start`, as many copies of `element` as fit, and `end`.
fn filled(start: &str, element: &str, end: &str, bytes: usize) -> String {
    let room = bytes - start.len() - end.len();
    let elements = element.repeat(room / element.len());
    let spaces = " ".repeat(room % element.len());
    format!("{start}{elements}{spaces}{end}")
}

/// The largest bodies for a route: one long text, and many tiny objects. A large body of these is
/// rejected unparsed, so there is also one that the node still parses.
fn large_bodies(target: &Target) -> Vec<String> {
    const STILL_PARSED_BYTES: usize = 512 * 1024;

    let largest = match target.body_bytes {
        Some(bytes) => bytes,
        // The console passes these on to the API.
        None if target.method == "POST" => limits::CONFIG_BODY_BYTES,
        None => limits::SMALL_BODY_BYTES,
    };
    let (start, end) = match target.content_type {
        FORM => ("instances=", ""),
        _ => (r#"{"steps":"#, "}"),
    };
    let text = |bytes| filled(&format!("{start}\""), "x", &format!("\"{end}"), bytes);
    let objects = |bytes| {
        filled(
            &format!("{start}["),
            r#"{"a":0},"#,
            &format!("0]{end}"),
            bytes,
        )
    };

    let mut bodies = vec![text(largest), objects(largest)];
    if largest > STILL_PARSED_BYTES {
        bodies.push(objects(STILL_PARSED_BYTES));
    }
    bodies
}

/// The largest bodies for a gRPC request: one long text, a map with tiny pairs, and the longest
/// lists. They name no service and no config, so nothing is stored.
fn large_messages() -> [String; 3] {
    let bytes = limits::MESSAGE_BYTES - 1024;
    let list = |element| vec![element; limits::BATCH].join(",");
    [
        filled(r#"{"pad":""#, "x", r#""}"#, bytes),
        filled(r#"{"headers":{"#, r#""":0,"#, r#""":0}}"#, bytes),
        format!(
            r#"{{"instances":[{0}],"configListenContexts":[{0}],"receivedGroupKeys":[{1}]}}"#,
            list("{}"),
            list("0")
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow in a debug build, and needs /proc; run by make verify-all"]
async fn no_body_for_any_route_or_request_type_takes_the_memory_of_a_node() {
    let _shared = MACHINE.read().await;
    let scene = Scene::new().await;

    for target in http_targets() {
        let bodies = large_bodies(&target);
        for (caller, token) in &scene.callers {
            if let Some(limit) = target.body_bytes {
                let status = scene.send(&target, token, limit + 1, b"").await;
                assert!(
                    matches!(status, 401 | 403 | 413),
                    "{status}: {caller}, {target:?}"
                );
            }
            for body in &bodies {
                scene
                    .send(&target, token, body.len(), body.as_bytes())
                    .await;
            }
            scene.check_memory(&format!("{caller}, {target:?}"));
        }
    }
    let messages = large_messages();
    for kind in RequestType::SERVED {
        for (caller, token) in &scene.callers {
            let mut request = signed(kind.name(), &"{}", token);
            let session = scene.connect().await;
            for body in &messages {
                let answer = session.client.unary(signed(kind.name(), body, token)).await;
                answer.expect("a Nacos response");
            }

            let headers = (0..20_000).map(|number| (number.to_string(), String::new()));
            request
                .metadata
                .get_or_insert_default()
                .headers
                .extend(headers);
            let rejection = session.client.unary(request).await.expect_err("rejected");
            assert_eq!(rejection.code(), Code::ResourceExhausted);
            scene.check_memory(&format!("{caller}, {kind:?}"));
        }
    }

    let config = json!({"dataId": "a", "content": "x".repeat(limits::CONFIG_BYTES)});
    scene.post("/roster/v1/configs/content", &config).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow in a debug build, and needs /proc; run by make verify-all"]
async fn open_requests_count_for_any_route_or_request_type() {
    let _shared = MACHINE.read().await;
    let scene = Scene::with("--max-inflight-bytes 2MiB").await;

    for target in http_targets() {
        // A complete request must not end the session that the later ones need.
        let waiting = OpenRequest::long_poll("").body;
        let is_logout = target.path.contains("logout");
        for (caller, token) in &scene.callers {
            scene
                .check_open_requests(&target, token, "{".into(), false)
                .await;
            if !is_logout {
                scene
                    .check_open_requests(&target, token, waiting.clone(), true)
                    .await;
            }
            scene.check_memory(&format!("{caller}, {target:?}"));
        }
    }

    let target = Target {
        method: "POST",
        path: "/Request/request".to_owned(),
        content_type: "application/grpc",
        body_bytes: None,
    };
    for kind in RequestType::SERVED {
        for (caller, token) in &scene.callers {
            // Without a set-up, a complete request waits for one.
            let request = signed(kind.name(), &"{}", token);
            let length = (request.encoded_len() as u32).to_be_bytes();
            let message = Bytes::from([&[0], &length[..], &request.encode_to_vec()].concat());
            scene
                .check_open_requests(&target, token, message.slice(..10), false)
                .await;
            scene
                .check_open_requests(&target, token, message, true)
                .await;
            scene.check_memory(&format!("{caller}, {kind:?}"));
        }
    }
}

/// A zip with the most files. They come close to the limits for a zip and for all configs.
fn largest_zip() -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    let content = "key=value\n".repeat(1_100);
    for number in 0..ArchiveLimits::UPLOAD.files {
        zip.start_file(format!("g/{number}").as_str(), SimpleFileOptions::default())
            .expect("written");
        zip.write_all(content.as_bytes()).expect("written");
    }
    zip.finish().expect("written").into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow in a debug build; run by make verify-all"]
async fn the_largest_plan_import_restore_and_batch_work() {
    let _shared = MACHINE.read().await;
    let scene = Scene::new().await;

    let step = |number: usize| {
        let input = json!({"dataId": number.to_string(), "content": "x".repeat(2_800)});
        json!({"method": "POST", "path": "/roster/v1/configs/content", "input": input})
    };
    let steps: Vec<_> = (0..MAX_PLAN_STEPS).map(step).collect();
    let plan = scene
        .post("/roster/v1/plans", &json!({"steps": steps}))
        .await;
    assert_eq!(
        plan["steps"][MAX_PLAN_STEPS - 1]["changes"][0]["action"],
        "create"
    );

    let import = json!({"content": BASE64_STANDARD.encode(largest_zip())});
    let report = scene.post("/roster/v1/configs/import", &import).await;
    assert_eq!(report["imported"], ArchiveLimits::UPLOAD.files);

    // All these configs and the largest one go through a backup into another cluster.
    let config = json!({"dataId": "a", "content": "x".repeat(limits::CONFIG_BYTES)});
    scene.post("/roster/v1/configs/content", &config).await;
    let backup = scene.data.path().join("backup");
    scene.run(&["backup", "create", path(&backup)]);
    let empty = Scene::new().await;
    let restore = ["backup", "restore-namespace", path(&backup), "public"];
    empty.run(&[&restore[..], &["--yes"]].concat());
    let target = format!("/roster/v1/configs?accessToken={}", empty.admin);
    let listed = empty.node.ok("GET", &target).await;
    assert_eq!(
        listed.matches(r#""dataId""#).count(),
        ArchiveLimits::UPLOAD.files + 1
    );

    let instance = |number: usize| json!({"ip": format!("10.0.0.{}", number / 1_000), "port": 1 + number % 1_000});
    let instances: Vec<_> = (0..limits::BATCH).map(instance).collect();
    let batch =
        json!({"type": "batchRegisterInstance", "serviceName": "orders", "instances": instances});
    let request = signed("BatchInstanceRequest", &batch, &scene.admin);
    let session = scene.connect().await;
    let answer = session.client.unary(request).await.expect("answered").body;
    assert_eq!(answer["resultCode"], 200, "{answer}");
}
