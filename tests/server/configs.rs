//! Configs over gRPC and HTTP, as the SDKs use them.

use serde_json::{Value, json};

use crate::support::{EmbeddedNode, HttpRequest, Session, payload};

/// Sends a request of the config module. Returns the type of the response and its body.
async fn ask(session: &Session, kind: &str, mut members: Value) -> (String, Value) {
    let named = members.as_object_mut().expect("an object");
    named.entry("group").or_insert("DEFAULT_GROUP".into());
    let answer = session
        .client
        .unary(payload(kind, members.to_string()))
        .await
        .expect("answered");
    (answer.kind, answer.body)
}

async fn publish(session: &Session, id: &str, text: &str, expected: &str) -> Value {
    let request =
        json!({"dataId": id, "content": text, "casMd5": expected, "additionMap": {"type": "yaml"}});
    let (kind, body) = ask(session, "ConfigPublishRequest", request).await;
    assert_eq!(kind, "ConfigPublishResponse");
    body["errorCode"].clone()
}

async fn query(session: &Session, id: &str, tenant: &str) -> (Value, Value) {
    let (kind, body) = ask(
        session,
        "ConfigQueryRequest",
        json!({"dataId": id, "tenant": tenant}),
    )
    .await;
    assert_eq!(kind, "ConfigQueryResponse");
    assert!(
        body["lastModified"].is_u64() && body["beta"] == false,
        "the Rust SDK needs both: {body}"
    );
    (body["errorCode"].clone(), body["content"].clone())
}

/// Listens to a config. Returns the configs that changed.
async fn listen(session: &Session, id: &str, tenant: &str, md5: &str) -> Value {
    let context = json!({"group": "DEFAULT_GROUP", "dataId": id, "tenant": tenant, "md5": md5});
    let request = json!({"listen": true, "configListenContexts": [context]});
    let (kind, body) = ask(session, "ConfigBatchListenRequest", request).await;
    assert_eq!(kind, "ConfigChangeBatchListenResponse");
    body["changedConfigs"].clone()
}

/// Waits until the server has sent this number of notices, and returns the last one.
async fn told(session: &Session, count: usize) -> Value {
    let last = session.stream.wait(|messages| {
        let notices = messages
            .iter()
            .filter(|message| message.kind == "ConfigChangeNotifyRequest");
        notices.map(|message| message.body.clone()).nth(count - 1)
    });
    last.await.expect("the listener is told")
}

#[tokio::test]
async fn a_listener_is_told_of_each_change_and_reads_it() {
    let node = EmbeddedNode::start().await;
    let (one, two) = (Session::connect(&node).await, Session::connect(&node).await);
    assert_eq!(
        query(&one, "a.yaml", "").await,
        (json!(300), Value::Null),
        "absent"
    );
    assert_eq!(listen(&two, "a.yaml", "public", "").await, json!([]));
    assert_eq!(publish(&one, "a.yaml", "größe: 1", "0").await, 0);
    let notice = told(&two, 1).await;
    let named = [&notice["dataId"], &notice["group"], &notice["tenant"]];
    assert_eq!(
        named,
        ["a.yaml", "DEFAULT_GROUP", "public"],
        "as the listener wrote it"
    );
    assert_eq!(
        query(&two, "a.yaml", "public").await,
        (json!(0), json!("größe: 1"))
    );
    // A client that was away has another text.
    let changed = listen(&one, "a.yaml", "", "d41d8cd98f00b204e9800998ecf8427e").await;
    assert_eq!(
        changed,
        json!([{"dataId": "a.yaml", "group": "DEFAULT_GROUP", "tenant": ""}])
    );
    let (_, removed) = ask(&one, "ConfigRemoveRequest", json!({"dataId": "a.yaml"})).await;
    assert_eq!(removed["errorCode"], 0);
    assert_eq!(told(&one, 1).await["tenant"], "");
    assert_eq!(query(&two, "a.yaml", "").await.0, 300);
    node.stop().await;
}

#[tokio::test]
async fn a_rejected_publication_changes_nothing() {
    let node = EmbeddedNode::start_with(|raw| {
        raw.max_config_bytes = Some("1kB".parse().expect("a size"));
        raw.storage_quota = "*=8000".parse().ok();
    })
    .await;
    let session = Session::connect(&node).await;
    assert_eq!(publish(&session, "a", "one", "").await, 0);
    assert_eq!(publish(&session, "a", "two", "0").await, 500, "another MD5");
    assert_eq!(
        publish(&session, "a", &"x".repeat(1_001), "").await,
        400,
        "too long"
    );
    assert_eq!(query(&session, "a", "").await, (json!(0), json!("one")));
    let mut codes = Vec::new();
    for number in 0..5 {
        codes.push(publish(&session, &format!("b{number}"), &"x".repeat(900), "").await);
    }
    assert_eq!(
        (&codes[0], &codes[4]),
        (&json!(0), &json!(400)),
        "no room for more"
    );
    assert_eq!(
        query(&session, "an illegal name", "").await.0,
        300,
        "the Python SDK crashes after a 400"
    );
    node.stop().await;
}

