//! A developer with read-only permissions asks why a service gets no traffic. `roster explain` and
//! the service's page in the console give the true cause first.

use roster_net::http::plaintext_client_builder;
use serde_json::{Value, json};

use crate::{
    explain::killable_client,
    rotation::{SETTINGS, new_password, run, try_login},
    support::{
        Cluster, DEADLINE, FakeSdk, FreezableClient, LONG_WRITE_TIMEOUT, Node, SUSPICION_SETTINGS,
        doctor, eventually, roster, until,
    },
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const PROD: [&str; 2] = ["prod", "DEFAULT_GROUP"];

/// Bob may read `prod` and `dev`, but not `vault`. Providers connect to the first node, and Bob
/// asks the last one.
struct Shop {
    cluster: Cluster,
    admin_token: String,
    bob_token: String,
    bob_password: String,
}

impl Shop {
    async fn open() -> Self {
        let settings = [&SETTINGS[..], &SUSPICION_SETTINGS, LONG_WRITE_TIMEOUT].concat();
        let cluster = Cluster::launch(&[&settings[..]; 3]);
        let node = &cluster.nodes[0];
        let admin_token = log_in(node, "nacos", "long-enough").await;

        let bob_password = new_password(node, "user create bob");
        for words in [
            "namespace create prod",
            "namespace create dev",
            "namespace create vault",
            "role assign developers bob",
            "role grant developers prod:*:* r",
            "role grant developers dev:*:* r",
        ] {
            run(node, words).expect(words);
        }
        let bob_token = log_in(&cluster.nodes[2], "bob", &bob_password).await;
        Self {
            cluster,
            admin_token,
            bob_token,
            bob_password,
        }
    }

    fn admin(&self, words: &str) {
        run(&self.cluster.nodes[0], words).expect(words);
    }

    async fn client(&self) -> FakeSdk {
        let client = self.cluster.nodes[0].connect(JAVA).await;
        client.with_token(self.admin_token.clone())
    }

    async fn provider(&self, place: [&str; 2], service: &str, ip: &str) -> FakeSdk {
        let client = self.client().await;
        register(&client, place, service, ip).await;
        client
    }

    /// Gives a service an instance that has left on purpose, which must not be blamed later.
    async fn scale_in(&self, service: &str) {
        let client = self.provider(PROD, service, "10.0.9.9").await;
        let answer = change(&client, "deregisterInstance", PROD, service, "10.0.9.9").await;
        assert_eq!(answer["resultCode"], 200, "{answer}");
    }

    async fn publish(&self, content: &str) {
        let token = &self.admin_token;
        let target = format!(
            "/nacos/v1/cs/configs?tenant=prod&group=g&dataId=app.yaml&content={content}&accessToken={token}"
        );
        self.cluster.nodes[0].ok("POST", &target).await;
    }

    /// All that `roster explain` prints for Bob, without warnings.
    fn explain(&self, service: &str, namespace: &str) -> String {
        let output = roster()
            .args(["explain", service, "-n", namespace])
            .args(["--server", &self.cluster.nodes[2].address])
            .env("ROSTER_LOGIN", format!("bob:{}", self.bob_password))
            .output()
            .expect("it starts");
        let text = if output.status.success() {
            output.stdout
        } else {
            output.stderr
        };
        String::from_utf8(text).expect("text")
    }

    /// The page of a service in `prod`, as Bob sees it.
    async fn page(&self, service: &str) -> String {
        let address = &self.cluster.nodes[2].address;
        let url = format!("http://{address}/console/service?namespace=prod&service={service}");
        let client = plaintext_client_builder().build().expect("a client");
        let request = client
            .get(url)
            .header("cookie", format!("roster-session={}", self.bob_token));
        request
            .send()
            .await
            .expect("a response")
            .text()
            .await
            .expect("a page")
    }

    /// Waits until the first line of `explain` and the first paragraph of the page have these
    /// texts, in this order.
    async fn check_first(&self, service: &str, texts: &[&str]) {
        let what = format!("{service} is explained by {texts:?}");
        eventually(&what, async || {
            let (explanation, page) = (self.explain(service, "prod"), self.page(service).await);
            assert!(
                !explanation.contains("vault") && !page.contains("vault"),
                "{explanation} {page}"
            );

            let line = explanation.lines().next().unwrap_or_default();
            let paragraph = first_paragraph(&page);
            eprintln!("explain: {line}\npage: {paragraph}");
            has_in_order(line, texts) && has_in_order(paragraph, texts)
        })
        .await;
    }
}

async fn log_in(node: &Node, user: &str, password: &str) -> String {
    until("the user logs in", DEADLINE, async || {
        try_login(node, user, password).await
    })
    .await
}

async fn change(
    client: &FakeSdk,
    kind: &str,
    [namespace, group]: [&str; 2],
    service: &str,
    ip: &str,
) -> Value {
    let request = json!({"type": kind, "namespace": namespace, "groupName": group,
        "serviceName": service, "instance": {"ip": ip, "port": 80}});
    client
        .call("InstanceRequest", request)
        .await
        .expect("answered")
}

async fn register(client: &FakeSdk, place: [&str; 2], service: &str, ip: &str) {
    let answer = change(client, "registerInstance", place, service, ip).await;
    assert_eq!(answer["resultCode"], 200, "{answer}");
}

async fn subscribe(client: &FakeSdk, service: &str) {
    let request = json!({"namespace": "prod", "groupName": "DEFAULT_GROUP", "serviceName": service, "subscribe": true});
    let answer = client.call("SubscribeServiceRequest", request).await;
    assert_eq!(answer.expect("answered")["resultCode"], 200);
}

/// The first paragraph below the title of a page.
fn first_paragraph(page: &str) -> &str {
    let (_, content) = page.split_once("</h1>").unwrap_or_default();
    let (_, paragraph) = content.split_once("<p").unwrap_or_default();
    paragraph.split_once("</p>").unwrap_or_default().0
}

fn has_in_order(text: &str, parts: &[&str]) -> bool {
    let rest = parts
        .iter()
        .try_fold(text, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_developer_gets_the_true_cause_first_for_eight_kinds_of_failure() {
    let shop = Shop::open().await;
    check_crash(&shop).await;
    check_freeze(&shop).await;
    check_wrong_namespace(&shop).await;
    check_wrong_group(&shop).await;
    check_missing_permission(&shop).await;
    check_drain(&shop).await;
    check_maintenance(&shop).await;
    check_fatal_config(&shop).await;
}

async fn check_crash(shop: &Shop) {
    shop.scale_in("crashed").await;
    let (client, relay) = killable_client(&shop.cluster.nodes[0]).await;
    let client = client.with_token(shop.admin_token.clone());
    register(&client, PROD, "crashed", "10.0.0.1").await;
    eventually("the instance is replicated", async || {
        shop.explain("crashed", "prod")
            .contains("is registered and healthy")
    })
    .await;
    register(&client, PROD, "crashed", "10.0.0.1").await;
    relay.abort();

    shop.check_first("crashed", &["10.0.0.1:80", "killed or crashed"])
        .await;
}

async fn check_freeze(shop: &Shop) {
    shop.scale_in("frozen").await;
    let mut provider = FreezableClient::connect(&shop.cluster.nodes[0], JAVA).await;
    provider.client = provider.client.with_token(shop.admin_token.clone());
    register(&provider.client, PROD, "frozen", "10.0.0.2").await;
    provider.freeze();

    // Suspicion leaves the only instance in the lists, and takes it out when there is another one.
    let cause = ["10.0.0.2:80", "may be frozen"];
    shop.check_first("frozen", &cause).await;
    let _other = shop.provider(PROD, "frozen", "10.0.1.2").await;
    shop.check_first("frozen", &["10.0.0.2:80", "is unhealthy", "frozen"])
        .await;
}

async fn check_wrong_namespace(shop: &Shop) {
    let _providers = [
        shop.provider(["dev", "DEFAULT_GROUP"], "payment", "10.0.0.3")
            .await,
        shop.provider(["dev", "canary"], "payment", "10.0.1.3")
            .await,
        shop.provider(["vault", "DEFAULT_GROUP"], "payment", "10.0.2.3")
            .await,
    ];

    // Without callers, the service does not exist in `prod`.
    shop.check_first(
        "payment",
        &["provider may be down", "namespace dev", "group canary"],
    )
    .await;

    let caller = shop.client().await;
    subscribe(&caller, "payment").await;
    let texts = [
        "provider may be down",
        "another namespace",
        "DEFAULT_GROUP of namespace dev",
        "canary of namespace dev",
    ];
    shop.check_first("payment", &texts).await;
}

async fn check_wrong_group(shop: &Shop) {
    let _provider = shop.provider(["prod", "shop"], "cart", "10.0.0.4").await;
    let caller = shop.client().await;
    subscribe(&caller, "cart").await;

    shop.check_first(
        "cart",
        &[
            "provider may be down",
            "cart in group shop of namespace prod",
        ],
    )
    .await;
}

async fn check_missing_permission(shop: &Shop) {
    let client = shop.cluster.nodes[0]
        .connect(JAVA)
        .await
        .with_token(shop.bob_token.clone());
    for place in [PROD, ["vault", "DEFAULT_GROUP"]] {
        let answer = change(&client, "registerInstance", place, "billing", "10.0.0.5").await;
        assert_eq!(answer["errorCode"], 403, "{answer}");
    }

    let texts = [
        "was denied",
        "bob",
        "write permission",
        "prod:DEFAULT_GROUP:naming/billing",
    ];
    shop.check_first("billing", &texts).await;
    let hidden = shop.explain("billing", "vault");
    assert!(!hidden.contains("was denied at"), "{hidden}");

    // A registration that succeeds ends the problem. The next denial is one again.
    let _provider = shop.provider(PROD, "billing", "10.0.1.5").await;
    eventually("the denial is no longer the first answer", async || {
        has_in_order(
            &shop.explain("billing", "prod"),
            &["is registered and healthy", "was denied"],
        ) && !shop.page("billing").await.contains("was denied")
    })
    .await;
    change(&client, "registerInstance", PROD, "billing", "10.0.0.5").await;
    shop.check_first("billing", &["was denied", "attempts: 2"])
        .await;
}

async fn check_drain(shop: &Shop) {
    shop.scale_in("mail").await;
    let _providers = [
        shop.provider(PROD, "mail", "10.0.0.6").await,
        shop.provider(PROD, "mail", "10.0.1.6").await,
    ];
    shop.admin("instance drain mail 10.0.1.6:80 -n prod");

    shop.check_first("mail", &["10.0.1.6:80", "nacos drained it"])
        .await;
}

async fn check_maintenance(shop: &Shop) {
    shop.scale_in("stock").await;
    let _providers = [
        shop.provider(PROD, "stock", "10.0.0.7").await,
        shop.provider(PROD, "stock", "10.0.1.7").await,
    ];
    shop.admin("host drain 10.0.1.7 --reason kernel -n prod");

    shop.check_first("stock", &["10.0.1.7:80", "into maintenance", "kernel"])
        .await;
}

async fn check_fatal_config(shop: &Shop) {
    shop.scale_in("search").await;
    shop.publish("good").await;
    let (client, relay) = killable_client(&shop.cluster.nodes[0]).await;
    let client = client.with_token(shop.admin_token.clone());
    register(&client, PROD, "search", "127.0.0.1").await;
    let config = json!({"tenant": "prod", "group": "g", "dataId": "app.yaml", "md5": ""});
    let request = json!({"listen": true, "configListenContexts": [config]});
    let answer = client.call("ConfigBatchListenRequest", request).await;
    assert_eq!(answer.expect("answered")["resultCode"], 200);

    shop.publish("fatal").await;
    relay.abort();

    shop.check_first(
        "search",
        &[
            "Probable cause",
            "nacos published",
            "app.yaml",
            "A client on the host of 127.0.0.1:80",
        ],
    )
    .await;
}

/// A node that has just been restored has no record that the service ever ran in `prod`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_does_not_send_callers_to_another_environment() {
    let cluster = Cluster::start().await;
    let node = &cluster.nodes[0];
    let client = node.connect(JAVA).await;
    for namespace in ["dev", "staging"] {
        register(&client, [namespace, "DEFAULT_GROUP"], "payment", "10.0.0.1").await;
    }
    subscribe(&client, "payment").await;

    let (code, finding) = until("the doctor reports the service", DEADLINE, async || {
        let (code, findings) = doctor(node).await;
        let mut findings = findings.as_array()?.iter();
        Some((
            code,
            findings
                .find(|finding| finding["kind"] == "not-registered")?
                .clone(),
        ))
    })
    .await;

    assert_eq!((code, &finding["severity"]), (Some(1), &json!("critical")));
    let advice = finding["advice"].as_str().expect("advice");
    assert!(advice.starts_with("Its provider may be down"), "{advice}");
    assert!(
        has_in_order(advice, &["namespace dev", "namespace staging"]),
        "{advice}"
    );
}
