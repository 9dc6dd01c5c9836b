//! Tokens of an OpenID Connect provider, and `roster login`. `tests/system/console/` signs in with
//! a browser.

use std::{os::unix::fs::PermissionsExt, path::Path, process::Stdio};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, process::Command};

use crate::support::{
    DEADLINE, EmbeddedNode, HttpRequest, Issuer, Node, Session, Watch,
    auth::{ADMIN, ask, auth_on, done, log_in, signed, user},
    data_directory, encoded, instance, named, parsed, roster, until,
};

pub const SERVICES: &str = "/roster/v1/services";

/// Starts a node at which the group `shop-team` may use the namespace `public`. Returns a token of
/// the local admin.
pub async fn start(issuer: &Issuer) -> (EmbeddedNode, String) {
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        issuer.configure(raw, "platform=ROLE_ADMIN,shop-team=shop");
    })
    .await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    done(
        &node,
        "POST",
        "/v3/auth/permission?role=shop&resource=public:*:*&action=rw",
        &admin,
    )
    .await;
    (node, admin)
}

pub async fn status(node: &Node, path: &str, token: &str) -> u16 {
    ask(node, "GET", path, token, None).await.0
}

/// Sends a token until the node has the keys to judge it. Returns the status and the body.
pub async fn verdict(node: &Node, token: &str) -> (u16, String) {
    until("the node has the keys", DEADLINE, async || {
        Some(ask(node, "GET", SERVICES, token, None).await).filter(|(status, _)| *status != 503)
    })
    .await
}

#[tokio::test]
async fn a_token_of_the_provider_goes_wherever_a_token_goes_and_has_the_roles_of_its_groups() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let token = issuer.token("orders-job", "shop-team");
    assert_eq!(verdict(&node, &token).await.0, 200);
    let config = "/nacos/v1/cs/configs?dataId=a&group=shop&content=1";
    node.ok("POST", &format!("{config}&accessToken={token}"))
        .await;
    assert_eq!(
        node.http(
            "POST",
            &format!("{config}&tenant=other&accessToken={token}")
        )
        .await
        .0,
        403
    );
    let register = named(
        "orders",
        json!({"type": "registerInstance", "instance": instance(80)}),
    );
    let session = Session::connect(&node).await;
    let registered = session
        .client
        .unary(signed("InstanceRequest", &register, &token))
        .await
        .expect("answered");
    assert_eq!(registered.body["resultCode"], 200, "{}", registered.body);
    assert!(
        Watch::at(node.http_port(), "/roster/v1/watch", &token)
            .await
            .is_ok()
    );

    let accounts = "/roster/v1/access/accounts";
    assert_eq!(status(&node, accounts, &token).await, 403);
    assert_eq!(
        status(&node, accounts, &issuer.token("ann", "platform")).await,
        200
    );
    let name = format!("{}#orders-job", issuer.url);
    let (_, audit) = ask(
        &node,
        "GET",
        &format!("/roster/v1/access/audit?{}", encoded(&[("user", &name)])),
        &admin,
        None,
    )
    .await;
    assert!(
        audit.contains(&name) && audit.contains("publishConfig"),
        "{audit}"
    );
    node.stop().await;
}

