"""The checks, in the order in which they run. Each can run alone, and may return a figure."""

import time

from control_plane import API_SERVER, CONTROLLERS, ROOT, output, until
from world import CORE, HTTP, LABEL, LINGER, MANAGED_BY, SERVICE_NAME, SLICES, paused, stays

import clients
from harness import ClientProcess

SDK = next(client for client in clients.ALL if client.name == "python")
ALL = []
check = ALL.append


def path(slice):
    return f"{SLICES}/{slice['metadata']['name']}"


@check
def import_takes_health_from_serving_and_has_the_zone(w):
    w.service("health", publishNotReadyAddresses=True)
    first, second = w.pod("health", "10.1.0.1"), w.pod("health", "10.1.0.2", ready=False)
    w.lists("health", "10.1.0.1:8080", "10.1.0.2:8080!")
    assert all(host["metadata"]["zone"] == "east" for host in w.hosts("health"))
    w.set_ready(second, True)
    w.lists("health", "10.1.0.1:8080", "10.1.0.2:8080")
    w.terminate(first)
    w.lists("health", "10.1.0.2:8080")
    w.set_ready(second, False, phase="Failed")
    w.lists("health")


@check
def import_reads_slices_without_conditions_or_ports(w):
    w.service("odd", ports=[HTTP | {"targetPort": "web"}])
    w.pod("odd", "10.2.0.1")
    w.pod("odd", "10.2.0.2", ports=[{"name": "web", "containerPort": 81}])
    w.slice("odd", "person", "10.2.0.3")
    w.slice("odd", "person", "10.2.0.4", conditions={"ready": False})
    w.slice("odd", "roster-other", "10.2.0.5")
    w.lists("odd", "10.2.0.2:81", "10.2.0.3:8080", "10.2.0.4:8080!")


@check
def import_follows_label_namespace_and_annotations(w):
    for namespace, label in [("private", "true"), ("default", "false"), ("shop", "true")]:
        w.service("cart", namespace, label=label, ports=[HTTP, {"name": "rpc", "port": 90}])
        w.pod("cart", "10.3.0.1", namespace=namespace)
    w.lists("cart", "10.3.0.1:8080", namespaceId="shop")
    assert not w.listed("cart") and not w.listed("cart", namespaceId="private")
    names = {"roster/namespace": "prod", "roster/group": "G", "roster/service": "Basket", "roster/port": "none"}
    w.edit("cart", {"labels": {LABEL: "true"}, "annotations": names})
    until(lambda: w.reports("default/cart: it has no port"))
    for port, number in [("rpc", 90), ("80", 8080)]:
        w.edit("cart", {"annotations": {"roster/port": port}})
        w.lists("G@@Basket", f"10.3.0.1:{number}", namespaceId="prod")
    assert not w.reports("default/cart")
    w.edit("cart", {"annotations": {"roster/namespace": "shop"}})
    until(lambda: w.reports("does not map default to the namespace shop"))
    assert not w.listed("G@@Basket", namespaceId="shop")
    w.edit("cart", {"labels": {LABEL: None}})
    w.call("DELETE", "/api/v1/namespaces/shop/services/cart")
    w.lists("G@@Basket", namespaceId="prod")
    w.lists("cart", namespaceId="shop")


@check
def import_ends_with_a_lost_selector_or_an_external_name(w):
    for name, spec in [("lost", {"selector": None}), ("alias", {"type": "ExternalName", "externalName": "a.invalid"})]:
        w.service(name)
        w.pod(name, "10.4.0.1")
        w.lists(name, "10.4.0.1:8080")
        w.edit(name, **spec)
        w.lists(name)
        assert w.slices(name, "endpointslice-controller")[0]["endpoints"] and not w.exported(name)
    until(lambda: w.reports("default/lost: lost-") and w.reports("default/alias: an ExternalName"))


@check
def import_joins_persistent_instances(w):
    w.register("mixed", "127.0.0.1", w.plane.port, ephemeral="false")
    w.lists("mixed", f"127.0.0.1:{w.plane.port}")
    w.service("mixed")
    w.pod("mixed", "10.4.1.1")
    w.lists("mixed", f"127.0.0.1:{w.plane.port}", "10.4.1.1:8080")


