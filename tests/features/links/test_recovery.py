"""Links report why they stall, and recover when a dependency is deleted and created again."""

import pytest
from kit.wait import eventually

EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


def put(side, path, body=None):
    status, answer = side.http("PUT", path, body or {})
    assert status in (201, 204), answer


def delete(side, path):
    assert side.http("DELETE", path)[0] == 204


def publish(side, vhost, exchange, key):
    message = {"properties": {}, "routing_key": key, "payload": "m", "payload_encoding": "string"}
    return side.http("POST", f"/exchanges/{vhost}/{exchange}/publish", message)[1].get("routed")


def arrives(side, queue):
    eventually(lambda: side.ready(queue) == 1, f"the message is in {queue}")
    side.take(queue)


def stalls(side, name, cause):
    def has_stalled():
        state = side.states()[name]
        is_down = state["state"] != "running" or state["blocked_status"] == "blocked"
        return is_down and cause in state.get("reason", "")

    eventually(has_stalled, f"the shovel reports {cause}")


def is_healthy(side, name):
    state = side.states()[name]
    return (state["state"], state["blocked_status"], state.get("reason")) == ("running", "running", None)


@pytest.mark.parametrize("predeclared", [False, True])
def test_a_shovel_loses_nothing_when_its_destination_queue_is_deleted(here, there, shovel, name, predeclared):
    here.declare(name)
    shovel(there, here, dest_predeclared=predeclared)
    here.state(name, "running")
    delete(here, f"/queues/%2F/{name}")
    there.fill(name, b"m")
    if predeclared:
        stalls(here, name, f"routing key '{name}'")
        here.declare(name)
    arrives(here, name)
    eventually(lambda: is_healthy(here, name), "the stall is no longer reported")


def test_a_shovel_waits_for_its_destination_exchange_without_taking_messages(here, there, shovel, name):
    there.declare(name, **{"x-queue-type": "quorum", "x-delivery-limit": 0})
    here.declare(name)
    put(here, f"/exchanges/%2F/{name}", {"type": "fanout"})
    shovel(there, here, dest_queue=None, dest_exchange=name, reconnect_delay=1)
    here.state(name, "running")
    delete(here, f"/exchanges/%2F/{name}")
    there.fill(name, b"one failed delivery would drop this")
    stalls(here, name, f"no exchange '{name}'")
    put(here, f"/exchanges/%2F/{name}-all", {"type": "fanout"})
    assert here.http("POST", f"/bindings/%2F/e/{name}-all/q/{name}", {})[0] == 201
    put(
        here, f"/exchanges/%2F/{name}", {"type": "fanout", "arguments": {"alternate-exchange": f"{name}-all"}}
    )
    arrives(here, name)


def test_a_shovel_recovers_when_its_source_queue_user_or_vhost_is_created_again(here, there, shovel, name):
    def create():
        put(there, f"/vhosts/{name}")
        put(there, f"/users/{name}", {"password": "p", "tags": ""})
        for user in (name, "guest"):
            put(there, f"/permissions/{name}/{user}", EVERYTHING)

    create()
    uri = f"{there.uri.replace('guest:guest', f'{name}:p')}/{name}"
    shovel(there, here, src_uri=uri, src_predeclared=True, reconnect_delay=1)
    put(there, f"/queues/{name}/{name}", {"durable": True})
    for path, cause in [
        (f"/queues/{name}/{name}", "no queue"),
        (f"/users/{name}", "ACCESS_REFUSED"),
        (f"/vhosts/{name}", "vhost"),
    ]:
        eventually(lambda: is_healthy(here, name), "the shovel runs")
        delete(there, path)
        stalls(here, name, cause)
        create()
        put(there, f"/queues/{name}/{name}", {"durable": True})
        assert publish(there, name, "amq.default", name)
        arrives(here, name)


def test_links_bind_again_when_their_source_exchange_is_created_again(here, there, shovel, name):
    """A shovel and a federation link share the test, since each notices only at its next periodic check."""
    shovelled, federated = f"{name}-shovelled", f"{name}-federated"
    for side in (here, there):
        put(side, f"/exchanges/%2F/{name}", {"type": "direct", "durable": True})
    here.declare(federated)
    assert here.http("POST", f"/bindings/%2F/e/{name}/q/{federated}", {"routing_key": "k"})[0] == 201
    put(here, f"/parameters/federation-upstream/%2F/{name}", {"value": {"uri": there.uri}})
    put(here, f"/policies/%2F/{name}", {"pattern": f"^{name}$", "definition": {"federation-upstream": name}})
    shovel(there, here, src_queue=None, src_exchange=name, src_exchange_key="k", dest_queue=shovelled)

    def bindings():
        return len(there.http("GET", f"/exchanges/%2F/{name}/bindings/source")[1])

    def errors():
        down = here.http("GET", "/federation-links/state/down")[1]
        return [one.get("error", "") for one in down if one["upstream"] == name]

    eventually(lambda: bindings() == 2 and not errors(), "both links are bound")
    for is_noticed in (True, False):
        delete(there, f"/exchanges/%2F/{name}")
        if is_noticed:
            stalls(here, name, f"no exchange '{name}'")
            eventually(lambda: any("does not exist" in one for one in errors()), "federation reports it")
        put(there, f"/exchanges/%2F/{name}", {"type": "direct", "durable": True})
        eventually(
            lambda: bindings() == 2 and not errors() and is_healthy(here, name), "both are bound again"
        )
        assert publish(there, "%2F", name, "k")
        arrives(here, shovelled)
        arrives(here, federated)
    delete(here, f"/policies/%2F/{name}")
    delete(here, f"/parameters/federation-upstream/%2F/{name}")
