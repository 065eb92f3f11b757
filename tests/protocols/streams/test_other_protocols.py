"""One stream for all protocols: each reads the others' messages, at the same offsets."""

import zlib

import pytest
from kit import amqp10, mqtt, stomp
from kit.amqp10_codec import Described, Message, message
from kit.stream_codec import GZIP, UNCOMPRESSED, Batch

from .checks import numbered


@pytest.fixture
def session(nodes):
    with amqp10.Connection(nodes[0].address) as connection:
        yield connection.login().session()


@pytest.fixture
def stomp_client(nodes):
    connection = stomp.Client.tcp(nodes[-1].stomp_port).login()
    yield connection
    connection.abort()


def consume(channel, stream, count, offset="first", **arguments):
    """Reads over AMQP 0-9-1."""
    channel.call(1, "basic.qos", prefetch_count=1000)
    channel.consume(1, stream, arguments={"x-stream-offset": offset, **arguments})
    return channel.deliveries(count)


def headers(delivery):
    return delivery.content.properties["headers"]


def records(deliveries):
    return [(headers(one)["x-stream-offset"], one.body) for one in deliveries]


def decoded(subscription, count):
    return [(offset, Message.decode(data).body) for offset, data in subscription.records(count)]


def receive(session, stream, count):
    """Reads over AMQP 1.0."""
    start = {"offset": Described("rabbitmq:stream-offset-spec", "first")}
    link = session.receiver(amqp10.queue_address(stream), count, terminus={"filter": start})
    return [link.receive().message for _ in range(count)]


@pytest.mark.parametrize("first", ["AMQP", "stream"])
def test_all_protocols_see_the_same_offsets(client, channel, session, nodes, name, first):
    """Statement 40. A stream that begins with AMQP messages must keep their offsets."""
    stream = name()
    channel.declare(1, stream, durable=True, arguments={"x-queue-type": "stream"})
    channel.call(1, "queue.bind", queue=stream, exchange="amq.topic", routing_key=stream)
    sent = []
    if first == "AMQP":
        sent += numbered(3)
        channel.publish_confirmed(1, "", stream, *sent)
    live, publisher = client.subscribe(stream), client.publisher(stream)
    publisher.store(message(b"stream 1"), message(b"stream 2"))
    channel.publish_confirmed(1, "", stream, b"0-9-1")
    session.sender(amqp10.queue_address(stream)).store(message(b"1.0"))
    with mqtt.Client(("127.0.0.1", nodes[0].mqtt_port)) as device:
        assert device.open().store(stream, b"mqtt") == 0
    publisher.store(Batch.of([message(b"batch 1"), message(b"batch 2")]))
    sent += [b"stream 1", b"stream 2", b"0-9-1", b"1.0", b"mqtt", b"batch 1", b"batch 2"]

    expected, count = list(enumerate(sent)), len(sent)
    assert decoded(live, count) == decoded(client.subscribe(stream), count) == expected
    assert records(consume(channel, stream, count)) == expected
    assert [
        (one.annotations["x-stream-offset"], one.body) for one in receive(session, stream, count)
    ] == expected


@pytest.mark.warren_only("RabbitMQ adds no timestamp_in_ms in any protocol")
def test_only_stream_clients_do_not_get_the_publish_time_of_an_mqtt_message(client, channel, nodes, stream):
    channel.call(1, "queue.bind", queue=stream, exchange="amq.topic", routing_key=stream)
    with mqtt.Client(("127.0.0.1", nodes[0].mqtt_port)) as device:
        assert device.open().store(stream, b"mqtt", message_expiry=600) == 0
    own = {"timestamp_in_ms": 1_700_000_000_123}
    channel.publish_confirmed(
        1, "", stream, b"0-9-1", headers=own, timestamp=1_700_000_000, expiration="600000"
    )
    received = [Message.decode(data) for _, data in client.subscribe(stream).records(2)]
    assert [one.application for one in received] == [{}, own]
    assert all("timestamp_in_ms" in headers(one) for one in consume(channel, stream, 2))


@pytest.mark.warren_only("needs the STOMP port")
def test_stomp_clients_share_a_stream(client, stomp_client, stream):
    client.publisher(stream).store(message(b"stream"))
    stomp_client.publish(f"/amq/queue/{stream}", b"stomp")
    expected = [(0, b"stream"), (1, b"stomp")]
    assert decoded(client.subscribe(stream), 2) == expected
    options = {"ack": "client", "prefetch_count": "100", "x_stream_offset": "first"}
    stomp_client.subscribe("s", f"/amq/queue/{stream}", **options)
    frames = [stomp_client.expect("MESSAGE") for _ in expected]
    assert [(int(one["x-stream-offset"]), one.body) for one in frames] == expected


