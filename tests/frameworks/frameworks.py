"""The frameworks: how to build and start their programs, and how many calls may fail."""

import hashlib
import sys
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "clients"))
from clients import Client  # noqa: E402

CACHE = HERE / ".cache"
JVM = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
LOG = ["-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"]

# How many calls may fail in a step. In the other steps no call may fail.
# When a provider is killed, these are the call that it is answering, and one before the consumer has the new list.
MAY_FAIL = {"kill -9 of one": 2}


class Config(NamedTuple):
    """A config that the programs read from the configuration service. It can have gaps like {port}."""

    data_id: str
    kind: str
    text: str
    group: str = "DEFAULT_GROUP"

    @property
    def names_customer(self):
        """Whether consumers get the name of the customer from it. Then their calls show whether they have a change."""
        return "{customer}" in self.text


class Framework(Client):
    """One framework with its settings. Frameworks with the same folder share the built programs."""

    tools = ("java", "javac", "mvn")

    def __init__(self, name, folder, *, settings=(), config=None, rule=None, may_fail=None):
        super().__init__(name, HERE / folder)
        self.built = CACHE / folder
        self.settings = settings  # system properties
        self.config = config
        self.rule = rule  # a config with which consumers only call the provider with this port
        self.may_fail = MAY_FAIL | (may_fail or {})

    def digest(self):
        """Of the programs, and of what all frameworks share."""
        sources = [
            path for folder in (self.source, HERE / "shared") for path in sorted(folder.rglob("*")) if path.is_file()
        ]
        return hashlib.sha256(b"\0".join(path.read_bytes() for path in [HERE / "pom.xml", *sources])).hexdigest()

    def build(self, seconds):
        self.execute(
            seconds, "mvn", "-q", "-B", "-ntp", f"-Dbuild={self.built}", "compile", "dependency:copy-dependencies"
        )

    def argv(self, directory, program):
        home = f"-Duser.home={directory}"  # Nacos clients and Dubbo keep files there
        settings = [f"-D{setting}" for setting in self.settings]
        classes = f"{self.built}/classes:{self.built}/dependency/*"
        return ["java", *JVM, *LOG, home, *settings, "-cp", classes, f"shop.{program}"]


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
    return Framework(f"dubbo-{mode}", "dubbo", settings=settings, rule=rule)


ALL = [
    # It is the slowest one, so it comes first. Its client checks only every 10 s which servers are alive.
    Framework(
        "seata",
        "seata",
        config=Config("seata.properties", "properties", "service.vgroupMapping.shop-transactions=default"),
        may_fail={"kill -9 of one": 25},
    ),
    Framework("spring", "spring", config=Config("shop.yaml", "yaml", "shop:\n  customer: {customer}\n")),
    dubbo("all"),
    dubbo("interface", "dubbo.application.register-mode=interface"),
    dubbo("instance", "dubbo.application.register-mode=instance"),
    dubbo("remote", "dubbo.application.register-mode=instance", "dubbo.application.metadata-type=remote"),
    # A new consumer connects to providers in the background. Until then its calls fail, for up to a second.
    Framework("sofarpc", "sofarpc", may_fail={"start": 10, "restart of Roster": 10}),
]
