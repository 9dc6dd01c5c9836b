"""The deb of `make release` under systemd, operated with the commands of the guides.

The first machine is the guest, with a kernel and a disk of its own. The other two are containers.
"""

import itertools
import re
import shlex
import time
from contextlib import suppress
from http.client import HTTPConnection, HTTPException

import pytest

from deploy.guest import BRIDGE, NEEDS_GUEST
from deploy.guides import commands
from deploy.hosts import LOGIN, Network, copy_files
from deploy.nspawn import NEEDS_SYSTEMD, SystemdHost
from deploy.packaged import (
    BACKUPS,
    SETTINGS,
    TIMEOUT,
    Machine,
    configure_cluster,
    pack_previous_release,
    start_cluster,
    wait_until_healthy,
)
from harness import ROOT
from harness.chaos import ChaosRun, assert_recovered_without_loss
from harness.commands import CommandError
from harness.waiting import in_background, wait_until

pytestmark = [*NEEDS_GUEST, *NEEDS_SYSTEMD, pytest.mark.timeout(2400)]

REGISTER = "roster instance register ledger 127.0.0.9:5432 --persistent"
LIST = "roster instance list ledger"


@pytest.fixture(scope="module")
def package():
    found = list(ROOT.glob("target/dist/roster_*_amd64.deb"))
    assert len(found) == 1, "target/dist needs one deb: run `deploy/package/release amd64`"
    return found[0]


@pytest.fixture(scope="module")
def machines(guest, roster, tmp_path_factory):
    with Network(roster, tmp_path_factory.mktemp("machines")) as network:
        network.connect_to(BRIDGE)
        containers = [network.host(f"n{n}", f"192.0.2.1{n}", SystemdHost) for n in (2, 3)]
        for container in containers:
            container.boot()
        yield [Machine(host) for host in (guest, *containers)]


@pytest.fixture(autouse=True)
def stop_nodes(machines):
    """Stops the nodes after a test. pytest shows their journals if the test has failed."""
    yield
    for machine in machines:
        print(f"== {machine.name}\n{machine.host.log()}")
        machine.sh("systemctl stop 'roster*'")


@pytest.fixture(params=[0, 1], ids=["guest", "container"])
def machine(request, machines, package):
    """A machine on which the package is installed, and has never run."""
    machines[request.param].reset(package)
    return machines[request.param]


in_guest = pytest.mark.parametrize("machine", [0], ids=["guest"], indirect=True)


@pytest.fixture
def cluster(machines, package):
    configure_cluster(machines, package)
    start_cluster(machines)
    wait_until_healthy(machines[1])
    return machines


def publish(machine, name, content="kept"):
    # A slow machine may cause an election at any time, so the write is repeated.
    machine.wait_for(f"echo {content} | roster config set {name} -")


def assert_all_have(machines, *names):
    for machine, name in itertools.product(machines, names):
        machine.wait_for(f"roster config get {name}", "^kept$")


def test_the_package_is_installed_and_removed_and_the_data_stays(machine, package):
    assert (machine.show("ActiveState"), machine.show("UnitFileState")) == ("inactive", "disabled")
    machine.reset(None)
    machine.receive(package, "target/dist")
    assert "is ready" in machine.follow("install", "enable --now roster")

    machine.sh("systemd-analyze verify --man=no roster.service roster-backup.timer")
    machine.sh("test -s /usr/share/man/man1/roster.1.gz")
    machine.sh("test -s /usr/share/bash-completion/completions/roster")
    version = machine.sh("roster --version")
    process = machine.show("MainPID")
    assert machine.sh(f"ps -o user= {process}") == "roster"
    assert "Read-only" in machine.sh(f"! nsenter -m -t {process} touch /var/lib/other")

    machine.sh(REGISTER)
    machine.follow("backup", "enable --now roster-backup.timer")
    assert "1 persistent instances" in machine.sh(f"roster backup check {BACKUPS}/*")

    # This backup reaches no node, so it is still trying when the package goes.
    machine.sh("echo ROSTER_SERVER=127.0.0.1:1 >> /etc/roster/backup.env")
    machine.wait_for_next_second()
    machine.sh("systemctl start --no-block roster-backup.service")
    machine.wait_for_log("warning", "trying again")

    machine.sh("dpkg --purge roster")
    machine.sh("test ! -e /usr/bin/roster; ! pgrep -u roster")
    assert machine.sh("find /etc/systemd -name 'roster*'") == ""
    assert machine.sh("systemctl list-units --all --no-legend 'roster*'") == ""
    assert len(machine.backups()) == 1

    machine.follow("install", "enable --now roster")
    assert "127.0.0.9" in machine.sh(LIST)
    assert re.search(r"[0-9a-f]{12}", version), "a release names its commit"


