//! A token is in no file, log or response, wherever a client has put it.
//!
//! The operations come from the tables of the node, so a new one is covered without an edit.

use std::{collections::BTreeMap, fs, path::Path};

use base64::{Engine, prelude::BASE64_STANDARD};
use prost::Message;
use roster_model::GRPC_OFFSET;
use roster_process::free_ports;
use roster_wire::{
    RequestType,
    proto::{
        watch::{WatchEvent, WatchRequest},
        xds::{DeltaDiscoveryResponse, DiscoveryResponse},
    },
};
use serde_json::json;
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::timeout,
};
use tokio_stream::{Stream, StreamExt, once, pending};
use tonic::{Streaming, client::Grpc, metadata::AsciiMetadataKey, transport::Channel};
use tonic_prost::ProstCodec;

use crate::server::support::{
    DEADLINE, ENDPOINTS, EmbeddedNode, HttpAnswer, HttpRequest, Issuer, RawClient, SETUP, Session,
    Watch,
    auth::signed,
    data_directory, encoded, eventually, instance,
    openapi::{self, Described},
    parsed, roster, until,
};

/// Each token of an [`Issuer`] begins with this header.
const MARK: &str = "eyJhbGciOiJFZERTQSJ9";
/// The names under which clients send tokens, and one that a future client might choose.
const NAMES: [&str; 4] = [
    "accessToken",
    "Authorization",
    "access_token",
    "x-next-token",
];
/// Parameters that some route declares, and whose values the audit log must not have.
const SECRETS: [&str; 11] = [
    "md5",
    "casMd5",
    "expectedMd5",
    "replacedMd5",
    "encryptedDataKey",
    "password",
    "oldPassword",
    "newPassword",
    "key",
    "content",
    "urls",
];

/// A node in a process of its own, which logs everything to a file next to its data.
struct Scene {
    process: Child,
    dir: TempDir,
    port: u16,
    issuer: Issuer,
}

impl Scene {
    async fn start() -> Self {
        let issuer = Issuer::start().await;
        let dir = data_directory();
        let port = free_ports(1).expect("a port")[0];
        let flags = format!(
            "server --port {port} --data data --log roster=trace --auth on --oidc-issuer {} \
             --oidc-roles platform=ROLE_ADMIN,guests=guest",
            issuer.url
        );
        let process = Command::from(roster())
            .args(flags.split(' '))
            .current_dir(dir.path())
            .stderr(fs::File::create(dir.path().join("log")).expect("a file"))
            .kill_on_drop(true)
            .spawn()
            .expect("it starts");

        let scene = Self {
            process,
            dir,
            port,
            issuer,
        };
        for path in ["/v3/console/health/readiness", "/roster/v1/services"] {
            let request = scene.as_admin("GET", path);
            until("the node answers", DEADLINE, async || {
                request
                    .send(port)
                    .await
                    .ok()
                    .filter(|answer| answer.status == 200)
            })
            .await;
        }
        scene
    }

    /// A request with a token of its own, so that a logout affects no other operation.
    fn as_admin(&self, method: &str, target: &str) -> HttpRequest {
        let token = self
            .issuer
            .token(&format!("{method} {target:.99}"), "platform");
        HttpRequest::new(method, target).headers(&[("accessToken", &token)])
    }

    /// Tokens that may do everything, that may do nothing, that give no role, and that are for
    /// another application.
    fn tokens(&self, subject: &str) -> [String; 4] {
        let mut foreign = self.issuer.claims(subject, "platform");
        foreign["aud"] = "other".into();
        [
            self.issuer.token(subject, "platform"),
            self.issuer.token("guest", "guests"),
            self.issuer.token("stranger", "unmapped"),
            self.issuer.sign(&foreign),
        ]
    }

    /// Sends a request, whose response must not have a token.
    async fn send(&self, request: &HttpRequest) -> HttpAnswer {
        let answer = request.send(self.port).await.expect("answered");
        let what = format!("{} {}", request.method, request.target);
        assert_clean(&what, &answer.body);
        assert_clean(&what, format!("{:?}", answer.headers).as_bytes());
        answer
    }