@check
def drain_covers_what_a_pod_registers_again_and_again(w):
    w.service("orders", ports=[HTTP, {"name": "rpc", "port": 90}])
    pod = w.pod("orders", "10.5.0.1")
    argv = [*SDK.argv(None), w.nodes[1].address, "publish", "by-sdk", "10.5.0.1:90"]
    sdk = ClientProcess("SDK", argv, w.plane.directory / "sdk", w.clock)
    w.cleanup.callback(sdk.kill)
    sdk.expect("READY", 90)
    for port in (8080, 70):
        w.register("orders", "10.5.0.1", port)
    w.lists("orders", "10.5.0.1:8080", "10.5.0.1:70")
    w.lists("by-sdk", "10.5.0.1:90")
    w.terminate(pod)
    took = w.lists("by-sdk") + w.lists("orders", "10.5.0.1:70")
    for command in ("register", "update 2"):
        sdk.command(command)
        w.register("orders", "10.5.0.1")
        time.sleep(1)  # or the next lines may see the lists from before
        w.lists("by-sdk")
        w.lists("orders", "10.5.0.1:70")
    w.remove(pod)
    stays(lambda: w.listed("by-sdk") + w.listed("orders"), ["10.5.0.1:70"])
    sdk.kill()
    return f"drained after {took:.2f} s"


@check
def drain_spares_a_new_pod_at_the_same_address(w):
    for name in ("reused", "successor"):
        w.service(name)
    for ip, app in [("10.6.0.1", "reused"), ("10.6.0.2", "successor")]:
        old, own = w.pod("reused", ip), f"own-{app}"
        w.register(own, ip)
        w.lists(own, f"{ip}:8080")
        w.terminate(old)
        w.lists(own)
        w.pod(app, ip, name=f"new-{ip}")
        w.lists(own, f"{ip}:8080")
        w.lists(app, f"{ip}:8080")
        w.register(own, ip, weight=2)
        stays(lambda: w.listed(own), [f"{ip}:8080"], 2)


@check
def drain_covers_both_families_and_import_only_the_first(w):
    w.service("dual", ipFamilyPolicy="RequireDualStack", ipFamilies=["IPv6", "IPv4"])
    pod, forms = w.pod("dual", "10.7.0.1", "fd00::7"), ["10.7.0.1", "[fd00::7]", "FD00:0:0:0:0:0:0:7%eth0"]
    for ip in forms:
        w.register("dual-own", ip)
    w.lists("dual-own", *[f"{ip}:8080" for ip in forms])
    w.lists("dual", "fd00::7:8080")
    stays(lambda: w.listed("dual"), ["fd00::7:8080"], 2)
    w.terminate(pod)
    w.lists("dual-own")


@check
def export_leaves_out_only_bad_addresses(w):
    service = w.service("db", selector=None, ports=[{"name": "sql", "port": 5432, "appProtocol": "postgres"}])
    bad = ["127.0.0.1", "0.0.0.0", "169.254.1.1", "224.0.0.1", "::1", "fe80::1", "ff02::1", "db.invalid", "010.1.1.1"]
    bad += ["::ffff:127.0.0.1", service["spec"]["clusterIP"]]
    for ip in [*bad, "10.8.0.1", "::ffff:10.8.0.1", "FD00:0:0:0:0:0:0:1", "fd00::1", "[fd00::2]", "fd00::3%eth0"]:
        w.register("db", ip, 1)
    w.register("db", "10.8.0.1", 1, clusterName="other")
    w.register("db", "10.8.0.3", 0)
    w.register("db", "10.8.0.4", enabled="false")
    w.register("db", "10.8.0.5", weight=0)
    w.register("db", "10.8.0.6", healthy="false")
    w.register("db", "10.8.0.2", 2)
    w.exports("db", "10.8.0.1:1", "10.8.0.2:2", "fd00::1:1", "fd00::2:1", "fd00::3:1")
    status = lambda: output(w.binary, "site", "status", "--server", w.nodes[0].address)
    until(lambda: status().count("is left out"), len(bad) + 1)
    for one in w.slices("db"):
        assert [(port["name"], port["appProtocol"]) for port in one["ports"]] == [("sql", "postgres")]
        assert all(end["conditions"] == {"ready": True, "serving": True, "terminating": False} for end in one["endpoints"])
    w.edit("db", ports=[{"port": 5432}])
    w.register("db", "10.8.0.2", 2, "DELETE")
    until(lambda: [one["ports"] for one in w.slices("db")], [[{"name": "", "port": 1, "protocol": "TCP"}]] * 2)


def machine(w, name):
    """An exported service with one instance."""
    w.service(name, selector=None)
    w.register(name, "10.9.0.1")
    w.exports(name, "10.9.0.1:8080")


@check
def export_undoes_the_edits_of_people(w):
    machine(w, "edited")
    edits = [{"endpoints": [{"addresses": ["10.9.9.9"]}]}, {"ports": [{"port": 1}]}, {"metadata": {"ownerReferences": None}}]
    edits += [{"metadata": {"labels": {label: "other"}}} for label in (LABEL, MANAGED_BY, SERVICE_NAME)]
    [before] = w.slices("edited")
    content = lambda one: (one["endpoints"], one["ports"], one["metadata"]["labels"], one["metadata"].get("ownerReferences"))
    for edit in [*edits, None]:
        w.call("PATCH" if edit else "DELETE", path(before), edit)
        until(lambda: list(map(content, w.slices("edited"))), [content(before)], 20)


