//! When a login ends, all access ends that was opened with it.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::hmac;
use serde_json::{Value, json};
use tokio::net::UdpSocket;

use crate::{
    support::{
        EmbeddedNode, HttpRequest, JAVA, Node, Session, Subscriber, Watch,
        auth::{ask, closed, done, log_in, signed, start_as_recorded, user},
    },
    xds,
};

const LIST: &str = "/nacos/v1/ns/instance/list?serviceName=orders";

async fn post(node: &Node, path: &str, token: &str, body: Value) -> u16 {
    ask(
        node,
        "POST",
        &format!("/roster/v1/access/{path}"),
        token,
        Some(&body),
    )
    .await
    .0
}

/// A token as Nacos issues it, with the key of the recordings.
pub fn token_of_nacos(user: &str) -> String {
    let claims = BASE64_URL_SAFE_NO_PAD.encode(json!({"sub": user, "exp": u32::MAX}).to_string());
    let signed = format!("eyJhbGciOiJIUzI1NiJ9.{claims}");
    let key = hmac::Key::new(
        hmac::HMAC_SHA256,
        b"ThisIsMyCustomSecretKey01234567890123456789",
    );
    format!(
        "{signed}.{}",
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&key, signed.as_bytes()))
    )
}

/// Opens all kinds of streams as `ann`. `end` gets the tokens of the admin and of `ann`.
async fn everything_ends(end: impl AsyncFn(&EmbeddedNode, &str, &str)) {
    everything_ends_and_this_password_works("pw", end).await;
}

async fn everything_ends_and_this_password_works(
    password: &str,
    end: impl AsyncFn(&EmbeddedNode, &str, &str),
) {
    for is_of_nacos in [false, true] {
        let (node, admin) = start_as_recorded("an admin").await;
        let own = user(&node, &admin, "ann", "public:*:*", "r").await;
        let token = if is_of_nacos {
            token_of_nacos("ann")
        } else {
            own
        };
        let send = async |method: &str, target: &str, header: (&str, &str)| {
            HttpRequest::new(method, target)
                .headers(&[("accessToken", &token), header])
                .to(&node)
                .await
                .status
        };
        let (session, subscription) = (
            Session::connect(&node).await,
            json!({"serviceName": "orders", "subscribe": true}),
        );
        // A later request of another user does not hide the first one.
        for (kind, token) in [
            ("SubscribeServiceRequest", &token),
            ("ServiceQueryRequest", &admin),
        ] {
            let answer = session
                .client
                .unary(signed(kind, &subscription, token))
                .await
                .expect("answered");
            assert_eq!(answer.body["errorCode"], 0);
        }
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let polling = format!(
            "{LIST}&udpPort={}",
            socket.local_addr().expect("an address").port()
        );
        assert_eq!(
            send("GET", &polling, ("User-Agent", "Nacos-Java-Client:v1.4.8")).await,
            200
        );
        let subscribers = |node: &EmbeddedNode| node.stats().size.subscribers;
        assert_eq!(subscribers(&node), 2);
        let mut watch = Watch::open(node.http_port(), "", &token).await;
        watch.follow().await;
        let mut discovery = xds::Stream::open(&node, Some(&token)).await.expect("open");
        let listener = "/nacos/v1/cs/configs/listener?Listening-Configs=a%02g%02%01";
        let ending = async {
            node.until(|node| !node.server().connections().config_watches().is_empty())
                .await;
            end(&node, &admin, &token).await;
        };
        assert_eq!(
            tokio::join!(
                send("POST", listener, ("Long-Pulling-Timeout", "30000")),
                ending
            )
            .0,
            403
        );
        assert_eq!(ask(&node, "GET", LIST, &token, None).await.0, 403);
        assert_eq!(
            (watch.next().await, discovery.end().await),
            (None, tonic::Code::Unauthenticated)
        );
        node.until(|node| subscribers(node) == 0).await;
        done(&node, "GET", LIST, &log_in(&node, "ann", password).await).await;
        node.stop().await;
    }
}

#[tokio::test]
async fn a_login_ends_with_its_password() {
    everything_ends(async |node, admin, _| {
        done(
            node,
            "PUT",
            "/v3/auth/user?username=ann&newPassword=pw",
            admin,
        )
        .await;
    })
    .await;
}