    /// Opens a gRPC stream with a token under all names in its metadata. Neither its first message
    /// nor its rejection may have a token. `None` if it is rejected.
    async fn open_stream<I: Message + 'static, O: Message + Default + 'static>(
        &self,
        path: &str,
        (authorization, token): (&str, &str),
        messages: impl Stream<Item = I> + Send + 'static,
    ) -> Option<Streaming<O>> {
        let mut request = tonic::Request::new(messages);
        for name in NAMES.into_iter().chain(["password"]) {
            let value = if name == "Authorization" {
                authorization
            } else {
                token
            };
            let key: AsciiMetadataKey = name.parse().expect("a name");
            request
                .metadata_mut()
                .insert(key, value.parse().expect("text"));
        }

        let address = format!("http://127.0.0.1:{}", self.port + GRPC_OFFSET);
        let endpoint = Channel::from_shared(address).expect("an address");
        let mut client = Grpc::new(endpoint.connect().await.expect("connects"));
        client.ready().await.expect("ready");

        let exchange = async {
            let codec = ProstCodec::<I, O>::default();
            let response = client
                .streaming(request, path.parse().expect("a path"), codec)
                .await?;
            assert_clean(path, format!("{:?}", response.metadata()).as_bytes());
            let mut stream = response.into_inner();
            assert_clean(
                path,
                &stream.message().await?.expect("open").encode_to_vec(),
            );
            Ok::<_, tonic::Status>(stream)
        };
        let result = timeout(DEADLINE, exchange).await.expect("in time");
        result
            .inspect_err(|status| assert_clean(path, format!("{status:?}").as_bytes()))
            .ok()
    }

    /// Searches what operators read and all files. `operation` must have left its traces there.
    async fn finish(mut self, operation: &str) {
        for path in [
            "/roster/v1/access/audit",
            "/roster/v1/access/rejections",
            "/roster/v1/doctor",
            "/nacos/v2/core/loader/current",
            "/metrics",
        ] {
            assert_eq!(
                self.send(&self.as_admin("GET", path)).await.status,
                200,
                "{path}"
            );
        }

        self.process.kill().await.expect("it ends");
        assert_clean_files(self.dir.path());
        for name in ["log", "data/audit"] {
            let content = fs::read(self.dir.path().join(name)).expect("a file");
            assert!(
                String::from_utf8_lossy(&content).contains(operation),
                "{name}"
            );
        }
    }
}

fn basic(token: &str) -> String {
    BASE64_STANDARD.encode(format!("any:{token}"))
}

fn assert_clean(what: &str, content: &[u8]) {
    // `Debug` shows bytes as a list of numbers.
    let numbers = format!("{:?}", MARK.as_bytes());
    let text = String::from_utf8_lossy(content);
    for form in [MARK, &basic(MARK), numbers.trim_matches(['[', ']'])] {
        let line = text.lines().find(|line| line.contains(form));
        assert_eq!(line, None, "a token in {what}");
    }
}

fn assert_clean_files(dir: &Path) {
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            assert_clean_files(&path);
        } else {
            assert_clean(&path.to_string_lossy(), &fs::read(&path).expect("a file"));
        }
    }
}

/// All operations over HTTP, except streams and those that would lower the level of the log.
async fn operations() -> Vec<Described> {
    let node = EmbeddedNode::start().await;
    let mut operations = openapi::all(&node).await;
    node.stop().await;
    operations.retain(|operation| !operation.is_stream && !operation.key.ends_with("/log"));
    operations
}

/// The example of an operation, once for each part of a request that can have a token.
fn requests_with(operation: &Described, token: &str) -> [HttpRequest; 7] {
    let Described {
        method,
        target,
        body,
        ..
    } = operation;
    let bare = || HttpRequest::new(method, target);
    let example = |query: &str| {
        let request = HttpRequest::new(method, &format!("{target}&{query}"));
        match body {
            Some(body) => request.json(body),
            None => request,
        }
    };

    let pairs = NAMES.map(|name| (name, token));
    let bearer = format!("Bearer {token}");
    let cookie = format!("roster-session={token}");
    let mut members = body
        .clone()
        .filter(|body| body.is_object())
        .unwrap_or_default();
    let mut parts = String::new();
    for name in NAMES {
        members[name] = token.into();
        parts += &format!("--b\r\nContent-Disposition: form-data; name={name}\r\n\r\n{token}\r\n");
    }
    parts += "--b--\r\n";

    [
        example(&encoded(&pairs)),
        // Roster's own API rejects the other names.
        example(&encoded(&pairs[..1])).headers(&pairs[1..]),
        example("").headers(&[("Authorization", &format!("Basic {}", basic(token)))]),
        example("").headers(&[
            ("username", "any"),
            ("password", token),
            ("Cookie", &cookie),
        ]),
        bare().form(&encoded(&pairs)),
        bare().body("multipart/form-data; boundary=b", parts.as_bytes()),
        bare().headers(&[("Authorization", &bearer)]).json(&members),
    ]
}

