"""Strangers and a greedy tenant cannot take three nodes down, or stop another tenant's SDK.

The nodes have the default limits, logins, and 4,096 open files. Their peak memory must stay below
the limit in the Helm chart, also through a restart with full storage.
"""

import base64
import http.client
import io
import itertools
import json
import logging
import os
import re
import resource
import socket
import threading
import zipfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlencode

import pytest

from clients.configs import encode, md5
from harness import HOST
from harness.sdks import JAVA_3
from harness.stage import START
from harness.waiting import wait_until

MIB = 1 << 20
MEMORY_LIMIT = 1024 * MIB
OPEN_FILES = 4096
PASSWORD = "a long password"
GREEDY = "greedy"  # a user, and its first namespace
GREEDY_NAMESPACES = (GREEDY, "greedy-2", "greedy-3")
# Seconds until a push has arrived. The test shares its machine with all nodes.
PUSHED = 30

log = logging.getLogger(__name__)


class Caller:
    """A user who sends HTTP requests to the nodes in turn."""

    def __init__(self, nodes, user):
        self.nodes = itertools.cycle(nodes)
        self.token = ""
        login = {"username": user, "password": PASSWORD}
        answer = wait_until(
            lambda: self.try_form("POST", "/nacos/v1/auth/users/login", **login), START, "a login"
        )
        self.token = json.loads(answer)["accessToken"]

    def send(self, method, path, body, content_type="application/json"):
        """The status and the body. The status is 0 if the node has closed the connection."""
        connection = http.client.HTTPConnection(HOST, next(self.nodes).port, timeout=300)
        headers = {"accessToken": self.token, "Content-Type": content_type}
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (BrokenPipeError, ConnectionResetError):
            return 0, ""
        finally:
            connection.close()

    def form(self, method, path, **fields):
        if method == "GET":
            return self.send(method, f"{path}?{urlencode(fields)}", None)
        return self.send(method, path, urlencode(fields), "application/x-www-form-urlencoded")

    def try_form(self, method, path, **fields):
        status, body = self.form(method, path, **fields)
        return body if status == 200 else None

    def must(self, method, path, **fields):
        status, body = self.form(method, path, **fields)
        assert status == 200, f"{method} {path}: {status} {body:.300}"
        return body


class Bystander:
    """The clients of another tenant, in the namespace `public`."""

    def __init__(self, stage, nodes):
        env = {"NACOS_USERNAME": "shop", "NACOS_PASSWORD": PASSWORD}
        servers = ",".join(node.address for node in nodes)
        self.provider = stage.launch(JAVA_3, servers, "publish", "orders", "10.0.0.1:80", env=env)
        self.consumer = stage.launch(JAVA_3, servers, "watch", "orders", env=env)
        self.writer = stage.launch(JAVA_3, servers, "configs", env=env)
        self.listener = stage.launch(JAVA_3, servers, "configs", env=env)
        for client in (self.provider, self.consumer, self.writer, self.listener):
            client.expect("READY", START)
        self.listener.command("listen shop.txt", START)
        self.version = 1

    def works(self):
        """Changes an instance and a config at the first attempt, and waits for both pushes."""
        self.version += 1
        self.provider.command(f"update {self.version}", PUSHED)
        self.writer.command(f"write shop.txt {encode(str(self.version))}", PUSHED)

        while f"/{self.version}/" not in self.consumer.answer("LIST", PUSHED):
            pass
        self.listener.expect(f"CHANGED shop.txt {md5(str(self.version))}", PUSHED)

    @contextmanager
    def keeps_working(self):
        """Checks `works` once a second while the block runs, and after it."""
        has_ended = threading.Event()

        def repeat():
            while not has_ended.wait(1):
                self.works()

        with ThreadPoolExecutor(1) as thread:
            checks = thread.submit(repeat)
            try:
                yield
            finally:
                has_ended.set()
            checks.result()
        self.works()


def statuses(requests, threads=6):
    """Runs calls that each return a status and a body, and counts the statuses."""
    with ThreadPoolExecutor(threads) as pool:
        return Counter(status for status, _ in pool.map(lambda request: request(), requests))


def repeated(count, request):
    return statuses([request] * count)


