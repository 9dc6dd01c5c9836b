"""Measures what lists show during a fault."""

import time
from dataclasses import dataclass

from faults.installation import (
    PROVIDERS,
    RECOVERY,
    filter_by_sdk,
    healthy_addresses,
    pushed_lists,
    registrations,
)
from harness.waiting import PAUSE


@dataclass
class Measurement:
    """The worst that happened to the providers of an SDK. Times are seconds since the fault."""

    living: int = PROVIDERS
    missing: int = 0  # in the shortest list
    ghost: float = 0  # until a dead provider was no longer listed as healthy
    moved: float = 0  # until the last living provider had registered again

    def __str__(self):
        return (
            f"shortest list {self.living - self.missing} of {self.living}, "
            f"longest ghost {self.ghost:4.1f} s, moved in {self.moved:4.1f} s"
        )


class Observer:
    """Injects faults, and keeps a measurement for each SDK."""

    def __init__(self, installation):
        self.installation = installation
        self.measurements = {sdk: Measurement() for sdk in installation.sdks}

    def hit_each_sdk(self, fault, **options):
        """SDKs choose their node at random, so the fault is repeated until it has hit each SDK."""
        installation = self.installation
        spared = set(installation.sdks)
        while spared:
            node = max(
                installation.nodes, key=lambda node: len(spared & installation.sdks_at(node))
            )
            spared -= self.hit(node, fault, **options)

    def hit(self, node, fault, **options):
        """Observes a fault of one node from another node. Returns the SDKs that it affected."""
        witness = next(other for other in self.installation.nodes if other is not node)
        affected = self.installation.providers_at(node)
        self.observe(fault(node), affected, witness, **options)
        return {provider.sdk for provider in affected}

    def observe(self, fault, affected, witness, *, kills=True, at_least=0, staying=()):
        """Holds the fault until the affected providers have moved, and for `at_least` seconds.

        With `kills`, some of them die during the fault, and must leave the list of `witness`.
        The SDKs in `staying` do not leave a node that is cut off. Their affected providers may be
        missing until the fault ends, and their subscribers may lack providers over HTTP.
        """
        stranded = [provider for provider in affected if provider.sdk in staying]
        affected = [provider for provider in affected if provider not in stranded]
        victims = self._choose_victims(affected) if kills else []
        survivors = [provider for provider in affected if provider not in victims]
        moving = [provider for provider in survivors if not provider.sdk.http]
        old_connections = registrations(witness)

        began = time.monotonic()
        with fault:
            for provider in victims:
                self.installation.kill(provider)
            lists = self._poll(witness, victims, moving, old_connections, began, at_least)

        # The lists that are pushed during the repair count too, but the new providers do not.
        living = [each for each in self.installation.providers if each not in stranded]
        self.installation.fill_up()
        over_http = {provider.address for provider in living if provider.sdk.http}
        subscribers = zip(self.installation.sdks, self.installation.subscribers, strict=True)
        for sdk, subscriber in subscribers:
            exempt = over_http if sdk in staying else set()
            lists += [listed | exempt for listed in pushed_lists(subscriber, since=began)]
        self._record_missing(living, lists)

    def kill_provider(self, sdk):
        """Kills one provider without any other fault, and measures how long it stays listed."""
        provider = filter_by_sdk(self.installation.providers, sdk)[0]
        witness = self.installation.nodes[0]

        began = time.monotonic()
        deadline = began + RECOVERY
        self.installation.kill(provider)
        while provider.address in healthy_addresses(witness) and time.monotonic() < deadline:
            time.sleep(0.02)
        self.measurements[sdk].ghost = time.monotonic() - began

    def _choose_victims(self, affected):
        """One provider of each SDK that has another one left to move."""
        groups = [filter_by_sdk(affected, sdk) for sdk in self.installation.sdks]
        return [group[0] for group in groups if len(group) > 1]

    def _poll(self, witness, ghosts, moving, old_connections, began, at_least):
        """Polls until the ghosts are gone and the others have moved. Returns the lists it saw."""
        lists = []
        while (elapsed := time.monotonic() - began) < RECOVERY:
            if not ghosts and not moving and elapsed >= at_least:
                break
            self._record_times(ghosts, moving, elapsed)

            # A provider that is not registered at all has not moved yet.
            connections = old_connections | registrations(witness)
            moving = [
                provider
                for provider in moving
                if connections[provider.address] == old_connections[provider.address]
            ]

            listed = healthy_addresses(witness)
            lists.append(listed)
            ghosts = [provider for provider in ghosts if provider.address in listed]
            time.sleep(PAUSE)
        return lists

    def _record_times(self, ghosts, moving, elapsed):
        for provider in ghosts:
            measurement = self.measurements[provider.sdk]
            measurement.ghost = max(measurement.ghost, elapsed)
        for provider in moving:
            measurement = self.measurements[provider.sdk]
            measurement.moved = max(measurement.moved, elapsed)

    def _record_missing(self, living, lists):
        for sdk, measurement in self.measurements.items():
            addresses = {provider.address for provider in filter_by_sdk(living, sdk)}
            missing = max((len(addresses - listed) for listed in lists), default=0)
            if missing >= measurement.missing:
                measurement.missing = missing
                measurement.living = len(addresses)
