"""A host with providers of Dubbo and Spring is drained, restarted and put back under traffic."""

import json
import logging
import socket
import time
from dataclasses import replace

import pytest

from frameworks.catalog import DUBBO, SPRING, dubbo
from frameworks.shop import END, START, STEP, Shop
from harness.commands import run
from harness.waiting import wait_until

# Dubbo refuses to register a loopback address, so the hosts have names.
HOSTS = {"host-a": "127.0.0.2", "host-b": "127.0.0.3"}
INTERFACE = "providers:shop.Orders::"
SERVICES = ["orders", "orders-app", INTERFACE]
CHANGES = 14  # after eleven of them, a consumer by interface applies only one list in 5 s
LONG_GRACE = "15s"  # longer than a call in LongCalls.java
SHORT_GRACE = "6s"  # shorter than such a call

log = logging.getLogger(__name__)


def count_lines(process, prefix, since=0):
    """How many lines that begin like this the process has printed after the time `since`."""
    return sum(at > since and line.startswith(prefix) for at, line in list(process.history))


class Host:
    """A machine with one provider of Dubbo, and one of Spring."""

    def __init__(self, site, name):
        self.name = name
        self.dubbo = site.shop(dubbo("all"), f"DUBBO_IP_TO_REGISTRY={name}")
        self.spring = site.shop(SPRING, f"spring.cloud.nacos.discovery.ip={name}")

    @property
    def ports(self):
        return [*self.dubbo.providers, *self.spring.providers]

    @property
    def dubbo_address(self):
        [port] = self.dubbo.providers
        return f"{self.name}:{port}"

    def start(self):
        self.dubbo.add_providers(1)
        self.spring.add_providers(1)

    def stop(self):
        """Sends SIGTERM to both providers, which then deregister."""
        providers = [self.dubbo.pop_provider(), self.spring.pop_provider()]
        for provider in providers:
            provider.child.terminate()
        for provider in providers:
            provider.child.wait(END)

    def long_calls(self):
        """How many long calls have reached the provider of Dubbo."""
        [provider] = self.dubbo.providers.values()
        return count_lines(provider, "BUSY")


class Site:
    """Two hosts, and three consumers: Dubbo by interface, Dubbo by application, and Spring."""

    def __init__(self, stage, node):
        self.stage = stage
        self.node = node
        self.hosts_file = stage.directory / "hosts"
        lines = [f"{ip} {name}" for name, ip in HOSTS.items()]
        self.hosts_file.write_text(
            "\n".join([*lines, f"127.0.0.1 localhost {socket.gethostname()}\n"])
        )

        self.hosts = [Host(self, name) for name in HOSTS]
        self.dubbo_consumers = []
        self.spring_consumer = None

    @property
    def consumers(self):
        return [*self.dubbo_consumers, self.spring_consumer]

    def shop(self, framework, *settings):
        settings = (*framework.settings, f"jdk.net.hosts.file={self.hosts_file}", *settings)
        return Shop(self.stage, replace(framework, settings=settings), self.node.address)

    def roster(self, *words):
        output = run(self.node.binary, *words, "--server", self.node.address)
        log.info("roster %s\n%s", " ".join(words), output)
        return output

    def start(self):
        for host in self.hosts:
            host.start()

        spring = self.shop(SPRING)
        spring.name_customer("alice")
        self.spring_consumer = spring.start_consumer()
        for level in ("FORCE_INTERFACE", "FORCE_APPLICATION"):
            discovery = f"dubbo.application.service-discovery.migration={level}"
            shop = self.shop(dubbo("all"), discovery, "shop.timeout=40000")
            self.dubbo_consumers.append(shop.start_consumer())

        for host in self.hosts:
            self.until_called(host, seconds=START)

    def answers(self, ports, since):
        """For each consumer, how many of its calls these ports have answered."""
        prefixes = tuple(f"CALL {port} " for port in ports)
        return [count_lines(consumer, prefixes, since) for consumer in self.consumers]

    def until_called(self, host, seconds=STEP):
        """Waits until each consumer calls the host."""
        now = time.monotonic()
        wait_until(lambda: all(self.answers(host.ports, now)), seconds, f"calls at {host.name}")

    def until_calls(self, count):
        """Waits until each consumer has made so many further calls."""
        now = time.monotonic()
        wait_until(
            lambda: all(
                count_lines(one, ("CALL ", "FAILED "), now) >= count for one in self.consumers
            ),
            STEP,
            f"{count} calls",
            pause=0.05,
        )

    def start_long_call(self, consumer, host):
        """Starts long calls until one reaches this host. Returns how many it has started."""
        for started in range(1, 30):
            at_host = host.long_calls()
            self._start_long_call_anywhere(consumer)
            if host.long_calls() > at_host:
                return started
        raise AssertionError(f"{consumer.name} never calls {host.name}")

    def _start_long_call_anywhere(self, consumer):
        def arrived():
            return sum(host.long_calls() for host in self.hosts)

        before = arrived()
        consumer.tell("long")
        wait_until(lambda: arrived() > before, STEP, "a long call to arrive", pause=0.02)

    def assert_no_failure(self, step, since):
        for consumer in self.consumers:
            lines = [line for at, line in list(consumer.history) if at > since]
            failed = [line for line in lines if line.startswith("FAILED ")]
            assert not failed, f"{step}: {len(failed)} calls of {consumer.name}: {failed[0]}"


