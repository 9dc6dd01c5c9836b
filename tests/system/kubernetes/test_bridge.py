"""The bridge, with three nodes and a real control plane.

The binary needs the feature `kubernetes`. The tests share the cluster, and each uses services with
names of its own. In a list of instances, `!` marks an unhealthy one.
"""

import logging
import time
from functools import partial

import pytest

from harness import ROOT, sdks
from harness.commands import run
from harness.stage import Stage
from kubernetes.control_plane import API_SERVER, CONTROLLERS, KUBERNETES, eventually
from kubernetes.world import (
    CORE,
    HTTP,
    LABEL,
    LINGER,
    MANAGED_BY,
    SERVICE_NAME,
    SLICES,
    World,
    consistently,
    paused,
)

pytestmark = [pytest.mark.needs(KUBERNETES), pytest.mark.timeout(900)]
log = logging.getLogger(__name__)


@pytest.fixture(scope="module")
def shared_world(roster, plane):
    with Stage(roster, plane.directory) as stage:
        yield World(plane, stage)


@pytest.fixture
def world(shared_world):
    """After the test, checks that no revision has lacked a pod of the fleet."""
    yield shared_world
    shared_world.need(shared_world.fleet)


def slice_path(endpoint_slice):
    return f"{SLICES}/{endpoint_slice['metadata']['name']}"


def test_import_takes_health_from_serving_and_has_the_zone(world):
    world.create_service("health", publishNotReadyAddresses=True)
    first = world.create_pod("health", "10.1.0.1")
    second = world.create_pod("health", "10.1.0.2", ready=False)
    world.wait_for_list("health", "10.1.0.1:8080", "10.1.0.2:8080!")
    assert all(host["metadata"]["zone"] == "east" for host in world.hosts("health"))

    world.set_ready(second, True)
    world.wait_for_list("health", "10.1.0.1:8080", "10.1.0.2:8080")

    world.terminate(first)
    world.wait_for_list("health", "10.1.0.2:8080")

    world.set_ready(second, False, phase="Failed")
    world.wait_for_list("health")


def test_import_reads_slices_without_conditions_or_ports(world):
    world.create_service("odd", ports=[HTTP | {"targetPort": "web"}])
    world.create_pod("odd", "10.2.0.1")
    world.create_pod("odd", "10.2.0.2", ports=[{"name": "web", "containerPort": 81}])
    world.create_slice("odd", "person", "10.2.0.3")
    world.create_slice("odd", "person", "10.2.0.4", conditions={"ready": False})
    world.create_slice("odd", "roster-other", "10.2.0.5")

    world.wait_for_list("odd", "10.2.0.2:81", "10.2.0.3:8080", "10.2.0.4:8080!")


def test_import_follows_label_namespace_and_annotations(world):
    for namespace, label in [("private", "true"), ("default", "false"), ("shop", "true")]:
        world.create_service(
            "cart", namespace, label=label, ports=[HTTP, {"name": "rpc", "port": 90}]
        )
        world.create_pod("cart", "10.3.0.1", namespace=namespace)
    world.wait_for_list("cart", "10.3.0.1:8080", namespaceId="shop")
    assert not world.listed("cart")
    assert not world.listed("cart", namespaceId="private")

    # Annotations choose the name and the port.
    names = {
        "roster/namespace": "prod",
        "roster/group": "G",
        "roster/service": "Basket",
        "roster/port": "none",
    }
    world.edit_service("cart", {"labels": {LABEL: "true"}, "annotations": names})
    eventually(lambda: world.reports("default/cart: it has no port"))

    for port, number in [("rpc", 90), ("80", 8080)]:
        world.edit_service("cart", {"annotations": {"roster/port": port}})
        world.wait_for_list("G@@Basket", f"10.3.0.1:{number}", namespaceId="prod")
    assert not world.reports("default/cart")

    # They cannot choose a namespace that the settings do not allow.
    world.edit_service("cart", {"annotations": {"roster/namespace": "shop"}})
    eventually(lambda: world.reports("does not map default to the namespace shop"))
    assert not world.listed("G@@Basket", namespaceId="shop")

    # The import ends with the label, or with the service.
    world.edit_service("cart", {"labels": {LABEL: None}})
    world.call("DELETE", "/api/v1/namespaces/shop/services/cart")
    world.wait_for_list("G@@Basket", namespaceId="prod")
    world.wait_for_list("cart", namespaceId="shop")


