"""Shovels whose source is a stream continue at their position."""

import contextlib
import functools
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit.amqp10_codec import message
from kit.http import http
from kit.relay import Relay
from kit.wait import eventually

from . import places
from .migration_brokers import IS_LIVE, amqp_client, stream_client
from .offset_relay import OffsetIgnoringRelay
from .places import end

STREAM = {"x-queue-type": "stream"}
UNPARSABLE = message(b"b", annotations={"colour": "red"})
each_protocol = pytest.mark.parametrize("protocol", ["amqp091", "amqp10"])


@pytest.fixture
def near(here, name):
    with places.vhost(here, name) as place:
        place.declare("in")
        yield place


@pytest.fixture(params=["local", "remote"])
def source(request, near, there, name):
    """The source's virtual host, and its URI."""
    if request.param == "local":
        yield near, f"amqp:///{name}"
        return
    with places.vhost(there, name) as place:
        yield place, place.uri


class Shovel:
    """Moves messages from `out` to `in`."""

    def __init__(self, near, source, protocol, **options):
        self.near, (self.far, uri), self.name = near, source, near.vhost
        self.source, self.options = end(uri, "out", protocol), {"src_prefetch_count": 2, **options}

    def start(self):
        self.near.shovel(self.name, self.source, end(f"amqp:///{self.name}", "in"), **self.options)
        self.near.side.state(self.name, "running")

    def interrupt(self):
        missing = end(f"amqp:///{self.name}", "missing")
        self.near.shovel(self.name, self.source, missing, dest_predeclared=True, **self.options)
        self.near.side.state(self.name, "terminated")

    def delete(self):
        self.near.delete("parameters/shovel", self.name)
        path, nodes = f"/parameters/shovel/{self.name}/{self.name}", self.near.side.cluster.nodes
        eventually(lambda: all(http(node, "GET", path)[0] == 404 for node in nodes), "no node has the shovel")

    def wait_for_invalid(self):
        def report():
            reason = self.near.side.states()[self.name].get("reason", "")
            return "invalid message" in reason and reason

        return eventually(report, "the shovel reports an invalid message")

    def publish(self, *bodies, **options):
        self.far.fill("out", *(message(body, **options) for body in bodies))

    def publish_colours(self, **colours):
        for body, colour in colours.items():
            self.publish(body.encode(), annotations={"x-stream-filter-value": colour})

    def expect(self, *bodies):
        assert tuple(one.body for one in self.near.take("in", len(bodies))) == bodies


@each_protocol
def test_a_shovel_continues_after_an_interruption(near, source, protocol):
    shovel = Shovel(near, source, protocol, src_consumer_args={"x-stream-offset": "next"})
    shovel.far.declare("out", STREAM)
    shovel.start()
    # The first interruption precedes the first delivery.
    for bodies in (b"a", b"b", b"c", b"d", b"e"), (b"f", b"g"):
        shovel.interrupt()
        shovel.publish(*bodies)
        shovel.start()
        shovel.expect(*bodies)


@each_protocol
@pytest.mark.parametrize(
    ("source", "start", "old"),
    [("remote", None, []), ("remote", None, [b"old"]), ("remote", "last", []), ("local", "last", [])],
    indirect=["source"],
)
def test_a_shovel_has_a_position_before_its_first_delivery(near, source, protocol, start, old):
    shovel = Shovel(near, source, protocol, src_consumer_args={"x-stream-offset": start} if start else {})
    shovel.far.declare("out", STREAM)
    shovel.publish(*old)
    shovel.start()
    shovel.interrupt()
    shovel.publish(b"a")
    shovel.publish(b"b")
    shovel.start()
    shovel.expect(b"a", b"b")


