//! A password is rotated while its clients are connected to all nodes of a cluster.

use serde_json::{Value, json};

use crate::support::{
    Cluster, DEADLINE, FakeSdk, LONG_WRITE_TIMEOUT, Node, NodeProcess, Ports, call, eventually,
    metric, roster, run_command, shown, until,
};

pub const SETTINGS: [&str; 4] = ["--auth", "on", "--admin-password", "long-enough"];
pub const ADMIN_LOGIN: &str = "nacos:long-enough";
const JAVA: &str = "Nacos-Java-Client:v2.5.1";

/// Runs a command as the admin.
pub fn run(node: &Node, words: &str) -> Result<String, String> {
    run_command(
        roster()
            .args(words.split(' '))
            .args(["--server", &node.address])
            .env("ROSTER_LOGIN", ADMIN_LOGIN),
    )
}

/// Runs a command as the admin, and returns its JSON. Remarks on standard error follow that.
fn run_json(node: &Node, words: &str) -> Value {
    let printed = run(node, &format!("{words} --json")).expect(words);
    serde_json::from_str(printed.lines().next().expect("a line")).expect("JSON")
}

/// Runs a command that generates a password, and returns that.
pub fn new_password(node: &Node, words: &str) -> String {
    let answer = run_json(node, words);
    answer["password"].as_str().expect("a password").to_owned()
}

/// A token, or `None` if the node rejected the credentials or does not answer.
pub async fn try_login(node: &Node, user: &str, password: &str) -> Option<String> {
    let target = format!("/nacos/v1/auth/users/login?username={user}&password={password}");
    let (_, body) = call(&node.address, "POST", &target, "").await.ok()?;
    let login: Value = serde_json::from_str(&body).ok()?;
    Some(login["accessToken"].as_str()?.to_owned())
}

/// Connects as a user, as soon as the node knows its password and lets it read services.
async fn connect(node: &NodeProcess, user: &str, password: &str) -> FakeSdk {
    until("the user logs in", DEADLINE, async || {
        let token = try_login(node, user, password).await?;
        let client = FakeSdk::connect(node.launch.port, JAVA).await.ok()?;
        let client = client.with_token(token);
        ports(&client).await?;
        Some(client)
    })
    .await
}

async fn connect_as_admin(node: &NodeProcess) -> FakeSdk {
    connect(node, "nacos", "long-enough").await
}

/// The instances of `orders`. `None` if the node rejects the query.
async fn ports(client: &FakeSdk) -> Option<Ports> {
    let query = json!({"namespace": "", "groupName": "DEFAULT_GROUP", "serviceName": "orders"});
    let answer = client.call("ServiceQueryRequest", query).await.ok()?;
    (answer["resultCode"] == 200).then(|| shown(&answer))
}

/// Creates the user `app`, whose role `shop` may use the namespace `public`. Returns its password.
pub async fn create_application_user(node: &NodeProcess) -> String {
    connect_as_admin(node).await;
    let password = new_password(node, "user create app");
    for words in ["role assign shop app", "role grant shop public:*:* rw"] {
        run(node, words).expect(words);
    }
    password
}

/// Logs in as `app`, and registers an instance of `orders`.
pub async fn provider(node: &NodeProcess, password: &str, port: u16) -> FakeSdk {
    let client = connect(node, "app", password).await;
    client.register("orders", port).await;
    client
}

/// A cluster with a provider at each node. These have the ports 1 to 3.
struct Shop {
    cluster: Cluster,
    providers: Vec<FakeSdk>,
    /// The first password of `app`.
    password: String,
}

impl Shop {
    async fn open() -> Self {
        let settings = [&SETTINGS[..], LONG_WRITE_TIMEOUT].concat();
        let cluster = Cluster::launch(&[&settings[..]; 3]);
        let password = create_application_user(&cluster.nodes[0]).await;

        let mut providers = Vec::new();
        for (node, port) in cluster.nodes.iter().zip(1..) {
            providers.push(provider(node, &password, port).await);
        }
        let shop = Self {
            cluster,
            providers,
            password,
        };
        shop.wait_for(&[1, 2, 3]).await;
        shop
    }

    /// Waits until all nodes show exactly these instances.
    async fn wait_for(&self, expected: &[u16]) {
        let expected: Ports = expected.iter().copied().collect();
        for node in &self.cluster.nodes {
            let admin = connect_as_admin(node).await;
            eventually(
                &format!("{} shows {expected:?}", node.address),
                async || ports(&admin).await.as_ref() == Some(&expected),
            )
            .await;
        }
    }

