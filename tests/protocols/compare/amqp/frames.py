"""Malformed frames, and methods that a client must not send."""

import struct

from kit.amqp import encode_method, frame

from ..part import Steps

METHOD, HEADER, BODY, HEARTBEAT = 1, 2, 3, 8


def method_ids(class_id: int, method_id: int, rest: bytes = b"") -> bytes:
    return struct.pack(">HH", class_id, method_id) + rest


FRAMES = {
    "type_0": frame(0, 0, b""),
    "type_4": frame(4, 0, b"abc"),
    "type_5_channel_1": frame(5, 1, b"abc"),
    "type_255": frame(255, 1, b"x" * 40),
    "type_9_channel_7": frame(9, 7, b""),
    "end_0": frame(METHOD, 0, b"abcd", end=0),
    "end_wrong_channel_1": frame(METHOD, 1, b"x" * 20, end=0xFF),
    "heartbeat_channel_1": frame(HEARTBEAT, 1, b""),
    "heartbeat_channel_7": frame(HEARTBEAT, 7, b""),
    "heartbeat_payload": frame(HEARTBEAT, 0, b"x"),
    "heartbeat_end": frame(HEARTBEAT, 0, b"", end=1),
    "header_channel_0": frame(HEADER, 0, struct.pack(">HHQH", 60, 0, 0, 0)),
    "body_channel_0": frame(BODY, 0, b"x"),
    "empty_header_channel_0": frame(HEADER, 0, b""),
    "empty_body_channel_0": frame(BODY, 0, b""),
    "header_channel_7": frame(HEADER, 7, struct.pack(">HHQH", 60, 0, 0, 0)),
    "body_channel_7": frame(BODY, 7, b"x"),
    "empty_method": frame(METHOD, 1, b""),
    "empty_method_channel_0": frame(METHOD, 0, b""),
    "half_ids": frame(METHOD, 1, b"\x00\x3c"),
    "half_ids_3": frame(METHOD, 1, b"\x00\x3c\x00"),
    "unknown_class": frame(METHOD, 1, method_ids(99, 10)),
    "unknown_method": frame(METHOD, 1, method_ids(60, 99)),
    "unknown_class_0": frame(METHOD, 0, method_ids(99, 10)),
    "unknown_method_0": frame(METHOD, 0, method_ids(10, 99)),
    "unknown_on_closed": frame(METHOD, 7, method_ids(99, 10)),
    "truncated_declare": frame(METHOD, 1, method_ids(50, 10, b"\x00\x00")),
    "truncated_name": frame(METHOD, 1, method_ids(50, 10, b"\x00\x00\x09abc")),
    "truncated_table": frame(METHOD, 1, method_ids(50, 10, b"\x00\x00\x01q\x00\x00\x00\x00\x09\x01a")),
    "truncated_open_0": frame(METHOD, 0, method_ids(10, 50, b"\x00")),
    "trailing": frame(METHOD, 1, method_ids(60, 10, b"\x00\x00\x00\x00\x00\x00\x00extra")),
    "trailing_ack": frame(METHOD, 1, method_ids(60, 80, b"\x00" * 9 + b"zz")),
    "bad_tag": frame(
        METHOD, 1, encode_method("queue.declare", queue="q", arguments=struct.pack(">I", 4) + b"\x01aZ\x00")
    ),
    "table_too_long": frame(
        METHOD, 1, encode_method("queue.declare", queue="q", arguments=struct.pack(">I", 99) + b"\x01at\x01")
    ),
    "table_value_cut": frame(
        METHOD,
        1,
        encode_method("queue.declare", queue="q", arguments=struct.pack(">I", 5) + b"\x01aI\x00\x00"),
    ),
    "bad_utf8_queue": frame(METHOD, 1, encode_method("queue.declare", queue=b"\xff\xfe")),
    "bad_utf8_exchange": frame(
        METHOD, 1, encode_method("exchange.declare", exchange=b"\xc3\x28", type="direct")
    ),
    "bad_utf8_type": frame(METHOD, 1, encode_method("exchange.declare", exchange="x", type=b"\xff")),
    "bad_utf8_key": frame(
        METHOD, 1, encode_method("queue.bind", queue="q", exchange="amq.direct", routing_key=b"\xff")
    ),
    "bad_utf8_tag": frame(METHOD, 1, encode_method("basic.consume", queue="q", consumer_tag=b"\xff")),
    "bad_utf8_reason": frame(
        METHOD, 0, encode_method("connection.close", reply_code=200, reply_text=b"\xff\xfe")
    ),
    "server_method_declare_ok": frame(METHOD, 1, encode_method("queue.declare-ok", queue="q")),
    "server_method_open_ok": frame(METHOD, 1, encode_method("channel.open-ok")),
    "server_method_deliver": frame(METHOD, 1, encode_method("basic.deliver", consumer_tag="c")),
    "server_method_return": frame(METHOD, 1, encode_method("basic.return", reply_code=312)),
    "server_method_get_empty": frame(METHOD, 1, encode_method("basic.get-empty")),
    "server_method_consume_ok": frame(METHOD, 1, encode_method("basic.consume-ok", consumer_tag="c")),
    "cancel_ok": frame(METHOD, 1, encode_method("basic.cancel-ok", consumer_tag="c")),
    "close_ok_of_open_channel": frame(METHOD, 1, encode_method("channel.close-ok")),
    "connection_close_on_1": frame(
        METHOD, 1, encode_method("connection.close", reply_code=200, reply_text="x")
    ),
    "connection_open_on_1": frame(METHOD, 1, encode_method("connection.open", virtual_host="/")),
    "connection_close_ok_on_0": frame(METHOD, 0, encode_method("connection.close-ok")),
    "queue_declare_on_0": frame(METHOD, 0, encode_method("queue.declare", queue="q")),
    "channel_close_on_0": frame(METHOD, 0, encode_method("channel.close", reply_code=200)),
    "publish_on_0": frame(METHOD, 0, encode_method("basic.publish", routing_key="q")),
    "credit": frame(METHOD, 1, method_ids(60, 200, b"\x01c\x00\x00\x00\x01\x00")),
    "empty_body_on_1": frame(BODY, 1, b""),
    "header_without_publish": frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 0)),
    "body_without_publish": frame(BODY, 1, b"x"),
    "short_header_without_publish": frame(HEADER, 1, b"\x00"),
    "file_class": frame(METHOD, 1, method_ids(70, 10, b"\x00" * 8)),
}
# What follows the method frame of a publish.
CONTENTS = {
    "wrong_class": [frame(HEADER, 1, struct.pack(">HHQH", 50, 0, 1, 0))],
    "class_0": [frame(HEADER, 1, struct.pack(">HHQH", 0, 0, 1, 0))],
    "weight": [frame(HEADER, 1, struct.pack(">HHQH", 60, 1, 1, 0)), frame(BODY, 1, b"x")],
    "weight_big": [frame(HEADER, 1, struct.pack(">HHQH", 60, 65535, 1, 0)), frame(BODY, 1, b"x")],
    "longer": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 3, 0)), frame(BODY, 1, b"xxxx")],
    "longer_second": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 3, 0)),
        frame(BODY, 1, b"xx"),
        frame(BODY, 1, b"xx"),
    ],
    "body_after_empty": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 0)), frame(BODY, 1, b"")],
    "body_after_complete": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 1, 0)),
        frame(BODY, 1, b"x"),
        frame(BODY, 1, b"y"),
    ],
    "empty_frames": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 2, 0))]
    + [frame(BODY, 1, b""), frame(BODY, 1, b"x")] * 2,
    "method_for_header": [frame(METHOD, 1, encode_method("basic.qos"))],
    "method_for_body": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 3, 0)),
        frame(METHOD, 1, encode_method("basic.qos")),
    ],
    "body_for_header": [frame(BODY, 1, b"x")],
    "empty_body_for_header": [frame(BODY, 1, b"")],
    "header_for_body": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 3, 0))] * 2,
    "close_for_header": [frame(METHOD, 1, encode_method("channel.close", reply_code=200))],
    "close_for_body": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 3, 0)),
        frame(METHOD, 1, encode_method("channel.close", reply_code=200)),
    ],
    "connection_close_for_body": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 3, 0)),
        frame(METHOD, 0, encode_method("connection.close", reply_code=200)),
    ],
    "heartbeat_between": [
        frame(HEARTBEAT, 0, b""),
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 1, 0)),
        frame(HEARTBEAT, 0, b""),
        frame(BODY, 1, b"x"),
    ],
    "flags_go_on": [frame(HEADER, 1, struct.pack(">HHQHH", 60, 0, 0, 1, 0))],
    "flags_go_on_with_more": [
        frame(HEADER, 1, struct.pack(">HHQHH", 60, 0, 0, 0x8001, 0x8000) + b"\x01a\x01b"),
    ],
    "flags_unused_bit": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 2))],
    "properties_cut": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 0x8000) + b"\x09abc")],
    "properties_more": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 0) + b"more")],
    "header_cut": [frame(HEADER, 1, struct.pack(">HHI", 60, 0, 0))],
    "header_empty": [frame(HEADER, 1, b"")],
    "no_flags": [frame(HEADER, 1, struct.pack(">HHQ", 60, 0, 0))],
    "headers_bad_tag": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 0x2000) + struct.pack(">I", 4) + b"\x01aZ\x00"),
    ],
    "headers_cut": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 0x2000) + struct.pack(">I", 40) + b"\x01at"),
    ],
    "bad_utf8_content_type": [
        frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 0, 0x8000) + b"\x02\xff\xfe"),
    ],
    "enormous": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 2**63, 0))],
    "over_512_mib": [frame(HEADER, 1, struct.pack(">HHQH", 60, 0, 512 * 2**20 + 1, 0))],
}


def cases() -> dict[str, Steps]:
    publish = frame(METHOD, 1, encode_method("basic.publish", routing_key="missing"))
    contents = {name: publish + b"".join(frames) for name, frames in CONTENTS.items()}
    return {
        f"{kind}s": [(1, "bytes", {"label": f"{kind} {name}", "data": data}) for name, data in table.items()]
        for kind, table in (("frame", FRAMES), ("content", contents))
    }
