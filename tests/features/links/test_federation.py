"""Federation: exchanges and queues here that take messages from those there."""

import time
import uuid
from collections import Counter

import pytest
from kit.http import http
from kit.wait import eventually


def federate(here, name, upstream, apply_to, **options):
    """An upstream and a policy of this name, for what is called so."""
    value = {
        "uri": upstream,
        "reconnect-delay": 1,
        **{key.replace("_", "-"): one for key, one in options.items()},
    }
    status, body = here.http("PUT", f"/parameters/federation-upstream/%2F/{name}", {"value": value})
    assert status in (201, 204), body
    policy = {"pattern": f"^{name}$", "definition": {"federation-upstream": name}, "apply-to": apply_to}
    assert here.http("PUT", f"/policies/%2F/{name}", policy)[0] in (201, 204)


def links(side, name):
    return [one for one in side.http("GET", "/federation-links")[1] if one["upstream"] == name]


def runs(side, name):
    return eventually(
        lambda: [one for one in links(side, name) if one["status"] == "running"], f"the link {name} runs"
    )[0]


def exchange(side, name, kind="topic"):
    client = side.connect()
    client.call(1, "exchange.declare", exchange=name, type=kind, durable=True)
    client.close()


def bind(side, queue, name, key, method="queue.bind"):
    client = side.connect()
    client.declare(1, queue, durable=True)
    client.call(1, method, queue=queue, exchange=name, routing_key=key)
    client.close()


def bindings(side, name):
    """The routing keys by which a link is bound to the exchange."""
    found = side.http("GET", f"/exchanges/%2F/{name}/bindings/source")[1]
    return sorted(one["routing_key"] for one in found if one["destination_type"] == "exchange")


def delete(side, name):
    for path in ("policies", "parameters/federation-upstream"):
        side.http("DELETE", f"/{path}/%2F/{name}")


@pytest.fixture
def federated(here, name):
    yield lambda upstream, apply_to, **options: federate(here, name, upstream, apply_to, **options)
    delete(here, name)


def test_a_policy_names_its_upstreams_in_one_way(here, name):
    policy = {"pattern": "^x$", "definition": {"federation-upstream": "a", "federation-upstream-set": "b"}}
    status, body = here.http("PUT", f"/policies/%2F/{name}", policy)
    text = (
        "cannot specify federation-upstream, federation-upstream-set or federation-upstream-pattern together"
    )
    assert (status, body["reason"]) == (400, f"Validation failed\n\n{text}\n")


def test_an_exchange_gets_what_its_bindings_ask_for_while_they_do(here, there, federated, name):
    exchange(here, name)
    bind(here, f"{name}-a", name, "a.*")
    bind(here, f"{name}-aa", name, "a.*")
    federated(there.uri, "exchanges")
    link = runs(here, name)
    assert (link["exchange"], link["type"], link["upstream_exchange"]) == (name, "exchange", name)
    assert "guest" not in str(link["uri"])
    eventually(lambda: bindings(there, name) == ["a.*"], "each key is bound once")
    there.fill("a.1", b"first", exchange=name, headers={"x-received-from": "nonsense"}, user_id="guest")
    there.fill("b.1", b"nobody's", exchange=name)
    eventually(lambda: here.ready(f"{name}-a") == 1, "the message comes")
    (got,) = here.take(f"{name}-a")
    assert (got.body, got.exchange, got.routing_key) == (b"first", name, "a.1")
    (hop,) = got.content.properties["headers"]["x-received-from"]
    assert (hop["exchange"], hop["vhost"], hop["redelivered"]) == (name, "/", False)
    assert "user_id" not in got.content.properties
    bind(here, f"{name}-b", name, "b.*")
    eventually(lambda: bindings(there, name) == ["a.*", "b.*"], "the new binding is there")
    there.fill("b.1", b"second", exchange=name)
    eventually(lambda: here.ready(f"{name}-b") == 1, "the message comes")
    bind(here, f"{name}-b", name, "b.*", "queue.unbind")
    eventually(lambda: bindings(there, name) == ["a.*"], "the old binding is gone")
    delete(here, name)
    eventually(lambda: bindings(there, name) == [], "nothing is left there")
    left = [one["name"] for one in there.http("GET", "/queues")[1]]
    eventually(
        lambda: not any(name in one["name"] for one in there.http("GET", "/queues")[1]), f"none of {left}"
    )


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_an_ended_link_keeps_its_backlog_and_resumes_it(here, there, federated, name, kind):
    def upstream_queues():
        return [one["name"] for one in there.http("GET", "/queues")[1] if name in one["name"]]

    exchange(here, name)
    here.declare(name, **{"x-max-length": 1, "x-overflow": "reject-publish"})
    assert here.http("POST", f"/bindings/%2F/e/{name}/q/{name}", {"routing_key": "#"})[0] == 201
    federated(there.uri, "exchanges", queue_type=kind)
    runs(here, name)
    there.fill("k", b"1", b"2", exchange=name)
    eventually(lambda: "rejects" in links(here, name)[0].get("error", ""), "the link has a backlog")
    assert here.http("DELETE", f"/policies/%2F/{name}")[0] == 204
    eventually(lambda: bindings(there, name) == [], "the link has unbound its queue")
    assert [one.body for one in here.take(name)] == [b"1"]

    federated(there.uri, "exchanges", queue_type=kind)
    assert [one.body for one in eventually(lambda: here.take(name), "the backlog arrives")] == [b"2"]
    assert upstream_queues()
    delete(here, name)
    eventually(lambda: not upstream_queues(), "the empty queue is deleted")