@each_protocol
@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_shovel_recognizes_a_remote_stream_by_its_last_message(near, source, protocol):
    shovel = Shovel(near, source, protocol, src_consumer_args={"x-stream-offset": "next"})
    shovel.far.declare("out", STREAM)
    shovel.start()
    shovel.publish(b"a")
    shovel.expect(b"a")

    shovel.interrupt()
    shovel.publish(b"b")
    with contextlib.closing(Relay(shovel.far.side.cluster.nodes[0].address)) as relay:
        shovel.source["uri"] = f"amqp://guest:guest@127.0.0.1:{relay.port}/{shovel.name}"
        shovel.start()
        shovel.expect(b"b")

        shovel.interrupt()
        shovel.far.delete("queues", "out")
        shovel.far.declare("out", STREAM)
        shovel.publish(b"c", b"d", b"e")
        shovel.start()
        shovel.expect(b"c", b"d", b"e")


@pytest.mark.parametrize("new", [3], indirect=True)
def test_a_shovel_that_is_created_again_on_a_lagging_node_has_no_position(new, name):
    with places.vhost(new, name) as near:
        near.declare("in")
        shovel = Shovel(
            near, (near, f"amqp:///{name}"), "amqp091", src_consumer_args={"x-stream-offset": "first"}
        )
        near.declare("out", STREAM)
        shovel.publish(b"a")
        shovel.start()
        shovel.expect(b"a")
        path = f"/parameters/shovel/{name}/{name}"
        lagging = new.cluster.node(new.state(name, "running")["node"].split("@")[-1])
        value = {"value": http(lagging, "GET", path)[1]["value"]}
        lagging.pause()
        eventually(lambda: new.http("DELETE", path)[0] in (204, 404), "the shovel is deleted")
        with ThreadPoolExecutor() as pool:
            # The request waits in the socket, so it races with the node's catching up.
            created = pool.submit(http, lagging, "PUT", path, value)
            time.sleep(0.2)
            lagging.resume()
            assert created.result()[0] == 201
        shovel.expect(b"a")


def test_a_shovel_that_is_created_again_has_no_position(near, source):
    shovel = Shovel(near, source, "amqp091", src_consumer_args={"x-stream-offset": "first"})
    shovel.far.declare("out", STREAM)
    shovel.publish(b"a", b"b")
    for _ in range(2):
        shovel.start()
        shovel.expect(b"a", b"b")
        shovel.interrupt()
        shovel.delete()


def test_a_shovel_that_another_user_creates_again_has_no_position(near, name):
    local = near, f"amqp:///{name}"
    shovel = Shovel(near, local, "amqp091", src_consumer_args={"x-stream-offset": "first"})
    near.declare("out", STREAM)
    shovel.publish(b"a")
    shovel.start()
    shovel.expect(b"a")
    path, side = f"/parameters/shovel/{name}/{name}", near.side
    value = {"value": side.http("GET", path)[1]["value"]}
    assert side.http("PUT", f"/users/{name}", {"password": "secret", "tags": "administrator"})[0] == 201
    try:
        near.put("permissions", name, dict.fromkeys(("configure", "write", "read"), ".*"))
        shovel.interrupt()
        shovel.delete()
        eventually(lambda: side.http("PUT", path, value, user=f"{name}:secret")[0] == 201, "it is created")
        shovel.expect(b"a")
    finally:
        side.http("DELETE", f"/users/{name}")


@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_shovel_reads_a_queue_of_a_broker_that_allows_one_connection(near, source):
    shovel = Shovel(near, source, "amqp10")
    shovel.far.declare("out")
    shovel.publish(b"a")
    shovel.far.put("vhost-limits", "max-connections", {"value": 1})
    shovel.start()
    shovel.expect(b"a")


@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_known_stream_is_verified_without_a_second_connection(near, source):
    shovel = Shovel(near, source, "amqp10")
    shovel.far.declare("out", STREAM)
    shovel.start()
    shovel.publish(b"a", b"b")
    shovel.expect(b"a", b"b")
    shovel.interrupt()
    shovel.far.delete("queues", "out")
    shovel.far.declare("out", STREAM)
    shovel.publish(b"c", b"d", b"e")
    shovel.far.put("vhost-limits", "max-connections", {"value": 1})
    shovel.start()
    shovel.expect(b"c", b"d", b"e")


@each_protocol
@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_offsets_in_the_messages_of_a_queue_are_not_a_position(near, source, protocol):
    shovel = Shovel(near, source, protocol)
    shovel.far.declare("out")
    for body in b"a", b"b":
        shovel.publish(body, annotations={"x-stream-offset": 7})
        shovel.start()
        shovel.expect(body)
        shovel.interrupt()


