"""Runs all commands of the deployment guides in their order, on simulated machines."""

import pathlib
import re
import subprocess
import sys
import time

import cache
import page
from hosts import Failed, Network

TOOLS = cache.HERE
SUBNET = "192.0.2."
NUMBERS = {"n1": 11, "n2": 12, "n3": 13, "n4": 14, "client": 100, "proxy": 10}
# The commands of deploy.md that set up a machine. They run when a step replaces a machine.
SET_UP = """
install -m 0755 roster /usr/local/bin/roster
install -D -m 0644 deploy/systemd/roster.sysusers.conf /etc/sysusers.d/roster.conf
systemd-sysusers
install -D -m 0644 deploy/systemd/roster.toml /etc/roster/roster.toml
sed -i 's/^advertise = .*/advertise = "ADDRESS:8848"/' /etc/roster/roster.toml
(umask 077 && echo 'ROSTER_PEER_SECRET=change-me' > /etc/roster/secret.env)
install -D -m 0644 deploy/systemd/roster.service /etc/systemd/system/roster.service
"""
# What `roster cluster status` shows for a healthy cluster: a leader, two other nodes that are up, and three voters.
HEALTHY = [r"^persistent instances: .* leader 192", r"(?s) up .* up ", r"(^ \d+ +192\S+ .* yes.*\n){3}"]


