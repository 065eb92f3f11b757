"""Puts a broker into a known state, with a client of every protocol, for the HTTP API and the metrics."""

import base64
import contextlib
import json
import socket
import time
from collections.abc import Iterator
from http.client import HTTPConnection
from typing import Any

import pika  # type: ignore[import-untyped,import-not-found,unused-ignore]
from kit import amqp10, amqp10_codec, mqtt, stomp, stream
from kit.wait import eventually

from .brokers import Broker

VHOST = "depot"
FULL_ACCESS = {"configure": ".*", "write": ".*", "read": ".*"}
POLICY = {"pattern": "^classic$", "apply-to": "queues", "definition": {"max-length": 500}}
# A user's password is its name. `owner` has the AMQP 0-9-1 connection, and only `owner` and `planner` have
# permissions in the virtual host.
USERS = {"owner": "management", "stranger": "management", "planner": "policymaker", "watcher": "monitoring"}
DEAD_LETTERS = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "graveyard"}
QUEUES: dict[str, dict[str, Any]] = {
    "graveyard": {},
    "classic": {"x-queue-type": "classic", "x-single-active-consumer": True, **DEAD_LETTERS},
    "quorum": {"x-queue-type": "quorum", **DEAD_LETTERS},
    "stream": {"x-queue-type": "stream"},
    "capped": {"x-queue-type": "classic", "x-max-length": 3},
    "expiring": {"x-queue-type": "classic", "x-message-ttl": 0},
    "strict": {
        "x-queue-type": "quorum",
        "x-delivery-limit": 0,
        "x-overflow": "reject-publish",
        "x-dead-letter-strategy": "at-least-once",
        **DEAD_LETTERS,
    },
    "patient": {
        "x-queue-type": "quorum",
        "x-delivery-limit": -1,
        "x-delayed-retry-type": "all",
        "x-delayed-retry-min": 100,
        "x-delayed-retry-max": 900,
    },
}
TIMESTAMP = 1_600_000_000


