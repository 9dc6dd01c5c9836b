//! Who gets the secrets of a health check.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    task::JoinHandle,
};

use crate::support::{
    EmbeddedNode,
    auth::{ADMIN, auth_on, done, log_in, post_json, read, user},
    eventually, parsed,
};

/// An application that is healthy only for requests with the secret, and counts those.
struct Application {
    port: u16,
    secrets: Arc<AtomicUsize>,
    server: JoinHandle<()>,
}

impl Application {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let secrets = Arc::new(AtomicUsize::new(0));
        let counter = secrets.clone();
        let server = tokio::spawn(async move {
            loop {
                let Ok((mut stream, _)) = listener.accept().await else {
                    continue;
                };
                let mut status = 401;
                let mut lines = BufReader::new(&mut stream).lines();
                while let Ok(Some(line)) = lines.next_line().await
                    && !line.is_empty()
                {
                    if line.contains("s3cret") {
                        counter.fetch_add(1, Relaxed);
                        status = 200;
                    }
                }
                let response = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
                stream.write_all(response.as_bytes()).await.ok();
            }
        });
        Self {
            port,
            secrets,
            server,
        }
    }

    async fn gets_the_secret(&self) {
        let before = self.secrets.load(Relaxed);
        eventually("the secret arrives", async || {
            self.secrets.load(Relaxed) > before
        })
        .await;
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.server.abort();
    }
}

struct Scene {
    node: EmbeddedNode,
    admin: String,
    team: String,
}

impl Scene {
    async fn new() -> Self {
        let node = EmbeddedNode::start_with(auth_on).await;
        let admin = log_in(&node, "nacos", ADMIN).await;
        let team = user(&node, &admin, "team", "public:*:*", "rw").await;
        Self { node, admin, team }
    }

    /// Registers or deregisters an instance. It is unhealthy until a probe has reached it.
    async fn instance(&self, method: &str, application: &Application, token: &str) {
        let target = format!(
            "/nacos/v1/ns/instance?serviceName=ledger&ip=127.0.0.1&port={}&ephemeral=false&healthy=false",
            application.port
        );
        done(&self.node, method, &target, token).await;
    }

    async fn set_check(&self, token: &str, recipients: Value) -> u16 {
        let checker = json!({
            "type": "http", "path": "/up", "headers": {"X-Token": "s3cret"},
            "intervalMillis": 1_000, "successThreshold": 1,
        });
        let body = json!({"service": "ledger", "checker": checker, "secretRecipients": recipients});
        post_json(&self.node, "/roster/v1/services/check", token, &body).await
    }

    async fn suspend_check(&self, token: &str) {
        let body = json!({"service": "ledger", "checker": {"type": "tcp"}});
        let status = post_json(&self.node, "/roster/v1/services/check", token, &body).await;
        assert_eq!(status, 200);
    }

    async fn get(&self, path: &str) -> Value {
        parsed(&read(&self.node, &format!("/roster/v1/{path}"), &self.admin).await)
    }

    async fn recipients(&self) -> Value {
        self.get("services/check?service=ledger").await["secretRecipients"].take()
    }

    async fn becomes_healthy_without_the_secret(&self, application: &Application) {
        eventually("a probe passes", async || {
            let list = self.get("instances?service=ledger").await;
            let mut instances = list["instances"].as_array().expect("a list").iter();
            instances.any(|instance| {
                instance["port"] == application.port
                    && instance["healthy"] == true
                    && instance["healthMessage"].is_string()
            })
        })
        .await;
        assert_eq!(application.secrets.load(Relaxed), 0);
    }
}

#[tokio::test]
async fn an_application_user_cannot_direct_a_secret_to_a_new_address() {
    let scene = Scene::new().await;
    let (known, new) = (Application::start().await, Application::start().await);
    scene.instance("POST", &known, &scene.team).await;
    assert_eq!(scene.set_check(&scene.admin, Value::Null).await, 200);
    let only_known = json!([format!("127.0.0.1:{}", known.port)]);
    assert_eq!(scene.recipients().await, only_known);

    // The known application restarts.
    scene.instance("DELETE", &known, &scene.team).await;
    scene.instance("POST", &known, &scene.team).await;
    scene.instance("POST", &new, &scene.team).await;
    tokio::join!(
        known.gets_the_secret(),
        scene.becomes_healthy_without_the_secret(&new)
    );

    let findings = scene.get("doctor").await.to_string();
    assert!(findings.contains("secret-withheld") && findings.contains(&format!(":{}", new.port)));

    // An admin who sets the check again approves nobody by that.
    scene.suspend_check(&scene.team).await;
    assert_eq!(scene.set_check(&scene.admin, Value::Null).await, 200);
    assert_eq!(scene.recipients().await, only_known);

    scene.instance("POST", &new, &scene.admin).await;
    new.gets_the_secret().await;
    assert!(
        !scene
            .get("doctor")
            .await
            .to_string()
            .contains("secret-withheld")
    );
    scene.instance("DELETE", &new, &scene.admin).await;
    assert_eq!(scene.recipients().await, only_known);
}

#[tokio::test]
async fn whoever_supplies_a_secret_can_send_it_to_a_network() {
    let scene = Scene::new().await;
    let (first, later) = (Application::start().await, Application::start().await);
    scene.instance("POST", &first, &scene.team).await;
    assert_eq!(scene.set_check(&scene.team, json!(["ledger"])).await, 400);
    assert_eq!(
        scene.set_check(&scene.team, json!(["127.0.0.0/24"])).await,
        200
    );

    scene.instance("POST", &later, &scene.team).await;
    later.gets_the_secret().await;
    assert_eq!(scene.recipients().await, json!(["127.0.0.0/24"]));

    // The team's choice does not hold for the secret of another user.
    let checker = json!({"type": "http", "path": "/up", "headers": {"X-Token": "of-the-admin"}});
    let body = json!({"service": "ledger", "checker": checker});
    let status = post_json(
        &scene.node,
        "/roster/v1/services/check",
        &scene.admin,
        &body,
    )
    .await;
    assert_eq!((status, scene.recipients().await), (200, json!([])));
}
