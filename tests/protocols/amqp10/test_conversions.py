"""Conversions between AMQP 1.0 and AMQP 0-9-1, MQTT and STOMP."""

import math
import uuid

import pytest
from kit import amqp, mqtt, stomp
from kit import amqp10_codec as codec
from kit.amqp10 import exchange_address, message
from kit.amqp10_codec import Array, Char, Decimal, Described, Symbol, Timestamp, ULong

ID = uuid.UUID("12345678-1234-5678-1234-567812345678")


@pytest.fixture
def to_091(queue, channel):
    """Publishes an AMQP 1.0 message; returns its 0-9-1 body and properties."""

    def convert(*data, **fields):
        queue.store(message(*data, **fields))
        got = channel.get(1, queue.name, no_ack=True)
        return got.body, got.content.properties

    return convert


@pytest.fixture
def from_091(queue, channel):
    """Publishes a 0-9-1 message; returns it as an AMQP 1.0 message."""

    def convert(body=b"", **properties):
        channel.publish_confirmed(1, "", queue.name, body, **properties)
        return queue.get()

    return convert


@pytest.fixture
def mqtt_client(nodes):
    with mqtt.Client(("127.0.0.1", nodes[-1].mqtt_port), client_id=uuid.uuid4().hex) as client:
        yield client.open()


@pytest.fixture
def stomp_client(nodes):
    client = stomp.Client.tcp(nodes[-1].stomp_port).login()
    yield client
    client.abort()


def test_091_headers_become_properties_and_annotations(from_091):
    """Statement 46."""
    got = from_091(headers={"a": 1, "x-b": 2, "t": {"k": 1}, "l": [1], "x-t": {"k": [1, "s"]}})
    assert got.application == {"a": 1}
    assert (got.annotations["x-b"], got.annotations["x-t"]) == (2, {"k": [1, "s"]})


def test_a_data_body_is_plain_and_other_bodies_stay_encoded(to_091, from_091):
    """Statement 47."""
    for data, expected in (b"plain", b"plain"), ([b"a", b"b"], b"ab"):
        body, properties = to_091(data)
        assert (body, properties.get("type")) == (expected, None)
    for fields in {"value": "text"}, {"sequence": [1, "a"]}:
        body, properties = to_091(**fields)
        [(key, value)] = fields.items()
        assert getattr(codec.Message.decode(body), key) == ([value] if key == "sequence" else value)
        assert properties["type"] == "amqp-1.0"
    assert from_091(message(value="text"), type="amqp-1.0").value == "text"
    assert from_091(b"plain").data == [b"plain"]


def test_reply_to_and_a_uuid_survive_both_conversions(to_091, from_091):
    """Statement 48."""
    _, properties = to_091(message_id=ID, correlation_id=ID, reply_to="/queues/r%2F1")
    assert (properties["message_id"], properties["correlation_id"]) == (ID.urn, ID.urn)
    assert properties["reply_to"] == "r/1"
    back = from_091(**properties).properties
    assert (back.message_id, back.correlation_id, back.reply_to) == (ID, ID, "/queues/r%2F1")


PROPERTIES_091 = {
    "delivery_mode": 2, "priority": 3, "expiration": "600000", "message_id": "m", "correlation_id": "c",
    "user_id": "guest", "content_type": "text/plain", "content_encoding": "gzip", "timestamp": 1_700_000_000,
    "app_id": "app", "type": "order",
}  # fmt: skip
HEADER = {"durable": True, "priority": 3, "ttl": 600_000}
PROPERTIES = {
    "message_id": "m", "correlation_id": "c", "user_id": b"guest", "content_type": "text/plain",
    "content_encoding": "gzip", "creation_time": 1_700_000_000_000, "group_id": "app",
}  # fmt: skip


def test_properties_convert_to_091(to_091):
    dropped = {"to": "t", "subject": "s", "group_sequence": 1, "reply_to_group_id": "g"}
    _, properties = to_091(annotations={"x-basic-type": "order"}, **HEADER, **PROPERTIES, **dropped)
    headers = properties.pop("headers", {})
    assert properties == PROPERTIES_091
    assert not headers.keys() - {"x-basic-type"}
    assert to_091(durable=False)[1].get("delivery_mode", 1) == 1


def test_properties_convert_from_091(from_091):
    got = from_091(**PROPERTIES_091)
    assert got.properties.fields == PROPERTIES
    assert {key: got.header.fields[key] for key in HEADER} == HEADER
    assert got.annotations["x-basic-type"] == "order"
    assert not from_091(delivery_mode=1).header.durable


def test_ids_that_091_cannot_hold_move_to_headers(to_091):
    assert to_091(message_id=ULong(42))[1]["message_id"] == "42"
    _, properties = to_091(message_id=b"\xff\0", correlation_id="c" * 256)
    assert properties["headers"] == {"x-message-id": b"\xff\0", "x-correlation-id": "c" * 256}
    assert not {"message_id", "correlation_id"} & properties.keys()