@pytest.mark.timeout(900)
@pytest.mark.needs(DUBBO)
@pytest.mark.needs(SPRING.project)
def test_no_call_fails_during_maintenance(stage, node):
    site = Site(stage, node)
    site.start()

    for step in (restart_a_host, replace_a_provider_during_long_calls):
        began = time.monotonic()
        step(site)
        site.assert_no_failure(step.__name__, began)


def restart_a_host(site):
    """The default grace period is enough for a consumer that has seen a dozen changes."""
    first, second = site.hosts
    for weight in range(2, CHANGES + 2):
        site.until_calls(2)
        site.roster("instance", "set-weight", INTERFACE, second.dubbo_address, str(weight))

    # A drain of the whole host also waits for the cache of Spring, which would hide a late Dubbo.
    result = json.loads(site.roster("instance", "drain", first.dubbo_address, "--json"))
    drained_at = time.monotonic()
    assert result["graceMillis"] == 6000
    site.until_calls(10)
    assert site.answers(first.dubbo.providers, drained_at) == [0, 0, 0]

    result = json.loads(site.roster("host", "drain", first.name, "--reason", "reboot", "--json"))
    drained_at = time.monotonic()
    assert sorted(service["service"] for service in result["services"]) == SERVICES
    assert result["graceMillis"] == 36000

    # The providers still run, so a consumer that has an old list would get answers from them.
    site.until_calls(10)
    assert site.answers(first.ports, drained_at) == [0, 0, 0]

    first.stop()
    first.start()

    def in_maintenance():
        listed = json.loads(site.roster("instance", "disabled", "--json"))["instances"]
        ports = first.ports
        return sorted(one["service"] for one in listed if str(one["port"]) in ports) == SERVICES

    wait_until(in_maintenance, STEP, "the new instances in maintenance", pause=1)
    site.until_calls(15)
    assert site.answers(first.ports, drained_at) == [0, 0, 0]

    site.roster("host", "enable", first.name)
    site.until_called(first)


def replace_a_provider_during_long_calls(site):
    """A long call keeps Dubbo from applying lists, so the next drain needs a longer grace."""
    first, second = site.hosts
    long_calls = [site.start_long_call(consumer, first) for consumer in site.dubbo_consumers]

    # The consumers now know only the second host, until their calls at the first one have ended.
    site.roster("host", "drain", first.name, "--reason", "a short check", "--grace", SHORT_GRACE)
    site.roster("host", "enable", first.name)
    said = site.roster("instance", "drain", second.dubbo_address, "--grace", LONG_GRACE)
    assert "no client routes to it now" in said

    second.dubbo.pop_provider().kill()
    site.until_calls(15)
    assert [count_lines(consumer, "LONG ") for consumer in site.dubbo_consumers] == long_calls
