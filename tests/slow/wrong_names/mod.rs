//! Somebody gives a wrong name. Nothing reports success, and the error says what was meant.
//!
//! `commands.rs` and `forms.rs` try every argument and every field. This file has the cases that
//! need more than one wrong word, and those that must not be rejected.

mod commands;
mod forms;

use std::{fs, path::Path};

use roster_harness::proxy::LinkCondition;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::*;

/// Runs a command in `dir`, with the node as its default server.
fn run(node: &Node, dir: &Path, words: &str) -> Result<String, String> {
    run_command(
        roster()
            .args(words.split_whitespace())
            .env("ROSTER_SERVER", &node.address)
            .current_dir(dir),
    )
}

#[track_caller]
fn assert_rejected(result: Result<String, String>, text: &str) {
    let said = result.expect_err(text);
    assert!(said.contains(text), "{text}: {said}");
}

/// A node that has one thing of each kind, none of it in a default place.
struct Shop {
    node: NodeProcess,
    dir: TempDir,
}

impl Shop {
    async fn open() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let node = NodeProcess::start_in(dir.path().join("data"), None);
        node.wait_until_ready().await;
        publish_with_retries(&node, "first", "write").await;
        fs::create_dir_all(dir.path().join("repo/SHOP")).expect("created");
        for file in ["draft", "repo/SHOP/orders.yaml"] {
            fs::write(dir.path().join(file), "a: 1").expect("written");
        }

        let shop = Self { node, dir };
        for words in [
            "namespace create prod --name live",
            "instance register cart 127.0.0.5:80 -n prod --group SHOP --cluster west --persistent",
            "config set orders.yaml draft -n prod --group SHOP",
            "config set orders.yaml draft -n prod --group SHOP --gray-tag blue",
            "user create alice",
            "role assign sellers alice",
            "role grant sellers prod:*:* r",
            "site link north http://127.0.0.1:1 --force",
            "config export all.zip -n prod",
            "backup create saved",
        ] {
            shop.run(words).expect(words);
        }
        shop
    }

    fn run(&self, words: &str) -> Result<String, String> {
        run(&self.node, self.dir.path(), words)
    }

    /// All that a rejected request must leave as it is.
    async fn state(&self) -> Vec<Value> {
        let mut state = Vec::new();
        for path in [
            "namespaces",
            "configs?namespace=*",
            "services",
            "services?namespace=prod",
            "access/accounts",
        ] {
            let target = format!("/roster/v1/{path}");
            let mut list = self.node.try_get(&target).await.expect(path);

            // The health check of `cart` fails at some point, whatever the requests do.
            if let Some(counts) = list.pointer_mut("/services/0/availability") {
                counts["availableCount"].take();
                counts["unhealthyCount"].take();
            }
            state.push(list);
        }
        state
    }
}

/// A name with two letters swapped, in another case, and without a letter.
fn misspellings(name: &str) -> Vec<String> {
    let mut swapped = Vec::from_iter(name.chars());
    swapped.swap(1, 2);
    let other_case = if name == name.to_uppercase() {
        name.to_lowercase()
    } else {
        name.to_uppercase()
    };
    vec![String::from_iter(swapped), other_case, name[1..].to_owned()]
}

/// Wrong commands about instances and services, each with a part of its advice.
const INSTANCE_MISTAKES: &[(&str, &str)] = &[
    ("instance drain cart 127.0.0.5:80", "in the namespace prod?"),
    (
        "instance drain cart 127.0.0.5:80 --ignore-not-found",
        "in the namespace prod?",
    ),
    (
        "instance drain cart 127.0.0.5:8080 -n prod --group SHOP",
        "mean 127.0.0.5:80?",
    ),
    (
        "instance deregister cart 127.0.0.5:80 -n prod --group SHOP",
        "add --persistent",
    ),
    (
        "instance drain cart 127.0.0.5:80 -n prod --group SHOP --undo",
        "enable it",
    ),
    ("service protect cart --threshold 2", "between 0 and 1"),
    ("service check cart --tcp", "ephemeral"),
    ("explain 127.0.0.55", "No instance"),
];

/// Malformed addresses and metadata.
const REGISTRATION_MISTAKES: &[(&str, &str)] = &[
    (
        "instance register db 127.0.0.9:1 --metadata a=1,b=2",
        "repeat --metadata",
    ),
    ("instance register db 127.0.0.9:5432:5432", "IP:PORT"),
    (
        "instance register db 127.0.0:5432",
        "not a usable IP address",
    ),
    (
        "instance register db 127.0.0.256:5432",
        "not a usable IP address",
    ),
    (
        "instance register db 127.0.0.l:5432",
        "not a usable IP address",
    ),
    (
        "instance register db 0.0.0.0:5432",
        "not a usable IP address",
    ),
];

