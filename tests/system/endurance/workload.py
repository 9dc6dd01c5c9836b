"""Tenants and their applications come and go. Few exist at a time, and no application returns."""

import base64
import http.client
import ipaddress
import itertools
import json
import logging
import os
import threading
import time
from collections import Counter
from contextlib import ExitStack, closing

from endurance.clients import GrpcClient, HttpClient, RequestError
from harness import HOST
from harness.guarded import ADMIN, PASSWORD
from harness.waiting import in_background

# The durations of the workload and of its samples are in workload time, which runs so much faster
# than real time. The timers of the nodes do not.
SPEED = 3
TENANTS = 20  # at a time. They take turns to start one application per second
APPLICATIONS = 20  # of a tenant, one after the other
LIFETIME = 6  # seconds for which an application runs
CONFIGS = 4  # of an application
GRPC_SERVICES = 3  # of an application
GROUP = "DEFAULT_GROUP"
NATIVE = "/roster/v1"
CLOSED_PORT = 9
ADMIN_HEADERS = {
    "Authorization": "Basic " + base64.b64encode(f"{ADMIN}:{PASSWORD}".encode()).decode()
}
# This service never ends, but its instances and subscribers change.
SHARED = {"namespace": "public", "groupName": GROUP, "serviceName": "shared"}
# The longest messages fill the audit log and the history of configs soonest.
MESSAGE = "改" * 1024
# So many cheap changes for each tenant fill the room for administrative audit records in time.
BACKUP_CONFIRMATIONS = 36
# So many different rejections of an application that makes mistakes fill their table in time.
REJECTIONS = 3
FAILURES = (RequestError, OSError, http.client.HTTPException)

log = logging.getLogger(__name__)


class Workload:
    def __init__(self, nodes):
        self.nodes = nodes
        self.stopping = threading.Event()
        self._numbers = itertools.count()
        self.tenant_numbers = itertools.count()
        self._counts = Counter()
        self._counting = threading.Lock()
        self._gateways = {}
        self._connecting = threading.Lock()
        start = time.monotonic()
        self._threads = [in_background(self._run, start + turn / SPEED) for turn in range(TENANTS)]

    def stop(self):
        """Returns when all tenants have removed what they created."""
        self.stopping.set()
        for thread in self._threads:
            thread.join()
        for gateway in self._gateways.values():
            gateway.close()

    def count(self, what):
        with self._counting:
            self._counts[what] += 1

    def counts(self):
        """How often each kind of work has succeeded, and the number of `failures`."""
        with self._counting:
            return dict(self._counts)

    def gateway(self, node):
        """A client that stays connected, so that a leak within a connection shows too."""
        with self._connecting:
            if node not in self._gateways or not self._gateways[node].is_open:
                login = {"username": ADMIN, "password": PASSWORD}
                self._gateways[node] = GrpcClient(node, HOST, "gateway", login, self.count)
                watch_pattern(self._gateways[node], "public>>*>>*")
                self.count("gateways")
            return self._gateways[node]

    def _run(self, due):
        """Runs one tenant after the other. After a stall, it catches up with its schedule."""
        tenant = None
        while not self.stopping.wait(due - time.monotonic()):
            due += TENANTS / SPEED
            number = next(self._numbers)
            try:
                if tenant and tenant.is_used_up():
                    ended, tenant = tenant, None
                    ended.close()
                tenant = tenant or Tenant(self, number)
                with Application(self, tenant, number) as application:
                    application.run()
                self.count("applications")
            except FAILURES as error:
                log.warning("application %d: %r", number, error)
                self.count("failures")
        if tenant:
            tenant.close()


