//! What a node tells systemd, and what it does at SIGHUP. `tests/system/deploy` runs the real
//! units.

use std::{
    fs::{self, File},
    io::Read,
    os::{
        fd::OwnedFd,
        unix::{
            fs::MetadataExt,
            net::{UnixListener, UnixStream},
        },
    },
    path::PathBuf,
    process::Command,
};

use roster_process::{ChildProcess, NodeLauncher, free_ports};
use rustix::{
    fs::{Mode, OFlags},
    process::Signal,
    pty,
};
use tempfile::TempDir;
use tokio::{
    net::UnixDatagram,
    time::{Instant, timeout_at},
};

use crate::support::{
    DEADLINE, FakeSdk, call, certificates, eventually, roster, run_command, until,
};

/// A node with the environment that systemd gives to a service.
struct Service {
    child: ChildProcess,
    port: u16,
    socket: UnixDatagram,
    /// The notifications that were read so far.
    notifications: String,
    dir: TempDir,
}

impl Service {
    async fn ready(settings: &str) -> Self {
        let mut service = Self::start(free_port(), settings, |_| {});
        service.notified("READY=1").await;
        service
    }

    fn start(port: u16, settings: &str, adjust: impl FnOnce(&mut Command)) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let [file, notify, journal, data] =
            ["roster.toml", "notify", "journal", "data"].map(|name| dir.path().join(name));
        fs::write(&file, settings).expect("written");
        let socket = UnixDatagram::bind(&notify).expect("a socket");
        let journal = File::create(journal).expect("a file");
        let stat = journal.metadata().expect("exists");

        let mut launcher = NodeLauncher::new(roster(), port, &data);
        // The generous timers of other nodes would override the file, which these tests are about.
        launcher
            .command
            .args(["--write-timeout", "25s", "--config"])
            .arg(file)
            .env("NOTIFY_SOCKET", notify)
            .env("JOURNAL_STREAM", format!("{}:{}", stat.dev(), stat.ino()))
            .stderr(journal);
        adjust(&mut launcher.command);
        Self {
            child: launcher.start().expect("starts"),
            port,
            socket,
            notifications: String::new(),
            dir,
        }
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("roster.toml")
    }

    fn journal(&self) -> String {
        fs::read_to_string(self.dir.path().join("journal")).expect("a text")
    }

    /// Reads notifications until one contains `text`.
    async fn notified(&mut self, text: &str) {
        let mut buffer = [0; 4_096];
        let deadline = Instant::now() + DEADLINE;
        loop {
            let received = timeout_at(deadline, self.socket.recv(&mut buffer)).await;
            let length = received.expect(text).expect("a datagram");
            let notification = String::from_utf8_lossy(&buffer[..length]);
            self.notifications.push_str(&notification);
            if notification.contains(text) {
                return;
            }
        }
    }

    /// Waits for a line in the journal that has this priority and contains `text`.
    async fn logged(&self, priority: &str, text: &str) {
        eventually(text, async || {
            self.journal()
                .lines()
                .any(|line| line.starts_with(priority) && line.contains(text))
        })
        .await;
    }

    /// Replaces the settings, sends SIGHUP, and waits for a new line with `outcome`.
    async fn reload(&self, settings: &str, outcome: &str) {
        let before = self.journal().len();
        fs::write(self.file(), settings).expect("written");
        self.child.signal(Signal::HUP).expect("a process");
        eventually(outcome, async || self.journal()[before..].contains(outcome)).await;
    }

    fn check(&self) -> Result<String, String> {
        run_command(
            roster()
                .args(["server", "--check", "--config"])
                .arg(self.file()),
        )
    }

    async fn accepts(&self, method: &str, target: &str) -> bool {
        let address = format!("127.0.0.1:{}", self.port);
        let response = call(&address, method, &format!("/nacos/{target}"), "").await;
        response.expect("answered").0 == 200
    }

    async fn registers(&self, port: u16) -> bool {
        let target =
            format!("v1/ns/instance?serviceName=s&ip=127.0.0.9&port={port}&ephemeral=false");
        self.accepts("POST", &target).await
    }

    async fn publishes(&self, name: &str) -> bool {
        self.accepts(
            "POST",
            &format!("v1/cs/configs?group=g&content=c&dataId={name}"),
        )
        .await
    }

    async fn exit_code(&mut self) -> Option<i32> {
        until("it ends", DEADLINE, async || {
            self.child.0.try_wait().expect("a process")
        })
        .await
        .code()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}{}", self.notifications, self.journal());
        }
    }
}

