"""AMQP 1.0, STOMP, WebSocket and streams."""

import socket
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from kit import amqp10, stomp, stream
from kit.amqp10_codec import message
from kit.wait import eventually
from kit.websocket import BINARY, WebSocket

from ...brokers.broker import require
from ...case import WARREN
from ...clients.channel import PREFETCH, TIMEOUT_S, body, require_all
from ..everyday import SYNC_MS
from . import mqtt
from .amqp import generate
from .row import MEDIAN, OWN, Row, Trial, at_both_sizes

BATCH, FILTER_VALUES = 100, 10


def amqp_10(trial: Trial, count: int) -> None:
    def connect() -> Any:
        client = trial.stack.enter_context(amqp10.Connection(trial.node.address, TIMEOUT_S))
        return client.login(vhost=trial.vhost).session()

    def receive(number: int) -> None:
        receiver.flow(1)
        require(receiver.take(1) == [body(number)], "a message was lost or reordered")

    def declare(number: int) -> None:
        require(session.manage("PUT", f"/queues/q{number}", {"durable": True})[0] == 201, "failed to declare")

    session, few = connect(), max(1, count // 10)
    generate(trial, "pipelined", 25 * count, "--protocol amqp10 --durable --persistent")
    trial.each("declare a queue", few, declare)
    sender, receiver = session.sender("/queues/q0"), session.receiver("/queues/q0")
    trial.each("send and settle", count, lambda number: sender.store(message(body(number), durable=True)))
    trial.each("receive with a credit of 1", count, receive)
    handle = next(session.handles)
    trial.each("attach and detach", count, lambda _: session.receiver("/queues/q0", handle=handle).detach())
    trial.each("open and close a connection", few, lambda _: connect().connection.close())


def connect_stomp(trial: Trial, transport: Any = None, node: Any = None) -> Any:
    client = stomp.Client(transport) if transport else stomp.Client.tcp((node or trial.node).stomp_port)
    trial.stack.callback(client.abort)
    if not transport:
        client.stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return client.login(host=trial.vhost)


def send_stomp(publisher: Any, subscriber: Any, destination: str, number: int) -> None:
    publisher.send("SEND", body(number), destination=destination, persistent="true")
    require(subscriber.messages(1) == [body(number)], "a message was lost or reordered")


def stomp_frames(trial: Trial, count: int) -> None:
    client, subscriber, queue = connect_stomp(trial), connect_stomp(trial), "/queue/q"

    def transaction(number: int) -> None:
        client.send("BEGIN", transaction=number)
        client.send("SEND", body(number), destination=queue, persistent="true", transaction=number)
        client.call("COMMIT", transaction=number)

    def acknowledge(number: int) -> None:
        frame = subscriber.expect("MESSAGE")
        require(frame.body == body(number % count), "a message was lost or reordered")
        subscriber.send("ACK", id=frame["ack"])

    trial.each("send with a receipt", count, lambda n: client.publish(queue, body(n), persistent="true"))
    trial.each("send in a transaction", count, transaction)
    with trial.measure("send without receipts", 10 * count):
        for number in range(10 * count):
            client.send("SEND", body(number % count), destination=queue, persistent="true")
        trial.channel().expect(12 * count, "q")
    with trial.measure("receive and ack", 12 * count):
        subscriber.subscribe("q", queue, ack="client-individual", prefetch_count=PREFETCH)
        for number in range(12 * count):
            acknowledge(number)
    few = max(1, count // 10)
    trial.each("subscribe to a topic", few, lambda number: subscriber.subscribe(number, f"/topic/t{number}"))
    trial.each("send to a topic", count, partial(send_stomp, client, subscriber, "/topic/t0"))
    trial.each("connect and disconnect", few, lambda _: connect_stomp(trial).call("DISCONNECT"))


def websocket(trial: Trial, count: int) -> None:
    def over_mqtt(name: str) -> Any:
        return mqtt.connect(
            trial, name, transport=WebSocket(trial.node.web_mqtt_port, "/ws", ["mqtt"], kind=BINARY)
        )

    def over_stomp() -> Any:
        return connect_stomp(trial, WebSocket(trial.node.web_stomp_port, "/ws", ["v12.stomp"]))

    publisher, subscriber = over_mqtt("p"), over_mqtt("s")
    subscriber.subscribe("t")
    trial.each("MQTT, one at a time", count, partial(mqtt.send_one, publisher, subscriber, "t", 0))
    publisher, subscriber = over_stomp(), over_stomp()
    subscriber.subscribe("s", "/topic/s")
    trial.each("STOMP, one at a time", count, partial(send_stomp, publisher, subscriber, "/topic/s"))
    trial.each("connect", max(1, count // 10), lambda _: over_stomp())


def slow_disk_latency(trial: Trial, count: int) -> None:
    """Neither publisher asks for a confirm, so a delivery need not wait for a sync."""
    far = trial.broker.nodes[-1]
    publisher, subscriber = mqtt.connect(trial, "p"), mqtt.connect(trial, "s", True, far)
    subscriber.subscribe("t")
    sender, receiver = connect_stomp(trial), connect_stomp(trial, node=far)
    receiver.subscribe("q", "/queue/q")
    trial.broker.disk.set_delay(SYNC_MS)
    trial.stack.callback(trial.broker.disk.set_delay, 0)
    # The pause lets the syncs of one message end before the next one.
    pause_s = 3 * SYNC_MS / 1000
    trial.latency(MQTT_QOS_0, count, partial(mqtt.send_one, publisher, subscriber, "t", 0), pause_s)
    trial.latency(STOMP_SEND, count, partial(send_stomp, sender, receiver, "/queue/q"), pause_s)


def connect_stream(trial: Trial) -> Any:
    client = stream.Connection(("127.0.0.1", trial.node.stream_port), TIMEOUT_S)
    return trial.stack.enter_context(client).login(trial.vhost)


def stream_messages(trial: Trial, count: int) -> None:
    client, channel = connect_stream(trial), trial.channel()
    uri = f"rabbitmq-stream://guest:guest@127.0.0.1:{trial.node.stream_port}/{trial.vhost}"
    many, bench = 20 * count, f"stream --stream generated --uris {uri}"
    with trial.measure("publish", many):
        trial.broker.bench(f"{bench} --keep --consumers 0 --messages {many}")
    with trial.measure("replay", many):
        require(trial.broker.bench(f"{bench} --replay")["delivered"] == many, "the replay missed messages")
    publisher, batches = client.publisher(client.create("s"), "named"), range(0, count, BATCH)
    for operation in ("publish with a name and filter values", "drop duplicates"):
        with trial.measure(operation, count):
            for first in batches:
                batch = range(first, min(first + BATCH, count))
                values = [str(first // BATCH % FILTER_VALUES)] * len(batch)
                publisher.store(
                    *(message(body(n)) for n in batch), ids=[n + 1 for n in batch], filters=values
                )
    wanted = [number for number in range(count) if number // BATCH % FILTER_VALUES == 0]
    with trial.measure("filter, per stored message", count):
        subscription = connect_stream(trial).subscribe("s", properties={"filter.0": "0"})
        # A filter may let other chunks through.
        while message(body(wanted[-1])) not in subscription.chunk().messages():
            subscription.credit()
    with trial.measure("read over AMQP 0-9-1", count):
        channel.consume("s", arguments={"x-stream-offset": "first"})
        require_all(channel.take(count), count)
    with trial.measure("publish over AMQP 0-9-1", count):
        channel.fill(channel.queue("other", {"x-queue-type": "stream"}), count)


def stream_requests(trial: Trial, count: int) -> None:
    client, few = connect_stream(trial), max(1, count // 20)

    def subscribe(number: int) -> None:
        subscription = client.subscribe("s0", number, credit=1, id=0)
        require(subscription.chunk().records() == [(number, body(number))], "the offset is wrong")
        subscription.unsubscribe()

    def track(number: int) -> None:
        client.store_offset(f"reader{number % few}", "s0", number)
        eventually(partial(has_offset, number), "the offset is stored", TIMEOUT_S, every_s=0.001)

    def has_offset(number: int) -> bool:
        with suppress(stream.Refused):
            return bool(client.query_offset(f"reader{number % few}", "s0") == number)
        return False

    def join(number: int) -> None:
        group = {"single-active-consumer": "true", "name": f"group{number}"}
        client.subscribe("s0", credit=0, properties=group, id=0).activate(stream.FIRST).unsubscribe()

    trial.each("create", few, lambda number: client.create(f"s{number}"))
    publisher = client.publisher("s0")
    trial.each("publish and confirm", count, lambda number: publisher.store(body(number)))
    trial.each("subscribe at an offset", count, subscribe)
    trial.each("store and query an offset", count, track)
    trial.each("activate a single consumer", few, join)
    publisher.delete()
    trial.each("delete", few, lambda number: client.delete(f"s{number}"))
    names = [f"super-{number}" for number in range(few)]
    with trial.measure("create a super stream, per partition", few):
        client.create_super_stream("super", names, names)
    trial.repeat("route in a super stream", lambda: client.route(names[-1], "super") == names[-1:])


MQTT_QOS_0, STOMP_SEND = "MQTT QoS 0 to a persistent session", "STOMP without receipts"
NO_SYNC = [target for name in (MQTT_QOS_0, STOMP_SEND) for target in at_both_sizes(name, MEDIAN, SYNC_MS)]
SLOW = "messages, with 2 ms per sync"
ROWS = [
    Row("amqp10", 200, "messages", amqp_10),
    Row("stomp-frames", 200, "messages", stomp_frames),
    Row("websocket", 200, "messages", websocket),
    Row("stream-messages", 2000, "messages", stream_messages),
    Row("stream-requests", 100, "requests", stream_requests),
    Row("unconfirmed-slow-disk", 20, SLOW, slow_disk_latency, targets=NO_SYNC),
    Row(
        "unconfirmed-slow-disk-r3",
        20,
        f"{SLOW}, across three nodes",
        slow_disk_latency,
        WARREN,
        NO_SYNC,
        replace(OWN, nodes=3),
    ),
]
