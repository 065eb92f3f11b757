"""The queue through which a shovel reads an exchange."""

import pytest
from kit.releases import small_cluster
from kit.wait import eventually

from .sides import Side

NOWHERE = "amqp://guest:guest@127.0.0.1:1"


def bodies(messages):
    return [message.body for message in messages]


def bindings(side, exchange):
    found = side.http("GET", f"/exchanges/%2F/{exchange}/bindings/source")[1]
    return [(one["destination"], one["routing_key"]) for one in found]


def queues(side, name):
    return [
        one["name"] for one in side.http("GET", "/queues")[1] if one["name"].startswith(f"shovel: {name} ")
    ]


def restricted_uri(side, name):
    """Returns the URI of a user who may use only server-named queues."""
    assert side.http("PUT", f"/users/{name}", {"password": "p", "tags": ""})[0] == 201
    allowed = dict.fromkeys(("configure", "write", "read"), f"^(amq\\.gen.*|{name})$")
    assert side.http("PUT", f"/permissions/%2F/{name}", allowed)[0] == 201
    return side.uri.replace("guest:guest", f"{name}:p")


@pytest.fixture
def from_exchange(here, there, shovel, name):
    assert there.http("PUT", f"/exchanges/%2F/{name}", {"type": "direct", "durable": True})[0] == 201
    ends = {"src_queue": None, "src_exchange": name, "src_exchange_key": "k", "reconnect_delay": 1}
    return lambda **value: shovel(there, here, **ends | value)


def test_the_queue_keeps_messages_until_they_have_moved(here, there, from_exchange, name):
    from_exchange(dest_uri=NOWHERE)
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
