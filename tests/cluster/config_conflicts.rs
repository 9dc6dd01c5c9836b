//! No change of a config silently undoes another: pipelines, gray releases, and warnings in
//! scripts.

use std::{fs, path::PathBuf};

use futures_util::future::join_all;
use roster_process::free_ports;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::support::{
    FakeSdk, Launch, NodeProcess, config, doctor, eventually, leader, path, publish_with_retries,
    roster, run_backup,
};

const CONTENT: &str = "/roster/v1/configs/content";

/// A node, and a directory `repo` with the files of its group `g`.
struct Shop {
    node: NodeProcess,
    dir: TempDir,
}

impl Shop {
    async fn open() -> Self {
        Self::open_with(&[]).await
    }

    async fn open_with(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir_all(dir.path().join("repo/g")).expect("created");
        let node = NodeProcess::start_single(dir.path().join("data"), flags).await;
        Self { node, dir }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join("repo/g").join(name)
    }

    fn commit(&self, name: &str, content: &str) {
        fs::write(self.file(name), content).expect("written");
    }

    /// Runs a command without a terminal, and in a fresh clone. Checks its exit code, and that it
    /// prints these texts. Returns all that it printed.
    async fn run(&self, words: &str, code: i32, texts: &[&str]) -> String {
        self.run_at(&self.node.address, words, code, texts).await
    }

    async fn run_at(&self, server: &str, words: &str, code: i32, texts: &[&str]) -> String {
        let notes = self.dir.path().join("repo/.roster");
        if notes.exists() {
            fs::remove_dir_all(notes).expect("removed");
        }

        let mut command = tokio::process::Command::from(roster());
        command
            .args(words.split(' '))
            .args(["--server", server])
            .current_dir(self.dir.path());
        let output = command.output().await.expect("starts");

        let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert_eq!(output.status.code(), Some(code), "{words}:\n{printed}");
        for text in texts {
            assert!(printed.contains(text), "no `{text}` in:\n{printed}");
        }
        printed
    }

    /// Publishes a content with `roster config set`.
    async fn set(&self, name: &str, content: &str, flags: &str) {
        fs::write(self.dir.path().join("draft"), content).expect("written");
        let words = format!("config set {name} draft --group g {flags}");
        self.run(words.trim_end(), 0, &[]).await;
    }

    async fn content(&self, name: &str) -> String {
        config(&self.node, name).await.1
    }

    /// The current version of a config. Further parameters may follow its name.
    async fn version(&self, name: &str) -> Value {
        let target = format!("{CONTENT}?group=g&dataId={name}");
        self.node.try_get(&target).await.expect("it exists")
    }

    /// Runs a command, and returns the one that it prints for reverting its changes.
    async fn revert_command_of(&self, words: &str) -> String {
        let printed = self.run(words, 0, &[]).await;
        let mut hints = printed
            .lines()
            .filter_map(|line| line.strip_prefix("to revert: roster "));
        hints.next().expect(&printed).to_owned()
    }

    async fn listen(&self, name: &str) -> FakeSdk {
        let client = self.node.connect("Nacos-Java-Client:v2.5.1").await;
        let configs = json!({"configListenContexts": [{"group": "g", "dataId": name, "md5": ""}]});
        client
            .call("ConfigBatchListenRequest", configs)
            .await
            .expect("it listens");
        client
    }

    async fn restart(&mut self) {
        self.node.stop().await;
        self.node.start_again();
        self.wait_for_leader().await;
    }

    /// Replaces the node by a new cluster from its backup.
    async fn restore_from_backup(&mut self) {
        self.run("backup create saved", 0, &[]).await;
        self.node.stop().await;

        let saved = self.dir.path().join("saved");
        let data = self.dir.path().join("restored");
        let port = free_ports(1).expect("a free port")[0];
        let advertise = format!("--advertise=127.0.0.1:{port}");
        run_backup(&["restore", path(&saved), "--data", path(&data), &advertise])
            .expect("restores");

        self.node = NodeProcess::start(Launch {
            port,
            data,
            more: self.node.launch.more.clone(),
            ..Launch::default()
        });
        self.wait_for_leader().await;
    }

    async fn wait_for_leader(&self) {
        self.node.wait_until_ready().await;
        leader(std::slice::from_ref(&self.node)).await;
    }

    /// The findings of `roster doctor` about removed configs, as JSON texts.
    async fn removed_in_use(&self) -> Vec<String> {
        let (_, findings) = doctor(&self.node).await;
        let findings = findings.as_array().expect("findings").iter();
        findings
            .filter(|finding| finding["kind"] == "removed-config-in-use")
            .map(ToString::to_string)
            .collect()
    }
}

/// Lets a listener read a config until it has got this content.
async fn receive(client: &FakeSdk, name: &str, content: &str) {
    eventually("the listener gets the content", async || {
        let query = json!({"group": "g", "dataId": name});
        let answer = client.call("ConfigQueryRequest", query).await;
        answer.expect("answered")["content"] == content
    })
    .await;
}

