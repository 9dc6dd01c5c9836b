//! What tools do with configs beyond the recorded cases: gray releases over gRPC, bad zips, and
//! permissions of batches.

use std::io::{Cursor, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use roster_model::ClusterVersion;
use serde_json::{Value, json};
use zip::{ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::{
    auth::{ask, done, signed, start_as_recorded, user},
    support::{HttpRequest, Node, Session, encoded, eventually, parsed, payload},
};

const ADMIN: &str = "/nacos/v3/admin/cs/config";
const CONSOLE: &str = "/v3/console/cs/config";
const V1: &str = "/nacos/v1/cs/configs";

/// A zip with these names and texts.
fn zipped(files: &[(impl AsRef<str>, impl AsRef<str>)]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in files {
        zip.start_file(name.as_ref(), SimpleFileOptions::default())
            .expect("written");
        zip.write_all(text.as_ref().as_bytes()).expect("written");
    }
    zip.finish().expect("written").into_inner()
}

/// A request with these files as a zip, and these other fields.
pub fn upload(
    target: &str,
    fields: &[(String, String)],
    files: &[(impl AsRef<str>, impl AsRef<str>)],
) -> HttpRequest {
    let part = |name: &str| {
        format!("--a-boundary\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n")
    };
    let head: String = fields
        .iter()
        .map(|(name, value)| format!("{}{value}\r\n", part(name)))
        .chain([part("file")])
        .collect();
    let body = [head.as_bytes(), &zipped(files), b"\r\n--a-boundary--\r\n"].concat();
    HttpRequest::new("POST", target).body("multipart/form-data; boundary=a-boundary", &body)
}

/// The names and texts of the files in a zip. None if it is no zip.
pub fn unzipped(bytes: &[u8]) -> Option<Vec<(String, String)>> {
    let mut zip = ZipArchive::new(Cursor::new(bytes)).ok()?;
    let file = |index| {
        let file = zip.by_index(index).ok()?;
        Some((
            file.name().ok()?.into_owned(),
            std::io::read_to_string(file).ok()?,
        ))
    };
    (0..ZipArchive::new(Cursor::new(bytes)).ok()?.len())
        .map(file)
        .collect()
}

async fn call(session: &Session, kind: &str, members: Value) -> Value {
    session
        .client
        .unary(payload(kind, members.to_string()))
        .await
        .expect("answered")
        .body
}

async fn names(node: &Node, token: &str) -> Vec<String> {
    let all = parsed(&ask(node, "GET", "/roster/v1/configs", token, None).await.1);
    let name = |one: &Value| format!("{}/{}", one["group"], one["dataId"]).replace('"', "");
    all.as_array().expect("a list").iter().map(name).collect()
}

#[tokio::test]
async fn a_connection_gets_the_gray_release_of_its_address_or_tag() {
    let node = Node::start().await;
    let setup = r#"{"abilityTable":{},"labels":{"app_Vipserver-Tag":"blue"}}"#;
    let (plain, blue) = (
        Session::connect(&node).await,
        Session::connect_as(&node, setup).await,
    );
    let publish = async |content: &str, more: Value| {
        let answer = call(
            &plain,
            "ConfigPublishRequest",
            json!({"dataId": "a", "content": content, "additionMap": more}),
        )
        .await;
        assert_eq!(answer["errorCode"], 0, "{answer}");
    };
    let read = async |session, tag: &str| {
        call(
            session,
            "ConfigQueryRequest",
            json!({"dataId": "a", "tag": tag}),
        )
        .await
    };
    let contents = async || {
        [
            read(&plain, "").await["content"].clone(),
            read(&blue, "").await["content"].clone(),
        ]
    };
    publish(
        "all",
        json!({"type": "yaml", "desc": "d", "config_tags": "red", "src_user": "ann", "encryptedDataKey": "a2V5"}),
    )
    .await;
    let detail = &node
        .get(&format!("{ADMIN}?dataId=a&groupName=DEFAULT_GROUP"))
        .await["data"];
    assert_eq!(
        ["desc", "configTags", "createUser"].map(|name| detail[name].clone()),
        ["d", "red", "ann"]
    );
    assert_eq!(read(&plain, "").await["encryptedDataKey"], "a2V5");
    publish("tagged", json!({"tag": "blue"})).await;
    assert_eq!(contents().await, ["all", "tagged"]);
    assert_eq!(
        (
            &read(&plain, "blue").await["contentType"],
            &read(&plain, "red").await["errorCode"]
        ),
        (&json!("yaml"), &json!(300))
    );
    // The address that the clients name when they connect.
    publish("beta", json!({"betaIps": "10.9.9.9"})).await;
    assert_eq!(
        (contents().await, read(&blue, "").await["beta"].clone()),
        ([json!("beta"), json!("beta")], json!(true))
    );
    node.ok(
        "DELETE",
        &format!("{ADMIN}/beta?dataId=a&groupName=DEFAULT_GROUP"),
    )
    .await;
    call(
        &plain,
        "ConfigRemoveRequest",
        json!({"dataId": "a", "tag": "blue"}),
    )
    .await;
    assert_eq!(contents().await, ["all", "all"]);
    let audit = node
        .get("/roster/v1/access/audit?operation=removeConfig")
        .await;
    assert!(
        audit
            .to_string()
            .contains(r#""before":{"gray release beta":"#),
        "{audit}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_listener_is_outdated_until_it_reads_and_is_gone_with_its_connection() {
    let node = Node::start().await;
    let session = Session::connect(&node).await;
    let current = async || {
        let all = node.get("/roster/v1/configs/listeners?dataId=a").await;
        all["listeners"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|one| one["current"] == true)
            .collect::<Vec<_>>()
    };
    call(
        &session,
        "ConfigBatchListenRequest",
        json!({"configListenContexts": [{"dataId": "a", "md5": ""}]}),
    )
    .await;
    assert_eq!(current().await, [true]);
    node.ok("POST", "/nacos/v1/cs/configs?dataId=a&content=x")
        .await;
    assert_eq!(current().await, [false]);
    call(&session, "ConfigQueryRequest", json!({"dataId": "a"})).await;
    assert_eq!(current().await, [true]);
    drop(session);
    eventually(async || current().await.is_empty().then_some(())).await;
    node.stop().await;
}

#[tokio::test]
async fn a_bad_zip_imports_nothing() {
    let node = Node::start_with(|raw| {
        (raw.config_bytes, raw.config_total_bytes) = (Some(1_000), Some(5_000));
    })
    .await;
    let (target, long, fits) = (
        format!("{ADMIN}/import"),
        "x".repeat(1_001),
        "x".repeat(1_000),
    );
    for (more, why) in [
        (&[("g/../b", "x")][..], "leads out"),
        (&[("g/b", &long)], "1001 bytes"),
        (
            &[("g/b", &fits), ("g/c", &fits), ("g/d", &fits)],
            "all configs together",
        ),
    ] {
        let answer = upload(&target, &[], &[&[("g/a", "x")], more].concat())
            .to(&node)
            .await;
        assert!(
            answer.status == 400 && answer.text().contains(why),
            "{why}: {}",
            answer.text()
        );
    }
    let mut damaged = upload(&target, &[], &[("g/a", "x")]);
    damaged.body.as_mut().expect("a body").drain(80..110);
    assert_eq!(
        (damaged.to(&node).await.status, names(&node, "").await.len()),
        (400, 0)
    );
    node.stop().await;
}

#[tokio::test]
async fn a_zip_with_plain_text_for_an_encrypted_config_imports_nothing() {
    let node = Node::start().await;
    let version = async || node.get("/roster/v1/cluster").await["raft"]["version"].clone();
    eventually(async || (version().await == ClusterVersion::NEWEST.0).then_some(())).await;
    node.ok(
        "POST",
        "/nacos/v1/cs/configs?group=g&dataId=cipher-db&content=sealed&encryptedDataKey=a2V5",
    )
    .await;
    let target = format!("{ADMIN}/import?policy=OVERWRITE");
    let plain = [("g/a", "x"), ("g/cipher-db", "plain")];
    let answer = upload(&target, &[], &plain).to(&node).await;
    assert!(
        answer.status == 400 && answer.text().contains("encryptedDataKey"),
        "{}",
        answer.text()
    );
    assert_eq!(names(&node, "").await, ["g/cipher-db"]);

    let request = json!({"content": BASE64_STANDARD.encode(zipped(&plain)), "overwrite": true});
    let step = json!({"method": "POST", "path": "/roster/v1/configs/import", "input": request});
    let steps = json!({"steps": [step]});
    let (_, plan) = ask(&node, "POST", "/roster/v1/plans", "", Some(&steps)).await;
    assert!(
        plan.contains(r#""refusal":{"code":400"#) && plan.contains("encryptedDataKey"),
        "{plan}"
    );

    // An export has the ciphertext, but not its key.
    let answer = upload(&target, &[], &[("g/a", "x"), ("g/cipher-db", "sealed")])
        .to(&node)
        .await;
    assert_eq!(
        (answer.status, names(&node, "").await.len()),
        (200, 2),
        "{}",
        answer.text()
    );
    node.stop().await;
}

#[tokio::test]
async fn batches_show_and_change_only_what_the_caller_may() {
    let (node, admin) = start_as_recorded("an admin").await;
    let ann = user(&node, &admin, "ann", "public:mine:*", "rw").await;
    let mut ids = Vec::new();
    for group in ["mine", "theirs"] {
        let config = format!("{ADMIN}?dataId=a&groupName={group}");
        done(&node, "POST", &format!("{config}&content={group}"), &admin).await;
        ids.push(
            parsed(&ask(&node, "GET", &config, &admin, None).await.1)["data"]["id"]
                .as_str()
                .expect("an id")
                .to_owned(),
        );
    }
    let bearer = format!("Bearer {ann}");
    let send = async |request: HttpRequest| {
        request
            .headers(&[("Authorization", &bearer)])
            .to(&node)
            .await
    };
    let page = parsed(
        &send(HttpRequest::new(
            "GET",
            &format!("{ADMIN}/list?configDetail=*"),
        ))
        .await
        .text(),
    );
    assert_eq!(
        (&page["data"]["totalCount"], names(&node, &ann).await),
        (&json!(1), vec!["mine/a".to_owned()])
    );
    let by_ids = format!("{ADMIN}/export?ids={}", ids.join(","));
    assert_eq!(send(HttpRequest::new("GET", &by_ids)).await.status, 403);
    let zip = send(HttpRequest::new("GET", &format!("{ADMIN}/export")))
        .await
        .body;
    assert!(
        unzipped(&zip)
            .is_some_and(|files| files.len() == 2 && !format!("{files:?}").contains("theirs"))
    );
    let clone = async |id: &str, group: &str| {
        let body = json!([{"configId": id, "targetDataId": "copy", "targetGroupName": group}]);
        ask(
            &node,
            "POST",
            &format!("{ADMIN}/clone?namespaceId=public"),
            &ann,
            Some(&body),
        )
        .await
        .0
    };
    assert_eq!(
        [clone(&ids[1], "mine").await, clone(&ids[0], "theirs").await],
        [400, 403]
    );
    assert_eq!(
        send(HttpRequest::new(
            "DELETE",
            &format!("{ADMIN}/batch?ids={}", ids.join(","))
        ))
        .await
        .status,
        403
    );
    let import = format!("{ADMIN}/import");
    assert_eq!(
        send(upload(&import, &[], &[("mine/b", "x"), ("theirs/b", "x")]))
            .await
            .status,
        403
    );
    assert_eq!(names(&node, &admin).await, ["mine/a", "theirs/a"]);

    assert_eq!(
        (
            clone(&ids[0], "mine").await,
            send(upload(&import, &[], &[("mine/b", "x")])).await.status
        ),
        (200, 200)
    );
    done(
        &node,
        "DELETE",
        &format!("{ADMIN}/batch?ids={}", ids[0]),
        &ann,
    )
    .await;
    assert_eq!(
        names(&node, &admin).await,
        ["mine/b", "mine/copy", "theirs/a"]
    );
    let trail = ask(
        &node,
        "GET",
        "/roster/v1/access/audit?user=ann&target=mine",
        &admin,
        None,
    )
    .await
    .1;
    assert!(
        ["config/b", "config/copy", "removeConfig"]
            .iter()
            .all(|part| trail.contains(part)),
        "{trail}"
    );

    let session = Session::connect(&node).await;
    let watch =
        json!({"watchType": "WATCH", "initializing": true, "groupKeyPattern": "public>>*>>*"});
    session
        .client
        .unary(signed("ConfigFuzzyWatchRequest", &watch, &ann))
        .await
        .expect("answered");
    let told = |messages: &[crate::support::Message]| {
        let all = format!(
            "{:?}",
            messages
                .iter()
                .map(|message| message.body.to_string())
                .collect::<Vec<_>>()
        );
        all.contains("FINISH").then_some(all)
    };
    let told = session
        .stream
        .wait(told)
        .await
        .expect("the watcher hears of all");
    assert!(
        told.contains("copy+mine+public") && !told.contains("theirs"),
        "{told}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_password_in_the_parameters_works_for_namespaces_and_switches() {
    let (node, _) = start_as_recorded("an admin").await;
    for (method, target) in [
        (
            "POST",
            "/nacos/v1/console/namespaces?customNamespaceId=a&namespaceName=a",
        ),
        (
            "PUT",
            "/nacos/v1/ns/operator/switches?entry=pushEnabled&value=true",
        ),
    ] {
        for (password, status) in [("wrong", 403), ("an admin", 200)] {
            let login = encoded(&[("username", "nacos"), ("password", password)]);
            assert_eq!(
                node.http(method, &format!("{target}&{login}")).await.0,
                status,
                "{target}"
            );
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn the_longest_content_passes_as_a_form() {
    let node = Node::start().await;
    let content = "名\n".repeat((1 << 20) / 4);
    let publish = async |content| {
        HttpRequest::new("POST", "/nacos/v1/cs/configs?dataId=a")
            .form(&encoded(&[("content", content)]))
            .to(&node)
            .await
            .status
    };
    assert_eq!(
        (
            publish(&content).await,
            publish(&format!("{content}x")).await
        ),
        (200, 400)
    );
    assert!(node.ok("GET", "/nacos/v1/cs/configs?dataId=a").await == content);
    node.stop().await;
}

/// Publishes the config `g/a` in a namespace, and returns its id.
async fn published_id(node: &Node, namespace: &str) -> String {
    let config = format!("{ADMIN}?dataId=a&groupName=g&namespaceId={namespace}");
    node.ok("POST", &format!("{config}&content=x")).await;
    let detail = node.get(&config).await;
    detail["data"]["id"].as_str().expect("an id").to_owned()
}

#[tokio::test]
async fn a_refused_export_or_search_does_not_look_empty() {
    let (node, admin) = start_as_recorded("an admin").await;
    let ann = user(&node, &admin, "ann", "dev:mine:*", "r").await;
    let publish = format!("{ADMIN}?dataId=a&groupName=g&namespaceId=prod&content=x");
    done(&node, "POST", &publish, &admin).await;
    let bearer = format!("Bearer {ann}");
    let status = async |target: String| {
        let request = HttpRequest::new("GET", &target).headers(&[("Authorization", &bearer)]);
        request.to(&node).await.status
    };

    for export in [
        format!("{V1}?export=true&tenant"),
        format!("{V1}?exportV2=true&tenant"),
        format!("{ADMIN}/export?namespaceId"),
        format!("{CONSOLE}/export2?namespaceId"),
    ] {
        for (scope, expected) in [
            ("prod", 403),
            ("unused", 403),
            ("dev&group=theirs", 403),
            ("dev&group=mine", 200),
        ] {
            assert_eq!(
                status(format!("{export}={scope}")).await,
                expected,
                "{export}={scope}"
            );
        }
    }

    for search in [
        format!("{V1}?search=blur&pageNo=1&pageSize=9&tenant"),
        format!("{ADMIN}/list?namespaceId"),
        format!("{CONSOLE}/list?namespaceId"),
        "/nacos/v2/cs/history/configs?namespaceId".to_owned(),
    ] {
        assert_eq!(status(format!("{search}=prod")).await, 403, "{search}");
        assert_eq!(status(format!("{search}=dev")).await, 200, "{search}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_clone_needs_a_target_and_a_selection() {
    let node = Node::start().await;
    let selection = json!([{"cfgId": published_id(&node, "dev").await}]);
    let routes = [
        (format!("{V1}?clone=true&policy=OVERWRITE"), "tenant"),
        (format!("{ADMIN}/clone?policy=OVERWRITE"), "namespaceId"),
        (
            format!("{CONSOLE}/clone?policy=OVERWRITE"),
            "targetNamespaceId",
        ),
    ];

    for (route, name) in &routes {
        let (status, body) = ask(&node, "POST", route, "", Some(&selection)).await;
        assert_eq!((status, &parsed(&body)["code"]), (400, &json!(10_000)));
        assert!(body.contains(name), "{body}");

        let target = format!("{route}&{name}=public");
        let (status, body) = ask(&node, "POST", &target, "", Some(&json!([]))).await;
        assert_eq!((status, &parsed(&body)["code"]), (200, &json!(100_006)));
    }
    assert!(names(&node, "").await.is_empty());

    // Nacos 2 calls the default namespace by the empty name.
    for (route, name) in &routes {
        let (_, body) = ask(
            &node,
            "POST",
            &format!("{route}&{name}="),
            "",
            Some(&selection),
        )
        .await;
        assert_eq!(parsed(&body)["data"]["succCount"], 1, "{body}");
    }
    assert_eq!(names(&node, "").await, ["g/a"]);
    node.stop().await;
}

#[tokio::test]
async fn a_removal_by_ids_stays_in_its_namespace() {
    let node = Node::start().await;
    for route in [
        format!("{V1}?delType=ids&tenant=dev"),
        format!("{ADMIN}/batch?namespaceId=dev"),
        format!("{CONSOLE}/batchDelete?namespaceId=dev"),
    ] {
        let inside = published_id(&node, "dev").await;
        let outside = published_id(&node, "public").await;
        node.ok("DELETE", &format!("{route}&ids={inside},{outside}"))
            .await;

        assert_eq!(names(&node, "").await, ["g/a"], "{route}");
        let page = node.get(&format!("{ADMIN}/list?namespaceId=dev")).await;
        assert_eq!(page["data"]["totalCount"], 0, "{route}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_refused_import_is_json_with_the_code_of_nacos() {
    let node = Node::start().await;
    for route in [
        format!("{V1}?import=true"),
        format!("{ADMIN}/import"),
        format!("{CONSOLE}/import"),
    ] {
        let with_index =
            |index: &str| upload(&route, &[], &[("g/a", "x"), (".metadata.yml", index)]);
        for (request, status, code) in [
            (with_index("metadata:\n- group: g\n"), 200, 100_002),
            (
                with_index("metadata:\n- group: g\n  dataId: ''\n"),
                200,
                100_002,
            ),
            (HttpRequest::new("POST", &route), 200, 100_005),
            (upload(&route, &[], &[("loose.txt", "x")]), 200, 100_005),
            (upload(&route, &[], &[("g/../a", "x")]), 400, 20_002),
        ] {
            let answer = request.to(&node).await;
            let body = parsed(&answer.text());
            assert_eq!(
                (answer.status, &body["code"]),
                (status, &json!(code)),
                "{route}: {body}"
            );
        }
    }
    assert!(names(&node, "").await.is_empty());
    node.stop().await;
}

#[tokio::test]
async fn a_route_that_is_not_served_names_its_alternative() {
    let node = Node::start().await;
    let page = include_str!("../../docs/reference/differences.md");
    for (method, path, status, alternative) in [
        ("GET", "v1/cs/capacity", 404, "config_quota"),
        ("POST", "v3/admin/cs/capacity", 404, "config_quota"),
        (
            "GET",
            "v3/admin/cs/metrics/cluster",
            404,
            "roster config listeners",
        ),
        ("GET", "v1/cs/ops/derby", 404, "roster cluster backup"),
        ("POST", "v3/admin/cs/config/gray", 404, "betaIps"),
        ("POST", "v3/admin/cs/config?grayName=blue", 400, "betaIps"),
    ] {
        let answer = ask(&node, method, &format!("/nacos/{path}"), "", None).await;
        assert!(
            answer.0 == status && answer.1.contains(alternative),
            "{path}: {answer:?}"
        );
        assert!(page.contains(alternative), "{alternative}");
    }
    node.stop().await;
}
