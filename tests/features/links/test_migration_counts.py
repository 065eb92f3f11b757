"""Migrations and shovels do not trust the counts that RabbitMQ gets wrong."""

import contextlib
import json
import math
import socket
import struct
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from kit.relay import Relay
from kit.wait import eventually

from .test_migration import migrate, place

pytestmark = pytest.mark.parametrize("old", ["warren"], indirect=True)

DECLARE_OK = struct.pack(">HH", 50, 11)
DELIVER = struct.pack(">HH", 60, 60)
REQUEUE_ALL = struct.pack(">HHQB", 60, 120, 0, 0b11)
EXCHANGE = {"vhost": "/", "name": "later", "type": "x-delayed-message"}


class Leaderless(Relay):
    """Reports 0 messages and 0 consumers in each `queue.declare-ok`, like a quorum queue without a leader."""

    lies, lies_max = 0, math.inf

    def copy(self, source, destination):
        if source.getpeername() != self.target:
            return super().copy(source, destination)
        with contextlib.suppress(OSError), source.makefile("rb") as frames:
            while header := frames.read(7):
                rest = frames.read(int.from_bytes(header[3:]) + 1)
                if self.lies < self.lies_max and header[0] == 1 and rest.startswith(DECLARE_OK):
                    rest = rest[:-9] + bytes(8) + rest[-1:]
                    self.lies += 1
                destination.sendall(header + rest)
            destination.shutdown(socket.SHUT_RDWR)
        return None


@pytest.mark.parametrize("is_single_active", [False, True])
def test_a_false_count_of_zero_releases_no_newer_message(binary, old, new, name, is_single_active):
    before = [f"old {number}".encode() for number in range(300)]
    old.declare(name, **{"x-queue-type": "quorum", "x-single-active-consumer": is_single_active})
    old.fill(name, *before)
    with contextlib.closing(Leaderless(old.cluster.nodes[0].address)) as relay:
        migrate(new, binary, "start", f"amqp://guest:guest@127.0.0.1:{relay.port}", *place(old)[1:])
        new.fill(name, b"new")
        lies = relay.lies
        eventually(lambda: relay.lies > lies + 5, "the link has seen false counts")
        # Otherwise `basic.get` may have emptied the queue by now, and proved that.
        if is_single_active:
            assert "has no leader" in migrate(new, binary, "status")
        relay.lies_max = 0
        client = new.connect()
        client.consume(1, name, no_ack=True)
        assert [one.body for one in client.deliveries(len(before) + 1, 1)] == [*before, b"new"]
        client.close()


class Overtaking(Relay):
    """Lets one `queue.declare-ok` overtake each delivery, like a channel that waits for its queue's count."""

    counts, overtaken = 0, 0

    def copy(self, source, destination):
        if source.getpeername() != self.target:
            return super().copy(source, destination)
        older, newer = b"", b""
        with contextlib.suppress(OSError), source.makefile("rb") as frames:
            while header := frames.read(7):
                rest = frames.read(int.from_bytes(header[3:]) + 1)
                if header[0] in (2, 3) or (header[0] == 1 and rest.startswith(DELIVER)):
                    newer += header + rest
                    continue
                if header[0] == 1 and rest.startswith(DECLARE_OK):
                    destination.sendall(older)
                    older, newer = newer, b""
                    self.counts += 1
                    self.overtaken += bool(older)
                destination.sendall(header + rest)
            destination.shutdown(socket.SHUT_RDWR)
        return None


def test_a_count_that_overtakes_deliveries_releases_no_newer_message(binary, old, new, name):
    old.declare(name)
    # These exceed the link's first prefetch count, so it counts again while the last ones are in flight.
    before = [b"%d" % number for number in range(20)]
    old.fill(name, before[0])
    with contextlib.closing(Overtaking(old.cluster.nodes[0].address)) as relay:
        migrate(new, binary, "start", f"amqp://guest:guest@127.0.0.1:{relay.port}", *place(old)[1:])
        counts = relay.counts
        eventually(lambda: relay.counts > counts, "the link has counted the first message")
        old.fill(name, *before[1:])
        new.fill(name, b"new")
        client = new.connect()
        client.consume(1, name, no_ack=True)
        assert [one.body for one in client.deliveries(len(before) + 1, 1)] == [*before, b"new"]
        assert relay.overtaken
        client.close()


