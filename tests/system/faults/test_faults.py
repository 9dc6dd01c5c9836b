"""No living provider leaves a list while nodes and proxies fail. README.md describes the events."""

import logging
import time
from contextlib import nullcontext
from functools import partial

import pytest

from faults import injection
from faults.injection import changes_firewall
from faults.installation import RECOVERY, Installation, connections
from faults.observer import Observer
from harness.sdks import GO, JAVA_1, JAVA_2, JAVA_3, PYTHON, RUST, available
from harness.stage import Stage

SDKS = [PYTHON, JAVA_2, GO, JAVA_3, JAVA_1, RUST]
OBEY_RESETS = (JAVA_2, JAVA_3, GO)
# A node that is cut off does not send these away, so the other nodes lose them until the cut ends.
NOT_EVACUATED = (RUST,)
# Seconds that a node stays silent at least, so that the requests of Java 1.4 time out.
SILENCE = 60
# Seconds that a dead provider may stay listed during a fault: 28 s until the node notices dropped
# packets, and then the `reconnect_lease` of its SDK. Over HTTP it is the `heartbeat_lease`.
LEASES = {JAVA_1: 65, JAVA_2: 38, JAVA_3: 38, GO: 38, PYTHON: 68, RUST: 53}
# Seconds that a node stays without its peers. It is more than any lease.
LONG_CUT = 80
# Seconds for a slow machine. It is less than any lease, so an unwanted lease is noticed.
ROOM = 9

# With two workers, each path runs in one of them.
DIRECT = pytest.param("direct", marks=pytest.mark.xdist_group("direct"))
HAPROXY = pytest.param(
    "haproxy", marks=[pytest.mark.xdist_group("haproxy"), pytest.mark.needs("haproxy")]
)

pytestmark = [pytest.mark.needs(*available(SDKS)), pytest.mark.timeout(1200)]

log = logging.getLogger(__name__)


@pytest.fixture(scope="module", params=[DIRECT, HAPROXY])
def installation(request, roster, tmp_path_factory, select_sdks):
    """The tests of a path share their nodes and clients, which take a minute to start."""
    with Stage(roster, tmp_path_factory.mktemp(request.param)) as stage:
        yield Installation(stage, select_sdks(SDKS), behind_proxy=request.param == "haproxy")


@pytest.fixture
def observer(installation):
    """Each test begins with all providers, and with the right list at all subscribers."""
    installation.fill_up()
    return Observer(installation)


def check_measurements(observer, subtests, leases=LEASES):
    for sdk, measurement in observer.measurements.items():
        log.info("%-11s%s", sdk.name, measurement)
        with subtests.test(sdk.name):
            assert measurement.missing == 0
            assert measurement.ghost <= leases[sdk] + ROOM
            assert measurement.moved <= RECOVERY - 5


def test_node_kill(observer, subtests):
    observer.hit_each_sdk(injection.killed)
    check_measurements(observer, subtests)


def test_freeze(observer, subtests):
    observer.hit_each_sdk(injection.frozen, at_least=SILENCE)
    check_measurements(observer, subtests)


@changes_firewall
def test_dropped_packets(observer, subtests):
    observer.hit_each_sdk(injection.unreachable, at_least=SILENCE)
    check_measurements(observer, subtests)


@changes_firewall
def test_power_loss(observer, subtests):
    observer.hit_each_sdk(injection.powered_off, at_least=SILENCE)
    check_measurements(observer, subtests)


@changes_firewall
def test_short_cut(installation, observer, subtests):
    nodes = installation.nodes
    node = max(nodes, key=lambda node: len(connections(node)))
    before = connections(node)
    with injection.cut_off(node, nodes):
        time.sleep(5)
    observer.observe(nullcontext(), [], node, at_least=15)

    check_measurements(observer, subtests)
    assert before <= connections(node)


def test_rolling_restart(installation, observer, subtests):
    for node in installation.nodes:
        observer.hit(node, injection.restarted, kills=node is installation.nodes[0])
    check_measurements(observer, subtests)


def test_proxy_restart(installation, observer, subtests):
    fault = injection.proxy_restarted(installation.proxy)
    observer.observe(fault, list(installation.providers), installation.nodes[0])
    check_measurements(observer, subtests)


def test_reset(installation, observer, subtests):
    obeying = [provider for provider in installation.providers if provider.sdk in OBEY_RESETS]
    fault = injection.reset_requested(installation.nodes)
    # For 15 s after a reset, a closed connection gets a lease. The next test must not see that.
    observer.observe(fault, obeying, installation.nodes[0], kills=False, at_least=17)
    check_measurements(observer, subtests)


def test_rebalance(installation, observer, subtests):
    if not any(sdk in OBEY_RESETS for sdk in installation.sdks):
        pytest.skip(f"needs one of {OBEY_RESETS}")

    # After its restart, one node has no connections.
    nodes = installation.nodes
    observer.hit(nodes[1], injection.killed, kills=False)
    time.sleep(3)  # HAProxy checks the restarted node every 2 s

    before = [len(connections(node)) for node in nodes]
    observer.observe(injection.rebalanced(nodes[0]), [], nodes[0], at_least=15)
    after = [len(connections(node)) for node in nodes]

    check_measurements(observer, subtests)
    assert max(after) - min(after) < max(before) - min(before)


def test_provider_kill(installation, observer, subtests):
    for sdk in installation.sdks:
        observer.kill_provider(sdk)
        time.sleep(1)  # or two providers would end together
    installation.fill_up()

    # Nothing else fails, so a closed connection must not get a lease.
    leases = {sdk: LEASES[sdk] if sdk.http else 0 for sdk in SDKS}
    check_measurements(observer, subtests, leases)


@changes_firewall
def test_long_cut(installation, observer, subtests):
    fault = partial(injection.cut_off, nodes=installation.nodes)
    observer.hit_each_sdk(fault, at_least=LONG_CUT, staying=NOT_EVACUATED)
    check_measurements(observer, subtests)


@changes_firewall
def test_all_cut(installation, observer, subtests):
    nodes = installation.nodes
    fault = injection.together(*(injection.cut_off(node, nodes) for node in nodes))
    # After `heartbeat_lease`, a node may by chance have missed all heartbeats of Java 1.4.
    observer.observe(fault, [], nodes[0], at_least=SILENCE - 10)
    check_measurements(observer, subtests)


@pytest.mark.parametrize(
    "loss", [injection.killed, pytest.param(injection.powered_off, marks=changes_firewall)]
)
def test_last_survivor(installation, observer, subtests, loss):
    survivor, *others = installation.nodes
    fault = injection.together(*(loss(node) for node in others))
    if loss is injection.powered_off and not installation.proxy:
        # This SDK waits minutes for each silent machine, which is longer than its node lease.
        installation.gather(RUST, survivor)

    # The survivor does not send these away, so they keep their connections.
    staying = [each for each in installation.providers_at(survivor) if each.sdk in NOT_EVACUATED]
    returning = [provider for provider in installation.providers if provider not in staying]
    observer.observe(fault, returning, survivor, kills=False, at_least=LONG_CUT)
    check_measurements(observer, subtests)


@pytest.mark.parametrize("sdk", SDKS)
def test_sdk_is_installed(sdk):
    """The other tests leave out an SDK whose toolchain is missing. This one's skip names it."""
    assert sdk.built.is_dir()
