"""Checks each file of deploy/ with the program that reads it, or by the same rules.

No node is started. Some programs come from the system, and their tests are skipped without them:

    apt-get install nginx-light libnginx-mod-stream haproxy prometheus systemd
"""

import json
import re
from itertools import product
from pathlib import Path

import pytest
import yaml

from deploy.guides import GUIDES, Block, read_steps
from deploy.hosts import DEPLOY
from deploy.tools import COMPOSE, HELM, HERE, PYTHON_TOOLS, find_tool
from harness import ROOT
from harness.commands import CommandError, run

CHART = DEPLOY / "helm/roster"
MANIFESTS = DEPLOY / "kubernetes.yaml"
PROMETHEUS = DEPLOY / "prometheus"
# The oldest that the manifests support, one in between, and the newest that the validator knows.
KUBERNETES_VERSIONS = ["1.27", "1.32", "1.37"]
MANIFESTS_HEADER = (
    "# Generated from helm/roster by `make manifests`. Do not edit. The chart has the explanations."
)
# The plain manifests have no comments, and none of the labels and annotations for Helm.
CHART_ONLY = (
    "#",
    "app.kubernetes.io/version:",
    "app.kubernetes.io/managed-by:",
    "helm.sh/chart:",
    "checksum/",
)
# Values that reach the other branches of the templates.
OTHER_VALUES = [
    "antiAffinity=preferred",
    "persistence.storageClass=fast",
    "replicas=5",
    "maxVoters=3",
    "service.type=LoadBalancer",
    "image.tag=v2",
    "networkPolicy.enabled=false",
    "nodeSelector.disk=local",
    "priorityClassName=high",
    "imagePullSecrets[0].name=registry",
    "tolerations[0].operator=Exists",
    "service.annotations.a=b",
    "settings.tls=only",
    "bridge.namespaces={a,b}",
    "bridge.writeSlices=true",
    "encryption.existingSecret=keys",
    "backup.enabled=true",
    "backup.persistence.storageClass=slow",
]
SSD = {"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}
# Values that adapt the pods. `None` removes a default.
POD_VALUES = {
    "auth": {"existingSecret": "logins"},
    "tls": {"existingSecret": "pems"},
    "podLabels": {"team": "platform"},
    "affinity": {
        "nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [SSD]}
        }
    },
    "podSecurityContext": {"runAsUser": 1000680000, "fsGroup": None},
    "extraEnv": [{"name": "TZ", "value": "UTC"}],
    "extraVolumes": [{"name": "provider", "configMap": {"name": "provider-ca"}}],
    "extraVolumeMounts": [{"name": "provider", "mountPath": "/etc/provider"}],
    "backup": {"enabled": True},
}
# The highest exposure that `systemd-analyze security` may report. 0 is best.
EXPOSURE = 20


@pytest.fixture(autouse=True)
def scratch_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def scratch_file(name, text):
    path = Path(name).resolve()
    path.write_text(text)
    return path


def helm(*arguments):
    # A Helm that was built from its Go module assumes an old version of Kubernetes.
    return run(HELM.path, *arguments, "--kube-version", "1.34.0")


def render_chart(*values, release="roster"):
    return helm("template", release, CHART, *(f"--set={value}" for value in values))


def render_files(*files):
    """Renders the chart with a file for each dictionary of values. Returns the objects by kind."""
    flags = []
    for number, values in enumerate(files):
        flags.append(f"--values={scratch_file(f'values-{number}.yaml', json.dumps(values))}")
    text = helm("template", "roster", CHART, *flags)
    return {item["kind"]: item for item in yaml.safe_load_all(text) if item}


def validate_objects(text, versions=KUBERNETES_VERSIONS):
    file = scratch_file("objects.yaml", text)
    for version in versions:
        run(find_tool("kubernetes-validate"), "--strict", "-k", version, file)


