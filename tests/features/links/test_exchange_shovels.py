"""The queue through which a shovel reads an exchange."""

import contextlib
import random

import pytest
from kit.relay import Relay
from kit.releases import small_cluster
from kit.wait import eventually

from . import places
from .sides import Side


def refusing(side):
    """Returns a URI at which every login fails."""
    return f"{side.uri}/missing"


def bodies(messages):
    return [message.body for message in messages]


def bindings(side, exchange, vhost="%2F"):
    found = side.http("GET", f"/exchanges/{vhost}/{exchange}/bindings/source")[1]
    return [(one["destination"], one["routing_key"]) for one in found]


def queues(side, name):
    return [
        one["name"] for one in side.http("GET", "/queues")[1] if one["name"].startswith(f"shovel: {name} ")
    ]


def connections(side, name):
    return [
        one
        for one in side.http("GET", "/connections")[1]
        if one.get("user_provided_name") == f"Shovel {name}"
    ]


def restricted_uri(side, name):
    """Returns the URI of a user who may use only server-named queues."""
    return side.add_user(name, f"^(amq\\.gen.*|{name})$")


@pytest.fixture
def from_exchange(here, there, shovel, name):
    assert there.http("PUT", f"/exchanges/%2F/{name}", {"type": "direct", "durable": True})[0] == 201
    ends = {"src_queue": None, "src_exchange": name, "src_exchange_key": "k", "reconnect_delay": 1}
    return lambda **value: shovel(there, here, **ends | value)


def test_the_queue_keeps_messages_until_they_have_moved(here, there, from_exchange, name):
    from_exchange(dest_uri=refusing(here))
    [(queue, _)] = eventually(lambda: bindings(there, name), "the queue is bound without a destination")
    assert queue.startswith(f"shovel: {name} -> ")
    there.fill("k", b"1", b"2", exchange=name)
    here.state(name, "terminated")
    assert here.drop(name) == 204
    eventually(lambda: not bindings(there, name), "the queue is unbound")
    assert there.ready(queue) == 2

    from_exchange()
    eventually(lambda: here.ready(name) == 2, "a shovel of the same name continues")
    assert bodies(here.take(name)) == [b"1", b"2"]
    assert here.drop(name) == 204
    eventually(lambda: not queues(there, name), "the empty queue is deleted")


def test_a_changed_shovel_leaves_no_binding_behind(here, there, from_exchange, name):
    from_exchange()
    here.state(name, "running")
    from_exchange(src_exchange_key="other")
    eventually(lambda: [key for _, key in bindings(there, name)] == ["other"], "the key is replaced")
    here.state(name, "running")
    from_exchange(src_exchange=None, src_exchange_key=None, src_queue=name)
    eventually(lambda: not queues(there, name), "the queue is deleted")


def test_any_changes_leave_only_the_needed_binding(here, there, from_exchange, name):
    """The source's virtual host, address, exchange and key change while the destination is up or down."""
    choose = random.Random(109).choice
    with places.vhost(there, name), contextlib.closing(Relay(there.cluster.nodes[0].address)) as relay:
        alias = f"amqp://guest:guest@127.0.0.1:{relay.port}"
        sources = [(there.uri, "%2F"), (alias, "%2F"), (f"{there.uri}/{name}", name)]
        exchanges = [(vhost, f"{name}-{letter}") for vhost in ("%2F", name) for letter in "ab"]
        for vhost, exchange in exchanges:
            assert there.http("PUT", f"/exchanges/{vhost}/{exchange}", {"type": "direct"})[0] == 201

        def state():
            bound = [(*one, key) for one in exchanges for _, key in bindings(there, one[1], one[0])]
            return bound, len(queues(there, name))

        for _ in range(8):
            (uri, vhost), exchange, key = choose(sources), f"{name}-{choose('ab')}", choose("jk")
            destination = choose([here.uri, refusing(here)])
            from_exchange(src_uri=uri, src_exchange=exchange, src_exchange_key=key, dest_uri=destination)
            needed = [(vhost, exchange, key)], 1
            eventually(lambda needed=needed: state() == needed, f"only {needed} is left")
        assert here.drop(name) == 204
        eventually(lambda: state() == ([], 0), "nothing is left")


def test_another_address_of_the_same_broker_keeps_the_queue_bound(here, there, from_exchange, name):
    with contextlib.closing(Relay(there.cluster.nodes[0].address)) as relay:
        # Without reconnects, nothing would restore a binding that was removed.
        failing = {"dest_uri": refusing(here), "reconnect_delay": 0}
        from_exchange(src_uri=f"amqp://guest:guest@127.0.0.1:{relay.port}", **failing)
        here.state(name, "terminated")
        before, sockets = bindings(there, name), len(relay.sockets)
        from_exchange(**failing)
        eventually(lambda: len(relay.sockets) > sockets, "the addresses are compared")
        eventually(lambda: not connections(there, name), "the comparison has ended")
        assert bindings(there, name) == before != []


