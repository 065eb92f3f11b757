"""The operations of AMQP 0-9-1."""

import os
import ssl
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from typing import Any

from kit import amqp
from kit.wait import eventually

from ...brokers.broker import QUORUM, require
from ...case import CPU, MIB, SYNCS
from ...clients.channel import TIMEOUT_S, Channel, Table, body, numbers, require_all
from .row import FULL_ACCESS, OWN, Row, Trial, at_both_sizes

MESSAGES = 2000
DEAD_LETTERS = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}


def generate(trial: Trial, operation: str, count: int, arguments: str) -> None:
    with trial.measure(operation, count):
        report = trial.broker.bench(f"run --uris {trial.uri()} --messages {count} {arguments}")
    require(report["counts"]["delivered"] == count, "messages were not delivered")


def pipelined(trial: Trial, count: int) -> None:
    generate(trial, "classic queue", count, "--durable --persistent")
    generate(trial, "quorum queue", count, "--durable --persistent --queue-type quorum")
    generate(trial, "transient queue", count, "")
    generate(trial, "no confirms, automatic acks", count, "--durable --no-confirms --ack auto --prefetch 0")


def one_at_a_time(trial: Trial, count: int) -> None:
    channel = trial.channel()

    def get(number: int) -> None:
        delivery = channel.client.get(1, "q")
        require(delivery.body == body(number), "a message was lost or reordered")
        channel.send("basic.ack", delivery_tag=delivery.delivery_tag)

    def unroutable(number: int) -> None:
        channel.client.send_bytes(channel.message("nowhere", number, mandatory=True))
        channel.client.expect("basic.return")
        channel.client.expect("basic.ack")

    channel.queue("q")
    trial.each("publish and confirm", count, lambda number: channel.publish([channel.message("q", number)]))
    trial.repeat("passive declaration", lambda: channel.client.ready(1, "q") == count)
    trial.each("get and ack", count, get)
    trial.repeat("get from an empty queue", lambda: channel.client.get(1, "q") is None)
    channel.fill("q", count)
    with trial.measure("consume with a prefetch of 1", count):
        require_all(channel.drain("q", count, prefetch=1), count)
    trial.each("return", count, unroutable)


def redeliveries(trial: Trial, count: int) -> None:
    channel, collector = trial.channel(), trial.channel()
    channel.fill(channel.queue("q"), 1)
    channel.consume("q", prefetch=1)
    delivery = channel.receive()

    def requeue(method: str, _: int) -> None:
        nonlocal delivery
        if method == "basic.recover":
            channel.send(method, requeue=True)
            # The response and the redelivery may come in either order.
            [delivery] = [one for one in (channel.client.recv(), channel.client.recv()) if one.content]
        else:
            channel.send(method, delivery_tag=delivery.delivery_tag, requeue=True)
            delivery = channel.receive()
        require(delivery.redelivered, "the message was not redelivered")

    def dead_letter(number: int) -> None:
        channel.take(1, "basic.reject")
        require(collector.take(1) == [body(number)], "a dead letter was lost or reordered")

    trial.each("nack and redeliver", count, partial(requeue, "basic.nack"))
    trial.each("recover", count, partial(requeue, "basic.recover"))
    collector.consume(collector.queue("dead"))
    channel.fill(channel.queue("failing", DEAD_LETTERS), count)
    channel.consume("failing", prefetch=1)
    trial.each("reject to a dead letter queue", count, dead_letter)


def transactions(trial: Trial, count: int) -> None:
    channel, other = trial.channel(has_confirms=False), trial.channel()

    def publish(end: str, queue: str, number: int) -> None:
        channel.client.send_bytes(channel.message(queue, number))
        channel.call(end)

    def forward(number: int) -> None:
        channel.send("basic.ack", delivery_tag=tags[number])
        publish("tx.commit", "out", number)

    queues = [channel.queue(name) for name in ("in", "out")]
    channel.call("tx.select")
    trial.each("publish and commit", count, partial(publish, "tx.commit", "in"))
    tags = [channel.client.get(1, "in").delivery_tag for _ in range(count)]
    trial.each("ack, publish and commit", count, forward)
    trial.each("publish and roll back", count, partial(publish, "tx.rollback", "in"))
    other.expect(count, *queues)
    require_all(other.drain("out", count), count)
    with trial.measure("publish in one large transaction", 10 * count):
        channel.client.send_bytes(b"".join(channel.message("in", number) for number in range(10 * count)))
        channel.call("tx.commit")
    other.expect(10 * count, "in")


