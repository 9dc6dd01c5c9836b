//! How the access of an external identity ends: by a revocation, a renewed token, a logout, or the
//! end of its token.

use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::Code;

use crate::{
    single_sign_on::{SERVICES, start, status, verdict},
    support::{
        DEADLINE, EmbeddedNode, Issuer, Node, Session, Watch,
        auth::{ADMIN, ask, auth_on, closed, done, log_in, signed},
        eventually, instance, named, parsed, until,
    },
    xds,
};

const REVOCATIONS: &str = "/roster/v1/access/revocations";
const JAVA: &str = "Nacos-Java-Client:v3.2.1";

/// A token of `job` that was issued `age` seconds ago, and expires in `remaining` seconds.
fn token(issuer: &Issuer, groups: &[&str], age: u64, remaining: u64) -> String {
    let mut claims = issuer.claims("job", "");
    let now = claims["iat"].as_u64().expect("a time");
    claims["iat"] = json!(now - age);
    claims["exp"] = json!(now + remaining);
    claims["groups"] = json!(groups);
    issuer.sign(&claims)
}

/// A token that is about to expire. On a busy machine, a test may have to try another one.
fn short_token(issuer: &Issuer) -> String {
    token(issuer, &["shop-team"], 0, 2)
}

fn registration(port: u16, token: &str) -> roster_wire::proto::Payload {
    let request = json!({"type": "registerInstance", "instance": instance(port)});
    signed("InstanceRequest", &named("orders", request), token)
}

/// Registers an instance of `orders`, and returns whether that has succeeded.
async fn register(client: &Session, port: u16, token: &str) -> bool {
    let answer = client.client.unary(registration(port, token)).await;
    answer.is_ok_and(|answer| answer.body["resultCode"] == 200)
}

async fn provider(node: &Node, port: u16, token: &str) -> Session {
    verdict(node, token).await;
    let client = Session::of_sdk(node, JAVA).await;
    assert!(register(&client, port, token).await);
    client
}

async fn get(node: &Node, path: &str, admin: &str) -> Value {
    parsed(&ask(node, "GET", path, admin, None).await.1)
}

/// The sorted ports of the instances of `orders`.
async fn ports(node: &Node, admin: &str) -> Vec<u64> {
    let list = get(node, "/nacos/v1/ns/instance/list?serviceName=orders", admin).await;
    let hosts = list["hosts"].as_array().expect("a list").iter();
    let mut ports: Vec<u64> = hosts.filter_map(|host| host["port"].as_u64()).collect();
    ports.sort_unstable();
    ports
}

async fn revoke(node: &Node, sender: &str, request: Value) -> u16 {
    ask(node, "POST", REVOCATIONS, sender, Some(&request))
        .await
        .0
}

async fn wait_for_end(mut watch: Watch) {
    let reading = async { while watch.next().await.is_some() {} };
    timeout(DEADLINE, reading).await.expect("the watch ends");
}

#[tokio::test]
async fn a_revocation_cuts_off_one_identity_and_its_old_tokens_stay_invalid() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let old = token(&issuer, &["shop-team"], 10, 600);
    let exchanged = log_in(&node, "any", &old).await;
    let bystander = issuer.token("other", "shop-team");
    let clients = [
        provider(&node, 1, &old).await,
        provider(&node, 2, &exchanged).await,
    ];
    let _stays = provider(&node, 3, &bystander).await;
    let watch = Watch::open(node.http_port(), "", &old).await;

    let list = get(&node, "/roster/v1/access/identities", &admin).await;
    let entry = &list["identities"][0];
    assert_eq!(entry["connections"], 2, "{list}");
    let request = json!({"identity": entry["identity"]});
    assert_eq!(revoke(&node, &bystander, request.clone()).await, 403);
    assert_eq!(revoke(&node, &admin, request).await, 200);

    wait_for_end(watch).await;
    for client in &clients {
        closed(client).await;
    }
    assert_eq!(ports(&node, &admin).await, [3]);
    for token in [&old, &exchanged, &issuer.token("job", "platform")] {
        let (status, body) = verdict(&node, token).await;
        assert!(status == 401 && body.contains("has revoked"), "{body}");
    }

    done(
        &node,
        "DELETE",
        &format!("{REVOCATIONS}?identity=job"),
        &admin,
    )
    .await;
    let new = issuer.token("job", "shop-team");
    let new_exchanged = log_in(&node, "any", &new).await;
    for (token, expected) in [
        (old, 401),
        (exchanged, 401),
        (new, 200),
        (new_exchanged, 200),
    ] {
        assert_eq!(status(&node, SERVICES, &token).await, expected);
    }
    node.stop().await;
}