#[tokio::test]
async fn a_pipeline_does_not_undo_a_rollback() {
    let mut shop = Shop::open().await;
    shop.commit("orders.yaml", "pool: 8");
    shop.commit("billing.yaml", "currency: EUR");
    shop.run("config apply repo", 0, &[]).await;
    let good = shop.version("orders.yaml").await["revision"].take();

    shop.commit("orders.yaml", "pool: 0");
    shop.run("config apply repo", 0, &[]).await;
    let rollback = format!("config rollback orders.yaml --group g --revision {good} -m outage");
    shop.run(&rollback, 0, &[]).await;

    // An unrelated commit is applied, and leaves the rollback alone.
    let drift = "drift in g/orders.yaml, which is left alone: 127.0.0.1 changed it";
    shop.run("config diff repo --show-content", 1, &[drift, "+ pool: 0"])
        .await;
    shop.commit("billing.yaml", "currency: USD");
    let applied = [drift, "outage", "changed g/billing.yaml"];
    shop.run("config apply repo --fail-on-warnings", 0, &applied)
        .await;
    assert_eq!(shop.content("orders.yaml").await, "pool: 8");

    // A commit that also changes that config changes nothing.
    shop.commit("orders.yaml", "pool: 1");
    shop.commit("billing.yaml", "currency: CNY");
    let diff = ["change g/orders.yaml\n  conflict: 127.0.0.1 changed it"];
    shop.run("config diff repo --name-only", 1, &diff).await;
    let conflict = ["g/orders.yaml: 127.0.0.1 changed it", "outage"];
    shop.run("config apply repo --wait", 1, &conflict).await;
    shop.run("config apply repo --dry-run", 1, &conflict).await;

    shop.restart().await;
    shop.run("config apply repo", 1, &conflict).await;
    shop.restore_from_backup().await;
    let printed = shop.run("config apply repo", 1, &conflict).await;
    assert!(!printed.contains("billing"), "{printed}");
    assert_eq!(shop.content("orders.yaml").await, "pool: 8");
    assert_eq!(shop.content("billing.yaml").await, "currency: USD");

    // Once the rollback has been in the directory, later commits may change the config.
    shop.commit("orders.yaml", "pool: 8");
    shop.run("config apply repo", 0, &["changed g/billing.yaml"])
        .await;
    shop.commit("orders.yaml", "pool: 9");
    shop.run("config apply repo", 0, &["changed g/orders.yaml"])
        .await;

    shop.run(&rollback, 0, &[]).await;
    let undone = ["undone: 127.0.0.1 changed it"];
    shop.run("config apply repo --force-conflicts=all", 0, &undone)
        .await;
    assert_eq!(shop.content("orders.yaml").await, "pool: 9");
}

#[tokio::test]
async fn overriding_one_conflict_leaves_other_hotfixes_alone() {
    let shop = Shop::open().await;
    let names = ["cart", "orders", "search", "stock"];
    for name in names {
        shop.commit(name, "one");
    }
    shop.run("config apply repo", 0, &[]).await;
    for name in names {
        publish_with_retries(&shop.node, name, "hotfix").await;
    }
    let contents = async || join_all(names.map(|name| shop.content(name))).await;

    // A list overrides no other conflict, and must not have a wrong name.
    shop.commit("cart", "two");
    shop.commit("stock", "two");
    let force = "config apply repo --force-conflicts";
    let printed = shop
        .run(&format!("{force}=g/cart"), 1, &["g/stock: 127.0.0.1"])
        .await;
    assert!(!printed.contains("g/cart"), "{printed}");
    shop.run(&format!("{force}=g/cart,g/stock,orders"), 1, &["`orders`"])
        .await;
    assert_eq!(contents().await, ["hotfix"; 4]);

    shop.run(force, 0, &["drift in g/orders"]).await;
    assert_eq!(contents().await, ["two", "hotfix", "hotfix", "two"]);

    shop.run(&format!("{force}=g/search"), 0, &["drift in g/orders"])
        .await;
    assert_eq!(contents().await, ["two", "hotfix", "one", "two"]);
}

#[tokio::test]
async fn a_config_that_was_created_or_removed_by_hand_is_a_conflict() {
    let shop = Shop::open().await;
    let never_applied = ["g/orders.yaml: 127.0.0.1 wrote it", "never applied"];
    publish_with_retries(&shop.node, "orders.yaml", "manual").await;
    shop.run(
        "config apply repo --prune",
        0,
        &["left alone", "never applied"],
    )
    .await;
    assert_eq!(shop.content("orders.yaml").await, "manual");
    shop.commit("orders.yaml", "other");
    shop.run("config apply repo", 1, &never_applied).await;

    // An equal file takes the config over, without a new version.
    let version = shop.version("orders.yaml").await;
    shop.commit("orders.yaml", "manual");
    shop.run("config apply repo", 0, &["nothing to do"]).await;
    assert_eq!(shop.version("orders.yaml").await, version);

    shop.run("config delete orders.yaml --group g", 0, &[])
        .await;
    shop.run(
        "config apply repo",
        0,
        &["left alone: 127.0.0.1 removed it"],
    )
    .await;
    shop.commit("orders.yaml", "edited");
    shop.run(
        "config apply repo",
        1,
        &["g/orders.yaml: 127.0.0.1 removed it"],
    )
    .await;
    assert_eq!(config(&shop.node, "orders.yaml").await.0, 404);

    // After the file was pruned too, it can come back, and be pruned again.
    fs::remove_file(shop.file("orders.yaml")).expect("removed");
    shop.run("config apply repo --prune", 0, &["nothing to do"])
        .await;
    shop.commit("orders.yaml", "new");
    shop.run("config apply repo", 0, &["created g/orders.yaml"])
        .await;
    fs::remove_file(shop.file("orders.yaml")).expect("removed");
    shop.run("config apply repo --prune", 0, &["removed g/orders.yaml"])
        .await;

    let applied = shop.node.try_get("/roster/v1/configs/applied").await;
    assert_eq!(applied, Some(json!({"configs": []})));
}