/// Configs in the wrong place, or with a name that is nearly right.
const CONFIG_MISTAKES: &[(&str, &str)] = &[
    (
        "config set orders draft -n prod --group SHOP",
        "mean orders.yaml?",
    ),
    (
        "config set orders.yaml draft --group prod",
        "in the namespace prod",
    ),
    ("config import all.zip", "in the namespace prod"),
    (
        "config import all.zip -n prod --dialect mysql",
        "only for a dump",
    ),
    (
        "config set a.yaml draft -n prdo --wait --allow-similar",
        "mean prod?",
    ),
    (
        "config set a.yaml draft -n live",
        "prod, the id of \"live\"",
    ),
    ("config set a.yaml draft -n prod --group SHPO", "group SHOP"),
    (
        "config set orders.yml draft -n prod --group SHOP",
        "--allow-similar",
    ),
    (
        "config set draft orders.yaml -n prod --group SHOP",
        "cannot read",
    ),
    ("config apply repo", "in the namespace prod"),
    (
        "config delete orders.yaml -n prdo --ignore-not-found",
        "mean prod?",
    ),
    (
        "config gray stop orders.yaml -n prod --group SHOP",
        "gray release beta",
    ),
];

/// Namespaces that resemble another one, or that must stay.
const NAMESPACE_MISTAKES: &[(&str, &str)] = &[
    ("namespace create prdo", "mean prod"),
    (
        "namespace delete prod",
        "configs: 1, services with instances: 1",
    ),
    ("namespace delete public", "default namespace"),
    ("namespace create live", "the id of \"live\""),
    ("namespace create other --name live", "the id of \"live\""),
];

/// Users, roles and permissions that would have no effect.
const ACCESS_MISTAKES: &[(&str, &str)] = &[
    ("user create Alice", "mean alice?"),
    ("role assign alice sellers", "no such user"),
    ("role assign role_admin alice", "mean ROLE_ADMIN?"),
    ("role assign admin alice", "mean ROLE_ADMIN?"),
    ("role assign Administrators alice", "mean ROLE_ADMIN?"),
    ("role grant sellers live:*:* r", "the id of \"live\""),
    ("role grant sellers prod:*:cart r", "naming/service"),
    ("role grant sellers prod:*:naming/crat r", "mean cart"),
    ("role revoke sellers prod:*:* rw", "mean prod:*:* r?"),
];

/// An export of configs in place of a backup.
const BACKUP_MISTAKES: &[(&str, &str)] = &[
    ("backup check all.zip", "is a zip"),
    ("backup restore-namespace all.zip prod", "is a zip"),
    (
        "backup restore all.zip --data new --advertise 127.0.0.1:1",
        "is a zip",
    ),
];

#[tokio::test]
async fn other_mistakes_are_rejected_with_advice() {
    let shop = Shop::open().await;
    let client = shop.node.connect("Nacos-Java-Client:v2.5.1").await;
    client.register("cart", 81).await;

    let gray = "config set orders.yaml draft -n prod --group SHOP --gray-tag bleu --wait";
    assert_rejected(shop.run(gray), "no listener gets it");

    // The program has moved from `public` to `prod` a moment ago, and is disabled there.
    for words in [
        "instance disable cart 127.0.0.5:80 -n prod --group SHOP",
        "instance register cart 127.0.0.5:80",
        "instance deregister cart 127.0.0.5:80",
    ] {
        shop.run(words).expect(words);
    }

    for mistakes in [
        INSTANCE_MISTAKES,
        REGISTRATION_MISTAKES,
        CONFIG_MISTAKES,
        NAMESPACE_MISTAKES,
        ACCESS_MISTAKES,
        BACKUP_MISTAKES,
    ] {
        check_mistakes_change_nothing(&shop, mistakes).await;
    }

    // The instance of a connected client is protected.
    let deregister = "instance deregister cart 10.0.0.1:81";
    let duplicate = "instance register cart 10.0.0.1:81";
    let mistakes = [
        (deregister, "connected client"),
        (duplicate, "connected client"),
        (duplicate, "add --allow-similar"),
    ];
    check_mistakes_change_nothing(&shop, &mistakes).await;

    shop.run(&format!("{duplicate} --allow-similar"))
        .expect("follows the advice");

    let said = shop.run("config import draft").expect_err("is not a zip");
    assert_eq!(said.matches("invalid Zip archive").count(), 1, "{said}");
}

