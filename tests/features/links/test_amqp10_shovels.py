"""Shovels with AMQP 1.0 ends. `far` is another Warren and, if RABBITMQ is set, that RabbitMQ."""

import os
import uuid

import pytest
from kit.amqp10_codec import Char, Message, Raw, Symbol, ULong, message
from kit.cluster import Cluster
from kit.relay import Relay
from kit.wait import eventually

from . import places
from .places import definition, end
from .sides import Side

BODIES = [f"{number}".encode() for number in range(200)]
# Re-encoding or a conversion to AMQP 0-9-1 would change each of these.
NATIVE = [
    message(value={"a": [ULong(1), Symbol("s")]}, message_id=uuid.UUID(int=7), subject="s", group_sequence=3),
    message([b"two ", b"sections"], application={"c": Char("c"), "wide": Raw(b"\x70\0\0\0\1")}),
    message(sequence=[1, 2], footer={"x-sum": b"1234"}, user_id=b"guest"),
    message(os.urandom(300_000), durable=True, priority=7, annotations={"x-note": Symbol("n")}),
]
warren_only = pytest.mark.parametrize("far", ["there"], indirect=True)


@pytest.fixture
def near(here, name):
    """The virtual host in which the shovel runs."""
    with places.vhost(here, name) as place:
        place.local = f"amqp:///{name}"
        yield place


@pytest.fixture(params=["there", *(["rabbit"] if os.environ.get("RABBITMQ") else [])])
def far(request, name):
    with places.vhost(request.getfixturevalue(request.param), name) as place:
        yield place


def fill(place, queue, bodies=BODIES):
    place.declare(queue)
    place.fill(queue, *(message(body, durable=True) for body in bodies))


def bodies(messages):
    return [one.body for one in messages]


def wait_reason(near, name, text):
    eventually(lambda: text in near.side.states().get(name, {}).get("reason", ""), f"the reason has {text!r}")


def test_the_bare_message_survives_a_round_trip(near, far, name):
    near.declare("out")
    near.fill("out", *NATIVE)
    remote = f"{far.side.uri}?hostname=vhost:{far.vhost}&sasl=plain&max_frame_size=4096"
    ignored = {"dest_properties": {"subject": "x"}, "dest_application_properties": {"a": "b"}}
    near.shovel(name, end(near.local, "out"), end(remote, "via"), dest_add_forward_headers=True, **ignored)
    far.wait_ready("via", len(NATIVE))
    near.shovel(f"{name}-back", end(remote, "via"), end(near.local, "in"), dest_add_timestamp_header=True)
    got = near.take("in", len(NATIVE))
    assert [one.bare for one in got] == [Message.decode(payload).bare for payload in NATIVE]
    last = got[-1]
    assert (last.header.durable, last.header.priority, last.annotations["x-note"]) == (True, 7, "n")
    assert last.annotations["x-opt-shovel-name"] == name and last.annotations["x-opt-shovelled-timestamp"] > 0
    state = near.side.state(name, "running")
    assert (state["src_address"], state["dest_protocol"], state["forwarded"]) == ("/queues/out", "amqp10", 4)
    assert "guest" not in state["dest_uri"]


@pytest.mark.parametrize("other", ["amqp091", "local"])
def test_messages_are_converted_to_and_from_the_other_protocols(near, far, name, other):
    far.declare("out")
    fields = {"message_id": "m", "application": {"a": 1}, "reply_to": "/queues/r"}
    far.fill("out", message(b"data", **fields), message(value="text"))
    near.shovel(name, end(far.uri, "out"), end(near.local, "via", other))
    near.wait_ready("via", 2)
    peek = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    [seen] = near.side.http("POST", f"/queues/{name}/via/get", peek)[1]
    assert (seen["payload"], seen["properties"]["reply_to"]) == ("data", "r")
    near.shovel(f"{name}-back", end(near.local, "via", other), end(far.uri, "in"))
    data, text = far.take("in", 2)
    assert (data.body, data.properties.message_id, data.application) == (b"data", "m", {"a": 1})
    assert (data.properties.reply_to, text.value) == ("/queues/r", "text")


@pytest.mark.parametrize("mode", ["on-confirm", "on-publish", "no-ack"])
def test_every_ack_mode_moves_all_messages_in_order(near, far, name, mode):
    fill(far, "out")
    near.shovel(name, end(far.uri, "out"), end(far.uri, "in"), ack_mode=mode, src_prefetch_count=7)
    assert bodies(far.take("in", len(BODIES))) == BODIES
    near.delete("parameters/shovel", name)
    far.wait_ready("out", 0)