@pytest.mark.parametrize("ack_mode", ["on-confirm", "no-ack"])
def test_a_shovel_does_not_skip_a_message_that_it_cannot_parse(near, source, ack_mode):
    shovel = Shovel(near, source, "amqp10", src_consumer_args={"x-stream-offset": "first"}, ack_mode=ack_mode)
    with stream_client(shovel.far) as client:
        publisher = client.publisher(client.create("out"))
        for payload in message(b"a"), UNPARSABLE, message(b"c"):
            publisher.store(payload)

    for bodies in [b"a"], []:
        shovel.start()
        shovel.expect(*bodies)
        reason = shovel.wait_for_invalid()
        shovel.interrupt()
        assert near.ready("in") == 0
        assert "at offset 1 " in reason

    shovel.source = end(shovel.source["uri"], "out", "amqp091")
    shovel.options = {"src_consumer_args": {"x-stream-offset": 1}}
    shovel.start()
    shovel.expect(b"b", b"c")


@pytest.mark.parametrize("start", ["1h", "last"])
def test_a_shovel_that_stalls_at_its_first_message_stays_there(near, source, start):
    shovel = Shovel(near, source, "amqp10", src_consumer_args={"x-stream-offset": start})
    with stream_client(shovel.far) as client:
        client.publisher(client.create("out")).store(UNPARSABLE, message(b"c"))
    for _ in range(2):
        shovel.start()
        assert "at offset 0 " in shovel.wait_for_invalid()
        shovel.interrupt()


@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_stalled_shovel_recognizes_that_its_stream_was_replaced(near, source):
    shovel = Shovel(near, source, "amqp10")
    with stream_client(shovel.far) as client:
        publisher = client.publisher(client.create("out"))
        publisher.store(message(b"old"))
        shovel.start()
        publisher.store(UNPARSABLE)
    shovel.wait_for_invalid()
    shovel.interrupt()
    shovel.far.delete("queues", "out")
    shovel.far.declare("out", STREAM)
    shovel.publish(b"c", b"d")
    shovel.start()
    shovel.expect(b"c", b"d")


@pytest.mark.parametrize("source", ["remote"], indirect=True)
@pytest.mark.parametrize("chunk", [[UNPARSABLE, message(b"old")], [message(b"old"), UNPARSABLE]], ids="01")
def test_an_invalid_message_before_the_start_does_not_stall_a_shovel(near, source, chunk):
    shovel = Shovel(near, source, "amqp10")
    with stream_client(shovel.far) as client:
        client.publisher(client.create("out")).store(*chunk)
    shovel.start()
    shovel.interrupt()
    shovel.publish(b"a")
    shovel.start()
    shovel.expect(b"a")


def test_an_invalid_message_with_an_offset_does_not_stall_the_shovel_of_a_queue(near, source):
    shovel = Shovel(near, source, "amqp10")
    shovel.far.declare("out")
    nested = functools.reduce(lambda inner, _: {"k": inner}, range(40), {})
    client = amqp_client(shovel.far)
    client.publish_confirmed(1, "", "out", b"deep", headers={"x-stream-offset": 7, "x-nested": nested})
    client.close()
    shovel.publish(b"a")
    shovel.start()
    shovel.expect(b"a")
    shovel.wait_for_invalid()


@each_protocol
@pytest.mark.parametrize("arguments", [{}, {"x-stream-offset": "first"}], ids=["next", "first"])
def test_a_shovel_waits_for_its_deleted_stream(near, source, protocol, arguments):
    shovel = Shovel(near, source, protocol, src_consumer_args=arguments)
    shovel.far.declare("out", STREAM)
    shovel.start()
    shovel.publish(b"a")
    shovel.expect(b"a")
    # A shovel that has restarted knows the stream only from its record.
    shovel.interrupt()
    shovel.far.delete("queues", "out")
    near.shovel(shovel.name, shovel.source, end(f"amqp:///{shovel.name}", "in"), **shovel.options)
    eventually(lambda: near.side.states()[shovel.name].get("reason", "").startswith("source"), "it fails")
    assert shovel.far.ready("out") is None

    shovel.far.declare("out", STREAM)
    shovel.publish(b"b", b"c")
    shovel.expect(b"b", b"c")