async fn check_mistakes_change_nothing(shop: &Shop, mistakes: &[(&str, &str)]) {
    let before = shop.state().await;
    for &(words, advice) in mistakes {
        assert_rejected(shop.run(words), advice);
    }
    assert_eq!(shop.state().await, before);
}

#[test]
fn a_bootstrap_file_needs_no_node_and_says_that_its_names_are_unchecked() {
    let words = "xds bootstrap -n prdo --server 127.0.0.1:1";
    let output = roster().args(words.split(' ')).output().expect("runs");
    assert!(output.status.success());
    serde_json::from_slice::<Value>(&output.stdout).expect("only the file");

    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        said.contains("No node was asked whether the namespace prdo"),
        "{said}"
    );
}

#[tokio::test]
async fn what_is_meant_is_not_rejected() {
    let shop = Shop::open().await;
    let by_a_client = "/nacos/v1/cs/configs?tenant=used&group=g&dataId=a&content=b";
    shop.node.ok("POST", by_a_client).await;
    for words in [
        "config import all.zip -n used",
        "config import all.zip --allow-similar",
        "user create Alice --allow-similar",
        "role assign admin alice --allow-similar",
        "instance register db 127.0.0.9:1 --metadata methods=get,put --metadata dn=cn=a,ou=b",
        "config set orders.yaml draft -n prod --group prod",
        "instance register db 127.0.0.1.example:5432",
        "config set orders.yml draft -n prod --group SHOP --allow-similar",
        "config set orders.yml draft -n prod --group SHOP",
        "config set orders-2.yaml draft -n prod --group SHOP",
        "namespace create dev",
        "config list -n dev",
        "config set orders.yaml draft -n dev --group SHOP",
        "config delete orders.yaml -n dev --group SHOP",
        "config history orders.yaml -n dev --group SHOP",
        "namespace delete dev",
        "role grant sellers prod:*:naming/cart w",
        "role grant sellers prod:PAY:naming/not-started-yet w",
        "role grant sellers team-*:*:* r",
        "instance register db DB.example:5432",
        "instance register db [::1]:5432",
        "instance deregister db [::1]:5432",
        // As in a hook that runs after its program has ended.
        "instance drain db [::1]:5432",
    ] {
        shop.run(words).expect(words);
    }

    for words in [
        "instance drain db 127.0.0.1:1",
        "instance deregister db [::1]:5432",
        "instance deregister gone 127.0.0.1:1",
        "config delete gone",
        "config gray stop orders.yaml -n prod --group SHOP",
        "namespace delete dev",
        "user delete gone",
        "user finish-rotation alice",
        "role unassign gone alice",
        "role revoke sellers gone:*:* r",
        "site unlink gone",
    ] {
        assert_rejected(shop.run(words), "rejected");
        shop.run(&format!("{words} --ignore-not-found"))
            .expect(words);
    }
}

#[tokio::test]
async fn an_assignment_says_if_its_role_allows_nothing() {
    let shop = Shop::open().await;
    shop.run("user create bob").expect("added");
    let notes = |words: &str| {
        let mut command = roster();
        command
            .args(words.split(' '))
            .env("ROSTER_SERVER", &shop.node.address);
        let output = command.output().expect("runs");
        assert!(output.status.success(), "{words}");
        String::from_utf8(output.stderr).expect("UTF-8")
    };

    assert!(notes("role assign buyers alice").contains("buyers is new, and has no permissions"));
    assert!(notes("role assign buyers bob").contains("buyers has no permissions"));
    assert_eq!(notes("role assign sellers bob"), "");
    assert_eq!(notes("role assign ROLE_ADMIN bob"), "");
}

