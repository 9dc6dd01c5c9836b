"""People and programs sign in at a Keycloak that is set up as the guide says."""

import os
import re
import shlex
import subprocess

import pytest

from harness.commands import run
from harness.process import ClientProcess
from harness.stage import START
from harness.waiting import wait_until
from keycloak import guide
from keycloak.server import (
    BROWSER,
    CHROMIUM,
    EXAMPLE_CONSOLE,
    HERE,
    JAVA,
    KEYCLOAK,
    PASSWORD,
    ServiceAccount,
    send,
)

pytestmark = pytest.mark.needs(KEYCLOAK)
in_browser = pytest.mark.needs(BROWSER, CHROMIUM)

SERVICES = "/roster/v1/services"


def begin_sign_in(browser, url):
    browser("open", url)
    return browser("press", "Sign in with single sign-on")


@in_browser
def test_a_person_uses_the_console_under_a_readable_name(realm, node, browser):
    token = ServiceAccount(realm, "orders").token()
    publish = "/nacos/v1/cs/configs?dataId=orders.yaml&group=shop&content=a"
    assert node.request("POST", publish, token) == (200, "true")

    begin_sign_in(browser, f"{realm.console_url}/console/account")
    page = browser("signIn", "ann", PASSWORD)
    assert "ROLE_ADMIN" in page
    assert f"ann {realm.issuer}#{realm.user_id('ann')}" in page

    for name in ("audit", "configs"):
        page = browser("open", f"{realm.console_url}/console/{name}")
        assert realm.label("service-account-orders") in page


@in_browser
@pytest.mark.parametrize(
    ("user", "reason"),
    [("eve", 'Its claim groups has ["/guests/platform"]'), ("joe", "has sent no claim groups")],
    ids=["unmapped", "missing"],
)
def test_a_rejection_shows_the_claim_and_its_values(realm, node, browser, user, reason):
    begin_sign_in(browser, f"{realm.console_url}/console/")
    for text in (browser("signIn", user, PASSWORD), node.command("user", "denied")):
        assert realm.label(user) in text
        assert reason in text


@in_browser
def test_a_rejection_names_the_unknown_scope(realm, node, browser):
    node.stop()
    node.launch("--oidc-scopes", "groups")
    node.wait_until_ready(START)
    page = begin_sign_in(browser, f"{realm.console_url}/console/")
    assert re.search("invalid_scope.*groups", page)


@in_browser
def test_roster_login_works_where_pkce_is_required(stage, realm, node, browser):
    client = {"client_id": "roster", "client_secret": PASSWORD}
    _, rejection = send("POST", f"{realm.issuer}/protocol/openid-connect/auth/device", form=client)
    assert "code_challenge" in rejection

    home = stage.path("login")
    env = {"HOME": str(home), "ROSTER_SERVER": realm.console_url}
    example = guide.block("Use the command line", "console", {EXAMPLE_CONSOLE: realm.console_url})
    words = shlex.split(example.splitlines()[0].removeprefix("$ roster "))
    login = stage.own(ClientProcess("roster login", [stage.roster, *words], home, env))

    def link():
        printed = (home / "stderr").read_text()
        assert login.child.poll() is None, printed
        return re.search(r"Open (\S+) in", printed)

    browser("open", wait_until(link, START, "the link")[1])
    browser("signIn", "bob", PASSWORD)
    browser("press", "Yes")
    assert realm.label("bob") in login.answer("logged", START)

    (home / "a.yaml").write_text("a: 1")
    run(stage.roster, "config", "set", "a.yaml", home / "a.yaml", env=env)
    assert realm.label("bob") in node.command("audit")
    run(stage.roster, "logout", env=env)


@pytest.mark.needs(JAVA)
def test_the_java_client_logs_in_by_itself_and_its_token_is_stored_nowhere(stage, realm, node):
    account = ServiceAccount(realm, "orders")
    client = stage.launch(
        JAVA, node.address, "publish", "orders", "10.0.0.1:80", env=account.java_env
    )
    client.expect("READY", 2 * START)
    assert "10.0.0.1" in node.command("instance", "list", "orders")

    # This goes over HTTP, where the client sends the token as two parameters.
    *java, _main_class = JAVA.argv(client.directory)
    env = {**os.environ, **account.java_env}
    run(*java, HERE / "CreateService.java", node.address, "billing", env=env, timeout=2 * START)

    header = account.token().split(".")[0].encode()  # the same in all tokens of the realm
    node.stop()
    files = [file for file in node.directory.rglob("*") if file.is_file()]
    assert [file for file in files if header in file.read_bytes()] == []

    node.start(START)
    assert realm.label("service-account-orders") in node.command("audit")
    client.insist("update 2", START)


def test_a_token_for_another_application_is_rejected_and_doctor_warns_of_accepting_it(realm, node):
    token = realm.program(scopes=["basic", "roles"]).token()
    status, text = node.request("GET", SERVICES, token)
    assert status == 401
    assert r"aud: \"account\"" in text

    admin = {"ROSTER_SERVER": node.address, "ROSTER_LOGIN": f"nacos:{PASSWORD}"}

    def doctor_warns():
        doctor = subprocess.run([node.binary, "doctor"], env=admin, capture_output=True, text=True)
        return "accepts the audience" in doctor.stdout

    assert not doctor_warns()
    node.stop()
    node.launch("--oidc-audiences", "roster,account")
    node.wait_until_ready(START)
    assert doctor_warns()


def test_a_node_restarts_while_the_realm_is_gone(realm, node):
    token = ServiceAccount(realm, "orders").token()
    wait_until((node.directory / "data/raft/provider-keys").exists, START, "the stored keys")
    node.stop()

    name = realm.name
    realm.rename(f"{name}-gone")
    try:
        assert send("GET", f"{realm.issuer}/.well-known/openid-configuration")[0] == 404
        node.start(START)
        assert node.request("GET", SERVICES, token)[0] == 200
    finally:
        realm.rename(name)