#[tokio::test]
async fn the_node_rejects_a_conflict_that_the_command_has_not_seen() {
    let shop = Shop::open().await;
    shop.commit("orders.yaml", "applied");
    shop.run("config apply repo", 0, &[]).await;
    publish_with_retries(&shop.node, "orders.yaml", "hotfix").await;

    let apply = async |request: Value| {
        let path = "/roster/v1/configs/apply";
        let (status, body) = shop
            .node
            .http_with("POST", path, &request.to_string())
            .await;
        (status, serde_json::from_str::<Value>(&body).expect("JSON"))
    };
    let declared = |name| json!({"group": "g", "dataId": name, "content": "next"});
    let (cart, orders) = (declared("cart.yaml"), declared("orders.yaml"));
    let pruned = json!({"group": "g", "dataId": "orders.yaml"});

    for request in [
        json!({"publish": [cart, orders]}),
        json!({"publish": [cart], "remove": [pruned]}),
    ] {
        let (status, rejection) = apply(request).await;
        assert_eq!(status, 409, "{rejection}");
        assert_eq!(rejection["reason"], "apply-conflict");
        assert_eq!(rejection["details"]["author"], "127.0.0.1");
    }

    let gray = json!({"group": "g", "dataId": "orders.yaml", "content": "next", "grayTag": "blue"});
    let invalid = json!({"group": "g", "dataId": "other.yaml", "content": "a: ["});
    for second in [gray, invalid, cart.clone()] {
        let (status, rejection) = apply(json!({"publish": [cart, second]})).await;
        assert_eq!(status, 400, "{rejection}");
    }

    assert_eq!(shop.content("orders.yaml").await, "hotfix");
    let target = format!("{CONTENT}?group=g&dataId=cart.yaml");
    assert_eq!(shop.node.http("GET", &target).await.0, 404);
}

#[tokio::test]
async fn a_file_can_be_renamed_in_a_namespace_at_its_quota() {
    let shop = Shop::open_with(&["--config-quota", "public=1"]).await;
    shop.commit("old.yaml", "pool: 8");
    shop.run("config apply repo", 0, &[]).await;

    fs::rename(shop.file("old.yaml"), shop.file("renamed.yaml")).expect("renamed");
    shop.run("config apply repo --prune", 0, &[]).await;
    assert_eq!(shop.content("renamed.yaml").await, "pool: 8");
}

#[tokio::test]
async fn all_changes_of_an_apply_share_one_request_id() {
    let shop = Shop::open().await;
    for name in ["cart.yaml", "orders.yaml", "stock.yaml"] {
        shop.commit(name, "pool: 8");
    }
    shop.run("config apply repo", 0, &[]).await;

    let list = shop
        .node
        .try_get("/roster/v1/configs")
        .await
        .expect("a list");
    let id = |index: usize| list["configs"][index]["requestId"].as_u64().expect("an id");
    assert_eq!([id(1), id(2)], [id(0); 2]);
}

#[tokio::test]
async fn a_wait_fails_if_the_new_content_costs_most_listeners() {
    let shop = Shop::open().await;
    shop.commit("orders.yaml", "pool: 8");
    shop.run("config apply repo --wait", 0, &["found no listener"])
        .await;
    let client = shop.listen("orders.yaml").await;

    shop.commit("orders.yaml", "pool: 9");
    tokio::join!(
        shop.run(
            "config apply repo --wait",
            0,
            &["1 of 1 listeners are up to date"]
        ),
        receive(&client, "orders.yaml", "pool: 9"),
    );

    let survivor = shop.listen("orders.yaml").await;
    let victims = [
        client,
        shop.listen("orders.yaml").await,
        shop.listen("orders.yaml").await,
    ];
    shop.commit("orders.yaml", "pool: 0");
    let lost = ["orders.yaml: 3 of its 4 listeners are gone"];
    let dies = async {
        for victim in victims {
            receive(&victim, "orders.yaml", "pool: 0").await;
        }
        receive(&survivor, "orders.yaml", "pool: 0").await;
    };
    tokio::join!(
        shop.run("config apply repo --wait --timeout 4s", 1, &lost),
        dies
    );
}

