"""`roster chaos --server` at three nodes with logins and TLS, each on a simulated machine."""

import json
import re
import signal
import time

import pytest

from chaos.deployment import DATA, PORT, Deployment
from deploy.hosts import NEEDS_MACHINES, Network
from harness.chaos import assert_recovered_without_loss, promises
from harness.waiting import wait_until

pytestmark = [*NEEDS_MACHINES, pytest.mark.needs("curl", "flock", "setsid")]

CONFIGS = "/nacos/v1/cs/configs"
WATCHING = "watching: kill and start nodes now"


@pytest.fixture
def cluster(stage, tmp_path):
    with Network(stage.roster, tmp_path) as network:
        yield Deployment(stage, network)


def assert_cleaned_up(cluster, run):
    assert run.namespace() not in cluster.namespaces()
    assert cluster.persistent_data(run.namespace()) == []
    assert run.namespace() not in cluster.request("GET", "/roster/v1/losses")


def assert_self_contained(page):
    assert 'class="verdict passed"' in page
    assert "<td>kill-leader</td>" in page
    assert "<svg" in page
    assert re.findall(r"""<script|<link|@import|\bsrc=|href=(?!["']#)|url\((?!#)""", page) == []


def register_application(cluster):
    """Registers an instance that needs neither heartbeats nor probes for an hour."""
    timeouts = {"preserved.heart.beat.timeout": "3600000", "preserved.ip.delete.timeout": "3600000"}
    instance = {"serviceName": "shop", "ip": "192.0.2.20", "port": 8080}
    cluster.request("POST", "/nacos/v1/ns/instance", **instance, metadata=json.dumps(timeouts))
    return wait_until(lambda: cluster.instances("shop"), 10, "the application's instance")


def test_the_default_schedule_passes_beside_an_application(cluster, roster):
    config = {"dataId": "shop.yaml", "group": "chaos-shop"}
    cluster.request("POST", CONFIGS, **config, content="open: true")
    instances = register_application(cluster)

    # This --stop fails unless all nodes are ready. So a run that passes never had two nodes down.
    checks = [f"{roster} health --ready --server {url} --ca {cluster.ca}" for url in cluster.urls]
    stop = " && ".join([*checks, cluster.command("kill")])
    run = cluster.chaos("--stop", stop, "--start", cluster.command("start"))
    report = run.finish("passed")

    faults = [fault["fault"] for fault in report["faults"]]
    assert faults == ["kill-follower", "kill-leader", *["rolling-restart"] * 3]
    kills = [event for event in cluster.events() if event.startswith("kill")]
    assert kills[2:] == ["kill 1", "kill 2", "kill 3"]
    assert promises(report, "not-checked").keys() == {"bounded", "healthy"}
    assert_self_contained((run.directory / "report.html").read_text())

    assert cluster.request("GET", CONFIGS, **config) == "open: true"
    assert cluster.instances("shop") == instances
    assert len(cluster.persistent_data("public")) == 1
    assert cluster.probes() == 0
    assert_cleaned_up(cluster, run)


def test_watching_reports_a_kill_and_excludes_a_second_run(cluster):
    before = cluster.pids()
    run = cluster.chaos("--duration", "5m")
    run.wait_for(WATCHING)
    cluster.chaos().expect_rejection("another `roster chaos` is testing this cluster")

    cluster.kill(2)
    run.wait_for(r"node 2 \S+ is down")
    cluster.start(2)
    run.wait_for(r"node 2 \S+ is back")
    cluster.wait_until_healthy()
    run.child.send_signal(signal.SIGINT)
    report = run.finish("passed")

    faults = [(fault["fault"], fault["target"]) for fault in report["faults"]]
    assert faults == [("noticed: down", "node 2")]
    assert report["injected"] == []
    assert [node for node, pid in cluster.pids().items() if pid != before[node]] == [2]
    assert cluster.is_healthy()
    assert cluster.probes() == 0
    assert_cleaned_up(cluster, run)


