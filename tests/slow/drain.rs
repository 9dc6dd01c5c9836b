//! Instances are drained and stopped while clients call them.

use std::{
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use nacos_sdk::api::naming::{NamingService, ServiceInstance};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{
    incidents::says,
    support::{
        Cluster, DEADLINE, MACHINE, call_within, client, connect_to_all, eventually, leader,
        same_state, shown, subscribe,
    },
};

const DRAINS: usize = 30;
const GRACE: Duration = Duration::from_millis(100);
const SERVICE: &str = "orders";

/// A drain needs all nodes in the Raft group. On a busy machine they are slow, and that must not
/// cause elections.
async fn start(settings: &[&str]) -> Cluster {
    let cluster = Cluster::start_with(
        &[
            &["--write-timeout", "20s", "--raft-election-timeout", "3s"],
            settings,
        ]
        .concat(),
    )
    .await;
    leader(&cluster.nodes).await;
    same_state(&Vec::from_iter(&cluster.nodes), 3 * DEADLINE).await;
    cluster
}

/// A program that answers calls while it runs. It counts them.
///
/// It keeps its port while it is stopped. It could not be sure to get it again: a process that
/// another test is just starting has a copy of each socket.
struct Server {
    port: u16,
    calls: Arc<AtomicU64>,
    runs: Arc<AtomicBool>,
}

impl Server {
    async fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0))
            .await
            .expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let (calls, runs) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(true)));
        let (counted, answers) = (calls.clone(), runs.clone());
        tokio::spawn(async move {
            while let Ok((mut caller, _)) = listener.accept().await {
                if answers.load(SeqCst) {
                    counted.fetch_add(1, Relaxed);
                    tokio::spawn(async move { caller.write_all(b"ok").await });
                }
            }
        });
        Self { port, calls, runs }
    }

    /// Waits until this is called more often than now.
    async fn is_called(&self) {
        let before = self.calls.load(Relaxed);
        eventually("a call arrives", async || self.calls.load(Relaxed) > before).await;
    }

    fn instance(&self) -> ServiceInstance {
        ServiceInstance {
            ip: "127.0.0.1".to_owned(),
            port: self.port.into(),
            ..Default::default()
        }
    }
}

async fn is_answered(port: u16) -> bool {
    let talk = async {
        let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
        let mut answer = String::new();
        server.read_to_string(&mut answer).await?;
        std::io::Result::Ok(answer == "ok")
    };
    timeout(DEADLINE, talk)
        .await
        .is_ok_and(|answer| answer.unwrap_or(false))
}

