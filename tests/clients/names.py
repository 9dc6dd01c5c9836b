"""Clients that watch which services or configs exist hear of each one, also after a kill of the node."""

from harness import Failure

START = 60  # seconds until a client is connected, while all others start too
HEARD = 3  # seconds until a watcher hears of a change
GONE = 6  # seconds until the instance of a killed client is gone
BACK = 45  # seconds until a client is back after a restart of the node
LEASE = 80  # seconds until a restarted node removes the instance of a client that does not come back


class Watch:
    """A client that watches names, and others that publish services."""

    def __init__(self, stage, node, publisher, watcher):
        self.stage, self.node, self.publisher, self.watcher = stage, node, publisher, watcher
        self.name = f"{publisher.name} -> {watcher.name}"
        self.prefix = f"names.{watcher.name}."
        self.watching = None

    def publish(self, name):
        publishing = self.stage.launch(self.publisher, "publish", self.prefix + name, "10.8.0.1:80", node=self.node)
        publishing.expect("READY", START)
        return publishing

    def hears(self, change, name, seconds=HEARD):
        self.watching.expect(f"{change}_SERVICE {self.prefix}{name}", seconds)

    # The scenarios. Each one continues with the state that the previous one left.

    def known(self):
        self.first = self.publish("first")
        self.watching = self.stage.launch(self.watcher, "names", self.prefix + "*", node=self.node)
        if (known := self.watching.answer("KNOWN", START)) != self.prefix + "first":
            raise Failure(f"{self.watching.name}: knows `{known}`")

    def changes(self):
        second = self.publish("second")
        self.hears("ADD", "second")
        second.command("deregister")
        self.hears("DELETE", "second")
        second.command("register")
        self.hears("ADD", "second")
        second.kill()
        self.hears("DELETE", "second", GONE)

    def comes_back(self):
        """One service disappears while the node is down, and another one appears later."""
        self.node.kill()
        self.first.kill()
        self.node.start()
        third = self.publish("third")
        self.hears("ADD", "third", BACK)
        self.hears("DELETE", "first", LEASE)
        third.quit()
        self.hears("DELETE", "third")
        self.watching.quit()

    def configs(self):
        def change(method, name):
            if not self.node.get(f"/nacos/v1/cs/configs?dataId={name}&content=x", method):
                raise Failure(f"node: refuses {method} of {name}")

        change("POST", "watched.first")
        change("POST", "other")
        watching = self.stage.launch(self.watcher, "config-names", "watched.*", node=self.node)
        if (known := watching.answer("KNOWN", START)) != "watched.first":
            raise Failure(f"{watching.name}: knows `{known}`")
        change("POST", "watched.second")
        watching.expect("ADD_CONFIG watched.second", HEARD)
        change("DELETE", "watched.first")
        watching.expect("DELETE_CONFIG watched.first", HEARD)
        watching.quit()

    def run(self, report):
        scenarios = {
            "a watcher of names knows what exists": self.known,
            "a watcher of names hears of changes": self.changes,
            "a watcher of names hears of changes after the node is killed": self.comes_back,
            "a watcher of configs knows what exists, and hears of changes": self.configs,
        }
        return all(report.scenario(f"{self.name}: {name}", act) for name, act in scenarios.items())


def play(stage, report, clients):
    node = stage.names
    watchers = [client for client in clients if client.names]
    if watchers and report.scenario("names: node starts", node.start):
        publisher = next(client for client in clients if not client.http)
        for watcher in watchers:
            Watch(stage, node, publisher, watcher).run(report)
    node.kill()