    /// Waits until so many instances use the old password, as the first node finds on all nodes.
    async fn wait_for_old_instances(&self, expected: u64) {
        eventually("the rotation lists its clients", async || {
            let list = run_json(&self.cluster.nodes[0], "user rotations");
            let clients = list["rotations"][0]["clients"].as_array().expect("clients");
            let counts = clients
                .iter()
                .filter_map(|client| client["instanceCount"].as_u64());
            counts.sum::<u64>() == expected
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_instance_is_lost_in_a_rotation_under_traffic() {
    let mut shop = Shop::open().await;
    let node = &shop.cluster.nodes[0];
    let observer = connect_as_admin(node).await;
    observer.subscribe("orders").await;

    eventually("the plan counts the clients of all nodes", async || {
        let plan = run(node, "user set-password app --dry-run").expect("plans");
        plan.contains("This closes 3 connections with 3 instances")
    })
    .await;
    let new = new_password(node, "user set-password app --keep-old 1h");
    shop.wait_for_old_instances(3).await;

    // A process that restarts with the old password still gets in.
    let restarted = provider(&shop.cluster.nodes[1], &shop.password, 4).await;
    shop.wait_for(&[1, 2, 3, 4]).await;
    shop.wait_for_old_instances(4).await;
    drop(restarted);

    // A rolling update brings the new password, while the old providers go on with their requests.
    let mut expected = vec![1, 2, 3];
    let mut replacements = Vec::new();
    for (node, port) in shop.cluster.nodes.iter().zip(1..=3_u16) {
        for (client, port) in shop.providers.iter().zip(port..) {
            client.register("orders", port).await;
        }
        replacements.push(provider(node, &new, port + 10).await);
        expected.push(port + 10);
        shop.wait_for(&expected).await;

        drop(shop.providers.remove(0));
        expected.remove(0);
        shop.wait_for(&expected).await;
        shop.wait_for_old_instances(u64::from(3 - port)).await;
    }

    let finished = run(node, "user finish-rotation app").expect("finishes");
    assert!(finished.contains("has ended"), "{finished}");
    for node in &shop.cluster.nodes {
        eventually("the old password is rejected", async || {
            try_login(node, "app", &shop.password).await.is_none()
        })
        .await;
    }
    for (client, port) in replacements.iter().zip(11..) {
        client.register("orders", port).await;
    }
    shop.wait_for(&[11, 12, 13]).await;

    let last = Ports::from([11, 12, 13]);
    eventually("the subscriber has the last list", async || {
        observer.lists().last() == Some(&last)
    })
    .await;
    let lists = observer.lists();
    assert!(lists.iter().all(|list| list.len() >= 3), "{lists:?}");
    let losses = run_json(node, "service losses");
    let incidents = losses["incidents"].as_array().expect("a list");
    assert!(
        incidents
            .iter()
            .all(|incident| incident["severity"] != "critical"),
        "{losses}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_that_ends_at_once_is_a_loss_on_all_nodes() {
    let shop = Shop::open().await;
    let first = &shop.cluster.nodes[0];

    // Permissions add up, so this takes nothing away, and must not claim to.
    let printed = run(first, "role grant shop public:*:* r").expect("allows");
    assert!(printed.contains("still has rw on public:*:*"), "{printed}");
    assert!(!printed.contains("now has"), "{printed}");

    new_password(first, "user set-password app");
    shop.wait_for(&[]).await;

    for node in &shop.cluster.nodes {
        eventually("the node knows the loss and its cause", async || {
            let token = try_login(node, "nacos", "long-enough")
                .await
                .expect("a token");
            let target = format!("/roster/v1/doctor?local=true&accessToken={token}");
            let report = node.ok("GET", &target).await;
            report.contains("access-lost") && report.contains("missing instances: 3")
        })
        .await;
    }
    let losses = run_json(first, "service losses");
    assert_eq!(losses["incidents"][0]["severity"], "critical", "{losses}");
    let report = run(first, "doctor").expect_err("there is a problem");
    assert!(!report.starts_with("healthy"), "{report}");
    assert!(report.contains("missing instances: 3"), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_password_ends_at_its_time_without_a_quorum() {
    let mut shop = Shop::open().await;
    let (node, others) = shop.cluster.nodes.split_first_mut().expect("three nodes");
    let new = new_password(node, "user set-password app --keep-old 3s");
    others.iter_mut().for_each(NodeProcess::kill);

    eventually("only the new password works", async || {
        try_login(node, "app", &shop.password).await.is_none()
            && try_login(node, "app", &new).await.is_some()
    })
    .await;
    eventually("the node has disconnected its provider", async || {
        let metrics = node.metrics().await;
        metric(
            &metrics,
            "roster_disconnections_total",
            "permissions-changed",
        ) >= 1.0
    })
    .await;
}
