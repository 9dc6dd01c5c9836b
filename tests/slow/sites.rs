//! Linked sites: `roster site` between real nodes, and what their callers get.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use domain::{
    base::{Message, MessageBuilder, Name, Rtype},
    rdata::{A, Srv},
};
use nacos_sdk::api::naming::NamingService;
use prost::Message as _;
use roster_net::grpc::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use roster_process::free_ports;
use roster_wire::proto::xds::{ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};
use tokio::{
    io::copy,
    net::{TcpListener, TcpStream, UdpSocket},
    process::Command,
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::InspectReader;
use tonic::Streaming;

use crate::support::{
    Cluster, DEADLINE, FakeSdk, FreezableClient, LONG_WRITE_TIMEOUT, Launch, Listener, MACHINE,
    Node, NodeProcess, Ports, SUSPICION_SETTINGS, all_show, client, eventually, metric, roster,
    same_state, subscribe, until, wait_for_healthy,
};

const AGENT: &str = "Nacos-Java-Client:v3.1.1";

/// A site of one node.
async fn start(data: &TempDir, settings: &str) -> NodeProcess {
    let port = free_ports(1).expect("a free port")[0];
    let more = LONG_WRITE_TIMEOUT
        .iter()
        .copied()
        .chain(settings.split_whitespace())
        .map(str::to_owned)
        .collect();
    let node = NodeProcess::start(Launch {
        port,
        data: data.path().join(port.to_string()),
        more,
        ..Launch::default()
    });
    node.wait_until_ready().await;
    node
}

/// What a command prints, or its error.
async fn run(node: &Node, words: &str, env: &[(&str, &str)]) -> Result<String, String> {
    let mut command = Command::from(roster());
    command
        .args(words.split_whitespace())
        .env("ROSTER_SERVER", &node.address)
        .envs(env.iter().copied());
    let output = command.output().await.expect("runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

async fn site(node: &Node, words: &str) -> String {
    run(node, &format!("site {words}"), &[]).await.expect(words)
}

/// Waits until the status of the only link has a value, and returns it all.
async fn status(node: &Node, field: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    let look = async || {
        Some(node.try_get("/roster/v1/origins").await?["origins"][0].clone())
            .filter(|status| status[field] == value)
    };
    until(&format!("{field} is {value}"), DEADLINE, look).await
}

async fn link(node: &Node, address: &str, options: &str) -> Value {
    site(node, &format!("link west http://{address} {options}")).await;
    status(node, "state", "following").await
}

/// Replaces all that a client registers for a service. The port is also the end of the IP.
async fn publish(client: &FakeSdk, service: &str, ports: impl IntoIterator<Item = u16>) {
    let instance = |port: u16| {
        json!({"ip": format!("10.0.{}.{}", port / 256, port % 256), "port": port, "weight": 1.0, "healthy": true, "enabled": true,
            "ephemeral": true, "clusterName": "blue", "metadata": {"zone": "a"}})
    };
    let body = json!({"type": "batchRegisterInstance", "namespace": "", "groupName": "DEFAULT_GROUP", "serviceName": service,
        "instances": Vec::from_iter(ports.into_iter().map(instance))});
    let answer = client
        .call("BatchInstanceRequest", body)
        .await
        .expect("answered");
    assert_eq!(answer["resultCode"], 200, "{answer}");
}

/// A client whose instances of `orders` end with it.
async fn provider(node: &NodeProcess, ports: impl IntoIterator<Item = u16>) -> FakeSdk {
    let client = node.connect(AGENT).await;
    publish(&client, "orders", ports).await;
    client
}

async fn lists(node: &NodeProcess, service: &str, ports: impl IntoIterator<Item = u16>) {
    all_show(&[node], service, &ports.into_iter().collect(), DEADLINE).await;
}

async fn writes(node: &Node) -> f64 {
    metric(&node.metrics().await, "roster_origin_writes_total", "")
}

/// The network to a site.
struct Line {
    address: String,
    /// Connections end while this is true.
    is_cut: watch::Sender<bool>,
    /// Bytes from the site.
    received: Arc<AtomicUsize>,
}

impl Line {
    async fn to(node: &Node) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let line = Self {
            address,
            is_cut: watch::Sender::new(false),
            received: Arc::default(),
        };
        let shared = (
            node.address.clone(),
            line.is_cut.subscribe(),
            line.received.clone(),
        );
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let (target, mut is_cut, received) = shared.clone();
                tokio::spawn(async move {
                    let Ok(mut far) = TcpStream::connect(target).await else {
                        return;
                    };
                    let ((mut near_in, mut near_out), (far_in, mut far_out)) =
                        (near.split(), far.split());
                    let mut far_in = InspectReader::new(far_in, |bytes| {
                        _ = received.fetch_add(bytes.len(), Relaxed);
                    });
                    tokio::select! {
                        biased;
                        _ = is_cut.wait_for(|is_cut| *is_cut) => {}
                        _ = copy(&mut near_in, &mut far_out) => {}
                        _ = copy(&mut far_in, &mut near_out) => {}
                    }
                });
            }
        });
        line
    }
}