@pytest.mark.needs(COMPOSE)
def test_compose_file():
    # The tool takes no variables from the environment, so the required password gets a default.
    text = (DEPLOY / "compose/compose.yaml").read_text().replace("PASSWORD:?", "PASSWORD:-")
    project = yaml.safe_load(run(COMPOSE.path, scratch_file("compose.yaml", text)))
    for service in project["services"].values():
        assert service["read_only"]
        assert service["cap_drop"] == ["ALL"]

    # Prove that the tool checks something.
    misspelled = scratch_file("compose.yaml", text.replace("read_only: true", "readonly: true"))
    with pytest.raises(CommandError):
        run(COMPOSE.path, misspelled)


@pytest.mark.needs(PYTHON_TOOLS)
def test_dockerfile():
    run(find_tool("hadolint"), "--failure-threshold", "style", "Dockerfile", cwd=DEPLOY)


@pytest.mark.needs(HELM)
def test_manifests_are_current(pytestconfig):
    lines = [MANIFESTS_HEADER]
    for line in render_chart().splitlines():
        if line.strip() and not line.lstrip().startswith(CHART_ONLY):
            lines.append(line)
    generated = "\n".join(lines).replace("  annotations:\nspec:", "spec:") + "\n"

    if pytestconfig.getoption("write_manifests", default=False):
        MANIFESTS.write_text(generated)
    assert MANIFESTS.read_text() == generated, "the chart has changed: run `make manifests`"


@pytest.mark.needs(PYTHON_TOOLS)
def test_manifests_are_valid():
    validate_objects(MANIFESTS.read_text())
    validate_objects((DEPLOY / "kubernetes-restore.yaml").read_text())


@pytest.mark.needs(PYTHON_TOOLS)
@pytest.mark.parametrize(
    ("good", "bad"),
    [("replicas: 3", "replicas: three"), ("maxUnavailable", "maxUnavailble")],
    ids=["wrong-type", "unknown-field"],
)
def test_validator_notices_a_planted_fault(good, bad):
    with pytest.raises(CommandError):
        validate_objects(MANIFESTS.read_text().replace(good, bad), KUBERNETES_VERSIONS[:1])


@pytest.mark.parametrize(
    ("pod_ip", "host"), [("10.244.0.7", "0.0.0.0"), ("fd00:10:244::7", "::")], ids=["ipv4", "ipv6"]
)
def test_pods_listen_in_the_family_of_their_address(pod_ip, host):
    """Runs the start script as a kubelet would, with a `roster` that prints its arguments."""
    objects = {item["kind"]: item for item in yaml.safe_load_all(MANIFESTS.read_text())}
    container = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]
    stand_in = scratch_file("roster", '#!/bin/sh\necho "$@"\n')
    stand_in.chmod(0o755)

    fields = {"metadata.name": "roster-0", "metadata.namespace": "a", "status.podIP": pod_ip}
    environment = {"PATH": str(stand_in.parent)}
    for variable in container["env"]:
        if "value" in variable:
            environment[variable["name"]] = variable["value"]
        elif reference := variable["valueFrom"].get("fieldRef"):
            environment[variable["name"]] = fields[reference["fieldPath"]]

    arguments = run(*container["command"], *container["args"], env=environment).split()
    assert arguments[arguments.index("--host") + 1] == host
    assert "--peers" in arguments


@pytest.mark.needs(HELM)
def test_chart_passes_lint():
    helm("lint", "--strict", CHART)


@pytest.mark.needs(HELM, PYTHON_TOOLS)
@pytest.mark.parametrize(
    ("release", "values"), [("roster", []), ("other", OTHER_VALUES)], ids=["defaults", "others"]
)
def test_chart_renders_valid_objects(release, values):
    validate_objects(render_chart(*values, release=release))


@pytest.mark.needs(HELM, PYTHON_TOOLS)
@pytest.mark.parametrize(
    ("value", "has_bridge"),
    [("bridge.namespaces={*}", True), ("bridge.enabled=false", False)],
    ids=["all-namespaces", "disabled"],
)
def test_chart_grants_access_only_for_the_bridge(value, has_bridge):
    text = render_chart(value)

    validate_objects(text)
    for part in ("Role", "automountServiceAccountToken: true", "ROSTER_KUBERNETES"):
        assert (part in text) == has_bridge