fn free_port() -> u16 {
    free_ports(1).expect("a free port")[0]
}

#[tokio::test]
async fn a_node_names_the_peer_that_it_waits_for_and_is_ready_only_with_it() {
    let ports = free_ports(2).expect("free ports");
    let settings = format!(
        "peers = '127.0.0.1:{}, 127.0.0.1:{}'\nauth = 'on'\nstartup_sync_timeout = '0s'\n\
         unstable_recovery_limit = '0s'",
        ports[0], ports[1]
    );
    let mut first = Service::start(ports[0], &settings, |_| {});
    first
        .notified(&format!(
            "not ready: joining; waiting for 127.0.0.1:{}",
            ports[1]
        ))
        .await;

    // A node that waits can reload. The next status also shows that no READY followed the last.
    first.reload("prot = 1", "cannot reload").await;
    first.notified("the last reload failed").await;
    assert!(!first.notifications.contains("READY"));

    let _second = Service::start(ports[1], &settings, |command| {
        command.env_remove("NOTIFY_SOCKET");
    });
    first.notified("READY=1").await;
}

#[tokio::test]
async fn sighup_ends_no_node_that_starts_or_stops() {
    let mut service = Service::start(free_port(), "", |command| {
        command
            .env("WATCHDOG_USEC", "4000000")
            .env_remove("WATCHDOG_PID");
    });
    service.notified("STATUS=starting").await;
    service.child.signal(Signal::HUP).expect("a process");
    service.notified("READY=1").await;
    assert!(
        service
            .accepts("GET", "v3/admin/core/state/readiness")
            .await
    );
    service.logged("<6>", "reloaded the settings").await;
    service.notified("WATCHDOG=1").await;

    service.child.signal(Signal::TERM).expect("a process");
    service.notified("STOPPING=1").await;
    // macOS rejects a signal for a process that has just exited.
    let _ = service.child.signal(Signal::HUP);
    service.notified("STATUS=stopped").await;
    assert_eq!(service.exit_code().await, Some(0));
}