#[tokio::test]
async fn a_login_with_an_old_password_ends_with_its_rotation() {
    for ends_by_time in [true, false] {
        everything_ends_and_this_password_works("a new password", async |node, admin, token| {
            let hour = 3_600_000;
            let rotation =
                json!({"user": "ann", "password": "a new password", "keepOldMillis": hour});
            assert_eq!(post(node, "password", admin, rotation).await, 200);
            done(node, "GET", LIST, token).await;

            if ends_by_time {
                let end = json!({"user": "ann", "keepOldMillis": 300});
                assert_eq!(post(node, "rotations", admin, end).await, 200);
            } else {
                done(
                    node,
                    "DELETE",
                    "/roster/v1/access/rotations?user=ann",
                    admin,
                )
                .await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_login_does_not_pass_to_a_new_user_of_the_same_name() {
    everything_ends(async |node, admin, _| {
        done(node, "DELETE", "/v3/auth/user?username=ann", admin).await;
        user(node, admin, "ann", "public:*:*", "r").await;
    })
    .await;
}

#[tokio::test]
async fn a_logout_ends_only_its_own_token() {
    everything_ends(async |node, _, token| {
        let other = log_in(node, "ann", "pw").await;
        assert_eq!(post(node, "logout", token, json!({})).await, 200);
        done(node, "GET", LIST, &other).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "outlasts a UDP subscription, which takes over 30 s"]
async fn a_logout_ends_a_udp_subscription_that_only_acks_have_renewed() {
    let (node, admin) = start_as_recorded("an admin").await;
    let token = user(&node, &admin, "ann", "public:*:*", "r").await;
    let subscriber = Subscriber::new().await;
    let list = format!("{LIST}&udpPort=UDP_PORT&accessToken={token}");
    assert_eq!(subscriber.poll(&node, &list, JAVA).await.0, 200);

    let mut ticker = tokio::time::interval(std::time::Duration::from_secs(1));
    for weight in 1..=35 {
        ticker.tick().await;
        subscriber.acknowledge(&subscriber.receive().await).await;
        let change =
            format!("/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=1&weight={weight}");
        done(&node, "POST", &change, &admin).await;
    }

    assert_eq!(post(&node, "logout", &token, json!({})).await, 200);
    node.until(|node| node.stats().size.subscribers == 0).await;
    node.stop().await;
}

#[tokio::test]
async fn all_earlier_keys_can_be_revoked() {
    everything_ends(async |node, admin, _| {
        for revoke in [false, true] {
            assert_eq!(
                post(node, "token-key", admin, json!({"revoke": revoke})).await,
                200
            );
        }
    })
    .await;
}

#[tokio::test]
async fn a_listener_is_disconnected_when_it_loses_its_permission() {
    let (node, admin) = start_as_recorded("an admin").await;
    let (ann, session) = (
        user(&node, &admin, "ann", "public:*:*", "r").await,
        Session::connect(&node).await,
    );
    let listen = json!({"configListenContexts": [{"dataId": "a"}]});
    session
        .client
        .unary(signed("ConfigBatchListenRequest", &listen, &ann))
        .await
        .expect("answered");
    done(&node, "DELETE", "/v3/auth/role?role=of-ann", &admin).await;
    closed(&session).await;
    node.stop().await;
}

#[tokio::test]
async fn users_need_their_old_password_and_a_long_new_one() {
    let (node, admin) = start_as_recorded("an admin").await;
    let ann = user(&node, &admin, "ann", "public:*:*", "r").await;
    for (token, user, old, new, status) in [
        (&ann, "ann", "", "12345678", 403),
        (&ann, "ann", "pw", "1234567", 400),
        (&ann, "nacos", "an admin", "12345678", 403),
        (&admin, "nacos", "pw", "12345678", 403),
        (&ann, "ann", "pw", "12345678", 200),
        (&admin, "ann", "", "87654321", 200),
    ] {
        let change = json!({"user": user, "oldPassword": old, "password": new});
        assert_eq!(
            post(&node, "password", token, change.clone()).await,
            status,
            "{change}"
        );
    }
    let (_, trail) = ask(&node, "GET", "/roster/v1/access/audit", &admin, None).await;
    assert!(
        trail.contains("user ann") && !trail.contains("\"pw\"") && !trail.contains("\"12345678"),
        "{trail}"
    );
    node.stop().await;
}