@pytest.mark.needs(HELM)
def test_chart_merges_the_settings_of_several_files():
    first = {"max_connections": 20_000_000, "auth": "on", "dns_zone": "a"}
    second = {"cors_origins": ["*"], "public_metric_names": True, "oidc_client_id": 'a"b'}
    objects = render_files({"settings": first}, {"settings": second | {"dns_zone": None}})

    assert objects["ConfigMap"]["data"]["roster.toml"].splitlines() == [
        'auth = "on"',
        'cors_origins = ["*"]',
        'log_format = "json"',
        "max_connections = 20000000",
        r'oidc_client_id = "a\"b"',
        "public_metric_names = true",
    ]


@pytest.mark.needs(HELM, PYTHON_TOOLS)
def test_chart_adapts_the_pods():
    objects = render_files(POD_VALUES)
    validate_objects(yaml.safe_dump_all(objects.values()))

    template = objects["StatefulSet"]["spec"]["template"]
    node = template["spec"]
    container = node["containers"][0]
    assert template["metadata"]["labels"]["team"] == "platform"
    assert "podAntiAffinity" in node["affinity"], "the chart's own rule stays"
    assert POD_VALUES["extraEnv"][0] in container["env"]
    assert POD_VALUES["extraVolumeMounts"][0] in container["volumeMounts"]
    volumes = {volume["name"]: volume for volume in node["volumes"]}
    assert volumes["provider"] == POD_VALUES["extraVolumes"][0]
    assert volumes["certificates"]["secret"]["secretName"] == "pems"
    assert not volumes["certificates"]["secret"]["optional"], "a typo must stop the pod"
    assert "if true; then\n  set -- --certificates" in container["args"][0]

    backup = objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    for pod in (node, backup):
        assert pod["affinity"]["nodeAffinity"] == POD_VALUES["affinity"]["nodeAffinity"]
        assert pod["securityContext"]["runAsUser"] == 1000680000
        assert pod["securityContext"]["runAsNonRoot"]
        assert "fsGroup" not in pod["securityContext"]
        env = {variable["name"]: variable for variable in pod["containers"][0]["env"]}
        assert env["ROSTER_ADMIN_PASSWORD"]["valueFrom"]["secretKeyRef"]["name"] == "logins"


@pytest.mark.needs(HELM)
def test_a_given_anti_affinity_replaces_that_of_the_chart():
    term = {"topologyKey": "rack", "labelSelector": {}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    objects = render_files({"affinity": affinity})

    assert objects["StatefulSet"]["spec"]["template"]["spec"]["affinity"] == affinity


@pytest.mark.needs(HELM)
@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replica": 3}, "replica"),
        ({"auth": {"password": "secret"}}, "password"),
        ({"settings": {"auth": True}}, "auth"),  # YAML reads `on` without quotes like this
        ({"settings": {"kubernetes_namespaces": "a"}}, "bridge.namespaces"),
        ({"podLabels": {"app.kubernetes.io/name": "a"}}, "podLabels cannot change"),
    ],
    ids=["unknown", "secret-itself", "unquoted-on", "bridge-without-roles", "selector"],
)
def test_chart_rejects_a_wrong_value(values, message):
    with pytest.raises(CommandError, match=message):
        render_files(values)


def test_nginx_config():
    nginx = find_tool("nginx")
    if not Path("/usr/share/nginx/modules-available/mod-stream.conf").exists():
        pytest.skip("needs the stream module of nginx")
    run(nginx, "-t", "-q", "-c", DEPLOY / "proxy/nginx.conf")


def test_haproxy_config():
    run(find_tool("haproxy"), "-c", "-q", "-f", DEPLOY / "proxy/haproxy.cfg")


@pytest.mark.needs(PYTHON_TOOLS)
def test_envoy_config():
    validate = [find_tool("envoy"), "--mode", "validate", "--log-level", "error", "-c"]
    config = DEPLOY / "proxy/envoy.yaml"
    run(*validate, config)

    # Prove that Envoy checks something.
    misspelled = config.read_text().replace("idle_timeout: 600s", "idle_time: 600s")
    with pytest.raises(CommandError):
        run(*validate, scratch_file("envoy.yaml", misspelled))