def test_values_convert_to_091(to_091):
    same = {"s": "text", "b": b"\xff", "sym": Symbol("y"), "t": True, "null": None, "d": 1.5, "l": -(2**40)}
    same |= {kind.__name__: kind(7) for kind in (codec.UByte, codec.UShort, codec.UInt, ULong, codec.Float)}
    same |= {kind.__name__: kind(-7) for kind in (codec.Byte, codec.Short, codec.Int)}
    annotations = {"x-list": [1, "a"], "x-array": Array([1, 2]), "x-map": {"k": 1}}
    application = same | {"time": Timestamp(5999), "k" * 256: 1}
    _, properties = to_091(application=application, annotations=annotations)
    assert properties["headers"] == same | annotations | {"time": 5}


def test_values_convert_from_091(from_091):
    typed = {"b": codec.Byte, "B": codec.UByte, "s": codec.Short, "u": codec.UShort, "I": codec.Int}
    typed |= {"i": codec.UInt, "l": int, "f": codec.Float, "d": float}
    headers = {tag: amqp.Typed(tag.encode(), 7) for tag in typed}
    plain = {"text": "é", "nul": b"a\0", "invalid": b"\xff", "long": b"x" * 4097, "bool": True, "void": None}
    got = from_091(headers=headers | plain | {"T": amqp.Typed(b"T", 5)}).application
    assert got == dict.fromkeys(typed, 7) | plain | {"T": 5000}
    assert {tag: type(got[tag]) for tag in [*typed, "T"]} == typed | {"T": Timestamp}


def test_cc_converts_both_ways(to_091, from_091):
    assert to_091(annotations={"x-cc": ["unbound"]})[1]["headers"]["CC"] == ["unbound"]
    got = from_091(headers={"CC": ["unbound"], "BCC": ["hidden"]})
    assert got.annotations["x-cc"] == ["unbound"]
    assert "hidden" not in repr(got)


def test_deaths_convert_both_ways(dead_lettering, channel):
    queue, dead = dead_lettering(message_ttl=0)
    queue.store(message())
    channel.consume(1, dead.name, "tag", no_ack=True)
    [death] = channel.expect("basic.deliver").content.properties["headers"]["x-death"]
    assert (death["reason"], death["queue"], death["count"]) == ("expired", queue.name, 1)
    channel.call(1, "basic.cancel", consumer_tag="tag")
    channel.publish_confirmed(1, "", queue.name, b"")
    [death] = dead.get().annotations["x-opt-deaths"]
    assert (death["reason"], death["queue"], death["count"]) == ("expired", queue.name, 1)


def test_a_stream_serves_both_versions(declare, channel):
    stream = declare("stream").store(message(b"1.0", application={"a": 1}))
    channel.publish_confirmed(1, "", stream.name, b"0-9-1", headers={"a": 2})
    first = {"offset": Described("rabbitmq:stream-offset-spec", "first")}
    link = stream.receiver(1, terminus={"filter": first | {"sql-filter": Described(0x120, "a = 2")}})
    assert link.take(1) == [b"0-9-1"]
    channel.call(1, "basic.qos", prefetch_count=1)
    channel.consume(1, stream.name, arguments={"x-stream-offset": "first"})
    got = channel.expect("basic.deliver")
    assert (got.body, got.content.properties["headers"]) == (b"1.0", {"a": 1, "x-stream-offset": 0})


def test_the_http_api_reads_a_message(queue, api):
    queue.store(message(b"hello", content_type="text/plain", application={"a": 1}))
    options = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    [got] = api("POST", f"/queues/%2F/{queue.name}/get", options)
    assert (got["payload"], got["properties"]["headers"]) == ("hello", {"a": 1})


UNCONVERTIBLE = {"uuid": ID, "char": Char("é"), "decimal": Decimal(bytes(8)), "nan": math.nan, "ok": "kept"}


@pytest.mark.warren_only("RabbitMQ closes the consumer's connection")
class TestUnconvertibleValues:
    def test_to_091(self, to_091):
        annotations = {"x-described": Described("custom", 1), "x-map": {1: ID}}
        application = UNCONVERTIBLE | {"big": ULong(2**64 - 1)}
        body, properties = to_091(b"m", application=application, annotations=annotations)
        headers = properties["headers"]
        assert (body, headers["ok"], headers["char"]) == (b"m", "kept", "é")
        assert str(ID) in headers["uuid"] and "decimal" not in headers
        assert headers["big"] == str(2**64 - 1)

    def test_from_091(self, from_091):
        headers = {"D": amqp.Typed(b"D", (2, 150)), "x-d": [amqp.Typed(b"D", (0, 1))], "ok": "kept"}
        got = from_091(b"m", headers=headers | {b"\xff": 1, "x-é": 1}, content_type="é", message_id=b"\xff")
        assert (got.body, got.application["ok"]) == (b"m", "kept")

    def test_a_body_that_only_claims_to_be_encoded(self, from_091):
        assert from_091(b"not sections", type="amqp-1.0").body == b"not sections"

    def test_headers_larger_than_an_091_frame(self, queue, channel):
        queue.store(message(b"m", application={"large": "x" * 200_000}))
        assert channel.get(1, queue.name, no_ack=True).body == b"m"
        assert channel.largest_frame <= channel.frame_max

    def test_to_mqtt(self, session, mqtt_client):
        assert mqtt_client.subscribe(mqtt_client.client_id, qos=1) == [1]
        application = UNCONVERTIBLE | {"nul": "a\0b", "large": "x" * 70_000}
        link = session.sender(exchange_address("amq.topic", mqtt_client.client_id))
        link.store(message(b"m", application=application, correlation_id=bytes(70_000)))
        got = mqtt_client.message()
        assert got.payload == b"m" and ("ok", "kept") in got.properties["user"]
        assert "\0" not in "".join(value for _, value in got.properties["user"])

    def test_to_stomp(self, queue, stomp_client):
        queue.store(message(b"m", application=UNCONVERTIBLE))
        stomp_client.subscribe("1", f"/amq/queue/{queue.name}")
        got = stomp_client.expect("MESSAGE")
        assert (got.body, got["ok"]) == (b"m", "kept")