#[tokio::test]
async fn a_promotion_does_not_bring_an_old_password_back() {
    let shop = Shop::open().await;
    let db = |password: &str, pool: u8| {
        format!("password: {password}\nhost: db\nport: 1\npool: {pool}\n")
    };
    let promote = "config gray promote db --group g --gray-tag blue";
    let rejection = [
        "127.0.0.1 has changed public:g:db during the gray release tag_blue",
        "--force-conflicts",
    ];

    shop.set("db", &db("first", 1), "").await;
    shop.set("db", &db("first", 2), "--gray-tag blue").await;
    shop.set("db", &db("second", 1), "").await;
    shop.run(promote, 1, &rejection).await;

    // An edit of the gray release helps only if it has the new password.
    shop.set("db", &db("first", 3), "--gray-tag blue").await;
    shop.run(promote, 1, &rejection).await;
    assert_eq!(shop.content("db").await, db("second", 1));
    shop.set("db", &db("second", 3), "--gray-tag blue").await;
    shop.run(promote, 0, &[]).await;
    assert_eq!(shop.content("db").await, db("second", 3));

    // The config is rolled back after the gray release has taken over its change.
    shop.set("db", &db("second", 4), "--gray-tag blue").await;
    shop.set("db", &db("third", 3), "").await;
    shop.set("db", &db("third", 4), "--gray-tag blue").await;
    shop.set("db", &db("second", 3), "").await;
    shop.run(promote, 1, &rejection).await;
    shop.run(&format!("{promote} --force-conflicts"), 0, &[])
        .await;
    assert_eq!(shop.content("db").await, db("third", 4));

    // A new description is no conflict.
    shop.set("db", &db("third", 5), "--gray-tag blue").await;
    shop.set("db", &db("third", 4), "--description database")
        .await;
    shop.run(promote, 0, &[]).await;
}

#[tokio::test]
async fn lists_diffs_and_plans_show_a_running_gray_release() {
    let shop = Shop::open().await;
    shop.commit("db", "one");
    shop.run("config apply repo", 0, &[]).await;
    shop.commit("db", "two");
    let commands = [
        ("config list", 0),
        ("config diff repo", 1),
        ("config apply repo --dry-run", 0),
    ];

    shop.set("db", "gray", "--gray-tag blue").await;
    for (words, code) in commands {
        shop.run(words, code, &["tag_blue"]).await;
    }
    let promotion = shop
        .run(
            "config gray promote db --group g --gray-tag blue --dry-run",
            0,
            &[],
        )
        .await;
    assert!(!promotion.contains("running gray"), "{promotion}");

    // The gray release also shows if the file is as the cluster has it.
    shop.commit("db", "one");
    let note = "g/db has running gray releases: tag_blue";
    shop.run("config diff repo", 0, &[note]).await;
    shop.commit("db", "two");

    shop.run("config gray stop db --group g --gray-tag blue", 0, &[])
        .await;
    for (words, code) in commands {
        let printed = shop.run(words, code, &[]).await;
        assert!(!printed.to_lowercase().contains("gray"), "{printed}");
    }
}

#[tokio::test]
async fn the_files_of_another_environment_get_a_warning() {
    let shop = Shop::open().await;
    let commit_some = |count: usize, content: &str| {
        for number in 0..count {
            shop.commit(&format!("service-{number}"), content);
        }
    };
    let strict = "config apply repo --fail-on-warnings";

    // New configs and an ordinary release are no reason for a warning.
    commit_some(5, "prod");
    shop.run(strict, 0, &[]).await;
    let _listener = shop.listen("service-0").await;
    commit_some(4, "release");
    shop.run(strict, 0, &[]).await;

    commit_some(5, "dev");
    let warning = [
        "warning: Configs whose content is replaced: 5.",
        "at once: 1.",
    ];
    shop.run(strict, 1, &warning).await;
    shop.run(&format!("{strict} --dry-run"), 1, &warning).await;
    assert_eq!(shop.content("service-0").await, "release");

    shop.run("config apply repo", 0, &warning).await;
    assert_eq!(shop.content("service-0").await, "dev");
}

#[tokio::test]
async fn a_directory_that_declares_its_namespace_fits_no_other_and_gets_no_warning() {
    let shop = Shop::open().await;
    let declaration = shop.dir.path().join("repo/.namespace");
    fs::write(&declaration, "dev\r\n").expect("written");
    shop.run("namespace create dev", 0, &[]).await;
    shop.run("namespace create staging", 0, &[]).await;

    for (content, flags) in [("one", ""), ("two", ""), ("three", " -n dev")] {
        for number in 0..5 {
            shop.commit(&format!("service-{number}"), content);
        }
        let strict = format!("config apply repo --fail-on-warnings{flags}");
        shop.run(&strict, 0, &[]).await;
        assert_eq!(
            shop.version("service-4&namespace=dev").await["bytes"],
            content.len()
        );
    }

    for words in [
        "config apply repo -n staging --force-conflicts",
        "config apply repo -n public",
        "config diff repo -n staging",
    ] {
        let code = if words.contains("diff") { 2 } else { 1 };
        shop.run(words, code, &["declares the namespace dev"]).await;
    }
    for invalid in ["", "namespace: dev", "dev\nstaging"] {
        fs::write(&declaration, invalid).expect("written");
        shop.run("config apply repo", 1, &["only the id"]).await;
    }

    let all = shop.node.try_get("/roster/v1/configs?namespace=*").await;
    assert_eq!(
        all.expect("listed")["configs"].as_array().map(Vec::len),
        Some(5)
    );
}