@check
def export_deletes_only_its_own_slices(w):
    machine(w, "shared")
    foreign = [w.slice("shared", "person", "10.9.0.2"), w.slice("shared", "roster-other", "10.9.0.3")]
    for change, back in [({"selector": {"app": "none"}}, {"selector": None}), ({"metadata": {"labels": {LABEL: None}}}, {})]:
        w.exports("shared", "10.9.0.1:8080", "10.9.0.3:8080")
        w.edit("shared", **change)
        w.exports("shared", "10.9.0.3:8080")
        w.edit("shared", **back)
    assert [w.call("GET", path(one)) for one in foreign] == foreign
    w.lists("shared", "10.9.0.1:8080")


@check
def export_follows_a_recreated_service(w):
    machine(w, "again")
    with paused(w.plane.running[CONTROLLERS]), paused(w.bridging().process):
        w.call("DELETE", f"{CORE}/services/again")
        uid = w.service("again", selector=None)["metadata"]["uid"]
    until(lambda: [by["uid"] for one in w.slices("again") for by in one["metadata"]["ownerReferences"]], [uid])
    w.call("DELETE", f"{CORE}/services/again")
    w.exports("again")


@check
def export_splits_more_than_1000_endpoints(w):
    name, ips = "l" * 63, [f"10.10.{number // 250}.{number % 250}" for number in range(1100)]
    w.service(name, selector=None)
    for part in (ips[:700], ips[700:]):
        for ip in part:
            w.register(name, ip)
        until(lambda: f"{ip}:8080" in w.exported(name))
    w.exports(name, *[f"{ip}:8080" for ip in ips])
    before = w.slices(name)
    w.register(name, ips[0], method="DELETE")
    w.exports(name, *[f"{ip}:8080" for ip in ips[1:]])
    assert len([one for one in w.slices(name) if one not in before]) == 1


@check
def roles_without_writing_still_import(w):
    w.install_chart(write="false")
    rights = lambda: output("kubectl", "auth", "can-i", "--list", "--as", "system:serviceaccount:registry:roster")
    until(lambda: "patch" in rights(), False)
    w.service("denied", selector=None)
    w.register("denied", "10.11.0.1")
    until(lambda: w.reports("forbidden"))
    w.service("allowed")
    w.pod("allowed", "10.11.0.2")
    w.lists("allowed", "10.11.0.2:8080")
    w.install_chart()
    w.exports("denied", "10.11.0.1:8080")
    until(lambda: w.reports("forbidden"), False)


@check
def roles_of_the_plain_manifests_and_for_all_namespaces(w):
    w.service("inside", "private")
    w.pod("inside", "10.11.0.3", namespace="private")
    output("kubectl", "-n", "private", "apply", "-f", ROOT / "deploy/kubernetes.yaml")
    w.install_chart("shop", "*", "false")
    for namespace in ("private", "shop"):
        [node] = w.cluster(1, namespace)
        until(lambda: w.listed("inside", namespaceId="private", node=node), ["10.11.0.3:8080"])
        node.kill()


def fleet(w):
    """250 pods, which must be callable in every revision from now on, and an exported service. Returns the slices of that."""
    if not w.fleet:
        w.service("fleet")
        add(w, *[f"10.20.0.{number}" for number in range(250)])
        machine(w, "outside")
    return w.slices("outside")


def add(w, *ips):
    for ip in ips:
        w.pod("fleet", ip)
    w.need(w.fleet | set(ips))


def release(w, count):
    """The oldest pods, which may go now."""
    ips = sorted(w.fleet)[:count]
    w.need(w.fleet - set(ips))
    return [f"{CORE}/pods/fleet-{ip}" for ip in ips]


def settled(w):
    return sum(until(lambda: watch.callable ^ w.fleet, set()) for watch in w.watches.values())


@check
def fleet_of_250_pods_rolls(w):
    fleet(w)
    for step in range(10):
        add(w, *[f"10.21.{step}.{number}" for number in range(25)])
        old = release(w, 25)
        for pod in old:
            w.terminate(pod)
        settled(w)
        for pod in old:
            w.remove(pod)
    until(lambda: w.status()["held"], 0)
    return f"{sum(watch.revisions for watch in w.watches.values())} revisions checked"


