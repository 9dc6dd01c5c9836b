"""Calls between applications succeed while providers come and go. README.md describes the steps."""

import pytest

from frameworks.catalog import PARAMS
from frameworks.shop import Shop


@pytest.mark.timeout(900)
@pytest.mark.parametrize("framework", PARAMS)
def test_calls_succeed(stage, node, framework):
    shop = Shop(stage, framework, node.address)
    shop.start()
    consumer = shop.consumer

    with shop.step("two more providers") as tally:
        consumer.until_providers(tally, shop.add_providers(2))
        consumer.until_steady(tally)

    if framework.names_customer:
        with shop.step("new config") as tally:
            shop.name_customer("bob")
            consumer.until_customer(tally, "bob")
    elif framework.rule:
        with shop.step("new config") as tally:
            check_routing_rule(shop, tally)

    with shop.step("SIGTERM of one") as tally:
        shop.pop_provider().leave()
        consumer.catch_up(tally)
        consumer.until_steady(tally)

    with shop.step("kill -9 of one", may_fail=framework.failures_after_kill) as tally:
        shop.pop_provider().kill()
        consumer.until_steady(tally)

    with shop.step("restart of Roster", may_fail=framework.failures_of_new_consumer) as tally:
        node.stop()
        node.start()
        check_after_restart(shop, tally)


def check_routing_rule(shop, tally):
    """A new config allows only one provider, until it is deleted."""
    port = next(iter(shop.providers))
    shop.publish(shop.framework.rule, port=port)
    shop.consumer.until_only(tally, port)

    shop.request("DELETE", shop.framework.rule)
    shop.consumer.until_providers(tally, shop.providers)


def check_after_restart(shop, tally):
    """A new consumer finds the old provider, and then both consumers find a new one."""
    new_consumer = shop.start_consumer()
    new_consumer.until_providers(tally, shop.providers)

    # The config is still there, and its changes still arrive.
    if shop.framework.names_customer:
        new_consumer.until_customer(tally, "bob")
        shop.name_customer("carol")
        shop.consumer.until_customer(tally, "carol")

    # The provider starts only now, because a new provider of Dubbo writes its configs again.
    ports = shop.add_providers(1)
    for consumer in (new_consumer, shop.consumer):
        consumer.until_providers(tally, ports)
    for consumer in (new_consumer, shop.consumer):
        consumer.until_steady(tally)
