"""What one SDK does with its instances reaches the listener and the queries of another SDK."""

import pytest

from clients.pairs import EMPTY, OBSERVER, PUSH, UNKNOWN, UP, Pair, publishers_and_watchers
from harness.sdks import ALL, GO, GO_HTTP, JAVA_1, JAVA_2, JAVA_3, NODE, PYTHON, PYTHON_HTTP

GONE = 6  # seconds until the list of a killed publisher is empty
FIRST_BEAT = 12  # seconds until a client over HTTP sends a heartbeat
LATE = 4  # seconds that the end of a silent instance may be late
UDP_PUSH = 3  # seconds until a listener that is fed over UDP is called


@pytest.mark.long
@pytest.mark.parametrize(("publisher", "watcher"), publishers_and_watchers(ALL))
def test_ephemeral_instance(stage, node, publisher, watcher):
    pair = Pair(stage, node, publisher, watcher)
    pair.start()
    for answers in pair.queries():
        assert answers["STATUS"] in UP
        assert answers["ALL"] == pair.first(1)

    pair.publisher.command("update 2")
    pair.expect_next_list(pair.first(2))
    if watcher in (NODE, JAVA_1, GO_HTTP):
        check_udp_pushes(pair)

    pair.publisher.command("deregister")
    pair.expect_next_list(EMPTY)

    check_batch(pair)

    if publisher.http:
        check_instance_ends_with_heartbeats(pair)
    else:
        check_instance_ends_with_connection(pair)
    pair.watcher.quit()


def check_udp_pushes(pair):
    """Polling is too slow for three quick changes."""
    for version in (3, 4, 5):
        pair.publisher.command(f"update {version}")
        pair.watcher.expect(f"LIST {pair.first(version)}", UDP_PUSH)

    pair.publisher.command("update 2")  # the version that the following steps expect


def check_batch(pair):
    """Registers two instances at once, queries with filters, and deregisters the second."""
    sends_heartbeats = pair.publisher_sdk.http
    both = f"{pair.first(2)},{pair.second(2)}"
    pair.publisher.command("batch")
    pair.expect_next_list(both, FIRST_BEAT if sends_heartbeats else PUSH)

    for answers in pair.queries():
        assert answers["ALL"] == both
        assert answers["HEALTHY"] == (both if sends_heartbeats else pair.first(2))
        assert answers["EAST"] == pair.second(2)
        if answers["SERVICES"] != UNKNOWN:
            assert pair.service in answers["SERVICES"].split(",")

    pair.publisher.command("unbatch")
    pair.expect_next_list(pair.first(2))


def check_instance_ends_with_heartbeats(pair):
    # While heartbeats arrive, the instance outlasts its timeouts.
    beats = pair.publisher_sdk.beats
    pair.watcher.is_quiet(beats.removed_after + LATE)

    pair.publisher.kill()
    if not pair.watcher_sdk.http:  # a poll may come too late to see the unhealthy instance
        pair.expect_next_list(pair.first(2) + "!", beats.unhealthy_after + LATE)
    pair.expect_next_list(EMPTY, beats.removed_after + LATE)


def check_instance_ends_with_connection(pair):
    pair.publisher.quit()
    pair.expect_next_list(EMPTY, GONE)

    pair.start_publisher()
    pair.expect_next_list(pair.first(1))
    pair.publisher.kill()
    pair.expect_next_list(EMPTY, GONE)


@pytest.mark.needs(OBSERVER)
@pytest.mark.parametrize("sdk", [PYTHON, GO, JAVA_1, JAVA_2, JAVA_3])
def test_persistent_instance(stage, node, sdk):
    pair = Pair(stage, node, sdk, OBSERVER)
    pair.start_watcher()
    pair.start_persistent_publisher()
    pair.expect_list(pair.first(1))
    pair.publisher.command("update 2")
    pair.expect_list(pair.first(2))

    # The instance outlives its client.
    pair.publisher.kill()
    pair.watcher.is_quiet(GONE)
    pair.query_until(OBSERVER, pair.first(2), PUSH)

    # Another client can change and deregister it.
    pair.start_persistent_publisher()
    pair.expect_list(pair.first(1))
    pair.publisher.command("deregister")
    pair.expect_list(EMPTY)

    pair.publisher.quit()
    pair.watcher.quit()


@pytest.mark.needs(OBSERVER)
@pytest.mark.parametrize("sdk", [PYTHON_HTTP, JAVA_1, JAVA_2, JAVA_3])
def test_operator_changes_an_instance(stage, node, sdk):
    pair = Pair(stage, node, sdk, OBSERVER)
    pair.start()

    pair.publisher.command("override 7")

    pair.expect_next_list(pair.first(7))


@pytest.mark.needs(OBSERVER)
@pytest.mark.parametrize("sdk", [JAVA_1, JAVA_2, JAVA_3])
def test_operator_manages_a_service(stage, node, sdk):
    pair = Pair(stage, node, sdk, OBSERVER)
    pair.start()
    operator = pair.publisher

    operator.command("create orders")
    operator.tell("describe orders")
    assert operator.answer("SERVICE", PUSH) == "orders 0.25 1"

    operator.command("alter orders")
    operator.tell("describe orders")
    assert operator.answer("SERVICE", PUSH) == "orders 0.75 2"

    operator.command("delete orders")
    operator.is_refused("describe orders")

    # A service that has instances cannot be deleted.
    operator.is_refused(f"delete {pair.service}")
