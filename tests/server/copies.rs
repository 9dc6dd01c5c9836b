//! A copy of a config has all its attributes, or fails and says which it cannot carry.

use std::{fs, path::Path};

use roster_model::{ConfigAttributes, ConfigFormat};
use serde_json::{Value, json};

use crate::support::{
    EmbeddedNode, HttpRequest, Node, Session, payload, run_cli,
    zip::{unzipped, upload},
};

const V1: &str = "/nacos/v1/cs/configs";
const NAME: &str = "group=SHOP&dataId=cipher-db";

/// The members in which `show=all` has the attributes. A new attribute does not compile without
/// one.
fn every_attribute() -> Value {
    let ConfigAttributes {
        format: _,
        description: _,
        app: _,
        tags: _,
        data_key: _,
        usage: _,
        effect: _,
        schema: _,
    } = ConfigAttributes::default();
    json!({
        "content": "sealed", "type": ConfigFormat::Yaml.name(), "desc": "rates", "appName": "shop",
        "configTags": "eu,core", "encryptedDataKey": "a2V5", "use": "tax", "effect": "now",
        "schema": "any",
    })
}

async fn publish_with_every_attribute(node: &Node, namespace: &str) {
    let mut target = format!("{V1}?{NAME}&tenant={namespace}");
    for (name, value) in every_attribute().as_object().expect("an object") {
        let name = name.replace("configTags", "config_tags");
        target += &format!("&{name}={}", value.as_str().expect("a text"));
    }
    node.ok("POST", &target).await;
}

async fn attributes_in(node: &Node, namespace: &str) -> Value {
    let target = format!("{V1}?show=all&{NAME}&tenant={namespace}");
    let mut shown = node.get(&target).await;
    let members = shown.as_object_mut().expect("an object");
    members.retain(|name, _| every_attribute().get(name).is_some());
    shown
}

async fn create_namespace(node: &Node, id: &str) {
    let body = json!({"id": id, "name": id}).to_string();
    node.ok_with("POST", "/roster/v1/namespaces", &body).await;
}

/// The files of a Nacos export of a namespace.
async fn export(node: &Node, namespace: &str, mode: &str) -> Vec<(String, String)> {
    let target = format!("{V1}?{mode}=true&ids=&tenant={namespace}");
    unzipped(&HttpRequest::new("GET", &target).to(node).await.body).expect("a zip")
}

