"""What a client sends in one go, without waiting for answers, has the effect that it has one by one."""

import pytest
from kit import amqp
from kit.amqp import encode_method, frame


def method(channel, name, **arguments):
    return frame(1, channel, encode_method(name, **arguments))


@pytest.fixture
def held(client, name):
    """Declares a queue with these bodies and gets them all: the queue and the delivery tags."""

    def held(*bodies, **arguments):
        queue = name()
        client.declare(1, queue, durable=True, arguments=arguments)
        client.confirm_channel(9)
        client.publish_confirmed(9, "", queue, *bodies)
        return queue, [client.get(1, queue).delivery_tag for _ in bodies]

    return held


CLOSE = method(1, "channel.close", reply_code=200)


def test_what_no_queue_took_comes_back_though_an_ack_follows(client, held):
    _, (tag,) = held(b"m")
    unroutable = client.publish_bytes(1, "", "nobody", b"back", mandatory=True)
    client.send_bytes(unroutable + method(1, "basic.ack", delivery_tag=tag) + CLOSE)
    assert client.expect("basic.return", 1).body == b"back"
    client.expect("channel.close-ok", 1)


def test_the_first_of_two_mistakes_closes_the_channel(client, held):
    _, (tag,) = held(b"m")
    wrong = client.publish_bytes(1, "no-such-exchange", "", b"")
    acks = method(1, "basic.ack", delivery_tag=tag) + method(1, "basic.ack", delivery_tag=99)
    client.send_bytes(wrong + acks)
    client.expect_channel_close(
        1, 404, "NOT_FOUND - no exchange 'no-such-exchange' in vhost '/'", "basic.publish"
    )


def test_nothing_behind_a_refused_publish_counts(client, held):
    queue, (tag,) = held(b"held")
    client.channel(2)
    refused = client.publish_bytes(1, "", queue, b"refused", expiration="x")
    # Where that goes the cluster is asked.
    elsewhere = client.publish_bytes(2, "", "nobody", b"")
    late = client.publish_bytes(1, "", queue, b"late")
    client.send_bytes(refused + elsewhere + method(1, "basic.ack", delivery_tag=tag) + late)
    closed = client.expect("channel.close", 1)
    assert closed.reply_code == 406
    client.send(1, "channel.close-ok")
    assert client.get_all(2, queue) == [b"held"]


@pytest.mark.parametrize(
    "behind",
    [
        method(1, "basic.ack", delivery_tag=1),
        method(1, "basic.qos", prefetch_count=1),
        method(1, "queue.declare", queue="never"),
        method(1, "basic.publish") + frame(2, 1, b"\x00\x3c" + bytes(12)),
    ],
    ids=["ack", "qos", "declare", "publish"],
)
def test_what_stands_behind_the_close_of_a_channel_means_nothing(client, behind):
    client.channel(2)
    client.send_bytes(CLOSE + behind)
    client.expect("channel.close-ok", 1)
    client.expect_nothing_until(2)
    client.channel(1)


def test_a_channel_that_is_closed_twice_is_answered_twice_and_may_be_opened(client):
    client.send_bytes(CLOSE + CLOSE + method(1, "channel.open"))
    for answer in ("channel.close-ok", "channel.close-ok", "channel.open-ok"):
        client.expect(answer, 1)


def test_a_method_on_a_channel_that_was_closed_before_is_an_error(client):
    client.call(1, "channel.close", reply_code=200)
    client.send(1, "basic.qos")
    client.expect_connection_close(504, "CHANNEL_ERROR - expected 'channel.open'", "basic.qos")


def test_a_waiting_consumer_comes_before_a_get_and_a_purge(client, connect, name):
    queue, other = name(), connect()
    client.declare(1, queue, durable=True)
    other.confirm_channel(2)
    other.publish_confirmed(2, "", queue, b"1", b"2")
    client.send_bytes(
        method(1, "basic.consume", queue=queue, consumer_tag="c") + method(1, "basic.get", queue=queue)
    )
    client.expect("basic.consume-ok", 1)
    got = {client.recv().name for _ in range(3)}
    assert got == {"basic.deliver", "basic.get-empty"}
    other.publish_confirmed(2, "", queue, b"3")
    assert other.call(2, "queue.purge", queue=queue).message_count == 0
    assert client.expect("basic.deliver", 1).body == b"3"


def test_messages_die_in_the_order_in_which_they_are_rejected(client, held, name):
    dead = name("dead")
    client.declare(1, dead, durable=True)
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
    _, tags = held(b"1", b"2", b"3", b"4", **arguments)
    rejects = [method(1, "basic.reject", delivery_tag=tags[at]) for at in (2, 0, 3, 1)]
    client.send_bytes(b"".join(rejects))
    client.consume(1, dead, "c", no_ack=True)
    assert [delivery.body for delivery in client.deliveries(4, 1)] == [b"3", b"1", b"4", b"2"]


def test_equal_arguments_of_another_type_are_the_same(client, name):
    queue = name()
    client.declare(1, queue, arguments={"x-dead-letter-exchange": "d", "x-message-ttl": 60_000})
    again = {"x-dead-letter-exchange": amqp.Typed(b"x", b"d"), "x-message-ttl": amqp.Typed(b"T", 60_000)}
    client.declare(1, queue, arguments=again)


def test_an_alternate_exchange_without_a_name_is_none(client, name):
    exchange, queue = name("x"), name("q")
    client.declare(1, queue)
    client.call(1, "exchange.declare", exchange=exchange, type="direct", arguments={"alternate-exchange": ""})
    client.publish(1, exchange, queue, b"m", mandatory=True)
    assert client.expect("basic.return", 1).reply_text == "NO_ROUTE"
