"""Messages between AMQP 1.0 clients: framing, validation, and what the broker adds or keeps."""

import random

import pytest
from kit.amqp10 import SETTLED, UNSETTLED, exchange_address, message
from kit.amqp10_codec import DATA, VALUE, Composite, Described, Raw, encode

from .checks import assert_usable, fails
from .samples import BARE

DATA_SECTION = encode(Described(DATA, b"x"))


def test_a_large_message_passes_in_small_frames(connect, queue):
    """Statement 27."""
    connection, body = connect(max_frame_size=512), random.Random(1).randbytes(1 << 20)
    session = connection.session()
    assert session.sender(queue.address).publish(message(body), frame_payload=450).kind == "accepted"
    assert session.receiver(queue.address, 1).take(1) == [body]
    assert connection.largest_frame <= 512


def test_transfers_of_two_links_may_interleave_and_end_empty(session, declare):
    queues = declare(), declare()
    links = [session.sender(queue.address) for queue in queues]
    payloads, numbers = [message(b"first"), message(b"second")], []
    for link, payload in zip(links, payloads, strict=True):
        fields = link.start_delivery()
        numbers.append(fields["delivery_id"])
        link.transfer(payload[:4], more=True, **fields)
    for link, payload, number in zip(links, payloads, numbers, strict=True):
        link.transfer(payload[4:], more=True)
        link.transfer(b"")
        assert link.outcome(number).kind == "accepted"
    assert [queue.get().body for queue in queues] == [b"first", b"second"]


@pytest.mark.warren_only("RabbitMQ ignores the flag")
def test_an_aborted_delivery_is_discarded(session, queue):
    link = session.sender(queue.address)
    link.transfer(message(b"aborted"), more=True, **link.start_delivery())
    link.transfer(b"", aborted=True)
    link.store(message(b"complete"))
    assert queue.get().body == b"complete"


@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_the_bare_message_returns_byte_for_byte(declare, other, kind):
    """Statement 28; test_failover.py covers the restart."""
    queue = declare(kind)
    link = other.receiver(queue.address)
    link.flow(1, echo=True)
    link.expect("flow")
    queue.store(encode(Composite("header", durable=True)) + BARE)
    assert link.receive().message.bare == BARE


def test_dead_lettering_keeps_the_bare_message(dead_lettering, kind):
    queue, dead = dead_lettering(kind)
    queue.store(BARE).receiver(1).receive().settle("rejected")
    assert dead.get().bare == BARE


@pytest.mark.parametrize(
    "body", [{"data": [b"a", b"", b"b"]}, {"value": None}, {"value": {"k": [1]}}, {"sequence": [1, "a"]}]
)
def test_every_kind_of_body_is_kept(queue, body):
    assert queue.store(message(**body)).get().bare == message(**body)


@pytest.mark.parametrize(
    "payload",
    [
        message(annotations={"foo": 1}),
        DATA_SECTION + encode(Composite("properties", subject="late")),
        DATA_SECTION + encode(Described(VALUE, 1)),
        encode(Composite("properties", subject="no body")),
        DATA_SECTION[:-1],
        b"junk",
    ],
    ids=["annotation key", "order", "two kinds of body", "no body", "truncated", "junk"],
)
def test_a_malformed_message_detaches_the_link(session, queue, payload):
    """Statement 29."""
    link = session.sender(queue.address)
    link.send(payload)
    assert link.detached().condition == "amqp:decode-error"
    assert queue.info()["message_count"] == 0


@pytest.mark.warren_only("RabbitMQ ends the session")
def test_transfers_behind_a_detach_are_ignored(session, queue):
    link = session.sender(queue.address)
    for payload in b"junk", message(), message():
        link.send(payload)
    assert link.detached().condition == "amqp:decode-error"
    assert queue.info()["message_count"] == 0


@pytest.mark.parametrize(("mode", "settled"), [(SETTLED, False), (UNSETTLED, True)])
def test_the_settled_flag_must_match_the_link(session, queue, mode, settled):
    link = session.sender(queue.address, snd_settle_mode=mode)
    link.send(message(), settled=settled)
    assert link.detached().condition == "amqp:invalid-field"


def test_the_settled_flag_must_not_change_between_frames(session, queue):
    link = session.sender(queue.address)
    link.transfer(message()[:2], more=True, settled=True, **link.start_delivery())
    link.transfer(message()[2:], settled=False)
    assert link.detached().condition == "amqp:invalid-field"


