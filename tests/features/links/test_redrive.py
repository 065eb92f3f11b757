"""A shovel returns dead letters to a queue that deduplicates."""

import pytest

LOCAL = {"src_uri": "amqp://", "dest_uri": "amqp://"}
KEY = {"x-deduplication-header": "order-1"}


@pytest.fixture
def failed(here, name):
    """The dead letter queue of the queue `name`, which has a deduplication window."""
    failed = f"{name}-failed"
    here.declare(failed)
    window = {"x-message-deduplication": True, "x-cache-size": 100}
    here.declare(name, **window, **{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": failed})
    return failed


def receive(client):
    return client.expect("basic.deliver", 1)


@pytest.mark.parametrize("has_headers", [False, True])
def test_a_shovel_returns_dead_letters_to_a_deduplication_window(here, shovel, name, failed, has_headers):
    shovel(here, here, **LOCAL, src_queue=failed, dest_add_forward_headers=has_headers)
    here.fill(name, b"order", headers=KEY)
    client = here.connect()
    client.consume(1, name)
    for _ in range(2):
        client.send(1, "basic.reject", delivery_tag=receive(client).delivery_tag, requeue=False)
    again = receive(client)
    assert (again.body, again.content.properties["headers"]["x-death"][0]["count"]) == (b"order", 2)

    # A client's `x-death` starts no new round, whether the client or the shovel publishes it.
    forged = KEY | {"x-death": [{"reason": "rejected", "queue": name, "count": 7}]}
    here.fill(name, b"forged", headers=forged)
    here.fill(failed, b"forged", headers=forged)
    here.fill(failed, b"marker")
    assert receive(client).body == b"marker"
    client.close()


def test_the_other_queues_of_an_exchange_still_drop_the_returned_message(here, shovel, name, failed):
    # With more queues than shards, some share the shard of the queue that rejects.
    others, client = [f"{name}-{number}" for number in range(17)], here.connect()
    client.call(1, "exchange.declare", exchange=name, type="fanout")
    for queue in others:
        here.declare(queue, **{"x-message-deduplication": True, "x-cache-size": 100})
    for queue in name, *others:
        client.call(1, "queue.bind", queue=queue, exchange=name)
    shovel(here, here, **LOCAL, src_queue=failed, dest_queue=None, dest_exchange=name)
    here.fill("", b"order", exchange=name, headers=KEY)
    client.consume(1, name)
    client.send(1, "basic.reject", delivery_tag=receive(client).delivery_tag, requeue=False)
    assert receive(client).body == b"order"
    here.fill(failed, b"marker")
    assert receive(client).body == b"marker"
    for queue in others:
        client.consume(1, queue, no_ack=True)
        assert [receive(client).body for _ in range(2)] == [b"order", b"marker"]
    client.close()