#[tokio::test]
async fn an_unknown_identity_is_revoked_only_by_force() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let restore = format!("{REVOCATIONS}?identity=nacos");
    assert_eq!(
        revoke(&node, &admin, json!({"identity": "nacos"})).await,
        404
    );
    assert_eq!(ask(&node, "DELETE", &restore, &admin, None).await.0, 404);

    for mistake in ["nacos", "https://other.example#nacos"] {
        let forced = json!({"identity": mistake, "force": true});
        assert_eq!(revoke(&node, &admin, forced).await, 404, "{mistake}");
    }

    let forced = json!({"identity": format!("{}#nacos", issuer.url), "force": true});
    assert_eq!(revoke(&node, &admin, forced).await, 200);
    assert_eq!(
        verdict(&node, &issuer.token("nacos", "platform")).await.0,
        401
    );
    assert_eq!(status(&node, SERVICES, &admin).await, 200, "a local user");
    node.stop().await;
}

#[tokio::test]
async fn a_renewed_token_without_the_group_removes_the_instances() {
    let issuer = Issuer::start().await;
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        issuer.configure(raw, "platform=ROLE_ADMIN,guests=guest");
    })
    .await;
    let admin = log_in(&node, "nacos", ADMIN).await;

    // One group gives no role, and the other a role without the permission.
    for group in ["unmapped", "guests"] {
        let client = provider(&node, 1, &token(&issuer, &["platform"], 10, 600)).await;
        assert!(!register(&client, 1, &issuer.token("job", group)).await);
        closed(&client).await;
        assert!(ports(&node, &admin).await.is_empty(), "{group}");
    }
    node.stop().await;
}

#[tokio::test]
async fn only_a_valid_newer_token_of_the_same_identity_replaces_a_session() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let first = token(&issuer, &["shop-team", "platform"], 10, 600);
    let client = provider(&node, 1, &first).await;

    for (kind, token) in [
        ("older", token(&issuer, &[], 600, 600)),
        ("expired", token(&issuer, &[], 0, 0)),
        ("foreign", issuer.token("other", "unmapped")),
        (
            "forged",
            Issuer::start()
                .await
                .sign(&issuer.claims("job", "unmapped")),
        ),
    ] {
        assert!(!register(&client, 1, &token).await, "{kind}");
        assert_eq!(ports(&node, &admin).await, [1], "{kind}");
    }

    // The remaining role is enough, and the replaced token no longer matters to the connection.
    let renewed = issuer.token("job", "shop-team");
    assert!(register(&client, 1, &renewed).await);
    let watch = Watch::open(node.http_port(), "", &first).await;
    done(&node, "POST", "/roster/v1/access/logout", &first).await;
    wait_for_end(watch).await;
    assert!(register(&client, 1, &renewed).await);
    node.stop().await;
}

#[tokio::test]
async fn a_logout_with_either_token_of_an_exchange_ends_both() {
    let issuer = Issuer::start().await;
    let (node, _) = start(&issuer).await;
    let unrelated = log_in(&node, "any", &issuer.token("job", "shop-team")).await;

    // The last two outlive the token of Roster.
    for (lifetime, sender) in [(600, 0), (700, 1), (80_000, 0), (90_000, 1)] {
        let original = token(&issuer, &["shop-team"], 0, lifetime);
        let tokens = [log_in(&node, "any", &original).await, original];
        done(&node, "POST", "/roster/v1/access/logout", &tokens[sender]).await;
        for token in &tokens {
            assert_eq!(status(&node, SERVICES, token).await, 401, "{lifetime}");
        }
    }
    assert_eq!(status(&node, SERVICES, &unrelated).await, 200);
    node.stop().await;
}

