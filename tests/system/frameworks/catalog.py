"""The frameworks: how to build and start their programs, and how many calls may fail."""

from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import pytest

from harness.programs import SMALL_JVM, JavaProgram

HERE = Path(__file__).resolve().parent
LOG = [
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
]


class Config(NamedTuple):
    """A config that the programs read. Its text can have placeholders like {port}."""

    data_id: str
    kind: str
    text: str
    group: str = "DEFAULT_GROUP"


class Project(JavaProgram):
    """The Maven project with the provider and the consumer of a framework."""

    def __init__(self, folder):
        super().__init__(folder, HERE / folder)

    def sources(self):
        return [HERE / "pom.xml", *(HERE / "shared").rglob("*"), *super().sources()]


@dataclass
class Framework:
    """A framework with one choice of settings."""

    name: str
    project: Project
    settings: tuple[str, ...] = ()  # system properties
    config: Config | None = None
    rule: Config | None = None  # lets consumers call only the provider with the port in it
    # The call that a killed provider is answering fails, and one before the new list arrives.
    failures_after_kill: int = 2
    failures_of_new_consumer: int = 0

    @property
    def names_customer(self):
        """Whether consumers read the customer's name from the config, so calls show its changes."""
        return self.config is not None and "{customer}" in self.config.text

    def argv(self, directory, main_class):
        home = f"-Duser.home={directory}"  # Nacos clients and Dubbo keep files there
        settings = [f"-D{setting}" for setting in self.settings]
        options = ["-Xmx256m", *SMALL_JVM, *LOG, home, *settings]
        return ["java", *options, "-cp", self.project.classpath, f"shop.{main_class}"]


DUBBO = Project("dubbo")
DUBBO_RULE = """configVersion: v3.0
scope: service
key: shop.Orders
force: true
enabled: true
conditions:
  - '=> address=*:{port}'
"""


def dubbo(mode, *settings):
    rule = Config("shop.Orders::.condition-router", "yaml", DUBBO_RULE, "dubbo")
    return Framework(f"dubbo-{mode}", DUBBO, settings=settings, rule=rule)


ALL = [
    # The slowest comes first. Its client checks only every 10 s which servers are alive.
    Framework(
        "seata",
        Project("seata"),
        config=Config(
            "seata.properties", "properties", "service.vgroupMapping.shop-transactions=default"
        ),
        failures_after_kill=25,
    ),
    Framework(
        "spring",
        Project("spring"),
        config=Config("shop.yaml", "yaml", "shop:\n  customer: {customer}\n"),
    ),
    dubbo("all"),
    dubbo("interface", "dubbo.application.register-mode=interface"),
    dubbo("instance", "dubbo.application.register-mode=instance"),
    dubbo(
        "remote",
        "dubbo.application.register-mode=instance",
        "dubbo.application.metadata-type=remote",
    ),
    # A new consumer connects to providers in the background. Its calls fail for up to a second.
    Framework("sofarpc", Project("sofarpc"), failures_of_new_consumer=10),
]

SPRING = next(framework for framework in ALL if framework.name == "spring")
# This release closes its connection and opens a new one when a refresh changes certain settings.
SPRING_HOXTON = Framework(
    "spring-hoxton",
    Project("spring-hoxton"),
    config=Config(
        "orders.yaml", "yaml", "spring.cloud.nacos.discovery.heart-beat-interval: {interval}\n"
    ),
)

PARAMS = [
    pytest.param(framework, id=framework.name, marks=pytest.mark.needs(framework.project))
    for framework in ALL
]
