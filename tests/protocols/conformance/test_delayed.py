"""Exchanges of type `x-delayed-message`, as the community plugin has them."""

import time

import pytest
from kit.amqp import Typed
from kit.wait import eventually


@pytest.fixture(autouse=True)
def ours(broker):
    if broker.reference:
        pytest.skip("needs the plugin there")


@pytest.fixture
def exchange(client, name):
    def exchange(kind="direct"):
        made = name()
        arguments = {"x-delayed-type": kind}
        client.call(
            1, "exchange.declare", exchange=made, type="x-delayed-message", durable=True, arguments=arguments
        )
        return made

    return exchange


@pytest.fixture
def bound(client, name, exchange):
    """An exchange with delays and a durable queue behind it."""
    source, queue = exchange(), name("q")
    client.declare(1, queue, durable=True)
    client.call(1, "queue.bind", queue=queue, exchange=source, routing_key="k")
    client.confirm_channel(2)
    return source, queue


def publish(client, exchange, body, delay, key="k", **properties):
    client.publish_confirmed(2, exchange, key, body, headers={"x-delay": delay}, **properties)


def ready(client, queue):
    return client.declare(1, queue, passive=True).message_count


def assert_due_after(client, queue, began, delay_s):
    """A message must become ready, but not before its delay is over. The broker counts milliseconds."""
    eventually(lambda: ready(client, queue) == 1, "it is due", every_s=0.01)
    assert time.monotonic() - began >= delay_s - 0.002


def test_a_message_comes_after_its_delay_and_says_so(client, bound):
    exchange, queue = bound
    began = time.monotonic()
    publish(client, exchange, b"late", Typed(b"I", 1000), priority=3)
    assert_due_after(client, queue, began, 1)
    client.consume(1, queue, "c", no_ack=True)
    got = client.expect("basic.deliver", 1)
    assert (got.body, got.exchange, got.routing_key, got.redelivered) == (b"late", exchange, "k", False)
    assert got.content.properties["headers"]["x-delay"] == -1000
    assert got.content.properties["priority"] == 3


def test_the_shorter_delay_comes_first(clocked, clock, name):
    exchange, queue, arguments = name("x"), name("q"), {"x-delayed-type": "fanout"}
    clocked.call(1, "exchange.declare", exchange=exchange, type="x-delayed-message", arguments=arguments)
    clocked.declare(1, queue, durable=True)
    clocked.call(1, "queue.bind", queue=queue, exchange=exchange)
    clocked.consume(1, queue, "c", no_ack=True)
    clocked.confirm_channel(2)
    for hours in 3, 1, 2:
        publish(clocked, exchange, b"%d" % hours, Typed(b"I", hours * 3_600_000))
    for hours in 1, 2, 3:
        assert clocked.expect_no_delivery(1, queue) == 0
        clock.advance(3600)
        assert clocked.expect("basic.deliver", 1).body == b"%d" % hours


@pytest.mark.parametrize(
    "delay", [0, -5, "soon", True, Typed(b"l", 1 << 32)], ids=["0", "negative", "text", "bool", "too long"]
)
def test_what_is_no_delay_does_not_delay(client, bound, delay):
    exchange, queue = bound
    publish(client, exchange, b"now", Typed(b"I", delay) if type(delay) is int else delay)
    assert client.get(1, queue, no_ack=True).body == b"now"


def test_without_the_header_it_is_a_plain_exchange(client, bound):
    exchange, queue = bound
    client.publish_confirmed(2, exchange, "k", b"now")
    assert client.get(1, queue, no_ack=True).body == b"now"


@pytest.mark.parametrize(
    "delay", [Typed(b"l", 400), Typed(b"s", 400), "400"], ids=["long", "short", "digits"]
)
def test_any_number_is_a_delay(client, bound, delay):
    exchange, queue = bound
    began = time.monotonic()
    publish(client, exchange, b"late", delay)
    assert_due_after(client, queue, began, 0.4)