#[tokio::test]
async fn streams_end_with_their_token_and_resume_with_a_renewed_one() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let port = node.http_port();
    let earlier = issuer.token("job", "shop-team");
    let _first = provider(&node, 1, &earlier).await;
    let mut lasting = Watch::open(port, "", &earlier).await;
    lasting.follow().await;
    let resume = format!("/roster/v1/watch?lastRevision={}", lasting.revision);

    let (watch, mut discovery) = until(
        "both streams open before the token expires",
        DEADLINE,
        async || {
            let token = short_token(&issuer);
            let watch = Watch::at(port, &resume, &token).await.ok()?;
            Some((watch, xds::Stream::open(&node, Some(&token)).await.ok()?))
        },
    )
    .await;
    wait_for_end(watch).await;
    assert_eq!(discovery.end().await, Code::Unauthenticated);

    let _second = provider(&node, 2, &admin).await;
    let renewed = issuer.token("job", "shop-team");
    let mut watch = Watch::at(port, &resume, &renewed).await.expect("open");
    watch.known = lasting.known.clone();
    watch.until("orders", &[1, 2]).await;
    assert!(watch.resets.is_empty(), "{:?}", watch.resets);
    let mut discovery = xds::Stream::open(&node, Some(&renewed))
        .await
        .expect("open");
    assert_eq!(discovery.find("orders").await.len(), 2);
    lasting.until("orders", &[1, 2]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_change_right_after_a_logout_is_not_sent_as_an_empty_list() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let client = provider(&node, 1, &admin).await;

    for port in 2..7 {
        let token = issuer.token(&format!("proxy-{port}"), "shop-team");
        verdict(&node, &token).await;
        let mut discovery = xds::Stream::open(&node, Some(&token)).await.expect("open");
        assert_eq!(discovery.find("orders").await.len(), 1);

        done(&node, "POST", "/roster/v1/access/logout", &token).await;
        assert!(register(&client, port, &admin).await);
        assert_eq!(discovery.end().await, Code::Unauthenticated);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_client_with_an_expired_token_keeps_its_instance_and_is_named_but_not_moved() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let movable = provider(&node, 1, &issuer.token("other", "shop-team")).await;
    let stuck = Session::of_sdk(&node, "Nacos-Java-Client:v2.5.1").await;
    let renewing = Session::of_sdk(&node, JAVA).await;
    let expired = until(
        "both clients register before the token expires",
        DEADLINE,
        async || {
            let token = short_token(&issuer);
            let mut request = registration(3, &token);
            let headers = &mut request.metadata.as_mut()?.headers;
            headers.insert("Authorization".into(), format!("Bearer {token}"));
            let answer = renewing.client.unary(request).await.ok()?;
            (answer.body["resultCode"] == 200 && register(&stuck, 2, &token).await).then_some(token)
        },
    )
    .await;
    eventually("the token has expired", async || {
        status(&node, SERVICES, &expired).await == 401
    })
    .await;

    let findings = async || {
        let (_, report) = ask(&node, "GET", "/roster/v1/doctor", &admin, None).await;
        (report.matches("token-expired").count(), report)
    };
    let (count, report) = findings().await;
    assert!(
        count == 1 && report.contains("v2.5.1) has an expired token"),
        "{report}"
    );
    assert!(!register(&renewing, 3, &expired).await);
    assert_eq!(findings().await.0, 2, "the renewal has failed");

    // Control messages keep their order, so a detection request shows that no reset is under way.
    done(
        &node,
        "GET",
        "/nacos/v2/core/loader/reloadCurrent?count=0",
        &admin,
    )
    .await;
    node.server().connections().detect_all();
    for (client, expected) in [
        (&movable, "ConnectResetRequest"),
        (&stuck, "ClientDetectionRequest"),
        (&renewing, "ClientDetectionRequest"),
    ] {
        let was_moved = client.stream.wait(|messages| {
            let has = |kind: &str| messages.iter().any(|message| message.kind == kind);
            has(expected).then(|| has("ConnectResetRequest"))
        });
        assert_eq!(was_moved.await, Some(expected == "ConnectResetRequest"));
    }
    assert_eq!(ports(&node, &admin).await, [1, 2, 3]);
    node.stop().await;
}

#[tokio::test]
async fn a_ready_node_has_its_signing_key_and_the_first_login_disconnects_nobody() {
    let issuer = Issuer::start().await;
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        issuer.configure(raw, "platform=ROLE_ADMIN");
    })
    .await;
    node.server().ready().await;
    let rules = node.server().connections().runtime().reader().access();
    assert!(rules.keys().is_some());

    let token = issuer.token("job", "platform");
    let client = provider(&node, 1, &token).await;
    let admin = log_in(&node, "nacos", ADMIN).await;

    // The end of this watch shows that the node has reviewed its connections since the login.
    let watch = Watch::open(node.http_port(), "", &admin).await;
    done(&node, "POST", "/roster/v1/access/logout", &admin).await;
    wait_for_end(watch).await;
    assert!(register(&client, 1, &token).await);
    node.stop().await;
}
