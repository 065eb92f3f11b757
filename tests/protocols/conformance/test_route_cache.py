"""A connection that has published before follows every change of the topology with its next publish."""

import pytest


@pytest.fixture
def reached(client):
    """Publishes one message, and returns those of the given queues that received it."""
    client.confirm_channel(2)

    def publish(exchange, key, *queues):
        client.publish_confirmed(2, exchange, key, b"m")
        return [queue for queue in queues if client.get_all(1, queue) == [b"m"]]

    return publish


def test_the_default_exchange_follows_a_queue_that_is_declared_again(client, name, reached):
    queue = name()
    reached("", queue)
    for _ in range(2):
        client.declare(1, queue, durable=True)
        assert reached("", queue, queue) == [queue]
        client.call(1, "queue.delete", queue=queue)


def test_a_route_follows_bindings_and_deleted_queues(client, name, reached):
    exchange, alternate, first, second, rest = (name(suffix) for suffix in ("x", "ae", "1", "2", "rest"))
    client.call(1, "exchange.declare", exchange=alternate, type="fanout")
    client.call(
        1, "exchange.declare", exchange=exchange, type="direct", arguments={"alternate-exchange": alternate}
    )
    for queue in (first, second, rest):
        client.declare(1, queue, durable=True)
    assert reached(exchange, "k", rest) == []
    client.call(1, "queue.bind", queue=rest, exchange=alternate)
    assert reached(exchange, "k", rest) == [rest]
    client.call(1, "queue.bind", queue=first, exchange=exchange, routing_key="k")
    assert reached(exchange, "k", first, second, rest) == [first]
    client.call(1, "queue.bind", queue=second, exchange=exchange, routing_key="k")
    assert reached(exchange, "k", first, second, rest) == [first, second]
    client.call(1, "queue.unbind", queue=first, exchange=exchange, routing_key="k")
    assert reached(exchange, "k", first, second, rest) == [second]
    client.call(1, "queue.delete", queue=second)
    assert reached(exchange, "k", first, rest) == [rest]


def test_a_route_follows_the_bindings_of_a_downstream_exchange(client, name, reached):
    upstream, downstream, first, second = (name(suffix) for suffix in ("up", "down", "1", "2"))
    for exchange in (upstream, downstream):
        client.call(1, "exchange.declare", exchange=exchange, type="fanout")
    client.call(1, "exchange.bind", source=upstream, destination=downstream)
    for queue in (first, second):
        client.declare(1, queue, durable=True)
    client.call(1, "queue.bind", queue=first, exchange=downstream)
    assert reached(upstream, "", first, second) == [first]
    client.call(1, "queue.bind", queue=second, exchange=downstream)
    assert reached(upstream, "", first, second) == [first, second]


def test_a_publish_fails_once_its_auto_delete_exchange_is_gone(client, name, reached):
    exchange, queue = name("x"), name()
    client.call(1, "exchange.declare", exchange=exchange, type="fanout", auto_delete=True)
    client.declare(1, queue, durable=True)
    client.call(1, "queue.bind", queue=queue, exchange=exchange)
    assert reached(exchange, "", queue) == [queue]
    client.call(1, "queue.delete", queue=queue)
    client.publish(2, exchange, "", b"m")
    client.expect_channel_close(2, 404, f"NOT_FOUND - no exchange '{exchange}' in vhost '/'", "basic.publish")