@check
def fleet_changes_its_ports_and_loses_a_slice(w):
    fleet(w)
    for ports in ([HTTP | {"appProtocol": "http"}], [HTTP | {"targetPort": 81}], [HTTP, {"name": "rpc", "port": 90}]):
        before = w.slices("fleet", "")[0]["ports"]
        w.edit("fleet", ports=ports)
        until(lambda: all(one["ports"] != before for one in w.slices("fleet", "")))
        w.lists("fleet", *[f"{ip}:{ports[0]['targetPort']}" for ip in w.fleet])
    with paused(w.plane.running[CONTROLLERS]):
        w.edit("fleet", ports=[HTTP | {"name": "renamed"}])
        time.sleep(LINGER)
    until(lambda: {one["ports"][0]["name"] for one in w.slices("fleet", "")}, {"renamed"})
    stays(lambda: len(w.listed("fleet")), len(w.fleet))
    w.call("DELETE", path(w.slices("fleet", "")[0]))
    stays(lambda: len(w.listed("fleet")), len(w.fleet))


@check
def fleet_outlives_a_restart_of_the_api_server(w):
    slices = fleet(w)
    machine(w, "meanwhile")
    w.plane.running[API_SERVER].kill()
    until(lambda: w.status()["state"], "stale")
    w.register("meanwhile", "10.9.0.2")
    time.sleep(LINGER)
    w.plane.start(API_SERVER)
    took = w.exports("meanwhile", "10.9.0.1:8080", "10.9.0.2:8080")
    w.remove(*release(w, 1))
    add(w, "10.22.0.1")
    settled(w)
    assert w.slices("outside") == slices
    return f"writes {took:.1f} s after the server is ready"


@check
def fleet_outlives_a_silent_api_server(w):
    slices = fleet(w)
    until(lambda: w.metric("roster_origin_stale"), 0)
    with paused(w.plane.running[API_SERVER]):
        took = until(lambda: (w.status()["state"], w.metric("roster_origin_stale")), ("stale", 1), 30)
        stays(lambda: w.status()["state"], "stale", 20)
    until(lambda: w.metric("roster_origin_stale"), 0)
    add(w, "10.22.0.2")
    assert w.slices("outside") == slices
    return f"noticed after {took:.1f} s"


@check
def fleet_outlives_the_bridging_node(w):
    slices, node, ip = fleet(w), w.bridging(), min(w.fleet)
    w.register("fleet-own", ip)
    w.lists("fleet-own", f"{ip}:8080")
    ending, ended = release(w, 2)
    w.kill(node)
    began = time.monotonic()
    w.terminate(ending)
    w.remove(ended)
    add(w, "10.22.0.3")
    took = time.monotonic() - began
    w.lists("fleet-own")
    settled(w)
    stays(lambda: len(w.listed("fleet")), len(w.fleet), 45)  # longer than a lease
    w.revive(node)
    until(lambda: w.status()["node"], node.address)
    add(w, "10.22.0.4")
    stays(lambda: w.listed("fleet"), sorted(f"{ip}:8080" for ip in w.fleet))
    assert w.slices("outside") == slices
    return f"taken over after {took:.1f} s"


@check
def fleet_is_followed_without_a_majority_and_after_a_full_restart(w):
    slices, last = fleet(w), w.bridging()
    machine(w, "split")
    others = [node for node in w.nodes if node is not last]
    for node in others:
        w.kill(node)
    until(lambda: w.reports("no majority"))
    add(w, "10.22.0.5")
    w.edit("split", ports=[HTTP | {"name": "later"}])
    name = lambda: w.slices("split")[0]["ports"][0]["name"]
    stays(name, "http")
    w.kill(last)
    w.revive(last, *others)
    assert all(len(w.listed("fleet", node=node)) == len(w.fleet) for node in w.nodes)
    add(w, "10.22.0.6")
    until(name, "later")
    stays(lambda: w.slices("outside"), slices)


@check
def at_rest_nothing_is_written(w):
    def requests(verb):
        lines = w.call("GET", "/metrics").splitlines()
        calls = [line for line in lines if line.startswith("apiserver_request_total") and '"endpointslices"' in line]
        return [line for line in calls if f'verb="{verb}"' in line]

    def written():
        writes = requests("APPLY") + requests("DELETE")
        assert writes
        breaks = [(node.directory / "stderr").read_text().count("cannot follow") for node in w.nodes]
        return w.metric("roster_origin_writes_total"), breaks, [watch.revisions for watch in w.watches.values()], writes

    fleet(w)
    time.sleep(LINGER)
    before, entries = written(), w.metric('roster_raft_index{up_to="applied"')
    listings = requests("LIST")
    time.sleep(310)
    assert requests("LIST") != listings, "everything is listed anew each fifth minute"
    until(written, before, 0)
    until(lambda: w.metric('roster_raft_index{up_to="applied"'), entries, 0)
