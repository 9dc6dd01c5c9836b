"""Clients with a login and TLS: how long each one takes to be right again after a change on the node."""

import base64
import json
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

from configs import encode
from harness import HOST, Failure, Node

ADMIN, PASSWORD = "nacos", "the password of the admin"
USER = "app"
SERVICES = "public:*:*"  # what the clients may use
START = 60  # seconds until a client is connected, while all others start too
RECOVERY = 60  # seconds until a client is right again
TAKEN = 10  # seconds until the node uses new files
PAUSE = 0.1  # seconds between two looks


class GuardedNode(Node):
    """A node that needs permissions and accepts only TLS."""

    def __init__(self, binary, directory, clock, files=None):
        self.files = files or directory / "tls"
        certificate, key = self.files / f"{HOST}.pem", self.files / f"{HOST}.key"
        settings = ["--auth", "on", "--tls", "only", "--tls-certificate", certificate, "--tls-key", key]
        super().__init__(binary, directory, clock, *settings)
        self.env = {"ROSTER_ADMIN_PASSWORD": PASSWORD}
        login = f"{ADMIN}:{PASSWORD}"
        self.headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()}
        self.login = {
            "ROSTER_LOGIN": login,
            "ROSTER_SERVER": f"https://{self.address}",
            "ROSTER_CA": str(self.files / "ca.pem"),
        }

    def command(self, *words, text=None):
        """Runs a command of `roster` as the admin."""
        argv = [self.binary, *words]
        done = subprocess.run(argv, env=self.login, input=text, text=True, capture_output=True, timeout=30)
        if done.returncode:
            raise Failure(f"roster {' '.join(map(str, words))}: {done.stderr.strip()}")

    def certify(self):
        """Creates the files of the node, and a CA if there is none."""
        for kind in ("pem", "key"):
            (self.files / f"{HOST}.{kind}").unlink(missing_ok=True)
        self.command("cert", "--dir", self.files, HOST)

    def make_files(self):
        self.certify()
        self.command("cert", "--dir", self.files, "client")
        subprocess.run(
            ["keytool", "-importcert", "-noprompt", "-alias", "ca", "-file", "ca.pem"]
            + ["-keystore", "ca.jks", "-storetype", "JKS", "-storepass", "changeit"],
            cwd=self.files,
            capture_output=True,
            check=True,
        )
        self.trust = ssl.create_default_context(cafile=self.files / "ca.pem")

    def set_up(self):
        self.make_files()
        self.start()
        self.command("user", "add", USER, "--stdin", text=PASSWORD)
        self.command("role", "add", USER, USER)
        self.allow()

    def until(self, what, seconds, look):
        deadline = self.clock.deadline(seconds)
        while not look():
            if time.monotonic() > deadline:
                raise Failure(f"waited {seconds} s in vain for {what}")
            time.sleep(PAUSE)

    def start(self):
        """Returns when the admin can log in."""
        super().start()
        self.until("the login of the admin", START, lambda: self.get("/nacos/v1/auth/users?pageNo=1&pageSize=1"))

    def allow(self):
        self.command("role", "allow", USER, SERVICES, "rw")

    def deny(self):
        self.command("role", "deny", USER, SERVICES, "rw")

    def restart(self):
        self.stop()
        self.start()

    def renew_certificate(self):
        """Returns when the node uses the new one."""
        old = ssl.get_server_certificate((HOST, self.port))
        self.certify()
        self.until("the new certificate", TAKEN, lambda: ssl.get_server_certificate((HOST, self.port)) != old)

    def publishers(self, service):
        """The clients that publish instances of a service, with their addresses."""
        found = self.get(f"/nacos/v2/ns/client/service/publisher/list?serviceName={service}&ephemeral=true")
        publishers = json.loads(found)["data"] if found else []
        return [(each["clientId"], f"{each['ip']}:{each['port']}") for each in publishers]