/// Copies the config from the namespace `source` to the empty one that is named after the `way`.
/// Some ways only bring a config back, so it is first published there.
async fn copy(node: &Node, dir: &Path, way: &str) {
    let run = async |words: &str| run_cli(node, dir, words).await.expect(way);
    let remove = async || {
        node.ok("DELETE", &format!("{V1}?{NAME}&tenant={way}"))
            .await
    };

    match way {
        "export" | "exportV2" => {
            let files = export(node, "source", way).await;
            let target = format!("{V1}?import=true&namespace={way}");
            assert_eq!(upload(&target, &[], &files).to(node).await.status, 200);
        }
        "commands" => {
            run("config export all.zip --namespace source").await;
            run("config import all.zip --namespace commands").await;
        }
        "nacos-clone" => {
            let source = format!("{V1}?show=all&{NAME}&tenant=source");
            let id = &node.get(&source).await["id"];
            let list = json!([{"cfgId": id, "group": "SHOP", "dataId": "cipher-db"}]);
            let target = format!("{V1}?clone=true&tenant={way}");
            let request = HttpRequest::new("POST", &target);
            let request = request.body("application/json", list.to_string().as_bytes());
            assert_eq!(request.to(node).await.status, 200);
        }
        "native-clone" => {
            let request = json!({
                "namespace": "source", "group": "SHOP", "dataId": "cipher-db", "toNamespace": way,
            });
            node.ok_with("POST", "/roster/v1/configs/clone", &request.to_string())
                .await;
        }
        "rollback" => {
            publish_with_every_attribute(node, way).await;
            remove().await;
            run("config rollback cipher-db --group SHOP --namespace rollback").await;
        }
        "revert" => {
            publish_with_every_attribute(node, way).await;
            remove().await;
            let audit = node
                .get("/roster/v1/access/audit?namespace=revert&limit=1")
                .await;
            let id = audit["changes"][0]["requestId"]
                .to_string()
                .replace('"', "");
            run(&format!("config revert {id} --namespace revert")).await;
        }
        "backup" => {
            publish_with_every_attribute(node, way).await;
            run("backup create all.backup").await;
            remove().await;
            run("backup restore-namespace all.backup backup").await;
        }
        _ => unreachable!("{way}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_of_copying_a_config_carries_all_its_attributes() {
    let node = EmbeddedNode::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    create_namespace(&node, "source").await;
    publish_with_every_attribute(&node, "source").await;
    assert_eq!(attributes_in(&node, "source").await, every_attribute());

    for way in [
        "export",
        "exportV2",
        "commands",
        "nacos-clone",
        "native-clone",
        "rollback",
        "revert",
        "backup",
    ] {
        create_namespace(&node, way).await;
        copy(&node, dir.path(), way).await;
        assert_eq!(attributes_in(&node, way).await, every_attribute(), "{way}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_of_an_unpacked_export_carries_tags_and_names_what_it_cannot_carry() {
    let node = EmbeddedNode::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    create_namespace(&node, "copy").await;
    publish_with_every_attribute(&node, "").await;
    let tagged = format!("{V1}?group=SHOP&dataId=tagged&content=a&config_tags=eu,core");
    node.ok("POST", &tagged).await;

    fs::create_dir(dir.path().join("SHOP")).expect("is created");
    for (name, text) in export(&node, "", "exportV2").await {
        fs::write(dir.path().join(name), text).expect("is written");
    }
    let apply = async || run_cli(&node, dir.path(), "config apply . --namespace copy").await;
    let rejected = apply().await.expect_err("attributes would be lost");
    let named = "cannot set its encryptedDataKey, use, effect, schema";
    assert!(rejected.contains(named), "{rejected}");

    fs::remove_file(dir.path().join("SHOP/cipher-db")).expect("is removed");
    apply().await.expect("nothing is lost");
    let copy = format!("{V1}?show=all&group=SHOP&dataId=tagged&tenant=copy");
    assert_eq!(node.get(&copy).await["configTags"], "eu,core");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_key_is_not_imported_with_another_content() {
    let node = EmbeddedNode::start().await;
    create_namespace(&node, "copy").await;
    publish_with_every_attribute(&node, "").await;
    let mut files = export(&node, "", "exportV2").await;
    files[0].1 = "edited".to_owned();

    let target = format!("{V1}?import=true&namespace=copy");
    let answer = upload(&target, &[], &files).to(&node).await;
    let said = String::from_utf8_lossy(&answer.body);
    assert!(said.contains("but its encryptedDataKey has not"), "{said}");
    let copy = format!("{V1}?{NAME}&tenant=copy");
    assert_eq!(node.http("GET", &copy).await.0, 404);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_keeps_the_description_and_the_tags_that_it_does_not_mention() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let name = "group=SHOP&dataId=a";
    let shown = async || {
        let config = node.get(&format!("{V1}?show=all&{name}")).await;
        json!([config["content"], config["desc"], config["configTags"]])
    };
    let publish = async |params: &str| node.ok("POST", &format!("{V1}?{name}&{params}")).await;

    publish("content=first&desc=rates&config_tags=eu").await;
    publish("content=http").await;
    assert_eq!(shown().await, json!(["http", "rates", "eu"]));

    let request = json!({"group": "SHOP", "dataId": "a", "content": "grpc"});
    let request = payload("ConfigPublishRequest", request.to_string());
    session.client.unary(request).await.expect("is answered");
    assert_eq!(shown().await, json!(["grpc", "rates", "eu"]));

    publish("content=erased&desc=&config_tags=").await;
    assert_eq!(shown().await, json!(["erased", "", null]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_by_name_brings_its_namespace_back_and_can_be_repeated() {
    let node = EmbeddedNode::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let run = async |words: &str| run_cli(&node, dir.path(), words).await.expect(words);
    let config = format!("{V1}?group=SHOP&dataId=a&tenant=shop");
    let restore = "backup restore-namespace all.backup shop a";
    create_namespace(&node, "shop").await;
    node.ok("POST", &format!("{config}&content=1")).await;
    run("backup create all.backup").await;

    node.ok("DELETE", &config).await;
    run("namespace delete shop").await;
    let restored = run(restore).await;
    assert!(restored.contains("restored 2 of 2"), "{restored}");

    node.ok("POST", &format!("{config}&content=1&desc=new"))
        .await;
    run(&format!("{restore} --overwrite")).await;
    let repeated = run(restore).await;
    assert!(repeated.contains("restored 0 of 1"), "{repeated}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_by_name_replaces_only_what_is_named() {
    let node = EmbeddedNode::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let run = async |words: &str| run_cli(&node, dir.path(), words).await;
    let config = |group: &str| format!("{V1}?group={group}&dataId=cart");
    let publish = async |content: &str| {
        for group in ["SHOP", "WEB"] {
            let path = format!("{}&content={content}", config(group));
            node.ok("POST", &path).await;
        }
    };
    let service = "/nacos/v1/ns/service?serviceName=cart&groupName=SHOP&protectThreshold=0.5";
    node.ok("POST", service).await;
    publish("old").await;
    run("backup create all.backup").await.expect("a backup");
    publish("new").await;

    let restore = "backup restore-namespace all.backup public --overwrite";
    for name in ["cart", "SHOP/cart"] {
        let error = run(&format!("{restore} {name}")).await.expect_err(name);
        assert!(error.contains("service/SHOP/cart"), "{error}");
    }
    assert_eq!(node.ok("GET", &config("SHOP")).await, "new");

    let restored = run(&format!("{restore} config/SHOP/cart")).await;
    restored.expect("the name is unique");
    assert_eq!(node.ok("GET", &config("SHOP")).await, "old");
    assert_eq!(node.ok("GET", &config("WEB")).await, "new");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_no_path_that_is_unsafe_to_unpack() {
    let node = EmbeddedNode::start().await;
    let dir = tempfile::tempdir().expect("a directory");
    let run = async |words: &str| run_cli(&node, dir.path(), words).await;
    node.ok("POST", &format!("{V1}?group=SHOP&dataId=.env&content=1"))
        .await;

    for group in [".git", "C:"] {
        let config = format!("{V1}?group={group}&dataId=config");
        node.ok("POST", &format!("{config}&content=1")).await;
        let error = run("config export all.zip").await.expect_err(group);
        assert!(error.contains(&format!("{group}/config")), "{error}");
        assert!(!dir.path().join("all.zip").exists());

        let exported = run(&format!("config export {}.zip --group SHOP", group.len())).await;
        exported.expect("the other group is safe");
        node.ok("DELETE", &config).await;
    }
    node.stop().await;
}
