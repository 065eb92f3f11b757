"""Links with a real RabbitMQ at the other end. See rabbitmq.py for where it comes from."""

import pytest
from kit.wait import eventually

BODIES = [f"{number}".encode() for number in range(300)]


def clean(side, name):
    for kind in ("policies", "parameters/federation-upstream", "parameters/shovel", "exchanges", "queues"):
        side.http("DELETE", f"/{kind}/%2F/{name}")


@pytest.fixture
def sides(request, here, rabbit, name):
    """(downstream, upstream), by the test's parameter."""
    pair = (here, rabbit) if request.param == "warren" else (rabbit, here)
    yield pair
    for side in pair:
        clean(side, name)


@pytest.mark.parametrize("sides", ["warren", "rabbitmq"], indirect=True)
def test_an_exchange_is_federated_from_the_other_broker(sides, name):
    """`warren` is the downstream, then RabbitMQ is."""
    down, up = sides
    for side in sides:
        client = side.connect()
        client.call(1, "exchange.declare", exchange=name, type="topic", durable=True)
        client.declare(1, name, durable=True)
        client.close()
    client = down.connect()
    client.call(1, "queue.bind", queue=name, exchange=name, routing_key="a.#")
    client.close()
    value = {"uri": up.uri, "reconnect-delay": 1}
    assert down.http("PUT", f"/parameters/federation-upstream/%2F/{name}", {"value": value})[0] == 201
    policy = {"pattern": f"^{name}$", "definition": {"federation-upstream": name}, "apply-to": "exchanges"}
    assert down.http("PUT", f"/policies/%2F/{name}", policy)[0] in (201, 204)

    def bound():
        found = up.http("GET", f"/exchanges/%2F/{name}/bindings/source")[1]
        return [one["routing_key"] for one in found] == ["a.#"]

    eventually(bound, "the binding is upstream")
    up.fill("a.b", *BODIES, exchange=name)
    up.fill("b", b"nobody's", exchange=name)
    eventually(lambda: down.ready(name) == len(BODIES), "all messages come")
    got = down.take(name)
    assert [one.body for one in got] == BODIES
    hops = got[0].content.properties["headers"]["x-received-from"]
    assert [(hop["exchange"], hop["vhost"]) for hop in hops] == [(name, "/")] and hops[0]["cluster-name"]


@pytest.mark.parametrize("sides", ["warren", "rabbitmq"], indirect=True)
def test_a_queue_is_federated_from_the_other_broker(sides, name):
    down, up = sides
    for side in sides:
        side.declare(name)
    up.fill(name, *BODIES)
    value = {"uri": up.uri, "reconnect-delay": 1}
    assert down.http("PUT", f"/parameters/federation-upstream/%2F/{name}", {"value": value})[0] == 201
    policy = {"pattern": f"^{name}$", "definition": {"federation-upstream": name}, "apply-to": "queues"}
    assert down.http("PUT", f"/policies/%2F/{name}", policy)[0] in (201, 204)
    client = down.connect()
    client.consume(1, name, no_ack=True)
    assert [one.body for one in client.deliveries(len(BODIES), 1)] == BODIES
    client.close()


@pytest.mark.parametrize("sides", ["warren", "rabbitmq"], indirect=True)
def test_a_shovel_moves_a_queue_to_the_other_broker(sides, name):
    runner, other = sides
    runner.declare(name)
    runner.fill(name, *BODIES, priority=3, headers={"h": 1})
    value = {"src_uri": "amqp://", "dest_uri": other.uri, "src_queue": name, "dest_queue": name,
             "src_delete_after": "queue-length"}  # fmt: skip
    assert runner.shovel(name, **value)[0] == 201
    eventually(lambda: name not in runner.states(), "the shovel is gone")
    got = other.take(name)
    assert [one.body for one in got] == BODIES
    assert got[0].content.properties == {"priority": 3, "headers": {"h": 1}}
