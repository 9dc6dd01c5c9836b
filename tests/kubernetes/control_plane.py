#!/usr/bin/env python3
"""A real control plane of Kubernetes on loopback ports, without kubelets. It starts empty, and is thrown away.

    tests/kubernetes/control_plane.py COMMAND...    runs a command with the KUBECONFIG of an admin

Needs openssl. Unless all of PROGRAMS are in PATH, micromamba installs them into ~/.cache/roster-kubernetes (750 MB).
"""

import contextlib
import http.client
import json
import os
import secrets
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/clients"))

from harness import HOST, Failure, Process, free_port

API_SERVER, CONTROLLERS = "kube-apiserver", "kube-controller-manager"
PROGRAMS = ["etcd", API_SERVER, CONTROLLERS, "kubectl", "helm"]
PACKAGES = ["etcd=3.4.16", "kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "kubernetes-helm=4.2.0"]


def install():
    cache = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "roster-kubernetes"
    if all(map(shutil.which, PROGRAMS)):
        return
    os.environ["PATH"] = f"{cache}/bin:{os.environ['PATH']}"
    if not all(map(shutil.which, PROGRAMS)):
        if not shutil.which("micromamba"):
            sys.exit(f"install micromamba, or all of: {', '.join(PROGRAMS)}")
        output("micromamba", "create", "-y", "-p", cache, "--override-channels", "-c", "conda-forge", *PACKAGES)


def output(*argv, **options):
    done = subprocess.run(argv, capture_output=True, text=True, **options)
    if done.returncode:
        raise Failure(f"{argv}: {done.stdout}{done.stderr}")
    return done.stdout


def until(read, wanted=True, seconds=60):
    """Waits until `read` returns the wanted value. Returns how many seconds that took."""
    began = time.monotonic()
    while True:
        try:
            found = read()
        except (Failure, OSError, http.client.HTTPException) as error:
            found = error
        if found == wanted:
            return time.monotonic() - began
        if time.monotonic() > began + seconds:
            raise Failure(f"wanted {wanted!r:.600}, but after {seconds} s it is {found!r:.600}")
        time.sleep(0.05)


class ControlPlane:
    def __init__(self, directory):
        self.directory, self.running = directory, {}
        self.port, self.token = free_port(), secrets.token_hex()
        self.ca, pem, key = (directory / name for name in ("ca.pem", "api.pem", "api.key"))
        # rustls refuses a server whose certificate is that of a CA.
        new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
        leaf = f"-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        for name, more in [("ca", ""), ("api", leaf)]:
            output(*f"{new} -subj /CN={name} -out {name}.pem -keyout {name}.key {more}".split(), cwd=directory)
        self.trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.trust.load_verify_locations(self.ca)
        (directory / "users").write_text(f"{self.token},admin,1,system:masters\n")
        os.environ.update(KUBECONFIG=self.kubeconfig("admin", self.token), KUBECACHEDIR=str(directory / "kubectl"))
        etcd = f"http://{HOST}:{self.port + 1000}"
        self.flags = {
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
                "token-auth-file": directory / "users",
                "authorization-mode": "RBAC",
                "enable-admission-plugins": "OwnerReferencesPermissionEnforcement",  # the strictest case for the roles
                "service-account-issuer": "https://test.invalid",
                "service-account-key-file": pem,
                "service-account-signing-key-file": key,
            },
            CONTROLLERS: {
                "kubeconfig": os.environ["KUBECONFIG"],
                "controllers": "endpoint,endpointslice,endpointslicemirroring,garbagecollector,serviceaccount,statefulset",
                "leader-elect": "false",
                "secure-port": 0,
            },
        }

    def kubeconfig(self, name, token):
        parts = {
            "cluster": {"server": f"https://{HOST}:{self.port}", "certificate-authority": str(self.ca)},
            "user": {"token": token},
            "context": {"cluster": name, "user": name},
        }
        config = {f"{kind}s": [{"name": name, kind: part}] for kind, part in parts.items()}
        file = self.directory / f"{name}.kubeconfig"
        file.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": name, **config}))
        return str(file)

    def start(self, name):
        flags = [f"--{flag}={value}" for flag, value in self.flags[name].items()]
        self.running[name] = Process(name, [name, *flags], self.directory / name, stdout=subprocess.DEVNULL)
        if path := {API_SERVER: "/readyz", CONTROLLERS: "/api/v1/namespaces/default/serviceaccounts/default"}.get(name):
            until(lambda: bool(self.call("GET", path)), seconds=180)

    def call(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with contextlib.closing(http.client.HTTPSConnection(HOST, self.port, timeout=30, context=self.trust)) as api:
            api.request(method, path, body and json.dumps(body), {"Authorization": f"Bearer {self.token}", "Content-Type": kind})
            answer = api.getresponse()
            text = answer.read().decode()
        if answer.status >= 300:
            raise Failure(f"{method} {path}: {text}")
        return json.loads(text) if text.startswith("{") else text


@contextlib.contextmanager
def control_plane():
    """The logs stay after a failure."""
    install()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    plane = ControlPlane(Path(tempfile.mkdtemp(prefix="roster-kubernetes-")))
    try:
        for name in plane.flags:
            plane.start(name)
        yield plane
    except BaseException:
        print(f"the logs are in {plane.directory}", file=sys.stderr)
        raise
    finally:
        for process in plane.running.values():
            process.kill()
    shutil.rmtree(plane.directory)


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    with control_plane():
        if code := subprocess.call(sys.argv[1:]):
            sys.exit(code)