/// An xDS stream for the endpoints of `orders`.
struct Endpoints(
    mpsc::Sender<DiscoveryRequest>,
    Streaming<DiscoveryResponse>,
    String,
);

impl Endpoints {
    async fn of(node: &Node) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let mut client =
            AggregatedDiscoveryServiceClient::connect(format!("http://{}", node.address))
                .await
                .expect("connects");
        let responses = client
            .stream_aggregated_resources(ReceiverStream::new(receiver))
            .await
            .expect("opens");
        let this = Self(requests, responses.into_inner(), String::new());
        this.ask();
        this
    }

    fn ask(&self) {
        let request = DiscoveryRequest {
            resource_names: vec!["orders".into()],
            type_url: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment".into(),
            response_nonce: self.2.clone(),
            ..DiscoveryRequest::default()
        };
        self.0.try_send(request).expect("open");
    }

    /// The number of endpoints in the next update. Whatever their site is, they are in the same
    /// locality, which has a weight.
    async fn next(&mut self) -> usize {
        let response = timeout(DEADLINE, self.1.message())
            .await
            .expect("in time")
            .expect("no error")
            .expect("open");
        self.2 = response.nonce;
        self.ask();
        let assignment =
            ClusterLoadAssignment::decode(&*response.resources[0].value).expect("valid");
        let [only] = &*assignment.endpoints else {
            panic!("not one locality: {assignment:?}")
        };
        assert_eq!(
            only.locality.as_ref().expect("a name").sub_zone,
            "weight-100"
        );
        assert!(
            only.load_balancing_weight
                .as_ref()
                .is_some_and(|weight| weight.value > 0)
        );
        only.lb_endpoints.len()
    }
}