#[tokio::test]
async fn files_that_are_not_applied_are_reported() {
    let shop = Shop::open().await;
    for name in [
        "orders.yaml",
        ".env",
        ".gitkeep",
        "../README.md",
        "../.travis.yml",
    ] {
        shop.commit(name, "pool: 8");
    }

    let printed = shop.run("config apply repo", 0, &[]).await;
    let ignored = printed.lines().filter(|line| line.starts_with("ignored: "));
    let names = ignored.filter_map(|line| line.rsplit(['/', '\\']).next());
    assert_eq!(Vec::from_iter(names), [".travis.yml", "README.md", ".env"]);
}

#[tokio::test]
async fn a_revert_undoes_a_whole_apply_except_for_later_changes() {
    let shop = Shop::open().await;
    for name in ["cart", "orders", "pruned", "stock"] {
        shop.commit(name, "staging");
    }
    shop.run("config apply repo", 0, &[]).await;

    fs::remove_file(shop.file("pruned")).expect("removed");
    for name in ["cart", "orders", "stock", "created", "tried"] {
        shop.commit(name, "dev");
    }
    let revert = shop.revert_command_of("config apply repo --prune").await;
    let id = shop.version("cart").await["requestId"].to_string();
    shop.run("config history cart --group g", 0, &[&id]).await;

    shop.set("orders", "hotfix", "").await;
    shop.set("tried", "gray", "--gray-tag blue").await;
    shop.run("config delete stock --group g", 0, &[]).await;

    let plan = [
        "127.0.0.1 has changed it since",
        "1 to create, 1 to replace, 1 to remove",
    ];
    shop.run(&format!("{revert} --dry-run"), 0, &plan).await;
    assert_eq!(shop.content("cart").await, "dev");

    let outcome = [
        "restored g/cart",
        "restored g/pruned",
        "removed g/created",
        "skipped g/orders: 127.0.0.1 has changed it since",
        "skipped g/stock",
        "skipped g/tried",
    ];
    shop.run(&revert, 1, &outcome).await;
    for (name, content) in [
        ("cart", "staging"),
        ("pruned", "staging"),
        ("orders", "hotfix"),
        ("tried", "dev"),
    ] {
        assert_eq!(shop.content(name).await, content, "{name}");
    }
    for name in ["created", "stock"] {
        assert_eq!(config(&shop.node, name).await.0, 404, "{name}");
    }

    // A second revert changes nothing.
    let printed = shop.run(&revert, 1, &["skipped g/orders"]).await;
    assert!(
        !printed.contains("cart") && !printed.contains("created"),
        "{printed}"
    );
}

#[tokio::test]
async fn after_a_revert_the_rightful_pipeline_works_as_before() {
    let shop = Shop::open().await;
    let applied = async || shop.node.try_get("/roster/v1/configs/applied").await;
    let check_out = |files: &[(&str, &str)]| {
        fs::remove_dir_all(shop.file("")).expect("removed");
        fs::create_dir(shop.file("")).expect("created");
        for (name, content) in files {
            shop.commit(name, content);
        }
    };
    let staging = [
        "cart", "promoted", "pruned", "adopted", "forced", "hotfixed", "removed", "restored",
    ]
    .map(|name| (name, "staging"));
    check_out(&staging);
    shop.run("config apply repo", 0, &[]).await;
    for (name, content) in [("adopted", "dev"), ("forced", "hotfix"), ("manual", "dev")] {
        publish_with_retries(&shop.node, name, content).await;
    }
    let md5s = |list: Option<Value>| {
        let configs = list.expect("listed")["configs"].take();
        let configs = configs.as_array().expect("configs").iter();
        Vec::from_iter(configs.map(|entry| format!("{} {}", entry["dataId"], entry["md5"])))
    };
    let before = md5s(applied().await);

    let dev = [
        "cart", "promoted", "created", "adopted", "forced", "hotfixed", "removed", "restored",
        "manual",
    ];
    check_out(&dev.map(|name| (name, "dev")));
    let revert = shop
        .revert_command_of("config apply repo --prune --force-conflicts")
        .await;
    let mut mistaken = md5s(applied().await);
    publish_with_retries(&shop.node, "hotfixed", "hotfix").await;
    publish_with_retries(&shop.node, "restored", "staging").await;
    shop.run("config delete removed --group g", 0, &[]).await;

    let plan = shop.run(&format!("{revert} --dry-run"), 0, &[]).await;
    assert_eq!(plan.matches("g:hotfixed").count(), 1, "{plan}");
    let hotfix = shop.version("hotfixed").await;
    shop.run(&revert, 1, &["skipped g/hotfixed"]).await;
    assert_eq!(md5s(applied().await), before);
    assert_eq!(shop.version("hotfixed").await, hotfix);

    // A revert can be reverted, twice. Only a record that was deleted without a new version
    // leaves no trace.
    mistaken.retain(|record| !record.contains("manual"));
    for expected in [mistaken, before] {
        let id = shop.version("cart").await["requestId"].take();
        shop.run(&format!("config revert {id}"), 0, &[]).await;
        assert_eq!(md5s(applied().await), expected);
    }

    check_out(&staging);
    shop.commit("cart", "next");
    shop.commit("promoted", "dev");
    shop.commit("created", "dev");
    let outcome = [
        "changed g/cart",
        "changed g/promoted",
        "created g/created",
        "drift in g/adopted",
        "drift in g/forced",
        "drift in g/hotfixed",
        "drift in g/manual",
        "drift in g/removed, which is left alone: 127.0.0.1 removed it",
    ];
    shop.run("config apply repo --prune", 0, &outcome).await;
}