def test_messages_convert_to_mqtt(session, mqtt_client):
    topic = mqtt_client.client_id
    assert mqtt_client.subscribe(f"{topic}/#", qos=1) == [1]
    link = session.sender(exchange_address("amq.topic", f"{topic}.a"))
    fields = {"content_type": "text/plain", "correlation_id": b"\0c", "reply_to": "/exchanges/amq.topic/r.1"}
    link.store(message(b"m", durable=True, application={"s": "text", "n": 5}, **fields))
    got = mqtt_client.message()
    assert (got.topic, got.payload, got.qos) == (f"{topic}/a", b"m", 1)
    assert sorted(got.properties.pop("user")) == [("n", "5"), ("s", "text")]
    assert got.properties == {
        "content_type": "text/plain",
        "correlation_data": b"\0c",
        "response_topic": "r/1",
    }
    link.store(message(value="text", durable=False))
    got = mqtt_client.message()
    assert (got.qos, got.payload) == (0, message(value="text"))
    assert got.properties["content_type"] == "message/vnd.rabbitmq.amqp"


@pytest.mark.parametrize("data", [b"text", b"long" * 100], ids=["short", "long"])
def test_mqtt_correlation_data_is_binary_even_if_it_is_valid_text(queue, mqtt_client, data):
    queue.bind("amq.topic", queue.name)
    mqtt_client.store(queue.name, correlation_data=data)
    assert queue.get().properties.correlation_id == data


def test_messages_convert_from_mqtt(queue, mqtt_client):
    queue.bind("amq.topic", f"{queue.name}.#")
    fields = {"content_type": "text/plain", "correlation_data": b"\xffc", "response_topic": "r/1"}
    mqtt_client.store(f"{queue.name}/a", b"m", payload_format=1, user=[("k", "v"), ("x-k", "w")], **fields)
    got = queue.get()
    assert (got.data, got.header.durable, got.application) == ([b"m"], True, {"k": "v"})
    assert (got.annotations["x-k"], got.annotations["x-routing-key"]) == ("w", f"{queue.name}.a")
    expected = {
        "content_type": "text/plain",
        "correlation_id": b"\xffc",
        "reply_to": "/exchanges/amq.topic/r.1",
    }
    assert {key: got.properties.fields.get(key) for key in expected} == expected
    mqtt_client.publish(queue.name, b"qos 0")
    assert not queue.get().header.durable


def test_messages_convert_to_stomp(queue, stomp_client):
    fields = {"content_type": "text/plain", "correlation_id": "c", "message_id": "m", "durable": True}
    queue.store(message(b"body", application={"k": "v", "n": 5}, **fields))
    stomp_client.subscribe("1", f"/amq/queue/{queue.name}")
    got = stomp_client.expect("MESSAGE")
    expected = {"content-type": "text/plain", "correlation-id": "c", "amqp-message-id": "m"}
    expected |= {"persistent": "true", "k": "v", "n": "5"}
    assert (got.body, {key: got.headers.get(key) for key in expected}) == (b"body", expected)


def test_messages_convert_from_stomp(queue, stomp_client):
    headers = {
        "content_type": "text/plain",
        "correlation_id": "c",
        "persistent": "true",
        "k": "v",
        "x_k": "w",
    }
    stomp_client.publish(f"/amq/queue/{queue.name}", b"body", **headers)
    got = queue.get()
    assert (got.data, got.header.durable) == ([b"body"], True)
    assert (got.application["k"], got.annotations["x-k"]) == ("v", "w")
    assert (got.properties.content_type, got.properties.correlation_id) == ("text/plain", "c")


@pytest.mark.warren_only("deduplication is a plugin in RabbitMQ")
def test_timestamps_within_one_second_are_different_deduplication_keys(declare, channel):
    queue = declare("quorum", message_deduplication=True)
    for ms in 0, 1, 2, 1, 0:
        key = {"x-deduplication-header": Timestamp(1_700_000_000_000 + ms)}
        queue.store(message(b"%d" % ms, annotations=key))
    assert channel.get_all(1, queue.name) == [b"0", b"1", b"2"]
