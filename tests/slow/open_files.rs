//! A node has few open files, or none left. Its store goes on.

use std::process::Command;

use roster_process::{NodeLauncher, free_ports, open_files};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use serde_json::json;
use tokio::net::TcpListener;

use crate::support::{
    LONG_WRITE_TIMEOUT, NodeProcess, call, eventually, has_config, metric, publish_with_retries,
    roster,
};

/// Sets the soft limit of a running node. Files that are open stay so.
fn limit_files(node: &NodeProcess, files: Option<u64>) {
    let limit = Rlimit {
        current: files,
        ..getrlimit(Resource::Nofile)
    };
    prlimit(Pid::from_raw(node.pid() as i32), Resource::Nofile, limit).expect("our own child");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_waits_until_it_can_open_files_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let settings = ["--unstable-snapshot-entries", "5"];
    let node = NodeProcess::start_single(dir.path().join("data"), &settings).await;
    publish_with_retries(&node, "first", "1").await;
    let client = node.connect("Nacos-Java-Client:v2.5.1").await;

    // The witness and the snapshots each need a new file.
    limit_files(&node, Some(3));
    let writes = async {
        for number in 0..20 {
            let config = json!({"group": "g", "dataId": "next", "content": number.to_string()});
            let answer = client.call("ConfigPublishRequest", config).await;
            assert_eq!(answer.expect("answered")["errorCode"], 0);
        }
    };
    let shortage = async {
        eventually("an open fails", async || {
            node.log().contains("waiting to open a file")
        })
        .await;
        limit_files(&node, getrlimit(Resource::Nofile).current);
    };
    tokio::join!(writes, shortage);

    publish_with_retries(&node, "last", "2").await;
    has_config(&node, "next", "19").await;
    assert!(!node.log().contains("ERROR"), "{}", node.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_that_hang_leave_files_for_the_store_and_for_other_namespaces() {
    const FILES: usize = 256;
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(1).expect("a free port")[0];
    let mut limited = Command::new("sh");
    limited
        .args(["-c", &format!(r#"ulimit -n {FILES} && exec "$0" "$@""#)])
        .arg(roster().get_program())
        .env_remove("ROSTER_TEST_BINARY");
    let mut launcher = NodeLauncher::new(limited, port, dir.path());
    launcher.command.args(LONG_WRITE_TIMEOUT);
    let child = launcher.start().expect("starts");

    let address = format!("127.0.0.1:{port}");
    let ok = async |method: &str, target: &str, body: &str| {
        let answer = call(&address, method, &format!("/nacos/v1/ns/{target}"), body).await;
        answer.ok().filter(|(status, _)| *status == 200)
    };
    let register = async |namespace: &str, service: &str, ip: &str, port: u16| {
        let target = format!(
            "instance?ephemeral=false&namespaceId={namespace}&serviceName={service}&ip={ip}&port={port}"
        );
        eventually("it is registered", async || {
            ok("POST", &target, "").await.is_some()
        })
        .await;
    };

    // The listener never answers, so each probe keeps its socket until its timeout.
    let silent = TcpListener::bind("0.0.0.0:0").await.expect("a free port");
    let silent_port = silent.local_addr().expect("bound").port();
    for number in 0..2 * FILES {
        let ip = format!("127.0.{}.{}", 1 + number / 200, 1 + number % 200);
        register("greedy", "hangs", &ip, silent_port).await;
    }
    let checker = json!({"type": "HTTP", "interval": "5s", "timeout": "4s"}).to_string();
    let check = form_urlencoded::Serializer::new(String::new())
        .append_pair("healthChecker", &checker)
        .finish();
    let target = format!(
        "cluster?namespaceId=greedy&serviceName=hangs&clusterName=DEFAULT&checkPort=1\
         &useInstancePort4Check=true&{check}"
    );
    ok("PUT", &target, "").await.expect("sets the check");

    eventually("the sockets for probes are used up", async || {
        let (_, page) = call(&address, "GET", "/metrics", "")
            .await
            .expect("answers");
        metric(&page, "roster_probes_total", "unknown") > 0.0
    })
    .await;
    assert!(open_files(child.0.id()).expect("runs") < FILES / 2);

    // Nobody listens on this port, and a probe finds that out.
    register("modest", "dead", "127.0.0.1", 1).await;
    eventually("the dead instance is unhealthy", async || {
        let list = ok(
            "GET",
            "instance/list?namespaceId=modest&serviceName=dead",
            "",
        )
        .await;
        list.is_some_and(|(_, list)| list.contains(r#""healthy":false"#))
    })
    .await;
}
