"""Malformed, unusually encoded, fragmented and pipelined frames."""

import struct

import pytest
from kit.amqp10 import AMQP_HEADER, SASL_FRAME, SASL_HEADER, WINDOW, frame, message
from kit.amqp10_codec import Composite, Described, Raw, Symbol, UInt, encode

from .checks import assert_usable

BEGIN = Composite("begin", next_outgoing_id=0, incoming_window=WINDOW, outgoing_window=WINDOW)
SASL_INIT = Composite("sasl-init", mechanism="PLAIN", initial_response=b"\0guest\0guest")
HANDSHAKE = (
    SASL_HEADER + frame(SASL_INIT, kind=SASL_FRAME) + AMQP_HEADER + frame(Composite("open", container_id="c"))
)


def read_handshake(connection):
    assert connection.read(8) == SASL_HEADER
    connection.expect("sasl-mechanisms")
    assert connection.expect("sasl-outcome").code == 0
    assert connection.read(8) == AMQP_HEADER
    connection.expect("open")


def nested_lists(depth):
    heads = (struct.pack(">BII", 0xD0, 5 + 9 * level, 1) for level in reversed(range(depth)))
    return Raw(b"".join(heads) + b"\x45")


@pytest.mark.parametrize(
    "data",
    [
        struct.pack(">IBBH", 1 << 20, 2, 0, 0),
        struct.pack(">IBBH", 7, 2, 0, 0),
        frame(BEGIN, kind=5),
        frame(SASL_INIT, kind=SASL_FRAME),
    ],
    ids=["too large", "too small", "unknown type", "sasl type"],
)
def test_a_bad_frame_header_is_a_framing_error(connect, data):
    connection = connect()
    connection.raw(data)
    assert connection.closed().condition == "amqp:connection:framing-error"


@pytest.mark.parametrize(
    "body",
    [
        Raw(b"\xff\xff"),
        Raw(encode(BEGIN)[:-2]),
        Described(0x99, []),
        Composite("open", container_id="again"),
        Raw(b"\0\x53\x11\xd0\xff\xff\xff\xff\xff\xff\xff\xff"),
        Raw(b"\0\x53\x11\xc0\x06\x01\xb1\xff\xff\xff\xff"),
    ],
    ids=["junk", "truncated", "unknown descriptor", "second open", "huge list", "huge string"],
)
def test_an_invalid_performative_closes_only_its_connection(session, connect, nodes, body):
    connection = connect(nodes[0])
    connection.raw(frame(body))
    assert connection.closed().condition.startswith("amqp:")
    assert_usable(session)


@pytest.mark.warren_only("RabbitMQ has no nesting limit")
def test_deep_nesting_is_refused(session, queue):
    link = session.sender(queue.address)
    link.send(message(b"", annotations={"x-deep": nested_lists(10_000)}))
    assert link.detached().condition == "amqp:decode-error"
    assert_usable(session)


def test_an_end_without_a_session_is_ignored(connect):
    connection = connect()
    connection.send("end", 5)
    assert_usable(connection.session())


@pytest.mark.parametrize("descriptor", [Symbol("amqp:begin:list"), Raw(b"\x80" + (0x11).to_bytes(8, "big"))])
def test_symbolic_and_wide_descriptors_are_valid(connect, descriptor):
    connection = connect()
    connection.raw(frame(Described(descriptor, [None, UInt(0), UInt(10), UInt(10)]), channel=2))
    assert connection.expect("begin").remote_channel == 2


def test_an_extended_header_is_skipped(connect):
    connection, body = connect(), encode(BEGIN)
    connection.raw(struct.pack(">IBBH", len(body) + 12, 3, 0, 1) + b"\xff" * 4 + body)
    assert connection.expect("begin").remote_channel == 1


def test_the_handshake_may_arrive_byte_by_byte(raw):
    connection = raw()
    for byte in HANDSHAKE:
        connection.raw(bytes([byte]))
    read_handshake(connection)


def test_a_whole_conversation_may_be_pipelined(raw, queue):
    queue.fill(1)
    source = Composite("source", address=queue.address)
    attach = Composite("attach", name="l", handle=0, role=True, source=source)
    flow = Composite("flow", **BEGIN.fields, handle=0, link_credit=1)
    connection = raw()
    connection.raw(HANDSHAKE + frame(BEGIN) + frame(attach) + frame(flow))
    read_handshake(connection)
    assert connection.expect("transfer").payload.endswith(b"\x010")
    assert [received.kind for received in connection.inbox[:2]] == ["begin", "attach"]


def test_attach_detach_end_and_close_may_be_pipelined(connect, queue):
    connection = connect()
    target = Composite("target", address=queue.address)
    attach = Composite("attach", name="l", handle=0, role=False, target=target, initial_delivery_count=0)
    detach = Composite("detach", handle=0, closed=True)
    connection.raw(b"".join(map(frame, [BEGIN, attach, detach, attach, detach, Composite("end")])))
    assert connection.expect("end").error is None
    kinds = [received.kind for received in connection.inbox if received.kind != "flow"]
    assert kinds == ["begin", "attach", "detach", "attach", "detach"]
    connection.close()