def test_a_shovel_declares_its_deleted_stream_if_it_has_the_type(near, source):
    shovel = Shovel(near, source, "amqp091", src_queue_args=STREAM)
    shovel.start()
    shovel.publish(b"a")
    shovel.expect(b"a")
    shovel.far.delete("queues", "out")
    shovel.far.wait_ready("out", 0)
    shovel.publish(b"b")
    shovel.expect(b"b")


@each_protocol
@pytest.mark.parametrize("source", ["local"], indirect=True)
def test_a_shovel_declares_a_queue_that_has_replaced_its_stream(near, source, protocol):
    shovel = Shovel(near, source, protocol)
    near.declare("out", STREAM)
    shovel.start()
    shovel.interrupt()
    near.delete("queues", "out")
    near.declare("out")
    shovel.start()
    near.delete("queues", "out")
    near.wait_ready("out", 0)


@each_protocol
@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_filter_does_not_hide_that_a_stream_was_replaced(near, source, protocol):
    shovel = Shovel(near, source, protocol, src_consumer_args={"x-stream-filter": "red"})
    shovel.far.declare("out", STREAM)
    shovel.start()
    shovel.publish_colours(a="red", b="red")
    shovel.expect(b"a", b"b")
    shovel.interrupt()
    shovel.far.delete("queues", "out")
    shovel.far.declare("out", STREAM)
    shovel.publish_colours(c="red", d="blue", e="red")
    shovel.start()
    shovel.expect(b"c", b"e")

    # Another filter may hide the last message of the same stream.
    shovel.interrupt()
    shovel.publish_colours(f="blue")
    shovel.options["src_consumer_args"] = {"x-stream-filter": "blue"}
    shovel.start()
    shovel.expect(b"f")


def pass_unread_messages(shovel, cause):
    """Leaves an interrupted shovel with a position after two messages that its consumer cannot receive."""
    with stream_client(shovel.far) as client:
        last = UNPARSABLE if cause == "invalid message" else message(b"old")
        client.publisher(client.create("out")).store(message(b"old"), last)
    red = {"x-stream-filter": "red"}
    shovel.options["src_consumer_args"] = red if cause == "filter" else {}
    shovel.start()
    shovel.interrupt()
    if cause == "new filter":
        shovel.options["src_consumer_args"] = red


each_unread_position = pytest.mark.parametrize(
    ("protocol", "cause"), [("amqp091", "filter"), ("amqp10", "new filter"), ("amqp10", "invalid message")]
)


@each_unread_position
@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_replaced_stream_is_recognized_before_the_first_delivery(near, source, protocol, cause):
    shovel = Shovel(near, source, protocol, reconnect_delay=1)
    pass_unread_messages(shovel, cause)
    shovel.far.delete("queues", "out")
    shovel.far.declare("out", STREAM)
    shovel.publish_colours(a="red", b="blue", c="red")
    shovel.start()
    shovel.expect(b"a", *[b"b"] * (cause == "invalid message"), b"c")


@each_unread_position
@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_new_address_keeps_the_position_before_the_first_delivery(near, source, protocol, cause):
    shovel = Shovel(near, source, protocol)
    pass_unread_messages(shovel, cause)
    shovel.publish_colours(a="red")
    with contextlib.closing(Relay(shovel.far.side.cluster.nodes[0].address)) as relay:
        shovel.source["uri"] = f"amqp://guest:guest@127.0.0.1:{relay.port}/{shovel.name}"
        shovel.start()
        shovel.expect(b"a")


@each_protocol
@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_new_filter_needs_only_one_connection(near, source, protocol):
    shovel = Shovel(near, source, protocol, reconnect_delay=1)
    pass_unread_messages(shovel, "new filter")
    shovel.publish_colours(a="red")
    shovel.far.put("vhost-limits", "max-connections", {"value": 1})
    shovel.start()
    shovel.expect(b"a")