#[tokio::test]
async fn only_a_wrong_setting_has_the_exit_code_that_prevents_a_restart() {
    let unit = include_str!("../../deploy/systemd/roster.service");
    assert!(unit.contains("\nRestartPreventExitStatus=78\n"));

    for (settings, code, reason) in [
        ("prot = 1", 78, "no such setting"),
        ("log = 'roster=loud'", 78, "not a log filter"),
        ("log = 'warning'", 78, "not a level"),
        (
            "peers = '127.0.0.1:1'\nadvertise = '127.0.0.1:2'",
            78,
            "not among",
        ),
        ("encryption_key_file = '/not/mounted'", 1, "/not/mounted"),
        ("certificates = '/not/mounted'", 1, "/not/mounted"),
    ] {
        let mut service = Service::start(free_port(), settings, |_| {});
        assert_eq!(service.exit_code().await, Some(code), "{settings}");
        service.logged("<3>roster: ", reason).await;
        service.notified("STATUS=failed: ").await;
        assert!(!service.notifications.contains("READY"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_applies_all_changes_or_none() {
    let service = Service::ready("").await;
    let connect = async || FakeSdk::connect(service.port, "Nacos-Java-Client:v2.5.1").await;
    eventually("it has elected itself", async || service.registers(1).await).await;
    let _first = connect().await.expect("no limit");
    let limits = "instance_quota = '*=3'\nconfig_quota = '*=0'\nmax_connections = 1\n";

    let stranger = "peers = '127.0.0.1:1'\nadvertise = '127.0.0.1:2'";
    for mistake in [
        stranger,
        "prot = 1",
        "log = 'roster=loud'",
        "log = 'debug'\n[",
    ] {
        service
            .reload(&format!("{limits}{mistake}"), "cannot reload")
            .await;
        service.check().expect_err(mistake);
    }
    service.logged("<3>", "setting `prot`").await;
    assert!(service.registers(2).await && service.publishes("a").await);
    connect().await.expect("still no limit");
    assert!(!service.journal().contains("<7>"));

    // The new quota counts the instances that were there before it.
    service
        .reload(&format!("{limits}log = 'roster=debug'"), "reloaded")
        .await;
    service.check().expect("is valid");
    assert!(service.registers(3).await && !service.registers(4).await);
    assert!(!service.publishes("b").await);
    assert!(connect().await.is_err());
    service.logged("<7>", "DEBUG").await;

    service.reload("", "reloaded").await;
    assert!(service.registers(4).await && service.publishes("b").await);
    connect().await.expect("no limit again");
    assert!(!service.journal().contains("need a restart"));
}

#[tokio::test]
async fn a_reload_names_the_settings_that_need_a_restart() {
    let mut service = Service::ready("peer_secret = 'old'").await;

    // A flag overrides `port`, and `http_idle_timeout` has its default.
    let changed = "peer_secret = 'mellon'\npush_window = '1s'\nport = 1\nhttp_idle_timeout = '60s'";
    for _ in 0..2 {
        service
            .reload(changed, "restart: peer_secret, push_window\n")
            .await;
    }
    service.logged("<4>", "need a restart").await;
    service
        .notified("; restart needed for peer_secret, push_window\n")
        .await;
    assert!(!service.journal().contains("mellon"));

    service.reload("peer_secret = 'old'", "reloaded").await;
    service.notified("STATUS=ready: healthy\n").await;
}

#[tokio::test]
async fn a_reload_notices_a_new_encryption_key_and_a_broken_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    let add_key = || run_command(roster().args(["encryption", "add-key"]).arg(&keys));
    add_key().expect("a key");
    certificates::create(dir.path(), &["n1"]);
    let settings = format!(
        "encryption_key_file = {keys:?}\ncertificates = {:?}",
        dir.path()
    );
    let service = Service::ready(&settings).await;

    add_key().expect("a second key");
    service
        .reload(&settings, "restart: encryption_key_file\n")
        .await;

    fs::write(dir.path().join("n1.pem"), "").expect("written");
    service.reload(&settings, "cannot reload").await;
    let said = service.check().expect_err("is broken");
    assert!(said.contains("n1.pem has no certificate"), "{said}");
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the ptys of Linux")]
async fn sighup_stops_a_node_only_when_its_terminal_is_closed() {
    // A child that inherited the master would keep the terminal open.
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let master = rustix::fs::open("/dev/ptmx", flags, Mode::empty()).expect("a pty");
    pty::unlockpt(&master).expect("unlocked");
    let name = pty::ptsname(&master, Vec::new()).expect("a name");
    let terminal = rustix::fs::open(name.as_c_str(), flags, Mode::empty()).expect("opens");
    let mut service = Service::start(free_port(), "", |command| {
        command.stdout(terminal);
    });
    service.notified("READY=1").await;
    service.reload("push_window = '1s'", "reloaded").await;
    service.notified("restart needed").await;

    drop(master);
    service.child.signal(Signal::HUP).expect("a process");
    assert_eq!(service.exit_code().await, Some(0));
    service.logged("<6>", "stopping: closing").await;
}

#[test]
fn each_line_gets_its_priority_but_only_in_the_journal() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::create_dir_all(dir.path().join("systemd/journal")).expect("created");

    // The first is the journal of a systemd that does not announce it.
    for (socket, prefix) in [("systemd/journal/stdout", "<3>"), ("other", "")] {
        let socket = dir.path().join(socket);
        let listener = UnixListener::bind(&socket).expect("a socket");
        let stream = UnixStream::connect(&socket).expect("connects");
        let (mut journal, _) = listener.accept().expect("a connection");
        roster()
            .args(["server", "--config", "two\nlines"])
            .env("JOURNAL_STREAM", "1:1")
            .stderr(OwnedFd::from(stream))
            .status()
            .expect("runs");

        let mut said = String::new();
        journal.read_to_string(&mut said).expect("a text");
        assert!(said.starts_with(&format!("{prefix}roster: ")), "{said}");
        assert!(said.contains(&format!("two\n{prefix}lines")), "{said}");
    }
}
