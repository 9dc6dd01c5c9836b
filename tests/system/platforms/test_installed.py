"""An installed binary runs three nodes outside the checkout. It needs the default ports."""

import shutil
from functools import partial

from harness.commands import CommandError, run
from harness.process import ClientProcess
from harness.waiting import wait_for_value


def test_three_nodes(stage, roster, tmp_path):
    installed = shutil.copy(roster, tmp_path)
    script = f"cd '{tmp_path}' && exec '{installed}' dev"
    stage.own(ClientProcess("roster dev", ["sh", "-c", script], stage.path("terminal")))
    eventually = partial(wait_for_value, seconds=120, pause=0.5, retry_on=CommandError)

    def command(port, *words):
        return run(installed, *words, "--server", f"127.0.0.1:{port}", cwd=tmp_path)

    eventually(lambda: command(8848, "status").startswith("healthy"), True)
    (tmp_path / "shop.yaml").write_text("port: 80\n")
    command(8848, "config", "set", "shop.yaml", "shop.yaml")

    for port in (8858, 8868):
        eventually(
            lambda port=port: command(port, "config", "get", "shop.yaml").strip(), "port: 80"
        )