#[tokio::test]
async fn any_request_of_a_large_apply_reverts_all_of_it() {
    let shop = Shop::open().await;
    // Escapes make each of these too large to share a request.
    let large = "\u{1}".repeat(750_000);
    for name in ["first", "second"] {
        shop.commit(name, &large);
    }
    shop.run("config apply repo", 0, &[]).await;

    let id = shop.version("second").await["requestId"].take();
    assert_ne!(shop.version("first").await["requestId"], id);
    let outcome = ["removed g/first", "removed g/second"];
    shop.run(&format!("config revert {id}"), 0, &outcome).await;
}

/// Forwards a connection to `node`, but closes it instead of passing on the response to an apply.
async fn lose_apply_response(mut client: TcpStream, node: String) -> std::io::Result<()> {
    let mut server = TcpStream::connect(node).await?;
    let (mut request, mut response) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    let mut sent = Vec::new();
    loop {
        tokio::select! {
            length = client.read(&mut request) => {
                let bytes = &request[..length?];
                if bytes.is_empty() {
                    return Ok(());
                }
                sent.extend_from_slice(bytes);
                server.write_all(bytes).await?;
            }
            length = server.read(&mut response) => {
                let bytes = &response[..length?];
                let is_apply = String::from_utf8_lossy(&sent).contains("POST /roster/v1/configs/apply");
                if is_apply || bytes.is_empty() {
                    return Ok(());
                }
                client.write_all(bytes).await?;
            }
        }
    }
}

#[tokio::test]
async fn a_failed_apply_that_has_only_removed_configs_can_be_reverted() {
    let shop = Shop::open().await;
    shop.commit("cart", "one");
    shop.run("config apply repo", 0, &[]).await;
    fs::remove_file(shop.file("cart")).expect("removed");

    let proxy = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let address = proxy.local_addr().expect("an address").to_string();
    let node = shop.node.address.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            tokio::spawn(lose_apply_response(client, node.clone()));
        }
    });

    let progress = ["1 of 1 changes were made (to revert: roster "];
    let printed = shop
        .run_at(&address, "config apply repo --prune", 6, &progress)
        .await;
    let (_, hint) = printed.split_once(progress[0]).expect("a hint");
    let (revert, _) = hint.split_once(')').expect("its end");
    shop.run(revert, 0, &["restored g/cart"]).await;
}

#[tokio::test]
async fn a_revert_names_the_configs_whose_history_has_dropped_the_request() {
    let shop = Shop::open().await;
    for name in ["busy:1", "cart"] {
        publish_with_retries(&shop.node, name, "original").await;
    }
    let files =
        ["busy:1", "cart"].map(|name| json!({"group": "g", "dataId": name, "content": "new"}));
    let request = json!({"publish": files, "forceConflicts": true}).to_string();
    shop.node
        .http_with("POST", "/roster/v1/configs/apply", &request)
        .await;
    let id = shop.version("cart").await["requestId"].take();

    for number in 0..=roster_model::limits::FORMER_CONFIGS {
        publish_with_retries(&shop.node, "busy:1", &number.to_string()).await;
    }
    let outcome = [
        "restored g/cart",
        "skipped g/busy:1: the history no longer has this change",
    ];
    let printed = shop.run(&format!("config revert {id}"), 1, &outcome).await;
    assert!(!printed.contains("incomplete"), "{printed}");
}

#[tokio::test]
async fn a_missing_service_may_be_down_even_without_a_similar_name() {
    let shop = Shop::open().await;
    let hint = ["there is no service public:DEFAULT_GROUP:cart. Its provider may be down."];
    shop.run("instance list cart", 4, &hint).await;

    shop.run("instance register cart 127.0.0.9:1 --group g", 0, &[])
        .await;
    let hint = ["cart. Its provider may be down. Did you mean"];
    shop.run("instance list cart", 4, &hint).await;
}