/// The ports of `orders` in DNS. A and SRV records must agree, and the latter have one priority and
/// real weights.
async fn resolve(port: u16) -> Ports {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let ask = async |rtype: Rtype| {
        let (mut question, mut answer) = (
            MessageBuilder::new_vec().question(),
            Vec::with_capacity(4_096),
        );
        question
            .push((
                Name::vec_from_str("orders.service.nacos").expect("a name"),
                rtype,
            ))
            .expect("short");
        socket
            .send_to(&question.finish(), ("127.0.0.1", port))
            .await
            .expect("sent");
        timeout(DEADLINE, socket.recv_buf(&mut answer))
            .await
            .expect("in time")
            .expect("answered");
        Message::from_octets(answer).expect("a header")
    };
    let (addresses, services) = (ask(Rtype::A).await, ask(Rtype::SRV).await);
    let addresses = addresses
        .answer()
        .expect("records")
        .limit_to::<A>()
        .flatten();
    let ports: Ports = addresses
        .map(|record| record.data().addr().octets()[3].into())
        .collect();
    let services = services
        .answer()
        .expect("records")
        .limit_to::<Srv<_>>()
        .flatten();
    let services: Vec<_> = services.map(|record| record.into_data()).collect();
    assert!(
        services
            .iter()
            .all(|one| one.weight() > 0 && one.priority() == services[0].priority())
    );
    assert_eq!(services.iter().map(Srv::port).collect::<Ports>(), ports);
    ports
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspicion_reaches_dns_and_xds_but_changes_no_choice_of_a_site() {
    let data = tempdir().expect("a directory");
    let dns = free_ports(1).expect("a free port")[0];
    let settings = SUSPICION_SETTINGS.join(" ");
    let east = start(&data, &format!("--dns-port {dns} {settings}")).await;
    let west = start(&data, &settings).await;
    let frozen_east = FreezableClient::connect(&east, AGENT).await;
    let frozen_west = FreezableClient::connect(&west, AGENT).await;
    publish(&frozen_east.client, "orders", [1]).await;
    publish(&frozen_west.client, "orders", [11]).await;
    let living_east = provider(&east, [2]).await;
    let living_west = provider(&west, [12]).await;
    site(&east, "set-policy orders failover:2").await;
    link(&east, &west.address, "").await;

    frozen_east.freeze();
    wait_for_healthy(&east, [2]).await;
    assert_eq!(resolve(dns).await, Ports::from([2]));
    assert_eq!(Endpoints::of(&east).await.next().await, 1);

    // The new instance arrives after the suspicion, which must not count at the other site.
    frozen_west.freeze();
    wait_for_healthy(&west, [12]).await;
    publish(&living_west, "orders", [12, 13]).await;
    drop(living_east);
    wait_for_healthy(&east, [11, 12, 13]).await;
}

/// Callers of `orders` at one node, over each protocol.
struct Callers<'a> {
    node: &'a NodeProcess,
    dns_port: u16,
    xds: Endpoints,
    /// A gRPC subscriber that records each push, even one that changes nothing.
    raw: FakeSdk,
    sdk_listener: Arc<Listener>,
    _sdk: NamingService,
    /// The timestamp of the last list over HTTP.
    last_ref_time: u64,
}

impl<'a> Callers<'a> {
    async fn connect(node: &'a NodeProcess, dns_port: u16) -> Self {
        let sdk = client(&node.address).await;
        let raw = node.connect(AGENT).await;
        let xds = Endpoints::of(node).await;

        let sdk_listener = subscribe(&sdk, "orders").await;
        raw.subscribe("orders").await;
        Self {
            node,
            dns_port,
            xds,
            raw,
            sdk_listener,
            _sdk: sdk,
            last_ref_time: 0,
        }
    }

    /// Checks that the next list has these instances in each protocol. Returns the metadata of the
    /// first instance.
    async fn get(&mut self, ports: &[u16]) -> Value {
        let ports: Ports = ports.iter().copied().collect();
        assert_eq!(self.xds.next().await, ports.len());
        eventually("the SDK has them", async || {
            self.sdk_listener.lists().last() == Some(&ports)
        })
        .await;
        assert_eq!(resolve(self.dns_port).await, ports);

        let target = "/nacos/v1/ns/instance/list?serviceName=orders";
        let list = self.node.try_get(target).await.expect("a list");
        let ref_time = list["lastRefTime"].as_u64().expect("a time");
        assert!(ref_time > self.last_ref_time, "{list}");
        self.last_ref_time = ref_time;

        assert_eq!(list["hosts"][0]["clusterName"], "blue");
        list["hosts"][0]["metadata"].clone()
    }

