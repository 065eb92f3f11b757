"""A fleet of MQTT devices that reconnects after a node is killed.

Each device has a persistent session with one QoS 1 subscription, and a retained will. After every CONNACK it
publishes a retained "online". A monitor follows these status topics."""

import asyncio
import math
import multiprocessing
import random
import time
from contextlib import ExitStack
from typing import Any

from ..brokers.broker import InvalidRunError, require
from ..case import Figures
from .mqtt import text

# Maximum number of devices that are logging in at the same time.
CONCURRENCY = 1000
LOGIN_TIMEOUT_S = 60
# The cluster publishes a dead node's remaining wills after 15 to 30 s.
WILL_SWEEP_S = 35
# The benchmark fails if no device comes online for this long.
STALL_S = 180
DEVICES_PER_PROCESS = 10_000
OFFLINE = -1
LOST = (OSError, EOFError, TimeoutError)


class Connection:
    """An MQTT 3.1.1 connection without keep-alive. All of its packets are shorter than 128 bytes."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def open(cls, node: Any, number: int = 0) -> "Connection":
        # One source address has too few ports for a large fleet.
        source = (f"127.0.0.{1 + number % 200}", 0)
        return cls(*await asyncio.open_connection("127.0.0.1", node.mqtt_port, local_addr=source))

    def send(self, first: int, body: bytes) -> None:
        self.writer.write(bytes([first, len(body)]) + body)

    async def receive(self, kind: int) -> bytes:
        first, length = await self.reader.readexactly(2)
        if first & 0xF0 != kind:
            raise ConnectionError(f"packet {first:#x} instead of {kind:#x}")
        return await self.reader.readexactly(length)

    async def log_in(self, client_id: bytes, will: bytes = b"") -> bool:
        """Opens a persistent session, and returns Session Present."""
        flags = 0xEC if will else 0xC0
        self.send(0x10, text(b"MQTT") + bytes([4, flags, 0, 0]) + text(client_id) + will + text(b"guest") * 2)
        present, code = await self.receive(0x20)
        if code:
            raise ConnectionRefusedError(f"CONNACK {code}")
        return bool(present)

    async def subscribe(self, topic_filter: bytes, qos: int) -> None:
        self.send(0x82, b"\0\1" + text(topic_filter) + bytes([qos]))
        if (await self.receive(0x90))[2] != qos:
            raise ConnectionRefusedError("the subscription was refused")

    async def status(self) -> tuple[int, bytes]:
        """The device and payload of the next QoS 0 message."""
        body = await self.receive(0x30)
        end = 2 + body[1]
        return int(body[2:end].split(b"/")[1]), body[end:]


class Fleet:
    """The devices. Their state is in shared memory, because they run in several processes."""

    def __init__(self, nodes: list[Any], size: int) -> None:
        self.nodes, self.size = nodes, size
        self.dead_node = multiprocessing.RawValue("b", OFFLINE)
        self.node_of = multiprocessing.RawArray("b", [OFFLINE] * size)
        self.online_at = multiprocessing.RawArray("d", size)
        self.lost_sessions = multiprocessing.RawArray("i", size)
        self.failed_attempts = multiprocessing.RawArray("i", size)

    def start(self, stack: ExitStack) -> None:
        """Starts the processes, which end with the stack."""
        count = math.ceil(self.size / DEVICES_PER_PROCESS)
        for first in range(count):
            devices = self.run_devices(range(first, self.size, count), CONCURRENCY // count)
            process = multiprocessing.get_context("fork").Process(
                target=asyncio.run, args=[devices], daemon=True
            )
            process.start()
            stack.callback(process.kill)
            devices.close()

    async def run_devices(self, numbers: range, concurrency: int) -> None:
        logins = asyncio.Semaphore(concurrency)
        await asyncio.gather(*(self.run_device(number, logins) for number in numbers))

    async def run_device(self, number: int, logins: asyncio.Semaphore) -> None:
        topic, is_subscribed = text(b"status/%d" % number), False
        while True:
            connection = None
            try:
                async with logins, asyncio.timeout(LOGIN_TIMEOUT_S):
                    node = random.choice(
                        [node for node in range(len(self.nodes)) if node != self.dead_node.value]
                    )
                    connection = await Connection.open(self.nodes[node], number)
                    present = await connection.log_in(b"device%d" % number, topic + text(b"offline"))
                    self.lost_sessions[number] += is_subscribed and not present
                    if not (is_subscribed and present):
                        await connection.subscribe(b"commands/%d" % number, 1)
                        is_subscribed = True
                    connection.send(0x33, topic + b"\0\2online")
                    await connection.receive(0x40)
                self.online_at[number], self.node_of[number] = time.monotonic(), node
                await connection.reader.read()
            except LOST:
                self.failed_attempts[number] += self.node_of[number] == OFFLINE
            self.node_of[number] = OFFLINE
            if connection:
                connection.writer.close()
            await asyncio.sleep(random.uniform(0, 1))

    def count_online(self) -> int:
        nodes = self.node_of[:]
        return self.size - sum(nodes.count(node) for node in {OFFLINE, self.dead_node.value})

    async def wait_until_online(self) -> None:
        best, progress_at = -1, time.monotonic()
        while (count := self.count_online()) < self.size:
            if count > best:
                best, progress_at = count, time.monotonic()
            elif time.monotonic() > progress_at + STALL_S:
                raise InvalidRunError(f"only {count} of {self.size} devices are online")
            await asyncio.sleep(0.25)


async def follow(connection: Connection, status: dict[int, bytes], wills: list[int]) -> None:
    while True:
        device, payload = await connection.status()
        status[device] = payload
        if payload == b"offline":
            wills.append(device)


async def retained_status(node: Any, devices: int) -> dict[int, bytes]:
    """The status of each device, as a new subscriber gets it."""
    connection = await Connection.open(node)
    status: dict[int, bytes] = {}
    await connection.log_in(b"late-subscriber")
    await connection.subscribe(b"status/#", 0)
    try:
        while len(status) < devices:
            device, status[device] = await asyncio.wait_for(connection.status(), LOGIN_TIMEOUT_S)
    except TimeoutError:
        pass
    connection.writer.close()
    return status


async def fail_over(fleet: Fleet, began: float) -> Figures:
    await fleet.wait_until_online()
    connected_s = max(fleet.online_at) - began

    victim, survivor = fleet.nodes[:2]
    connection = await Connection.open(survivor)
    live: dict[int, bytes] = {}
    wills: list[int] = []
    await connection.log_in(b"monitor")
    await connection.subscribe(b"status/#", 0)
    monitor = asyncio.create_task(follow(connection, live, wills))
    async with asyncio.timeout(STALL_S):
        while len(live) < fleet.size:
            await asyncio.sleep(0.25)

    moved = [number for number, node in enumerate(fleet.node_of) if node == 0]
    failed_before, fleet.dead_node.value, killed_at = sum(fleet.failed_attempts), 0, time.monotonic()
    victim.kill()
    await fleet.wait_until_online()
    times = sorted(fleet.online_at[number] - killed_at for number in moved)

    await asyncio.sleep(WILL_SWEEP_S)
    if monitor.done():
        raise InvalidRunError(f"the monitor was disconnected: {monitor.exception()!r}")
    views = [live, await retained_status(survivor, fleet.size)]
    wrong = [sum(view.get(number) != b"online" for number in range(fleet.size)) for view in views]
    require(not any(wrong), f"wrongly offline: {wrong[0]} at the monitor, {wrong[1]} in retained messages")
    require(not any(fleet.lost_sessions), f"{sum(fleet.lost_sessions)} sessions were lost")
    require(fleet.count_online() == fleet.size, "devices went offline again")
    return {
        "nodes": len(fleet.nodes),
        "all devices connected, s": connected_s,
        "devices of the killed node": len(moved),
        "half of them back, s": times[len(times) // 2],
        "all of them back, s": times[-1],
        "wills": len(wills),
        "failed reconnects": sum(fleet.failed_attempts) - failed_before,
    }