#[tokio::test]
async fn no_http_request_leaves_its_token_anywhere() {
    let scene = Scene::start().await;
    for (number, operation) in operations().await.iter().enumerate() {
        let [admin, rejected @ ..] = scene.tokens(&operation.key);
        // A read is not audited, so the two requests with the token in the query suffice.
        let count = if operation.method == "get" {
            2
        } else {
            usize::MAX
        };
        for request in requests_with(operation, &admin).iter().take(count) {
            scene.send(request).await;
        }

        // All operations share the code that rejects, so each tries one combination.
        let requests = requests_with(operation, &rejected[number % rejected.len()]);
        scene.send(&requests[number % requests.len()]).await;
    }
    scene.finish("updateInstance").await;
}

#[tokio::test]
async fn no_login_page_or_stream_leaves_its_token_anywhere() {
    let scene = Scene::start().await;
    for token in scene.tokens("ann") {
        let login = encoded(&[("username", "any"), ("password", &token)]);
        for path in [
            "/nacos/v1/auth/login?",
            "/nacos/v3/auth/user/login?",
            "/console/login?",
            "/nacos/v1/cs/configs?dataId=a&group=b&content=c&",
        ] {
            scene
                .send(&HttpRequest::new("POST", &format!("{path}{login}")))
                .await;
            scene
                .send(&HttpRequest::new("POST", path).form(&login))
                .await;
        }

        let query = encoded(&[("accessToken", &token), ("Authorization", &token)]);
        let cookie = format!("roster-session={token}");
        for path in [
            "/nacos/",
            "/console/services",
            "/console/audit",
            "/console/login",
            "/nacos/v1/ns/unknown",
            "/unknown",
        ] {
            let request = HttpRequest::new("GET", &format!("{path}?{query}&{login}"));
            scene.send(&request).await;
            scene.send(&request.headers(&[("Cookie", &cookie)])).await;
        }

        let target = format!("/roster/v1/watch?accessToken={token}");
        drop(Watch::at(scene.port, &target, &token).await);
    }
    scene.finish("publishConfig").await;
}

#[tokio::test]
async fn no_grpc_request_leaves_its_token_anywhere() {
    let scene = Scene::start().await;
    let client = RawClient::open(scene.port + GRPC_OFFSET).await;
    let stream = client.stream().await;
    let session = Session { client, stream }.set_up(SETUP).await;

    for token in scene.tokens("ann") {
        // Some SDKs repeat the headers in the body.
        let body = json!({
            "serviceName": "orders", "type": "registerInstance", "subscribe": true,
            "instance": instance(80), "dataId": "a", "group": "b", "content": "c",
            "headers": {"accessToken": token}, "additionMap": {"Authorization": token},
        });
        for kind in RequestType::SERVED {
            let mut request = signed(kind.name(), &body, &token);
            let headers = &mut request.metadata.as_mut().expect("metadata").headers;
            for name in NAMES.into_iter().chain(["password"]) {
                headers.insert(name.into(), token.clone());
            }
            let answer = session.client.unary(request).await.expect("answered");
            assert_clean(kind.name(), answer.body.to_string().as_bytes());
        }
    }

    for push in session.stream.received() {
        assert_clean(&push.kind, push.body.to_string().as_bytes());
    }
    scene.finish("publishConfig").await;
}

/// Envoy's `Node`, with fields that Roster's own definition leaves out.
#[derive(Clone, Message)]
struct XdsNode {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    cluster: String,
    #[prost(message, optional, tag = "3")]
    metadata: Option<ProtoStruct>,
    #[prost(string, tag = "6")]
    user_agent_name: String,
}

/// `google.protobuf.Struct`.
#[derive(Clone, Message)]
struct ProtoStruct {
    #[prost(btree_map = "string, message", tag = "1")]
    fields: BTreeMap<String, ProtoValue>,
}

/// `google.protobuf.Value`.
#[derive(Clone, PartialEq, Message)]
struct ProtoValue {
    #[prost(string, tag = "3")]
    text: String,
}

#[derive(Message)]
struct XdsRequest {
    #[prost(message, optional, tag = "2")]
    node: Option<XdsNode>,
    #[prost(string, tag = "3")]
    resource_name: String,
    #[prost(string, tag = "4")]
    type_url: String,
}