def test_import_ends_with_a_lost_selector_or_an_external_name(world):
    for name, spec in [
        ("lost", {"selector": None}),
        ("alias", {"type": "ExternalName", "externalName": "a.invalid"}),
    ]:
        world.create_service(name)
        world.create_pod(name, "10.4.0.1")
        world.wait_for_list(name, "10.4.0.1:8080")

        world.edit_service(name, **spec)
        world.wait_for_list(name)
        assert world.slices(name, "endpointslice-controller")[0]["endpoints"]
        assert not world.exported(name)

    eventually(
        lambda: (
            world.reports("default/lost: lost-") and world.reports("default/alias: an ExternalName")
        )
    )


def test_import_joins_persistent_instances(world):
    world.register("mixed", "127.0.0.1", world.plane.port, ephemeral="false")
    world.wait_for_list("mixed", f"127.0.0.1:{world.plane.port}")

    world.create_service("mixed")
    world.create_pod("mixed", "10.4.1.1")
    world.wait_for_list("mixed", f"127.0.0.1:{world.plane.port}", "10.4.1.1:8080")


@pytest.mark.needs(sdks.PYTHON)
def test_drain_covers_what_a_pod_registers_again_and_again(world, stage):
    world.create_service("orders", ports=[HTTP, {"name": "rpc", "port": 90}])
    pod = world.create_pod("orders", "10.5.0.1")
    sdk = stage.launch(sdks.PYTHON, world.nodes[1].address, "publish", "by-sdk", "10.5.0.1:90")
    sdk.expect("READY", 90)
    for port in (8080, 70):
        world.register("orders", "10.5.0.1", port)
    world.wait_for_list("orders", "10.5.0.1:8080", "10.5.0.1:70")
    world.wait_for_list("by-sdk", "10.5.0.1:90")

    world.terminate(pod)
    took = world.wait_for_list("by-sdk") + world.wait_for_list("orders", "10.5.0.1:70")

    for command in ("register", "update 2"):
        sdk.command(command)
        world.register("orders", "10.5.0.1")
        time.sleep(1)  # or the next lines may see the lists from before
        world.wait_for_list("by-sdk")
        world.wait_for_list("orders", "10.5.0.1:70")

    world.remove(pod)
    consistently(lambda: world.listed("by-sdk") + world.listed("orders"), ["10.5.0.1:70"])
    log.info("drained after %.2f s", took)


def test_drain_spares_a_new_pod_at_the_same_address(world):
    for name in ("reused", "successor"):
        world.create_service(name)
    for ip, app in [("10.6.0.1", "reused"), ("10.6.0.2", "successor")]:
        old = world.create_pod("reused", ip)
        own = f"own-{app}"
        world.register(own, ip)
        world.wait_for_list(own, f"{ip}:8080")

        world.terminate(old)
        world.wait_for_list(own)

        world.create_pod(app, ip, name=f"new-{ip}")
        world.wait_for_list(own, f"{ip}:8080")
        world.wait_for_list(app, f"{ip}:8080")
        world.register(own, ip, weight=2)
        consistently(partial(world.listed, own), [f"{ip}:8080"], 2)


def test_drain_covers_both_families_and_import_only_the_first(world):
    world.create_service("dual", ipFamilyPolicy="RequireDualStack", ipFamilies=["IPv6", "IPv4"])
    pod = world.create_pod("dual", "10.7.0.1", "fd00::7")
    forms = ["10.7.0.1", "[fd00::7]", "FD00:0:0:0:0:0:0:7%eth0"]
    for ip in forms:
        world.register("dual-own", ip)
    world.wait_for_list("dual-own", *[f"{ip}:8080" for ip in forms])
    world.wait_for_list("dual", "fd00::7:8080")
    consistently(lambda: world.listed("dual"), ["fd00::7:8080"], 2)

    world.terminate(pod)
    world.wait_for_list("dual-own")