#[tokio::test]
async fn http_clients_read_write_and_wait_for_changes() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let (name, v1) = ("dataId=a&group=g", "/nacos/v1/cs/configs");
    assert_eq!(node.http("GET", &format!("{v1}?{name}")).await.0, 404);
    let entry = "Listening-Configs=a%02g%02%02dev%01a%02g%02%01";
    let wait = HttpRequest::new("POST", &format!("{v1}/listener?{entry}"))
        .headers(&[("Long-Pulling-Timeout", "30000")]);
    let change = async {
        // The poll may begin before or after this change. Both must end it.
        assert_eq!(
            node.http("POST", &format!("{v1}?{name}&content=one")).await,
            (200, "true".to_owned())
        );
    };
    let (changed, ()) = tokio::join!(wait.to(&node), change);
    assert_eq!(
        (changed.status, &changed.body[..]),
        (200, &b"a%02g%01"[..]),
        "without the namespace, because the request has none"
    );
    assert_eq!(query(&session, "a", "").await.0, 300, "another group");
    assert_eq!(
        node.http("GET", &format!("{v1}?{name}&tenant=")).await,
        (200, "one".to_owned())
    );
    let wrapped = node
        .get("/nacos/v3/client/cs/config?dataId=a&groupName=g")
        .await;
    assert_eq!(
        (&wrapped["data"]["content"], &wrapped["data"]["md5"]),
        (&json!("one"), &json!("f97c5d29941bfb1b2fdab0874906ab82"))
    );
    let (status, _) = node
        .http("POST", &format!("{v1}?{name}&content=two&casMd5=0"))
        .await;
    assert_eq!(status, 500);
    let page = node
        .get(&format!(
            "{v1}?search=blur&dataId=*&group=&pageNo=1&pageSize=10"
        ))
        .await;
    assert_eq!(
        (&page["totalCount"], &page["pageItems"][0]["content"]),
        (&json!(1), &json!("one"))
    );
    assert_eq!(
        node.http("DELETE", &format!("{v1}?{name}")).await,
        (200, "true".to_owned())
    );
    assert_eq!(node.http("GET", &format!("{v1}?{name}")).await.0, 404);
    node.stop().await;
}

/// Nacos 2.5.1 and 3.0.3 take `casMd5` and `betaIps` from headers.
#[tokio::test]
async fn what_changes_the_meaning_of_a_write_is_honored_or_rejected() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    for path in ["v1/cs/configs", "v2/cs/config", "v3/admin/cs/config"] {
        let send = async |method: &str, more: &str, header: Option<(&str, &str)>| {
            let target = format!("/nacos/{path}?dataId=a&group=DEFAULT_GROUP&content=new&{more}");
            HttpRequest::new(method, &target)
                .headers(header.as_slice())
                .to(&node)
                .await
                .status
        };
        publish(&session, "a", "old", "").await;
        let before = query(&session, "a", "").await;
        assert_eq!(send("POST", "", Some(("casMd5", "0"))).await, 500);
        assert_eq!(send("POST", "", Some(("betaIps", "10.0.0.1"))).await, 200);
        assert_eq!(
            (
                send("POST", "tag=&tag=blue", None).await,
                send("DELETE", "tag=blue", None).await
            ),
            (200, 200)
        );
        for more in [
            "grayName=a",
            "tag=a&tag=b",
            "delType=ids",
            "clone=true",
            "import=true",
            "groupName=other",
        ] {
            assert_eq!(
                (
                    send("POST", more, None).await,
                    send("DELETE", more, None).await
                ),
                (400, 400),
                "{more}"
            );
        }
        assert_eq!(send("POST", "beta=true", None).await, 400);
        assert_eq!(query(&session, "a", "").await, before);
        assert_eq!(
            send(
                "POST",
                "tag=&beta=false",
                Some(("casMd5", "149603e6c03516362a8da23f624db945"))
            )
            .await,
            200
        );
    }
    assert_eq!(
        node.http("GET", "/roster/v1/access/audit")
            .await
            .1
            .matches("gRPC")
            .count(),
        3
    );
    node.stop().await;
}
