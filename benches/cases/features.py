"""Queue history, `warren find`, shovels and external users."""

import json
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from kit.auth_server import AuthServer
from kit.tokens import FULL_ACCESS, Provider
from kit.wait import eventually

from ..brokers.broker import QUEUE, TIMEOUT_S, Broker, Layout, connect, require
from ..brokers.warren import put
from ..case import MIB, Case, Figures, Run, Target, prefixed, timed
from ..meter import cpu_s, memory_bytes
from .queues import ON_LEADER, RATE, REPLICATED, Load, latencies

HISTORY_PATH = f"/api/warren/queues/%2F/{QUEUE}/history"
HISTORY = "--argument x-history-ttl=86400000"
UNLIMITED = f"{HISTORY} --argument x-history-max-bytes={1 << 40}"
# The worst case for the index: with competing consumers, almost every message has a span of its own.
COMPETING = "--size 100 --consumers 8 --keep"
# Long enough for the allocator to return unused memory.
SETTLE_S = 15
HISTORY_ENTRIES, SEARCHED, SHOVELLED = 10_000_000, 1_000_000, 300_000
AUTH_CHAIN = """
auth_backends.1 = internal
auth_backends.2 = oauth2
auth_backends.3 = cache
auth_cache.cached_backend = http
"""


def history_throughput(run: Run) -> Figures:
    order = [HISTORY, ""] if run.number % 2 else ["", HISTORY]
    rates = {option: Load(f"{REPLICATED} {ON_LEADER} {option}")(run)[RATE] for option in order}
    return {RATE: rates[HISTORY], "relative to no history": rates[HISTORY] / rates[""]}