def test_a_reload_applies_settings_and_a_failed_one_keeps_them(machine):
    machine.sh("systemctl start roster")
    process = machine.show("MainPID")
    publish(machine, "first")

    machine.add_settings('config_quota = "public=1"')
    machine.sh("systemctl reload roster")
    machine.wait_for_log("info", "reloaded the settings")
    assert "quota" in machine.sh("! echo more | roster config set second -")

    machine.sh(f"echo 'prot = 1' > {SETTINGS}; ! systemctl reload roster")
    machine.wait_for_log("err", "prot")
    machine.sh(f"kill -HUP {process}")
    machine.wait_for_unit(StatusText=".*the last reload failed")
    assert "quota" in machine.sh("! echo more | roster config set second -")

    machine.sh(f"echo 'port = 8858' > {SETTINGS}; kill -HUP {process}")
    warnings = machine.wait_for_log("warning", "need a restart: port")
    assert "reloaded the settings" not in warnings
    publish(machine, "second")
    assert (machine.show("MainPID"), machine.show("ActiveState")) == (process, "active")


def test_a_wrong_setting_fails_the_start_with_an_error_in_the_journal(machine):
    machine.add_settings("prot = 1")
    with pytest.raises(CommandError, match="Job for roster.service failed"):
        machine.sh("systemctl start roster")

    assert (machine.show("ActiveState"), machine.show("NRestarts")) == ("failed", "0")
    machine.wait_for_log("err", "prot")


def test_the_start_returns_when_a_node_on_one_address_is_ready(machine):
    machine.add_settings(f'host = "{machine.address}"')
    machine.sh(f"systemctl start roster; roster health --ready --server {machine.address}")
    assert machine.show("StatusText").startswith("ready")

    machine.sh("systemctl stop roster")
    assert machine.show("Result") == "success"


def test_a_waiting_node_is_restarted_after_a_kill_but_meets_no_timeout(machines, package):
    configure_cluster(machines, package)
    waiting = {"ActiveState": "activating", "StatusText": "not ready.*waiting for .*13:8848"}
    for machine in machines[:2]:
        machine.follow("deploy", "enable --now --no-block")
        machine.wait_for_unit(**waiting)
        machine.sh(f"kill -KILL {machine.show('MainPID')}")
        machine.wait_for_unit(NRestarts=1, SubState="start", **waiting)
        machine.sh("systemctl start multi-user.target")  # a boot does not wait either

    time.sleep(100)  # longer than systemd's default timeout of a start, and than the watchdog
    start_cluster(machines)
    wait_until_healthy(machines[1])
    assert [machine.show("NRestarts") for machine in machines] == ["1", "1", "0"]


def test_the_watchdog_restarts_a_frozen_node_but_no_idle_one(machines, package):
    idle, frozen = machines[:2]
    for machine in (idle, frozen):
        machine.reset(package)
        machine.sh(f"systemctl start roster; {REGISTER}")

    frozen.sh("systemctl kill -s STOP roster")
    frozen.wait_for_unit(NRestarts=1, ActiveState="active")

    assert "Watchdog timeout" in frozen.sh("journalctl -u roster")
    assert "127.0.0.9" in frozen.sh(LIST)
    assert (idle.show("NRestarts"), idle.show("ActiveState")) == ("0", "active")


def request_config(connection, method, number):
    """Writes or reads the config whose name and content are this number. Returns the answer."""
    connection.request(method, f"/nacos/v1/cs/configs?group=g&dataId={number}&content={number}")
    return connection.getresponse().read().decode()


@in_guest
def test_a_power_cut_loses_no_write_and_the_missed_backup_follows(machine, guest):
    machine.sh("systemctl enable --now roster")
    machine.follow("backup", "enable --now roster-backup.timer")
    machine.sh(
        """
        touch -d '2 days ago' /var/lib/systemd/timers/stamp-roster-backup.timer
        mkdir /etc/systemd/system/roster-backup.timer.d
        printf '[Timer]\\nRandomizedDelaySec=0' > /etc/systemd/system/roster-backup.timer.d/a.conf
        # From here on, the kernel writes only what a program syncs.
        rm -f control; touch control; sync; sysctl vm.dirty_writeback_centisecs=0
        echo 'not synced' >> control
        """
    )

    acknowledged = []

    def write():
        connection = HTTPConnection("127.0.0.1", 8848, timeout=TIMEOUT)
        with suppress(OSError, HTTPException):
            for number in itertools.count():
                if request_config(connection, "POST", number) == "true":
                    acknowledged.append(str(number))

    guest.forward(8848)
    writer = in_background(write)
    wait_until(lambda: len(acknowledged) >= 100, TIMEOUT, "100 writes")
    assert writer.is_alive()
    guest.cut_power()
    writer.join()
    guest.boot()

    assert machine.sh("cat control") != "not synced", "the cut has spared the kernel's cache"
    machine.wait_for_unit(ActiveState="active")
    guest.forward(8848)
    connection = HTTPConnection("127.0.0.1", 8848, timeout=TIMEOUT)
    assert [request_config(connection, "GET", number) for number in acknowledged] == acknowledged
    machine.wait_for_backups(2)


