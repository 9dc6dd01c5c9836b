"""A client that watches which services or configs exist hears of each one."""

import pytest

from harness.sdks import JAVA_3, PYTHON
from harness.stage import START

HEARD = 3  # seconds until a watcher hears of a change
GONE = 6  # seconds until the instance of a killed client is gone
BACK = 45  # seconds until a client is back after a restart of the node
LEASE = 80  # seconds until a restarted node removes the instance of a client that stays away


def publish(stage, node, service):
    publisher = stage.launch(PYTHON, node.address, "publish", service, "10.8.0.1:80")
    publisher.expect("READY", START)
    return publisher


def change_config(node, method, data_id):
    node.must_get(f"/nacos/v1/cs/configs?dataId={data_id}&content=x", method)


@pytest.mark.long
@pytest.mark.needs(JAVA_3, PYTHON)
def test_watch_service_names(stage, node):
    first = publish(stage, node, "names.first")
    watcher = stage.launch(JAVA_3, node.address, "names", "names.*")
    assert watcher.answer("KNOWN", START) == "names.first"

    # A service comes and goes with its only instance.
    second = publish(stage, node, "names.second")
    watcher.expect("ADD_SERVICE names.second", HEARD)
    second.command("deregister")
    watcher.expect("DELETE_SERVICE names.second", HEARD)
    second.command("register")
    watcher.expect("ADD_SERVICE names.second", HEARD)
    second.kill()
    watcher.expect("DELETE_SERVICE names.second", GONE)

    # One service disappears while the node is down, and another one appears later.
    node.kill()
    first.kill()
    node.start()
    third = publish(stage, node, "names.third")
    watcher.expect("ADD_SERVICE names.third", BACK)
    watcher.expect("DELETE_SERVICE names.first", LEASE)

    third.quit()
    watcher.expect("DELETE_SERVICE names.third", HEARD)
    watcher.quit()


@pytest.mark.needs(JAVA_3)
def test_watch_config_names(stage, node):
    change_config(node, "POST", "watched.first")
    change_config(node, "POST", "other")
    watcher = stage.launch(JAVA_3, node.address, "config-names", "watched.*")
    assert watcher.answer("KNOWN", START) == "watched.first"

    change_config(node, "POST", "watched.second")
    watcher.expect("ADD_CONFIG watched.second", HEARD)

    change_config(node, "DELETE", "watched.first")
    watcher.expect("DELETE_CONFIG watched.first", HEARD)
    watcher.quit()