class Tenant:
    """A namespace, a user and a role, all with one name."""

    def __init__(self, workload, number):
        name_number = next(workload.tenant_numbers)
        self.name = name = f"tenant-with-a-long-name-{name_number:07}"
        self.node = workload.nodes[number % len(workload.nodes)]
        # The first tenants end early, so that their successors do not all start together.
        self.remaining = APPLICATIONS if number >= TENANTS else 1 + number % APPLICATIONS

        with ExitStack() as undo:
            admin = undo.enter_context(closing(HttpClient(self.node, HOST, ADMIN_HEADERS)))
            # Clients may also use a namespace that nobody has created.
            if number % 2:
                admin.call("POST", f"{NATIVE}/namespaces", id=name, name=name)
                undo.callback(
                    admin.call, "DELETE", "/nacos/v1/console/namespaces", namespaceId=name
                )

            admin.call("POST", f"{NATIVE}/access/users", user=name, password=name)
            undo.callback(admin.call, "DELETE", f"{NATIVE}/access/users", user=name)
            admin.call("POST", f"{NATIVE}/access/role-bindings", role=name, user=name)
            for namespace in (f"{name}*", "public"):
                permission = {"role": name, "resource": f"{namespace}:*:*", "action": "rw"}
                admin.call("POST", f"{NATIVE}/access/permissions", **permission)
                undo.callback(admin.call, "DELETE", f"{NATIVE}/access/permissions", **permission)
            for _ in range(BACKUP_CONFIRMATIONS):
                admin.call("POST", f"{NATIVE}/cluster/backup/confirm")
            admin.close()
            self.close = undo.pop_all().close
        workload.count("tenants")

    def is_used_up(self):
        self.remaining -= 1
        return self.remaining == 0


