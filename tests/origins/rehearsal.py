"""Official SDKs move from one cluster to another, and back. The source is a Roster with a login and TLS.

Every list that an SDK gets must have each provider that runs, exactly once.
"""

import time
from contextlib import contextmanager

from stage import SDKS, WAIT, Cluster, Listener, until
from configs import digest, encode
from harness import HOST, must_be
from secured import ADMIN, PASSWORD

PROVIDERS = {f"{HOST}:8010": "java-2.5.1", f"{HOST}:8020": "go", f"{HOST}:8030": "python"}
CONSUMERS = ["java-3.0.3", "go"]
PROGRAMS = [SDKS[name] for name in {*PROVIDERS.values(), *CONSUMERS}]
JAVA, GO, PYTHON = PROVIDERS


def gap(listener, address, since):
    """For how many seconds the lists have lacked an address."""
    lists = [one for one in listener.lists if one[0] >= since]
    return sum(end - begin for (begin, listed), (end, _) in zip(lists, lists[1:]) if address not in listed)


class Rehearsal:
    def __init__(self, stage):
        self.stage, self.providers, self.consumers, self.version = stage, {}, {}, 1

    def migrate(self, word, password=PASSWORD, **options):
        more = ["--source-ca", self.source.entry.files / "ca.pem", "--hold", "5s"]
        self.roster.run("migrate", word, *self.source.urls, *more, login=f"{ADMIN}:{password}", **options)

    def settle(self):
        """Each provider changes, and each consumer hears it. So it has also had all earlier lists."""
        self.version += 1
        for provider in self.providers.values():
            provider.insist(f"update {self.version}", WAIT)
        for consumer in self.consumers.values():
            until(consumer.name, lambda: consumer.versions, dict.fromkeys(self.providers, self.version))

    @contextmanager
    def watched(self, stopped=None):
        """Checks all lists of this time. Only the provider `stopped` may be missing."""
        since = time.monotonic()
        yield since
        self.settle()
        for consumer in self.consumers.values():
            good = (sorted(self.providers), sorted(set(self.providers) - {stopped}))
            must_be(f"bad lists of {consumer.name}", [one for at, one in consumer.lists if at > since and one not in good], [])

    def move(self, cluster, *programs):
        """Restarts providers and consumers there, one by one."""
        for name in programs:
            with self.watched(name):
                if name in self.providers:
                    self.providers[name].quit(WAIT)
                elif name in self.consumers:
                    self.consumers[name].process.quit(WAIT)
                if name in PROVIDERS:
                    self.providers[name] = self.stage.publish(PROVIDERS[name], cluster.entry, "orders", name)
                else:
                    self.consumers[name] = Listener(self.stage, name, cluster.entry, "orders")

    def has_standby(self):
        until("the status", lambda: self.roster.status("state", "error"), ["following", None])
        until("exporting nodes", lambda: len(self.roster.status("exporters")[0] or []), 2)

    def begin(self):
        """applications run at the source"""
        self.source = Cluster(self.stage, "source", 3, guarded=True)
        self.roster = Cluster(self.stage, "roster", 3)
        self.move(self.source, *PROVIDERS, *CONSUMERS)

    def start(self):
        """start needs the CA and the password"""
        self.roster.run("migrate", "start", *self.source.urls, login=f"{ADMIN}:{PASSWORD}", refusal="certificate")
        self.migrate("start", "wrong", refusal="login")
        with self.watched():
            self.migrate("check")
            self.migrate("start")
            self.has_standby()
        # Applications use the node that is never killed, so that any gap is that of the migration.
        (exporters,) = self.roster.status("exporters")
        self.roster.entry = next(node for node in self.roster.nodes if node.address not in exporters)

    def forth(self):
        """two providers and a consumer move"""
        self.move(self.roster, JAVA, CONSUMERS[0], GO)
        self.roster.run("migrate", "finish", refusal="2 clients remain")
        self.roster.run("migrate", "abort", refusal="2 instances")

    def configs(self):
        """configs reach the listeners of the other side, before and after switch-config"""
        old, new = (self.stage.sdk("java-2.5.1", side.entry, "configs") for side in (self.source, self.roster))
        for writer, reader, name, switch in ((old, new, "before", []), (new, old, "after", ["--back"])):
            reader.command(f"listen {name}", WAIT)
            for text in ("one", "two"):
                writer.command(f"write {name} {encode(text)}", WAIT)
                reader.expect(f"CHANGED {name} {digest(text)}", WAIT)
            self.roster.run("migrate", "switch-config", *switch)
        old.kill()
        new.kill()

    def kill(self):
        """kill -9 of the mirroring node, and then of the standby, changes no list"""
        mirroring = self.roster.status("node")
        others = [node for node in self.roster.nodes if node is not self.roster.entry]
        for node in sorted(others, key=lambda node: [node.address] != mirroring):
            with self.watched() as since:
                node.kill()
                self.settle()
                took, missing = time.monotonic() - since, gap(self.consumers["go"], GO, since)
                print(f"{'':17}gap at the source: {missing:.2f} s; changes pass again after {took:.1f} s")
                self.has_standby()
                node.start(WAIT)
                wanted = {one.address for one in others}
                until("exporting nodes", lambda: set(self.roster.status("exporters")[0] or []), wanted)

    def kill_source(self):
        """kill -9 of the first server of the source changes no list"""
        with self.watched():
            self.source.nodes[0].kill()
            self.settle()
            self.has_standby()

    def back(self):
        """all move back, and abort changes no list"""
        self.move(self.source, GO, CONSUMERS[0], JAVA)
        with self.watched():
            self.roster.run("migrate", "abort")
            until("instances in Roster", lambda: self.roster.metric("roster_instances"), 0)
        for node in self.roster.nodes:
            node.kill()

    def single(self):
        """a single node has no standby, and its instances return with it"""
        self.source.nodes[0].start()
        self.roster = Cluster(self.stage, "single")
        self.migrate("start")
        self.move(self.roster, GO)
        with self.watched(GO) as since:
            self.roster.entry.kill()
            until("the gap", lambda: GO in self.consumers["go"].versions, False, pause=0.01)
            took = time.monotonic() - since
            self.roster.entry.start(WAIT)
        print(f"{'':17}gap at the source: {gap(self.consumers['go'], GO, since):.2f} s; it began {took:.2f} s after the kill")

    def finish(self):
        """all move, and finish changes no list"""
        self.move(self.roster, *CONSUMERS, JAVA, PYTHON)
        with self.watched():
            until("instances of the source", lambda: self.roster.status("imported", "held"), [0, 0])
            # The source is a Roster, which shows no password hashes.
            self.roster.run("migrate", "finish", refusal="--waive accounts")
            self.roster.run("migrate", "finish", "--waive", "accounts")
            until("instances in the source", lambda: self.source.metric("roster_instances"), 0)
        logs = [path for path in self.stage.directory.rglob("stderr") if PASSWORD.encode() in path.read_bytes()]
        must_be("logs with the password", logs, [])


def play(stage, _):
    it = Rehearsal(stage)
    stage.play("rehearsal", it.begin, it.start, it.forth, it.configs, it.kill, it.kill_source, it.back, it.single, it.finish)
