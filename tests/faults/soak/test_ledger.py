"""Each check of the ledger detects its violation, and accepts what the guarantees allow."""

import pickle
import random

import pytest

from .ledger import Delivery, Duplicates, Ledger, Order, Ranges, Rules, body_of

RECONNECT = "reconnect"


def ledger_after(events, rules=None, count=4):
    """Confirms `count` messages at time 10. An event such as "2r" is a redelivery of message 2."""
    ledger = Ledger("test", rules or Rules())
    ledger.confirm(ledger.send(count), 10)
    for event in events.split():
        if event == RECONNECT:
            ledger.on_consumer_connected()
        else:
            ledger.receive(Delivery(body_of("test", int(event[0])), event.endswith("r")))
    return ledger


def test_a_confirmed_message_is_missing_until_it_arrives():
    ledger = ledger_after("0 2")
    assert (ledger.missing(), ledger.missing(11), ledger.missing(9)) == ([1, 3], [1, 3], [])
    assert ledger_after("0 1 2 3").missing() == []


def test_a_message_in_doubt_may_arrive_late_or_never():
    ledger = Ledger("test", Rules(Order.TOTAL))
    ledger.doubt(ledger.send(2))
    numbers = ledger.send(1)
    for number in 2, 0:
        ledger.receive(Delivery(body_of("test", number)))
    ledger.confirm(numbers, 0)
    assert (ledger.missing(), ledger.violations) == ([], [])


@pytest.mark.parametrize("body", [b"", body_of("test", 1)[:-1], body_of("other", 1), body_of("test", 4)])
def test_a_corrupt_or_unpublished_message_is_a_violation_and_no_delivery(body):
    ledger = ledger_after("")
    ledger.receive(Delivery(body))
    assert "corrupt or unpublished" in ledger.violations[0] and ledger.missing() == [0, 1, 2, 3]


@pytest.mark.parametrize(
    ("rules", "events", "violation"),
    [
        (Rules(), "0 0r", None),
        (Rules(), "0 0", "message 0 arrived twice without the redelivered flag"),
        (Rules(duplicates=Duplicates.ALLOWED), "0 0", None),
        (Rules(duplicates=Duplicates.NEVER), "0 0r", "message 0 arrived twice"),
        (Rules(), "1 0", "message 0 arrived after message 1"),
        (Rules(), "1 0r", None),
        (Rules(), "1 reconnect 0", None),
        (Rules(Order.ANY), "1 0", None),
        (Rules(Order.TOTAL), "1 reconnect 0r", "message 0 arrived after message 1"),
        (Rules(Order.TOTAL, groups=2), "1 3 0 2", None),
        (Rules(Order.TOTAL, groups=2), "1 2 0", "message 0 arrived after message 2"),
    ],
)
def test_duplicates_and_order_follow_the_rules(rules, events, violation):
    assert ledger_after(events, rules).violations == ([f"test: {violation}"] if violation else [])


def test_the_ledger_does_not_grow_with_the_number_of_messages():
    ledger = Ledger("test", Rules())
    for _ in range(200):
        numbers = ledger.send(100)
        ledger.confirm(numbers, 0)
        for number in numbers:
            ledger.receive(Delivery(body_of("test", number)))
    assert ledger.missing() == [] and len(pickle.dumps(ledger)) < 1000


def test_ranges_equal_a_set():
    dice, ranges, expected = random.Random(1), Ranges(), set()
    for _ in range(150):
        start = dice.randrange(200)
        numbers = range(start, start + dice.randint(1, 4))
        ranges.add(numbers)
        expected.update(numbers)
        assert {number for number in range(-1, 210) if number in ranges} == expected
        assert len(ranges.bounds) == 2 * sum(number + 1 not in expected for number in expected)
