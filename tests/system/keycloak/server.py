"""Keycloak, a realm that is set up as the guide says, and a node that trusts it."""

import json
import os
import shutil
import socket
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from secrets import token_hex

from harness import HOST, ROOT
from harness.commands import run
from harness.node import Node, free_port
from harness.process import Process
from harness.programs import SMALL_JVM, NodeProgram, Program
from harness.sdks import JavaSdk
from harness.waiting import lock, wait_until
from keycloak import guide

VERSION = "26.7.3"
HERE = ROOT / "tests/system/keycloak"
PASSWORD = "a-password-for-tests"  # of all people, and the secret of all clients
PEOPLE = {"ann": ["/platform"], "bob": ["/shop-team"], "eve": ["/guests/platform"], "joe": []}
EXAMPLE_ISSUER = "https://login.example.com/realms/company"
EXAMPLE_CONSOLE = "https://roster.example.com"
JVM_OPTIONS = " ".join(["-Xmx768m", *SMALL_JVM])


def send(method, url, token=None, *, body=None, form=None):
    """Returns the status and the text of the response."""
    request = urllib.request.Request(url, method=method)
    if token:
        request.add_header("Authorization", f"Bearer {token}")
    if body is not None:
        request.data = json.dumps(body).encode()
        request.add_header("Content-Type", "application/json")
    if form:
        request.data = urllib.parse.urlencode(form).encode()

    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(request, timeout=120) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def fetch_token(issuer, **form):
    status, text = send("POST", f"{issuer}/protocol/openid-connect/token", form=form)
    assert status == 200, text
    return json.loads(text)["access_token"]


class Keycloak(Program):
    tools = ("java", "mvn", "tar", "bash")

    @property
    def home(self):
        return self.built / f"keycloak-{VERSION}"

    def digest(self):
        return VERSION

    def build(self):
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz"
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy"
        with lock("maven"):
            self.execute("mvn", "-q", "-B", goal, artifact, f"-DoutputDirectory={self.built}")

        archive = self.built / f"keycloak-quarkus-dist-{VERSION}.tar.gz"
        self.execute("tar", "xzf", archive, cwd=self.built)
        archive.unlink()
        self.execute(
            "env", f"JAVA_OPTS={JVM_OPTIONS}", self.home / "bin/kc.sh", "build", "--db=dev-file"
        )

    def start(self, stage):
        """Starts a server with an empty database, and returns its URL."""
        port = free_port()
        directory = stage.path("keycloak")
        directory.mkdir()
        # With a hosts file of its own, the JVM asks no name server.
        hosts = directory / "hosts"
        hosts.write_text(f"{HOST} localhost {socket.gethostname()}\n")

        env = {
            "JAVA_OPTS": f"{JVM_OPTIONS} -Djdk.net.hosts.file={hosts}",
            "KC_BOOTSTRAP_ADMIN_USERNAME": "admin",
            "KC_BOOTSTRAP_ADMIN_PASSWORD": "admin",
            "KC_CACHE": "local",
            "KC_DB_URL": f"jdbc:h2:file:{directory}/database;NON_KEYWORDS=VALUE",
            "KC_HOSTNAME_STRICT": "false",
            "KC_HTTP_ENABLED": "true",
            "KC_HTTP_HOST": HOST,
            "KC_HTTP_PORT": str(port),
        }
        argv = [self.home / "bin/kc.sh", "start", "--optimized"]
        log = directory / "stdout"
        with log.open("w") as output:
            process = stage.own(
                Process("keycloak", argv, directory, env, stdin=subprocess.DEVNULL, stdout=output)
            )

        def listens():
            assert process.child.poll() is None, f"Keycloak has ended, see {directory}"
            return "Listening on" in log.read_text()

        url = f"http://{HOST}:{port}"
        wait_until(listens, 400, "Keycloak")
        wait_until(lambda: send("GET", f"{url}/realms/master")[0] == 200, 400, "its first realm")
        return url


KEYCLOAK = Keycloak("server", HERE)
JAVA = JavaSdk("3.2.1-2026.03.30")
BROWSER = NodeProgram("browser", HERE / "browser")
CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium") or "chromium"


