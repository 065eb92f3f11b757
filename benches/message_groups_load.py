"""The clusters and clients of benches/message_groups.py, and the checks of what the clients received."""

import bisect
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit import amqp  # type: ignore[import-not-found]
from kit.cluster import Cluster, Node  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]

# The queue of `Broker.run`.
QUEUE = "bench-0"
TIMEOUT_S = 120


class InvalidRunError(Exception):
    """The broker lost, duplicated or reordered messages, so the run's figures mean nothing."""


def require(condition: bool, problem: str) -> None:
    if not condition:
        raise InvalidRunError(problem)


class Cost(NamedTuple):
    per_second: float
    cpu_us: float


class Broker:
    """Three nodes with one shard, so that all queues have the same leader."""

    def __init__(self, cluster: Cluster, generator: Path) -> None:
        self.cluster, self.generator = cluster, generator

    def leader(self) -> Node:
        def find() -> Node:
            [shard] = self.cluster.shards()
            return next((node for node in self.cluster.running() if node.name == shard["leader"]), None)

        return eventually(find, "the shard has a leader", TIMEOUT_S)

    def followers(self) -> list[Node]:
        leader = self.leader()
        return [node for node in self.cluster.running() if node is not leader]

    def kill_leader(self) -> float:
        """Kills the leader, and returns the time just before that."""
        leader = self.leader()
        killed_at = time.monotonic()
        leader.kill()
        return killed_at

    def cpu_s(self) -> float:
        # Linux's per-process clock is more precise than /proc/PID/stat.
        return sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in self.cluster.running())

    def queue(self) -> dict[str, Any]:
        return dict(self.cluster.queue(QUEUE))

    def wait_for(self, field: str, value: int) -> None:
        """Waits until a field of the queue has this value."""

        def check() -> bool:
            found = self.queue().get(field)
            assert found == value, f"{field} is {found}"
            return True

        eventually(check, f"{field} is {value}", TIMEOUT_S, every_s=0.1)

    def run(self, messages: int, options: str) -> Cost:
        """Runs `warren bench run` on the leader, checks its counts, and returns the cost per message."""
        uri = f"amqp://guest:guest@127.0.0.1:{self.leader().amqp_port}"
        common = f"bench run --quiet --output json --queue-type quorum --persistent --uris {uri}"
        common += " --queue-prefix bench --force"
        command = [str(self.generator), *f"{common} --messages {messages} {options}".split()]
        cpu_before = self.cpu_s()
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        cpu_us = (self.cpu_s() - cpu_before) * 1e6 / messages
        require(done.returncode == 0, f"warren bench failed: {done.stderr.strip()}")
        report = json.loads(done.stdout)
        last_step = "confirmed" if "--publish-only" in options else "delivered"
        expected = {"confirmed": messages, last_step: messages, "duplicates": 0, "out_of_order": 0}
        require(expected.items() <= report["counts"].items(), f"unexpected counts: {report['counts']}")
        return Cost(report["rates"][last_step], cpu_us)


@contextmanager
def broker(binary: Path, generator: Path | None = None) -> Iterator[Broker]:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(binary, directory, secured=False)
        for node in cluster.nodes:
            node.options += ["--shards", "1"]
        try:
            yield Broker(cluster.start(), generator or binary)
        finally:
            cluster.destroy()


def memory_mib(node: Node, field: str) -> int:
    """A node's current (VmRSS) or peak (VmHWM) resident memory."""
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) >> 10


def publisher(node: Node) -> amqp.Client:
    """A client with confirms on channel 1."""
    client = amqp.Client(*node.address, timeout_s=TIMEOUT_S).login()
    client.confirm_channel(1)
    return client


class Delivery(NamedTuple):
    at: float
    key: str
    # The message's number in the run of `warren bench` that published it.
    number: int
    redelivered: bool


class Workers:
    """Consumers that are spread over some nodes. Each has a thread, and moves to the next node if its own
    fails. They record every delivery, but process and ack it only while `may_ack` is set."""

    def __init__(self, nodes: list[Node], count: int, prefetch: int, work_s: float) -> None:
        self.nodes, self.prefetch, self.work_s = nodes, prefetch, work_s
        self.deliveries: list[Delivery] = []
        self.may_ack, self.stopping = threading.Event(), threading.Event()
        self.threads = [threading.Thread(target=self.run, args=[n], daemon=True) for n in range(count)]

    def __enter__(self) -> "Workers":
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.may_ack.set()
        for thread in self.threads:
            thread.join()

    def wait_for(self, count: int) -> None:
        """Waits until there have been this many deliveries."""
        eventually(lambda: len(self.deliveries) >= count, f"{count} messages are delivered", TIMEOUT_S)

    def run(self, turn: int) -> None:
        while not self.stopping.is_set():
            try:
                self.consume(self.nodes[turn % len(self.nodes)])
            except (OSError, amqp.ClosedByPeer):
                turn += 1
                time.sleep(0.01)

    def consume(self, node: Node) -> None:
        client = amqp.Client(*node.address, timeout_s=TIMEOUT_S).login()
        with client.socket:
            client.channel(1)
            client.call(1, "basic.qos", prefetch_count=self.prefetch)
            client.consume(1, QUEUE)
            while not self.stopping.is_set():
                try:
                    got = client.expect("basic.deliver", timeout_s=0.2)
                except TimeoutError:
                    continue
                at, key = time.monotonic(), got.content.properties["headers"]["key"]
                self.deliveries.append(Delivery(at, key, int.from_bytes(got.body[3:8]), got.redelivered))
                self.may_ack.wait()
                time.sleep(self.work_s)
                client.send(1, "basic.ack", delivery_tag=got.delivery_tag)


def check_order(deliveries: Iterable[Delivery], keys: int) -> None:
    """Checks that each key's messages arrived in order and without gaps, given that `warren bench` used the
    keys in turn. Only a key's latest message may be repeated, and only with the redelivered flag."""
    latest: dict[str, int] = {}
    for _, key, number, redelivered in deliveries:
        previous = latest.get(key, int(key) - keys)
        is_in_order = number == previous + keys or (redelivered and number == previous)
        require(is_in_order, f"key {key}: received message {number} instead of {previous + keys}")
        latest[key] = number


def busiest_window(times: Iterable[float], window_s: float) -> int:
    """The largest number of events in any period of this length."""
    ordered = sorted(times)
    return max((bisect.bisect_left(ordered, at + window_s) - n for n, at in enumerate(ordered)), default=0)
