"""A node with authentication and TLS."""

import base64
import json
import shutil
import ssl
import subprocess

from harness import HOST
from harness.node import Node
from harness.stage import START
from harness.waiting import wait_until

ADMIN, PASSWORD = "nacos", "the password of the admin"
USER = "app"
SERVICES = "public:*:*"  # what the clients may use
RELOAD = 10  # seconds until the node uses new files


class GuardedNode(Node):
    """A node that needs permissions and accepts only TLS."""

    def __init__(self, binary, directory, files=None):
        self.files = files or directory / "tls"
        certificate, key = self.files / f"{HOST}.pem", self.files / f"{HOST}.key"
        tls = ["--tls", "only", "--tls-certificate-file", certificate, "--tls-key-file", key]
        super().__init__(binary, directory, "--auth", "on", *tls)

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
        result = subprocess.run(
            argv, env=self.login, input=text, text=True, capture_output=True, timeout=30
        )
        assert result.returncode == 0, f"roster {words}: {result.stderr.strip()}"

    def certify(self):
        """Creates the files of the node, and a CA if there is none."""
        for kind in ("pem", "key"):
            (self.files / f"{HOST}.{kind}").unlink(missing_ok=True)
        self.command("cert", "create", "--dir", self.files, HOST)

    def make_files(self):
        self.certify()
        self.command("cert", "create", "--dir", self.files, "client")
        if shutil.which("keytool"):  # only Java needs a trust store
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
        self.command("user", "add", USER, "--password-stdin", text=PASSWORD)
        self.command("role", "assign", USER, USER)
        self.allow()

    def start(self):
        """Returns when the admin can log in."""
        super().start()
        users = "/nacos/v1/auth/users?pageNo=1&pageSize=1"
        wait_until(lambda: self.get(users), START, "the login of the admin")

    def allow(self):
        self.command("role", "grant", USER, SERVICES, "rw")

    def deny(self):
        self.command("role", "revoke", USER, SERVICES, "rw")

    def restart(self):
        self.stop()
        self.start()

    def renew_certificate(self):
        """Returns when the node uses the new one."""
        old = self.served_certificate()
        self.certify()
        wait_until(lambda: self.served_certificate() != old, RELOAD, "the new certificate")

    def served_certificate(self):
        return ssl.get_server_certificate((HOST, self.port))

    def publishers(self, service):
        """The clients that publish instances of a service, with their addresses."""
        body = self.must_get(
            f"/nacos/v2/ns/client/service/publisher/list?serviceName={service}&ephemeral=true"
        )
        publishers = json.loads(body)["data"]
        return [(each["clientId"], f"{each['ip']}:{each['port']}") for each in publishers]
