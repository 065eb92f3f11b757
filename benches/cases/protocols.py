"""MQTT and STOMP. Their clients are written in Python, so compare the CPU per message, not the rate."""

import asyncio
import math
import resource
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

from ..brokers.broker import Layout
from ..case import AMQP, Case, Figures, Run
from ..clients import devices, mqtt, stomp
from ..clients.window import Load, drive
from ..meter import cpu_s, memory_bytes

IDLE_CLIENTS, IDLE_SETTLE_S, DEVICES = 5000, 3, 50_000


def messages(protocol: str, load: Callable[[Any], Load], run: Run) -> Figures:
    with run.start(Layout(protocols=(protocol,))) as broker:
        return drive(
            load(getattr(broker.nodes[0], f"{protocol}_port")), partial(cpu_s, *broker.nodes), run.seconds
        )


def mqtt_idle(run: Run) -> Figures:
    count = run.scaled(IDLE_CLIENTS)
    with run.start(Layout(protocols=("mqtt",))) as broker, ExitStack() as stack:
        node, began = broker.nodes[0], time.monotonic()
        before = memory_bytes(node)
        for number in range(count):
            stack.enter_context(mqtt.connect(node.mqtt_port, b"idle%d" % number))
        rate = count / (time.monotonic() - began)
        time.sleep(IDLE_SETTLE_S)
        return {
            "opened per second": rate,
            "memory per connection, bytes": (memory_bytes(node) - before) / count,
        }


def mqtt_failover(run: Run) -> Figures:
    count = max(100, run.scaled(DEVICES))
    # The surviving nodes must be able to hold all devices, besides their other files.
    nodes = 1 + max(2, math.ceil(count / (0.7 * resource.getrlimit(resource.RLIMIT_NOFILE)[1])))
    with run.start(Layout(nodes, protocols=("mqtt",))) as broker, ExitStack() as stack:
        fleet, began = devices.Fleet(broker.nodes, count), time.monotonic()
        fleet.start(stack)
        return asyncio.run(devices.fail_over(fleet, began))


def mqtt_messages(clients: int, window: int, size: int, is_persistent: bool) -> Callable[[Run], Figures]:
    return partial(messages, "mqtt", lambda port: mqtt.load(port, clients, window, size, is_persistent))


CASES = [
    Case(
        "stomp", "receipts and acks of 1 KiB on a quorum queue", partial(messages, "stomp", stomp.load), AMQP
    ),
    Case(
        "mqtt", "ten QoS 1 publishers of 1 KiB, persistent sessions", mqtt_messages(10, 100, 1024, True), AMQP
    ),
    Case(
        "mqtt-small", "100 publishers of 100 bytes, clean sessions", mqtt_messages(100, 20, 100, False), AMQP
    ),
    Case("mqtt-idle", "5,000 idle connections", mqtt_idle, AMQP, runs=1),
    Case("mqtt-failover", "50,000 devices with wills, and a killed node", mqtt_failover, runs=1),
]
