"""Three nodes with the roles of the chart, and the objects of Kubernetes. The tests play the kubelet."""

import contextlib
import http.client
import json
import signal
import threading
import time
from urllib.parse import urlencode

from control_plane import ROOT, output, until
from harness import HOST, Clock, Failure, Node

CORE = "/api/v1/namespaces/default"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
LABEL, SERVICE_NAME, MANAGED_BY = "roster/bridge", "kubernetes.io/service-name", "endpointslice.kubernetes.io/managed-by"
HTTP = {"name": "http", "port": 80, "targetPort": 8080}
# Longer than the bridge keeps an address that has vanished.
LINGER = 6


def stays(read, wanted, seconds=LINGER):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        until(read, wanted, 0)
        time.sleep(0.2)


@contextlib.contextmanager
def paused(process):
    process.child.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.child.send_signal(signal.SIGCONT)


class Watch:
    """Follows a service at one node, and notes each revision in which a needed IP cannot be called."""

    def __init__(self, node, service):
        self.needed, self.callable, self.missed, self.revisions = set(), set(), set(), 0
        connection = http.client.HTTPConnection(HOST, node.port)
        connection.request("GET", f"/roster/v1/watch?service={service}")
        self.thread = threading.Thread(target=self.follow, args=[connection.getresponse()], daemon=True)
        self.thread.start()

    def follow(self, lines):
        hosts, event = {}, None
        with contextlib.suppress(OSError, http.client.HTTPException):
            for line in lines:
                field, _, value = line.decode().strip().partition(": ")
                if field == "event":
                    event = value
                elif field == "data" and event == "revision":
                    now = {ip for (ip, _), host in hosts.items() if host["healthy"] and host["enabled"]}
                    self.missed |= self.needed - now
                    self.callable = now
                    self.revisions += 1
                elif field == "data":
                    change = json.loads(value)
                    if event != "service" or change["replace"]:
                        hosts = {}
                    hosts |= {(host["ip"], host["port"]): host for host in change.get("hosts", [])}
                    for host in change.get("removed", []):
                        hosts.pop((host["ip"], host["port"]), None)


