"""A synchronous, frame-level client of the stream protocol. It sends nothing that a test has not asked for.

    client = Connection(("127.0.0.1", node.stream_port)).login()
    client.create("s", max_age="1h")
    client.publisher("s").store(b"a", b"b")  # one Publish frame; waits for the confirms
    assert client.subscribe("s", FIRST).take(2) == [b"a", b"b"]

Messages are plain bytes: use `amqp10_codec.message` for ones that other protocols should decode.
A failed request raises `Refused`. Frames that no call has asked for yet stay in `Connection.inbox`.
"""

import contextlib
import itertools
import socket
import ssl
import struct
import time
import uuid

from .cluster import free_port
from .stream_codec import (
    FIRST,
    LAST,
    Chunk,
    Code,
    Frame,
    Key,
    blob,
    entry,
    frame,
    listed,
    pairs,
    spec,
    string,
)


class Closed(Exception):
    """The server closed the socket, or sent Close while the client waited for another frame."""


class Refused(Exception):
    """A response had a code other than OK."""

    def __init__(self, response):
        super().__init__(f"{response.key.name}: {response.code.name}")
        self.code, self.response = response.code, response


def speak_streams(cluster, *options):
    """Gives each node of a cluster a port for the stream protocol. Call it before the nodes start."""
    for node in cluster.nodes:
        node.stream_port = free_port()
        node.options += ["--stream-listen", f"127.0.0.1:{node.stream_port}", *options]
    return cluster


def plain(user, password):
    return f"\0{user}\0{password}".encode()


def _arguments(arguments):
    return pairs({key.replace("_", "-"): str(value) for key, value in arguments.items()})


