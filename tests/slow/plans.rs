//! `--dry-run`, and the question that commands ask on a terminal.

use std::{
    fs::{self, File},
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

use roster_process::free_ports;
use rustix::{
    fs::{Mode, OFlags},
    pty,
};
use serde_json::json;
use tokio::{io::AsyncReadExt, time::timeout};

use crate::{
    rotation,
    support::{
        Cluster, DEADLINE, FakeSdk, LONG_WRITE_TIMEOUT, Launch, NodeProcess, Ports, all_show,
        config, publish_with_retries, roster, run_command,
    },
};

const QUESTION: &str = "Continue? [y/N]";

/// Runs commands against one node, in a directory for their files.
struct Operator<'a> {
    server: &'a str,
    dir: &'a Path,
}

/// A command on a pseudoterminal.
struct Dialogue {
    child: tokio::process::Child,
    keyboard: File,
    screen: tokio::fs::File,
    shown: String,
}

impl Operator<'_> {
    fn command(&self, words: &str) -> Command {
        let mut command = roster();
        command
            .args(words.split(' '))
            .args(["--server", self.server])
            .current_dir(self.dir);
        command
    }

    /// Runs a command without a terminal.
    fn run(&self, words: &str) -> Result<String, String> {
        run_command(self.command(words).stdin(Stdio::null()))
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.dir.join(name), content).expect("written");
    }

    /// Runs a command on a terminal, until it asks or ends.
    async fn start(&self, words: &str) -> Dialogue {
        Dialogue::start(self.command(words)).await
    }

    async fn succeeds_without_question(&self, words: &str) {
        let mut dialogue = self.start(words).await;
        assert!(!dialogue.shown.contains(QUESTION), "{}", dialogue.shown);
        let status = dialogue.child.wait().await.expect("ends");
        assert!(status.success(), "{words}: {}", dialogue.shown);
    }
}

impl Dialogue {
    async fn start(command: Command) -> Self {
        let master = pty::openpt(pty::OpenptFlags::RDWR | pty::OpenptFlags::NOCTTY).expect("a pty");
        pty::grantpt(&master).expect("granted");
        pty::unlockpt(&master).expect("unlocked");
        let name = pty::ptsname(&master, Vec::new()).expect("a name");
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let terminal = || rustix::fs::open(name.as_c_str(), flags, Mode::empty()).expect("opens");

        let child = tokio::process::Command::from(command)
            .stdin(terminal())
            .stdout(terminal())
            .stderr(terminal())
            .kill_on_drop(true)
            .spawn()
            .expect("starts");
        let keyboard = File::from(master);
        let screen = keyboard.try_clone().expect("a copy").into();
        let mut dialogue = Self {
            child,
            keyboard,
            screen,
            shown: String::new(),
        };
        dialogue.read().await;
        dialogue
    }

    async fn read(&mut self) {
        let mut buffer = [0; 4096];
        while !self.shown.contains(QUESTION) {
            let read = timeout(DEADLINE, self.screen.read(&mut buffer)).await;
            // On Linux the end of the command is an error.
            let Ok(length @ 1..) = read.expect("the command asks or ends") else {
                return;
            };
            self.shown += &String::from_utf8_lossy(&buffer[..length]);
        }
    }

    /// Checks that the command has shown `texts` and asks, and answers. Returns what follows.
    async fn answer(mut self, texts: &[&str], answer: &str) -> Result<String, String> {
        assert_has(&self.shown, &[texts, &[QUESTION]].concat());
        self.shown.clear();
        writeln!(self.keyboard, "{answer}").expect("typed");
        self.read().await;

        if self.child.wait().await.expect("ends").success() {
            Ok(self.shown)
        } else {
            Err(self.shown)
        }
    }
}

#[track_caller]
fn assert_has(printed: &str, texts: &[&str]) {
    for text in texts {
        assert!(printed.contains(text), "no `{text}` in:\n{printed}");
    }
}

async fn listen(node: &NodeProcess, name: &str) -> FakeSdk {
    let client = node.connect("Nacos-Java-Client:v2.5.1").await;
    let configs = json!({"configListenContexts": [{"group": "g", "dataId": name, "md5": ""}]});
    client
        .call("ConfigBatchListenRequest", configs)
        .await
        .expect("it listens");
    client
}

