"""Each check of the plain clients detects its violation, and accepts what the guarantees allow."""

import pytest

from ..checker import Kind
from . import checks
from .checks import ClientKind, FlowRecord, Impact, OwnerRecord, Path, ProbeRecord, Read

PLANNED = [Impact.NONE, Impact.RESTART]
FAILURES = [Impact.FAILURE, Impact.LONG_PARTITION]
ANOMALIES = {Kind.LOST: "0 2", Kind.DUPLICATE: "0 1 1r 2", Kind.FALSE_FLAG: "0 1r 2"}


def flow_of(events, path=Path.DURABLE, attempts=1):
    """Three messages, the last one after the recovery. "1r" is a flagged delivery, and "1+" a retry."""
    flow = FlowRecord("flow", path, attempts, sent_before_recovery=2)
    for _ in range(3):
        flow.record_sent()
    for event in events.split():
        flow.record_delivery(event[0].encode(), "r" in event, event.count("+"))
    return flow


def broken(flow, impact):
    return [violation.kind for violation in checks.check_flow(flow, impact)]


@pytest.mark.parametrize("path", Path)
def test_a_planned_operation_allows_no_anomaly(path):
    for impact in PLANNED:
        assert broken(flow_of("0 1 2", path), impact) == []
        for rule, events in ANOMALIES.items():
            assert broken(flow_of(events, path), impact) == [rule]


@pytest.mark.parametrize(
    ("path", "forbidden"),
    [
        (Path.DURABLE, [Kind.LOST, Kind.DUPLICATE]),
        (Path.DEAD_LETTERS, [Kind.LOST]),
        (Path.TARGET_MEMORY, []),
        (Path.OTHER_MEMORY, [Kind.LOST, Kind.DUPLICATE, Kind.FALSE_FLAG]),
    ],
)
def test_a_failure_allows_only_the_documented_anomalies(path, forbidden):
    for impact in FAILURES:
        flows = [flow_of(events, path) for events in ANOMALIES.values()]
        assert [rule for flow in flows for rule in broken(flow, impact)] == forbidden
        assert checks.count_anomalies(flows) == dict.fromkeys(ANOMALIES, 1)


def test_a_failed_nodes_transient_queue_must_lose_nothing_after_the_recovery():
    assert broken(flow_of("0 1", Path.TARGET_MEMORY), Impact.FAILURE) == [Kind.LOST]


def test_reordered_and_unpublished_messages_are_reported():
    assert broken(flow_of("0 2 1"), Impact.FAILURE) == [Kind.ORDER]
    assert broken(flow_of("0 1 2 3"), Impact.FAILURE) == [Kind.INVENTED]
    assert broken(flow_of("0 1 x 2"), Impact.FAILURE) == [Kind.INVENTED]


@pytest.mark.parametrize(
    ("events", "rules"),
    [
        ("0 1 0+ 2 1+r 2+", []),
        ("0 1 0+ 2 2+", [Kind.LOST]),
        ("0 1 0+ 2 1+ 1+ 2+", [Kind.DUPLICATE]),
    ],
)
def test_a_retry_loop_delivers_each_attempt_once(events, rules):
    assert broken(flow_of(events, Path.DEAD_LETTERS, attempts=2), Impact.RESTART) == rules


@pytest.mark.parametrize(
    ("binds", "rule"), [(True, ClientKind.MISSED_BINDING), (False, ClientKind.FALSE_EMPTY)]
)
def test_a_get_must_find_the_confirmed_message(binds, rule):
    reads = [Read(b"1", (b"1",)), Read(b"2", (b"1", b"2")), Read(b"3", ()), Read(b"4", (b"3",))]
    violations = checks.check_probe(ProbeRecord("probe", binds, reads))
    assert [violation.kind for violation in violations] == [rule, rule]


WORKS = dict(is_open=True, received_marker=True)
SILENT = dict(is_open=True)
FORCED = dict(is_open=False, close_code=320)
RESET = dict(is_open=False)


@pytest.mark.parametrize(
    ("is_on_target", "impacts", "allowed"),
    [
        (False, list(Impact), [WORKS]),
        (True, [Impact.NONE], [WORKS]),
        (True, [Impact.RESTART, Impact.LONG_PARTITION], [FORCED]),
        (True, [Impact.FAILURE], [WORKS, FORCED, RESET]),
    ],
)
def test_an_owner_keeps_its_exclusive_queue_or_is_closed_with_its_node(is_on_target, impacts, allowed):
    for impact in impacts:
        for state in WORKS, SILENT, FORCED, RESET:
            violations = list(checks.check_owner(OwnerRecord("owner", is_on_target, **state), impact))
            assert bool(violations) == (state not in allowed), (impact, state)