#[tokio::test]
async fn a_vanished_service_is_explained_even_if_its_namespace_went_with_it() {
    let shop = Shop::open().await;
    let instance = "/nacos/v1/ns/instance?namespaceId=brief&serviceName=job&ip=127.0.0.7&port=1";
    shop.node.ok("POST", instance).await;
    shop.node.ok("DELETE", instance).await;
    shop.node
        .ok(
            "DELETE",
            "/nacos/v1/ns/service?namespaceId=brief&serviceName=job",
        )
        .await;

    assert_rejected(shop.run("instance list job -n brief"), "no namespace");
    let story = shop.run("explain job -n brief").expect("has events");
    assert!(story.contains("deregistered"), "{story}");
    shop.run("instance drain job 127.0.0.7:1 -n brief")
        .expect("has just left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_asks_the_others_before_it_says_that_a_name_does_not_exist() {
    let (cluster, links) = Cluster::start_linked().await;
    let [one, other, _] = &cluster.nodes[..] else {
        unreachable!("three nodes")
    };
    publish_with_retries(one, "first", "write").await;
    let at_other = |words: &str| run(other, Path::new("."), words);

    let client = one.connect("Nacos-Java-Client:v2.5.1").await;
    let listen = json!({"configListenContexts": [{"tenant": "heard", "dataId": "a", "md5": ""}]});
    let subscribe = json!({"namespace": "called", "serviceName": "a", "subscribe": true});
    for (namespace, kind, body) in [
        ("heard", "ConfigBatchListenRequest", listen),
        ("called", "SubscribeServiceRequest", subscribe),
    ] {
        let list = format!("config list -n {namespace}");
        assert_rejected(at_other(&list), "no namespace");
        client.call(kind, body).await.expect("answered");
        at_other(&list).expect("a client of another node uses it");
        assert_rejected(
            at_other(&format!("namespace delete {namespace}")),
            "clients still",
        );
    }
    at_other("config listeners a -n heard").expect("has a listener");
    at_other("explain a -n called").expect("has a subscriber");

    for number in 0..20 {
        client.register(&format!("new-{number}"), 1).await;
        other
            .ok(
                "GET",
                &format!("/roster/v1/services/check?service=new-{number}"),
            )
            .await;
    }

    // A node that is cut off cannot know that there is nothing to do.
    links.set(
        &[(0, 1), (1, 0), (1, 2), (2, 1)],
        LinkCondition {
            cut: true,
            ..LinkCondition::default()
        },
    );
    for words in ["instance drain late 127.0.0.1:1", "config delete late"] {
        assert_rejected(at_other(&format!("{words} --ignore-not-found")), "rejected");
    }
}

#[tokio::test]
async fn a_suggestion_reveals_nothing_that_the_user_may_not_read() {
    let mut shop = Shop::open().await;
    for (user, resource, action) in [("reader", "prod:*:*", "r"), ("writer", "*:*:*", "w")] {
        let body = json!({"user": user, "password": "a password"});
        shop.node
            .ok_with("POST", "/roster/v1/access/users", &body.to_string())
            .await;
        shop.run(&format!("role assign {user} {user}"))
            .expect("added");
        shop.run(&format!("role grant {user} {resource} {action}"))
            .expect("allowed");
    }
    shop.run("role assign ROLE_ADMIN alice").expect("added");
    shop.run("namespace create vault").expect("added");
    shop.node.stop().await;
    shop.node.launch.more = vec!["--auth".into(), "on".into()];
    shop.node.start_again();
    shop.node.wait_until_ready().await;

    let run_as = |user: &str, words: &str| {
        let mut command = roster();
        command
            .args(words.split(' '))
            .args(["--server", &shop.node.address]);
        run_command(command.env("ROSTER_LOGIN", format!("{user}:a password")))
    };
    let rejection = |user: &str, words: &str| run_as(user, words).expect_err(words);
    for words in [
        "instance drain cart 127.0.0.5:80",
        "instance drain cart 127.0.0.5:81 -n prod --group SHOP",
        "instance disable cart 127.0.0.5:80 -n prod --group SHOP --cluster wset",
        "config delete orders.yml -n prod --group SHOP",
        "config delete orders.yaml -n prdo",
    ] {
        let said = rejection("writer", words);
        assert!(
            said.contains("there is no") && !said.contains("mean"),
            "{said}"
        );
    }

    let undo = "instance drain cart 127.0.0.5:80 -n prod --group SHOP --undo";
    let said = run_as("writer", undo).expect(undo);
    assert!(said.contains("does not say whether it was"), "{said}");

    assert!(rejection("reader", "instance list cart").contains("in the namespace prod?"));
    assert!(rejection("reader", "config list -n prdo").contains("mean prod?"));
    assert_eq!(
        rejection("reader", "config list -n vault"),
        rejection("reader", "config list -n valut")
    );
}

#[tokio::test]
async fn a_node_that_has_lost_its_data_displaces_no_backup() {
    let mut shop = Shop::open().await;
    let back_up = async |shop: &Shop, flags: &str| {
        until("the next second", DEADLINE, async || {
            match shop.run(&format!("backup create nightly --keep 1 {flags}")) {
                Err(said) if said.contains("at most one per second") => None,
                result => Some(result),
            }
        })
        .await
    };
    let dir = shop.dir.path().join("nightly");
    let files = || {
        Vec::from_iter(
            fs::read_dir(&dir)
                .expect("exists")
                .flatten()
                .map(|file| file.path()),
        )
    };
    back_up(&shop, "").await.expect("the first one");
    let good = files().remove(0);

    shop.node.kill();
    fs::remove_dir_all(&shop.node.launch.data).expect("removed");
    shop.node.start_again();
    publish_with_retries(&shop.node, "first", "write").await;
    for _ in 0..2 {
        assert_rejected(back_up(&shop, "").await, "another cluster");
    }

    for flags in ["--new-cluster", ""] {
        back_up(&shop, flags).await.expect("is expected now");
    }
    assert!(good.exists());
    assert_eq!(files().len(), 2, "one of each cluster");
}

#[tokio::test]
async fn a_name_that_a_client_listens_to_is_no_mistake() {
    let shop = Shop::open().await;
    let set = "config set orders.yaml draft";
    assert_rejected(shop.run(set), "--allow-similar");

    let client = shop.node.connect("Nacos-Java-Client:v2.5.1").await;
    let listen = json!({"configListenContexts": [{"dataId": "orders.yaml", "md5": ""}]});
    client
        .call("ConfigBatchListenRequest", listen)
        .await
        .expect("answered");
    shop.run(set).expect("is awaited");
}

#[tokio::test]
async fn a_mistake_in_a_directory_is_found_before_the_first_change() {
    let shop = Shop::open().await;
    let file = |name: &str| shop.dir.path().join("repo/SHOP").join(name);
    for name in ["item.yaml", "items.yaml", "orders.yml"] {
        fs::write(file(name), "a: 1").expect("written");
    }

    let before = shop.state().await;
    assert_rejected(shop.run("config apply repo -n prod"), "mean orders.yaml?");
    assert_eq!(shop.state().await, before);

    fs::remove_file(file("orders.yml")).expect("removed");
    shop.run("config apply repo -n prod")
        .expect("new files may resemble each other");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_name_the_lack_of_a_quorum() {
    let (mut cluster, _links) = Cluster::start_linked().await;
    publish_with_retries(&cluster.nodes[0], "first", "write").await;
    let dir = tempfile::tempdir().expect("a directory");
    fs::create_dir(dir.path().join("SHOP")).expect("created");
    fs::write(dir.path().join("SHOP/a"), "a").expect("written");
    run(&cluster.nodes[0], dir.path(), "config apply .").expect("applied");
    let check_reads = |node: &NodeProcess, warns: bool| {
        let export = format!("export {warns}.zip");
        for words in [
            "get first --group g",
            "list",
            "history first --group g",
            &export,
        ] {
            let said = run(node, dir.path(), &format!("config {words}")).expect(words);
            assert_eq!(
                said.contains("warning: the node has no quorum"),
                warns,
                "{words}: {said}"
            );
        }
    };
    check_reads(&cluster.nodes[0], false);

    for node in &mut cluster.nodes[1..] {
        node.kill();
    }
    let survivor = &cluster.nodes[0];
    for words in ["config diff .", "config apply ."] {
        until(words, DEADLINE, async || {
            let said = run(survivor, dir.path(), words).err()?;
            said.contains("has no quorum").then_some(())
        })
        .await;
    }

    check_reads(survivor, true);
    let get = [
        "config",
        "get",
        "first",
        "--group=g",
        "--server",
        &survivor.address,
    ];
    assert_eq!(roster().args(get).output().expect("runs").stdout, b"write");

    // The other nodes may have a config that this one lacks.
    let mut missing = roster();
    missing.args(["config", "get", "late", "--server", &survivor.address]);
    assert_eq!(missing.output().expect("runs").status.code(), Some(5));

    let words = format!("config delete a --server {},127.0.0.1:1", survivor.address);
    assert_rejected(run(survivor, dir.path(), &words), "roster: rejected");
}

#[tokio::test]
async fn an_undo_says_whether_the_instance_was_drained() {
    let shop = Shop::open().await;
    let drain = "instance drain cart 127.0.0.5:80 -n prod --group SHOP";
    for (flags, text) in [
        ("--undo", "was not drained"),
        ("", "drained 127.0.0.5:80"),
        ("--undo", "is no longer drained"),
        ("--undo --json", "was not drained"),
    ] {
        let said = shop.run(&format!("{drain} {flags}")).expect(flags);
        assert!(said.contains(text), "{text}: {said}");
    }
}