def test_a_shovel_that_is_deleted_while_its_source_refuses_it_unbinds_later(here, there, from_exchange, name):
    from_exchange(src_uri=there.add_user(name))
    here.state(name, "running")
    assert there.http("DELETE", f"/users/{name}")[0] == 204
    here.state(name, "terminated")
    assert here.drop(name) == 204
    assert bindings(there, name) and name not in here.states()
    there.add_user(name)
    eventually(lambda: not queues(there, name), "the queue is deleted", 60)
    assert there.http("DELETE", f"/users/{name}")[0] == 204


def test_a_temporary_queue_is_bound_again_while_the_destination_is_full(here, there, from_exchange, name):
    here.declare(name, **{"x-max-length": 0, "x-overflow": "reject-publish"})
    with contextlib.closing(Relay(there.cluster.nodes[0].address)) as relay:
        from_exchange(src_uri=f"amqp://guest:guest@127.0.0.1:{relay.port}", src_temporary_queue=True)
        here.state(name, "running")
        before = bindings(there, name)
        there.fill("k", b"1", b"2", exchange=name)
        eventually(lambda: "rejects" in here.states()[name].get("reason", ""), "the shovel stalls")
        assert relay.cut()
        eventually(lambda: bindings(there, name) not in ([], before), "a new queue is bound")


def test_an_export_omits_only_the_queue_of_the_shovel(here, there, from_exchange, name):
    from_exchange()
    here.state(name, "running")
    lookalikes = {f"shovel: {name} -> mine": {}, f"{name}-marked": {"x-internal-purpose": "shovel"}}
    for queue, arguments in lookalikes.items():
        there.declare(queue, **arguments)
    exported = there.http("GET", "/definitions")[1]
    assert {one["name"] for one in exported["queues"] if name in one["name"]} == set(lookalikes)
    assert not [one for one in exported["bindings"] if one["source"] == name]


def test_a_user_without_the_permission_must_ask_for_a_temporary_queue(here, there, from_exchange, name):
    uri = restricted_uri(there, name)
    from_exchange(src_uri=uri)
    reason = here.state(name, "terminated")["reason"]
    assert "ACCESS_REFUSED" in reason and "src-temporary-queue" in reason
    from_exchange(src_uri=uri, src_temporary_queue=True)
    here.state(name, "running")
    there.fill("k", b"m", exchange=name)
    eventually(lambda: here.ready(name) == 1, "the message arrives")
    assert there.http("DELETE", f"/users/{name}")[0] == 204


@pytest.mark.limit(240)
def test_a_running_shovel_switches_its_queue_when_the_upgrade_is_finalized(
    binary, previous_release, there, tmp_path, name
):
    assert there.http("PUT", f"/exchanges/%2F/{name}", {"type": "fanout", "durable": True})[0] == 201
    with small_cluster(previous_release, tmp_path, 1) as cluster:
        own, [node] = Side(cluster), cluster.nodes
        own.declare("free", **{"x-max-length": 1, "x-overflow": "reject-publish"})
        for shovel, uri in ("free", there.uri), ("restricted", restricted_uri(there, name)):
            ends = {"src_uri": uri, "src_exchange": name, "dest_uri": "amqp://", "dest_queue": shovel}
            assert own.shovel(shovel, **ends)[0] == 201
        cluster.binary = binary
        assert node.ask("upgrade", "hold")[0] == 0
        assert node.stop() == 0
        node.start()
        node.wait_ready()
        for shovel in "free", "restricted":
            own.state(shovel, "running")

        def kinds():
            return sorted(queue[:7] for queue, _ in bindings(there, name))

        assert kinds() == ["amq.gen", "amq.gen"]
        there.fill("", b"1", b"2", b"3", exchange=name)
        assert node.ask("upgrade", "finalize")[0] == 0
        eventually(lambda: kinds() == ["amq.gen", "shovel:"], "one shovel has bound its durable queue")
        there.fill("", b"4", exchange=name)

        moved = bodies(own.take("free"))
        eventually(lambda: moved.extend(bodies(own.take("free"))) or len(moved) == 4, "both are drained", 120)
        assert sorted(moved) == [b"1", b"2", b"3", b"4"]
        assert own.ready("restricted") == 4
    for path in f"/users/{name}", f"/exchanges/%2F/{name}":
        assert there.http("DELETE", path)[0] == 204