class World:
    def __init__(self, plane, binary, cleanup):
        self.plane, self.call, self.binary, self.cleanup = plane, plane.call, binary, cleanup
        self.clock, self.watches, self.fleet = Clock(3600), {}, set()
        for name in ("registry", "shop", "private"):
            self.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
            until(lambda: bool(self.call("GET", f"/api/v1/namespaces/{name}/serviceaccounts/default")))
        self.call("POST", "/api/v1/nodes", {"metadata": {"name": "machine", "labels": {"topology.kubernetes.io/zone": "east"}}})
        self.install_chart()
        self.nodes = self.cluster(3, "registry")

    def install_chart(self, namespace="registry", bridged="default=public+prod,shop", write="true"):
        values = f"replicas=0,bridge.writeSlices={write},bridge.namespaces={{{bridged}}}"
        output("helm", "-n", namespace, "upgrade", "--install", "roster", ROOT / "deploy/helm/roster", "--set", values)

    def cluster(self, size, namespace):
        """Starts nodes with the account and the namespaces that the pods of an installed chart would have."""
        pod = self.call("GET", f"/apis/apps/v1/namespaces/{namespace}/statefulsets/roster")["spec"]["template"]["spec"]
        assert pod["automountServiceAccountToken"]
        token = output("kubectl", "-n", namespace, "create", "token", pod["serviceAccountName"]).strip()
        [scope] = [one for one in pod["containers"][0]["env"] if one["name"] == "ROSTER_KUBERNETES_NAMESPACES"]
        assert "value" in scope or scope["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.namespace"
        env = {scope["name"]: scope.get("value", namespace), "KUBECONFIG": self.plane.kubeconfig(namespace, token)}
        nodes = [Node(self.binary, self.plane.directory / f"{namespace}-{number}", self.clock) for number in range(size)]
        for node in nodes:
            node.env, node.settings = env, ["--peers", ",".join(one.address for one in nodes)]
            self.cleanup.callback(node.kill)
            node.launch()
        for node in nodes:
            node.wait_until_ready(60)
            until(lambda: self.status(node).get("state"), "following")
        return nodes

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
            if (text := (node or self.nodes[0]).get(f"{path}?{urlencode(query)}", method)) is not None:
                return text
            time.sleep(0.5)
        raise Failure(f"Roster refuses {method} {path} {query}")

    def status(self, node=None):
        return next(iter(json.loads(self.ask("/roster/v1/origins", node=node))), {})

    def reports(self, text):
        return any(text in line for line in self.status()["differences"])

    def bridging(self):
        until(lambda: self.status()["state"], "following")
        return {node.address: node for node in self.nodes}[self.status()["node"]]

    def metric(self, start):
        """The sum of all nodes."""
        lines = [line for node in self.nodes for line in self.ask("/metrics", node=node).splitlines() if line.startswith(start)]
        assert lines, start
        return sum(float(line.split()[-1]) for line in lines)

    def register(self, service, ip, port=8080, method="POST", **more):
        """The instance needs no heartbeats."""
        metadata = json.dumps({"preserved.heart.beat.timeout": "3600000", "preserved.ip.delete.timeout": "3600000"})
        self.ask("/nacos/v1/ns/instance", method, serviceName=service, ip=ip, port=port, metadata=metadata, **more)

    def hosts(self, service, **more):
        return json.loads(self.ask("/nacos/v1/ns/instance/list", serviceName=service, **more))["hosts"]

    def listed(self, service, **more):
        """What clients get, with `!` after unhealthy instances."""
        return sorted(f"{one['ip']}:{one['port']}{'' if one['healthy'] else '!'}" for one in self.hosts(service, **more))

    def lists(self, service, *wanted, **more):
        return sum(until(lambda: self.listed(service, node=node, **more), sorted(wanted)) for node in self.nodes)

    def service(self, name, namespace="default", annotations=None, label="true", **spec):
        metadata = {"name": name, "labels": {LABEL: label}, "annotations": annotations}
        spec = {"selector": {"app": name}, "ports": [HTTP], **spec}
        return self.call("POST", f"/api/v1/namespaces/{namespace}/services", {"metadata": metadata, "spec": spec})

    def edit(self, name, metadata=None, **spec):
        self.call("PATCH", f"{CORE}/services/{name}", {"metadata": metadata or {}, "spec": spec})

    def pod(self, app, *ips, ready=True, namespace="default", name=None, ports=()):
        """Returns its path."""
        pods, name = f"/api/v1/namespaces/{namespace}/pods", name or f"{app}-{ips[0]}"
        spec = {"nodeName": "machine", "containers": [{"name": "main", "image": "none", "ports": ports}]}
        self.call("POST", pods, {"metadata": {"name": name, "labels": {"app": app}}, "spec": spec})
        self.set_ready(f"{pods}/{name}", ready, phase="Running", podIP=ips[0], podIPs=[{"ip": ip} for ip in ips])
        return f"{pods}/{name}"

    def set_ready(self, pod, ready, **status):
        self.call("PATCH", f"{pod}/status", {"status": {"conditions": [{"type": "Ready", "status": str(ready)}], **status}})

    def terminate(self, pod):
        self.call("DELETE", pod)

    def remove(self, pod):
        self.call("DELETE", f"{pod}?gracePeriodSeconds=0")

    def slice(self, service, manager, ip, **endpoint):
        """Writes a slice by hand."""
        metadata = {"name": f"{service}-{ip}", "labels": {LABEL: "true", SERVICE_NAME: service, MANAGED_BY: manager}}
        content = {"ports": [{"name": "http", "port": 8080}], "endpoints": [{"addresses": [ip], **endpoint}]}
        return self.call("POST", SLICES, {"metadata": metadata, "addressType": "IPv4", **content})

    def slices(self, service, manager="roster-"):
        found = self.call("GET", f"{SLICES}?labelSelector={SERVICE_NAME}={service}")["items"]
        return [one for one in found if one["metadata"]["labels"].get(MANAGED_BY, "").startswith(manager)]

    def exported(self, service):
        ends = [(end, port) for one in self.slices(service) for end in one["endpoints"] or [] for port in one["ports"]]
        return sorted(f"{ip}:{port['port']}" for end, port in ends for ip in end["addresses"])

    def exports(self, service, *wanted):
        return until(lambda: self.exported(service), sorted(wanted))

    def need(self, ips):
        """These pods of the service `fleet` must become callable at all nodes, and stay so."""
        self.fleet = ips
        for node in self.nodes:
            watch = self.watches[node] = self.watches.get(node) or Watch(node, "fleet")
            until(lambda: ips - watch.callable, set())
            watch.needed = ips
            missed, watch.missed = watch.missed, set()
            assert not missed, f"{len(missed)} ready pods were missing at {node.address}"
            assert watch.thread.is_alive()
