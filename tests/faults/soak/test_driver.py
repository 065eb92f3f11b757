"""The driver records what a workload sees, applies the workload's rules, and keeps its history small."""

import math
from types import SimpleNamespace

import pytest

from .driver import VIOLATIONS_MAX, Driver, Totals
from .messages import Delivery, body_of
from .workloads import ALL

RULES = {workload.name: workload.rules for workload in ALL}
NODE = SimpleNamespace(name="n1")


def driver_after(name, deliveries):
    """The workload has 70 confirmed messages and 70 abandoned ones, and then receives these deliveries."""

    def publish(node, batches):
        next(batches)
        next(batches)

    workload = SimpleNamespace(name=name, rules=RULES[name], rate=70_000, batches_per_s=1000, publish=publish)
    workload.consume = lambda node: (delivery for delivery in deliveries)
    driver = Driver(workload, 1)
    # The driver's own threads wait on the real events, so they stay idle.
    driver.publisher = driver.consumer = SimpleNamespace(enabled=SimpleNamespace(is_set=lambda: True))
    driver._publish(NODE, math.inf)
    driver._consume(NODE, math.inf)
    return driver


def kinds(driver):
    return [text.split(": ")[1] for text in driver.check()]


@pytest.mark.parametrize(
    ("name", "events", "expected"),
    [
        ("amqp", "1 0r 1r 71 70", []),
        ("amqp", "0 0", ["unflagged"]),
        ("amqp", "1 0", ["order"]),
        ("amqp", "140", ["invented"]),
        ("groups", "1 0", []),
        ("groups", "64 0r", ["order"]),
        ("groups", "0 0", ["unflagged"]),
        ("stream", "0 0r", ["duplicate"]),
        ("stream", "1 0r", ["order"]),
        ("shovel", "1 0 0", []),
    ],
)
def test_a_workload_is_held_to_its_rules(name, events, expected):
    deliveries = [Delivery(body_of(name, int(one.rstrip("r"))), "r" in one) for one in events.split()]
    assert kinds(driver_after(name, deliveries)) == expected


@pytest.mark.parametrize("body", [b"", body_of("amqp", 1)[:-1], body_of("other", 1)])
def test_a_corrupt_body_is_a_violation_and_no_delivery(body):
    driver = driver_after("amqp", [Delivery(body)] * 30)
    assert kinds(driver) == ["invented"] * VIOLATIONS_MAX
    assert driver.missing() == list(range(70))


def test_a_check_keeps_only_the_messages_that_have_not_arrived():
    driver = driver_after("amqp", [Delivery(body_of("amqp", number), True) for number in (0, *range(139))])
    assert driver.totals() == Totals(confirmed=70, received=139, abandoned=70, duplicates=1)
    assert (list(driver.history.published), driver.history.deliveries) == ([(0, 139)], [])
