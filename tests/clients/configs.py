"""Configs of the config service: what one client writes reaches another one, also after a kill of the node."""

import base64
import hashlib
from concurrent.futures import ThreadPoolExecutor

from harness import Failure

START = 60  # seconds until a client is connected, while all others start too
LISTENING = 15  # seconds until a listener has its first text; Go and Python over gRPC ask for it every 5 s
HEARD = 3  # seconds until a listener has a change
BACK = 45  # seconds until a client is back after a restart of the node
ABSENT = "-"  # how the clients print that there is no config
UNICODE = 'größe = "5 µm" & name=%41+Ω\r\n\t名前: 🙂 \\n <a href=\'#\'>\n'
LARGE = "0123456789 aß\r\n" * 3840  # 60 KiB in UTF-8


def encode(text):
    return base64.b64encode(text.encode()).decode()


def digest(text):
    return hashlib.md5(text.encode()).hexdigest()


class Exchange:
    """One client that writes a config, and another one that listens to it."""

    def __init__(self, stage, node, writer, reader):
        self.node = node
        self.swaps = writer.swaps
        self.name = f"{writer.name} -> {reader.name}"
        self.id = f"config.{writer.name}"
        self.writing = stage.launch(writer, "configs", node=node)
        self.reading = stage.launch(reader, "configs", node=node)

    def write(self, text):
        self.writing.command(f"write {self.id} {encode(text)}")

    def hears(self, seen, seconds=HEARD):
        self.reading.expect(f"CHANGED {self.id} {seen}", seconds)

    def reads(self, wanted):
        self.reading.tell(f"read {self.id}")
        if (seen := self.reading.answer("TEXT", HEARD)) != wanted:
            raise Failure(f"{self.reading.name}: read a text with MD5 {seen}, wanted {wanted}")

    def arrives(self, text, seconds=HEARD):
        self.write(text)
        self.hears(digest(text), seconds)
        self.reads(digest(text))

    # The scenarios. Each one continues with the state that the previous one left.

    def publish(self):
        self.writing.expect("READY", START)
        self.reading.expect("READY", START)
        self.reading.command(f"listen {self.id}")
        self.arrives("first", LISTENING)

    def change(self):
        for text in ("second", UNICODE, LARGE, "last"):
            self.arrives(text)

    def swap(self):
        self.writing.is_refused(f"swap {self.id} {digest('first')} {encode('wrong')}")
        self.reads(digest("last"))
        self.writing.command(f"swap {self.id} {digest('last')} {encode('swapped')}")
        self.hears(digest("swapped"))

    def remove(self):
        self.writing.command(f"remove {self.id}")
        self.hears(ABSENT)
        self.reads(ABSENT)
        self.arrives("kept")

    def run(self, report):
        scenarios = {"a config arrives": self.publish, "changes arrive": self.change}
        if self.swaps:
            scenarios["only the right MD5 allows a change"] = self.swap
        scenarios["a removal arrives"] = self.remove
        return all(report.scenario(f"{self.name}: {name}", act) for name, act in scenarios.items())

    def survives(self):
        """Asks the node, because the clients have copies on their disks."""
        if (seen := self.node.get(f"/nacos/v1/cs/configs?dataId={self.id}&group=DEFAULT_GROUP")) != "kept":
            raise Failure(f"the node has `{seen}`, wanted `kept`")

    def comes_back(self):
        """Both clients connect again by themselves."""
        self.survives()
        self.writing.insist(f"write {self.id} {encode('later')}", BACK)
        self.hears(digest("later"), BACK)
        self.writing.quit()
        self.reading.quit()


def restart(node):
    node.kill()
    node.start()


def play(stage, report, clients):
    node = stage.store
    if not report.scenario("configs: node starts", node.start):
        return
    exchanges = [Exchange(stage, node, *couple) for couple in zip(clients, clients[1:] + clients[:1])]
    with ThreadPoolExecutor(len(exchanges)) as pool:
        done = pool.map(lambda exchange: exchange.run(report), exchanges)
        exchanges = [exchange for exchange, good in zip(exchanges, done) if good]
        if exchanges and report.scenario("configs: node is killed and starts again", restart, node):
            back = "configs after the node is killed"
            list(pool.map(lambda exchange: report.scenario(f"{exchange.name}: {back}", exchange.comes_back), exchanges))
    node.kill()
