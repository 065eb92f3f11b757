"""MQTT 5.0."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from kit import mqtt

from ...brokers.broker import require
from ...case import CPU, SYNCS, WARREN
from ...clients.channel import TIMEOUT_S, body, require_all
from .row import Row, Trial, at_both_sizes, relative

WINDOW, BROADCASTS, SESSION_EXPIRY_S = 100, 20, 3600


def connect(
    trial: Trial,
    name: str,
    is_persistent: bool = False,
    node: Any = None,
    transport: Any = None,
    **options: object,
) -> Any:
    client = mqtt.Client(("127.0.0.1", (node or trial.node).mqtt_port), 5, name, TIMEOUT_S, transport)
    trial.stack.callback(client.abort)
    expiry = SESSION_EXPIRY_S if is_persistent else 0
    return client.open(
        clean=not is_persistent, keep_alive=0, user=f"{trial.vhost}:guest", session_expiry=expiry, **options
    )


def publish_pipelined(client: Any, topic: str, qos: int, count: int) -> None:
    """Keeps a window of messages in flight, and responds to each packet as it arrives."""
    sent = done = 0
    while done < count:
        while sent < min(count, done + WINDOW):
            client.publish(topic, body(sent), qos, number=sent % 65535 + 1)
            sent += 1
        packet = client.recv()
        require(packet.reason == 0, f"a publish failed: {packet}")
        if packet.kind == mqtt.PUBREC:
            client.ack(mqtt.PUBREL, packet.id)
        else:
            done += 1


def receive_pipelined(client: Any, count: int) -> list[bytes]:
    bodies, done = [], 0
    while done < count:
        packet = client.recv()
        if packet.kind == mqtt.PUBREL:
            client.ack(mqtt.PUBCOMP, packet.id)
        else:
            bodies.append(packet.payload)
            if packet.qos:
                client.ack(mqtt.PUBREC if packet.qos == 2 else mqtt.PUBACK, packet.id)
        done += packet.kind == mqtt.PUBREL or packet.qos < 2
    return bodies


def send_one(publisher: Any, subscriber: Any, topic: str, qos: int, number: int) -> None:
    if qos:
        publisher.store(topic, body(number), qos)
    else:
        publisher.publish(topic, body(number))
    delivery = subscriber.message()
    require((delivery.payload, delivery.qos) == (body(number), qos), f"unexpected delivery: {delivery}")


def qualities(trial: Trial, count: int) -> None:
    """From a persistent session to another."""
    # RabbitMQ has no QoS 2.
    for qos in (0, 1, 2) if trial.is_warren else (0, 1):
        topic, many = f"qos/{qos}", 5 * count
        publisher, subscriber = (connect(trial, f"{role}{qos}", True) for role in "ps")
        subscriber.subscribe(topic, qos=qos)
        trial.each(f"QoS {qos}, one at a time", count, partial(send_one, publisher, subscriber, topic, qos))
        if qos:
            with trial.measure(f"QoS {qos}, pipelined", many):
                with ThreadPoolExecutor(1) as pool:
                    received = pool.submit(receive_pipelined, subscriber, many)
                    publish_pipelined(publisher, topic, qos, many)
                    require_all(received.result(), many)
            subscriber.disconnect()
            trial.each(f"QoS {qos}, only the publish", count, lambda n: publisher.store(topic, body(n), qos))
            require_all(receive_pipelined(connect(trial, f"s{qos}", True), count), count)


def broadcast(trial: Trial, count: int) -> None:
    publisher, subscribers = connect(trial, "p"), [connect(trial, f"s{number}") for number in range(count)]
    for subscriber in subscribers:
        subscriber.subscribe("news")

    def send(burst: int) -> None:
        for _ in range(BROADCASTS // burst):
            for number in range(burst):
                publisher.publish("news", body(number))
            for subscriber in subscribers:
                require_all(receive_pipelined(subscriber, burst), burst)

    send(BROADCASTS)
    for operation, burst in ("one at a time, per delivery", 1), ("a burst, per delivery", BROADCASTS):
        with trial.measure(operation, BROADCASTS * count):
            send(burst)


def retained(trial: Trial, count: int) -> None:
    client = connect(trial, "c")

    def subscribe(number: int) -> None:
        client.subscribe(f"state/{number}")
        require(client.message().payload == body(number), "the retained message is wrong")

    trial.each("retain", count, lambda number: client.store(f"state/{number}", body(number), retain=1))
    trial.each("subscribe to one topic", min(count, 100), subscribe)
    client.disconnect()
    client = connect(trial, "c")
    # RabbitMQ finds retained messages only by their exact topics.
    if trial.is_warren:
        with trial.measure("subscribe with a wildcard, per topic", count):
            client.subscribe("state/+")
            require(len(set(receive_pipelined(client, count))) == count, "retained messages are missing")
        client.unsubscribe("state/+")
    trial.each("clear", count, lambda number: client.store(f"state/{number}", retain=1))
    client.subscribe("state/0")
    client.expect_no_message("state/0")


def sessions(trial: Trial, count: int) -> None:
    publisher = connect(trial, "p")
    clients: list[Any] = []

    def resume(number: int) -> None:
        clients[number] = connect(trial, f"c{number}", True, will=("wills", body(number), 1))
        require(clients[number].message().payload == body(number), "the session has lost its message")

    trial.each("connect", count, lambda number: clients.append(connect(trial, f"c{number}", True)))
    trial.each("subscribe", count, lambda number: clients[number].subscribe(f"to/{number}/#", qos=1))
    trial.each("disconnect", count, lambda number: clients[number].disconnect())
    trial.each(
        "publish to an offline session", count, lambda number: publisher.store(f"to/{number}", body(number))
    )
    trial.each("resume with a will", count, resume)
    publisher.subscribe("wills", qos=1)
    with trial.measure("publish a will", count):
        for client in clients:
            client.abort()
        require(len(set(receive_pipelined(publisher, count))) == count, "wills are missing")
    trial.each("clean start", count, lambda number: connect(trial, f"c{number}"))


def shared(trial: Trial, count: int) -> None:
    publisher, member = connect(trial, "p"), connect(trial, "m", True)
    member.subscribe("$share/workers/jobs", qos=1)
    with trial.measure("QoS 1, pipelined", count):
        publish_pipelined(publisher, "jobs", 1, count)
        require_all(receive_pipelined(member, count), count)


QOS_2_TARGETS = [
    # The limit allows for a few syncs in the background.
    *at_both_sizes("QoS 2, one at a time", SYNCS, 2.05),
    *relative("QoS 2, pipelined", SYNCS, 3, "QoS 1, pipelined"),
]
HALF_THE_CPU = at_both_sizes("one at a time, per delivery", CPU, 0.5, "rabbitmq")
ROWS = [
    Row("mqtt-qos", 200, "messages", qualities, targets=QOS_2_TARGETS),
    Row("mqtt-retained", 200, "topics", retained),
    Row("mqtt-sessions", 50, "persistent sessions", sessions),
    Row("mqtt-shared", 1000, "messages to a shared subscription", shared, WARREN),
    Row("mqtt-broadcast", 200, "QoS 0 subscribers", broadcast, targets=HALF_THE_CPU),
]
