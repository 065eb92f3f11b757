"""An export and an import give the same messages, whichever protocols publish and consume them."""

import base64
import json
import random
import uuid

import pytest
from kit import amqp10, mqtt, stomp, stream
from kit.amqp import Typed, encode_properties
from kit.amqp10 import exchange_address, message, queue_address
from kit.amqp10_codec import Byte, Float, Short, Symbol, Timestamp, UInt, ULong
from kit.stream_codec import GZIP, Batch

from ..history.history_vhost import HOUR_MS, now_ms
from .export_vhost import parse

ROUNDS = 12
SUBSCRIPTION = "mqtt-subscription-readerqos1"
QUEUES = ("for-091", "for-10", "for-stomp")


def text(rng):
    return "".join(rng.choices('az09 "\\/é€😀\u2028', k=rng.randint(1, 12)))


def body(rng):
    return rng.choice(
        [b"", rng.randbytes(rng.randint(1, 300)), f"{text(rng)}\r\n\0".encode(), b'{"a": 1.0}\n']
    )


def some(rng, **fields):
    return {name: value for name, value in fields.items() if rng.random() < 0.5}


def field(rng, depth=0):
    numbers = {b"b": 7, b"B": 8, b"s": 15, b"u": 16, b"I": 31, b"i": 32, b"l": 63, b"T": 33}
    values = [Typed(tag, rng.getrandbits(bits)) for tag, bits in numbers.items()]
    values += [Typed(tag, rng.choice([0.1, -2.0, float("inf")])) for tag in (b"f", b"d")]
    values += [Typed(tag, rng.randbytes(5)) for tag in (b"S", b"x")]
    values += [Typed(b"D", (2, rng.getrandbits(20))), None, True, text(rng)]
    if depth < 2:
        values += [[field(rng, depth + 1)], {text(rng): field(rng, depth + 1)}] * 2
    return rng.choice(values)


def properties_091(rng):
    texts = {
        name: text(rng) for name in ("content_type", "correlation_id", "reply_to", "message_id", "app_id")
    }
    headers = {text(rng): field(rng) for _ in range(rng.randint(0, 6))}
    numbers = {
        "delivery_mode": rng.randint(1, 2),
        "priority": rng.randint(0, 9),
        "timestamp": rng.getrandbits(31),
    }
    return some(rng, user_id="guest", **texts, **numbers) | {"headers": headers}


def message_10(rng):
    def value():
        numbers = [
            Byte(-3),
            Short(300),
            UInt(7),
            ULong(2**64 - 1),
            Timestamp(rng.getrandbits(40)),
            Float(0.5),
        ]
        return rng.choice(
            [*numbers, Symbol("s"), uuid.UUID(int=rng.getrandbits(128)), rng.randbytes(4), text(rng)]
        )

    content = rng.choice([{"data": body(rng)}, {"data": [body(rng), body(rng)]}, {"value": {"k": [value()]}}])
    return message(
        **content,
        **some(rng, durable=True, priority=rng.randint(0, 9), subject=text(rng), group_id=text(rng)),
        **some(rng, message_id=rng.choice([ULong(5), rng.randbytes(9), text(rng)]), user_id=b"guest"),
        **some(rng, application={text(rng): value()}, annotations={"x-a": value()}, footer={"x-f": value()}),
    )


class Clients:
    """A client of each protocol in one virtual host, and a queue for each that gets every message."""

    def __init__(self, vhost, kind):
        self.vhost, node = vhost, vhost.node
        for name, arguments in [*((name, kind) for name in QUEUES), ("log", {"queue_type": "stream"})]:
            vhost.declare(name, **arguments)
            vhost.client.call(1, "queue.bind", queue=name, exchange="amq.topic", routing_key="#")
        with self.mqtt("reader") as reader:
            reader.subscribe("#", qos=1)
            reader.disconnect()
        self.amqp10, self.streams = (
            amqp10.Connection(node.address),
            stream.Connection((node.host, node.stream_port)),
        )
        self.session = self.amqp10.login(hostname=f"vhost:{vhost.name}").session()
        self.streams.login(vhost.name)
        self.stomp = stomp.Client.tcp(node.stomp_port).login(host=vhost.name)
        vhost.clients += [self.amqp10, self.streams, self.stomp]

    def mqtt(self, name):
        client = mqtt.Client((self.vhost.node.host, self.vhost.node.mqtt_port), client_id=name)
        return client.open(user=f"{self.vhost.name}:guest", clean=False, session_expiry=600)

    def publish(self, rng):
        """Returns the numbers of messages in each queue and in the stream."""
        sender = self.session.sender(exchange_address("amq.topic", "from.ten"))
        producer = self.streams.publisher("log", reference="producer")
        with self.mqtt("writer") as writer:
            for _ in range(ROUNDS):
                self.vhost.client.publish_confirmed(
                    1, "amq.topic", text(rng), body(rng), **properties_091(rng)
                )
                sender.store(message_10(rng))
                content, headers = body(rng), some(rng, note=text(rng), persistent="true")
                self.stomp.publish(
                    "/topic/from.stomp", content, **headers, **{"content-length": len(content)}
                )
                optional = some(
                    rng, correlation_data=rng.randbytes(4), response_topic="re/ply", content_type=text(rng)
                )
                writer.store("from/mqtt", body(rng), qos=1, user=[("k", text(rng))] * 2, **optional)
                batch = Batch.of([message_10(rng), message_10(rng)], GZIP)
                producer.store(message_10(rng), b"not AMQP" + body(rng), filters=["a", None])
                producer.store(batch)
        return 4 * ROUNDS, 8 * ROUNDS

    def consume(self, queued, logged):
        """Returns what the consumers of each protocol receive."""
        client, received = self.vhost.client, {}
        client.call(1, "basic.qos", prefetch_count=1000)
        for name, count, arguments in ("for-091", queued, {}), ("log", logged, {"x-stream-offset": "first"}):
            client.consume(1, name, arguments=arguments)
            received[f"0-9-1 {name}"] = [
                (one.exchange, one.routing_key, one.content.raw_properties, one.body)
                for one in client.deliveries(count)
            ]
        receiver = self.session.receiver(queue_address("for-10"), credit=queued)
        received["1.0"] = [receiver.receive().payload for _ in range(queued)]
        self.stomp.subscribe("s", "/amq/queue/for-stomp")
        frames = [self.stomp.expect("MESSAGE") for _ in range(queued)]
        received["STOMP"] = [(one.headers | {"message-id": None}, one.body) for one in frames]
        with self.mqtt("reader") as reader:
            messages = [reader.message() for _ in range(queued)]
            received["MQTT"] = [(one.topic, one.payload, one.qos, one.properties) for one in messages]
        received["stream"] = self.streams.subscribe("log").records(logged)
        return received


