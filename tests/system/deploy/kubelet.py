"""A Kubernetes cluster whose only worker is the guest.

The guest runs containerd, the kubelet and kube-proxy. The control plane and CoreDNS run beside it.
The network of the pods is a bridge, which enforces no policies.
"""

import json
import secrets
import shutil
from pathlib import Path

from deploy.containers import wait_for
from deploy.guest import GATEWAY
from harness.commands import run
from kubernetes.control_plane import (
    API_SERVER,
    CONTROLLERS,
    SERVER_PACKAGE,
    SERVICE_RANGE,
    ControlPlane,
    Kubernetes,
)

WORKER = Kubernetes(
    "worker",
    ["kubelet", "kube-proxy", "kube-scheduler", "coredns"],
    [SERVER_PACKAGE, "coredns=1.8.4"],
)
POD_RANGE = "10.244.0.0/24"
# The resolver that `.ci/isolated` names. So the tests resolve the names of pods, too.
RESOLVER = "198.18.0.53"
SANDBOX_IMAGE = "registry.example/sandbox:1"
VOLUMES = 24  # each serves one claim, and is not used again

# For as long as these times say, the name of a replaced pod leads to its old address, or to none.
COREFILE = """
.:53 {{
    bind {resolver}
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} admin
        ttl 30
    }}
    cache 30
}}
"""
CONTAINERD = f"""
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{SANDBOX_IMAGE}"
cni.bin_dir = "/usr/lib/cni"
"""
POD_NETWORK = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "type": "bridge",
    "isDefaultGateway": True,
    "ipam": {"type": "host-local", "subnet": POD_RANGE},
}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "clusterDNS": [RESOLVER],
    "clusterDomain": "cluster.local",
    # For `kubectl logs` and `kubectl exec`.
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "tlsCertFile": "/etc/kubernetes/api.pem",
    "tlsPrivateKeyFile": "/etc/kubernetes/api.key",
    "localStorageCapacityIsolation": False,
}

# A worker that shares the kernel must leave its cgroups, profiles and memory management alone.
CONTAINERD_ON_SHARED_KERNEL = """
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
"""
KUBELET_ON_SHARED_KERNEL = {
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "evictionHard": {"nodefs.available": "0%"},
    "failSwapOn": False,
    "imageGCHighThresholdPercent": 100,
    "oomScoreAdj": 500,
}


class GuestCluster(ControlPlane):
    host = GATEWAY

    def __init__(self, directory, guest):
        super().__init__(directory)
        self.guest = guest

    def _flags(self):
        flags = super()._flags()
        flags[API_SERVER] |= {
            "endpoint-reconciler-type": "lease",
            "kubelet-preferred-address-types": "InternalIP",
            # The controller that removes this taint is off, because it evicts from a slow worker.
            "disable-admission-plugins": "TaintNodesByCondition",
        }
        flags[CONTROLLERS]["controllers"] += (
            ",cronjob,disruption,job,namespace,persistentvolume-binder,pvc-protection"
            ",root-ca-cert-publisher"
        )
        flags[CONTROLLERS]["root-ca-file"] = self.ca
        flags["kube-scheduler"] = {
            "kubeconfig": self.admin_kubeconfig,
            "leader-elect": "false",
            "secure-port": 0,
        }
        flags["coredns"] = {"conf": self.directory / "Corefile"}
        return flags

    def start_all(self):
        run("ip", "address", "replace", f"{RESOLVER}/32", "dev", "lo")
        for network in (POD_RANGE, SERVICE_RANGE):
            run("ip", "route", "replace", network, "via", self.guest.address)
        corefile = COREFILE.format(resolver=RESOLVER, kubeconfig=self.admin_kubeconfig)
        (self.directory / "Corefile").write_text(corefile)

        super().start_all()
        self._configure_worker()
        self._start_worker()
        self._create_volumes()

    def _configure_worker(self):
        containerd, kubelet = CONTAINERD, KUBELET
        if self.guest.has_own_kernel:
            self.guest.sh("modprobe -a br_netfilter overlay")
        else:
            containerd += CONTAINERD_ON_SHARED_KERNEL
            kubelet = kubelet | KUBELET_ON_SHARED_KERNEL
        self.guest.sh("sysctl net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1")

        kubeconfig = Path(self.admin_kubeconfig).read_text().replace(str(self.ca), self.ca.name)
        files = {
            "containerd/config.toml": containerd,
            "cni/net.d/pods.conf": json.dumps(POD_NETWORK),
            "kubernetes/kubelet.json": json.dumps(kubelet),
            "kubernetes/kubeconfig": kubeconfig,
        }
        for name in ("ca.pem", "api.pem", "api.key"):
            files[f"kubernetes/{name}"] = (self.directory / name).read_text()
        for path, text in files.items():
            self.guest.write(f"/etc/{path}", text)

        for name in ("kubelet", "kube-proxy"):
            self.guest.sh(f"install {self.guest.share(Path(shutil.which(name)))} /usr/local/bin")

    def _start_worker(self):
        self.callback(self.guest.succeeds, "pkill -x 'containerd|kubelet|kube-proxy'")
        self.guest.start_service("containerd")
        wait_for(lambda: self.guest.succeeds("ctr version"))

        for command in [
            f"kubelet --config /etc/kubernetes/kubelet.json --node-ip {self.guest.address}",
            f"kube-proxy --cluster-cidr {POD_RANGE} --conntrack-max-per-core 0",
        ]:
            self.guest.start_service(f"{command} --kubeconfig /etc/kubernetes/kubeconfig")
        try:
            wait_for(lambda: is_ready(self.call("GET", f"/api/v1/nodes/{self.guest.name}")))
        except AssertionError as failure:
            raise AssertionError(f"no worker: {failure}\n{self.guest.log()}") from None

    def _create_volumes(self):
        """Creates directories of root. Unlike with `hostPath`, the kubelet applies `fsGroup`."""
        names = [f"volume-{secrets.token_hex(4)}" for _ in range(VOLUMES)]
        self.guest.sh(f"cd /srv; mkdir {' '.join(names)}")

        any_worker = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        for name in names:
            spec = {
                "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "5Gi"},
                "local": {"path": f"/srv/{name}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [any_worker]}},
            }
            volume = {"metadata": {"name": name}, "spec": spec}
            self.call("POST", "/api/v1/persistentvolumes", volume)


def is_ready(pod_or_worker):
    conditions = pod_or_worker["status"].get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)