def test_amqp_091_properties_reach_stream_clients(client, channel, stream):
    """Statement 39."""
    properties = {"headers": {"region": "eu", "count": 3}, "content_type": "text/plain", "message_id": "m1"}
    channel.publish_confirmed(1, "", stream, b"body", **properties)
    received = Message.decode(client.subscribe(stream).take(1)[0])
    assert (received.data, received.application) == ([b"body"], {"region": "eu", "count": 3})
    assert (received.properties.content_type, received.properties.message_id) == ("text/plain", "m1")
    assert (received.annotations["x-exchange"], received.annotations["x-routing-key"]) == ("", stream)


def test_the_properties_of_a_stream_client_reach_amqp(client, channel, session, stream):
    """Statement 39."""
    sent = message(b"body", application={"region": "eu"}, content_type="text/plain", message_id="m1")
    client.publisher(stream).store(sent)
    [delivery] = consume(channel, stream, 1)
    assert (delivery.exchange, delivery.routing_key, delivery.body) == ("", stream, b"body")
    assert headers(delivery) == {"region": "eu", "x-stream-offset": 0}
    assert delivery.content.properties.items() >= {"content_type": "text/plain", "message_id": "m1"}.items()
    assert receive(session, stream, 1)[0].bare == sent


def test_a_bare_amqp_10_message_reaches_stream_clients_unchanged(client, session, stream):
    sent = message(value={"list": [1, 2.5]}, subject="s", application={"n": 1})
    session.sender(amqp10.queue_address(stream)).store(sent)
    assert Message.decode(client.subscribe(stream).take(1)[0]).bare == sent


@pytest.mark.parametrize(
    "compression",
    [UNCOMPRESSED, pytest.param(GZIP, marks=pytest.mark.warren_only("RabbitMQ skips compressed batches"))],
)
@pytest.mark.parametrize("start", [0, 42])
def test_amqp_consumers_get_a_batch_as_single_messages(client, channel, session, stream, compression, start):
    """Statement 29."""
    sent = numbered(101)
    client.publisher(stream).store(Batch.of(list(map(message, sent[:100])), compression), message(sent[100]))
    assert records(consume(channel, stream, 101 - start, start)) == list(enumerate(sent))[start:]
    assert [one.body for one in receive(session, stream, 101)] == sent


@pytest.mark.warren_only("RabbitMQ skips compressed batches")
def test_last_starts_amqp_consumers_at_the_last_chunk(client, channel, stream):
    publisher = client.publisher(stream)
    publisher.store(message(b"0"), message(b"1"))
    publisher.store(message(b"2"), message(b"3"), message(b"4"))
    assert records(consume(channel, stream, 3, "last")) == [(2, b"2"), (3, b"3"), (4, b"4")]


def test_a_corrupt_batch_does_not_stop_amqp_consumers(client, channel, stream):
    client.publisher(stream).store(Batch(GZIP, 3, 100, zlib.compress(b"not gzip")), message(b"after"))
    [delivery] = consume(channel, stream, 1)
    while delivery.body != b"after":
        [delivery] = channel.deliveries(1)
    assert records([delivery]) == [(3, b"after")]


@pytest.mark.warren_only("RabbitMQ closes the consumer's connection")
def test_a_message_that_is_not_amqp_10_arrives_as_a_plain_body(client, channel, session, stream):
    sent = client.publisher(stream).store(b"plain text", b"", message(b"truncated")[:-3])
    assert records(consume(channel, stream, 3)) == list(enumerate(sent))
    assert [one.body for one in receive(session, stream, 3)] == sent


def test_filter_values_are_shared_with_amqp(client, channel, stream):
    publisher = client.publisher(stream)
    for value in "a", "b":
        publisher.store(message(b"stream " + value.encode()), filters=[value])
        properties = {"headers": {"x-stream-filter-value": value}}
        channel.publish_confirmed(1, "", stream, b"amqp " + value.encode(), **properties)
    expected = [(2, b"stream b"), (3, b"amqp b")]
    assert decoded(client.subscribe(stream, properties={"filter.0": "b"}), 2) == expected
    assert records(consume(channel, stream, 2, **{"x-stream-filter": "b"})) == expected


@pytest.mark.warren_only("RabbitMQ keeps the filter value out of the message")
def test_amqp_consumers_see_the_filter_value(client, channel, stream):
    client.publisher(stream).store(message(b"a"), message(b"b"), filters=["eu", None])
    assert [headers(one).get("x-stream-filter-value") for one in consume(channel, stream, 2)] == ["eu", None]


def test_amqp_publishes_to_a_super_stream_by_routing_key(client, channel, super_stream):
    channel.publish_confirmed(1, super_stream.name, "2", b"routed")
    assert decoded(client.subscribe(super_stream.partitions[2]), 1) == [(0, b"routed")]