def test_delete_after_moves_exactly_that_many_and_releases_the_rest(near, far, name):
    far.declare("out", {"x-queue-type": "quorum"})
    far.fill("out", *map(message, BODIES[:30]))
    near.shovel(name, end(far.uri, "out"), end(near.local, "in"), src_delete_after=10)
    eventually(lambda: name not in near.side.states(), "the shovel is deleted")
    far.wait_ready("out", 20)
    assert (near.ready("in"), bodies(near.take("in", 10))) == (10, BODIES[:10])
    assert [one.header.delivery_count or 0 for one in far.take("out", 20)] == [0] * 20


def test_rejected_messages_are_sent_again(near, far, name):
    far.declare("in", {"x-max-length": 3, "x-overflow": "reject-publish"})
    fill(near, "out", BODIES[:6])
    near.shovel(name, end(near.local, "out"), end(far.uri, "in"))
    wait_reason(near, name, "amqp:resource-limit-exceeded")
    assert sorted(bodies(far.take("in", 3) + far.take("in", 3))) == BODIES[:6]


def test_released_messages_stay_at_the_source_until_they_can_be_routed(near, far, name):
    fill(near, "out", BODIES[:5])
    destination = end(far.uri, "") | {"address": "/exchanges/amq.direct/k"}
    near.shovel(name, end(near.local, "out"), destination)
    wait_reason(near, name, "releases messages")
    near.delete("parameters/shovel", name)
    near.wait_ready("out", 5)
    far.declare("in")
    assert far.side.http("POST", f"/bindings/{name}/e/amq.direct/q/in", {"routing_key": "k"})[0] == 201
    near.shovel(name, end(near.local, "out"), destination)
    assert bodies(far.take("in", 5)) == BODIES[:5]


def test_missing_queues_are_declared_unless_they_are_predeclared(near, far, name):
    near.shovel(name, end(far.uri, "out"), end(far.uri, "in"), src_predeclared=True)
    wait_reason(near, name, "source: the broker detached the link: amqp:not-found")
    assert (far.ready("out"), far.ready("in")) == (None, 0)
    near.shovel(name, end(far.uri, "out"), end(far.uri, "in"))
    far.wait_ready("out", 0)
    near.side.state(name, "running")
    far.delete("queues", "in")
    far.fill("out", message(b"m"))
    assert bodies(far.take("in", 1)) == [b"m"]


def test_consumer_arguments_select_messages_from_a_stream(near, far, name):
    far.declare("out", {"x-queue-type": "stream"})
    far.fill("out", *(message(BODIES[number], application={"n": number}) for number in range(5)))
    arguments = {"x-stream-offset": 2, "amqp:sql-filter": "n <> 3"}
    near.shovel(name, end(far.uri, "out"), end(near.local, "in"), src_consumer_args=arguments)
    assert bodies(near.take("in", 2)) == [b"2", b"4"]


def test_a_filter_that_the_source_ignores_stops_the_shovel(near, far, name):
    far.declare("out")
    far.fill("out", message(b"m"))
    near.shovel(
        name, end(far.uri, "out"), end(near.local, "in"), src_consumer_args={"amqp:sql_filter": "n = 3"}
    )
    wait_reason(near, name, "does not apply the filter")
    assert far.ready("out") == 1


def test_a_refused_user_id_stops_the_shovel_without_loss_or_duplicates(near, far, name):
    near.declare("out")
    near.fill("out", message(b"plain"), message(b"signed", user_id=b"guest"))
    assert far.side.http("PUT", f"/users/{name}", {"password": "p", "tags": ""})[0] == 201
    try:
        far.put("permissions", name, {"configure": ".*", "write": ".*", "read": ".*"})
        near.shovel(name, end(near.local, "out"), end(far.uri.replace("guest:guest", f"{name}:p"), "in"))
        wait_reason(near, name, "amqp:unauthorized-access")
        assert far.side.http("PUT", f"/users/{name}", {"password": "p", "tags": "impersonator"})[0] == 204
        assert bodies(far.take("in", 2)) == [b"plain", b"signed"]
    finally:
        far.side.http("DELETE", f"/users/{name}")


def test_an_oversized_message_is_reported_and_stays_at_the_source(binary, tmp_path, near, name):
    fill(near, "out", [b"small", bytes(5000)])
    cluster = Cluster(binary, tmp_path, size=1)
    cluster.nodes[0].options = ["--max-message-size-bytes", "4096"]
    with cluster, places.vhost(Side(cluster), name) as strict:
        near.shovel(name, end(near.local, "out"), end(strict.uri, "in"))
        wait_reason(near, name, "exceeds the broker's limit of 4096 bytes")
        assert bodies(strict.take("in", 1)) == [b"small"]
        near.delete("parameters/shovel", name)
        assert bodies(near.take("out", 1)) == [bytes(5000)]