#[derive(Message)]
struct DeltaXdsRequest {
    #[prost(message, optional, tag = "1")]
    node: Option<XdsNode>,
    #[prost(string, tag = "2")]
    type_url: String,
    #[prost(string, tag = "3")]
    resource_name: String,
}

/// The first request of each kind of xDS stream, with a token in each field of its node.
fn xds_requests_with(token: &str) -> (XdsRequest, DeltaXdsRequest) {
    let fields = NAMES.map(|name| (name.to_owned(), ProtoValue { text: token.into() }));
    let node = XdsNode {
        id: token.into(),
        cluster: token.into(),
        metadata: Some(ProtoStruct {
            fields: fields.into(),
        }),
        user_agent_name: token.into(),
    };
    (
        XdsRequest {
            node: Some(node.clone()),
            resource_name: "orders".into(),
            type_url: ENDPOINTS.into(),
        },
        DeltaXdsRequest {
            node: Some(node),
            type_url: ENDPOINTS.into(),
            resource_name: "orders".into(),
        },
    )
}

#[tokio::test]
async fn no_xds_stream_or_grpc_watch_leaves_its_token_anywhere() {
    const XDS: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService";

    let scene = Scene::start().await;
    let instance = "/nacos/v1/ns/instance?serviceName=orders&ip=127.0.0.5&port=80";
    assert_eq!(
        scene.send(&scene.as_admin("POST", instance)).await.status,
        200
    );

    // The streams stay open, so that operators see their clients.
    let mut streams = Vec::new();
    for token in scene.tokens("ann") {
        for authorization in [
            format!("Bearer {token}"),
            format!("Basic {}", basic(&token)),
        ] {
            let login = (authorization.as_str(), token.as_str());
            let (full, delta) = xds_requests_with(&token);

            let path = format!("{XDS}/StreamAggregatedResources");
            let full: Option<Streaming<DiscoveryResponse>> = scene
                .open_stream(&path, login, once(full).chain(pending()))
                .await;
            let path = format!("{XDS}/DeltaAggregatedResources");
            let delta: Option<Streaming<DeltaDiscoveryResponse>> = scene
                .open_stream(&path, login, once(delta).chain(pending()))
                .await;
            let path = "/roster.watch.v1.ServiceWatch/Watch";
            let watch: Option<Streaming<WatchEvent>> = scene
                .open_stream(path, login, once(WatchRequest::default()))
                .await;
            streams.push((full, delta, watch));
        }
    }
    assert!(matches!(streams.first(), Some((Some(_), Some(_), Some(_)))));
    assert!(matches!(streams.last(), Some((None, None, None))));

    // A drain names the xDS clients that do not acknowledge it.
    let body = json!({"service": "orders", "ip": "127.0.0.5", "port": 80, "timeoutMillis": 0});
    let drain = scene
        .as_admin("POST", "/roster/v1/instances/drain")
        .json(&body);
    eventually("the drain waits for the xDS client", async || {
        let answer = scene.send(&drain).await;
        String::from_utf8_lossy(&answer.body).contains("xDS")
    })
    .await;
    scene.finish("drainInstance").await;
}

#[tokio::test]
async fn the_audit_trail_has_the_declared_parameters_without_the_secret_ones() {
    let scene = Scene::start().await;
    let secrets = encoded(&SECRETS.map(|name| (name, "")));
    for operation in operations().await {
        let Described { method, target, .. } = &operation;
        let mut requests = vec![
            scene.as_admin(method, target),
            scene.as_admin(method, &format!("{target}&{secrets}")),
        ];
        if let Some(body) = &operation.body {
            for name in SECRETS {
                let mut body = body.as_object().cloned().unwrap_or_default();
                body.entry(name).or_insert(json!(""));
                requests.push(scene.as_admin(method, target).json(&body.into()));
            }
        }
        for request in requests.iter().filter(|request| request.method != "GET") {
            scene.send(request).await;
        }
    }
    let by_alias = "/nacos/v1/ns/instance?serviceName=a&ip=10.0.0.1&port=80&enable=false";
    scene.send(&scene.as_admin("PUT", by_alias)).await;

    let trail = fs::read_to_string(scene.dir.path().join("data/audit")).expect("a file");
    assert!(trail.contains(r#""enable":"false""#));
    for line in trail.lines() {
        let request = &parsed(line)["request"];
        assert!(
            SECRETS.iter().all(|name| request.get(name).is_none()),
            "{line}"
        );
    }
}
