"""Creating and deleting streams and super streams, and their statistics."""

import pytest
from kit.http import http
from kit.stream_codec import Code, Key

from .checks import assert_unavailable, numbered, refused, stored_offset, wait_for_offset


def test_creating_a_stream_again_is_refused(client, other, name):
    """Statement 7."""
    stream = client.create(name(), max_age="1h")
    with refused(Code.STREAM_EXISTS):
        other.create(stream, max_age="1h")
    with refused(Code.PRECONDITION_FAILED):
        other.create(stream, max_age="2h")


def test_max_age_is_compared_as_a_duration(client, other, name):
    """Client libraries send seconds, whichever unit the stream was created with."""
    stream = client.create(name(), max_age="1h")
    with refused(Code.STREAM_EXISTS):
        other.create(stream, max_age="3600s")
    with refused(Code.PRECONDITION_FAILED):
        other.create(stream, max_age="3601s")


def test_a_stream_is_a_queue_with_arguments(client, api, name):
    """Statement 8."""
    sizes = {
        "max_length_bytes": 10**9,
        "stream_max_segment_size_bytes": 10**6,
        "stream_filter_size_bytes": 32,
    }
    others = {"initial_cluster_size": 1, "queue_leader_locator": "balanced", "unknown": "ignored"}
    queue = api("GET", f"/queues/%2F/{client.create(name(), max_age='1h', **sizes, **others)}")
    assert (queue["type"], queue["durable"]) == ("stream", True)
    assert queue["arguments"] == {
        "x-queue-type": "stream",
        "x-max-age": "1h",
        "x-initial-cluster-size": 1,
        "x-queue-leader-locator": "balanced",
        **{"x-" + key.replace("_", "-"): value for key, value in sizes.items()},
    }


LENIENT = pytest.mark.warren_only("RabbitMQ accepts the value or drops the connection")


@pytest.mark.parametrize(
    "argument, value",
    [
        ("queue_leader_locator", "nearest"),
        ("initial_cluster_size", 0),
        ("stream_filter_size_bytes", 5),
        ("stream_max_segment_size_bytes", 4 * 10**9),
        pytest.param("max_age", "soon", marks=LENIENT),
        pytest.param("max_length_bytes", -1, marks=LENIENT),
        pytest.param("max_length_bytes", "many", marks=LENIENT),
    ],
)
def test_an_invalid_argument_is_refused(client, name, argument, value):
    stream = name()
    with refused(Code.PRECONDITION_FAILED):
        client.create(stream, **{argument: value})
    assert client.metadata(stream).streams[0][1] == Code.NO_STREAM


@pytest.mark.parametrize("invalid", ["", "amq.stream"])
def test_an_invalid_name_is_refused(client, invalid):
    with refused(Code.PRECONDITION_FAILED):
        client.create(invalid)


def test_the_queue_limit_applies_to_streams(connect, api, vhost):
    api("PUT", f"/vhost-limits/{vhost}/max-queues", {"value": 1})
    client = connect(vhost=vhost)
    client.create("first")
    with refused(Code.PRECONDITION_FAILED):
        client.create("second")


@pytest.mark.parametrize("kind", ["missing", "classic", "quorum"])
def test_only_streams_are_found(client, channel, name, kind):
    queue = name()
    if kind != "missing":
        channel.declare(1, queue, durable=True, arguments={"x-queue-type": kind})
        with refused(Code.PRECONDITION_FAILED):
            client.create(queue)
    for request in client.publisher, client.subscribe, client.stats, client.delete:
        with refused(Code.NO_STREAM):
            request(queue)
    for request in client.sequence, client.query_offset:
        with refused(Code.NO_STREAM):
            request("reference", queue)
    with refused(Code.NO_STREAM):
        client.resolve(queue, "first")
    if kind != "missing":
        assert channel.ready(1, queue) == 0


@pytest.mark.parametrize("protocol", ["stream", "http"])
def test_deletion_ends_publishers_and_subscriptions(client, connect, api, stream, name, protocol):
    """Statement 35."""
    publishing, consuming, kept = connect(), connect(), client.create(name())
    publisher, subscription = publishing.publisher(stream), consuming.subscribe(stream)
    unaffected = publishing.publisher(kept), consuming.subscribe(kept)
    if protocol == "stream":
        client.delete(stream)
    else:
        api("DELETE", f"/queues/%2F/{stream}")
    assert_unavailable(publishing, stream)
    assert_unavailable(consuming, stream)
    publisher.send(b"late")
    assert publisher.outcomes(1) == [(1, Code.NO_PUBLISHER)]
    with refused(Code.NO_SUBSCRIPTION):
        subscription.unsubscribe()
    assert unaffected[0].store(b"a") == unaffected[1].take(1)