class Application(ExitStack):
    """Has its own name, address, token, connections, services and configs."""

    def __init__(self, workload, tenant, number):
        super().__init__()
        self.workload = workload
        self.count = workload.count
        self.tenant = tenant
        self.namespace = tenant.name
        self.number = number
        # A node keeps short names inline. Long ones need memory of their own, so a leak is larger.
        self.name = f"application-with-a-long-name-{number:07}"
        self.ip = str(ipaddress.ip_address("127.1.0.1") + number)
        self.node = workload.nodes[number % len(workload.nodes)]
        self.other_node = workload.nodes[(number + 1) % len(workload.nodes)]

    def run(self):
        self.log_in()
        self.http = self.connect_http(self.node)
        self.provider = self.connect_grpc(self.node)
        self.consumer = self.connect_grpc(self.other_node)

        self.use_grpc_services()
        self.use_http_service()
        self.use_configs()
        self.use_gateway()
        # The periods have no factor in common with the number of nodes, so all get their share.
        if self.is_every(5):
            self.use_persistent_service()
        if self.is_every(7):
            self.watch()
        if self.is_every(2):
            self.make_mistakes()
        if self.is_every(29):
            self.investigate()
        self.workload.stopping.wait(LIFETIME / SPEED)

    def is_every(self, period):
        return self.number % period == 0

    def log_in(self):
        user = self.tenant.name
        client = self.enter_context(closing(HttpClient(self.tenant.node, self.ip, {})))
        login = client.call("POST", "/nacos/v1/auth/login", username=user, password=user)
        self.token = json.loads(login)["accessToken"]
        self.count("logins")

        if self.is_every(4):
            client.headers["Authorization"] = f"Bearer {self.token}"
            self.callback(client.call, "POST", f"{NATIVE}/access/logout")

    def connect_http(self, node):
        headers = {
            "Authorization": f"Bearer {self.token}",
            "User-Agent": f"Nacos-Java-Client:v1.4.{self.number}",
            "Client-AppName": self.name,
            "Long-Pulling-Timeout": "30000",
        }
        return self.enter_context(closing(HttpClient(node, self.ip, headers)))

    def connect_grpc(self, node):
        client = GrpcClient(node, self.ip, self.name, {"accessToken": self.token}, self.count)
        self.callback(client.close, abruptly=self.is_every(2))
        self.count("connections")
        return client

    def service(self, suffix):
        name = f"{self.name}-{suffix}"
        return {"namespace": self.namespace, "groupName": GROUP, "serviceName": name}

    def register(self, client, service, action="registerInstance"):
        instance = {
            "ip": self.ip,
            "port": CLOSED_PORT,
            "clusterName": self.name,
            "metadata": {"application": self.name, self.name: "true"},
        }
        client.call("InstanceRequest", type=action, instance=instance, **service)

    def use_grpc_services(self):
        """These instances and subscriptions end with their connections."""
        for index in range(GRPC_SERVICES):
            service = self.service(index)
            self.consumer.call("SubscribeServiceRequest", subscribe=True, **service)
            self.register(self.provider, service)
            self.count("services")

        self.consumer.call("SubscribeServiceRequest", subscribe=True, clusters=self.name, **SHARED)
        self.register(self.provider, SHARED)

    def use_http_service(self):
        path = "/nacos/v1/ns/instance"
        service = {"namespaceId": self.namespace, "serviceName": f"{GROUP}@@{self.name}-http"}
        instance = {"ip": self.ip, "port": CLOSED_PORT, **service}
        self.http.call("POST", path, **instance)
        self.http.call("PUT", f"{path}/beat", **instance)
        self.http.call("GET", f"{path}/list", clientIP=self.ip, udpPort=CLOSED_PORT, **service)
        self.count("services")

        # The other instances expire.
        if self.is_every(2):
            self.callback(self.http.call, "DELETE", path, **instance)

    def use_persistent_service(self):
        service = {"namespace": self.namespace, "service": f"{self.name}-persistent"}
        instance = {"ip": self.ip, "port": CLOSED_PORT, **service}
        self.http.call("POST", f"{NATIVE}/instances", ephemeral=False, **instance)
        self.callback(
            self.http.call, "DELETE", f"{NATIVE}/instances", ephemeral="false", **instance
        )
        self.count("services")

        # Nobody removes this override. It must end after its instance.
        overridden = {**instance, "service": f"{self.name}-0"}
        self.http.call("POST", f"{NATIVE}/instances/override", weight=2, **overridden)

    def use_configs(self):
        names = [f"{self.name}-{index}" for index in range(CONFIGS)]
        configs = [{"tenant": self.namespace, "group": GROUP, "dataId": name} for name in names]
        contexts = [{**config, "md5": ""} for config in configs]

        def listen(client, is_on):
            client.call("ConfigBatchListenRequest", listen=is_on, configListenContexts=contexts)

        # Each node gets a listener, so that its memory of departed listeners fills in time.
        listen(self.provider, True)
        listen(self.consumer, True)
        [third_node] = set(self.workload.nodes) - {self.node, self.other_node}
        gateway = self.workload.gateway(third_node)
        listen(gateway, True)
        self.callback(listen, gateway, False)

        for config in configs:
            self.callback(self.http.call, "DELETE", "/nacos/v1/cs/configs", **config)
            self.http.call(
                "POST",
                f"{NATIVE}/configs/content",
                namespace=self.namespace,
                dataId=config["dataId"],
                content=os.urandom(4096).hex(),
                message=MESSAGE,
            )
            self.count("configs")
        self.provider.call("ConfigQueryRequest", **configs[0])

    def use_gateway(self):
        gateway = self.workload.gateway(self.node)
        service = {**self.service("gateway"), "namespace": "public", "groupName": self.name}
        gateway.call("SubscribeServiceRequest", subscribe=True, **service)
        self.callback(gateway.call, "SubscribeServiceRequest", subscribe=False, **service)
        self.register(gateway, service)
        self.callback(self.register, gateway, service, "deregisterInstance")
        self.count("services")

    def watch(self):
        """Starts a fuzzy watch, a watch and a long poll, and abandons them at the end."""
        watch_pattern(self.consumer, f"{self.namespace}>>{GROUP}>>{self.name}*")
        self.connect_http(self.node).send("GET", f"{NATIVE}/watch", namespace=self.namespace)
        poll = {"Listening-Configs": f"{self.name}\2{GROUP}\2\2{self.namespace}\1"}
        self.connect_http(self.node).send("POST", "/nacos/v1/cs/configs/listener", **poll)

    def make_mistakes(self):
        self.http.call("GET", f"/nacos/{self.name}", expect=404)
        self.http.call("GET", f"{NATIVE}/instances", service=self.name)
        for index in range(REJECTIONS):
            forbidden = {"namespace": self.name, "service": index}
            self.http.call("GET", f"{NATIVE}/instances", expect=403, **forbidden)
        if self.is_every(50):
            with closing(HttpClient(self.node, self.ip, {})) as stranger:
                login = {"username": self.name, "password": self.name}
                stranger.call("POST", "/nacos/v1/auth/login", expect=403, **login)

    def investigate(self):
        """Asks like an operator, often enough that each node keeps its search index."""
        self.http.call(
            "GET", f"{NATIVE}/services/search", namespace=self.namespace, query=self.name
        )
        self.http.call("GET", f"{NATIVE}/losses", namespace=self.namespace)
        self.http.call("GET", f"{NATIVE}/clients", query=self.name)


def watch_pattern(client, pattern):
    client.call(
        "NamingFuzzyWatchRequest", watchType="WATCH", initializing=True, groupKeyPattern=pattern
    )
