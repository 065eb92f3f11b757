"""A synchronous, frame-level AMQP 1.0 client. It grants no credit and settles nothing unless a test asks.

    session = Connection(node.address).login().session()
    session.manage("PUT", "/queues/q", {})
    assert session.sender("/queues/q").publish(message(b"hello")).kind == "accepted"
    delivery = session.receiver("/queues/q", credit=1).receive()
    delivery.settle()

Frames that no call has asked for yet stay in `Connection.inbox`, in order of arrival.
"""

import contextlib
import itertools
import socket
import ssl
import struct
import time
import urllib.parse
import uuid

from .amqp10_codec import Composite, Message, Reader, ULong, encode, message

SASL_HEADER, AMQP_HEADER = b"AMQP\3\1\0\0", b"AMQP\0\1\0\0"
AMQP_FRAME, SASL_FRAME = 0, 1
SENDER, RECEIVER = False, True
UNSETTLED, SETTLED, MIXED = range(3)
SERIAL = 2**32
WINDOW = 2**31 - 1


class Closed(Exception):
    """The server closed the socket."""


class Failed(Exception):
    """The server sent a detach, end or close (`scope`) while the client waited for another frame."""

    def __init__(self, frame):
        super().__init__(frame)
        error = frame.error or Composite("error")
        self.scope, self.condition, self.description = frame.kind, error.condition, error.description


def quote(segment):
    return urllib.parse.quote(segment, safe="")


def queue_address(name):
    return f"/queues/{quote(name)}"


def exchange_address(name, key=None):
    return f"/exchanges/{quote(name)}" + ("" if key is None else f"/{quote(key)}")


def frame(body=None, channel=0, payload=b"", kind=AMQP_FRAME):
    """The bytes of one frame; without a body, a heartbeat."""
    data = (b"" if body is None else encode(body)) + payload
    return struct.pack(">IBBH", len(data) + 8, 2, kind, channel) + data


class Connection:
    """One connection. `transport` replaces the socket, for TLS or WebSocket."""

    def __init__(self, address=None, timeout_s=20.0, transport=None):
        self.socket = transport or socket.create_connection(address, timeout=timeout_s)
        if transport is None:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.timeout_s, self.input, self.inbox, self.sessions = timeout_s, bytearray(), [], {}
        self.container_id, self.channels = f"kit-{uuid.uuid4().hex[:10]}", itertools.count()
        self.mechanisms = self.opened = None
        self.heartbeats = self.largest_frame = 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.abort()

    def raw(self, data):
        """Sends bytes. If the server has closed the socket, the next read reports it."""
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self.socket.sendall(data)

    def send(self, kind, /, channel=0, payload=b"", **fields):
        frame_type = SASL_FRAME if kind.startswith("sasl") else AMQP_FRAME
        self.raw(frame(Composite(kind, **fields), channel, payload, frame_type))

    def _fill(self, count, deadline):
        while len(self.input) < count:
            self.socket.settimeout(max(deadline - time.monotonic(), 0.001))
            try:
                data = self.socket.recv(262144)
            except (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError) as error:
                raise Closed(self.inbox) from error
            if not data:
                raise Closed(self.inbox)
            self.input += data

    def read(self, count):
        """The next bytes, such as a protocol header."""
        self._fill(count, time.monotonic() + self.timeout_s)
        data, self.input = bytes(self.input[:count]), self.input[count:]
        return data

    def read_frame(self, deadline):
        """Reads one frame into the inbox, with the extra attributes `channel` and `payload`."""
        self._fill(8, deadline)
        size, offset, _, channel = struct.unpack(">IBBH", self.input[:8])
        self._fill(size, deadline)
        reader = Reader(self.read(size)[offset * 4 :])
        self.largest_frame = max(self.largest_frame, size)
        if not reader.data:
            self.heartbeats += 1
            return
        received = reader.value()
        received.channel, received.payload = channel, reader.rest()
        if channel in self.sessions:
            self.sessions[channel].on_frame(received)
        self.inbox.append(received)

    def wait(self, wanted, fatal=lambda _: False, timeout_s=None):
        """Removes and returns the first `wanted` frame. Raises Failed if a `fatal` one precedes it."""
        deadline = time.monotonic() + (timeout_s or self.timeout_s)
        for index in itertools.count():
            while index == len(self.inbox):
                try:
                    self.read_frame(deadline)
                except TimeoutError:
                    raise TimeoutError(f"timed out; last frames in the inbox: {self.inbox[-5:]}") from None
            received = self.inbox[index]
            if wanted(received):
                return self.inbox.pop(index)
            if received.kind == "close" or fatal(received):
                raise Failed(received)

    def expect(self, kind, timeout_s=None):
        return self.wait(lambda received: received.kind == kind, timeout_s=timeout_s)

    def sasl(self, user="guest", password="guest", mechanism="PLAIN", response=None):
        """Authenticates and returns the outcome code."""
        self.raw(SASL_HEADER)
        assert self.read(8) == SASL_HEADER
        self.mechanisms = self.expect("sasl-mechanisms").mechanisms
        if response is None:
            response = f"\0{user}\0{password}".encode() if mechanism == "PLAIN" else b""
        self.send("sasl-init", mechanism=mechanism, initial_response=response)
        return self.expect("sasl-outcome").code

    def open(self, vhost=None, **fields):
        """Exchanges the AMQP header and open frames; returns the server's open."""
        self.raw(AMQP_HEADER)
        assert self.read(8) == AMQP_HEADER
        defaults = {"container_id": self.container_id, "hostname": vhost and f"vhost:{vhost}"}
        self.send("open", **defaults | fields)
        self.opened = self.expect("open")
        return self.opened

    def login(self, user="guest", password="guest", mechanism="PLAIN", **fields):
        """The whole handshake; returns self. `fields` are those of `open`."""
        assert self.sasl(user, password, mechanism) == 0
        self.open(**fields)
        return self

    def session(self, **options):
        return Session(self, **options)

    def close(self):
        self.send("close")
        assert self.expect("close").error is None
        self.abort()

    def closed(self, timeout_s=None):
        """Waits for the server's close, replies to it, and returns its error."""
        error = self.expect("close", timeout_s).error
        self.send("close")
        return error

    def eof(self, timeout_s=None):
        """Waits until the server closes the socket; returns the frames that were never asked for."""
        deadline = time.monotonic() + (timeout_s or self.timeout_s)
        with contextlib.suppress(Closed):
            while True:
                self.read_frame(deadline)
        return self.inbox

    def abort(self):
        self.socket.close()