async fn single_node(data: &Path, settings: &[&str]) -> NodeProcess {
    let node = NodeProcess::start(Launch {
        port: free_ports(1).expect("a free port")[0],
        data: data.to_owned(),
        more: settings.iter().map(ToString::to_string).collect(),
        ..Launch::default()
    });
    publish_with_retries(&node, "a", "old").await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_ask_before_they_hurt_the_clients_of_any_node() {
    let mut cluster = Cluster::start_with(LONG_WRITE_TIMEOUT).await;
    let server = cluster.nodes[0].address.clone();
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator {
        server: &server,
        dir: dir.path(),
    };
    asks_about_configs(&cluster, &operator).await;
    asks_about_instances(&cluster, &operator).await;

    // Nobody knows whether the clients of a lost node use a config.
    cluster.nodes[2].kill();
    publish_with_retries(&cluster.nodes[0], "first", "new").await;
    let dialogue = operator.start("config delete first --group g").await;
    let warning = ["Not all clients", &cluster.nodes[2].address];
    dialogue.answer(&warning, "y").await.expect("removes");
}

async fn asks_about_configs(cluster: &Cluster, operator: &Operator<'_>) {
    let node = &cluster.nodes[0];
    for name in ["first", "used"] {
        publish_with_retries(node, name, "old").await;
    }
    operator.run("config export all.zip").expect("exports");
    let _listeners = [
        listen(&cluster.nodes[1], "used").await,
        listen(&cluster.nodes[2], "used").await,
    ];

    // An ordinary edit, and the removal of a config that nobody uses.
    operator.write("file", "new");
    for words in [
        "config set used file --group g",
        "config delete first --group g",
    ] {
        operator.succeeds_without_question(words).await;
    }

    let remove = "config delete used --group g";
    let warning = ["Clients that still listen: 2"];
    assert_has(
        &operator.run(&format!("{remove} --dry-run")).expect("plans"),
        &warning,
    );
    let declined = operator.start(remove).await.answer(&warning, "").await;
    assert_has(&declined.expect_err("Enter means no"), &["cancelled"]);
    assert_eq!(config(node, "used").await.1, "new");

    // Somebody changes one of the configs while the question is open.
    let import = "config import all.zip --overwrite";
    let dialogue = operator.start(import).await;
    publish_with_retries(&cluster.nodes[1], "used", "hotfix").await;
    let outdated = dialogue
        .answer(&["- new", "+ old", "listeners: 2"], "y")
        .await;
    assert_has(&outdated.expect_err("is outdated"), &["since the preview"]);
    assert_eq!(config(node, "used").await.1, "hotfix");
    assert_eq!(config(node, "first").await.0, 404);

    let dialogue = operator.start(import).await;
    dialogue.answer(&["- hotfix"], "y").await.expect("imports");
    assert_eq!(config(node, "used").await.1, "old");

    operator
        .succeeds_without_question(&format!("{remove} --yes"))
        .await;
    assert_eq!(config(node, "used").await.0, 404);
    publish_with_retries(node, "used", "again").await;
    let printed = operator
        .run(remove)
        .expect("nothing asks without a terminal");
    assert_has(&printed, &["removed used", warning[0]]);
}

async fn asks_about_instances(cluster: &Cluster, operator: &Operator<'_>) {
    let mut clients = Vec::new();
    for (node, port) in cluster.nodes[1..].iter().zip(1..) {
        let client = node.connect("Nacos-Java-Client:v2.5.1").await;
        client.register("cart", port).await;
        client.subscribe("cart").await;
        clients.push(client);
    }
    all_show(&cluster.all(), "cart", &Ports::from([1, 2]), DEADLINE).await;

    operator
        .succeeds_without_question("instance disable cart 10.0.0.1:1")
        .await;
    let warning = ["1 -> 0; subscribers: 2", "No instance of"];
    for words in [
        "instance set-weight cart 10.0.0.1:2 0",
        "instance drain cart 10.0.0.1:2",
    ] {
        let dialogue = operator.start(words).await;
        dialogue.answer(&warning, "n").await.expect_err("declined");
    }

    let dialogue = operator.start("instance disable cart 10.0.0.1:2").await;
    dialogue.answer(&warning, "yes").await.expect("disables");
    all_show(&cluster.all(), "cart", &Ports::new(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_changes_nothing_and_its_plan_can_be_applied() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir.path().join("data"), &[]).await;
    let operator = Operator {
        server: &node.address,
        dir: dir.path(),
    };

    // Edits of a config.
    operator.write("new", "new");
    let configs = node
        .try_get("/roster/v1/configs?group=g")
        .await
        .expect("a list");
    let revision = &configs["configs"][0]["revision"];
    let restore = format!("config rollback a --group g --revision {revision}");

    let commands = [
        ("config set a new --group g", "+ new"),
        (restore.as_str(), "+ old"),
        (
            "config set a new --group g --gray-tag x",
            "create   gray-release",
        ),
        (
            "config gray stop a --group g --gray-tag x",
            "remove   gray-release",
        ),
        ("config set a new --group g --gray-tag y", "- old"),
        (
            "config gray promote a --group g --gray-tag y",
            "1 to replace, 1 to remove",
        ),
    ];
    check_plans(&operator, &commands).await;

    // Files and namespaces.
    fs::create_dir_all(operator.dir.join("repo/g")).expect("created");
    operator.write("repo/g/a", "applied");
    let dump = "insert into config_info(data_id, content, tenant_id) values ('b', 'x', 'shop');";
    operator.write("dump.sql", dump);

    let commands = [
        ("config apply repo --force-conflicts", "+ applied"),
        ("config delete a --group g", "- applied"),
        ("config import dump.sql", "2 to create"),
        ("namespace create staging", "create   namespace staging"),
        ("namespace delete staging", "remove   namespace staging"),
    ];
    check_plans(&operator, &commands).await;

    // Ephemeral instances, their hosts and their services.
    let commands = [
        ("instance register cart 127.0.0.9:1", "cart: 0 -> 1"),
        ("instance register cart 127.0.0.9:2", "cart: 1 -> 2"),
        ("instance set-weight cart 127.0.0.9:1 3", "weight: 1 -> 3"),
        ("instance disable cart 127.0.0.9:1", "cart: 2 -> 1"),
        ("instance reset cart 127.0.0.9:1", "cart: 1 -> 2"),
        ("instance drain cart 127.0.0.9:1", "cart: 2 -> 1"),
        ("instance enable cart 127.0.0.9:1", "cart: 1 -> 2"),
        ("instance drain 127.0.0.9:1", "cart: 2 -> 1"),
        ("instance drain 127.0.0.9:1 --undo", "cart: 1 -> 2"),
        ("instance deregister cart 127.0.0.9:1", "cart: 2 -> 1"),
        ("instance register cart 127.0.0.8:1", "cart: 1 -> 2"),
        ("host drain 127.0.0.8 --reason reboot", "cart: 2 -> 1"),
        ("host enable 127.0.0.8", "cart: 1 -> 2"),
        ("service protect cart --threshold 0.5", "(none) -> 0.5"),
        ("site set-policy cart local", "(none) -> local"),
    ];
    check_plans(&operator, &commands).await;

    // Persistent instances.
    let commands = [
        (
            "instance register db 127.0.0.9:3 --persistent --weight 0",
            "1 to create",
        ),
        ("service check db --none", "check: tcp -> none"),
        (
            "instance deregister db 127.0.0.9:3 --persistent",
            "1 to remove",
        ),
    ];
    check_plans(&operator, &commands).await;

    // Users and roles.
    let commands = [
        ("user create ann", "create   user ann"),
        ("role assign shop ann", "create   role-assignment shop ann"),
        (
            "role grant shop *:*:* rw",
            "create   permission shop *:*:* rw",
        ),
        (
            "role revoke shop *:*:* rw",
            "remove   permission shop *:*:* rw",
        ),
        (
            "role unassign shop ann",
            "remove   role-assignment shop ann",
        ),
        ("user delete ann", "remove   user ann"),
    ];
    check_plans(&operator, &commands).await;

    // A dry run is rejected with the words of the real run.
    let mistake = operator.run("instance disable catr 127.0.0.9:2 --dry-run");
    assert_eq!(mistake, operator.run("instance disable catr 127.0.0.9:2"));
    assert!(mistake.is_err());
}

/// Plans and then runs one command after the other. Each comes with a text that its plan shows.
async fn check_plans(operator: &Operator<'_>, commands: &[(&str, &str)]) {
    for &(words, shown) in commands {
        let dry_run = format!("{words} --dry-run --show-content");
        let plan = operator.run(&dry_run);
        assert_has(plan.as_ref().expect(words), &[shown]);
        assert_eq!(operator.run(&dry_run), plan, "{dry_run} changes nothing");

        operator.succeeds_without_question(words).await;
        assert_ne!(operator.run(&dry_run), plan, "{words} makes the change");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_asks_before_a_new_password_disconnects_clients() {
    let dir = tempfile::tempdir().unwrap();
    let mut launch = Launch::single(dir.path().join("data"));
    launch.more = rotation::SETTINGS.map(str::to_owned).into();
    launch
        .more
        .extend(LONG_WRITE_TIMEOUT.iter().map(ToString::to_string));
    let node = NodeProcess::start(launch);
    let password = rotation::create_application_user(&node).await;
    let _provider = rotation::provider(&node, &password, 1).await;
    let operator = Operator {
        server: &node.address,
        dir: dir.path(),
    };
    let start = async |words: &str| {
        let mut command = operator.command(words);
        command.env("ROSTER_LOGIN", rotation::ADMIN_LOGIN);
        Dialogue::start(command).await
    };

    let warning = ["This closes 1 connection with 1 instance"];
    for words in ["user set-password app", "role unassign shop app"] {
        let declined = start(words).await.answer(&warning, "").await;
        assert_has(&declined.expect_err("Enter means no"), &["cancelled"]);
    }

    let rotated = start("user set-password app --keep-old 1h").await;
    assert!(!rotated.shown.contains(QUESTION), "{}", rotated.shown);
    assert_has(&rotated.shown, &["The old password ends in 1h"]);
    let dialogue = start("user finish-rotation app").await;
    dialogue.answer(&warning, "y").await.expect("finishes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_merge_is_shown_for_confirmation() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir.path().join("data"), &[]).await;
    let operator = Operator {
        server: &node.address,
        dir: dir.path(),
    };
    publish_with_retries(&node, "a", "one%0Atwo").await;
    let base = node.try_get("/roster/v1/configs?group=g").await.unwrap();
    publish_with_retries(&node, "a", "theirs%0Atwo").await;
    let set = format!(
        "config set a draft --group g --base-revision {}",
        base["configs"][0]["revision"]
    );

    operator.write("draft", "mine\ntwo");
    assert_has(&operator.run(&set).unwrap_err(), &["conflicts"]);

    operator.write("draft", "one\nmine");
    let dialogue = operator.start(&set).await;
    dialogue.answer(&["  theirs", "+ mine"], "y").await.unwrap();
    assert_eq!(config(&node, "a").await.1, "theirs\nmine");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_preview_of_a_restore_has_the_rejections_of_the_real_run() {
    let dir = tempfile::tempdir().unwrap();
    let source = single_node(&dir.path().join("source"), &[]).await;
    let target = single_node(&dir.path().join("target"), &["--max-config-bytes", "3"]).await;
    let [at_source, at_target] = [&source, &target].map(|node| Operator {
        server: &node.address,
        dir: dir.path(),
    });
    for (name, content) in [("b", "old"), ("c", "longer")] {
        publish_with_retries(&source, name, content).await;
    }
    for words in [
        "instance register cart 127.0.0.9:1",
        "instance set-weight cart 127.0.0.9:1 3",
        "instance register db 127.0.0.9:2 --persistent",
        "instance register ledger 127.0.0.9:3 --persistent",
        "instance set-weight ledger 127.0.0.9:3 3",
        "backup create file",
    ] {
        at_source.run(words).unwrap();
    }
    at_target.run("instance register db 127.0.0.9:4").unwrap();

    let reasons = |words: &str| -> Vec<String> {
        let printed = at_target.run(words).expect_err("some values are rejected");
        let rejections = printed
            .lines()
            .filter(|line| line.starts_with("REJECTED") || line.starts_with("FAILED"));
        rejections
            .map(|line| line.split_once(": ").unwrap().1.to_owned())
            .collect()
    };
    let previewed = reasons("backup restore-namespace file public --dry-run");
    assert_eq!(previewed.len(), 3, "{previewed:?}");
    assert_has(
        &previewed.concat(),
        &["ephemeral", "has no instances", "the config has 6 bytes"],
    );
    assert_eq!(reasons("backup restore-namespace file public"), previewed);
    assert_eq!(target.instances("ledger").await.unwrap()[0]["weight"], 3.0);
}