def lose_instance(cluster, service):
    """Registers an instance that sends no heartbeat, and waits until the cluster misses it."""
    times = {"heart.beat.interval": "500", "heart.beat.timeout": "1000"}
    metadata = json.dumps({f"preserved.{name}": millis for name, millis in times.items()})
    instance = {"serviceName": service, "ip": "192.0.2.20", "port": 8080, "metadata": metadata}
    cluster.request("POST", "/nacos/v1/ns/instance", **instance)

    def is_missed():
        pages = [cluster.request("GET", "/roster/v1/losses", node) for node in cluster.hosts]
        return all(f'"{service}"' in page for page in pages)

    wait_until(is_missed, 60, f"the loss of {service}")


def test_the_report_has_the_losses_of_applications_and_says_what_was_run(cluster):
    lose_instance(cluster, "earlier")
    run = cluster.chaos("--duration", "5m")
    run.wait_for(WATCHING)

    # The instance is back before the end, so the last answer of the cluster does not have it.
    lose_instance(cluster, "shop")
    run.wait_for("public:DEFAULT_GROUP:shop lost 1 of 1 instances")
    register_application(cluster)
    wait_until(lambda: "shop" not in cluster.request("GET", "/roster/v1/losses"), 10, "its return")
    run.child.send_signal(signal.SIGINT)
    report = run.finish("passed", "inconclusive")

    losses = [(loss["service"], loss["lost"]) for loss in report["application_losses"]]
    assert losses == [("public:DEFAULT_GROUP:shop", 1)]
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT[\d:]{8}Z", report["date"])
    assert report["node_releases"] == [report["release"]]
    assert report["command"].startswith("roster chaos --json ")
    assert "--duration 5m" in report["command"]

    page = (run.directory / "report.html").read_text()
    for text in (
        report["date"],
        report["release"],
        "--duration 5m",
        "applications lost 1 instance",
    ):
        assert text in page
    assert_cleaned_up(cluster, run)


def test_emptying_all_data_directories_breaks_durable(cluster):
    run = cluster.chaos("--duration", "25s")
    run.wait_for(WATCHING)

    for node in cluster.hosts:
        cluster.kill(node)
    for node, host in cluster.hosts.items():
        host.sh(f"find {DATA} -mindepth 1 -delete")
        cluster.start(node)
    report = run.finish("failed")

    assert "durable" in promises(report, "broken")
    assert report["totals"]["lost_writes"] > 0


def test_ctrl_c_starts_the_stopped_node_and_cleans_up(cluster):
    # The outage is long, so the schedule cannot have started the node before the signal arrives.
    commands = ["--stop", cluster.command("kill"), "--start", cluster.command("start")]
    run = cluster.chaos("--faults", "long-outage", *commands)
    node = run.wait_for(r"node (\d) \S+ is down")[1]

    run.child.send_signal(signal.SIGINT)
    report = run.finish("inconclusive", seconds=60)

    assert "interrupted" in report["inconclusive"]
    assert set(cluster.events()) == {f"kill {node}", f"start {node}"}
    cluster.wait_until_healthy()
    assert_cleaned_up(cluster, run)


def test_a_short_run_removes_only_the_data_of_a_killed_run(cluster):
    look_alike = "roster-chaos-0123abcd"
    names = {"customNamespaceId": look_alike, "namespaceName": "ours"}
    cluster.request("POST", "/nacos/v1/console/namespaces", **names)
    config = {"tenant": look_alike, "dataId": "shop.yaml", "group": "chaos-shop"}
    cluster.request("POST", CONFIGS, **config, content="open: true")

    killed = cluster.chaos()
    killed.wait_for(WATCHING)
    killed.kill()
    assert killed.namespace() in cluster.namespaces()
    assert cluster.persistent_data(killed.namespace())

    report = cluster.chaos("--duration", "8s").finish("passed")

    assert "no-ghosts" in promises(report, "not-checked")
    assert_cleaned_up(cluster, killed)
    assert cluster.namespaces() == {look_alike}
    assert cluster.request("GET", CONFIGS, **config) == "open: true"