@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_stalled_connection_is_not_a_replaced_stream(near, source):
    shovel = Shovel(near, source, "amqp091", src_consumer_args={"x-stream-filter": "red"})
    shovel.far.declare("out", STREAM)
    shovel.publish_colours(old="red")
    # The relay stalls in the middle of this message, after the consumer has been accepted.
    shovel.publish(bytes(200_000) + b"newest")
    with contextlib.closing(Relay(shovel.far.side.cluster.nodes[0].address)) as relay:
        shovel.source["uri"] = f"amqp://guest:guest@127.0.0.1:{relay.port}/{shovel.name}"
        shovel.start()
        shovel.interrupt()
        shovel.publish_colours(a="red")
        relay.stall_at = b"newest"
        shovel.start()
        assert relay.stalled
        shovel.expect(b"a")


@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_shorter_stream_is_recognized_despite_a_filter(near, source):
    shovel = Shovel(near, source, "amqp091", reconnect_delay=1)
    pass_unread_messages(shovel, "filter")
    shovel.far.delete("queues", "out")
    shovel.far.declare("out", STREAM)
    shovel.publish_colours(a="red")
    shovel.start()
    shovel.expect(b"a")


def replace_stream_by_queue(shovel):
    shovel.far.declare("out", STREAM)
    shovel.publish(b"old")
    shovel.start()
    shovel.interrupt()
    shovel.far.delete("queues", "out")
    shovel.far.declare("out")
    shovel.options["src_consumer_args"] = {"x-priority": 1}


@contextlib.contextmanager
def ignoring_offsets(shovel):
    with contextlib.closing(OffsetIgnoringRelay(shovel.far.side.cluster.nodes[0].address)) as relay:
        shovel.source["uri"] = f"amqp://guest:guest@127.0.0.1:{relay.port}/{shovel.name}"
        yield relay


@pytest.mark.parametrize("broker", ["there", "rabbit43"] if IS_LIVE else ["there"])
def test_checking_a_stream_that_has_become_a_queue_consumes_nothing(request, near, name, broker):
    with places.vhost(request.getfixturevalue(broker), name) as far:
        shovel = Shovel(near, (far, far.uri), "amqp10", ack_mode="no-ack")
        replace_stream_by_queue(shovel)
        shovel.publish(b"a", b"b", b"c")
        shovel.start()
        shovel.expect(b"a", b"b", b"c")


@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_checking_a_queue_that_ignores_the_offset_consumes_nothing(near, source):
    shovel = Shovel(near, source, "amqp10", ack_mode="no-ack")
    replace_stream_by_queue(shovel)
    shovel.publish(b"a", b"b", b"c")
    with ignoring_offsets(shovel) as relay:
        shovel.start()
        shovel.expect(b"a", b"b", b"c")
        assert relay.filters


@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_reading_the_tail_of_a_queue_that_ignores_the_offset_consumes_nothing(near, source):
    shovel = Shovel(near, source, "amqp10")
    replace_stream_by_queue(shovel)
    with ignoring_offsets(shovel) as relay:
        near.shovel(shovel.name, shovel.source, end(f"amqp:///{shovel.name}", "in"), **shovel.options)
        eventually(relay.tail_readers, "the shovel looks for the end of its silent stream")
        shovel.publish(b"a", annotations={"x-stream-offset": 7})
        eventually(lambda: any(relay.tail_readers()), "that consumer receives the message")
        shovel.publish(b"b")
        assert {one.body for one in near.take("in", 2)} == {b"a", b"b"}


@each_protocol
@pytest.mark.parametrize("source", ["remote"], indirect=True)
def test_a_shovel_starts_after_a_last_chunk_that_exceeds_its_prefetch(near, source, protocol):
    shovel = Shovel(near, source, protocol)
    with stream_client(shovel.far) as client:
        client.publisher(client.create("out")).store(*[message(b"old")] * 300)
    shovel.start()
    shovel.interrupt()
    shovel.publish(b"a")
    shovel.start()
    shovel.expect(b"a")