def test_it_routes_as_the_type_that_it_names(client, name, exchange):
    topic, queue = exchange("topic"), name("q")
    client.declare(1, queue, exclusive=True)
    client.call(1, "queue.bind", queue=queue, exchange=topic, routing_key="a.*")
    client.confirm_channel(2)
    publish(client, topic, b"yes", Typed(b"I", 200), key="a.b")
    publish(client, topic, b"no", Typed(b"I", 200), key="b.a")
    eventually(lambda: ready(client, queue) == 1, "it is due")
    assert client.get(1, queue, no_ack=True).body == b"yes"


@pytest.mark.parametrize("way", ["binding", "alternate"])
def test_what_comes_through_another_exchange_is_delayed_too(client, name, bound, way):
    exchange, late = bound
    first, now = name("first"), name("now")
    arguments = {"alternate-exchange": exchange} if way == "alternate" else {}
    client.call(1, "exchange.declare", exchange=first, type="direct", durable=True, arguments=arguments)
    if way == "binding":
        client.call(1, "exchange.bind", destination=exchange, source=first, routing_key="k")
        client.declare(1, now, durable=True)
        client.call(1, "queue.bind", queue=now, exchange=first, routing_key="k")
    began = time.monotonic()
    publish(client, first, b"m", Typed(b"I", 1000))
    if way == "binding":
        assert client.get(1, now, no_ack=True).body == b"m"
    assert_due_after(client, late, began, 1)


def test_a_plain_exchange_looks_at_no_delay(client, name):
    queue = name()
    client.declare(1, queue, durable=True)
    client.confirm_channel(2)
    publish(client, "", b"now", Typed(b"I", 60_000), key=queue)
    assert client.get(1, queue, no_ack=True).body == b"now"


def test_priorities_count_when_it_is_due(client, name, exchange):
    source, queue = exchange(), name("q")
    client.declare(1, queue, durable=True, arguments={"x-max-priority": 5})
    client.call(1, "queue.bind", queue=queue, exchange=source, routing_key="k")
    client.confirm_channel(2)
    publish(client, source, b"low", Typed(b"I", 200), priority=1)
    publish(client, source, b"high", Typed(b"I", 300), priority=5)
    eventually(lambda: ready(client, queue) == 2, "both are due")
    assert client.get_all(1, queue) == [b"high", b"low"]


def test_the_time_to_live_begins_when_it_is_due(client, name, exchange):
    source, queue, dead = exchange(), name("q"), name("dead")
    client.declare(1, dead, durable=True)
    arguments = {"x-message-ttl": 700, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
    client.declare(1, queue, durable=True, arguments=arguments)
    client.call(1, "queue.bind", queue=queue, exchange=source, routing_key="k")
    client.confirm_channel(2)
    began = time.monotonic()
    publish(client, source, b"late", Typed(b"I", 1000))
    assert_due_after(client, dead, began, 1.7)
    assert ready(client, queue) == 0


@pytest.mark.parametrize(
    "arguments", [{}, {"x-delayed-type": "nonsense"}, {"x-delayed-type": "x-delayed-message"}]
)
def test_it_must_name_another_type(client, name, arguments):
    client.send(
        1, "exchange.declare", exchange=name(), type="x-delayed-message", durable=True, arguments=arguments
    )
    text = "PRECONDITION_FAILED - Invalid argument, 'x-delayed-type' must be an existing exchange type"
    client.expect_channel_close(1, 406, text, "exchange.declare")


def test_a_transaction_delays_too(client, bound):
    exchange, queue = bound
    client.channel(3)
    client.call(3, "tx.select")
    began = time.monotonic()
    client.publish(3, exchange, "k", b"late", headers={"x-delay": Typed(b"I", 500)})
    client.call(3, "tx.commit")
    assert_due_after(client, queue, began, 0.5)
