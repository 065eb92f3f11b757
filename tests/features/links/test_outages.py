"""Trouble at a link's destination costs its source neither messages nor deliveries."""

import contextlib

import pytest
from kit.relay import Relay
from kit.wait import eventually

from .places import end

BODIES = [f"{number}".encode() for number in range(300)]
FULL = {"x-max-length": 1, "x-overflow": "reject-publish"}
each_protocol = pytest.mark.parametrize("protocol", ["amqp091", "amqp10"])


def bodies(messages):
    return [message.body for message in messages]


def source(side, queue, protocol):
    return {"src_queue": None} | {f"src_{key}": one for key, one in end(side.uri, queue, protocol).items()}


def counts(side, queue):
    found = side.http("GET", f"/queues/%2F/{queue}")[1]
    return found.get("messages_unacknowledged"), found.get("consumers")


def wait_for_reason(side, name, text):
    eventually(lambda: text in side.states()[name].get("reason", ""), f"the shovel reports {text!r}")


@each_protocol
def test_a_destination_reconnects_while_the_source_keeps_its_deliveries(here, there, shovel, name, protocol):
    there.declare(name)
    with contextlib.closing(Relay(here.cluster.nodes[0].address)) as relay:
        uri = f"amqp://guest:guest@127.0.0.1:{relay.port}"
        shovel(there, here, dest_uri=uri, reconnect_delay=1, **source(there, name, protocol))
        here.state(name, "running")
        relay.stall_at = b"lost in transit"
        there.fill(name, b"lost in transit", *BODIES)
        eventually(lambda: relay.stalled, "the destination stops receiving")

        def connections():
            found = there.http("GET", "/connections")[1]
            return [one["name"] for one in found if one.get("user_provided_name") == f"Shovel {name}"]

        before = connections()
        assert relay.cut()
        eventually(lambda: here.ready(name) == len(BODIES) + 1, "everything has moved")
        assert bodies(here.take(name)) == [b"lost in transit", *BODIES]
        assert connections() == before != []


@each_protocol
def test_a_stalled_shovel_holds_few_large_messages(here, there, shovel, name, protocol):
    there.declare(name)
    there.fill(name, *[bytes(1 << 20)] * 40)
    here.declare(name, **FULL)
    shovel(there, here, **source(there, name, protocol))
    wait_for_reason(here, name, "rejects messages")
    assert there.ready(name) >= 40 - 18
    here.drop(name)
    for side in here, there:
        side.http("DELETE", f"/queues/%2F/{name}")


def test_the_prefetch_grows_without_reordering_or_deleting_an_auto_delete_queue(here, there, shovel, name):
    client = there.connect()
    client.declare(1, name, durable=True, auto_delete=True)
    client.close()
    there.fill(name, *BODIES * 5)
    shovel(there, here, src_prefetch_count=200, src_consumer_name="mine")
    eventually(lambda: here.ready(name) == 5 * len(BODIES), "everything has moved")
    assert bodies(here.take(name)) == BODIES * 5

    def consumers():
        found = there.http("GET", "/consumers")[1]
        return [(one["consumer_tag"], one["prefetch_count"]) for one in found if one["queue"]["name"] == name]

    eventually(lambda: consumers() == [("mine", 200)], "the consumer has the configured prefetch")


@each_protocol
def test_after_a_consumer_timeout_the_shovel_waits_for_its_destination(here, there, shovel, name, protocol):
    there.declare(name, **{"x-queue-type": "quorum", "x-consumer-timeout": 1000})
    here.declare(name, **FULL)
    here.fill(name, b"in the way")
    there.fill(name, *BODIES[:5])
    shovel(there, here, reconnect_delay=1, **source(there, name, protocol))
    wait_for_reason(here, name, "rejects messages")
    eventually(lambda: counts(there, name) == (0, 0), "the source has taken its deliveries back")
    state = here.states()[name]
    assert (state["state"], state["blocked_status"], state["pending"]) in [
        ("running", "blocked", pending) for pending in (0, 1)
    ]

    # The shovel declares the queue again, without a limit.
    assert here.http("DELETE", f"/queues/%2F/{name}")[0] == 204
    eventually(lambda: there.http("GET", f"/queues/%2F/{name}")[1]["messages"] == 0, "all has moved", 90)
    assert set(bodies(here.take(name))) == set(BODIES[:5])


@pytest.mark.parametrize("is_local", [True, False])
def test_returned_messages_are_parked_and_outlive_the_shovel(here, there, shovel, name, is_local):
    origin, queue = (here, name) if is_local else (there, f"shovel: {name} (parked)")
    origin.declare(name)
    origin.fill(name, *(f"{name}-{number}".encode() for number in range(3)))
    uri = "amqp://" if is_local else there.uri
    shovel(there, here, src_uri=uri, dest_queue=None, dest_exchange="amq.direct", dest_exchange_key=name)
    eventually(lambda: here.states()[name].get("unroutable") == 3, "the messages are returned")
    assert here.drop(name) == 204
    assert (origin.ready(name), here.ready(queue)) == (0, 0)
    status, found = here.cluster.nodes[0].ask("find", f"{name}-", "--output", "json")
    assert status == 0 and queue in found and all(f"{name}-{number}" in found for number in range(3)), found

    here.declare(f"{name}-out")
    assert here.http("POST", f"/bindings/%2F/e/amq.direct/q/{name}-out", {"routing_key": name})[0] == 201
    status, output = here.cluster.nodes[0].ask("parked", "return", queue)
    assert status == 0, output
    ends = {"src_uri": "amqp://", "src_queue": queue, "dest_queue": None, "dest_exchange": "amq.direct"}
    shovel(here, here, dest_exchange_key=name, **ends)
    eventually(lambda: here.ready(f"{name}-out") == 3, "the messages are sent again")