def test_an_oversized_message_does_not_duplicate_earlier_ones_forever(binary, tmp_path, near, name):
    fill(near, "out", [b"a", b"b", bytes(5000), b"c"])
    cluster = Cluster(binary, tmp_path, size=1)
    cluster.nodes[0].options = ["--max-message-size-bytes", "4096"]
    with cluster, places.vhost(Side(cluster), name) as strict:
        # An AMQP 0-9-1 broker does not announce its limit, and closes the channel instead.
        near.shovel(name, end(near.local, "out"), end(strict.uri, "in", "amqp091"))
        wait_reason(near, name, "406")
        path = f"/queues/{name}/out"
        eventually(lambda: near.side.http("GET", path)[1].get("messages") == 2, "two messages have moved")
        near.delete("parameters/shovel", name)
        moved = bodies(strict.take("in", strict.ready("in")))
        assert set(moved) == {b"a", b"b"} and len(moved) <= 6
        assert bodies(near.take("out", 2)) == [bytes(5000), b"c"]


@warren_only
def test_a_cut_connection_loses_nothing(near, far, name):
    fill(near, "out", [])
    relay = Relay(far.side.cluster.nodes[0].address)
    remote = f"amqp://guest:guest@127.0.0.1:{relay.port}/{name}"
    near.shovel(name, end(near.local, "out"), end(remote, "in"), src_prefetch_count=20)
    near.side.state(name, "running")
    fill(near, "out")
    assert relay.cut()
    near.fill("out", message(b"last"))
    got = []
    while b"last" not in got:
        got += bodies(far.take("in", far.ready("in") or 1))
    relay.close()
    assert set(got) == {*BODIES, b"last"} and len(got) <= len(BODIES) + 1 + 20


@warren_only
def test_tls_with_a_client_certificate(near, far, name):
    fill(far, "out", [b"m"])
    authority, uri = far.side.authority, f"amqps://localhost:{far.side.tls_port}/{name}?sasl=external"
    near.shovel(name, end(uri, "out"), end(near.local, "in"))
    wait_reason(near, name, "certificate")
    certificate, key = authority.issue(name, "/CN=guest")
    uri += f"&cacertfile={authority.path}&certfile={certificate}&keyfile={key}"
    near.shovel(name, end(uri, "out"), end(near.local, "in"))
    assert bodies(near.take("in", 1)) == [b"m"]


def test_a_local_end_has_the_permissions_of_its_owner(near, name):
    fill(near, "out", [b"m"])
    side, allowed = near.side, {"configure": "^in$", "write": ".*", "read": "^out$"}
    assert side.http("PUT", f"/users/{name}", {"password": "p", "tags": "policymaker"})[0] == 201
    near.put("permissions", name, allowed)

    def put(source, destination):
        value = {"value": definition(source, destination)}
        return side.http("PUT", f"/parameters/shovel/{name}/{name}", value, user=f"{name}:p")

    source, destination = end(near.local, "out"), end(near.local, "in")
    for ends, text in [
        ((end(near.local, "in"), destination), 'may not read from queue "in"'),
        ((source, end(near.local, "other")), 'may not configure queue "other"'),
        ((end(f"{near.local}?hostname=vhost:%2F", "out"), destination), 'may not connect to vhost "/"'),
        ((end(f"amqp://guest@/{name}", "out"), destination), "may not log in as"),
        ((source, destination | {"address": "/queues/a/b"}), "is not the address of a queue or an exchange"),
    ]:
        status, body = put(*ends)
        assert status == 400 and text in body["reason"], body
    assert put(source, destination)[0] == 201
    assert bodies(near.take("in", 1)) == [b"m"]
    near.put("permissions", name, allowed | {"read": "^$"})
    assert side.http("DELETE", f"/shovels/vhost/{name}/{name}/restart")[0] == 204
    wait_reason(near, name, "amqp:unauthorized-access")
    assert side.http("DELETE", f"/users/{name}")[0] == 204


@warren_only
def test_no_message_is_lost_when_the_node_that_runs_the_shovel_is_killed(binary, tmp_path, far, name):
    count, prefetch = 1000, 20
    sent = [f"{number}".encode() for number in range(count)]
    fill(far, "out", sent)
    with Cluster(binary, tmp_path) as cluster, places.vhost(Side(cluster), name) as own:
        own.declare("in")
        own.shovel(name, end(far.uri, "out"), end(f"amqp:///{name}", "in"), src_prefetch_count=prefetch)
        runner = own.side.state(name, "running")["node"]
        eventually(lambda: own.ready("in"), "messages arrive")
        next(node for node in cluster.nodes if node.name == runner).kill()
        far.fill("out", message(b"last"))
        eventually(lambda: far.ready("out") == 0, "another node moves the rest", 60)
        got = []
        while b"last" not in got:
            got += bodies(own.take("in", own.ready("in") or 1))
        assert set(got) == {*sent, b"last"} and len(got) <= count + 1 + prefetch