def test_export_leaves_out_only_bad_addresses(world):
    service = world.create_service(
        "db", selector=None, ports=[{"name": "sql", "port": 5432, "appProtocol": "postgres"}]
    )
    bad = ["127.0.0.1", "0.0.0.0", "169.254.1.1", "224.0.0.1", "::1", "fe80::1", "ff02::1"]
    bad += ["db.invalid", "010.1.1.1", "::ffff:127.0.0.1", service["spec"]["clusterIP"]]
    good = ["10.8.0.1", "::ffff:10.8.0.1"]
    good += ["FD00:0:0:0:0:0:0:1", "fd00::1", "[fd00::2]", "fd00::3%eth0"]
    for ip in bad + good:
        world.register("db", ip, 1)
    world.register("db", "10.8.0.1", 1, clusterName="other")
    world.register("db", "10.8.0.3", 0)
    world.register("db", "10.8.0.4", enabled="false")
    world.register("db", "10.8.0.5", weight=0)
    world.register("db", "10.8.0.6", healthy="false")
    world.register("db", "10.8.0.2", 2)

    world.wait_for_export("db", "10.8.0.1:1", "10.8.0.2:2", "fd00::1:1", "fd00::2:1", "fd00::3:1")
    status = [world.stage.roster, "site", "status", "--server", world.nodes[0].address]
    eventually(lambda: run(*status).count("is skipped"), len(bad) + 1)
    for item in world.slices("db"):
        assert [(port["name"], port["appProtocol"]) for port in item["ports"]] == [
            ("sql", "postgres")
        ]
        for endpoint in item["endpoints"]:
            assert endpoint["conditions"] == {"ready": True, "serving": True, "terminating": False}

    # The slices follow the port of the service, and an empty slice is deleted.
    world.edit_service("db", ports=[{"port": 5432}])
    world.register("db", "10.8.0.2", 2, "DELETE")
    eventually(
        lambda: [item["ports"] for item in world.slices("db")],
        [[{"name": "", "port": 1, "protocol": "TCP"}]] * 2,
    )


def export_one_instance(world, name):
    """An exported service with one instance."""
    world.create_service(name, selector=None)
    world.register(name, "10.9.0.1")
    world.wait_for_export(name, "10.9.0.1:8080")


def test_export_undoes_the_edits_of_people(world):
    export_one_instance(world, "edited")
    edits = [
        {"endpoints": [{"addresses": ["10.9.9.9"]}]},
        {"ports": [{"port": 1}]},
        {"metadata": {"ownerReferences": None}},
    ]
    edits += [
        {"metadata": {"labels": {label: "other"}}} for label in (LABEL, MANAGED_BY, SERVICE_NAME)
    ]
    [before] = world.slices("edited")

    def contents():
        return [slice_content(item) for item in world.slices("edited")]

    for edit in edits:
        world.call("PATCH", slice_path(before), edit)
        eventually(contents, [slice_content(before)], 20)

    world.call("DELETE", slice_path(before))
    eventually(contents, [slice_content(before)], 20)


def slice_content(item):
    """The parts of a slice that the bridge writes."""
    metadata = item["metadata"]
    return item["endpoints"], item["ports"], metadata["labels"], metadata.get("ownerReferences")


def test_export_deletes_only_its_own_slices(world):
    export_one_instance(world, "shared")
    foreign = [
        world.create_slice("shared", "person", "10.9.0.2"),
        world.create_slice("shared", "roster-other", "10.9.0.3"),
    ]

    for change, back in [
        ({"selector": {"app": "none"}}, {"selector": None}),
        ({"metadata": {"labels": {LABEL: None}}}, {}),
    ]:
        world.wait_for_export("shared", "10.9.0.1:8080", "10.9.0.3:8080")
        world.edit_service("shared", **change)
        world.wait_for_export("shared", "10.9.0.3:8080")
        world.edit_service("shared", **back)

    assert [world.call("GET", slice_path(item)) for item in foreign] == foreign
    world.wait_for_list("shared", "10.9.0.1:8080")


def test_export_follows_a_recreated_service(world):
    export_one_instance(world, "again")
    with paused(world.plane.running[CONTROLLERS]), paused(world.bridging_node().process):
        world.call("DELETE", f"{CORE}/services/again")
        uid = world.create_service("again", selector=None)["metadata"]["uid"]
    eventually(
        lambda: [
            owner["uid"]
            for item in world.slices("again")
            for owner in item["metadata"]["ownerReferences"]
        ],
        [uid],
    )

    world.call("DELETE", f"{CORE}/services/again")
    world.wait_for_export("again")


def test_export_splits_more_than_1000_endpoints(world):
    name = "l" * 63
    ips = [f"10.10.{number // 250}.{number % 250}" for number in range(1100)]
    world.create_service(name, selector=None)
    for part in (ips[:700], ips[700:]):
        for ip in part:
            world.register(name, ip)
        eventually(lambda last=part[-1]: f"{last}:8080" in world.exported(name))
    world.wait_for_export(name, *[f"{ip}:8080" for ip in ips])

    # One change rewrites only one slice.
    before = world.slices(name)
    world.register(name, ips[0], method="DELETE")
    world.wait_for_export(name, *[f"{ip}:8080" for ip in ips[1:]])
    assert len([item for item in world.slices(name) if item not in before]) == 1


