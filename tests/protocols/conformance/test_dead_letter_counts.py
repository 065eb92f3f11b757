"""A dead letter reports its failed deliveries in earlier queues."""

import pytest
from kit.http import http
from kit.wait import eventually


def declare(client, queue, kind, target=None, **arguments):
    arguments["x-queue-type"] = kind
    if target:
        arguments |= {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": target}
    client.declare(1, queue, durable=True, arguments=arguments)


def get(client, queue):
    eventually(lambda: client.ready(1, queue), f"a message is in {queue}")
    return client.get(1, queue)


def settle(client, queue, method="basic.reject", **flags):
    client.send(1, method, delivery_tag=get(client, queue).delivery_tag, **flags)


def history(delivery):
    headers = delivery.content.properties["headers"]
    return delivery.redelivered, {key: value for key, value in headers.items() if "death" not in key}


@pytest.mark.parametrize(
    "kind, method, wanted",
    [
        ("quorum", "basic.reject", (True, {"x-delivery-count": 3, "x-acquired-count": 3})),
        ("classic", "basic.reject", (True, {})),
        ("quorum", "basic.nack", (False, {})),
    ],
)
def test_a_retry_loop_counts_rejects_but_not_nacks(client, name, kind, method, wanted):
    work, wait = name("work"), name("wait")
    declare(client, work, kind, wait)
    declare(client, wait, "classic", work, **{"x-message-ttl": 1})
    client.publish(1, "", work, b"job", content_type="text/plain")
    for _ in range(3):
        settle(client, work, method)
    assert history(get(client, work)) == wanted


def test_earlier_failures_do_not_count_towards_the_delivery_limit(client, name):
    work, dead = name("work"), name("dead")
    declare(client, work, "quorum", dead, **{"x-delivery-limit": 1})
    declare(client, dead, "quorum", **{"x-delivery-limit": 1})
    client.publish(1, "", work, b"poison")
    for queue in (work, work, dead):
        settle(client, queue, requeue=True)
    assert history(get(client, dead)) == (True, {"x-delivery-count": 3, "x-acquired-count": 1})


def test_a_publisher_cannot_forge_the_count(client, name):
    work, forged = name("work"), {"x-earlier-failures": 7}
    declare(client, work, "quorum", work)
    client.publish(1, "", work, b"job", headers=forged)
    first = get(client, work)
    assert history(first) == (False, forged)
    client.send(1, "basic.nack", delivery_tag=first.delivery_tag)
    assert history(get(client, work)) == (False, {})


def test_a_stream_does_not_store_the_count(client, name):
    work, log = name("work"), name("log")
    declare(client, work, "quorum", log)
    declare(client, log, "stream")
    client.publish(1, "", work, b"job")
    settle(client, work)
    client.call(1, "basic.qos", prefetch_count=1)
    client.consume(1, log, arguments={"x-stream-offset": "first"})
    assert history(client.expect("basic.deliver")) == (False, {"x-stream-offset": 0})


def test_browsing_and_moving_do_not_reveal_the_count(client, name, nodes):
    work, dead, log = name("work"), name("dead"), name("log")
    declare(client, work, "quorum", dead)
    declare(client, dead, "quorum")
    declare(client, log, "stream")
    client.publish(1, "", work, b"job")
    settle(client, work)
    eventually(lambda: client.ready(1, dead), "the dead letter arrives")
    # The source's leader routes the move with its own catalogue.
    eventually(
        lambda: all(node.http(f"/api/queues/%2F/{log}") for node in nodes), "all nodes know the stream"
    )
    path = f"/warren/queues/%2F/{dead}"
    listed = str(http(nodes[0], "GET", f"{path}/messages")[1])
    assert http(nodes[0], "POST", f"{path}/move", {"to": {"exchange": "", "routing_key": log}})[0] == 200
    client.call(1, "basic.qos", prefetch_count=1)
    client.consume(1, log, arguments={"x-stream-offset": "first"})
    assert history(client.expect("basic.deliver")) == (False, {"x-stream-offset": 0})
    assert "x-death" in listed and "x-earlier-failures" not in listed