#[tokio::test]
async fn each_fault_of_a_token_is_rejected_with_its_reason() {
    let issuer = Issuer::start().await;
    let (node, _) = start(&issuer).await;
    let claims = issuer.claims("ann", "platform");
    let with = |name: &str, value: Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        issuer.sign(&claims)
    };
    let unsigned = format!(
        "{}.{}.",
        BASE64.encode(r#"{"alg":"none"}"#),
        BASE64.encode(claims.to_string())
    );
    for (token, reason) in [
        (
            with("iss", "https://other.example".into()),
            "Its issuer is not",
        ),
        (
            with("aud", "other".into()),
            r#"Its audience is not Roster (aud: \"other\")"#,
        ),
        (with("aud", Value::Null), "Its audience is not"),
        (with("exp", claims["iat"].clone()), "token expired!"),
        (with("exp", Value::Null), "claim exp"),
        (with("nbf", claims["exp"].clone()), "not valid yet"),
        (with("sub", "".into()), "claim sub"),
        (
            with("groups", json!(["guests", "ROLE_ADMIN"])),
            r#"has no role in Roster. Its claim groups has [\"guests\",\"ROLE_ADMIN\"]"#,
        ),
        (with("groups", Value::Null), "has no role"),
        (with("groups", "x".repeat(2_000).into()), "xxx..."),
        (
            Issuer::start().await.sign(&claims),
            "signature matches no key",
        ),
        (unsigned, "not a JWT that the provider has signed"),
    ] {
        let (status, body) = verdict(&node, &token).await;
        // A valid token without a role gets 403, because a new token would not help.
        let expected = if body.contains("has no role") {
            403
        } else {
            401
        };
        assert!(
            status == expected && body.contains(reason),
            "{reason}: {status} {body}"
        );
    }
    for token in [
        with("aud", json!(["other", "roster"])),
        with("groups", "platform".into()),
    ] {
        assert_eq!(verdict(&node, &token).await.0, 200);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_nacos_login_takes_a_token_as_its_password_and_does_not_outlive_it() {
    let issuer = Issuer::start().await;
    let (node, _) = start(&issuer).await;
    let mut claims = issuer.claims("orders-job", "shop-team");
    claims["exp"] = (claims["iat"].as_u64().expect("a time") + 600).into();
    let password = issuer.sign(&claims);
    verdict(&node, &password).await;
    let form = encoded(&[("username", "nacos"), ("password", &password)]);
    let login = parsed(
        &HttpRequest::new("POST", "/nacos/v1/auth/login")
            .form(&form)
            .to(&node)
            .await
            .text(),
    );
    assert!(
        login["tokenTtl"]
            .as_u64()
            .is_some_and(|seconds| seconds <= 600)
            && login["globalAdmin"] == false,
        "{login}"
    );
    let token = login["accessToken"].as_str().expect("a token");
    let issued = BASE64
        .decode(token.split('.').nth(1).expect("claims"))
        .expect("Base64");
    assert_eq!(
        serde_json::from_slice::<Value>(&issued).expect("JSON")["exp"],
        claims["exp"]
    );

    let other = log_in(&node, "any", &issuer.token("orders-job", "shop-team")).await;
    assert_eq!(status(&node, SERVICES, token).await, 200);
    done(&node, "POST", "/roster/v1/access/logout", token).await;
    assert_eq!(
        (
            status(&node, SERVICES, token).await,
            status(&node, SERVICES, &other).await
        ),
        (401, 200)
    );
    node.stop().await;
}

#[tokio::test]
async fn an_external_identity_is_not_the_local_user_of_the_same_name() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let local = user(&node, &admin, "ann", "vault:*:*", "rw").await;
    let vault = "/roster/v1/configs/content?namespace=vault&dataId=missing";
    for subject in ["ann", "nacos"] {
        let token = issuer.token(subject, "shop-team");
        for token in [log_in(&node, subject, &token).await, token] {
            assert_eq!(status(&node, vault, &token).await, 403);
            let change = format!("/v3/auth/user?username={subject}&newPassword=taken-over");
            assert_eq!(ask(&node, "PUT", &change, &token, None).await.0, 403);
        }
    }
    assert_eq!(status(&node, vault, &local).await, 404);
    node.stop().await;
}

#[tokio::test]
async fn a_logout_or_a_revoked_key_ends_the_watch_of_a_providers_token() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let [first, second] = ["ann", "bob"].map(|subject| issuer.token(subject, "platform"));
    verdict(&node, &first).await;
    for (token, path, sender, body) in [
        (&first, "logout", &first, json!({})),
        (&second, "token-key", &admin, json!({"revoke": true})),
    ] {
        let mut watch = Watch::at(node.http_port(), "/roster/v1/watch", token)
            .await
            .expect("a stream");
        assert_eq!(
            ask(
                &node,
                "POST",
                &format!("/roster/v1/access/{path}"),
                sender,
                Some(&body)
            )
            .await
            .0,
            200
        );
        tokio::time::timeout(DEADLINE, async { while watch.next().await.is_some() {} })
            .await
            .expect("it ends");
    }
    assert_eq!(status(&node, SERVICES, &first).await, 401);
    node.stop().await;
}

#[tokio::test]
async fn a_session_counts_only_while_its_provider_is_configured() {
    let issuer = Issuer::start().await;
    let other = EmbeddedNode::start_with(auth_on).await;
    let other_admin = log_in(&other, "nacos", ADMIN).await;
    let (node, admin) = start(&issuer).await;
    let key = json!({"key": base64::prelude::BASE64_STANDARD.encode([7; 32])});
    for (node, admin) in [(&node, &admin), (&other, &other_admin)] {
        assert_eq!(
            ask(
                node,
                "POST",
                "/roster/v1/access/token-key",
                admin,
                Some(&key)
            )
            .await
            .0,
            200
        );
    }
    let session = log_in(&node, "ann", &issuer.token("ann", "platform")).await;
    assert_eq!(
        (
            status(&node, SERVICES, &session).await,
            status(&other, SERVICES, &session).await
        ),
        (200, 401)
    );
    tokio::join!(node.stop(), other.stop());
}

