"""Runs the StatefulSet of deploy/kubernetes.yaml on simulated machines, as Kubernetes would.

A pod is a machine with a read-only root and a claim as its only disk. It has the command, user and
environment of the manifest. Names are resolved with a shared hosts file. A pod is added to it when
it starts, each time with a new address.
"""

import itertools
import time

import yaml

from deploy.hosts import ADMIN, DEPLOY, NEEDS_MACHINES, PATH
from harness.commands import CommandError
from harness.waiting import wait_until

pytestmark = NEEDS_MACHINES

SUBNET = "198.51.100."
CLIENT = SUBNET + "250"
SECRET = {"peer-secret": "the secret of all pods", "admin-password": ADMIN["ROSTER_ADMIN_PASSWORD"]}


class Pod:
    """One run of a pod. Its claim is kept afterwards."""

    def __init__(self, cluster, number):
        self.cluster, self.name = cluster, f"roster-{number}"
        self.address = SUBNET + str(next(cluster.addresses))
        self.host = cluster.network.host(self.name, self.address)
        claim = cluster.network.dir / f"claim-{self.name}"
        claim.mkdir(exist_ok=True)
        user = cluster.spec["securityContext"]["runAsUser"]
        settings = cluster.settings.replace("'", "'\\''")
        self.host.sh(
            f"""
            mkdir -p /var/lib/roster /etc/roster
            mount --bind {claim} /var/lib/roster
            chown {user}:{cluster.spec["securityContext"]["fsGroup"]} /var/lib/roster
            printf %s '{settings}' > /etc/roster/roster.toml
            cp -r {cluster.certificates} /etc/roster-certificates
            chgrp -R {cluster.spec["securityContext"]["fsGroup"]} /etc/roster-certificates
            chmod 0440 /etc/roster-certificates/*
            chmod 0755 /etc/roster-certificates
            install -m 0755 roster /usr/local/bin/roster
            mount --bind {cluster.hosts} /etc/hosts
            """
        )
        if cluster.container["securityContext"]["readOnlyRootFilesystem"]:
            self.host.sh(
                "cd /; umount -l /srv;"
                " for at in / /etc /usr/local /var/lib; do mount -o remount,bind,ro $at; done"
            )
        cluster.name(self)
        self.process = self.host.start(*self.command(), env=self.environment())

    def command(self):
        security = self.cluster.spec["securityContext"]
        ids = [
            f"--reuid={security['runAsUser']}",
            f"--regid={security['runAsGroup']}",
            "--clear-groups",
        ]
        caps = ["--no-new-privs", "--inh-caps=-all", "--bounding-set=-all"]
        container = self.cluster.container
        start = ["sh", "-c", 'echo $$ > /run/pid && exec "$@"', "start"]
        return [*start, "setpriv", *ids, *caps, *container["command"], *container["args"]]

    def environment(self):
        env = {"PATH": PATH}
        for variable in self.cluster.container["env"]:
            # There is no API server here, and the binary need not have the bridge.
            if variable["name"] == "ROSTER_KUBERNETES_NAMESPACES":
                continue
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                assert source["fieldRef"]["fieldPath"] == "metadata.name", source
                env[variable["name"]] = self.name
            elif "secretKeyRef" in source:
                secret = source["secretKeyRef"]
                if secret["key"] in SECRET or not secret.get("optional"):
                    env[variable["name"]] = SECRET[secret["key"]]
            else:
                env[variable["name"]] = variable["value"]
        if self.cluster.spec.get("enableServiceLinks", True):
            env |= {"ROSTER_SERVICE_HOST": SUBNET + "1", "ROSTER_PORT": f"tcp://{SUBNET}1:8848"}
        return env

    def answers(self, probe):
        """Whether a probe of the manifest succeeds."""
        get = self.cluster.container[probe]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.cluster.container["ports"]}
        url = f"http://{self.address}:{ports[get['port']]}{get['path']}"
        seconds = self.cluster.container[probe]["timeoutSeconds"]
        try:
            self.cluster.client.sh(f"curl --fail --silent --max-time {seconds} {url}")
        except CommandError:
            return False
        return True

    def await_ready(self):
        started = self.cluster.container["startupProbe"]
        timeout = started["periodSeconds"] * started["failureThreshold"]
        wait_until(lambda: self.answers("startupProbe"), timeout, f"the startup of {self.name}")
        wait_until(lambda: self.answers("readinessProbe"), 40, f"the readiness of {self.name}")

    def end(self):
        """Stops the pod like Kubernetes: the hook and then the signal, within the grace period."""
        began, grace = time.monotonic(), self.cluster.spec["terminationGracePeriodSeconds"]
        hook = self.cluster.container["lifecycle"]["preStop"]["exec"]["command"]
        self.host.sh(" ".join(hook), seconds=grace, shell="sh")
        self.host.sh("kill -TERM $(cat /run/pid)")
        code = self.process.wait(grace - (time.monotonic() - began))
        assert code == 0, f"{self.name}:\n{self.host.log()}"
        self.host.lose()


