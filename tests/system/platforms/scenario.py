"""What a node must do on each system."""

import shutil
import signal

from clients.configs import encode, md5
from clients.pairs import Pair
from harness.commands import run
from harness.sdks import GO

SLOW = 300  # seconds for a step, under emulation on a busy machine


def serve_restart_and_restore(stage):
    node = stage.node()
    try:
        node.start(SLOW)
        serve_and_restart(stage, node)
        restore(stage, node)
    finally:
        # pytest shows this if the test fails.
        print((node.directory / "stderr").read_text())


def serve_and_restart(stage, node):
    """An SDK registers and publishes, and another gets pushes, also after a stop and a kill."""
    pair = Pair(stage, node, GO, GO)
    pair.start_watcher()
    pair.start_publisher()
    pair.expect_list(pair.first(1), SLOW)

    writer, listener = (stage.launch(GO, node.address, "configs") for _ in range(2))
    listener.command("listen limits", SLOW)

    def publish(content):
        writer.insist(f"write limits {encode(content)}", SLOW)
        listener.expect(f"CHANGED limits {md5(content)}", SLOW)

    publish("版本=1")
    for version, end in [(2, interrupt), (3, kill)]:
        end(node)
        node.start(SLOW)
        assert stored_config(node) == f"版本={version - 1}"

        publish(f"版本={version}")
        pair.publisher.insist(f"update {version}", SLOW)
        pair.expect_list(pair.first(version), SLOW)


def restore(stage, node):
    """The commands make a backup, and a new data directory from it."""
    content = stored_config(node)
    backup, data = stage.path("backup"), node.directory / "data"
    # With a host name, this also tests the resolver of the system.
    run(node.binary, "backup", "create", backup, "--server", f"localhost:{node.port}")
    interrupt(node)

    shutil.rmtree(data)
    run(node.binary, "backup", "restore", backup, "--data", data, "--advertise", node.address)
    node.start(SLOW)
    assert stored_config(node) == content
    interrupt(node)


def stored_config(node):
    """Reads the config with a command, because an SDK could answer from its own copy."""
    return run(node.binary, "config", "get", "limits", "--server", node.address).strip()


def interrupt(node):
    """Stops the node with Ctrl-C, which Windows has too."""
    node.must_live()
    node.process.child.send_signal(signal.SIGINT)
    assert node.process.child.wait(SLOW) == 0
    node.kill()


def kill(node):
    node.must_live()
    node.kill()
