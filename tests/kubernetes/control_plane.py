"""A real control plane of Kubernetes on loopback ports, without kubelets."""

import contextlib
import http.client
import json
import secrets
import shutil
import ssl
import subprocess
from pathlib import Path

from harness import HOST, ROOT
from harness.commands import CommandError, run
from harness.node import free_port
from harness.process import Process
from harness.programs import Program
from harness.waiting import wait_for_value

CHART = ROOT / "deploy/helm/roster"
API_SERVER, CONTROLLERS = "kube-apiserver", "kube-controller-manager"
PROGRAMS = ["etcd", API_SERVER, CONTROLLERS, "kubectl", "helm"]
PACKAGES = [
    "etcd=3.4.16",
    "kubernetes-server=1.34.3",
    "kubernetes-client=1.34.3",
    "kubernetes-helm=4.2.0",
]


class Kubernetes(Program):
    """Unless all programs are on the PATH, micromamba installs them (750 MB)."""

    def __init__(self):
        super().__init__("kubernetes", Path(__file__).parent)
        self.bin = self.built / "env/bin"
        self.is_on_path = all(map(shutil.which, PROGRAMS))
        self.tools = ("openssl",) if self.is_on_path else ("openssl", "micromamba")

    def digest(self):
        return "on the PATH" if self.is_on_path else " ".join(PACKAGES)

    def build(self):
        if not self.is_on_path:
            channel = ["--override-channels", "-c", "conda-forge"]
            self.execute("micromamba", "create", "-y", "-p", self.bin.parent, *channel, *PACKAGES)


KUBERNETES = Kubernetes()


class RequestError(AssertionError):
    """Kubernetes or Roster has refused a request."""


def eventually(read, expected=True, seconds=60):
    """Like `wait_for_value`, but a request or a command that fails is repeated too."""
    errors = (RequestError, CommandError, OSError, http.client.HTTPException)
    return wait_for_value(read, expected, seconds, pause=0.05, retry_on=errors)


class ControlPlane(contextlib.ExitStack):
    """etcd, the API server and the controllers. They are killed on exit."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.running = {}
        self.port = free_port()

        self._make_certificates()
        self.ca = directory / "ca.pem"
        self.trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.trust.load_verify_locations(self.ca)

        self.token = secrets.token_hex()
        (directory / "users").write_text(f"{self.token},admin,1,system:masters\n")
        self.admin_kubeconfig = self.kubeconfig("admin", self.token)

    def _make_certificates(self):
        """Makes two, because rustls refuses a server whose certificate is that of a CA."""
        request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        ca = f"{request} -subj /CN=ca -out ca.pem -keyout ca.key"
        server = (
            f"{request} -subj /CN=api -out api.pem -keyout api.key -CA ca.pem -CAkey ca.key"
            f" -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        )
        for command in (ca, server):
            run(*command.split(), cwd=self.directory)

    def _flags(self):
        """The flags of each program."""
        pem = self.directory / "api.pem"
        key = self.directory / "api.key"
        etcd = f"http://{HOST}:{self.port + 1000}"
        return {
            "etcd": {
                "listen-client-urls": etcd,
                "advertise-client-urls": etcd,
                "listen-peer-urls": f"http://{HOST}:{self.port + 1001}",
                "unsafe-no-fsync": "true",
            },
            API_SERVER: {
                "etcd-servers": etcd,
                "bind-address": HOST,
                "advertise-address": HOST,
                "secure-port": self.port,
                "endpoint-reconciler-type": "none",  # it would refuse the loopback address
                "service-cluster-ip-range": "10.96.0.0/16,fd96::/112",
                "tls-cert-file": pem,
                "tls-private-key-file": key,
                "token-auth-file": self.directory / "users",
                "authorization-mode": "RBAC",
                # The strictest case for the roles.
                "enable-admission-plugins": "OwnerReferencesPermissionEnforcement",
                "service-account-issuer": "https://test.invalid",
                "service-account-key-file": pem,
                "service-account-signing-key-file": key,
            },
            CONTROLLERS: {
                "kubeconfig": self.admin_kubeconfig,
                "controllers": (
                    "endpoint,endpointslice,endpointslicemirroring,"
                    "garbagecollector,serviceaccount,statefulset"
                ),
                "leader-elect": "false",
                "secure-port": 0,
            },
        }

    def kubeconfig(self, name, token):
        parts = {
            "cluster": {
                "server": f"https://{HOST}:{self.port}",
                "certificate-authority": str(self.ca),
            },
            "user": {"token": token},
            "context": {"cluster": name, "user": name},
        }
        config = {f"{kind}s": [{"name": name, kind: part}] for kind, part in parts.items()}
        file = self.directory / f"{name}.kubeconfig"
        file.write_text(
            json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": name, **config})
        )
        return str(file)

    def start_all(self):
        for name in ("etcd", API_SERVER, CONTROLLERS):
            self.start(name)

    def start(self, name):
        flags = [f"--{flag}={value}" for flag, value in self._flags()[name].items()]
        self.running[name] = Process(
            name, [name, *flags], self.directory / name, stdout=subprocess.DEVNULL
        )
        self.callback(self.running[name].kill)

        if name == API_SERVER:
            self._wait_for("/readyz", 180)
        elif name == CONTROLLERS:
            self._wait_for("/api/v1/namespaces/default/serviceaccounts/default", 180)

    def create_namespace(self, name):
        """Returns when pods can be created in the namespace."""
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        self._wait_for(f"/api/v1/namespaces/{name}/serviceaccounts/default", 60)

    def _wait_for(self, path, seconds):
        eventually(lambda: bool(self.call("GET", path)), seconds=seconds)

    def call(self, method, path, body=None):
        """Sends a request as the admin. Returns the object or the text of the response."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        connection = http.client.HTTPSConnection(HOST, self.port, timeout=30, context=self.trust)
        with contextlib.closing(connection):
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()

        if response.status >= 300:
            raise RequestError(f"{method} {path}: {text}")
        return json.loads(text) if text.startswith("{") else text
