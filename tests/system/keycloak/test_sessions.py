"""How the access of a service account ends, with Keycloak's tokens and the Java client."""

import re
import time
import urllib.request

import pytest

from harness.stage import START
from harness.waiting import wait_until
from keycloak.server import JAVA, KEYCLOAK, PASSWORD, send

pytestmark = pytest.mark.needs(KEYCLOAK)

SERVICES = "/roster/v1/services"
LIFESPAN = 15  # of a token that a test outlasts


def as_admin(node, path):
    return node.request("GET", path, log_in(node, "nacos", PASSWORD))[1]


def log_in(node, user, password):
    form = {"username": user, "password": password}
    _, text = send("POST", f"http://{node.address}/nacos/v1/auth/login", form=form)
    return re.search(r'"accessToken":"(.+?)"', text)[1]


def is_listed(node):
    return "10.0.0.1" in as_admin(node, "/nacos/v1/ns/instance/list?serviceName=orders")


def publish(stage, node, env):
    client = stage.launch(JAVA, node.address, "publish", "orders", "10.0.0.1:80", env=env)
    client.expect("READY", 2 * START)
    assert is_listed(node)
    return client


def outlast(node, token):
    wait_until(lambda: node.request("GET", SERVICES, token)[0] == 401, 180, "the token's end")


def watch(node, token, revision=""):
    """All events of a watch, until the node ends it."""
    url = f"http://{node.address}/roster/v1/watch?lastRevision={revision}"
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
    deadline = time.monotonic() + LIFESPAN + START
    events = ""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=START) as response:
        for line in response:
            assert time.monotonic() < deadline, "the watch has outlived its token"
            events += line.decode()
    return events


@pytest.mark.needs(JAVA)
def test_a_client_is_cut_off_by_a_revocation_or_a_lost_group_but_not_by_expiry(stage, realm, node):
    account = realm.program(lifespan=LIFESPAN)
    client = publish(stage, node, account.java_env)

    outlast(node, account.token())
    assert is_listed(node)
    assert "token-expired" not in as_admin(node, "/roster/v1/doctor")

    node.command("user", "revoke", account.identity)
    wait_until(lambda: not is_listed(node), START, "the removal")
    client.is_refused("update 2", START)
    assert re.search(
        f"service-account-{account.name} +revoked", node.command("user", "list", "--external")
    )

    node.command("user", "restore", account.identity)
    wait_until(lambda: is_listed(node), LIFESPAN + START, "the return with a new token")

    account.leave_group()
    outlast(node, realm.program(lifespan=LIFESPAN).token())
    client.is_refused("update 3", START)
    wait_until(lambda: not is_listed(node), START, "the removal")


@pytest.mark.needs(JAVA)
def test_a_client_whose_password_has_expired_is_named_and_not_moved(stage, realm, node):
    account = realm.program(lifespan=90)  # the JVM must start within this time
    token = account.token()
    client = publish(stage, node, {"NACOS_USERNAME": "any", "NACOS_PASSWORD": token})
    outlast(node, token)

    label = realm.label(f"service-account-{account.name}")
    assert f"has an expired token of {label}" in as_admin(node, "/roster/v1/doctor")

    as_admin(node, "/nacos/v2/core/loader/reloadCurrent?count=0")
    client.is_quiet(5)
    assert re.search("active +shop +1 ", node.command("user", "list", "--external")), (
        "it has reconnected"
    )
    assert is_listed(node)


def test_a_watch_ends_with_its_token_and_resumes_with_the_next(realm, node):
    account = realm.program(lifespan=LIFESPAN)
    register = "/nacos/v1/ns/instance?ephemeral=false&ip=127.0.0.9&port=1&serviceName="
    assert node.request("POST", register + "orders", account.token())[0] == 200
    events = watch(node, account.token())
    assert "orders" in events

    assert node.request("POST", register + "billing", account.token())[0] == 200
    events = watch(node, account.token(), re.findall(r"^id: (\S+)", events, re.MULTILINE)[-1])
    assert "billing" in events
    assert "event: reset" not in events


@pytest.mark.parametrize("sender", ["original", "exchanged"])
def test_a_logout_ends_both_tokens_of_an_exchange(realm, node, sender):
    account = realm.program()
    tokens = {"original": account.token()}
    assert node.request("GET", SERVICES, tokens["original"])[0] == 200
    tokens["exchanged"] = log_in(node, "any", tokens["original"])

    assert node.request("POST", "/roster/v1/access/logout", tokens[sender])[0] == 200
    assert [node.request("GET", SERVICES, token)[0] for token in tokens.values()] == [401, 401]
    assert node.request("GET", SERVICES, account.token())[0] == 200