def fetch(port: int, method: str, path: str, body: Any = None, user: str = "guest") -> tuple[int, Any]:
    """Returns the status, and the body as JSON or text. The user `anonymous` sends no credentials."""
    is_form = isinstance(body, str)
    headers = {"Content-Type": "application/x-www-form-urlencoded" if is_form else "application/json"}
    if user != "anonymous":
        headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{user}".encode()).decode()
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        connection.request(method, path, body if is_form or body is None else json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode()
    is_json = text and "json" in response.getheader("Content-Type", "")
    return response.status, json.loads(text) if is_json else text


def api(broker: Broker, method: str, path: str, body: Any = None) -> Any:
    status, document = fetch(broker.http_port, method, "/api" + path, body)
    assert status < 300, (method, path, status, document)
    return document


@contextlib.contextmanager
def running(broker: Broker) -> Iterator[dict[str, str]]:
    """Yields the name of each protocol's connection."""
    with contextlib.ExitStack() as cleanup:
        for path, body in definitions():
            api(broker, "PUT", path, body)
            cleanup.callback(fetch, broker.http_port, "DELETE", "/api" + path)
        sockets = {"amqp091": use_amqp091(broker), **use_other_protocols(broker)}
        for one in sockets.values():
            cleanup.enter_context(one)
        yield {
            protocol: "{}:{} -> {}:{}".format(*one.getsockname(), *one.getpeername())
            for protocol, one in sockets.items()
        }


def await_statistics(broker: Broker) -> None:
    """Waits until the statistics include everything that the clients have done, and show them as idle."""
    if broker.name == "rabbitmq":
        # Quorum queues report every five seconds, and the API aggregates the reports after that.
        time.sleep(15)
        return

    def is_settled() -> bool:
        queues = {queue["name"]: queue for queue in api(broker, "GET", f"/queues/{VHOST}")}
        used = [one for one in [*queues.values(), *api(broker, "GET", "/channels")] if "message_stats" in one]
        has_heads = all(
            queues[name].get("head_message_timestamp") == TIMESTAMP + 3 for name in ("classic", "quorum")
        )
        history = api(broker, "GET", f"/queues/{VHOST}/classic?lengths_age=60&lengths_incr=5")
        return (
            has_heads
            and all("idle_since" in one for one in used)
            and bool(history["messages_details"]["samples"])
        )

    eventually(is_settled, "the statistics have settled", 120, every_s=0.3)


def definitions() -> Iterator[tuple[str, Any]]:
    yield f"/vhosts/{VHOST}", {"description": "Parcels", "tags": "east"}
    for user, tag in USERS.items():
        yield f"/users/{user}", {"password": user, "tags": tag}
    for user in ("owner", "planner"):
        yield f"/permissions/{VHOST}/{user}", FULL_ACCESS
    yield f"/exchanges/{VHOST}/parcels", {"type": "topic", "durable": True}
    yield f"/topic-permissions/{VHOST}/owner", {"exchange": "parcels", "write": ".*", "read": ".*"}
    yield f"/policies/{VHOST}/limit", POLICY
    yield f"/operator-policies/{VHOST}/limit", POLICY
    yield f"/vhost-limits/{VHOST}/max-queues", {"value": 99}
    yield "/user-limits/owner/max-channels", {"value": 99}
    yield "/global-parameters/colour", {"value": "green"}


def use_amqp091(broker: Broker) -> socket.socket:
    parameters = pika.ConnectionParameters(
        *broker.address, VHOST, pika.PlainCredentials("owner", "owner"), heartbeat=0
    )
    connection = pika.BlockingConnection(parameters)
    channel = connection.channel()
    channel.confirm_delivery()
    channel.queue_declare("private", exclusive=True, arguments={"x-queue-type": "classic"})
    for queue, arguments in QUEUES.items():
        channel.queue_declare(queue, durable=True, arguments=arguments)
        if arguments:
            channel.queue_bind(queue, "parcels", "all")
    for number in range(8):
        properties = pika.BasicProperties(delivery_mode=2, timestamp=TIMESTAMP + number)
        channel.basic_publish("parcels", "all", b"parcel", properties)
    channel.basic_publish("amq.direct", "dropped", b"")
    with contextlib.suppress(pika.exceptions.UnroutableError):
        channel.basic_publish("parcels", "returned", b"", mandatory=True)
    channel.basic_get("private")
    channel.basic_reject(channel.basic_get("strict")[0].delivery_tag)
    eventually(lambda: channel.queue_declare("graveyard", passive=True).method.message_count, "a dead letter")
    channel.basic_qos(prefetch_count=3)
    for queue in ("classic", "quorum"):
        channel.basic_get(queue, auto_ack=True)
        channel.basic_ack(channel.basic_get(queue)[0].delivery_tag)
        for requeue in (False, True):
            channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue)
        channel.basic_consume(queue, lambda *_: None, consumer_tag=queue)
    transaction = connection.channel()
    transaction.tx_select()
    transaction.basic_ack(transaction.basic_get("capped")[0].delivery_tag)
    transaction.tx_commit()
    transaction.basic_ack(transaction.basic_get("patient")[0].delivery_tag)
    transaction.basic_publish("parcels", "all", b"uncommitted")
    transaction.basic_qos(prefetch_count=1)
    client: socket.socket = connection._impl._transport._sock
    return client


def use_other_protocols(broker: Broker) -> dict[str, socket.socket]:
    modern = amqp10.Connection(broker.address).login(vhost=VHOST, container_id="compared")
    session = modern.session()
    session.sender("/exchanges/parcels/all", name="in")
    session.receiver("/queues/expiring", credit=7, name="out")
    device = mqtt.Client(("127.0.0.1", broker.mqtt_port), client_id="scanner")
    device.open(user=f"{VHOST}:guest", keep_alive=0).subscribe("scans", qos=1)
    text = socket.create_connection(("127.0.0.1", broker.stomp_port), 60)
    stomp.Client(text).login(host=VHOST).subscribe("1", "/amq/queue/expiring")
    reader = stream.Connection(("127.0.0.1", broker.stream_port)).login(VHOST)
    reader.publisher("stream", "writer").store(amqp10_codec.message(b"parcel"))
    reader.subscribe("stream").take(9)
    return {"amqp10": modern.socket, "mqtt": device.socket, "stomp": text, "stream": reader.socket}