def repeat_until(host, script, patterns, seconds=120):
    """Repeats a script until it succeeds and its output matches all patterns. Returns that output."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            printed = host.sh(script)
            if all(re.search(pattern, printed, re.M) for pattern in patterns):
                return printed
        except Failed as failure:
            printed = str(failure)
        if time.monotonic() > deadline:
            raise Failed(f"{host.name} did not show {patterns} within {seconds} s but\n{printed}")
        time.sleep(0.5)


def run_block(host, block):
    """Runs a block on one machine, and waits as the guide tells its reader to. Returns the output of the block."""
    printed = repeat_until(host, block.text, block.eventually) if block.eventually else host.sh(block.text)
    if block.waits:
        node = f"{SUBNET}{NUMBERS['n1']}" if host.name == "client" else host.address
        repeat_until(host, f"roster cluster status --server {node}:8848", HEALTHY)
    return printed


class Walk:
    """The state of the run."""

    def __init__(self, network, report):
        self.network, self.report = network, report
        self.hosts, self.watch = {}, None
        self.machine("client").sh("install -m 0755 roster /usr/local/bin/roster")
        for name in ("n1", "n2", "n3"):
            self.machine(name)

    def machine(self, name):
        host = self.network.host(name, SUBNET + str(NUMBERS[name]))
        host.sh(f"install -m 0755 '{TOOLS}/systemctl' /usr/local/bin/systemctl")
        self.hosts[name] = host
        return host

    def block(self, block):
        if block.in_background:
            for name in block.hosts:
                self.hosts[name].start("bash", "-euc", "cd /srv/roster\n" + block.text)
            return
        try:
            printed = "".join(run_block(self.hosts[name], block) for name in block.hosts)
        except Failed as failure:
            logs = "".join(f"  {name}:\n{host.log()}" for name, host in self.hosts.items() if name not in block.hosts)
            raise Failed(f"{block.place}: {failure}\n{logs}") from None
        missing = [words for words in block.shows if words not in printed]
        if missing:
            raise Failed(f"{block.place} did not show {missing} but\n{printed}")
        self.report("passed", f"{block.place} on {' '.join(block.hosts)}")

    def step(self, words):
        match words:
            case ["lose", name]:
                self.hosts.pop(name).lose()
                # This is a new machine, and the page sets it up again.
                if name != "n4":
                    self.machine(name)
            case ["machine", name]:
                self.machine(name)
            case ["set", "up", *names]:
                for name in names:
                    self.hosts.pop(name).lose()
                    self.machine(name)
                    self.hosts[name].sh(SET_UP.replace("ADDRESS", self.hosts[name].address))
            case ["copy", "certificates", "to", *names]:
                self.copy_certificates(names)
            case ["copy", file, "to", name]:
                copy = self.network.dir / file
                client, to = self.hosts["client"], self.hosts[name]
                client.sh(f"cp {file} {copy}")
                to.sh(f"cp {copy} {file}")
            case ["see", name, "stop"]:
                repeat_until(self.hosts[name], "systemctl is-active roster || true", ["^inactive"])
            case ["watch", "lists"]:
                self.begin_watch()
            case ["end", "of", "watch"]:
                self.end_watch()
            case ["proxies"]:
                self.proxies()
            case _:
                raise Failed(f"the page wants `{' '.join(words)}`, which nobody knows")

    def copy_certificates(self, names):
        """Gives each machine its own files. This also installs the program, which tls.md takes for granted."""
        copies = self.network.dir / "certificates"
        self.hosts["client"].sh(f"cp -r roster-certs {copies}")
        for host in map(self.hosts.get, names):
            own = " ".join(str(copies / file) for file in ("ca.pem", f"{host.address}.pem", f"{host.address}.key"))
            host.sh(f"install -m 0755 roster /usr/local/bin/roster; mkdir certs; cp {own} certs")

    def begin_watch(self):
        addresses = [f"{self.hosts[name].address}:8848" for name in ("n1", "n2", "n3")]
        stop = self.network.dir / "stop"
        self.watch = self.hosts["client"].start(sys.executable, TOOLS / "watch.py", stop, *addresses, log="watch")

    def end_watch(self):
        (self.network.dir / "stop").touch()
        code = self.watch.wait(30)
        said = (self.hosts["client"].dir / "watch").read_text().strip()
        if code:
            raise Failed(f"an instance was missing during the upgrade: {said}")
        self.report("passed", f"upgrade: {said}")

    def proxies(self):
        host = self.machine("proxy")
        commands = {
            "nginx": (cache.apt_program("nginx"), ["-g", "daemon off;", "-c", "/srv/roster/deploy/proxy/nginx.conf"]),
            "haproxy": (cache.apt_program("haproxy"), ["-db", "-f", "/srv/roster/deploy/proxy/haproxy.cfg"]),
            "envoy": (cache.VENV / "bin/envoy", ["-c", "/srv/roster/deploy/proxy/envoy.yaml", "--log-level", "warning"]),
        }
        for name, (program, arguments) in commands.items():
            if not program or not pathlib.Path(program).exists():
                self.report("skipped", f"{name} is not installed")
                continue
            running = host.start("sh", "-c", 'echo $$ > /run/proxy && exec "$@"', name, program, *arguments)
            try:
                self.through_proxy(name)
            finally:
                host.sh("kill $(cat /run/proxy) || true")
                running.wait(20)

    def through_proxy(self, name):
        """Checks HTTP, probes and gRPC clients with pushes through each proxy."""
        proxy = f"{SUBNET}{NUMBERS['proxy']}:8848"
        self.hosts["client"].sh(
            f"""
            roster health --ready --wait 20s --server {proxy}
            # The proxies notice one after the other that the nodes are ready.
            sleep 3
            roster instance list ledger --server {proxy} | grep 127.0.0.9
            roster bench push --server {proxy} --subscribers 20 --rounds 5
            test "$(curl -s -o /dev/null -w '%{{http_code}}' http://{proxy}/roster/v1/cluster/backup)" = 403
            test "$(curl -s -o /dev/null -w '%{{http_code}}' http://{proxy}/nacos/v2/core/ops/raft)" = 403
            """
        )
        self.report("passed", f"through {name}: probes, HTTP, gRPC clients with pushes")


def run(roster, report):
    """Runs all blocks and steps."""
    steps = [step for guide in page.GUIDES for step in page.steps(guide)]
    with Network(roster) as network:
        walk = Walk(network, report)
        for step in steps:
            if isinstance(step, page.Step):
                walk.step(step.words)
            elif step.syntax_only:
                if subprocess.run(["bash", "-n"], input=step.text, text=True).returncode:
                    raise Failed(f"{step.place} is no shell")
                report("skipped", f"{step.place} cannot run here; its syntax is right")
            else:
                walk.block(step)