class Connection:
    """One connection. `transport` replaces the socket, for TLS."""

    def __init__(self, address=None, timeout_s=30.0, transport=None):
        self.socket = transport or socket.create_connection(address, timeout=timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.timeout_s, self.input, self.inbox, self.heartbeats = timeout_s, bytearray(), [], 0
        self.correlation_ids, self.publisher_ids, self.subscription_ids = (
            itertools.count() for _ in range(3)
        )
        self.server_properties = self.mechanisms = self.offered = self.opened = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.abort()

    def raw(self, data):
        """Sends bytes. If the server has closed the socket, the next read reports it."""
        self.socket.settimeout(self.timeout_s)
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self.socket.sendall(data)

    def send(self, key, *fields, version=1):
        self.raw(frame(key, *fields, version=version))

    def _fill(self, count, deadline):
        while len(self.input) < count:
            self.socket.settimeout(max(deadline - time.monotonic(), 0.001))
            try:
                data = self.socket.recv(1 << 20)
            except (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError) as error:
                raise Closed(self.inbox[-5:]) from error
            if not data:
                raise Closed(self.inbox[-5:])
            self.input += data

    def read_frame(self, deadline):
        self._fill(4, deadline)
        end = 4 + int.from_bytes(self.input[:4])
        self._fill(end, deadline)
        received = Frame(bytes(self.input[4:end]))
        del self.input[:end]
        if received.key == Key.HEARTBEAT:
            self.heartbeats += 1
        else:
            self.inbox.append(received)

    def wait(self, wanted, timeout_s=None):
        """Removes and returns the first `wanted` frame."""
        deadline = time.monotonic() + (timeout_s or self.timeout_s)
        for index in itertools.count():
            while index == len(self.inbox):
                try:
                    self.read_frame(deadline)
                except TimeoutError:
                    raise TimeoutError(f"timed out; last frames in the inbox: {self.inbox[-5:]}") from None
            if wanted(self.inbox[index]):
                return self.inbox.pop(index)
            if self.inbox[index].key == Key.CLOSE:
                raise Closed(self.inbox[index])

    def expect(self, key, timeout_s=None):
        return self.wait(lambda received: received.key == key, timeout_s)

    def ask(self, key, *fields):
        """Sends a request and does not wait; returns its correlation ID."""
        number = next(self.correlation_ids)
        self.send(key, struct.pack(">I", number), *fields)
        return number

    def response(self, number, timeout_s=None):
        return self.wait(lambda one: one.is_response and one.correlation_id == number, timeout_s)

    def request(self, key, *fields):
        """Sends a request and returns the successful response."""
        response = self.response(self.ask(key, *fields))
        assert response.key == key, response
        if response.code not in (Code.OK, None):
            raise Refused(response)
        return response

    def authenticate(self, user="guest", password="guest", mechanism="PLAIN", data=None):
        """Sends SaslAuthenticate. On an open connection this renews the secret."""
        data = plain(user, password) if data is None else data
        self.request(Key.SASL_AUTHENTICATE, string(mechanism), blob(data))

    def greet(self, **properties):
        self.server_properties = self.request(Key.PEER_PROPERTIES, pairs(properties)).properties
        self.mechanisms = self.request(Key.SASL_HANDSHAKE).names
        return self

    def tune(self, frame_max=None, heartbeat=0):
        self.offered = self.expect(Key.TUNE)
        frame_max = self.offered.frame_max if frame_max is None else frame_max
        self.send(Key.TUNE, struct.pack(">II", frame_max, heartbeat))

    def open(self, vhost="/"):
        self.opened = self.request(Key.OPEN, string(vhost)).properties

    def login(self, vhost="/", frame_max=None, heartbeat=0, properties=None, **credentials):
        """The whole handshake; returns self. `credentials` are the arguments of `authenticate`."""
        self.greet(**properties or {}).authenticate(**credentials)
        self.tune(frame_max, heartbeat)
        self.open(vhost)
        return self

    def exchange_versions(self, *versions):
        """Sends (key, min, max) triples and returns the server's."""
        return self.request(
            Key.COMMAND_VERSIONS, listed(struct.pack(">HHH", *one) for one in versions)
        ).versions

    def create(self, stream, **arguments):
        """`max_age="1h"` stands for the argument `max-age`."""
        self.request(Key.CREATE, string(stream), _arguments(arguments))
        return stream

    def delete(self, stream):
        self.request(Key.DELETE, string(stream))

    def create_super_stream(self, name, partitions, keys, **arguments):
        lists = listed(map(string, partitions)), listed(map(string, keys))
        self.request(Key.CREATE_SUPER_STREAM, string(name), *lists, _arguments(arguments))

    def delete_super_stream(self, name):
        self.request(Key.DELETE_SUPER_STREAM, string(name))

    def partitions(self, super_stream):
        return self.request(Key.PARTITIONS, string(super_stream)).names

    def route(self, key, super_stream):
        return self.request(Key.ROUTE, string(key), string(super_stream)).names

    def metadata(self, *streams):
        """Returns `brokers`, {ref: (host, port)}, and `streams`, [(name, code, leader, replicas)]."""
        return self.request(Key.METADATA, listed(map(string, streams)))

    def stats(self, stream):
        return self.request(Key.STREAM_STATS, string(stream)).stats

    def sequence(self, reference, stream):
        return self.request(Key.QUERY_PUBLISHER_SEQUENCE, string(reference), string(stream)).number

    def store_offset(self, reference, stream, offset):
        self.send(Key.STORE_OFFSET, string(reference), string(stream), struct.pack(">Q", offset))

    def query_offset(self, reference, stream):
        return self.request(Key.QUERY_OFFSET, string(reference), string(stream)).number

    def resolve(self, stream, offset):
        return self.request(Key.RESOLVE_OFFSET_SPEC, string(stream), spec(offset), pairs({})).number

    def publisher(self, stream, reference="", id=None):
        made = Publisher(self, next(self.publisher_ids) if id is None else id)
        self.request(Key.DECLARE_PUBLISHER, bytes([made.id]), string(reference), string(stream))
        return made

    def subscribe(self, stream, offset=FIRST, credit=10, properties=None, id=None):
        """`offset` is FIRST, LAST, NEXT, a number or a `Since`."""
        is_member = "single-active-consumer" in (properties or {})
        made = Subscription(self, next(self.subscription_ids) if id is None else id, stream, is_member)
        fields = bytes([made.id]), string(stream), spec(offset), struct.pack(">H", credit)
        self.request(Key.SUBSCRIBE, *fields, pairs(properties or {}))
        return made

    def close(self):
        self.request(Key.CLOSE, struct.pack(">H", Code.OK), string("done"))
        self.abort()

    def closed(self, timeout_s=None):
        """Waits for the server's Close, responds to it, and returns its code."""
        received = self.expect(Key.CLOSE, timeout_s)
        self.send(Key.CLOSE | 0x8000, struct.pack(">IH", received.correlation_id, Code.OK))
        return received.code

    def eof(self, timeout_s=None):
        """Waits until the server closes the socket; returns the frames that were never asked for."""
        deadline = time.monotonic() + (timeout_s or self.timeout_s)
        with contextlib.suppress(Closed):
            while True:
                self.read_frame(deadline)
        return self.inbox

    def abort(self):
        self.socket.close()


class Publisher:
    """Numbers its entries from 1, unless a call gives `ids`."""

    def __init__(self, connection, id):
        self.connection, self.id, self.next_id, self.results = connection, id, 1, []

    def send(self, *messages, ids=None, filters=None):
        """Sends messages or `Batch`es in one frame, which has version 2 with `filters`; returns their IDs."""
        ids = list(ids or range(self.next_id, self.next_id + len(messages)))
        self.next_id = max(ids, default=0) + 1
        values = [b""] * len(ids) if filters is None else map(string, filters)
        entries = [
            struct.pack(">Q", number) + value + entry(message)
            for number, value, message in zip(ids, values, messages, strict=True)
        ]
        self.connection.send(
            Key.PUBLISH, bytes([self.id]), listed(entries), version=1 if filters is None else 2
        )
        return ids

    def outcomes(self, count, timeout_s=None):
        """The next (publishing ID, code) pairs. A confirm has the code OK."""
        keys = Key.PUBLISH_CONFIRM, Key.PUBLISH_ERROR
        while len(self.results) < count:
            received = self.connection.wait(lambda one: one.key in keys and one.id == self.id, timeout_s)
            self.results += received.outcomes
        taken, self.results = self.results[:count], self.results[count:]
        return taken

    def store(self, *messages, **options):
        """Sends one frame whose entries the server must confirm; returns the messages."""
        ids = self.send(*messages, **options)
        outcomes = self.outcomes(len(ids))
        assert sorted(outcomes) == [(number, Code.OK) for number in sorted(ids)], outcomes
        return list(messages)

    def delete(self):
        self.connection.request(Key.DELETE_PUBLISHER, bytes([self.id]))


class Subscription:
    def __init__(self, connection, id, stream=None, is_member=False):
        self.connection, self.id, self.pending = connection, id, []
        self.stream, self.is_member = stream, is_member

    def expect(self, key, timeout_s=None):
        return self.connection.wait(lambda one: one.key == key and one.id == self.id, timeout_s)

    def credit(self, chunks=1):
        self.connection.send(Key.CREDIT, struct.pack(">BH", self.id, chunks))

    def chunk(self, timeout_s=None) -> Chunk:
        """The next chunk, with its checksum verified. This grants no credit."""
        return self.expect(Key.DELIVER, timeout_s).chunk

    def records(self, count):
        """The next (offset, message) pairs. This renews the credit for each chunk."""
        while len(self.pending) < count:
            self.pending += self.chunk().records()
            self.credit()
        taken, self.pending = self.pending[:count], self.pending[count:]
        return taken

    def take(self, count):
        """Like `records`, without the offsets."""
        return [message for _, message in self.records(count)]

    def update(self, timeout_s=None):
        """The next ConsumerUpdate, which has `active`."""
        return self.expect(Key.CONSUMER_UPDATE, timeout_s)

    def respond(self, update, offset=None):
        """Responds to a ConsumerUpdate. Without an offset, the one given to Subscribe applies."""
        fields = struct.pack(">IH", update.correlation_id, Code.OK), spec(offset)
        self.connection.send(Key.CONSUMER_UPDATE | 0x8000, *fields)

    def activate(self, offset=None):
        """Waits for the activation of a single active consumer and responds; returns self."""
        update = self.update()
        assert update.active, update
        self.respond(update, offset)
        return self

    def expect_no_delivery(self, stream=None):
        """Asserts that neither a chunk nor a ConsumerUpdate precedes those of a marker subscription.

        The marker reads the last chunk on the same connection, and has its own group if this subscription has
        one. `stream` replaces this subscription's stream, if the client may no longer read that."""
        group = {"single-active-consumer": "true", "name": f"marker-{uuid.uuid4().hex}"}
        marker = self.connection.subscribe(stream or self.stream, LAST, 1, group if self.is_member else None)
        if self.is_member:
            marker.activate()
        marker.chunk()
        marker.unsubscribe()
        keys = Key.DELIVER, Key.CONSUMER_UPDATE
        own = [one for one in self.connection.inbox if one.key in keys and one.id == self.id]
        assert not own and not self.pending, f"unexpected {own or self.pending}"

    def unsubscribe(self):
        self.connection.request(Key.UNSUBSCRIBE, bytes([self.id]))