def direct_reply_to(trial: Trial, count: int) -> None:
    client, server = trial.channel(has_confirms=False), trial.channel(has_confirms=False)

    def call(number: int) -> None:
        client.client.send_bytes(client.message("requests", number, reply_to="amq.rabbitmq.reply-to"))
        request = server.receive()
        server.client.publish(1, "", request.content.properties["reply_to"], request.body)
        require(client.receive().body == body(number), "the reply is wrong")

    server.consume(server.queue("requests"), no_ack=True)
    client.consume("amq.rabbitmq.reply-to", no_ack=True)
    trial.each("request and reply", count, call)


def consumers(trial: Trial, count: int) -> None:
    def compete(operation: str, arguments: Table, priority: Callable[[int], int] = lambda _: 0) -> None:
        queue, channel = publisher.queue(operation, arguments), trial.channel()
        for number in range(count):
            channel.consume(queue, prefetch=10, arguments={"x-priority": priority(number)})
        if operation == "global prefetch":
            channel.call("basic.qos", prefetch_count=100, **{"global": True})
        with trial.measure(operation, MESSAGES):
            publisher.fill(queue, MESSAGES)
            require(sorted(numbers(channel.take(MESSAGES))) == list(range(MESSAGES)), "messages were lost")

    publisher = trial.channel()
    compete("competing consumers", {})
    compete("consumer priorities", {}, lambda number: number)
    compete("single active consumer", {"x-single-active-consumer": True})
    compete("consumer timeout", QUORUM | {"x-consumer-timeout": 600_000})
    # RabbitMQ 4.3 refuses it by default.
    if trial.is_warren:
        compete("global prefetch", {})
    queue = publisher.queue("q")
    trial.each("consume", count, lambda number: publisher.client.consume(1, queue, f"c{number}"))
    require(publisher.client.declare(1, queue, passive=True).consumer_count == count, "consumers are missing")
    trial.each("cancel", count, lambda number: publisher.call("basic.cancel", consumer_tag=f"c{number}"))


@cache
def tls_context(authority: Path) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=authority)


def connect_tls(trial: Trial) -> Any:
    client = amqp.Client("127.0.0.1", trial.node.amqps_port, timeout_s=TIMEOUT_S)
    context = tls_context(trial.broker.tools.authority.path)
    client.socket = context.wrap_socket(client.socket, server_hostname="localhost")
    trial.stack.callback(client.abort)
    return client.login(vhost=trial.vhost)


def connections(trial: Trial, count: int) -> None:
    clients = []
    trial.each("open a connection", count, lambda _: clients.append(trial.connect()))
    trial.each("open a channel", count, lambda number: clients[0].channel(number + 1))
    trial.each("close a channel", count, lambda number: clients[0].call(number + 1, "channel.close"))
    trial.each(
        "update the secret",
        count,
        lambda n: clients[n].call(0, "connection.update-secret", new_secret="guest"),
    )
    trial.each("close a connection", count, lambda number: clients[number].close())
    trial.each("open a connection with TLS", count, lambda _: connect_tls(trial))