class Session:
    """Begun by its constructor. `begun` is the server's begin."""

    def __init__(self, connection, channel=None, incoming_window=WINDOW, next_outgoing_id=0, **fields):
        self.connection, self.channel = connection, next(connection.channels) if channel is None else channel
        self.incoming_window, self.next_outgoing_id = incoming_window, next_outgoing_id
        self.next_delivery_id, self.next_incoming_id, self.remote_window = next_outgoing_id, 0, 0
        self.links, self.handles, self.outcomes, self.management = {}, itertools.count(), {}, None
        connection.sessions[self.channel] = self
        self.send("begin", **self._windows() | fields)
        self.begun = self.expect("begin")

    def _windows(self):
        return {"next_outgoing_id": self.next_outgoing_id, "incoming_window": self.incoming_window,
                "outgoing_window": WINDOW}  # fmt: skip

    def on_frame(self, received):
        if received.kind == "begin":
            self.next_incoming_id, self.remote_window = received.next_outgoing_id, received.incoming_window
        elif received.kind == "flow":
            in_flight = (self.next_outgoing_id - received.next_incoming_id) % SERIAL
            self.remote_window = received.incoming_window - in_flight
        elif received.kind == "transfer":
            self.next_incoming_id = (self.next_incoming_id + 1) % SERIAL
        elif received.kind == "disposition" and received.role == RECEIVER:
            last = received.first if received.last is None else received.last
            for offset in range((last - received.first) % SERIAL + 1):
                self.outcomes[(received.first + offset) % SERIAL] = received.state
        if link := self.links.get(received.fields.get("handle")):
            link.on_frame(received)

    def send(self, kind, /, **fields):
        self.connection.send(kind, self.channel, **fields)

    def wait(self, wanted, fatal=lambda _: False, timeout_s=None):
        return self.connection.wait(
            lambda received: received.channel == self.channel and wanted(received),
            lambda received: received.channel == self.channel and (received.kind == "end" or fatal(received)),
            timeout_s,
        )

    def expect(self, kind, timeout_s=None):
        return self.wait(lambda received: received.kind == kind, timeout_s=timeout_s)

    def flow(self, **fields):
        self.incoming_window = fields.get("incoming_window", self.incoming_window)
        self.send("flow", **self._windows() | {"next_incoming_id": self.next_incoming_id} | fields)

    def settle(self, first, last=None, outcome="accepted", settled=True, **fields):
        """Sends a disposition for received deliveries. `fields` are those of the outcome."""
        state = outcome and Composite(outcome, **fields)
        self.send("disposition", role=RECEIVER, first=first, last=last, settled=settled, state=state)

    def attach(self, role, address=None, terminus=None, **fields):
        """Sends an attach and does not wait. `terminus` holds more fields of the server's terminus."""
        link = (Receiver if role == RECEIVER else Sender)(self, fields.pop("handle", None))
        remote, local = ("source", "target") if role == RECEIVER else ("target", "source")
        defaults = {"name": link.name, remote: Composite(remote, address=address, **terminus or {})}
        defaults |= {local: Composite(local), "initial_delivery_count": 0 if role == SENDER else None}
        fields = defaults | fields
        link.delivery_count = fields["initial_delivery_count"] or 0
        self.send("attach", handle=link.handle, role=role, **fields)
        return link

    def sender(self, address=None, **fields):
        """An attached publishing link; raises Failed if the server refuses it."""
        return self.attach(SENDER, address, **fields).wait_attached("target")

    def receiver(self, address=None, credit=0, **fields):
        """An attached consuming link; raises Failed if the server refuses it."""
        link = self.attach(RECEIVER, address, **fields).wait_attached("source")
        if credit:
            link.flow(credit)
        return link

    def management_links(self, credit=1000):
        ends = {"source": Composite("source", address="/management")}
        ends |= {"target": Composite("target", address="/management")}
        pair = {"name": "management", "snd_settle_mode": SETTLED, "properties": {"paired": True}, **ends}
        links = self.attach(SENDER, **pair), self.attach(RECEIVER, **pair)
        self.management = links[0].wait_attached("target"), links[1].wait_attached("source")
        if credit:
            links[1].flow(credit)
        return self.management

    def request(self, method, path, body=None, message_id=None):
        """Sends a request to /management and returns the response message."""
        requests, responses = self.management or self.management_links()
        message_id = ULong(self.next_delivery_id) if message_id is None else message_id
        fields = {"message_id": message_id, "to": path, "subject": method, "reply_to": "$me"}
        requests.send(message(value=body, **fields), settled=True)
        response = responses.receive().message
        assert response.properties.correlation_id == message_id
        return response

    def manage(self, method, path, body=None):
        """The status and the body of the response from /management."""
        response = self.request(method, path, body)
        return int(response.properties.subject), response.value

    def end(self):
        self.send("end")
        assert self.expect("end").error is None

    def ended(self, timeout_s=None):
        """Waits for the server's end, replies to it, and returns its error."""
        error = self.expect("end", timeout_s).error
        self.send("end")
        return error