def test_roles_without_writing_still_import(world):
    world.install_chart(write="false")
    rights = ["kubectl", "auth", "can-i", "--list", "--as", "system:serviceaccount:registry:roster"]
    eventually(lambda: "patch" in run(*rights), False)

    world.create_service("denied", selector=None)
    world.register("denied", "10.11.0.1")
    eventually(lambda: world.reports("forbidden"))

    world.create_service("allowed")
    world.create_pod("allowed", "10.11.0.2")
    world.wait_for_list("allowed", "10.11.0.2:8080")

    world.install_chart()
    world.wait_for_export("denied", "10.11.0.1:8080")
    eventually(lambda: world.reports("forbidden"), False)


def test_roles_of_the_plain_manifests_and_for_all_namespaces(world):
    world.create_service("inside", "private")
    world.create_pod("inside", "10.11.0.3", namespace="private")
    run("kubectl", "-n", "private", "apply", "-f", ROOT / "deploy/kubernetes.yaml")
    world.install_chart("shop", "*", "false")

    for namespace in ("private", "shop"):
        [node] = world.start_cluster(1, namespace)
        eventually(
            partial(world.listed, "inside", namespaceId="private", node=node), ["10.11.0.3:8080"]
        )
        node.kill()


@pytest.fixture(scope="module")
def fleet(shared_world):
    """250 pods, which must be available in every revision from now on, and an exported service."""
    shared_world.create_service("fleet")
    grow_fleet(shared_world, *[f"10.20.0.{number}" for number in range(250)])
    export_one_instance(shared_world, "outside")


def grow_fleet(world, *ips):
    for ip in ips:
        world.create_pod("fleet", ip)
    world.need(world.fleet | set(ips))


def release_pods(world, count):
    """The oldest pods, which may go now."""
    ips = sorted(world.fleet)[:count]
    world.need(world.fleet - set(ips))
    return [f"{CORE}/pods/fleet-{ip}" for ip in ips]


def wait_for_fleet(world):
    for watch in world.watches.values():
        watch.wait_for_exactly(world.fleet)


@pytest.mark.usefixtures("fleet")
def test_fleet_of_250_pods_rolls(world):
    for step in range(10):
        grow_fleet(world, *[f"10.21.{step}.{number}" for number in range(25)])
        old = release_pods(world, 25)
        for pod in old:
            world.terminate(pod)
        wait_for_fleet(world)
        for pod in old:
            world.remove(pod)

    eventually(lambda: world.status()["held"], 0)
    log.info("%d revisions checked", sum(watch.revisions for watch in world.watches.values()))


@pytest.mark.usefixtures("fleet")
def test_fleet_changes_its_ports_and_loses_a_slice(world):
    for ports in (
        [HTTP | {"appProtocol": "http"}],
        [HTTP | {"targetPort": 81}],
        [HTTP, {"name": "rpc", "port": 90}],
    ):
        before = world.slices("fleet", "")[0]["ports"]
        world.edit_service("fleet", ports=ports)
        eventually(
            lambda old=before: all(item["ports"] != old for item in world.slices("fleet", ""))
        )
        world.wait_for_list("fleet", *[f"{ip}:{ports[0]['targetPort']}" for ip in world.fleet])

    # For a while, the slices have the old name of the port.
    with paused(world.plane.running[CONTROLLERS]):
        world.edit_service("fleet", ports=[HTTP | {"name": "renamed"}])
        time.sleep(LINGER)
    eventually(
        lambda: {item["ports"][0]["name"] for item in world.slices("fleet", "")}, {"renamed"}
    )
    consistently(lambda: len(world.listed("fleet")), len(world.fleet))

    world.call("DELETE", slice_path(world.slices("fleet", "")[0]))
    consistently(lambda: len(world.listed("fleet")), len(world.fleet))


