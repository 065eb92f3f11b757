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