def test_the_response_to_delete_precedes_the_update(client, stream):
    client.publisher(stream)
    client.delete(stream)
    assert client.inbox == []
    assert_unavailable(client, stream)


def test_a_recreated_stream_starts_empty(client, other, stream):
    client.publisher(stream, "p").store(b"old", ids=[10])
    client.store_offset("c", stream, 0)
    wait_for_offset(other, "c", stream, 0)
    client.delete(stream)
    client.expect(Key.METADATA_UPDATE)
    client.create(stream)
    assert (other.sequence("p", stream), stored_offset(other, "c", stream)) == (0, None)
    client.publisher(stream, "p").store(b"new")
    assert other.subscribe(stream).records(1) == [(0, b"new")]


def test_statistics_give_the_first_and_last_chunk(client, stream):
    keys = "first_chunk_id", "last_chunk_id", "committed_chunk_id", "committed_offset"
    assert client.stats(stream) == dict.fromkeys(keys, -1)
    publisher = client.publisher(stream)
    publisher.store(*numbered(5))
    publisher.store(*numbered(3))
    assert client.stats(stream) == dict(zip(keys, (0, 5, 5, 7), strict=True))


class TestSuperStreams:
    def test_partitions_are_ordered_and_keys_are_routed(self, client, other, name):
        """Statement 34. Twelve partitions tell numeric order from alphabetical order."""
        made, partitions = name("exchanges"), [name() for _ in range(12)]
        client.create_super_stream(made, partitions, map(str, range(12)))
        assert other.partitions(made) == partitions
        assert other.route("1", made) == [partitions[1]]
        assert other.route("unbound", made) == []

    def test_a_super_stream_is_an_exchange_with_bindings(self, client, api, name):
        made, partitions = name("exchanges"), [name(), name()]
        client.create_super_stream(made, partitions, ["eu", "us"], max_age="1h")
        exchange = api("GET", f"/exchanges/%2F/{made}")
        assert (exchange["type"], exchange["durable"]) == ("direct", True)
        assert exchange["arguments"] == {"x-super-stream": True}
        bindings = api("GET", f"/exchanges/%2F/{made}/bindings/source")
        assert {one["routing_key"]: (one["destination"], one["arguments"]) for one in bindings} == {
            "eu": (partitions[0], {"x-stream-partition-order": 0}),
            "us": (partitions[1], {"x-stream-partition-order": 1}),
        }
        assert api("GET", f"/queues/%2F/{partitions[1]}")["arguments"]["x-max-age"] == "1h"

    def test_any_exchange_can_serve_as_a_super_stream(self, client, channel, stream, name):
        exchange = name("exchanges")
        channel.call(1, "exchange.declare", exchange=exchange, type="topic")
        order = {"x-stream-partition-order": 0}
        channel.call(1, "queue.bind", queue=stream, exchange=exchange, routing_key="a.*", arguments=order)
        assert client.partitions(exchange) == client.route("a.b", exchange) == [stream]

    def test_a_conflicting_or_invalid_super_stream_is_refused(self, client, super_stream, name):
        with refused(Code.STREAM_EXISTS):
            client.create_super_stream(super_stream.name, super_stream.partitions, "012")
        made, many = name("exchanges"), [f"{super_stream.name}-{number}" for number in range(1001)]
        for partitions, keys in ([name(), name()], ["0"]), (["amq.0"], ["0"]), (many, many):
            with refused(Code.PRECONDITION_FAILED):
                client.create_super_stream(made, partitions, keys)
        with refused(Code.NO_STREAM):
            client.partitions(made)

    def test_deletion_removes_the_exchange_and_the_partitions(self, client, other, nodes, super_stream):
        other.subscribe(super_stream.partitions[1])
        client.delete_super_stream(super_stream.name)
        assert_unavailable(other, super_stream.partitions[1])
        assert {one[1] for one in client.metadata(*super_stream.partitions).streams} == {Code.NO_STREAM}
        assert http(nodes[0], "GET", f"/exchanges/%2F/{super_stream.name}")[0] == 404
        for request in client.delete_super_stream, client.partitions, lambda one: client.route("0", one):
            with refused(Code.NO_STREAM):
                request(super_stream.name)

    def test_a_predeclared_exchange_is_refused_and_keeps_its_streams(self, client, channel, stream):
        channel.call(1, "queue.bind", queue=stream, exchange="amq.direct", routing_key=stream)
        with refused(Code.ACCESS_REFUSED):
            client.delete_super_stream("amq.direct")
        assert client.partitions("amq.direct") == [stream]