def test_a_link_that_ends_while_its_upstream_refuses_it_unbinds_later(here, there, federated, name):
    exchange(here, name)
    bind(here, name, name, "#")
    federated(there.add_user(name), "exchanges")
    runs(here, name)
    assert there.http("DELETE", f"/users/{name}")[0] == 204
    eventually(lambda: "login refused" in links(here, name)[0].get("error", ""), "the link is down")
    delete(here, name)
    eventually(lambda: not links(here, name), "the link has ended")
    assert bindings(there, name) == ["#"]
    there.add_user(name)
    eventually(lambda: bindings(there, name) == [], "the queue is unbound", 60)
    assert there.http("DELETE", f"/users/{name}")[0] == 204


def test_a_link_unbinds_its_queue_when_the_upstream_points_to_another_broker(here, there, federated, name):
    exchange(here, name)
    bind(here, name, name, "#")
    federated(there.uri, "exchanges")
    eventually(lambda: bindings(there, name) == ["#"], "the queue is bound")
    federated(here.uri, "exchanges")
    eventually(lambda: bindings(there, name) == [], "the former upstream's queue is unbound")


def test_a_link_that_is_down_misses_nothing_and_restarts_alone(here, there, federated, name):
    exchange(here, name)
    bind(here, name, name, "#")
    federated(there.uri, "exchanges")
    first = runs(here, name)
    eventually(lambda: bindings(there, name) == ["#"], "the binding is there")
    # The address of nobody: the link is down, and its queue goes on.
    federated("amqp://guest:guest@127.0.0.1:1", "exchanges")

    def failed():
        """A link that is still starting is down too, but has no error yet."""
        links = here.http("GET", "/federation-links/state/down")[1]
        return [one for one in links if one["upstream"] == name and "error" in one]

    down = eventually(failed, "the link is down")[0]
    assert "failed to connect" in down["error"] and down["id"] == first["id"]
    there.fill("k", b"1", b"2", exchange=name)
    federated(there.uri, "exchanges")
    eventually(lambda: here.ready(name) == 2, "what was published meanwhile comes")
    before = runs(here, name)["timestamp"]
    time.sleep(1.1)  # timestamps have seconds
    path = f"/federation-links/vhost/%2F/{first['id']}/{first['node']}/restart"
    assert here.http("DELETE", path)[0] == 204
    eventually(lambda: runs(here, name)["timestamp"] != before, "the link has started anew")
    assert here.http("DELETE", "/federation-links/vhost/%2F/00000000/n/restart")[0] == 404
    there.fill("k", b"3", exchange=name)
    eventually(lambda: here.ready(name) == 3, "it goes on")


def test_a_ring_of_virtual_hosts_gives_each_queue_one_copy(here, name):
    ring = [f"{name}-{number}" for number in range(3)]
    for vhost in ring:
        assert here.http("PUT", f"/vhosts/{vhost}")[0] == 201
        everything = {"configure": ".*", "write": ".*", "read": ".*"}
        here.http("PUT", f"/permissions/{vhost}/guest", everything)
    for number, vhost in enumerate(ring):
        here.http("PUT", f"/exchanges/{vhost}/x", {"type": "fanout", "durable": True})
        here.http("PUT", f"/queues/{vhost}/q", {"durable": True})
        here.http("POST", f"/bindings/{vhost}/e/x/q/q", {})
        before = ring[number - 1]
        value = {"uri": f"amqp:///{before}", "max-hops": 3}
        assert here.http("PUT", f"/parameters/federation-upstream/{vhost}/u", {"value": value})[0] == 201
        policy = {"pattern": "^x$", "definition": {"federation-upstream-set": "all"}, "apply-to": "exchanges"}
        assert here.http("PUT", f"/policies/{vhost}/p", policy)[0] == 201

    def up():
        found = [one for vhost in ring for one in here.http("GET", f"/federation-links/{vhost}")[1]]
        return len(found) == 3 and all(one["status"] == "running" for one in found)

    eventually(up, "the ring is closed")

    received = {vhost: Counter() for vhost in ring}

    def has_reached_all(origin):
        """Publishes another message, because bindings propagate only after the links have started."""
        payload = f"{origin} {uuid.uuid4().hex}"
        message = {"properties": {}, "routing_key": "", "payload": payload, "payload_encoding": "string"}
        here.http("POST", f"/exchanges/{origin}/x/publish", message)
        wanted = {"count": 100, "ackmode": "ack_requeue_false", "encoding": "auto"}
        for vhost, counts in received.items():
            counts.update(one["payload"] for one in here.http("POST", f"/queues/{vhost}/q/get", wanted)[1])
        return any(one.startswith(origin) for one in set.intersection(*map(set, received.values())))

    # The messages from the last virtual host follow any copy that returns to the first.
    for origin in ring[0], ring[-1]:
        eventually(lambda: has_reached_all(origin), "a message reaches every virtual host", every_s=0.3)
    assert {count for counts in received.values() for count in counts.values()} == {1}, received
    for vhost in ring:
        assert here.http("DELETE", f"/vhosts/{vhost}")[0] == 204