class StatefulSet:
    """The pods by number, and the hosts file."""

    def __init__(self, network):
        self.network = network
        objects = {
            one["kind"]: one for one in yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
        }
        manifest = objects["StatefulSet"]
        self.replicas, self.spec = (
            manifest["spec"]["replicas"],
            manifest["spec"]["template"]["spec"],
        )
        self.container = self.spec["containers"][0]
        self.service = manifest["spec"]["serviceName"]
        self.settings = objects["ConfigMap"]["data"]["roster.toml"]
        self.addresses, self.names = itertools.count(11), {}
        self.hosts = network.dir / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.client = network.host("client", CLIENT)
        self.client.sh(
            f"install -m 0755 roster /usr/local/bin/roster; mount --bind {self.hosts} /etc/hosts"
        )
        # One certificate for all pods, as in docs/guides/kubernetes.md.
        self.certificates = network.dir / "certificates"
        self.client.sh(
            f"roster cert --dir {self.certificates} 'roster.registry,*.{self.service}';"
            f" rm {self.certificates}/ca.key"
        )
        self.pods = {}

    def name(self, pod):
        self.names[pod.name] = pod.address
        lines = [f"{address} {name}.{self.service}\n" for name, address in self.names.items()]
        # Write into the existing file, because the pods have mounted it.
        self.hosts.write_text("127.0.0.1 localhost\n" + "".join(lines))

    def start(self, number):
        self.pods[number] = Pod(self, number)

    def at(self, number):
        return f"roster-{number}.{self.service}:8848"

    def await_members(self, voters):
        """Waits until all running nodes see each other as healthy, and this many members vote."""
        for number in self.pods:
            status = f"roster cluster status --server {self.at(number)}"
            script = f"""
                until test "$({status} | grep -c ' healthy ')" = {len(self.pods)} &&
                      test "$({status} | grep -cE '8848 .* yes ')" = {voters}
                do sleep 0.2; done"""
            self.client.sh(script, seconds=60)

    def write(self, name):
        self.client.sh(
            f"roster instance register {name} 127.0.0.9:5432 --persistent --server {self.at(0)}"
        )

    def read(self, *names):
        for number, name in itertools.product(self.pods, names):
            command = f"roster instance list {name} --server {self.at(number)}"
            script = f"until {command} | grep 127.0.0.9; do sleep 0.2; done"
            self.client.sh(script, seconds=30)


def test_pods_bootstrap_update_fail_and_scale(network):
    # Three pods bootstrap a cluster, although their names appear one by one.
    pods = StatefulSet(network)
    for number in range(pods.replicas):
        pods.start(number)
        # The names of later pods do not exist yet.
        time.sleep(1)
    for pod in pods.pods.values():
        pod.await_ready()
        assert pod.answers("livenessProbe")
    pods.await_members(3)
    pods.write("first")
    pods.read("first")

    # An update replaces pod after pod. Each gets another address.
    for number in reversed(range(pods.replicas)):
        pods.pods.pop(number).end()
        pods.start(number)
        pods.pods[number].await_ready()
        pods.await_members(3)
    pods.read("first")

    # With two pods of three gone, the third stays live and ready.
    for number in (1, 2):
        pods.pods.pop(number).host.lose()
    survivor = pods.pods[0]
    time.sleep(5)
    assert survivor.answers("livenessProbe")
    assert survivor.answers("readinessProbe")

    # They return. Then a pod loses its claim, and comes back as another member.
    for number in (1, 2):
        pods.start(number)
    pods.await_members(3)
    pods.pods.pop(1).host.lose()
    claim = network.dir / "claim-roster-1"
    claim.rename(network.dir / "removed")
    pods.start(1)
    pods.await_members(3)
    pods.read("first")

    # A fourth pod joins by itself, leaves and ends.
    pods.start(3)
    pods.pods[3].await_ready()
    pods.await_members(4)
    pods.write("second")
    pods.read("first", "second")
    pods.client.sh(f"roster cluster leave --server {pods.at(3)}")
    assert pods.pods.pop(3).process.wait(20) == 0
    pods.await_members(3)