@pytest.mark.usefixtures("fleet")
def test_fleet_outlives_a_restart_of_the_api_server(world):
    slices = world.slices("outside")
    export_one_instance(world, "meanwhile")

    world.plane.running[API_SERVER].kill()
    world.wait_for_state("stale")
    world.register("meanwhile", "10.9.0.2")
    time.sleep(LINGER)

    world.plane.start(API_SERVER)
    took = world.wait_for_export("meanwhile", "10.9.0.1:8080", "10.9.0.2:8080")
    world.remove(*release_pods(world, 1))
    grow_fleet(world, "10.22.0.1")
    wait_for_fleet(world)
    assert world.slices("outside") == slices
    log.info("writes %.1f s after the server is ready", took)


@pytest.mark.usefixtures("fleet")
def test_fleet_outlives_a_silent_api_server(world):
    slices = world.slices("outside")
    eventually(lambda: world.metric("roster_origin_stale"), 0)

    with paused(world.plane.running[API_SERVER]):
        took = eventually(
            lambda: (world.status()["state"], world.metric("roster_origin_stale")), ("stale", 1), 30
        )
        consistently(lambda: world.status()["state"], "stale", 20)

    eventually(lambda: world.metric("roster_origin_stale"), 0)
    grow_fleet(world, "10.22.0.2")
    assert world.slices("outside") == slices
    log.info("noticed after %.1f s", took)


@pytest.mark.usefixtures("fleet")
def test_fleet_outlives_the_bridging_node(world):
    slices = world.slices("outside")
    node = world.bridging_node()
    ip = min(world.fleet)
    world.register("fleet-own", ip)
    world.wait_for_list("fleet-own", f"{ip}:8080")

    # Pods change while no node is bridging.
    ending, ended = release_pods(world, 2)
    world.kill(node)
    began = time.monotonic()
    world.terminate(ending)
    world.remove(ended)
    grow_fleet(world, "10.22.0.3")
    took = time.monotonic() - began
    world.wait_for_list("fleet-own")
    wait_for_fleet(world)
    consistently(lambda: len(world.listed("fleet")), len(world.fleet), 45)  # longer than a lease

    # The node returns, and takes the bridge back.
    world.revive(node)
    eventually(lambda: world.status()["node"], node.address)
    grow_fleet(world, "10.22.0.4")
    consistently(lambda: world.listed("fleet"), sorted(f"{ip}:8080" for ip in world.fleet))
    assert world.slices("outside") == slices
    log.info("taken over after %.1f s", took)


@pytest.mark.usefixtures("fleet")
def test_fleet_is_followed_without_a_majority_and_after_a_full_restart(world):
    def port_name():
        return world.slices("split")[0]["ports"][0]["name"]

    slices = world.slices("outside")
    last = world.bridging_node()
    export_one_instance(world, "split")

    # Without a quorum, the last node still imports, but writes no slices.
    others = [node for node in world.nodes if node is not last]
    for node in others:
        world.kill(node)
    eventually(lambda: world.reports("no majority"))
    grow_fleet(world, "10.22.0.5")
    world.edit_service("split", ports=[HTTP | {"name": "later"}])
    consistently(port_name, "http")

    # After a restart of all nodes, their first lists are complete.
    world.kill(last)
    world.revive(last, *others)
    assert all(len(world.listed("fleet", node=node)) == len(world.fleet) for node in world.nodes)
    grow_fleet(world, "10.22.0.6")
    eventually(port_name, "later")
    consistently(lambda: world.slices("outside"), slices)


def slice_requests(world, verb):
    """The API server's counters of the requests for slices."""
    lines = world.call("GET", "/metrics").splitlines()
    counters = [line for line in lines if line.startswith("apiserver_request_total")]
    return [line for line in counters if '"endpointslices"' in line and f'verb="{verb}"' in line]


def activity(world):
    """The counters that stand still at rest."""
    logs = [(node.directory / "stderr").read_text() for node in world.nodes]
    return {
        "writes at the API server": slice_requests(world, "APPLY")
        + slice_requests(world, "DELETE"),
        "writes of the bridge": world.metric("roster_origin_writes_total"),
        "interruptions": [text.count("cannot follow") for text in logs],
        "revisions": [watch.revisions for watch in world.watches.values()],
        "Raft entries": world.metric("roster_raft_applied_index"),
    }


@pytest.mark.usefixtures("fleet")
def test_at_rest_nothing_is_written(world):
    time.sleep(LINGER)
    before = activity(world)
    listings = slice_requests(world, "LIST")
    assert before["writes at the API server"]

    # The bridge lists everything anew every five minutes.
    time.sleep(310)

    assert slice_requests(world, "LIST") != listings
    assert activity(world) == before