class Realm:
    """A new realm with groups and people. All that concerns Roster comes from the guide."""

    def __init__(self, url, directory):
        self.url = url
        self.directory = directory
        self.name = f"company-{token_hex(4)}"
        self.issuer = f"{url}/realms/{self.name}"
        # The redirect URI has this port, so the node of each test uses it.
        self.console_port = free_port()
        self.console_url = f"http://{HOST}:{self.console_port}"

    def set_up(self):
        groups = [
            {"name": "platform"},
            {"name": "shop-team"},
            {"name": "guests", "subGroups": [{"name": "platform"}]},
        ]
        users = [
            {
                "username": name,
                "firstName": name,
                "lastName": "Tester",
                "email": f"{name}@example.com",
                "enabled": True,
                "groups": paths,
                "credentials": [{"type": "password", "value": PASSWORD}],
            }
            for name, paths in PEOPLE.items()
        ]
        realm = {"realm": self.name, "enabled": True, "groups": groups, "users": users}
        status, text = send("POST", f"{self.url}/admin/realms", self._admin_token(), body=realm)
        assert status == 201, text

        login = "--realm master --user admin --password admin"
        self._run(f"kcadm.sh config credentials --server {self.url} {login}")
        names = {"-r company": f"-r {self.name}"}
        self._run(guide.block("With Keycloak", "sh", {**names, EXAMPLE_CONSOLE: self.console_url}))
        self._run(guide.block("A service account in Keycloak", "sh", names))

    def _run(self, script):
        env = {
            **os.environ,
            "PATH": f"{KEYCLOAK.home}/bin:{os.environ['PATH']}",
            "KC_OPTS": f"{JVM_OPTIONS} -Duser.home={self.directory}",
            "ROSTER_OIDC_CLIENT_SECRET": PASSWORD,
            "ORDERS_SECRET": PASSWORD,
        }
        run("bash", "-euc", script, env=env, timeout=300)

    def _admin_token(self):
        login = {"username": "admin", "password": "admin", "client_id": "admin-cli"}
        return fetch_token(f"{self.url}/realms/master", grant_type="password", **login)

    def admin(self, method, path, body=None):
        """Calls the admin API below this realm, and returns its JSON, if any."""
        url = f"{self.url}/admin/realms/{self.name}{path}"
        status, text = send(method, url, self._admin_token(), body=body)
        assert status < 300, f"{method} {path}: {status} {text}"
        return json.loads(text) if text else None

    def rename(self, name):
        """Under any other name than its first one, the realm does not answer at `issuer`."""
        self.admin("PUT", "", {"realm": name})
        self.name = name

    def user_id(self, name):
        return self.admin("GET", f"/users?exact=true&username={name}")[0]["id"]

    def label(self, name):
        """How Roster shows a user to people."""
        return f"{name} ({self.issuer}#{self.user_id(name)})"

    def program(self, lifespan=300, scopes=("basic", "profile", "roster")):
        """A new service account like that of the guide, whose tokens last `lifespan` seconds."""
        name = f"program-{token_hex(4)}"
        client = {
            "clientId": name,
            "secret": PASSWORD,
            "serviceAccountsEnabled": True,
            "defaultClientScopes": scopes,
            "attributes": {"access.token.lifespan": str(lifespan)},
        }
        self.admin("POST", "/clients", client)
        account = ServiceAccount(self, name)
        self.admin("PUT", account.membership)
        return account


class ServiceAccount:
    """A client of Keycloak in the group `shop-team`."""

    def __init__(self, realm, name):
        self.realm = realm
        self.name = name
        user = realm.user_id(f"service-account-{name}")
        group = realm.admin("GET", "/group-by-path/shop-team")["id"]
        self.identity = f"{realm.issuer}#{user}"
        self.membership = f"/users/{user}/groups/{group}"

    def token(self):
        login = {"client_id": self.name, "client_secret": PASSWORD}
        return fetch_token(self.realm.issuer, grant_type="client_credentials", **login)

    @property
    def java_env(self):
        """Gives a Java client the properties of the guide."""
        values = {EXAMPLE_ISSUER: self.realm.issuer, "orders": self.name, "ORDERS_SECRET": PASSWORD}
        properties = guide.block("Nacos SDKs", "properties", values).split()
        return {"JAVA_TOOL_OPTIONS": " ".join(f"-D{line}" for line in properties)}

    def leave_group(self):
        self.realm.admin("DELETE", self.membership)


class SignOnNode(Node):
    """A node with the settings of the guide."""

    def __init__(self, binary, directory, realm):
        values = {EXAMPLE_ISSUER: realm.issuer, EXAMPLE_CONSOLE: realm.console_url}
        settings = directory / "roster.toml"
        directory.mkdir()
        settings.write_text(guide.block("Connect the provider", "toml", values))

        super().__init__(binary, directory, "--auth", "on", "--config", settings)
        self.port = realm.console_port
        self.env = {
            "ROSTER_ADMIN_PASSWORD": PASSWORD,
            "ROSTER_OIDC_CLIENT_SECRET": PASSWORD,
            "ROSTER_LOG": "roster=debug",
        }

    def command(self, *words):
        """Runs a command of `roster` as the local admin, and returns its output."""
        env = {"ROSTER_SERVER": self.address, "ROSTER_LOGIN": f"nacos:{PASSWORD}"}
        return run(self.binary, *words, env=env, timeout=60)

    def request(self, method, path, token):
        """Returns the status and the text, once the node has the keys to judge the token."""

        def verdict():
            status, text = send(method, f"http://{self.address}{path}", token)
            return status != 503 and (status, text)

        return wait_until(verdict, 60, "a status other than 503")