@pytest.mark.parametrize(
    ("seed", "kind"),
    [
        (1, {"queue_type": "quorum"}),
        (2, {"queue_type": "classic", "max_priority": 9}),
        (3, {"queue_type": "classic", "durable": False}),
    ],
)
def test_an_export_and_import_gives_the_same_messages_on_every_protocol(vhost, other, seed, kind):
    source, target = Clients(vhost, kind), Clients(other, kind)
    queued, logged = source.publish(random.Random(seed))
    for name in (*QUEUES, SUBSCRIPTION, "log"):
        assert other.load(name, vhost.export(name))[:3] == (0, logged if name == "log" else queued, None)
    expected, received = source.consume(queued, logged), target.consume(queued, logged)
    for protocol, messages in expected.items():
        assert received[protocol] == messages, protocol


def test_each_message_of_a_stream_client_is_a_line_that_any_queue_takes(vhost):
    vhost.declare("log", queue_type="stream")
    queue, node = vhost.declare(), vhost.node
    with stream.Connection((node.host, node.stream_port)) as connection:
        producer = connection.login(vhost.name).publisher("log", reference="producer")
        producer.store(message(b"a"), Batch.of([message(b"b"), message(b"c"), message(b"d")], GZIP), b"e")
        assert vhost.exported("log", "--from", 2, "--count", 2) == ["c", "d"]
        assert vhost.exported("log", "--search", "C", "--ignore-case") == ["c"]
        lines = vhost.export("log").splitlines(keepends=True)
        del lines[1]
        assert (vhost.load("jobs", b"".join(lines))[0], queue.drain()) == (0, list("acde"))
        # The producer's sequence neither drops the messages nor changes.
        assert (vhost.load("log", b"".join(lines))[0], vhost.exported("log")) == (0, list("abcdeacde"))
        assert connection.sequence("producer", "log") == 3


def test_due_times_survive(vhost, other):
    queue, target = vhost.declare(), other.declare()
    delayed = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}}
    vhost.client.call(1, "exchange.declare", exchange="later", **delayed)
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="later")
    vhost.client.publish_confirmed(1, "later", "", b"delayed", headers={"x-delay": HOUR_MS})
    queue.publish("far", headers={"x-opt-delivery-time": now_ms() + 2000 * HOUR_MS})
    queue.publish("ready")
    lines = vhost.export("jobs")
    assert other.load("jobs", lines)[:2] == (0, 3)
    due = {line["payload"]: line["due_at"] for line in parse(lines)}
    assert [name for name, time in due.items() if time is None] == ["ready"]
    assert {line["payload"]: line["due_at"] for line in parse(other.export("jobs"))} == due
    assert target.drain() == ["ready"]


def test_a_standby_replay_keeps_the_due_time_of_a_delayed_exchange(vhost, file):
    queue, due_at = vhost.declare(), now_ms() + HOUR_MS
    properties = base64.b64encode(encode_properties(headers={"x-delay": -5 * HOUR_MS})).decode()
    line = {"vhost": vhost.name, "queue": "jobs", "exchange": "later", "routing_key": "", "due_at": due_at}
    file.write_text(
        json.dumps(line | {"properties_base64": properties, "payload": "", "payload_encoding": "string"})
    )
    assert vhost.node.ask("standby", "replay", str(file))[0] == 0
    assert [one["due_at"] for one in queue.browse()] == [due_at]


def test_a_routing_key_that_is_not_utf_8_survives(vhost):
    vhost.declare(), vhost.declare("target")
    vhost.client.call(1, "queue.bind", queue="jobs", exchange="amq.fanout")
    vhost.client.publish_confirmed(1, "amq.fanout", b"\xffkey", b"body")
    assert vhost.load("target", vhost.export("jobs"))[0] == 0
    assert parse(vhost.export("target"))[0]["routing_key_base64"] == "/2tleQ=="