def test_a_queue_takes_messages_only_for_its_own_consumers(here, there, federated, name):
    here.declare(name)
    there.declare(name)
    there.fill(name, b"1", b"2", headers={"CC": [f"{name}-copy"]})
    federated(there.uri, "queues")
    assert runs(here, name)["queue"] == name
    time.sleep(2.5)  # longer than a link takes to look
    assert (here.ready(name), there.ready(name)) == (0, 2)
    here.fill(name, b"0")
    client = here.connect()
    client.call(1, "basic.qos", prefetch_count=1)
    client.consume(1, name)
    for number in range(3):
        got = client.expect("basic.deliver", 1)
        assert got.body == str(number).encode()
        if number:
            headers = got.content.properties["headers"]
            assert (headers["x-original-exchange"], headers["x-original-routing-key"]) == ("", name)
            assert headers["x-received-from"][0]["visit-count"] == 1 and "CC" not in headers
        client.send(1, "basic.ack", delivery_tag=got.delivery_tag)
    client.close()
    assert there.ready(name) == 0


def test_consumers_there_come_first(here, there, federated, name):
    here.declare(name)
    there.declare(name)
    there_first = there.connect()
    there_first.consume(1, name, no_ack=True)
    federated(there.uri, "queues")
    runs(here, name)
    consumer = here.connect()
    consumer.consume(1, name, no_ack=True)
    eventually(
        lambda: there.http("GET", f"/queues/%2F/{name}")[1]["consumers"] == 2, "the link consumes there"
    )
    there.fill(name, *[b"m"] * 20)
    assert len(there_first.deliveries(20, 1)) == 20
    assert consumer.expect_no_delivery(1, name) == 0


def test_an_exchange_link_keeps_its_queue_when_the_upstream_is_edited_and_the_cluster_renamed(
    new, there, name
):
    exchange(new, name)
    bind(new, name, name, "#")
    federate(new, name, there.uri, "exchanges")
    runs(new, name)
    federate(new, name, there.uri.replace(":guest@", ":wrong@"), "exchanges")
    eventually(lambda: "login refused" in links(new, name)[0].get("error", ""), "the link is down")
    there.fill("key", b"buffered", exchange=name)
    assert new.http("PUT", "/cluster-name", {"name": "renamed"})[0] in (201, 204)
    federate(new, name, there.uri, "exchanges", message_ttl=3_600_000)
    assert [one.body for one in eventually(lambda: new.take(name), "the message arrives")] == [b"buffered"]
    delete(new, name)


def test_an_ended_link_leaves_its_queue_bound_for_the_link_that_replaces_it(new, there, name):
    def select(upstream):
        policy = {"pattern": f"^{name}$", "definition": {"federation-upstream": upstream}}
        assert new.http("PUT", f"/policies/%2F/{name}", policy | {"apply-to": "exchanges"})[0] in (201, 204)

    def define_successor(uri):
        path = f"/parameters/federation-upstream/%2F/{successor}"
        assert new.http("PUT", path, {"value": {"uri": uri}})[0] in (201, 204)

    successor = f"{name}-next"
    exchange(new, name)
    bind(new, name, name, "#")
    federate(new, name, there.uri, "exchanges")
    runs(new, name)
    # The successor cannot log in, so it repairs nothing that the first link removes.
    define_successor(there.uri.replace(":guest@", ":wrong@"))
    select(successor)
    eventually(lambda: not links(new, name), "the first link has ended")
    there.fill("key", b"meanwhile", exchange=name)
    define_successor(there.uri)
    assert [one.body for one in eventually(lambda: new.take(name), "the message arrives")] == [b"meanwhile"]
    delete(new, name)
    eventually(lambda: bindings(there, name) == [], "the last link has unbound the queue")


@pytest.mark.parametrize("pattern", ["", r"^\Qa.b\E$"])
def test_a_queue_is_federated_whenever_its_policy_matches(here, name, pattern):
    old, new = f"{name}-old", f"{name}-new"

    def put(path, body=None):
        """Uses one node, because each request depends on the previous one."""
        return http(here.cluster.nodes[0], "PUT", path, body)[0]

    for vhost in old, new:
        put(f"/vhosts/{vhost}")
        put(f"/permissions/{vhost}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
        assert put(f"/queues/{vhost}/a.b", {"durable": True}) == 201
    put(f"/parameters/federation-upstream/{new}/{name}", {"value": {"uri": f"amqp:///{old}"}})
    policy = {"pattern": pattern, "definition": {"federation-upstream": name}, "apply-to": "queues"}
    assert put(f"/policies/{new}/p", policy) == 201
    assert runs(here, name)["queue"] == "a.b"
    for vhost in new, old:
        here.http("DELETE", f"/vhosts/{vhost}")