#[tokio::test]
async fn imports_and_single_writes_can_be_reverted() {
    let shop = Shop::open().await;
    let dump = "insert into config_info(data_id, group_id, content, app_name) values \
                ('cart', 'g', 'imported', 'shop'), ('new', 'g', 'imported', 'shop');";
    fs::write(shop.dir.path().join("dump.sql"), dump).expect("written");
    shop.set("cart", "original", "").await;

    let revert = shop
        .revert_command_of("config import dump.sql --overwrite")
        .await;
    let import = shop.version("cart").await["requestId"].take();
    shop.set("orders", "later", "").await;
    let set = shop.version("orders").await["requestId"].take();

    shop.run("config revert 7", 4, &["request 7"]).await;
    shop.run(&revert, 0, &["restored g/cart", "removed g/new"])
        .await;
    assert_eq!(shop.content("cart").await, "original");
    assert_eq!(shop.version("cart").await["app"], "");
    shop.run(&format!("config revert {import}"), 0, &["nothing to do"])
        .await;
    shop.run(&format!("config revert {set}"), 0, &["removed g/orders"])
        .await;
}

#[tokio::test]
async fn a_revert_after_a_manual_rollback_says_that_the_commit_is_still_there() {
    let shop = Shop::open().await;
    shop.commit("cart", "good");
    shop.run("config apply repo", 0, &[]).await;
    shop.commit("cart", "bad");
    let revert = shop.revert_command_of("config apply repo").await;

    shop.set("cart", "good", "").await;
    shop.run(&revert, 0, &["revert the commit too"]).await;
}

#[tokio::test]
async fn a_revert_does_not_take_a_trimmed_history_for_a_new_config() {
    let shop = Shop::open().await;
    for content in ["original", "release"] {
        publish_with_retries(&shop.node, "cart", content).await;
    }
    let id = shop.version("cart").await["requestId"].take();

    // These push the original out of the history, but not the release.
    for number in 1..roster_model::limits::FORMER_CONFIGS {
        publish_with_retries(&shop.node, "cart", &number.to_string()).await;
    }
    publish_with_retries(&shop.node, "cart", "release").await;

    let outcome = ["skipped g/cart: the history no longer has its previous version"];
    shop.run(&format!("config revert {id}"), 1, &outcome).await;
    assert_eq!(shop.content("cart").await, "release");
}

#[tokio::test]
async fn a_wait_fails_if_gray_releases_keep_the_change_from_all_listeners() {
    let shop = Shop::open().await;
    shop.commit("db", "one");
    shop.run("config apply repo", 0, &[]).await;
    let revision = shop.version("db").await["revision"].take();
    let client = shop.listen("db").await;
    let listeners = shop
        .node
        .try_get("/roster/v1/configs/listeners?group=g&dataId=db")
        .await;
    let address = listeners.expect("listed")["listeners"][0]["address"].take();
    let address = address.as_str().expect("an address");
    shop.set("db", "gray", &format!("--gray-ips {address}"))
        .await;
    receive(&client, "db", "gray").await;

    shop.commit("db", "two");
    let truth = [
        "db: 0 of 1 listeners have the published content",
        "override it: beta",
    ];
    for (words, code) in [
        ("config apply repo".to_owned(), 1),
        // This run publishes nothing, but the content has still not reached a listener.
        ("config apply repo".to_owned(), 1),
        (
            format!("config rollback db --group g --revision {revision}"),
            1,
        ),
    ] {
        let printed = shop.run(&format!("{words} --wait"), code, &truth).await;
        assert!(!printed.contains("1 of 1"), "{printed}");
    }
}

#[tokio::test]
async fn any_command_prints_its_warnings_and_can_fail_on_them() {
    let shop = Shop::open().await;
    shop.run(
        "instance register cart 127.0.0.9:1 --fail-on-warnings",
        0,
        &[],
    )
    .await;

    let warning = ["warning: No instance of public:DEFAULT_GROUP:cart"];
    for verb in ["disable", "drain", "deregister"] {
        let words = format!("instance {verb} cart 127.0.0.9:1 --yes --fail-on-warnings");
        shop.run(&words, 1, &warning).await;
    }
    shop.run("instance disable cart 127.0.0.9:1", 0, &warning)
        .await;

    let printed = shop.run("instance enable cart 127.0.0.9:1", 0, &[]).await;
    assert!(!printed.contains("warning"), "{printed}");
}

#[tokio::test]
async fn the_removal_of_a_config_in_use_is_named_before_and_afterwards() {
    let shop = Shop::open().await;
    for name in ["orders.yaml", "unused.yaml"] {
        shop.commit(name, "pool: 8");
    }
    shop.run("config apply repo", 0, &[]).await;
    let revision = shop.version("orders.yaml").await["revision"].take();
    let _listeners = [
        shop.listen("orders.yaml").await,
        shop.listen("optional.yaml").await,
    ];

    let strict = "config apply repo --prune --fail-on-warnings";
    fs::remove_file(shop.file("unused.yaml")).expect("removed");
    shop.run(strict, 0, &["removed g/unused.yaml"]).await;
    assert!(shop.removed_in_use().await.is_empty());

    let warning = "warning: Clients that still listen: 1.";
    fs::remove_file(shop.file("orders.yaml")).expect("removed");
    shop.run(strict, 1, &[warning]).await;
    assert_eq!(shop.content("orders.yaml").await, "pool: 8");
    let outcome = "orders.yaml: 1 of 1 listeners have no content";
    shop.run("config apply repo --prune --wait", 0, &[warning, outcome])
        .await;

    let findings = shop.removed_in_use().await;
    let advice =
        format!("config rollback orders.yaml --group g --namespace public --revision {revision}");
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert!(findings[0].contains("127.0.0.1 removed the config public:g:orders.yaml"));
    assert!(findings[0].contains(&advice), "{findings:?}");

    shop.run(&advice, 0, &[]).await;
    assert!(shop.removed_in_use().await.is_empty());
}

