"""Three nodes with logins, applications that use them, and a Prometheus with the shipped rules."""

import base64
import http.client
import itertools
import json
import re
import subprocess
import threading
from contextlib import closing, suppress
from urllib.parse import urlencode

import yaml

from endurance.clients import GrpcClient, HttpClient, RequestError
from harness import HOST, ROOT
from harness.commands import CommandError, run
from harness.node import free_port
from harness.process import Process
from harness.waiting import in_background, wait_for_value, wait_until

SHIPPED = ROOT / "deploy/prometheus"
SPEED = 3  # each `for` and each range of the rules is so many times shorter
SECONDS = {"s": 1, "m": 60, "h": 3600}
WAIT = 90  # seconds until anything that must happen has happened
PASSWORD = "the password of all users"
PORT = 8080


def shorten(duration):
    return f"{int(duration[:-1]) * SECONDS[duration[-1]] // SPEED}s"


def shortened_rules():
    """The shipped rules. Only their durations differ."""
    rules = yaml.safe_load((SHIPPED / "roster.rules.yml").read_text())
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule["expr"] = re.sub(r"(?<=\[)\d+[smh](?=])", lambda m: shorten(m[0]), rule["expr"])
            if "for" in rule:
                rule["for"] = shorten(rule["for"])
    return rules


class Prometheus:
    """Scrapes each node twice: the job `roster` has a login, and the job `anonymous` has none."""

    def __init__(self, stage, nodes):
        config = yaml.safe_load((SHIPPED / "prometheus.yml").read_text())
        config["global"] = {"scrape_interval": "2s", "evaluation_interval": "1s"}
        [job] = config["scrape_configs"]
        job["static_configs"] = [{"targets": [node.address for node in nodes]}]
        login = {"username": "prometheus", "password": PASSWORD}
        config["scrape_configs"] = [{**job, "basic_auth": login}, {**job, "job_name": "anonymous"}]

        directory = stage.path("prometheus")
        directory.mkdir()
        (directory / "prometheus.yml").write_text(json.dumps(config))
        (directory / "roster.rules.yml").write_text(json.dumps(shortened_rules()))

        self.port = free_port()
        argv = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
        argv.append(f"--web.listen-address={HOST}:{self.port}")
        stage.own(Process("prometheus", argv, directory, stdin=subprocess.DEVNULL))
        wait_for_value(lambda: self.values("sum(up)"), [6], WAIT, 0.5, (OSError, CommandError))

    def query(self, expression):
        with closing(http.client.HTTPConnection(HOST, self.port, timeout=10)) as connection:
            connection.request("GET", "/api/v1/query?" + urlencode({"query": expression}))
            response = connection.getresponse()
            body = response.read()
        if response.status != 200:
            raise CommandError(f"{expression}: {response.status} {body}")
        return json.loads(body)["data"]["result"]

    def values(self, expression):
        return [float(series["value"][1]) for series in self.query(expression)]

    def labels(self, expression, *names):
        """These labels of each series. A missing label is an empty text."""
        found = [series["metric"] for series in self.query(expression)]
        return {tuple(labels.get(name, "") for name in names) for labels in found}

    def outages(self, job="roster"):
        """The namespace, service and reason of each outage that fires now."""
        alerts = f'ALERTS{{alertname="RosterServiceOutage",alertstate="firing",job="{job}"}}'
        return self.labels(alerts, "namespace", "service", "reason")

    def fired(self, selector):
        """The name and the service of each matching alert that has fired since the start."""
        alerts = f'last_over_time(ALERTS{{alertstate="firing",job="roster",{selector}}}[1h])'
        return self.labels(alerts, "alertname", "service")

    def wait_for(self, read, expected):
        wait_for_value(read, expected, WAIT, pause=0.5)