def secured(trial: Trial, count: int) -> None:
    def send(operation: str, channel: Channel) -> None:
        with trial.measure(operation, count):
            channel.publish(
                [channel.message(f"a.{number % 100}", number, "amq.topic") for number in range(count)]
            )
            require_all(channel.drain("q", count), count)

    admin = trial.channel()
    admin.bind(admin.queue("q"), "amq.topic", "a.*")
    send("plain", admin)
    send("TLS", Channel(connect_tls(trial)))
    trial.api("PUT", "/topic-permissions/VHOST/guest", {"exchange": "amq.topic", "write": "^a", "read": "^a"})
    trial.api("PUT", "/permissions/VHOST/guest", dict.fromkeys(FULL_ACCESS, r"^(q|amq\..*)$"))
    send("permission patterns", trial.channel())
    if trial.is_warren:
        for limit in ("max-bytes", "max-publish-rate"):
            trial.api("PUT", f"/vhost-limits/VHOST/{limit}", {"value": 10**9})
        send("virtual host limits", trial.channel())


def topology(trial: Trial, count: int) -> None:
    channel, owner = trial.channel(), trial.channel()

    def each(operation: str, method: str, arguments: Callable[[str], Table], on: Channel = channel) -> None:
        trial.each(operation, count, lambda number: on.call(method, **arguments(str(number))))

    def binding(name: str) -> Table:
        return {"queue": f"c{name}", "exchange": f"e{name}", "routing_key": name}

    each("declare a classic queue", "queue.declare", lambda n: {"queue": f"c{n}", "durable": True})
    each("declare it again", "queue.declare", lambda n: {"queue": f"c{n}", "durable": True})
    each(
        "declare a quorum queue",
        "queue.declare",
        lambda n: {"queue": f"q{n}", "durable": True, "arguments": QUORUM},
    )
    each("declare a transient queue", "queue.declare", lambda n: {"queue": f"t{n}", "auto_delete": True})
    each("declare an exclusive queue", "queue.declare", lambda _: {"exclusive": True}, owner)
    each(
        "declare an exchange",
        "exchange.declare",
        lambda n: {"exchange": f"e{n}", "type": "topic", "durable": True},
    )
    each("bind", "queue.bind", binding)
    require(len(trial.get("/bindings/VHOST")) == 5 * count, "queues or bindings are missing")
    each("unbind", "queue.unbind", binding)
    each("delete an exchange", "exchange.delete", lambda n: {"exchange": f"e{n}"})
    each("delete a classic queue", "queue.delete", lambda n: {"queue": f"c{n}"})
    each("delete a quorum queue", "queue.delete", lambda n: {"queue": f"q{n}"})
    each("delete a transient queue", "queue.delete", lambda n: {"queue": f"t{n}"})
    with trial.measure("close, per exclusive queue", count):
        owner.client.close()
        eventually(lambda: not trial.get("/bindings/VHOST"), "no queue remains", TIMEOUT_S, every_s=0.3)


def large_bodies(trial: Trial, count: int) -> None:
    channel, content = trial.channel(), os.urandom(10 * MIB)
    message = channel.client.publish_bytes(1, "", channel.queue("q"), content, delivery_mode=2)
    trial.each("publish", count, lambda _: channel.publish([message]))
    channel.consume("q", prefetch=1)
    trial.each("consume", count, lambda _: require(channel.take(1) == [content], "the body has changed"))


# The limit allows for a few syncs in the background.
ONE_SYNC = [
    target
    for operation in ("publish and commit", "ack, publish and commit")
    for target in at_both_sizes(operation, SYNCS, 1.05)
]
ROWS = [
    Row("amqp-pipelined", 5000, "messages of 1 KiB", pipelined),
    Row("amqp-one-at-a-time", 200, "messages", one_at_a_time),
    Row("amqp-redeliveries", 200, "redeliveries", redeliveries),
    Row("amqp-transactions", 200, "transactions", transactions, targets=ONE_SYNC),
    Row("amqp-direct-reply-to", 200, "requests", direct_reply_to),
    Row("amqp-consumers", 50, "consumers of one queue", consumers),
    Row("amqp-connections", 100, "connections or channels", connections),
    Row("amqp-secured", 2000, "messages", secured),
    Row("amqp-topology", 50, "objects of each kind", topology),
    Row(
        "amqp-10MiB",
        5,
        "bodies of 10 MiB",
        large_bodies,
        targets=at_both_sizes("publish", CPU, 0.5, "rabbitmq"),
        layout=OWN,
    ),
]
