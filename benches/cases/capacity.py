"""How much each broker holds, and how soon it serves again after all of its nodes were killed.

Some brokers get a smaller load, so that they finish in reasonable time. The figures are per message, queue or
connection."""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from .. import disk
from ..brokers.broker import TIMEOUT_S, Broker, InvalidRunError, Layout, Report, checked, require
from ..case import ALL, AMQP, MIB, Case, Figures, Run, timed
from ..meter import memory_bytes

MESSAGES = {"warren": 1_000_000, "rabbitmq": 100_000, "nats": 200_000}
QUEUES = {"warren": 100_000, "rabbitmq": 500}
CONNECTIONS, BODY_BYTES, CLIENTS, SETTLE_S = 10_000, 1024, 8, 2
DECLARE = "declare --durable --queue-type quorum --keep"
# The load generator's exit statuses while a broker is not ready.
NOT_READY = (3, 6, 7)


def after_restart(broker: Broker, arguments: str) -> tuple[Report, float, float]:
    """Restarts all nodes, and repeats the command until it succeeds. Also returns the times from the restart
    to the start and the end of that attempt."""
    broker.restart()
    began = time.monotonic()
    while (tried_s := time.monotonic() - began) < TIMEOUT_S:
        done = subprocess.run(broker.command(arguments), capture_output=True, text=True, check=False)
        if done.returncode not in NOT_READY:
            require(done.returncode == 0, f"`{arguments}` failed after the restart: {done.stderr.strip()}")
            return checked(json.loads(done.stdout)), tried_s, time.monotonic() - began
        time.sleep(0.1)
    raise InvalidRunError("the broker did not serve again after the restart")


def backlog(run: Run) -> Figures:
    count = run.scaled(MESSAGES[run.contender.kind])
    with run.start(Layout()) as broker:
        load = "run --queue-prefix backlog --force --queue-type quorum --durable --persistent --patience 40"
        load += f" --deadline {TIMEOUT_S} --messages {count} --uris {broker.uris(broker.nodes[:1])}"
        fill = broker.bench(f"{load} --publish-only")
        time.sleep(SETTLE_S)
        memory, stored = memory_bytes(*broker.nodes), disk.used_bytes(broker.directory)
        drain, tried_s, _ = after_restart(broker, f"{load} --consume-only")
    require(not drain["undelivered"], f"{drain['undelivered']:,} messages were not delivered")
    return {
        "messages": count,
        "fill: messages/s": fill["rates"]["confirmed"],
        "fill: CPU per message, µs": fill["broker"]["cpu_us_per_message"],
        "memory per node, MiB": memory / len(broker.nodes) / MIB,
        "disk space per body byte": stored / count / BODY_BYTES,
        "first delivery after the restart, s": tried_s + drain["first_delivery_s"],
        "drain: messages/s": drain["counts"]["delivered"] / drain["delivering_s"],
    }


def queues(run: Run) -> Figures:
    share = run.scaled(QUEUES[run.contender.kind] // CLIENTS)
    with run.start(Layout()) as broker, ThreadPoolExecutor(CLIENTS) as pool:
        nodes, before = broker.nodes, memory_bytes(*broker.nodes)
        loads = [
            f"{DECLARE} --queue-prefix q{n} --uris {broker.uris([nodes[n % len(nodes)]])}"
            for n in range(CLIENTS)
        ]
        seconds = timed(
            lambda: list(pool.map(broker.bench, (f"{one} --count {share} --pipeline 100" for one in loads)))
        )
        time.sleep(SETTLE_S)
        added = memory_bytes(*nodes) - before
        _, _, ready_s = after_restart(broker, f"{loads[0]} --count 1 --force")
    return {
        "queues": share * CLIENTS,
        "declared per second": share * CLIENTS / seconds,
        "memory per queue and node, bytes": added / (share * CLIENTS) / len(nodes),
        "first declaration after the restart, s": ready_s,
    }


def queues_in_turn(run: Run) -> Figures:
    count = run.scaled(QUEUES[run.contender.kind])
    with run.start(Layout()) as broker:
        load = f"{DECLARE} --count {count} --pipeline 1 --uris {broker.uris(broker.nodes[:1])}"
        first, _, last = (timed(partial(broker.bench, f"{load} --queue-prefix q{n}")) for n in range(3))
    return {
        "queues": 3 * count,
        "first third, per second": count / first,
        "last third, per second": count / last,
    }


def connections(run: Run) -> Figures:
    with run.start(Layout()) as broker:
        load = f"connections --count {run.scaled(CONNECTIONS)} --workers {CLIENTS} --hold 2"
        report = broker.bench(f"{load} --uris {broker.uris(broker.nodes)}")
    return {
        "opened per second": report["per_second"],
        "open p50, ms": report["open_ms"]["p50"],
        "CPU per connection, µs": report["broker"]["cpu_us_per_message"],
        "memory per connection, bytes": report["memory_bytes_per_connection"],
    }


CASES = [
    Case("r3-backlog", "a million messages, a restart and a drain", backlog, ALL, runs=1),
    Case("r3-queues", "100,000 quorum queues over eight connections, and a restart", queues, AMQP, runs=1),
    Case("r3-queues-in-turn", "three times as many, one at a time", queues_in_turn, AMQP, runs=1),
    Case("r3-connections", "10,000 connections, each with a channel", connections, ALL, runs=1),
]