def test_systemd_brings_back_the_nodes_that_chaos_kills(cluster, stage, tmp_path):
    for machine in cluster:
        kill = machine.command("systemctl", "kill", "-s", "KILL", "roster")
        (tmp_path / machine.address).write_text(shlex.join(kill))

    run = ChaosRun(
        stage,
        *("--server", ",".join(machine.address for machine in cluster)),
        *("--stop", f"sh {tmp_path}/{{host}}", "--start", "true"),
        *("--faults", "kill-follower,kill-leader,kill-all", "--ignore-deadlines"),
        env=LOGIN,
    )

    assert_recovered_without_loss(run.finish("passed", seconds=1800))
    assert sum(int(machine.show("NRestarts")) for machine in cluster) == 5


def test_a_scheduled_backup_waits_for_an_election(cluster):
    first, *others = cluster
    first.follow("backup", "enable --now roster-backup.timer")
    publish(first, "shop")

    # Without a quorum, the election lasts until the backup has met it.
    for machine in others:
        machine.sh("systemctl stop roster")
    first.fire_backup_timer()
    first.wait_for_log("warning", "trying again")
    start_cluster(others)

    assert "1 configs" in first.sh(f"roster backup check {first.wait_for_backups(2)}")


def test_the_scheduled_backup_of_an_encrypted_cluster_is_restored(cluster):
    first, *others = cluster
    publish(first, "shop")
    first.follow("backup", "enable --now roster-backup.timer")

    first.follow("encryption", "add-key")
    for machine in others:
        copy_files(first, machine, "encryption.keys")
    for machine in cluster:
        machine.follow("encryption", "install -o root")
        machine.add_settings('encryption_key_file = "/etc/roster/encryption.keys"')
        machine.sh("roster cluster ok-to-stop; systemctl restart roster")
    first.wait_for(commands("encryption", "roster encryption status"), "no old data remains")
    first.follow("encryption", "backup.env")

    publish(first, "before-the-night")
    first.fire_backup_timer()
    backup = first.wait_for_backups(3)
    assert first.sh(f"head -n 1 {backup}").startswith("roster-encrypted")
    publish(first, "shop", "a-mistake")

    for machine in cluster:
        machine.sh("systemctl stop roster; rm -r /var/lib/roster/data")
    first.sh(f"cp {backup} roster-backup")
    with_key = commands("backup", "export ROSTER_ENCRYPTION_KEY_FILE")
    first.sh(with_key + commands("backup", "roster backup restore /var"))
    start_cluster(others)
    wait_until_healthy(others[0])
    assert_all_have(cluster, "shop", "before-the-night")

    first.sh("! systemctl start roster-backup.service")
    first.follow("backup", "before-restore")
    first.wait_for_backups(1)


def runs_binary_of(machine, package):
    return machine.has_file_of(package, f"/proc/{machine.show('MainPID')}/exe")


def test_an_upgrade_is_rolled_back_and_then_finished(machines, package, tmp_path):
    previous = pack_previous_release(tmp_path)
    configure_cluster(machines, previous)
    start_cluster(machines)
    for machine in machines:
        machine.receive(previous, "old")
        machine.receive(package, "new")
    settings = [machine.sh(f"cat {SETTINGS}") for machine in machines]
    first = machines[0]
    publish(first, "original")
    first.follow("backup", "enable --now roster-backup.timer")

    def upgrade(machine):
        install, restart = commands("upgrade", "new/roster_").split("\n", 1)
        process = machine.show("MainPID")
        machine.sh(install)
        assert machine.show("MainPID") == process, "the package must leave the node alone"
        machine.sh(restart)
        assert runs_binary_of(machine, package)

    for machine in reversed(machines):
        upgrade(machine)
    publish(first, "upgraded")

    for machine in reversed(machines):
        machine.follow("upgrade", "old/roster_")
        assert runs_binary_of(machine, previous)
    publish(first, "rolled-back")
    assert_all_have(machines, "original", "upgraded")

    for machine in reversed(machines):
        upgrade(machine)
    first.wait_for(commands("upgrade", "finish-upgrade --server"), "the upgrade is finished")
    wait_until_healthy(machines[1])

    assert_all_have(machines, "original", "upgraded", "rolled-back")
    assert [machine.sh(f"cat {SETTINGS}") for machine in machines] == settings
    assert {machine.show("UnitFileState") for machine in machines} == {"enabled"}
    first.fire_backup_timer()
    first.wait_for_backups(2)