/// Calls instances that the SDK chooses, one after the other. Returns the ports of failed calls,
/// and how many succeeded.
///
/// A call that took longer than the grace period may fail. That happens on a busy machine.
async fn call_all_the_time(client: NamingService, ended: Arc<AtomicU64>) -> (Vec<u16>, u64) {
    let (mut failed, mut succeeded) = (Vec::new(), 0);
    while ended.load(Relaxed) == 0 {
        let began = Instant::now();
        let chosen = client
            .select_one_healthy_instance(SERVICE.to_owned(), None, Vec::new(), true)
            .await;
        let port = u16::try_from(chosen.expect("an instance").port).expect("a port");
        if is_answered(port).await {
            succeeded += 1;
        } else if began.elapsed() < GRACE {
            failed.push(port);
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    (failed, succeeded)
}

/// Sends a request for a drain to the node at `address`.
async fn ask(address: &str, body: Value) -> Value {
    let answer = call_within(
        2 * DEADLINE,
        address,
        "POST",
        "/roster/v1/instances/drain",
        &body.to_string(),
    )
    .await;
    let (status, body) = answer.expect("answered");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

/// A node that has never heard of an instance has nothing to drain. Drains do not wait for readers
/// of this list.
async fn wait_until_known(cluster: &Cluster, port: u16) {
    for node in &cluster.nodes {
        let target = format!("/roster/v1/instances?service={SERVICE}");
        let has_it = async || {
            node.try_get(&target)
                .await
                .is_some_and(|list| shown(&list).contains(&port))
        };
        eventually("the node has the instance", has_it).await;
    }
}

/// Drains one instance. This must succeed.
async fn drain(address: &str, ip: &str, port: u16) {
    let (timeout, grace) = (DEADLINE.as_millis(), GRACE.as_millis());
    let body = json!({"service": SERVICE, "ip": ip, "port": port, "timeoutMillis": timeout, "graceMillis": grace});
    let result = ask(address, body).await;
    assert_eq!(
        (&result["drained"], &result["instanceCount"]),
        (&json!(true), &json!(1)),
        "{result}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_within_the_grace_period_fails_when_instances_are_drained_and_stopped() {
    let _machine = MACHINE.read().await;
    let cluster = start(&[]).await;
    let callers = connect_to_all(&cluster, 1).await;
    let publisher = client(&cluster.addresses()).await;
    let register = async |server: &Server| {
        let registered = publisher.register_instance(SERVICE.to_owned(), None, server.instance());
        timeout(DEADLINE, registered)
            .await
            .expect("in time")
            .expect("registers");
    };
    let stays = Server::start().await;
    let other = client(&cluster.addresses()).await;
    other
        .register_instance(SERVICE.to_owned(), None, stays.instance())
        .await
        .expect("registers");

    let ended = Arc::new(AtomicU64::new(0));
    let mut calling = JoinSet::new();
    for client in callers.iter().flatten() {
        let listener = subscribe(client, SERVICE).await;
        listener.wait_for(&[stays.port].into(), DEADLINE).await;
        calling.spawn(call_all_the_time(client.clone(), ended.clone()));
    }
    // The program starts again and again with the same address, as a systemd unit does.
    let server = Server::start().await;
    let port = server.port;
    for round in 0..DRAINS {
        server.runs.store(true, SeqCst);
        register(&server).await;
        if round == 0 {
            wait_until_known(&cluster, port).await;
        }
        server.is_called().await;
        drain(&cluster.nodes[round % 3].address, "127.0.0.1", port).await;
        server.runs.store(false, SeqCst);
        for client in callers.iter().flatten() {
            let list = client
                .get_all_instances(SERVICE.to_owned(), None, Vec::new(), true)
                .await
                .expect("a list");
            assert!(
                list.iter().all(|instance| instance.port != i32::from(port)),
                "round {round}: {list:?}"
            );
        }
    }
    ended.store(1, Relaxed);
    let results = calling.join_all().await;
    assert!(
        results
            .iter()
            .all(|(failed, succeeded)| failed.is_empty() && *succeeded > 0),
        "{results:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_drains_an_instance_before_it_hears_that_it_started_again() {
    // Registrations that follow each other reach the other nodes late.
    let cluster = start(&["--unstable-sync-window", "2s"]).await;
    let (owner, asked) = (&cluster.nodes[0], &cluster.nodes[1]);
    let client = owner.connect("both").await;
    client.subscribe(SERVICE).await;
    let listed = || client.lists().last().map(|list| list.len());
    client.register(SERVICE, 80).await;
    wait_until_known(&cluster, 80).await;
    for round in 0..3 {
        eventually("the subscriber has the instance", async || {
            listed() == Some(1)
        })
        .await;
        drain(&asked.address, "10.0.0.1", 80).await;
        assert_eq!(listed(), Some(0), "round {round}");
        client.register(SERVICE, 80).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_names_nodes_that_do_not_answer() {
    let cluster = start(&[]).await;
    let asked = leader(&cluster.nodes).await;
    let (asked, silent) = (&cluster.nodes[asked], &cluster.nodes[(asked + 1) % 3]);
    let publisher = asked.connect("publisher").await;
    publisher.register(SERVICE, 80).await;
    let subscriber = silent.connect("subscriber").await;
    subscriber.subscribe(SERVICE).await;
    let ask = async |undo: bool| {
        ask(
            &asked.address,
            json!({"service": SERVICE, "ip": "10.0.0.1", "port": 80, "timeoutMillis": 1_000, "undo": undo}),
        )
        .await
    };
    eventually("all subscribers acknowledge", async || {
        ask(false).await["drained"] == true
    })
    .await;
    assert_eq!(
        subscriber.lists().last().map(|list| list.len()),
        Some(0),
        "the subscriber has no instance any more"
    );
    ask(true).await;
    silent.signal(Signal::STOP);
    let now = ask(false).await;
    // Its clients may not have noticed yet that it is down.
    let is_down = async || {
        asked
            .http("GET", "/roster/v1/cluster")
            .await
            .1
            .contains(r#""state":"down""#)
    };
    eventually("the silent node is down", is_down).await;
    let later = ask(false).await;
    silent.signal(Signal::CONT);
    for result in [now, later] {
        let shown = (
            &result["drained"],
            &result["unresponsiveNodes"],
            &result["downNodes"],
        );
        assert_eq!(
            shown,
            (&json!(false), &json!([silent.address]), &json!([])),
            "{result}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_maintenance_holds_at_all_nodes_until_it_expires() {
    let cluster = start(&[]).await;
    let (owner, asked, other) = (&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[2]);
    let publisher = owner.connect("publisher").await;
    publisher.register(SERVICE, 80).await;
    wait_until_known(&cluster, 80).await;
    let subscriber = other.connect("subscriber").await;
    subscriber.subscribe(SERVICE).await;
    let listed = || subscriber.lists().last().map(|list| list.len());

    let drain = "host drain 10.0.0.1 --reason reboot";
    says(
        asked,
        drain,
        &["services: orders", "no client routes to it now"],
    )
    .await;
    assert_eq!(listed(), Some(0));

    // Unlike a drain, it outlasts a new registration.
    publisher.register("billing", 81).await;
    publisher.register(SERVICE, 82).await;
    says(
        other,
        "instance list orders",
        &["10.0.0.1:82", "maintenance"],
    )
    .await;
    says(
        other,
        "instance disabled",
        &["reboot", "billing 10.0.0.1:81"],
    )
    .await;
    assert_eq!(listed(), Some(0));

    // It may expire before the clients have confirmed it, so the result does not matter.
    let shorten =
        json!({"ip": "10.0.0.1", "reason": "done", "durationMillis": 1, "timeoutMillis": 0});
    let path = "/roster/v1/hosts/maintenance";
    let answer = call_within(DEADLINE, &asked.address, "POST", path, &shorten.to_string()).await;
    assert_eq!(answer.expect("answered").0, 200);
    eventually("the instance is back", async || listed() == Some(1)).await;
    says(
        owner,
        "explain orders",
        &["The maintenance of its host has expired."],
    )
    .await;
}
