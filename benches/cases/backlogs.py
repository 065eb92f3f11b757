"""Deep backlogs and queue churn."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from functools import partial
from typing import Any

from faults.shapes.load import await_confirms
from kit.wait import eventually

from .. import disk
from ..brokers.broker import QUORUM, Broker, Layout, connect, require
from ..case import MIB, Case, Figures, Run, Target, prefixed
from ..meter import Usage, accepted_connections, memory_bytes

BODY_BYTES, TIMEOUT_S = 1024, 7200
CPU, WRITTEN, PEAK = "CPU per message, µs", "written per byte and replica", "drain: peak memory, MB"
BASELINE = "backlog-500k"
CHURN_CYCLES, CHURN_SAMPLES, CHURN_CHANNELS = 1_000_000, 10, 16
INDEX_QUEUES, INDEX_BODY_BYTES, INDEX_BATCH, SETTLE_S = 100, 100, 10_000, 10
# More than the log that a leader retains for a follower, so that the follower needs a snapshot.
MISSED_MIB, SHARDS = 100, 16


def metered(broker: Broker, action: Callable[[], object]) -> tuple[Usage, float]:
    """Runs the action, and returns what all nodes used meanwhile, and their peak memory in MB."""
    meter, peak = broker.meter(), memory_bytes(*broker.nodes)
    pool = ThreadPoolExecutor()
    running = pool.submit(action)
    pool.shutdown(wait=False)
    while wait([running], timeout=0.2).not_done:
        peak = max(peak, memory_bytes(*broker.nodes))
    running.result()
    return meter.usage(), peak / 1e6


def fill(broker: Broker, node: Any, messages: int, arguments: str = "") -> None:
    broker.load(
        [node], f"--publish-only --random-bodies --messages {messages} --deadline {TIMEOUT_S} {arguments}"
    )


@dataclass
class Backlog:
    """Fills queues with 1 KiB messages in turn, and then drains them one by one."""

    messages: int = 5_000_000
    queues: int = 1
    is_cold: bool = False
    rebuilds_node: bool = False

    def __call__(self, run: Run) -> Figures:
        count = max(self.queues, run.scaled(self.messages))
        with run.start(Layout()) as broker:
            leader = broker.next_leader()
            self.declare(leader)
            arguments = f"--append --exchange direct --queues {self.queues}"
            filled, _ = metered(broker, partial(fill, broker, leader, count, arguments))
            if self.is_cold:
                disk.evict_from_page_cache(broker.directory)
            if self.rebuilds_node:
                start_rebuild(broker, leader)
            drained, peak_mb = metered(broker, partial(self.drain, broker, leader, count))
            for node in broker.nodes:
                node.wait_ready(TIMEOUT_S)
        figures: Figures = {}
        for name, usage in ("fill", filled), ("drain", drained):
            figures |= prefixed(name, {"messages/s": count / usage.seconds, CPU: usage.cpu_s * 1e6 / count})
        written = filled.process_written_bytes + drained.process_written_bytes
        return figures | {PEAK: peak_mb, WRITTEN: written / (count * BODY_BYTES * len(broker.nodes))}

    def declare(self, node: Any) -> None:
        """`warren bench` can drain only all queues with a prefix, so each queue gets its own."""
        client = connect(node)
        client.call(1, "exchange.declare", exchange="bench-direct", type="direct", durable=True)
        for number in range(self.queues):
            queue = client.declare(1, f"q{number}-0", durable=True, arguments=QUORUM).queue
            client.call(1, "queue.bind", queue=queue, exchange="bench-direct", routing_key=f"queue-{number}")
        # These stay empty, but `warren bench` checks that they exist.
        for number in range(self.queues):
            client.declare(1, f"bench-{number}", durable=True)
        client.close()

    def drain(self, broker: Broker, node: Any, messages: int) -> None:
        arguments = f"--consume-only --keep --prefetch 500 --deadline {TIMEOUT_S} --queue-prefix"
        reports = [broker.load([node], f"{arguments} q{number}") for number in range(self.queues)]
        delivered = sum(report["counts"]["delivered"] - report["counts"]["duplicates"] for report in reports)
        require(delivered == messages, f"{delivered:,} of {messages:,} messages were delivered")


def start_rebuild(broker: Broker, leader: Any) -> None:
    """Restarts a follower without its data, and returns when it has joined the cluster."""

    def ids() -> set[str]:
        return {node["node_id"] for node in leader.http("/api/nodes")}

    before, follower = ids(), next(node for node in broker.nodes if node is not leader)
    follower.kill()
    follower.wipe()
    follower.variables.clear()
    follower.start()
    eventually(lambda: ids() - before, "the wiped node has joined", 300, every_s=0.1)


def index(messages: int, run: Run) -> Figures:
    """Publishes to 100 queues in turn, which gives the largest index. The message cache is almost off."""
    batches, names = max(1, run.scaled(messages) // INDEX_BATCH), [f"q{n}" for n in range(INDEX_QUEUES)]
    with run.start(Layout(is_encrypted=False, options=("--cache-bytes", str(MIB)))) as broker:
        client, body = connect(broker.nodes[0]), bytes(INDEX_BODY_BYTES)
        client.call(1, "confirm.select")
        for name in names:
            client.declare(1, name, durable=True, arguments=QUORUM)
        one_each = b"".join(client.publish_bytes(1, "", name, body, delivery_mode=2) for name in names)
        for batch in range(batches):
            client.send_bytes(one_each * (INDEX_BATCH // INDEX_QUEUES))
            await_confirms(client, batch * INDEX_BATCH, (batch + 1) * INDEX_BATCH)
        time.sleep(SETTLE_S)
        memory, received = memory_bytes(*broker.nodes, field="RssAnon"), restart_follower(broker)
        require(sum(client.ready(1, name) for name in names) == batches * INDEX_BATCH, "messages were lost")
    return {
        "bodies, MB": batches * INDEX_BATCH * INDEX_BODY_BYTES / 1e6,
        "private memory of all nodes, MB": memory / 1e6,
        "received by a restarted follower, MB": received / 1e6,
    }


def restart_follower(broker: Broker) -> int:
    """Stops a node while every shard has traffic, and returns the bytes that it needs to catch up."""
    follower, client = broker.nodes[2], connect(broker.nodes[0])
    client.call(1, "confirm.select")
    follower.stop()
    for shard in range(SHARDS):
        client.declare(1, f"busy{shard}", durable=True, arguments=QUORUM)
    for shard in range(SHARDS):
        for _ in range(MISSED_MIB):
            client.publish_confirmed(1, "", f"busy{shard}", bytes(MIB))
        client.call(1, "queue.purge", queue=f"busy{shard}")
    time.sleep(SETTLE_S)
    follower.start()
    follower.wait_ready(TIMEOUT_S)
    eventually(lambda: all(shard["settled"] for shard in broker.cluster.shards()), "it has caught up", 300, 1)
    require(
        any("sending a snapshot" in node.log_path.read_text() for node in broker.nodes),
        "no snapshot was sent",
    )
    return sum(accepted_connections([follower.cluster_port]).values())


def measure_churn(run: Run) -> Figures:
    with ThreadPoolExecutor() as pool, run.start(Layout()) as broker:
        nodes = broker.nodes
        per_round = CHURN_SAMPLES * len(nodes) * CHURN_CHANNELS
        rounds, clients = run.scaled(CHURN_CYCLES // per_round + 1), [connect(node) for node in nodes]
        for client in clients:
            for channel in range(CHURN_CHANNELS):
                client.confirm_channel(channel + 2)
        samples, began = [memory_bytes(*nodes, field="RssAnon") / 1e6], time.monotonic()
        for sample in range(CHURN_SAMPLES):
            list(pool.map(churn, clients, [f"{node.name}-{sample}" for node in nodes], [rounds] * len(nodes)))
            samples.append(memory_bytes(*nodes, field="RssAnon") / 1e6)
        return {
            "cycles per second": rounds * per_round / (time.monotonic() - began),
            "private memory at the start, MB": samples[0],
            "private memory after half, MB": samples[CHURN_SAMPLES // 2],
            "private memory at the end, MB": samples[-1],
            "peak private memory, MB": max(samples),
        }


def churn(client: Any, prefix: str, rounds: int) -> None:
    """In each round, every channel declares a queue and an exchange, publishes once, and deletes both."""

    def cycle(channel: int, name: str) -> Iterator[str]:
        """Sends one request per step, and yields the name of its response."""

        def request(method: str, **arguments: object) -> str:
            client.send(channel, method, **arguments)
            return f"{method}-ok"

        yield request("queue.declare", queue=name, durable=True, arguments=QUORUM)
        yield request("exchange.declare", exchange=name, type="topic", durable=True)
        yield request("queue.bind", queue=name, exchange=name, routing_key="#")
        client.publish(channel, name, name, b"x" * 200, delivery_mode=2)
        yield "basic.ack"
        yield request("queue.delete", queue=name)
        yield request("exchange.delete", exchange=name)

    for number in range(rounds):
        cycles = [cycle(channel + 2, f"{prefix}-{number}-{channel}") for channel in range(CHURN_CHANNELS)]
        for responses in zip(*cycles, strict=True):
            for response in responses:
                client.expect(response)


def deep(
    name: str, title: str, backlog: Backlog, written_max: float = 1.3, fill: Target | None = None
) -> Case:
    targets = [Target(PEAK, at_most=400), Target(WRITTEN, at_most=written_max)]
    if name == BASELINE:
        # The baseline is short, and every ratio depends on it.
        return Case(name, title, backlog, targets=targets)
    targets.append(fill or Target(f"fill: {CPU}", at_most=1.5, against=BASELINE))
    targets.append(Target(f"drain: {CPU}", at_most=1.5, against=BASELINE))
    return Case(name, title, backlog, runs=1, targets=targets)


CHURN_TARGET = Target("peak private memory, MB", at_most=150)
CASES = [
    deep(BASELINE, "filling and draining one queue with 1 KiB messages", Backlog(500_000)),
    deep("backlog-5M", "five million", Backlog()),
    deep("backlog-15M", "15 million", Backlog(15_000_000)),
    deep("backlog-cold", "five million, drained with a cold page cache", Backlog(is_cold=True)),
    deep(
        "backlog-100-queues",
        "five million in 100 queues, drained one by one",
        Backlog(queues=100),
        2.2,
        Target(f"fill: {CPU}", at_most=2, against="backlog-5M"),
    ),
    deep("backlog-rebuild", "five million, drained while a node is rebuilt", Backlog(rebuilds_node=True)),
    Case(
        "index-5M",
        "the memory of small messages, and a follower's catch-up",
        partial(index, 5 * 10**6),
        runs=1,
    ),
    Case("index-50M", "ten times as many", partial(index, 50 * 10**6), runs=1),
    Case(
        "churn", "a million short-lived queues and exchanges", measure_churn, runs=1, targets=[CHURN_TARGET]
    ),
]