class Participant:
    """Three programs of a client. One publishes an instance, one subscribes to a service with an instance of the operator,
    and one writes a config."""

    def __init__(self, stage, node, client, number):
        self.stage = stage
        self.node = node
        self.client = client
        self.address, self.ip = f"10.8.{number}.1:8080", f"10.8.{number}.2"
        self.own, self.watched = f"own.{client.name}", f"watched.{client.name}"
        self.version = 0
        self.env = {
            "NACOS_USERNAME": USER,
            "NACOS_PASSWORD": PASSWORD,
            "NACOS_TLS": str(node.files),
            "NODE_EXTRA_CA_CERTS": str(node.files / "ca.pem"),
        }
        beats = [",".join(str(1000 * seconds) for seconds in client.beats)] if client.http else []
        self.publishing = stage.launch(client, "publish", self.own, self.address, *beats, env=self.env, node=node)
        self.watching = stage.launch(client, "watch", self.watched, env=self.env, node=node)
        self.editing = stage.launch(client, "configs", env=self.env, node=node)
        self.edit = f"write config.{client.name} {encode('text')}"

    def addresses(self):
        return [address for _, address in self.node.publishers(self.own)]

    def start(self):
        self.publishing.expect("READY", START)
        self.watching.expect("READY", START)
        self.editing.expect("READY", START)
        self.known = self.node.publishers(self.own)

    def change(self):
        self.version += 1
        metadata = json.dumps({"version": str(self.version)})
        instance = {"ip": self.ip, "port": 8080, "weight": self.version, "ephemeral": "false", "metadata": metadata}
        query = urlencode({"serviceName": self.watched, **instance})
        if self.node.get(f"/nacos/v1/ns/instance?{query}", "POST") is None:
            raise Failure("the operator cannot register an instance")

    def hears(self):
        """The operator changes the watched instance, and the listener is called."""
        self.change()
        self.watching.expect(f"LIST {self.ip}:8080/{self.version}/{self.version}", RECOVERY)

    def stays(self):
        """The instance still belongs to the same connection."""
        if (seen := self.node.publishers(self.own)) != self.known:
            raise Failure(f"the instance was registered by {self.known}, and now by {seen}")

    def is_published(self):
        self.node.until("the instance", RECOVERY, lambda: self.addresses() == [self.address])
        self.known = self.node.publishers(self.own)

    def returns(self):
        """The node also shows what it has on its disk. So over gRPC only another connection counts."""
        if not self.client.http:
            old = ([], self.known)
            self.node.until("another registration", RECOVERY, lambda: self.node.publishers(self.own) not in old)
        self.is_published()
        self.publishing.command("update 2")

    def is_read(self):
        """Another client logs in, and gets the instance."""
        seen = self.stage.query(self.client, self.own, env=self.env, node=self.node)["ALL"]
        if not seen.startswith(f"{self.address}/"):
            raise Failure(f"saw `{seen}`, wanted {self.address}")

    def writes(self):
        self.editing.insist(self.edit, RECOVERY)

    def may_not_write(self):
        self.editing.is_refused(self.edit)

    def is_gone(self):
        self.node.until("the end of the instance", RECOVERY, lambda: not self.node.publishers(self.own))


def measure(report, participants, event, act, *recoveries):
    """Changes something, and measures how long each client takes for each recovery."""
    if not report.scenario(f"login and TLS: {event}", act):
        return
    with ThreadPoolExecutor(len(recoveries) * len(participants)) as pool:
        running = [
            pool.submit(report.scenario, f"{participant.client.name} with login and TLS, {event}: {name}", recovery, participant)
            for participant in participants
            for name, recovery in recoveries
        ]
        for each in running:
            each.result()


def play(stage, report, clients):
    node = stage.guarded
    if not report.scenario("login and TLS: node starts", node.set_up):
        return
    participants = [Participant(stage, node, client, number) for number, client in enumerate(clients, 1)]
    participants = [participant for participant in participants if report.scenario(f"{participant.client.name} with login and TLS", participant.start)]
    if not participants:
        return
    instance, subscription = ("instance", Participant.is_published), ("subscription", Participant.hears)
    stays, config = ("instance stays", Participant.stays), ("config", Participant.writes)
    revoked = (("instance is gone", Participant.is_gone), ("config is refused", Participant.may_not_write))
    measure(report, participants, "other token key", lambda: node.command("user", "token-key"), stays, subscription, config)
    measure(report, participants, "renewed certificate", node.renew_certificate, stays, subscription)
    measure(report, participants, "permission revoked", node.deny, *revoked)
    measure(report, participants, "permission granted", node.allow, instance, subscription, config)
    # Last, because instances from before a restart are shown until their lease ends, even if their client has left.
    returned = ("instance", Participant.returns)
    measure(report, participants, "restart", node.restart, returned, subscription, config, ("a new client", Participant.is_read))
    for participant in participants:
        participant.publishing.kill()
        participant.watching.kill()
        participant.editing.kill()
    node.kill()
