"""Each rule detects its violation, also after a compaction, and accepts what the guarantees allow.

`faults/chaos/test_verdict.py` covers the rules that read acks, connections and faults."""

import pickle
import random
from dataclasses import replace

import pytest
from kit import checker, load, mqtt_load
from kit.checker import TOTAL_ORDER, Order, check, compact, missing
from kit.ledger import History, MessageSet

RECONNECT = "|"


def confirmed(count):
    """Messages 0 to `count - 1` were confirmed at time 10."""
    history = History()
    for number in range(count):
        history.published[0, number] = (0.0, "q", 0)
        history.confirmed[0, number] = 10.0
    return history


def receive(history, events, after_each=lambda: None):
    """The event "2r" is a redelivery of message 2, "x" a corrupt body, and "|" a reconnect."""
    connection = history.connect("consumer", "n1")
    for event in events.split():
        if event == RECONNECT:
            history.disconnect(connection)
            connection = history.connect("consumer", "n1")
        else:
            message = None if event == "x" else (0, int(event[0]))
            history.receive(message, "q", "consumer", event.endswith("r"), connection)
        after_each()
    return history


def summary(violations):
    return [f"{one.kind} {one.message[1]}" if one.message else one.kind for one in violations]


CASES = [
    (checker.invented, "0 1", []),
    (checker.invented, "0 4", ["invented 4"]),
    (checker.invented, "x", ["invented"]),
    (checker.invented, "0 0r", []),
    (checker.duplicates, "0 1", []),
    (checker.duplicates, "0 1 0r", ["duplicate 0"]),
    (checker.unflagged_duplicates, "0 0r", []),
    (checker.unflagged_duplicates, "0 | 0", ["unflagged 0"]),
    (checker.unflagged_duplicates, "0r 0", ["unflagged 0"]),
    (checker.false_flags, "0 0r 1r", ["false flag 1"]),
    (Order(), "0 2 1", ["order 1"]),
    (Order(), "1 0r", []),
    (Order(), "1 | 0", []),
    (Order(across_consumer_connections=True), "1 | 0", ["order 0"]),
    (Order(across_consumer_connections=True), "1 | 0r", []),
    (TOTAL_ORDER, "1 | 0r", ["order 0"]),
    (TOTAL_ORDER, "0 1 | 0r", []),
    (replace(TOTAL_ORDER, groups=2), "1 3 0 2", []),
    (replace(TOTAL_ORDER, groups=2), "1 2 0", ["order 0"]),
]


@pytest.mark.parametrize(("rule", "events", "expected"), CASES)
def test_a_rule_finds_exactly_its_violations(rule, events, expected):
    assert summary(check(receive(confirmed(4), events), [rule])) == expected


@pytest.mark.parametrize(("rule", "events", "expected"), CASES)
def test_compaction_hides_no_violation_and_adds_none(rule, events, expected):
    history, found = confirmed(4), []
    receive(history, events, lambda: found.extend(compact(history, [rule])))
    assert summary(found) == expected


def test_a_confirmed_message_is_missing_until_it_arrives():
    history, lost = receive(confirmed(4), "0 x 2"), [(0, 1), (0, 3)]
    for _ in range(2):
        assert (missing(history), missing(history, 11), missing(history, 9)) == (lost, lost, [])
        assert summary(checker.undelivered(history)) == ["lost 1", "lost 3"]
        compact(history, [])
    assert missing(receive(history, "1 3")) == []


@pytest.mark.parametrize("publish", [(0.0, "other", 0), (float("inf"), "q", 0)])
def test_a_message_from_another_queue_or_from_the_future_is_invented_and_still_missing(publish):
    history = confirmed(1)
    history.published[0, 0] = publish
    assert summary(compact(receive(history, "0"), [checker.invented])) == ["invented 0"]
    assert missing(history) == [(0, 0)]


def test_order_spans_the_publishers_connections_only_on_request():
    history = confirmed(2)
    history.published[0, 1] = (0.0, "q", 7)
    receive(history, "1 0")
    assert Order()(history) == []
    assert summary(Order(across_publisher_connections=True)(history)) == ["order 0"]


@pytest.mark.parametrize(("abandoned_at", "expected"), [(0.0, []), (float("inf"), ["order 0"])])
def test_a_publish_may_arrive_late_or_never_once_it_is_abandoned(abandoned_at, expected):
    history = confirmed(3)
    history.confirmed = {(0, 2): 10.0}
    history.abandoned = dict.fromkeys([(0, 0), (0, 1)], abandoned_at)
    assert summary(check(receive(history, "2 0"), [TOTAL_ORDER, checker.undelivered])) == expected


def test_every_further_ack_is_a_duplicate_and_an_ack_needs_a_publish():
    history = confirmed(2)
    history.acks = [(11.0, (0, number), 0) for number in (0, 1, 1, 1, 5)]
    found = check(history, [checker.acked_twice, checker.invented])
    assert summary(found) == ["duplicate 1", "duplicate 1", "invented 5"]


@pytest.mark.parametrize(("depth", "expected"), [(3, []), (2, ["depth"]), (4, ["depth"]), (None, ["depth"])])
def test_a_queue_must_have_its_expected_depth(depth, expected):
    history = History(depths={"q": depth, "empty": 0})
    history.expected_depths["q"] = 3
    assert summary(checker.wrong_depth(history)) == expected


def test_a_compacted_history_does_not_grow_with_its_messages_or_connections():
    history = History()
    for first in range(0, 20_000, 100):
        messages = [(0, number) for number in range(first, first + 100)]
        connection = history.connect("consumer", "n1")
        for message in messages:
            history.publish(message, "q")
            history.receive(message, "q", "consumer", False, connection)
        history.disconnect(connection)
        assert compact(history, [checker.invented, checker.duplicates, Order()]) == []
        # These confirms follow the compaction of their messages.
        for message in messages:
            history.confirm(message)
        assert missing(history) == []
    compact(history, [])
    assert (history.archive.confirmed, history.archive.received) == (20_000, 20_000)
    assert len(pickle.dumps(replace(history, _numbers=None))) < 1000


def test_a_message_set_equals_a_set():
    dice, messages, expected = random.Random(1), MessageSet(), set()
    for _ in range(300):
        number = dice.randrange(200)
        messages.add((0, number))
        expected.add(number)
        assert {number for number in range(-1, 210) if (0, number) in messages} == expected
        assert len(messages.bounds[0]) == 2 * sum(number + 1 not in expected for number in expected)
    assert (1, number) not in messages


@pytest.mark.parametrize(
    ("verify", "allowed", "forbidden"),
    [
        (
            load.verify,
            "0 1 | 0r",
            {"0": "lost", "0r 1 0": "unflagged", "1 | 0": "order", "0 1 x": "invented"},
        ),
        (mqtt_load.verify, "1 0 0", {"0": "lost", "0 1 1r": "duplicate", "0 1 2": "invented"}),
    ],
)
def test_the_load_generators_check_their_guarantees(verify, allowed, forbidden):
    verify(receive(confirmed(2), allowed))
    for events, kind in forbidden.items():
        with pytest.raises(AssertionError, match=f"\n{kind}: "):
            verify(receive(confirmed(2), events))