#[tokio::test]
async fn a_node_starts_without_the_provider_follows_its_keys_and_keeps_them_while_it_is_down() {
    let issuer = Issuer::start().await;
    issuer.go_down();
    let (node, admin) = start(&issuer).await;
    let old = issuer.token("ann", "platform");
    assert_eq!(status(&node, SERVICES, &old).await, 503);
    issuer.come_back();
    assert_eq!(verdict(&node, &old).await.0, 200);
    let session = log_in(&node, "ann", &old).await;

    issuer.rotate_key();
    assert_eq!(
        verdict(&node, &issuer.token("ann", "platform")).await.0,
        200
    );
    assert_eq!(verdict(&node, &old).await.0, 401, "its key was withdrawn");

    issuer.go_down();
    assert_eq!(
        status(&node, SERVICES, &old).await,
        503,
        "the provider may have that key again"
    );
    for token in [&issuer.token("bob", "shop-team"), &session, &admin] {
        assert_eq!(status(&node, SERVICES, token).await, 200);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_node_that_restarts_while_the_provider_is_down_uses_the_stored_keys() {
    let issuer = Issuer::start().await;
    let data = data_directory();
    let start = || {
        EmbeddedNode::start_with(|raw| {
            auth_on(raw);
            issuer.configure(raw, "platform=ROLE_ADMIN");
            raw.data = Some(data.path().to_owned());
        })
    };
    let token = issuer.token("ann", "platform");

    let node = start().await;
    log_in(&node, "nacos", ADMIN).await;
    node.until(|_| data.path().join("raft/provider-keys").exists())
        .await;
    node.stop().await;

    issuer.go_down();
    let node = start().await;
    assert_eq!(verdict(&node, &token).await.0, 200);
    node.stop().await;

    issuer.rotate_key();
    issuer.come_back();
    let node = start().await;
    assert_eq!(verdict(&node, &token).await.0, 401, "its key was withdrawn");
    node.stop().await;
}

#[tokio::test]
async fn the_roles_claim_may_have_dots_in_its_names() {
    let issuer = Issuer::start().await;
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        issuer.configure(raw, "shop=ROLE_ADMIN");
        raw.oidc_roles_claim = Some("kubernetes.io.namespace".into());
    })
    .await;

    for (name, value, expected) in [
        ("kubernetes.io", json!({"namespace": "shop"}), 200),
        ("kubernetes.io.namespace", json!("shop"), 200),
        ("kubernetes", json!({"io": {"namespace": ["shop"]}}), 200),
        ("kubernetes.io", json!({"namespace": "other"}), 403),
        ("kubernetes.io", json!("shop"), 403),
    ] {
        let mut claims = issuer.claims("system:serviceaccount:shop:orders", "shop");
        claims[name] = value;
        assert_eq!(
            verdict(&node, &issuer.sign(&claims)).await.0,
            expected,
            "{claims}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_display_name_is_shown_next_to_the_identity_and_never_replaces_it() {
    let issuer = Issuer::start().await;
    let (node, admin) = start(&issuer).await;
    let read = async |path: &str| ask(&node, "GET", path, &admin, None).await.1;
    let identity = format!("{}#5f0c", issuer.url);

    for (chosen, shown) in [
        ("nacos", "nacos"),
        ("张伟", "张伟"),
        ("bob (https://login.example.com#bob)", "ann@example.com"),
        ("bob\u{202e}", "ann@example.com"),
    ] {
        let mut claims = issuer.claims("5f0c", "shop-team");
        claims["preferred_username"] = chosen.into();
        claims["email"] = "ann@example.com".into();
        let token = log_in(&node, "any", &issuer.sign(&claims)).await;
        let label = format!("{shown} ({identity})");

        let content = encoded(&[("content", chosen)]);
        let publish = format!("/nacos/v1/cs/configs?dataId=a&group=shop&{content}");
        done(&node, "POST", &publish, &token).await;
        let trail = parsed(&read("/roster/v1/access/audit?operation=publishConfig").await);
        assert_eq!(trail["changes"][0]["user"], identity);
        assert_eq!(trail["changes"][0]["displayName"], shown);
        assert!(read("/roster/v1/configs").await.contains(&label));

        let takeover = "/v3/auth/user?username=nacos&newPassword=taken-over";
        let (status, rejection) = ask(&node, "PUT", takeover, &token, None).await;
        assert!(status == 403 && rejection.contains(&label), "{rejection}");
    }

    let of_local_user = read("/roster/v1/access/audit?user=nacos").await;
    assert!(!of_local_user.contains(&identity), "{of_local_user}");
    node.stop().await;
}

#[tokio::test]
async fn doctor_warns_of_the_audience_that_keycloak_gives_to_all_applications() {
    let issuer = Issuer::start().await;
    for (audiences, warns) in [("roster,account", true), ("roster,accounting", false)] {
        let node = EmbeddedNode::start_with(|raw| {
            auth_on(raw);
            issuer.configure(raw, "platform=ROLE_ADMIN");
            raw.oidc_audiences = audiences.parse().ok();
        })
        .await;
        let admin = log_in(&node, "nacos", ADMIN).await;

        let (_, findings) = ask(&node, "GET", "/roster/v1/doctor", &admin, None).await;
        assert_eq!(findings.contains("shared-audience"), warns, "{findings}");
        node.stop().await;
    }
}

/// Runs a command with `home` as the home directory. Returns whether it succeeded, and all that it
/// printed.
async fn run(home: &Path, server: &str, words: &str, input: &str) -> (bool, String) {
    let mut command = Command::from(roster());
    command
        .args(words.split(' '))
        .args(["--server", server])
        .env("HOME", home);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(input.as_bytes())
        .await
        .expect("written");
    let output = child.wait_with_output().await.expect("it ends");
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[tokio::test]
async fn roster_login_keeps_a_token_in_a_private_file_for_one_address_until_the_logout() {
    let node = EmbeddedNode::start_with(auth_on).await;
    log_in(&node, "nacos", ADMIN).await;
    let home = tempfile::tempdir().expect("a directory");
    let [server, alias] =
        ["127.0.0.1", "localhost"].map(|host| format!("{host}:{}", node.http_port()));

    let succeeds = async |words: &str, input: &str, text: &str| {
        let (succeeded, said) = run(home.path(), &server, words, input).await;
        assert!(succeeded && said.contains(text), "roster {words}: {said}");
    };
    let fails = async |server: &str, words: &str, input: &str, text: &str| {
        let (succeeded, said) = run(home.path(), server, words, input).await;
        assert!(!succeeded && said.contains(text), "roster {words}: {said}");
    };

    fails(&server, "login", "", "log in with --user").await;
    let rejection = "the user or the password is wrong";
    fails(&server, "login --user nacos", "wrong\n", rejection).await;
    fails(&server, "user list", "", "run `roster login`").await;

    succeeds("login --user nacos", ADMIN, "as nacos").await;
    succeeds("user list", "", "ROLE_ADMIN").await;
    fails(&alias, "user list", "", "run `roster login`").await;

    let file = home.path().join(".roster/tokens.json");
    let mode = file.metadata().expect("the file").permissions().mode();
    assert_eq!(mode & 0o077, 0);
    let saved = std::fs::read_to_string(&file).expect("the file");
    assert!(!saved.contains(ADMIN));

    // The logout ends the token at the node too, so a copy of the file is useless.
    succeeds("logout", "", "logged out").await;
    fails(&server, "user list", "", "run `roster login`").await;
    std::fs::write(&file, saved).expect("written");
    fails(&server, "user list", "", "Run `roster login` again").await;
    node.stop().await;
}

#[tokio::test]
async fn a_token_may_have_200_groups_and_the_overflow_of_more_is_explained() {
    let issuer = Issuer::start().await;
    let (node, _) = start(&issuer).await;
    let provider = issuer.token("orders-job", "shop-team");
    assert_eq!(verdict(&node, &provider).await.0, 200);
    let register = "/nacos/v1/ns/instance?serviceName=orders&ip=127.0.0.1&port=80";
    done(&node, "POST", register, &provider).await;

    let mut claims = issuer.claims("ann", "shop-team");
    let groups = claims["groups"].as_array_mut().expect("a list");
    groups.extend((1..200).map(|number| json!(format!("{number:036}"))));
    claims["other"] = "x".repeat(1_000).into();
    let token = issuer.sign(&claims);
    assert!(token.len() > 11 * 1024);
    let mut stream = crate::xds::Stream::open(&node, Some(&token))
        .await
        .expect("open");
    assert_eq!(stream.find("orders").await, [80]);

    claims.as_object_mut().expect("an object").remove("groups");
    claims["_claim_names"] = json!({"groups": "src1"});
    let (status, why) = verdict(&node, &issuer.sign(&claims)).await;
    assert!(
        status == 403 && why.contains("more than 200 groups"),
        "{why}"
    );
    node.stop().await;
}