def test_prometheus_config():
    promtool = find_tool("promtool")
    run(promtool, "check", "config", "prometheus.yml", cwd=PROMETHEUS)
    run(promtool, "check", "rules", "roster.rules.yml", cwd=PROMETHEUS)


def test_prometheus_config_for_kubernetes():
    # Debian's Prometheus cannot discover pods, so that part of the file is replaced.
    text = (PROMETHEUS / "kubernetes.yml").read_text()
    pod_discovery = "kubernetes_sd_configs:\n  - role: pod"
    assert pod_discovery in text
    text = text.replace(pod_discovery, "http_sd_configs:\n  - url: http://pods")

    scratch_file("roster.rules.yml", (PROMETHEUS / "roster.rules.yml").read_text())
    run(find_tool("promtool"), "check", "config", scratch_file("kubernetes.yml", text))


def test_alert_rules():
    run(find_tool("promtool"), "test", "rules", "roster.rules.test.yml", cwd=HERE)


def test_dashboard_panels_have_their_own_id_and_place():
    """tests/cluster/deploy.rs checks their metrics."""
    panels = json.loads((DEPLOY / "grafana/roster.json").read_text())["panels"]
    ids = [panel["id"] for panel in panels]
    assert len(ids) == len(set(ids))

    occupied = set()
    for panel in panels:
        box = panel["gridPos"]
        columns = range(box["x"], box["x"] + box["w"])
        rows = range(box["y"], box["y"] + box["h"])
        cells = set(product(columns, rows))
        assert columns.stop <= 24, panel["title"]
        assert occupied.isdisjoint(cells), panel["title"]
        occupied |= cells


def test_systemd_units():
    units = []
    for name in ("roster.service", "roster-backup.service", "roster-backup.timer"):
        text = (DEPLOY / "systemd" / name).read_text()
        # Roster itself may not be installed here.
        units.append(scratch_file(name, text.replace("/usr/local/bin/roster", "/bin/true")))

    analyze = find_tool("systemd-analyze")
    run(analyze, "verify", "--man=no", *units)
    run(analyze, "security", "--offline=true", f"--threshold={EXPOSURE}", units[0])


@pytest.mark.parametrize("name", ["roster.service", "roster-backup.service"])
def test_units_avoid_what_breaks_on_an_old_systemd(name):
    """An old systemd ignores unknown options and values. These are the cases where that hurts."""
    lines = (DEPLOY / "systemd" / name).read_text().splitlines()

    def values(option):
        return [line.split("=", 1)[1] for line in lines if line.startswith(f"{option}=")]

    assert values("Type") in (["notify"], ["oneshot"])
    assert not (values("Type") == ["oneshot"] and values("Restart")), "rejected before 244"
    assert "infinity" not in values("TimeoutStartSec"), "write 0"
    assert not values("StartLimitIntervalSec"), "write StartLimitInterval"
    assert all(calls.startswith("~") for calls in values("SystemCallFilter")), "an allow list"

    [state] = values("StateDirectory")
    assert values("ReadWritePaths") == [f"/var/lib/{state}"]
    assert f"/var/lib/{state}" in (DEPLOY / "package/debian/postinst").read_text()


def test_system_user():
    run(find_tool("systemd-sysusers"), "--dry-run", DEPLOY / "systemd/roster.sysusers.conf")


@pytest.mark.parametrize("guide", GUIDES, ids=lambda guide: guide.stem)
def test_guide_has_valid_shell_and_names_existing_files(guide):
    for step in read_steps(guide):
        if isinstance(step, Block):
            run("bash", "-n", input=step.text)

    text = guide.read_text()
    named = {ROOT / path for path in re.findall(r"(?:tests/system/)?deploy/[\w./-]*\w", text)}
    linked = {guide.parent / link for link in re.findall(r"\]\(([\w./-]+\.md)", text)}
    assert [path for path in named | linked if not path.exists()] == []
