"""The objects and clients that the script's commands inspect."""

import contextlib
from collections.abc import Iterator

import pika
from kit import mqtt, stomp, stream
from kit.http import http
from kit.stream_codec import FIRST
from kit.wait import eventually

from ..brokers import Broker

VHOSTS = ("shop", "links")
SHOVEL = {"src-uri": "amqp:///links", "src-queue": "from", "dest-uri": "amqp:///links", "dest-queue": "to"}
OBJECTS = {
    "/policies/shop/limit": {"pattern": "^classic$", "definition": {"max-length": 9}, "apply-to": "queues"},
    "/exchanges/shop/hash": {"type": "x-consistent-hash", "durable": True},
    "/parameters/shovel/links/mover": {"value": SHOVEL},
    "/parameters/federation-upstream/links/west": {
        "value": {"uri": "amqp:///links", "exchange": "amq.topic"}
    },
    "/policies/links/federate": {"pattern": "^amq.fanout$", "definition": {"federation-upstream": "west"}},
}


@contextlib.contextmanager
def scene(broker: Broker) -> Iterator[None]:
    define(broker)
    with contextlib.ExitStack() as cleanup:
        connection = pika.BlockingConnection(pika.ConnectionParameters(*broker.address, "shop", heartbeat=0))
        channel = connection.channel()
        channel.confirm_delivery()
        for name, kind in (("classic",) * 2, ("quorum",) * 2, ("log", "stream"), ("watched", "classic")):
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
        for weight, name in enumerate(("classic", "quorum"), 1):
            channel.queue_bind(name, "hash", str(weight))
            channel.basic_publish("", name, b"order")
        channel.basic_consume("watched", print, consumer_tag="worker")

        sensor = cleanup.enter_context(mqtt.Client(("127.0.0.1", broker.mqtt_port), client_id="sensor"))
        sensor.open(keep_alive=0)
        sensor.subscribe("readings", qos=1)
        browser = stomp.Client.tcp(broker.stomp_port)
        cleanup.callback(browser.abort)
        browser.login()
        reader = cleanup.enter_context(stream.Connection(("127.0.0.1", broker.stream_port)))
        reader.login("shop")
        reader.publisher("log", "writer")
        reader.subscribe("log", properties={"single-active-consumer": "true", "name": "readers"}).activate(
            FIRST
        )
        reader.store_offset("readers", "log", 0)
        yield
    for vhost in VHOSTS:
        http(broker, "DELETE", f"/vhosts/{vhost}")


def define(broker: Broker) -> None:
    assert broker.directory
    (broker.directory / "empty.json").write_text("{}")
    everything = dict.fromkeys(("configure", "write", "read"), ".*")
    requests: list[tuple[str, object]] = []
    for vhost in VHOSTS:
        requests += [(f"/vhosts/{vhost}", {}), (f"/permissions/{vhost}/guest", everything)]
    for path, body in [*requests, *OBJECTS.items()]:
        status, response = http(broker, "PUT", path, body)
        assert status in (201, 204), (path, response)
    for path, field in (("/shovels", "state"), ("/federation-links", "status")):
        eventually(
            lambda: [link.get(field) for link in http(broker, "GET", path)[1]] == ["running"],
            f"{path} runs",
            60,
        )