def test_a_transfer_for_an_unknown_handle_ends_the_session(session):
    session.send("transfer", handle=9, delivery_id=0, delivery_tag=b"t", message_format=0, payload=message())
    assert session.ended().condition == "amqp:session:unattached-handle"


def test_an_oversized_message_ends_the_session(session, queue):
    link = session.sender(queue.address)
    with fails("end", "link:message-size-exceeded"):
        link.publish(message(bytes(link.attached.max_message_size + 1)))
    assert_usable(session.connection.session())


def test_a_delivery_above_the_receivers_limit_stays_in_the_queue(other, queue):
    queue.store(message(bytes(1000)))
    with fails("end", "link:message-size-exceeded"):
        other.receiver(queue.address, 1, max_message_size=500).receive()
    assert queue.get().body == bytes(1000)


def test_the_broker_rebuilds_the_header_and_annotations(queue):
    annotations = {"x-mine": Raw(b"\x70\0\0\0\7"), "x-exchange": "forged", "x-routing-key": "forged"}
    header = {"durable": True, "priority": 3, "ttl": 600_000}
    queue.store(message(annotations=annotations, delivery_annotations={"x-hop": 1}, **header))
    got = queue.get()
    assert {key: got.header.fields[key] for key in header} == header
    assert got.annotations == {"x-mine": 7, "x-exchange": "", "x-routing-key": queue.name}
    assert got.delivery_annotations == {}
    assert not queue.store(message()).get().header.durable


def test_delivery_ids_are_consecutive_and_tags_unique(queue):
    queue.fill(5)
    link = queue.receiver(5)
    transfers = [link.receive().transfers[0] for _ in range(5)]
    assert [one.delivery_id - transfers[0].delivery_id for one in transfers] == [0, 1, 2, 3, 4]
    assert len({one.delivery_tag for one in transfers}) == 5
    assert not any(one.settled or one.message_format for one in transfers)


@pytest.mark.parametrize(("kind", "arguments"), [("classic", {"max_priority": 9}), ("quorum", {})])
def test_the_header_sets_the_priority(declare, kind, arguments):
    queue = declare(kind, **arguments)
    queue.store(message(b"2", priority=2), message(b"default"), message(b"9", priority=9))
    expected = [b"9", b"2", b"default"] if kind == "classic" else [b"9", b"default", b"2"]
    assert queue.receiver(3).take(3) == expected


def test_x_cc_adds_routing_keys(session, exchange, declare):
    """Statement 31."""
    name = exchange()
    first, second = declare().bind(name, "a"), declare().bind(name, "b")
    session.sender(exchange_address(name, "a")).store(message(b"both", annotations={"x-cc": ["b"]}))
    for got in first.get(), second.get():
        assert (got.body, got.annotations["x-routing-key"], got.annotations["x-cc"]) == (b"both", "a", ["b"])


@pytest.mark.parametrize("value", ["b", [1]])
def test_x_cc_must_be_a_list_of_strings(session, queue, value):
    link = session.sender(queue.address)
    link.send(message(annotations={"x-cc": value}))
    assert link.detached().condition == "amqp:invalid-field"


def test_a_headers_exchange_routes_by_application_properties(session, exchange, queue):
    name = exchange("headers")
    binding = {"source": name, "destination_queue": queue.name, "binding_key": ""}
    assert session.manage("POST", "/bindings", binding | {"arguments": {"a": "x", "n": 1}})[0] == 204
    link = session.sender(exchange_address(name))
    assert link.publish(message(application={"a": "x", "n": 2})).kind == "released"
    assert link.publish(message(application={"a": "x", "n": 1})).kind == "accepted"


def test_an_expired_message_records_its_death(dead_lettering, kind):
    """Statement 32."""
    queue, dead = dead_lettering(kind)
    queue.store(message(b"old", ttl=1))
    got = dead.get()
    [death] = got.annotations["x-opt-deaths"]
    assert (death["reason"], death["queue"], death["count"], death["ttl"]) == ("expired", queue.name, 1, 1)
    assert (death["exchange"], death["routing-keys"]) == ("", [queue.name])
    assert 1e12 < death["first-time"] <= death["last-time"]
    for which in "first", "last":
        recorded = [got.annotations[f"x-{which}-death-{key}"] for key in ("reason", "queue", "exchange")]
        assert recorded == ["expired", queue.name, ""]
    assert got.header.ttl is None


def test_absolute_expiry_time_has_no_effect(queue):
    assert queue.store(message(b"kept", absolute_expiry_time=1)).get().body == b"kept"