def test_a_supervisor_may_restart_the_node_at_once(cluster):
    cluster.supervise()

    commands = ["--stop", cluster.command("kill"), "--start", "true"]
    report = cluster.chaos("--faults", "kill-leader", *commands).finish("passed")

    assert [fault["fault"] for fault in report["faults"]] == ["kill-leader"]
    assert {"covered", "recovers"} <= promises(report, "kept").keys()


@pytest.mark.parametrize(("signal_name", "verdict"), [("STOP", "passed"), ("KILL", "inconclusive")])
def test_ignored_deadlines_allow_a_slow_node_but_no_crash(cluster, signal_name, verdict):
    cluster.supervise()
    commands = ["--stop", cluster.command("kill"), "--start", "true"]
    run = cluster.chaos("--ignore-deadlines", "--faults", "kill-leader", *commands)
    run.wait_for("all faults are repaired")

    node = "$(cat /run/roster.pid)"
    cluster.hosts[2].sh(f"kill -{signal_name} {node}; sleep 15; kill -CONT {node}")
    report = run.finish(verdict)

    assert_recovered_without_loss(report)


def test_a_failing_stop_command_is_inconclusive(cluster):
    run = cluster.chaos("--stop", "false {host}", "--start", "true")
    report = run.finish("inconclusive")

    assert re.search(r"`false \S+` failed", report["inconclusive"])
    assert report["faults"] == []
    assert {"covered", "recovers"} <= promises(report, "not-checked").keys()
    assert_cleaned_up(cluster, run)


def test_a_node_that_a_wrong_stop_command_has_hit_is_named(cluster):
    always_the_third = cluster.command("kill").format(host=cluster.hosts[3].address) + " # {host}"
    commands = ["--stop", always_the_third, "--start", "true"]
    report = cluster.chaos("--faults", "rolling-restart", *commands).finish("inconclusive")

    assert f"{cluster.hosts[3].address}:{PORT} IS NOT READY" in report["inconclusive"]


def test_a_stall_for_most_of_the_run_is_inconclusive(cluster):
    run = cluster.chaos("--duration", "25s")
    run.wait_for(WATCHING)

    run.child.send_signal(signal.SIGSTOP)
    time.sleep(22)  # the length of the stall
    run.child.send_signal(signal.SIGCONT)
    report = run.finish("inconclusive")

    assert "could be observed" in report["inconclusive"]
    assert report["totals"]["stalled_seconds"] > 20


def test_mistakes_are_rejected_before_anything_is_written(cluster):
    commands = ["--stop", cluster.command("kill"), "--start", cluster.command("start")]
    closed_port = f"https://{cluster.hosts[3].address}:{PORT + 1}"

    for mistake, error in [
        ({"urls": [*cluster.urls[:2], closed_port]}, f"cannot reach a node at .*:{PORT + 1}"),
        ({"urls": cluster.urls[:2]}, "--server lacks the member"),
        ({"trusts_ca": False}, "--ca"),
        ({"env": {"ROSTER_LOGIN": "nacos:wrong"}}, "rejected the credentials of nacos"),
    ]:
        cluster.chaos(*commands, **mistake).expect_rejection(error)

    # The operator still reaches all nodes, so only their status shows the partition.
    for node in (1, 2):
        cluster.hosts[3].sh(f"ip route add blackhole {cluster.hosts[node].address}")
    wait_until(
        lambda: any(peer["state"] != "up" for peer in cluster.read("/roster/v1/cluster")["peers"]),
        30,
        "node 1 to notice the partition",
    )
    cluster.chaos(*commands).expect_rejection("the cluster is not healthy")

    assert cluster.events() == []
    assert cluster.namespaces() == set()
    assert cluster.persistent_data("public") == []