def test_a_stopping_link_requeues_before_it_disconnects(binary, old, new, name):
    class Recorder(Relay):
        sent = b""

        def copy(self, source, destination):
            if source.getpeername() == self.target:
                return super().copy(source, destination)
            with contextlib.suppress(OSError):
                while data := source.recv(65536):
                    self.sent += data
                    destination.sendall(data)
            return None

    old.declare(name, **{"x-queue-type": "quorum"})
    old.fill(name, b"old")
    with contextlib.closing(Recorder(old.cluster.nodes[0].address)) as relay:
        migrate(new, binary, "start", f"amqp://guest:guest@127.0.0.1:{relay.port}", *place(old)[1:])
        client = new.connect()
        client.consume(1, name, no_ack=True)
        client.deliveries(1, 1)
        assert new.cluster.nodes[0].stop() == 0
        assert REQUEUE_ALL in relay.sent


def test_a_true_count_of_zero_releases_messages_without_a_consumer(binary, old, new, name):
    old.declare(name, **{"x-queue-type": "quorum"})
    migrate(new, binary, "start", *place(old))
    new.fill(name, b"new")
    eventually(lambda: new.ready(name) == 1, "the message is released")


def test_a_shovel_moves_the_length_of_a_queue_that_reports_zero(old, new, name):
    bodies = [str(number).encode() for number in range(20)]
    # The message that proves the count must return without a failed delivery.
    old.declare(name, **{"x-queue-type": "quorum", "x-delivery-limit": 0})
    old.fill(name, *bodies)
    with contextlib.closing(Leaderless(old.cluster.nodes[0].address)) as relay:
        # The election lasts for the shovel's count and for its check that the queue exists.
        relay.lies_max = 2
        ends = {"src_uri": f"amqp://guest:guest@127.0.0.1:{relay.port}", "dest_uri": "amqp://"}
        assert (
            new.shovel(name, **ends, src_queue=name, dest_queue=name, src_delete_after="queue-length")[0]
            == 201
        )
        eventually(
            lambda: new.http("GET", f"/parameters/shovel/%2F/{name}")[0] == 404, "the shovel has finished"
        )
        assert relay.lies and [one.body for one in new.take(name)] == bodies


class PluginNode(ThreadingHTTPServer):
    """The HTTP API of a node with the delayed message plugin, which counts only the node's own messages."""

    def __init__(self, old, name, peers):
        super().__init__(("127.0.0.1", 0), PluginHandler)
        self.old, self.name, self.peers, self.delayed = old, f"{name}@127.0.0.1", peers, 0
        peers.append(self)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()

    def respond(self, path):
        status, body = self.old.http("GET", path)
        if path == "/overview":
            apis = [{"node": one.name, "protocol": "http", "port": one.server_port} for one in self.peers]
            body |= {"product_name": "RabbitMQ", "node": self.name, "listeners": apis}
        elif path == "/nodes":
            body = [body[0] | {"name": one.name} for one in self.peers]
        elif path == "/exchanges":
            body.append(EXCHANGE | {"messages_delayed": self.delayed})
        return status, body


class PluginHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = self.server.respond(self.path.removeprefix("/api"))
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


def test_delayed_messages_are_counted_on_every_node(binary, old, new, name):
    old.declare(name)
    peers = []
    with (
        contextlib.closing(PluginNode(old, "a", peers)) as first,
        contextlib.closing(PluginNode(old, "b", peers)) as second,
    ):
        migrate(new, binary, "start", old.uri, "--http", f"http://127.0.0.1:{first.server_port}")
        first.delayed, second.delayed = 2, 40
        assert "42 delayed messages" in migrate(new, binary, "status")
        first.delayed = 0
        second.close()
        refusal = migrate(new, binary, "finish", ok=False)
        assert "cannot be counted: b@127.0.0.1" in refusal and "--accept-uncounted-delayed" in refusal
        report = migrate(new, binary, "finish", "--accept-uncounted-delayed")
        assert "except:" in report and "were not counted: b@127.0.0.1" in report