class Application:
    """A process that registers and subscribes, and moves to its next node as an SDK does."""

    hosts = itertools.count(1)

    def __init__(self, nodes, provides=(), calls=(), namespace="prod", user="shop"):
        self.nodes = nodes
        self.provides = provides
        self.calls = calls
        self.namespace = namespace
        self.login = {"username": user, "password": PASSWORD}
        self.ip = f"192.0.2.{next(self.hosts)}"
        self.address = f"{self.ip}:{PORT}"
        self.client = None
        self.is_ready = threading.Event()
        self.has_ended = threading.Event()
        in_background(self._run)

    def stop(self):
        """Shuts down in order: deregisters, and then closes the connection."""
        for service in self.provides:
            self._register(service, "deregisterInstance")
        self.has_ended.set()
        self.client.close()

    def kill(self):
        self.has_ended.set()
        if self.client:
            self.client.close(abruptly=True)

    def _run(self):
        for node in itertools.cycle(self.nodes):
            with suppress(OSError, RequestError):
                self._use(node)
            self.is_ready.clear()
            if self.has_ended.wait(0.2):
                return

    def _use(self, node):
        self.client = GrpcClient(node, HOST, self.ip, self.login, on_push=lambda kind: None)
        for service in self.provides:
            self._register(service, "registerInstance")
        for service in self.calls:
            self.client.call("SubscribeServiceRequest", subscribe=True, **self._name(service))

        self.is_ready.set()
        while self.client.is_open and not self.has_ended.wait(0.1):
            pass

    def _register(self, service, action):
        instance = {"ip": self.ip, "port": PORT}
        self.client.call("InstanceRequest", type=action, instance=instance, **self._name(service))

    def _name(self, service):
        return {"namespace": self.namespace, "groupName": "DEFAULT_GROUP", "serviceName": service}


class World:
    def __init__(self, stage):
        self.stage = stage
        self.applications = []
        # A shorter lease only shortens the wait after the death of a node.
        settings = ["--auth", "on", "--admin-password", PASSWORD, "--node-down-lease", "java=10s"]
        self.nodes = stage.start_cluster(WAIT, *settings)
        self.wait_until_healthy()

        for namespace in ("dev", "prod"):
            self.command("namespace", "add", namespace)
        for user, resource, action in [
            ("prometheus", "*:*:naming/*", "r"),
            ("shop", "*:*:*", "rw"),
            ("accounting", "prod:*:*", "rw"),
        ]:
            self.command("user", "add", user, "--password-stdin", input=PASSWORD)
            self.command("role", "assign", user, user)
            self.command("role", "grant", user, resource, action)
        self.prometheus = Prometheus(stage, self.nodes)

    def command(self, *words, input="", server=None):
        servers = server or ",".join(node.address for node in self.nodes)
        env = {"ROSTER_LOGIN": f"nacos:{PASSWORD}", "ROSTER_SERVER": servers}
        return run(self.stage.roster, *words, env=env, input=input, timeout=WAIT)

    def change_password(self, user):
        """Ends the logins of a user at once, as the API of Nacos does."""
        login = base64.b64encode(f"nacos:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {login}"}
        with closing(HttpClient(self.nodes[0], HOST, headers)) as client:
            client.call("PUT", "/nacos/v1/auth/users", username=user, newPassword="another one")

    def start(self, node=0, moves=True, **roles):
        """Starts an application at this node. Unless it `moves`, it knows no other."""
        nodes = self.nodes[node:] + self.nodes[:node] if moves else [self.nodes[node]]
        application = self.stage.own(Application(nodes, **roles))
        self.applications.append(application)
        assert application.is_ready.wait(WAIT), f"{roles} has not registered"
        return application

    def wait_until_healthy(self):
        def are_all_healthy():
            statuses = [self.command("status", server=n.address) for n in self.nodes]
            return all(status.startswith("healthy") for status in statuses)

        wait_for_value(are_all_healthy, True, WAIT, 0.5, CommandError)

    def wait_until_registered(self):
        """Waits until Prometheus sees the instances of all running applications at each node."""
        running = [each for each in self.applications if not each.has_ended.is_set()]
        wait_until(lambda: all(each.is_ready.is_set() for each in running), WAIT, "the clients")

        count = sum(len(each.provides) for each in running)
        named = 'sum by (instance) (roster_instances{job="roster",namespace=~"dev|prod"})'
        self.prometheus.wait_for(lambda: self.prometheus.values(named), [count] * 3)