def numbered(count, request, threads=6):
    return statuses([lambda number=number: request(number) for number in range(count)], threads)


def random_text(length):
    """A text that hardly compresses."""
    return base64.b64encode(os.urandom(length)).decode()[:length]


def peak_memory(node):
    status = Path(f"/proc/{node.process.child.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024


@contextmanager
def few_open_files():
    """Nodes that start in this block inherit the limit."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


def create_users(admin):
    auth = "/nacos/v3/auth"
    for user in ("shop", GREEDY, "nobody"):
        admin.must("POST", f"{auth}/user", username=user, password=PASSWORD)
    for user, namespaces in (("shop", ["public"]), (GREEDY, GREEDY_NAMESPACES)):
        admin.must("POST", f"{auth}/role", role=user, username=user)
        for name in namespaces:
            admin.must("POST", f"{auth}/permission", role=user, resource=f"{name}:*:*", action="rw")
    for name in GREEDY_NAMESPACES:
        admin.must("POST", "/nacos/v3/admin/core/namespace", namespaceId=name, namespaceName=name)


class Inputs:
    """What strangers, a user without permissions and the greedy tenant try."""

    def __init__(self, nodes, silent_port):
        self.nodes = nodes
        self.silent_port = silent_port
        self.nobody = Caller(nodes, "nobody")
        self.tenant = Caller(nodes, GREEDY)

    def set_check(self, service, **options):
        return self.tenant.form(
            "PUT",
            "/nacos/v1/ns/cluster",
            namespaceId=GREEDY,
            serviceName=service,
            clusterName="DEFAULT",
            checkPort=1,
            useInstancePort4Check="true",
            healthChecker=json.dumps({"type": "HTTP", **options}),
        )

    def publish(self, name, content, namespace=GREEDY):
        fields = {"tenant": namespace, "group": "DEFAULT_GROUP", "dataId": name, "content": content}
        return self.tenant.form("POST", "/nacos/v1/cs/configs", **fields)

    def compare(self, name, draft):
        body = json.dumps({"namespace": GREEDY, "dataId": name, "content": draft})
        return self.tenant.send("POST", "/roster/v1/configs/compare", body)

    def probes_that_hang(self):
        def register(number):
            return self.tenant.form(
                "POST",
                "/nacos/v1/ns/instance",
                namespaceId=GREEDY,
                serviceName=f"hangs-{number % 2}",
                ip=f"127.1.{number // 200}.{number % 200 + 1}",
                port=self.silent_port,
                ephemeral="false",
            )

        assert numbered(20_000, register, threads=16) == {200: 20_000}
        for service in ("hangs-0", "hangs-1"):
            assert self.set_check(service, interval="5s", timeout="4s")[0] == 200

        def has_skipped_probes(node):
            return re.search(r'probes_total\{result="unknown"} [1-9]', node.get("/metrics") or "")

        wait_until(lambda: all(map(has_skipped_probes, self.nodes)), START, "skipped probes")

    def large_health_checks(self):
        assert repeated(463, lambda: self.set_check("hangs-0", path="/" * 300_000)) == {400: 463}

    def large_label(self):
        fields = {"namespaceId": GREEDY, "serviceName": "hangs-0", "consistencyType": "persist"}
        label = json.dumps({"label": "x" * 64_000})
        path = "/nacos/v1/ns/instance/metadata/batch"
        counts = repeated(12, lambda: self.tenant.form("PUT", path, metadata=label, **fields))
        assert counts == {400: 12}

    def many_changes(self):
        counts = numbered(100, lambda n: self.publish(f"hot-{n % 4}", random_text(MIB)), threads=1)
        assert counts == {200: 100}

    def large_diffs(self):
        def lines(first):
            return "".join(f"{number}\n" for number in range(first, first + 140_000))

        assert self.publish("lines", lines(0))[0] == 200
        draft = lines(1)
        assert repeated(24, lambda: self.compare("lines", draft)) == {200: 24}

    def large_configs(self):
        counts = numbered(279, lambda n: self.publish(f"large-{n}", random_text(MIB)), threads=1)
        assert counts[200] > 150, "one namespace gets most of the room"
        assert "max_storage_bytes" in self.publish("one-more", random_text(MIB))[1]

        for namespace in GREEDY_NAMESPACES[1:]:
            for number in itertools.count():
                if self.publish(f"large-{number}", random_text(MIB), namespace)[0] != 200:
                    break

    def many_plans(self):
        def plan(steps):
            return self.tenant.send("POST", "/roster/v1/plans", json.dumps({"steps": steps}))

        def removal(number):
            config = {"namespace": GREEDY, "dataId": f"large-{number}"}
            return {"method": "DELETE", "path": "/roster/v1/configs/content", "input": config}

        steps = [removal(number) for number in range(150)]
        assert repeated(18, lambda: plan(steps)) == {200: 18}

    def unfinished_logins(self):
        head = (
            f"POST /console/login HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 16000\r\n"
            "Content-Type: application/x-www-form-urlencoded\r\n\r\n"
        )
        with ExitStack() as open_sockets:
            for _ in range(700):
                address = (HOST, self.nodes[0].port)
                connection = open_sockets.enter_context(socket.create_connection(address))
                with suppress(ConnectionError):
                    connection.sendall(head.encode() + b"x" * 15_999)
            assert self.nodes[0].ready()

    def large_plans(self):
        body = '{"steps":[' + '{"a":0},' * 2_000_000 + "{}]}"
        for caller in (self.nobody, self.tenant):
            counts = repeated(12, lambda c=caller: c.send("POST", "/roster/v1/plans", body))
            assert counts.keys() <= {0, 403, 413, 503}

    def large_zips(self):
        archive = io.BytesIO()
        with zipfile.ZipFile(archive, "w", zipfile.ZIP_DEFLATED) as files:
            for number in range(255):
                files.writestr(f"g/{number}", "x" * MIB)
        content = base64.b64encode(archive.getvalue()).decode()
        body = json.dumps({"namespace": GREEDY, "content": content})

        path = "/roster/v1/configs/import"
        for caller in (self.nobody, self.tenant):
            assert 200 not in repeated(12, lambda c=caller: c.send("POST", path, body))

    def large_drafts(self):
        draft = "x\n" * (5 * MIB)
        assert 200 not in repeated(12, lambda: self.compare("lines", draft))


@pytest.mark.timeout(1500)
@pytest.mark.needs(JAVA_3)
def test_no_caller_takes_the_nodes_down(stage):
    with few_open_files():
        nodes = stage.start_cluster(START, "--auth", "on", "--admin-password", PASSWORD)
    admin = Caller(nodes, "nacos")
    create_users(admin)
    bystander = Bystander(stage, nodes)
    bystander.works()
    bystander.works()

    def check_memory(after):
        peaks = [peak_memory(node) for node in nodes]
        log.info("after %s: peaks of %s MiB", after, [peak // MIB for peak in peaks])
        assert max(peaks) < MEMORY_LIMIT, after

    # Nobody accepts these connections, so probes wait for their timeout.
    silent = stage.enter_context(socket.create_server(("", 0)))
    inputs = Inputs(nodes, silent.getsockname()[1])
    # What stays in the nodes comes first, so that the large requests meet full nodes.
    for attempt in (
        inputs.probes_that_hang,
        inputs.large_health_checks,
        inputs.large_label,
        inputs.many_changes,
        inputs.large_diffs,
        inputs.large_configs,
        inputs.unfinished_logins,
        inputs.large_plans,
        inputs.many_plans,
        inputs.large_zips,
        inputs.large_drafts,
    ):
        with bystander.keeps_working():
            attempt()
        check_memory(attempt.__name__)

    for node in nodes:
        node.kill()
    with few_open_files():
        for node in nodes:
            node.launch()
    for node in nodes:
        node.wait_until_ready(3 * START)

    bystander.provider.insist("register", START)
    bystander.writer.insist(f"write shop.txt {encode('restarted')}", START)
    bystander.works()
    check_memory("a restart")

    shop = {"dataId": "shop.txt", "group": "DEFAULT_GROUP", "search": "accurate"}
    history = json.loads(admin.must("GET", "/nacos/v1/cs/history", **shop))
    assert history["totalCount"] >= min(30, bystander.version - 1), "the history is kept"
