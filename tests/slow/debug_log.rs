//! The log at the level `trace`: it tells what happened, and a user can send it to strangers.

use futures_util::{StreamExt, stream};
use roster_api::xds::ResourceType;
use roster_model::GRPC_OFFSET;
use roster_net::{
    grpc::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient,
    nacos::{HandshakeOptions, NacosChannel, PushStream},
};
use roster_process::free_ports;
use roster_wire::proto::xds::DiscoveryRequest;
use serde_json::{Value, json};
use tokio::{net::UdpSocket, time::timeout};
use tonic::transport::Endpoint;

use crate::support::{
    Cluster, DEADLINE, MACHINE, Node, NodeProcess, POLL_PAUSE, eventually, leader, until,
};

/// All that must stay out of the log contains this word, except for the token.
const MARKER: &str = "confidential";
const PASSWORD: &str = "confidential-password";
const CLUSTER_SECRET: &str = "confidential-secret-of-the-whole-cluster";
const CONTENT: &str = "confidential-content";
/// With this text a client tries to begin a line of the log.
const FORGERY: &str = "x\nFORGED";

/// For each kind of event, the texts that one line must have.
const EVENTS: &[&[&str]] = &[
    &["task started", "dispatcher"],
    &["connection opened"],
    &["connection set up", "FORGED"],
    &["connection closed", "reason="],
    &["request answered", "/nacos/v1/cs/configs", "status=200"],
    &["request answered", "/nacos/v1/auth/login", "status=403"],
    &["operation requested", "registerInstance", "orders"],
    &["Nacos call handled", "SubscribeServiceRequest"],
    &["Nacos call handled", "ConfigPublishRequest", "error_code="],
    &["xDS request received"],
    &["xDS response sent", "connection="],
    &["DNS query answered", "orders.service.nacos"],
    &["push sent", "orders", "udp=false"],
    &["push acked", "success=true"],
    &["push sent", "udp=true", "retry=false"],
    &["push sent", "udp=true", "retry=true"],
    &["push acked", "udp=true"],
    &["sync message"],
    &["proposal"],
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trace_log_has_each_kind_of_event_and_no_secret() {
    let _machine = MACHINE.read().await;
    let dns_port = free_ports(1).expect("a port")[0];
    let cluster = start_cluster(dns_port).await;
    let node = &cluster.nodes[0];

    let token = log_in(node).await;
    let client = GrpcClient::connect(node, &token).await;
    use_configs(node, &client).await;
    cause_pushes(node, &client).await;
    ask_xds(&client).await;
    ask_dns(dns_port).await;

    for texts in EVENTS {
        eventually(&format!("a line with {texts:?}"), async || {
            let log = node.log();
            log.lines()
                .any(|line| texts.iter().all(|text| line.contains(text)))
        })
        .await;
    }

    // `Debug` shows bytes as a list of numbers.
    let marker_bytes = format!("{:?}", MARKER.as_bytes());
    let secrets = [MARKER, marker_bytes.trim_matches(['[', ']']), &token];
    for node in &cluster.nodes {
        for line in node.log().lines() {
            assert!(!secrets.iter().any(|text| line.contains(text)), "{line}");
            assert!(!line.starts_with("FORGED"), "{line}");
        }
    }
}

/// Starts three nodes with authentication. The first one also serves DNS.
async fn start_cluster(dns_port: u16) -> Cluster {
    let settings = format!(
        "--log roster=trace --write-timeout 10s --auth on --admin-password {PASSWORD} \
         --peer-secret {CLUSTER_SECRET}"
    );
    let with_dns = format!("{settings} --dns-port {dns_port}");
    let settings: Vec<&str> = settings.split(' ').collect();
    let with_dns: Vec<&str> = with_dns.split(' ').collect();

    let cluster = Cluster::launch(&[&with_dns, &settings, &settings]);
    for node in &cluster.nodes {
        node.wait_until_ready().await;
    }
    cluster
}

/// Logs in with the password in the query, then with a wrong one in the body. Returns the token.
async fn log_in(node: &Node) -> String {
    let target = format!("/nacos/v1/auth/login?username=nacos&password={PASSWORD}");
    let token = until("a login", DEADLINE, async || {
        let (_, body) = node.http("POST", &target).await;
        let body: Value = serde_json::from_str(&body).ok()?;
        body["accessToken"].as_str().map(str::to_owned)
    })
    .await;

    let wrong = format!("username=nacos&password={PASSWORD}-mistyped");
    node.http_with("POST", "/nacos/v1/auth/login", &wrong).await;
    token
}

/// A gRPC connection that sends a token with each call, and acknowledges its pushes.
struct GrpcClient {
    nacos: NacosChannel,
    token: String,
    _stream: PushStream,
}

impl GrpcClient {
    async fn connect(node: &NodeProcess, token: &str) -> Self {
        let url = format!("http://127.0.0.1:{}", node.launch.port + GRPC_OFFSET);
        let endpoint = Endpoint::from_shared(url).expect("an address");
        let nacos = NacosChannel {
            channel: endpoint.connect().await.expect("connects"),
            timeout: DEADLINE,
            max_message_bytes: 1 << 20,
            accepts_gzip: false,
        };

        let options = HandshakeOptions {
            client_version: FORGERY.to_owned(),
            token: Some(token.to_owned()),
            poll_interval: POLL_PAUSE,
        };
        let stream = nacos
            .handshake(options, Box::new(drop), Box::new(drop))
            .await
            .expect("set up");
        Self {
            nacos,
            token: token.to_owned(),
            _stream: stream,
        }
    }

    /// Sends a request, and returns whether it has succeeded.
    async fn call(&self, kind: &str, body: &Value) -> bool {
        let token = Some(self.token.clone());
        let response = self.nacos.send(kind, body.to_string().into(), token).await;
        let (_, body) = response.expect("answered");
        serde_json::from_slice::<Value>(&body).expect("JSON")["resultCode"] == 200
    }
}

/// Writes and reads a config over both protocols, and sends requests that are rejected.
async fn use_configs(node: &Node, client: &GrpcClient) {
    let token = &client.token;
    let target = format!("/nacos/v1/cs/configs?dataId=app&group=shop&accessToken={token}");
    node.ok("POST", &format!("{target}&content={CONTENT}"))
        .await;
    assert_eq!(node.ok("GET", &target).await, CONTENT);

    let config = json!({"dataId": "db", "group": "shop", "content": CONTENT});
    assert!(client.call("ConfigPublishRequest", &config).await);
    assert!(client.call("ConfigQueryRequest", &config).await);

    node.http("GET", &target.replace('?', "&")).await;
    assert!(!client.call("ConfigPublishRequest", &json!(CONTENT)).await);
    assert!(!client.call(FORGERY, &config).await);
}

/// Subscribes over gRPC and UDP, and registers an instance. Over UDP only the retry gets an ack.
async fn cause_pushes(node: &NodeProcess, client: &GrpcClient) {
    let mut request = json!({"serviceName": "orders", "groupName": "DEFAULT_GROUP"});
    request["subscribe"] = json!(true);
    assert!(client.call("SubscribeServiceRequest", &request).await);

    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let url = format!(
        "http://{}/nacos/v1/ns/instance/list?serviceName=orders&clientIP=127.0.0.1&udpPort={}",
        node.address,
        socket.local_addr().expect("an address").port()
    );
    let http = roster_net::http::plaintext_client_builder()
        .build()
        .expect("a client");
    let poll = http
        .get(url)
        .header("User-Agent", "Nacos-Java-Client:v1.4.8")
        .bearer_auth(&client.token);
    assert_eq!(poll.send().await.expect("answered").status(), 200);

    request["type"] = json!("registerInstance");
    request["instance"] = json!({"ip": "10.0.0.1", "port": 80, "metadata": {"key": MARKER}});
    assert!(client.call("InstanceRequest", &request).await);

    eventually("a push over UDP is retried", async || {
        node.log().contains("udp=true retry=true")
    })
    .await;
    socket.readable().await.expect("pushes");
    let mut datagram = [0; 4_096];
    while let Ok((length, sender)) = socket.try_recv_from(&mut datagram) {
        let push: Value = serde_json::from_slice(&datagram[..length]).expect("JSON");
        let ack = json!({"type": "push-ack", "lastRefTime": push["lastRefTime"]}).to_string();
        socket.send_to(ack.as_bytes(), sender).await.expect("sent");
    }
}

/// Asks for all clusters over xDS, and waits for the response.
async fn ask_xds(client: &GrpcClient) {
    let all_clusters = DiscoveryRequest {
        type_url: ResourceType::Cluster.type_url().to_owned(),
        ..DiscoveryRequest::default()
    };
    let mut request = tonic::Request::new(stream::iter([all_clusters]).chain(stream::pending()));
    let token = client.token.parse().expect("ASCII");
    request.metadata_mut().insert("accesstoken", token);

    let mut xds = AggregatedDiscoveryServiceClient::new(client.nacos.channel.clone());
    let opened = xds.stream_aggregated_resources(request).await;
    let mut responses = opened.expect("a stream").into_inner();
    let response = timeout(DEADLINE, responses.message()).await;
    response.expect("in time").expect("a response");
}

/// Asks for the addresses of a service, and of a name with a line break.
async fn ask_dns(port: u16) {
    const HEADER: &str = "\0\x01\0\0\0\x01\0\0\0\0\0\0";
    const TYPE_A_CLASS_IN: &str = "\0\x01\0\x01";

    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    socket.connect(("127.0.0.1", port)).await.expect("a route");
    for service in [FORGERY, "orders"] {
        let length = char::from(service.len() as u8);
        let query = format!("{HEADER}{length}{service}\x07service\x05nacos\0{TYPE_A_CLASS_IN}");
        socket.send(query.as_bytes()).await.expect("sent");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposals_and_sync_messages_are_logged_without_their_content() {
    let flags = [
        "--log",
        "info,roster_cluster=trace,roster_store=trace",
        "--write-timeout",
        "10s",
    ];
    let cluster = Cluster::start_with(&flags).await;
    leader(&cluster.nodes).await;

    for target in [
        "/nacos/v1/cs/configs?dataId=a&group=G&content=hidden-text",
        "/nacos/v1/ns/instance?serviceName=web&ip=127.0.0.9&port=80&metadata=a%3Dhidden-text",
    ] {
        cluster.nodes[0].ok("POST", target).await;
    }

    for event in [
        "dialling a member",
        "submitted a proposal",
        "applied a proposal",
        "sent a sync message",
        "received a sync message",
    ] {
        eventually(event, async || cluster.nodes[0].log().contains(event)).await;
    }
    for node in &cluster.nodes {
        assert!(!node.log().contains("hidden-text"));
    }
}