    /// All lists that the SDK has got, without repetitions.
    fn sdk_lists(&self) -> Vec<Vec<u16>> {
        let mut lists = self.sdk_listener.lists();
        lists.dedup();
        lists.into_iter().map(Vec::from_iter).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_protocols_get_the_reserve_in_one_step_and_return() {
    let data = tempdir().expect("a directory");
    let dns = free_ports(1).expect("a free port")[0];
    let east = start(&data, &format!("--dns-port {dns}")).await;
    let west = start(&data, "").await;
    let local = provider(&east, [1]).await;
    let remote = provider(&west, [11]).await;
    let mut callers = Callers::connect(&east, dns).await;
    callers.get(&[1]).await;

    link(&east, &west.address, "--failback-delay 1h").await;

    // The unused standby site is imported, but not counted. It ends with the instances 11 and 12.
    for last in (12..=16_u16).rev() {
        publish(&remote, "orders", 11..=last).await;
        status(&east, "imported", last - 10).await;
    }
    eventually("all is written", async || writes(&east).await == 10.0).await;

    let services = east.try_get("/roster/v1/services").await.expect("services");
    assert_eq!(services["services"][0]["instanceCount"], 1);

    // The callers fail over when the local provider ends.
    drop(local);
    let metadata = callers.get(&[11, 12]).await;
    assert_eq!(metadata, json!({"zone": "a", "roster.site": "west"}));

    let pushes = callers.raw.lists();
    let before_failover = pushes.iter().filter(|list| list.contains(&1)).count();
    assert!(
        before_failover <= 1,
        "an unused standby site causes no push: {pushes:?}"
    );

    // A link in use can neither be removed nor import less.
    let rejection = run(&east, "site unlink west", &[])
        .await
        .expect_err("callers depend on it");
    assert!(rejection.contains(AGENT), "{rejection}");
    assert!(rejection.contains("(xDS) reads"), "{rejection}");

    let relink = format!("site link west {}", west.address);
    let other_services = format!("{relink} --services other:*:*");
    run(&east, &other_services, &[])
        .await
        .expect_err("callers depend on it");

    let other_login = [("ROSTER_SOURCE_LOGIN", "other:password")];
    for result in [
        run(&east, &format!("{relink} --max-instances 1"), &[]).await,
        run(&east, &relink, &other_login).await,
        run(&east, "site link west 127.0.0.1:1", &[]).await,
    ] {
        let rejection = result.expect_err("it may import less");
        assert!(rejection.contains("is not safe now"), "{rejection}");
    }

    // The commands and the metrics report the failover.
    for command in ["site status", "doctor", "service losses"] {
        eventually(command, async || {
            let (Ok(said) | Err(said)) = run(&east, command, &[]).await;
            said.contains("failover")
        })
        .await;
    }

    eventually("a metric says so", async || {
        metric(&east.metrics().await, "roster_failover_services", "west") == 1.0
    })
    .await;

    // The callers return to a new local provider only after the failback delay.
    let _local = provider(&east, [2]).await;
    assert_eq!(east.ports("orders").await, Some([11, 12].into()));
    let story = run(&east, "explain orders", &[]).await.expect("explains");
    assert!(story.contains("Its origin is west"), "{story}");
    assert!(story.contains("the site west instead"), "{story}");
    let found = run(&east, "service search", &[]).await.expect("a list");
    let availability = "2 of 3, 1 unused after a site failover";
    assert!(found.contains(availability), "{found}");

    link(&east, &west.address, "--failback-delay 1s").await;
    assert_eq!(callers.get(&[2]).await, json!({"zone": "a"}));

    // The callers follow the policy of the service.
    site(&east, "set-policy orders merge").await;
    callers.get(&[2, 11, 12]).await;

    site(&east, "set-policy orders local").await;
    callers.get(&[2]).await;

    site(&east, "set-policy orders failover:2").await;
    callers.get(&[11, 12]).await;

    // Without the link, the instances of the other site are removed.
    site(&east, "unlink west").await;

    callers.get(&[2]).await;
    eventually("its instances are removed", async || {
        metric(&east.metrics().await, "roster_instances", "") == 1.0
    })
    .await;
    assert!(site(&east, "status").await.contains("no site is linked"));

    // No step has shown an empty or a partial list on the way.
    let steps: [&[u16]; 7] = [&[1], &[11, 12], &[2], &[2, 11, 12], &[2], &[11, 12], &[2]];
    assert_eq!(callers.sdk_lists(), steps);

    link(&east, &west.address, "--services other:*:*").await;
    eventually("a link without services warns", async || {
        site(&east, "status").await.contains("shows no instance")
    })
    .await;
    site(&east, "unlink west").await;

    let link_to_itself = format!("site link west {}", east.address);
    for wrong in [
        "site unlink west",
        "site set-policy orders failover:0",
        &link_to_itself,
    ] {
        run(&east, wrong, &[]).await.expect_err(wrong);
    }
}

const READER_LOGIN: &str = "reader:of-the-reader";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_uses_tls_and_gets_what_its_login_may_read() {
    let data = tempdir().expect("a directory");
    let east = start(&data, "").await;
    let certs = data.path().display();
    let create = format!("cert create 127.0.0.1 --dir {certs}");
    run(&east, &create, &[]).await.expect("certificates");

    let tls = format!(
        "--tls-certificate-file {certs}/127.0.0.1.pem --tls-key-file {certs}/127.0.0.1.key"
    );
    let settings = format!("{tls} --auth on --admin-password of-the-admin");
    let west = start(&data, &settings).await;
    let token = admin_token(&west).await;
    add_reader_of_the_default_group(&west, &token).await;

    // The link does not ask for the second service, and its login may not read the third.
    let port = west.launch.port;
    let register = format!("/nacos/v1/ns/instance?accessToken={token}");
    for service in ["orders", "bills", "orders&groupName=secret"] {
        let instance = format!("serviceName={service}&ip=127.0.0.1&port={port}&ephemeral=false");
        west.ok_with("POST", &register, &instance).await;
    }

    let ca = format!("--source-ca {certs}/ca.pem");
    for (options, login, why) in [
        ("", READER_LOGIN, "certificate"),
        (ca.as_str(), "reader:wrong", "password"),
        (ca.as_str(), "", "ROSTER_SOURCE_LOGIN"),
    ] {
        let result = link_over_tls(&east, &west, options, login).await;
        let error = result.expect_err(why);
        assert!(error.contains(why), "{error}");
    }

    link_over_tls(&east, &west, &ca, READER_LOGIN)
        .await
        .expect("links");
    assert_eq!(status(&east, "state", "following").await["imported"], 1);
    lists(&east, "orders", [port]).await;

    // The password is shown nowhere.
    let audit = run(&east, "audit --json", &[]).await.expect("entries");
    let page = east.ok("GET", "/console/origins").await;
    assert!(page.contains(&west.address));
    let status = site(&east, "status --json").await;

    for text in [audit, page, status, east.log(), west.log()] {
        assert!(!text.contains("of-the-reader"), "{text}");
    }
}

async fn admin_token(node: &Node) -> String {
    until("the admin logs in", DEADLINE, async || {
        let form = "username=nacos&password=of-the-admin";
        let (_, body) = node
            .http_with("POST", "/nacos/v3/auth/user/login", form)
            .await;
        let answer: Value = serde_json::from_str(&body).ok()?;
        answer["accessToken"].as_str().map(str::to_owned)
    })
    .await
}

async fn add_reader_of_the_default_group(node: &Node, admin_token: &str) {
    let users = format!("/nacos/v3/auth/user?accessToken={admin_token}");
    node.ok_with("POST", &users, "username=reader&password=of-the-reader")
        .await;

    let as_admin = [("ROSTER_LOGIN", "nacos:of-the-admin")];
    for words in [
        "role assign readers reader",
        "role grant readers public:DEFAULT_GROUP:* r",
    ] {
        run(node, words, &as_admin).await.expect(words);
    }
}

async fn link_over_tls(
    east: &Node,
    west: &Node,
    options: &str,
    login: &str,
) -> Result<String, String> {
    let address = &west.address;
    let words = format!("site link west https://{address} --services public:*:ord* {options}");
    run(east, &words, &[("ROSTER_SOURCE_LOGIN", login)]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ring_of_three_sites_has_no_loops_and_no_ghosts() {
    let data = tempdir().expect("a directory");
    let (ring, mut providers) = (
        [
            start(&data, "").await,
            start(&data, "").await,
            start(&data, "").await,
        ],
        Vec::new(),
    );
    for (node, port) in ring.iter().zip(1..) {
        providers.push(provider(node, [port]).await);
        site(node, "set-policy orders merge").await;
        link(node, &ring[usize::from(port) % 3].address, "").await;
    }
    for expected in [
        [&[1, 2][..], &[2, 3], &[3, 1]],
        [&[1, 2], &[2], &[1]],
        [&[1], &[], &[1]],
        [&[], &[], &[]],
    ] {
        for (node, ports) in ring.iter().zip(expected) {
            lists(node, "orders", ports.iter().copied()).await;
        }
        providers.pop();
    }
    for node in &ring {
        eventually("one instance came and went", async || {
            writes(node).await == 2.0
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_link_changes_no_list_and_resumes_with_the_changes() {
    let data = tempdir().expect("a directory");
    let (east, west) = (start(&data, "").await, start(&data, "").await);
    let (_local, remote, line) = (
        provider(&east, [1]).await,
        provider(&west, 1_000..2_000).await,
        Line::to(&west).await,
    );
    publish(&remote, "bills", [11, 12]).await;
    link(&east, &line.address, "--failback-delay 1h").await;
    line.is_cut.send_replace(true);
    let (age, copy) = (
        status(&east, "state", "stale").await["ageMillis"].as_u64(),
        line.received.swap(0, Relaxed),
    );
    publish(&remote, "bills", [12, 13]).await;
    eventually("the age grows", async || {
        status(&east, "state", "stale").await["ageMillis"].as_u64() > age
    })
    .await;
    eventually("a metric says so", async || {
        metric(&east.metrics().await, "roster_origin_stale", "west") == 1.0
    })
    .await;
    let (said, findings) = (
        site(&east, "status").await,
        east.ok("GET", "/roster/v1/doctor").await,
    );
    assert!(
        said.contains("west: stale")
            && said.contains("age of the data")
            && findings.contains("west"),
        "{said}{findings}"
    );
    assert_eq!(
        [east.ports("orders").await, east.ports("bills").await],
        [Some([1].into()), Some([11, 12].into())]
    );
    line.is_cut.send_replace(false);
    lists(&east, "bills", [12, 13]).await;
    assert!(
        line.received.load(Relaxed) < copy / 10,
        "{:?} of {copy} bytes",
        line.received
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_services_are_replaced_without_a_gap_and_stay_within_the_budget() {
    let data = tempdir().expect("a directory");
    let (east, west) = (start(&data, "").await, start(&data, "").await);
    let (remote, subscriber) = (provider(&west, 1..=100).await, east.connect(AGENT).await);
    link(&east, &west.address, "").await;
    assert_eq!(subscriber.subscribe("orders").await.len(), 100);
    // An event has 100 addresses. The removed ones come first here. The last change is so large
    // that the whole service is sent.
    for ports in [256..356, 512..762, 768..968, 1_024..2_024] {
        publish(&remote, "orders", ports.clone()).await;
        eventually("it is pushed", async || {
            subscriber.lists().pop() == Some(ports.clone().collect())
        })
        .await;
    }
    let sizes: BTreeSet<_> = subscriber.lists().iter().map(Ports::len).collect();
    assert_eq!(sizes.first(), Some(&100));

    link(
        &east,
        &west.address,
        "--max-instances 150 --failback-delay 0s --waive subscribers",
    )
    .await;
    status(&east, "imported", 150).await;
    eventually("the rest goes", async || {
        east.ports("orders")
            .await
            .is_some_and(|ports| ports.len() == 150)
    })
    .await;
    assert!(
        site(&east, "status")
            .await
            .contains("imported instances: is reached")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_takes_over_a_link_without_a_gap() {
    let data = tempdir().expect("a directory");
    let (mut east, west) = (
        Cluster::start_with(LONG_WRITE_TIMEOUT).await,
        start(&data, "").await,
    );
    let remote = provider(&west, [11, 12]).await;
    same_state(&east.all(), DEADLINE).await;
    let follower = link(&east.nodes[0], &west.address, "--failback-delay 0s").await["node"].clone();
    all_show(&east.all(), "orders", &[11, 12].into(), DEADLINE).await;
    let mut follower = east.nodes.remove(
        east.nodes
            .iter()
            .position(|node| follower == node.address)
            .expect("a member"),
    );
    let subscriber = east.nodes[0].connect(AGENT).await;
    subscriber.subscribe("orders").await;
    follower.kill();
    publish(&remote, "orders", [12, 13]).await;
    all_show(&east.all(), "orders", &[12, 13].into(), 2 * DEADLINE).await;
    follower.start_again();
    status(&east.nodes[0], "node", follower.address.clone()).await;
    publish(&remote, "orders", [12, 13, 14]).await;
    eventually("the first node follows again", async || {
        subscriber.lists().pop() == Some([12, 13, 14].into())
    })
    .await;
    assert!(
        subscriber.lists().iter().all(|list| list.contains(&12)),
        "{:?}",
        subscriber.lists()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_site_restarts_without_the_other() {
    let data = tempdir().expect("a directory");
    let (mut east, mut west) = (start(&data, "").await, start(&data, "").await);
    let _remote = provider(&west, [11]).await;
    link(
        &east,
        &west.address,
        "--failback-delay 1h --services public:DEFAULT_GROUP:orders",
    )
    .await;
    west.kill();
    status(&east, "state", "stale").await;
    west.launch.data = data.path().join("empty");
    west.start_again();
    assert_eq!(status(&east, "state", "following").await["imported"], 0);
    status(&east, "held", 1).await;

    west.kill();
    east.stop().await;
    east.start_again();
    east.wait_until_ready().await;
    assert_eq!(east.ports("orders").await, Some([11].into()));
    let _local = provider(&east, [1]).await;
    site(&east, "set-policy orders local").await;
    lists(&east, "orders", [1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "half a minute; run by make verify-all"]
async fn a_quiet_site_is_heard_and_a_hanging_one_is_left() {
    let (_machine, data) = (MACHINE.read().await, tempdir().expect("a directory"));
    let (east, west) = (start(&data, "").await, start(&data, "").await);
    let (_remote, line) = (provider(&west, [11]).await, Line::to(&west).await);
    link(&east, &line.address, "--failback-delay 1h").await;
    link(&west, &east.address, "--services public:*:busy").await;
    let local = provider(&east, [1]).await;
    publish(&local, "busy", [1]).await;
    lists(&west, "busy", [1]).await;
    site(&west, "set-policy busy local").await;
    // The west keeps changing, but only in what it does not pass on.
    let (mut port, mut oldest, before) = (1, 0, line.received.load(Relaxed));
    eventually("the west says that it lives", async || {
        for _ in 0..10 {
            port += 1;
            publish(&local, "busy", [port]).await;
        }
        let age = status(&east, "state", "following").await["ageMillis"]
            .as_u64()
            .expect("an age");
        oldest = age.max(oldest);
        age + 5_000 < oldest
    })
    .await;
    assert!(line.received.load(Relaxed) - before < 1_000 && !east.log().contains("cannot follow"));
    assert_eq!(east.ports("orders").await, Some([11].into()));
    west.signal(Signal::STOP);
    lists(&east, "orders", [1]).await;
}