class Link:
    """`attached` is the server's attach."""

    def __init__(self, session, handle=None):
        self.session, self.handle = session, next(session.handles) if handle is None else handle
        self.name, self.attached = f"link-{uuid.uuid4().hex[:10]}", None
        self.delivery_count = self.credit = 0
        session.links[self.handle] = self

    def _owns(self, received, kind):
        return received.kind == kind and received.handle == self.handle

    def wait(self, wanted, timeout_s=None):
        return self.session.wait(wanted, lambda received: self._owns(received, "detach"), timeout_s)

    def expect(self, kind, timeout_s=None):
        """The next attach, flow, transfer or detach of this link."""
        return self.wait(lambda received: self._owns(received, kind), timeout_s)

    def wait_attached(self, terminus):
        self.attached = self.expect("attach")
        if getattr(self.attached, terminus) is None:
            refusal = self.expect("detach")
            self.session.send("detach", handle=self.handle, closed=True)
            raise Failed(refusal)
        return self

    def detach(self, closed=True):
        """Detaches and returns the server's detach."""
        self.session.send("detach", handle=self.handle, closed=closed)
        return self.expect("detach")

    def detached(self, timeout_s=None):
        """Waits for the server's detach, replies to it, and returns its error."""
        error = self.expect("detach", timeout_s).error
        self.session.send("detach", handle=self.handle, closed=True)
        return error


