"""Nodes with the chart's roles, and the objects of Kubernetes. The tests play the kubelet."""

import contextlib
import http.client
import json
import signal
import time
from functools import partial
from urllib.parse import urlencode

from harness import HOST
from harness.commands import run
from harness.waiting import in_background
from kubernetes.control_plane import CHART, RequestError, eventually

CORE = "/api/v1/namespaces/default"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
LABEL = "roster/bridge"
SERVICE_NAME = "kubernetes.io/service-name"
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
HTTP = {"name": "http", "port": 80, "targetPort": 8080}
# Longer than the bridge keeps an address that has vanished.
LINGER = 6


def consistently(read, wanted, seconds=LINGER):
    """Checks that `read` keeps returning the value."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        eventually(read, wanted, 0)
        time.sleep(0.2)


@contextlib.contextmanager
def paused(process):
    process.child.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.child.send_signal(signal.SIGCONT)


class Watch:
    """Follows a service at one node, and notes each needed IP that a revision lacks."""

    def __init__(self, node, service):
        self.hosts = {}
        self.needed = set()
        self.available = set()
        self.missed = set()
        self.revisions = 0

        connection = http.client.HTTPConnection(HOST, node.port)
        connection.request("GET", f"/roster/v1/watch?service={service}")
        self.thread = in_background(self._follow, connection.getresponse())

    def wait_for(self, ips):
        """Waits until at least these IPs can be called."""
        eventually(lambda: ips - self.available, set())

    def wait_for_exactly(self, ips):
        eventually(lambda: ips ^ self.available, set())

    def _follow(self, lines):
        event = None
        with contextlib.suppress(OSError, http.client.HTTPException):
            for line in lines:
                field, _, value = line.decode().strip().partition(": ")
                if field == "event":
                    event = value
                elif field == "data" and event == "revision":
                    self._finish_revision()
                elif field == "data":
                    self._apply(event, json.loads(value))

    def _apply(self, event, change):
        if event != "service" or change["replace"]:
            self.hosts.clear()
        for host in change.get("instances", []):
            self.hosts[host["ip"], host["port"]] = host
        for host in change.get("removed", []):
            self.hosts.pop((host["ip"], host["port"]), None)

    def _finish_revision(self):
        ips = {host["ip"] for host in self.hosts.values() if host["healthy"] and host["enabled"]}
        self.missed |= self.needed - ips
        self.available = ips
        self.revisions += 1


class World:
    """A control plane, and three nodes that bridge its namespaces `default` and `shop`."""

    def __init__(self, plane, stage):
        self.plane = plane
        self.call = plane.call
        self.stage = stage
        self.fleet = set()  # the IPs of the service `fleet` that must be available
        self.watches = {}  # of that service, by node

        for name in ("registry", "shop", "private"):
            plane.create_namespace(name)
        machine = {"name": "machine", "labels": {"topology.kubernetes.io/zone": "east"}}
        self.call("POST", "/api/v1/nodes", {"metadata": machine})

        self.install_chart()
        self.nodes = self.start_cluster(3, "registry")

    def install_chart(self, namespace="registry", bridged="default=public+prod,shop", write="true"):
        values = f"replicas=0,bridge.writeSlices={write},bridge.namespaces={{{bridged}}}"
        run("helm", "-n", namespace, "upgrade", "--install", "roster", CHART, "--set", values)

    def start_cluster(self, size, namespace):
        """Starts nodes in place of the pods of the chart that is installed in a namespace."""
        env = self._pod_environment(namespace)
        nodes = [self.stage.node() for _ in range(size)]
        peers = ",".join(node.address for node in nodes)
        for node in nodes:
            node.env = env
            node.settings = ["--peers", peers]
            node.launch()

        for node in nodes:
            node.wait_until_ready(60)
            self.wait_for_state("following", node)
        return nodes

    def _pod_environment(self, namespace):
        """The variables that give a node the account and the bridged namespaces of a pod."""
        statefulset = self.call("GET", f"/apis/apps/v1/namespaces/{namespace}/statefulsets/roster")
        pod = statefulset["spec"]["template"]["spec"]
        assert pod["automountServiceAccountToken"]
        token = run("kubectl", "-n", namespace, "create", "token", pod["serviceAccountName"])

        name = "ROSTER_KUBERNETES_NAMESPACES"
        [scope] = [variable for variable in pod["containers"][0]["env"] if variable["name"] == name]
        if "value" not in scope:
            assert scope["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.namespace"

        return {
            name: scope.get("value", namespace),
            "KUBECONFIG": self.plane.kubeconfig(namespace, token.strip()),
        }

    def kill(self, node):
        if watch := self.watches.pop(node, None):
            assert not watch.missed, watch.missed
        self.nodes.remove(node)
        node.kill()

    def revive(self, *nodes):
        for node in nodes:
            node.launch()
        for node in nodes:
            node.wait_until_ready(60)
            self.nodes.append(node)

    def ask(self, path, method="GET", node=None, **query):
        for _ in range(10):
            text = (node or self.nodes[0]).get(f"{path}?{urlencode(query)}", method)
            if text is not None:
                return text
            time.sleep(0.5)
        raise RequestError(f"Roster rejects {method} {path} {query}")

    def status(self, node=None):
        origins = json.loads(self.ask("/roster/v1/origins", node=node))["origins"]
        return next(iter(origins), {})

    def wait_for_state(self, state, node=None):
        eventually(lambda: self.status(node).get("state"), state)

    def reports(self, text):
        return any(text in line for line in self.status()["differences"])

    def bridging_node(self):
        self.wait_for_state("following")
        return {node.address: node for node in self.nodes}[self.status()["node"]]

    def metric(self, start):
        """The sum of all nodes."""
        lines = [
            line
            for node in self.nodes
            for line in self.ask("/metrics", node=node).splitlines()
            if line.startswith(start)
        ]
        assert lines, start
        return sum(float(line.split()[-1]) for line in lines)

    def register(self, service, ip, port=8080, method="POST", **more):
        """The instance needs no heartbeats."""
        metadata = json.dumps(
            {"preserved.heart.beat.timeout": "3600000", "preserved.ip.delete.timeout": "3600000"}
        )
        self.ask(
            "/nacos/v1/ns/instance",
            method,
            serviceName=service,
            ip=ip,
            port=port,
            metadata=metadata,
            **more,
        )

    def hosts(self, service, **more):
        return json.loads(self.ask("/nacos/v1/ns/instance/list", serviceName=service, **more))[
            "hosts"
        ]

    def listed(self, service, **more):
        """What clients get, with `!` after unhealthy instances."""
        return sorted(
            f"{host['ip']}:{host['port']}{'' if host['healthy'] else '!'}"
            for host in self.hosts(service, **more)
        )

    def wait_for_list(self, service, *wanted, **more):
        """Waits until each node lists exactly these instances. Returns the seconds."""
        return sum(
            eventually(partial(self.listed, service, node=node, **more), sorted(wanted))
            for node in self.nodes
        )

    def create_service(self, name, namespace="default", annotations=None, label="true", **spec):
        metadata = {"name": name, "labels": {LABEL: label}, "annotations": annotations}
        spec = {"selector": {"app": name}, "ports": [HTTP], **spec}
        return self.call(
            "POST", f"/api/v1/namespaces/{namespace}/services", {"metadata": metadata, "spec": spec}
        )

    def edit_service(self, name, metadata=None, **spec):
        self.call("PATCH", f"{CORE}/services/{name}", {"metadata": metadata or {}, "spec": spec})

    def create_pod(self, app, *ips, ready=True, namespace="default", name=None, ports=()):
        """Returns its path."""
        pods = f"/api/v1/namespaces/{namespace}/pods"
        name = name or f"{app}-{ips[0]}"
        spec = {
            "nodeName": "machine",
            "containers": [{"name": "main", "image": "none", "ports": ports}],
        }
        self.call("POST", pods, {"metadata": {"name": name, "labels": {"app": app}}, "spec": spec})

        self.set_ready(
            f"{pods}/{name}",
            ready,
            phase="Running",
            podIP=ips[0],
            podIPs=[{"ip": ip} for ip in ips],
        )
        return f"{pods}/{name}"

    def set_ready(self, pod, ready, **status):
        self.call(
            "PATCH",
            f"{pod}/status",
            {"status": {"conditions": [{"type": "Ready", "status": str(ready)}], **status}},
        )

    def terminate(self, pod):
        self.call("DELETE", pod)

    def remove(self, pod):
        self.call("DELETE", f"{pod}?gracePeriodSeconds=0")

    def create_slice(self, service, manager, ip, **endpoint):
        """Writes a slice by hand."""
        metadata = {
            "name": f"{service}-{ip}",
            "labels": {LABEL: "true", SERVICE_NAME: service, MANAGED_BY: manager},
        }
        content = {
            "ports": [{"name": "http", "port": 8080}],
            "endpoints": [{"addresses": [ip], **endpoint}],
        }
        return self.call("POST", SLICES, {"metadata": metadata, "addressType": "IPv4", **content})

    def slices(self, service, manager="roster-"):
        """The slices of a service whose manager's name begins like this."""
        items = self.call("GET", f"{SLICES}?labelSelector={SERVICE_NAME}={service}")["items"]
        return [
            item
            for item in items
            if item["metadata"]["labels"].get(MANAGED_BY, "").startswith(manager)
        ]

    def exported(self, service):
        """The addresses in the slices that any Roster has written for a service."""
        addresses = []
        for item in self.slices(service):
            for endpoint in item["endpoints"] or []:
                for ip in endpoint["addresses"]:
                    addresses += [f"{ip}:{port['port']}" for port in item["ports"]]
        return sorted(addresses)

    def wait_for_export(self, service, *wanted):
        return eventually(lambda: self.exported(service), sorted(wanted))

    def need(self, ips):
        """These pods of the service `fleet` must become available at all nodes, and stay so."""
        self.fleet = ips
        for node in self.nodes:
            if node not in self.watches:
                self.watches[node] = Watch(node, "fleet")
            watch = self.watches[node]
            watch.wait_for(ips)
            watch.needed = ips

            missed, watch.missed = watch.missed, set()
            assert not missed, f"{len(missed)} ready pods were missing at {node.address}"
            assert watch.thread.is_alive()