def history_depth(run: Run) -> Figures:
    def private_mb(broker: Broker) -> float:
        time.sleep(SETTLE_S)
        return max(memory_bytes(node, field="RssAnon") for node in broker.nodes) / 1e6

    entries = run.scaled(HISTORY_ENTRIES)
    with run.start(Layout()) as broker:
        broker.load([broker.next_leader()], f"{COMPETING} --messages {entries}")
        without = private_mb(broker)
    with run.start(Layout()) as broker:
        leader, started_ms = broker.next_leader(), time.time() * 1000
        broker.load([leader], f"{COMPETING} --messages {entries} {UNLIMITED}")
        middle_ms = int((started_ms + time.time() * 1000) / 2)
        figures = {"added memory of a node, MB": private_mb(broker) - without}
        kept = leader.http(f"{HISTORY_PATH}/summary")["messages"]
        require(kept == entries, f"the history has {kept} entries")
        began = time.monotonic()
        page = leader.http(f"{HISTORY_PATH}?since={middle_ms}&until={middle_ms + 1000}&count=100")["messages"]
        figures["listing a time range, s"] = time.monotonic() - began
        require(len(page) == 100, f"the page has {len(page)} entries")
        for size in (100, 1024):
            figures[f"replaying a tenth, of {size} bytes, s"] = replay_purged(broker, entries // 10, size)
    return figures


def replay_purged(broker: Broker, messages: int, size: int) -> float:
    """Fills and purges the queue, and returns how long the command takes to bring the messages back."""
    leader = broker.cluster.leader_of(QUEUE, TIMEOUT_S)
    broker.load([leader], f"--publish-only --append --size {size} --messages {messages} {UNLIMITED}")
    client = connect(leader)
    require(client.call(1, "queue.purge", queue=QUEUE).message_count == messages, "the purge missed messages")
    seconds = timed(lambda: leader.ask("history", "replay", QUEUE, "--reason", "purged", timeout_s=TIMEOUT_S))
    require(client.ready(1, QUEUE) == messages, "the replay missed messages")
    # Acknowledged copies are not selected by a later replay of purged messages.
    broker.load([leader], f"--consume-only --keep --messages {messages} {UNLIMITED}")
    return seconds


@contextmanager
def repeating(command: list[str]) -> Iterator[None]:
    """Runs the command again and again until the block ends."""
    is_done = threading.Event()

    def repeat() -> None:
        while not is_done.is_set():
            with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
                while process.poll() is None and not is_done.wait(0.1):
                    pass
                require(process.returncode in (None, 0), f"the search exited with {process.returncode}")
                process.terminate()

    with ThreadPoolExecutor(1) as pool:
        repetitions = pool.submit(repeat)
        try:
            yield
        finally:
            is_done.set()
        repetitions.result()


def find(run: Run) -> Figures:
    def publish(name: str) -> Figures:
        report = broker.load([leader], f"--rate 1000 --seconds {run.seconds}")
        return prefixed(name, latencies(report, "confirm", "p50", "p99"))

    count = run.scaled(SEARCHED)
    # With one shard, the publisher and the search share a leader, which is the worst case.
    with run.start(Layout(options=("--shards", "1"))) as broker:
        leader = broker.next_leader()
        broker.load([leader], f"--publish-only --keep --messages {count} --queue-prefix backlog")
        node = f"http://127.0.0.1:{leader.http_port}"
        command = [str(run.contender.binary), "find", "no-such-order", "--output", "json", "--node", node]
        began = time.monotonic()
        searched = json.loads(subprocess.check_output(command))["searched"]
        figures = {"one search, s": time.monotonic() - began} | publish("alone")
        require(searched == count, f"the search has examined {searched} messages")
        with repeating(command):
            return figures | publish("during searches")


def shovel(run: Run) -> Figures:
    def moved() -> bool:
        return bool(destination.cluster.queue(QUEUE).get("messages", 0) >= count)

    count = run.scaled(SHOVELLED)
    with run.start(Layout(nodes=1)) as source, run.start(Layout(nodes=1)) as destination:
        source.load(source.nodes, f"--publish-only --messages {count}")
        ends = {"source": source.nodes[0], "destination": destination.nodes[0]}
        before, began = {name: cpu_s(node) for name, node in ends.items()}, time.monotonic()
        definition = {"src-uri": source.uris(source.nodes), "src-queue": QUEUE, "dest-uri": "amqp://"}
        definition |= {"dest-queue": QUEUE, "src-delete-after": "queue-length"}
        put(ends["destination"], "/parameters/shovel/%2F/bench", {"value": definition})
        eventually(moved, "all messages are moved", 600)
        figures = {RATE: count / (time.monotonic() - began)}
        for name, node in ends.items():
            figures[f"{name}: CPU per message, µs"] = (cpu_s(node) - before[name]) * 1e6 / count
            figures[f"{name}: memory, MiB"] = memory_bytes(node) / MIB
    return figures


def external_users(run: Run) -> Figures:
    def cpu_us(credentials: str) -> float:
        # A topic exchange needs the most checks: one for the exchange, and one for each routing key.
        load = (
            f"run --exchange topic --queues 16 --durable --persistent --warmup 1 --seconds {1 + run.seconds}"
        )
        report = broker.bench(f"{load} --uris amqp://{credentials}@127.0.0.1:{broker.nodes[0].amqp_port}")
        return float(report["broker"]["cpu_us_per_message"])

    with tempfile.TemporaryDirectory() as directory, AuthServer() as service:
        with Provider(run.pool.tools.authority) as provider:
            settings = Path(directory, "rabbitmq.conf")
            settings.write_text(AUTH_CHAIN + service.settings() + provider.settings())
            users = {
                "internal": "guest:guest",
                "OAuth 2.0": f"token:{provider.token(*FULL_ACCESS, lifetime_s=3600)}",
                "HTTP, cached": f"{service.add_user('bench')}:secret",
            }
            with run.start(Layout(nodes=1, options=("--config", str(settings)))) as broker:
                return {f"{name}: CPU per message, µs": cpu_us(user) for name, user in users.items()}


DEPTH_TARGETS = (
    Target("added memory of a node, MB", at_most=100),
    Target("listing a time range, s", at_most=1),
    *(Target(f"replaying a tenth, of {size} bytes, s", at_most=10) for size in (100, 1024)),
)
CASES = [
    Case(
        "history",
        "1 KiB with a history",
        history_throughput,
        targets=[Target("relative to no history", 0.85)],
    ),
    Case("history-depth", "a history of ten million entries", history_depth, runs=1, targets=DEPTH_TARGETS),
    Case("find", "a publisher beside searches through a million messages", find),
    Case("shovel", "a backlog of 1 KiB messages, from one node to another", shovel),
    Case("external-users", "internal, OAuth 2.0 and HTTP users", external_users, runs=5, seconds=3),
]