class Sender(Link):
    def on_frame(self, received):
        if received.kind == "flow":
            in_flight = (self.delivery_count - received.delivery_count) % SERIAL
            self.credit = received.link_credit - in_flight

    def _wait_for(self, ready):
        while not ready():
            self.wait(lambda received: received.kind == "flow" and received.handle in (None, self.handle))

    def transfer(self, payload, **fields):
        """Sends one transfer frame, regardless of window and credit."""
        self.session.send("transfer", handle=self.handle, payload=payload, **fields)
        self.session.next_outgoing_id = (self.session.next_outgoing_id + 1) % SERIAL
        self.session.remote_window -= 1

    def start_delivery(self):
        """Waits for credit and uses one; returns the fields of the delivery's first transfer."""
        self._wait_for(lambda: self.credit > 0)
        number = self.session.next_delivery_id
        self.session.next_delivery_id = (number + 1) % SERIAL
        self.delivery_count, self.credit = (self.delivery_count + 1) % SERIAL, self.credit - 1
        return {"delivery_id": number, "delivery_tag": struct.pack(">I", number), "message_format": 0}

    def send(self, payload, settled=False, frame_payload=None):
        """Sends an encoded message within the window and credit; returns its delivery ID."""
        first = self.start_delivery() | {"settled": settled}
        step = frame_payload or min(self.session.connection.opened.max_frame_size, 131072) - 64
        for at in range(0, max(len(payload), 1), step):
            self._wait_for(lambda: self.session.remote_window > 0)
            self.transfer(payload[at : at + step], more=at + step < len(payload), **({} if at else first))
        return first["delivery_id"]

    def outcome(self, delivery_id, timeout_s=None):
        while delivery_id not in self.session.outcomes:
            self.wait(lambda received: received.kind == "disposition" and received.role, timeout_s)
        return self.session.outcomes.pop(delivery_id)

    def publish(self, payload, **options):
        """Sends a message and returns its outcome."""
        return self.outcome(self.send(payload, **options))

    def store(self, *payloads):
        """Sends messages that the server must accept."""
        for number in [self.send(payload) for payload in payloads]:
            outcome = self.outcome(number)
            assert outcome.kind == "accepted", outcome


class Delivery:
    """A received message: `message` is decoded, `payload` is not, and `transfers` are its frames."""

    def __init__(self, session, transfers):
        self.session, self.transfers, self.id = session, transfers, transfers[0].delivery_id
        self.payload = b"".join(transfer.payload for transfer in transfers)
        self.message = Message.decode(self.payload)
        self.body, self.settled = self.message.body, bool(transfers[0].settled)

    def settle(self, outcome="accepted", **fields):
        self.session.settle(self.id, outcome=outcome, **fields)
        return self


class Receiver(Link):
    """`grant` has the fields of the last flow. Repeating them adds no credit."""

    def __init__(self, session, handle=None):
        super().__init__(session, handle)
        self.grant = {"handle": self.handle, "delivery_count": 0, "link_credit": 0}

    def on_frame(self, received):
        if received.kind == "attach":
            self.delivery_count = received.initial_delivery_count or 0
        elif received.kind == "transfer" and not received.more:
            self.delivery_count = (self.delivery_count + 1) % SERIAL
        elif received.kind == "flow" and received.drain and not received.link_credit:
            self.delivery_count = received.delivery_count

    def flow(self, credit, **fields):
        """Sets the credit, counted from the deliveries that have been read from the socket."""
        state = {"handle": self.handle, "delivery_count": self.delivery_count, "link_credit": credit}
        self.grant = {key: fields.get(key, value) for key, value in state.items()}
        self.session.flow(**state | fields)

    def receive(self, timeout_s=None):
        transfers = [self.expect("transfer", timeout_s)]
        while transfers[-1].more:
            transfers.append(self.expect("transfer"))
        return Delivery(self.session, transfers)

    def take(self, count):
        """Receives and accepts `count` messages; returns their bodies."""
        deliveries = [self.receive() for _ in range(count)]
        return [delivery.body if delivery.settled else delivery.settle().body for delivery in deliveries]

    def drain(self, credit=100):
        """Grants credit with drain set; returns the deliveries that precede the server's flow."""
        self.flow(credit, drain=True)
        deliveries, transfers = [], []
        while True:
            received = self.wait(lambda one: self._owns(one, "transfer") or self._owns(one, "flow"))
            if received.kind == "transfer":
                transfers.append(received)
                if not received.more:
                    deliveries, transfers = [*deliveries, Delivery(self.session, transfers)], []
            elif received.drain and not received.link_credit:
                return deliveries

    def expect_no_delivery(self, via=None):
        """Asserts that the queue has nothing more to deliver on this link; returns its ready count.

        The response to an echo comes from the queue's leader, behind its deliveries. A closed window blocks
        that response too: then `via` is a link to the same queue in another session of this connection."""
        link, inbox = via or self, self.session.connection.inbox
        earlier = set(map(id, inbox))

        def is_echo(one):
            return link._owns(one, "flow") and not (id(one) in earlier or one.drain or one.properties)

        # The first echo may overtake the dispositions and transfers that the node has read with it.
        for _ in range(2):
            link.session.flow(**link.grant, echo=True)
            available = link.wait(is_echo).available
        own = [one for one in inbox if one.channel == self.session.channel and self._owns(one, "transfer")]
        assert not own, f"unexpected {own}"
        return available