#[tokio::test]
async fn without_a_terminal_content_is_printed_only_on_request() {
    let shop = Shop::open().await;
    shop.commit("db.yaml", "password: secret\npool: 1");
    shop.run("config apply repo", 0, &[]).await;
    shop.commit("db.yaml", "password: secret\npool: 2");

    for (words, code) in [
        ("config diff repo", 1),
        ("config diff repo --json", 1),
        ("config apply repo --dry-run", 0),
        ("config apply repo --dry-run --json", 0),
        ("config set db.yaml repo/g/db.yaml -g g --dry-run", 0),
        ("config delete db.yaml -g g --dry-run", 0),
    ] {
        let printed = shop.run(words, code, &["db.yaml", "--show-content"]).await;
        assert!(!printed.contains("secret"), "{printed}");
        shop.run(&format!("{words} --show-content"), code, &["secret"])
            .await;
    }

    let printed = shop
        .run("config apply repo --fail-on-warnings --wait", 0, &[])
        .await;
    assert!(!printed.contains("secret"), "{printed}");
}

#[cfg(unix)]
#[tokio::test]
async fn a_link_works_only_within_the_directory() {
    use std::os::unix::fs::symlink;

    let shop = Shop::open().await;
    let root = shop.dir.path();
    for file in ["outside/g/file", "repo/.git/config", "repo/.env"] {
        fs::create_dir_all(root.join(file).with_file_name("")).expect("created");
        fs::write(root.join(file), "private").expect("written");
    }

    for (link, target) in [
        ("repo/g/linked", "../../outside/g/file"),
        ("repo/g/linked", "../.git/config"),
        ("repo/g/linked", "../.env"),
        ("repo/h", "../outside/g"),
        ("repo/.namespace", "../outside/g/file"),
        ("repo/.metadata.yml", "../outside/g/file"),
    ] {
        symlink(target, root.join(link)).expect("linked");
        for (words, code) in [
            ("config diff repo --show-content", 2),
            ("config apply repo", 1),
        ] {
            let printed = shop.run(words, code, &[&format!("{link} is a link")]).await;
            assert!(!printed.contains("private"), "{printed}");
        }
        fs::remove_file(root.join(link)).expect("removed");
    }

    // The kubelet mounts a ConfigMap like this.
    fs::create_dir(shop.file("..2027_01_08")).expect("created");
    shop.commit("..2027_01_08/mounted", "1");
    symlink("..2027_01_08", shop.file("..data")).expect("linked");
    symlink("..data/mounted", shop.file("mounted")).expect("linked");
    symlink("mounted", shop.file("alias")).expect("linked");
    shop.run("config apply repo", 0, &[]).await;
    assert_eq!(shop.content("mounted").await, "1");
    assert_eq!(shop.content("alias").await, "1");
}

#[tokio::test]
async fn an_unpacked_export_keeps_its_types() {
    let shop = Shop::open().await;
    for name in ["rules&type=json&desc=limits", "notes.yaml&type=text&desc="] {
        publish_with_retries(&shop.node, name, "1").await;
    }
    shop.run("config export all.zip", 0, &[]).await;
    let zip = fs::File::open(shop.dir.path().join("all.zip")).expect("exported");
    let mut zip = zip::ZipArchive::new(zip).expect("a zip");
    zip.extract(shop.dir.path().join("repo")).expect("unpacked");

    shop.run("namespace create copy", 0, &[]).await;
    shop.run("config apply repo -n copy --allow-similar", 0, &[])
        .await;
    let rules = shop.version("rules&namespace=copy").await;
    assert_eq!(rules["format"], "json");
    assert_eq!(rules["description"], "limits");
    assert_eq!(
        shop.version("notes.yaml&namespace=copy").await["format"],
        "text"
    );

    // The originals stay as they are, and keep their types when their files change.
    let original = shop.version("notes.yaml").await;
    shop.run("config apply repo", 0, &["nothing to do"]).await;
    assert_eq!(shop.version("notes.yaml").await, original);
    shop.commit("notes.yaml", "2");
    shop.run("config apply repo", 0, &["changed g/notes.yaml"])
        .await;
    assert_eq!(shop.version("notes.yaml").await["format"], "text");

    shop.set("rules", "1", "--format yaml").await;
    shop.run("config apply repo", 0, &["g/rules keeps its type yaml"])
        .await;
    shop.commit("rules", "{");
    shop.run("config diff repo -n copy --name-only", 1, &["invalid json"])
        .await;
}
