"""A real control plane of Kubernetes on loopback ports, without kubelets."""

import contextlib
import http.client
import json
import os
import secrets
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from harness import HOST, ROOT
from harness.commands import CommandError, run
from harness.node import free_port
from harness.process import Process
from harness.programs import Program
from harness.waiting import lock, wait_for_value

CHART = ROOT / "deploy/helm/roster"
API_SERVER, CONTROLLERS = "kube-apiserver", "kube-controller-manager"
SERVICE_RANGE = "10.96.0.0/16"
API_SERVICE = "10.96.0.1"  # where pods reach the API server
SERVER_PACKAGE = "kubernetes-server=1.34.3"


class Kubernetes(Program):
    """Unless all programs are on the PATH, micromamba installs their packages (750 MB)."""

    def __init__(self, name, programs, packages):
        super().__init__(name, Path(__file__).parent)
        self.packages = packages
        self.bin = self.built / "env/bin"
        self.is_on_path = all(map(shutil.which, programs))
        self.tools = ("openssl",) if self.is_on_path else ("openssl", "micromamba")

    def digest(self):
        return "on the PATH" if self.is_on_path else " ".join(self.packages)

    def build(self):
        if not self.is_on_path:
            flags = ["-y", "-p", self.bin.parent, "--override-channels", "-c", "conda-forge"]
            with lock("micromamba"):  # two installations would unpack into the same cache
                self.execute("micromamba", "create", *flags, *self.packages)


KUBERNETES = Kubernetes(
    "kubernetes",
    ["etcd", API_SERVER, CONTROLLERS, "kubectl", "helm"],
    ["etcd=3.4.16", SERVER_PACKAGE, "kubernetes-client=1.34.3", "kubernetes-helm=4.2.0"],
)


class RequestError(AssertionError):
    """Kubernetes or Roster has rejected a request."""


def eventually(read, expected=True, seconds=60, pause=0.05):
    """Like `wait_for_value`, but a request or a command that fails is repeated too."""
    errors = (RequestError, CommandError, OSError, http.client.HTTPException)
    return wait_for_value(read, expected, seconds, pause, retry_on=errors)


class ControlPlane(contextlib.ExitStack):
    """etcd, the API server and the controllers. They are killed on exit."""

    host = HOST  # where the API server listens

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
        """Makes two, because rustls rejects a server whose certificate is that of a CA."""
        request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        ca = f"{request} -subj /CN=ca -out ca.pem -keyout ca.key"
        server = (
            f"{request} -subj /CN=api -out api.pem -keyout api.key -CA ca.pem -CAkey ca.key"
            " -addext basicConstraints=CA:FALSE"
            f" -addext subjectAltName=IP:{self.host},IP:{API_SERVICE}"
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
                "bind-address": self.host,
                "advertise-address": self.host,
                "secure-port": self.port,
                "endpoint-reconciler-type": "none",  # it would reject the loopback address
                "service-cluster-ip-range": f"{SERVICE_RANGE},fd96::/112",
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
                "server": f"https://{self.host}:{self.port}",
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
        """Starts the programs. Until the exit, `kubectl` and `helm` reach them as the admin."""
        patch = self.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("PATH", str(KUBERNETES.bin), prepend=os.pathsep)
        patch.setenv("KUBECONFIG", self.admin_kubeconfig)
        patch.setenv("KUBECACHEDIR", str(self.directory / "kubectl"))
        for name in list(os.environ):
            if name.lower().endswith("_proxy") or name.startswith("ROSTER_"):
                patch.delenv(name)

        for name in self._flags():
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
        eventually(lambda: bool(self.call("GET", path)), seconds=seconds, pause=0.2)

    def call(self, method, path, body=None):
        """Sends a request as the admin. Returns the object or the text of the response."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        connection = http.client.HTTPSConnection(
            self.host, self.port, timeout=30, context=self.trust
        )
        with contextlib.closing(connection):
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()

        if response.status >= 300:
            raise RequestError(f"{method} {path}: {text}")
        return json.loads(text) if text.startswith("{") else text
