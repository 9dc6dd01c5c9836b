"""Two providers of a framework, of which one freezes, and the consumers that call them."""

import json
from dataclasses import dataclass, replace
from functools import partial
from types import SimpleNamespace
from urllib.parse import urlencode

from faults import injection
from frameworks import catalog
from frameworks.shop import STEP, Shop, Tally
from harness.waiting import wait_until

FRAMEWORKS = {framework.name: framework for framework in catalog.ALL}
DISCOVERY = "dubbo.application.service-discovery.migration"


@dataclass
class Application:
    """What the providers of a framework register, and which consumers call them."""

    framework: catalog.Framework
    services: tuple[str, ...]
    consumers: dict[str, tuple[str, ...]]  # the system properties of each, by its name
    namespace: str = "public"


DUBBO = Application(
    FRAMEWORKS["dubbo-all"],
    services=("providers:shop.Orders::", "orders-app"),
    consumers={
        "Dubbo by interface": (f"{DISCOVERY}=FORCE_INTERFACE",),
        "Dubbo by application": (f"{DISCOVERY}=FORCE_APPLICATION",),
    },
)
SOFARPC = Application(
    FRAMEWORKS["sofarpc"],
    services=("shop.Orders:DEFAULT",),
    consumers={"SOFARPC": ()},
    namespace="sofa-rpc",
)
SPRING = Application(FRAMEWORKS["spring"], services=("orders",), consumers={"Spring Cloud": ()})


class Deployment:
    """The running programs of an application. Each consumer has called both providers."""

    def __init__(self, stage, node, application, *consumer_settings):
        self.node = node
        self.application = application
        framework = application.framework

        shop = Shop(stage, framework, node.address)
        if framework.config:
            shop.name_customer("alice")
        self.ports = shop.add_providers(2)
        self.providers = shop.providers

        self.consumers = {}
        for name, settings in application.consumers.items():
            settings = (*framework.settings, *settings, *consumer_settings)
            shop = Shop(stage, replace(framework, settings=settings), node.address)
            self.consumers[name] = shop.start_consumer()
        for consumer in self.consumers.values():
            consumer.until_providers(Tally(), self.ports)

    def frozen(self, port):
        """Stops a provider with SIGSTOP for the duration of a `with` block."""
        return injection.frozen(SimpleNamespace(process=self.providers[port]))

    def health_for_clients(self, port):
        """The health of a provider in each list of Nacos clients that has it."""
        return self._health(
            port, "/nacos/v1/ns/instance/list", "namespaceId", "serviceName", "hosts"
        )

    def health_for_operators(self, port):
        """The health of a provider in each list of operators that has it."""
        return self._health(port, "/roster/v1/instances", "namespace", "service", "instances")

    def _health(self, port, path, namespace_key, service_key, list_key):
        health = []
        for service in self.application.services:
            query = urlencode({namespace_key: self.application.namespace, service_key: service})
            body = wait_until(partial(self.node.get, f"{path}?{query}"), STEP, f"{path}?{query}")
            hosts = json.loads(body)[list_key]
            health += [host["healthy"] for host in hosts if host["port"] == int(port)]
        return health

    def skip_calls(self):
        """Forgets the calls so far."""
        for consumer in self.consumers.values():
            consumer.catch_up(Tally())

    def until_used_again(self, port):
        """Waits until all consumers call a provider again, and their calls succeed.

        The result has the number of failed calls of each consumer, since they were last counted.
        """
        healthy = [True] * len(self.application.services)
        wait_until(lambda: self.health_for_clients(port) == healthy, STEP, f"the return of {port}")

        failed = {}
        for name, consumer in self.consumers.items():
            tally = Tally()
            consumer.catch_up(tally)
            consumer.until_providers(tally, [port])
            consumer.until_steady(tally)
            failed[name] = tally.failed
        return failed
