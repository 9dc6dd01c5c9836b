"""Runs the Compose file on simulated machines, with the settings of the Dockerfile."""

import re

import yaml

from deploy.hosts import ADMIN, DEPLOY, NEEDS_MACHINES, PATH

pytestmark = NEEDS_MACHINES


def image():
    """Reads environment, user, entry point and health check from the Dockerfile."""
    text = (DEPLOY / "Dockerfile").read_text().replace("\\\n", " ")

    def words(key):
        return re.findall(rf"^{key}.*?(\[.*\])", text, re.M)[-1]

    env = dict(pair.split("=", 1) for pair in re.search(r"^ENV (.*)$", text, re.M)[1].split())
    return {
        "env": env,
        "user": re.search(r"^USER (\d+):\d+$", text, re.M)[1],
        "entrypoint": yaml.safe_load(words("ENTRYPOINT")),
        "health": yaml.safe_load(words("HEALTHCHECK")),
    }


def test_services_become_healthy_and_form_a_cluster(network):
    built = image()
    services = yaml.safe_load((DEPLOY / "compose/compose.yaml").read_text())["services"]
    machines = network.named_hosts(services)
    for machine in machines:
        service = services[machine.name]
        machine.sh(
            f"""
            install -m 0755 roster /usr/local/bin/roster
            install -d -o {built["user"]} -g {built["user"]} -m 0700 /var/lib/roster
            """
        )
        given = {key: value for key, value in service["environment"].items() if value is not None}
        drop = [
            f"--reuid={built['user']}",
            f"--regid={built['user']}",
            "--clear-groups",
            "--bounding-set=-all",
        ]
        command = [*built["entrypoint"], *service["command"]]
        machine.start("setpriv", *drop, *command, env={"PATH": PATH} | built["env"] | given | ADMIN)

    health = " ".join(built["health"])
    for machine in machines:
        machine.sh(f"until {health}; do sleep 0.2; done")

    first, last = machines[0], machines[-1]
    first.sh("until roster cluster status | grep -q 'leader roster'; do sleep 0.2; done")
    first.sh("roster instance register ledger 127.0.0.9:5432 --persistent")
    last.sh("until roster instance list ledger | grep 127.0.0.9; do sleep 0.2; done")
