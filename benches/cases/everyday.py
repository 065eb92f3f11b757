"""Loads of the stock Go client, against RabbitMQ's classic queues."""

import time
from dataclasses import replace
from functools import partial

from .. import disk
from ..brokers.broker import Layout
from ..brokers.warren import put
from ..case import AMQP, CPU, MIB, PEAK, SYNCS, Case, Figures, Run, Target, prefixed
from ..clients.go import Phase, start_client, verify_sync_delay
from .queues import LARGE, Load

SHARED = Layout(is_shared=True, has_slow_disk=True)
# A cloud volume's time for a sync, and the delay between availability zones.
SYNC_MS, ROUND_TRIP_MS = 2, 1
WARMUP_S = 0.2
# These take long even for one operation.
WITHOUT_WARMUP = {"agents-start", "fanout-copies"}
# The time for a setup or a phase, in addition to its planned duration.
PATTERN_TIMEOUT_S, DEPLOYMENT_TIMEOUT_S = 90, 900
# Far above the use of any case, so that the limits are checked and never reached.
CONNECTIONS_MAX, QUOTA_BYTES = 100_000, 10**10
QUOTA_QUEUES, QUOTA_SETTLE_S = 10_000, 3
COPIES, BEYOND_SYNC = "copies of a body between nodes", "median beyond one sync, ms"
# The figures that the client reports for some loads.
REPORTED = {
    "p50_ms": "median, ms",
    "p99_ms": "p99, ms",
    "broadcast_p99_ms": "broadcast p99, ms",
    "connect_p99_ms": "connect p99, ms",
    "recovery_s": "recovery, s",
    "offline": "still offline",
    "lost_sessions": "sessions lost",
}


def observed(phase: Phase) -> Figures:
    report = phase.report
    figures = {name: report[key] for key, name in REPORTED.items() if report.get(key) is not None}
    # Devices that stay offline have no latency, so the p99 of the others would mislead.
    if report.get("offline"):
        del figures["p99, ms"]
    return {"per second": report["operations"] / report["seconds"], **figures}


def per_operation(phase: Phase) -> Figures:
    count, usage = phase.report["operations"], phase.usage
    return observed(phase) | {
        SYNCS: usage.syncs / count,
        "bytes between nodes per operation": usage.link_bytes / count,
        CPU: usage.cpu_s * 1e6 / count,
        PEAK: phase.peak_bytes / MIB,
    }


def per_second(phase: Phase) -> Figures:
    usage = phase.usage
    return observed(phase) | {
        "CPU, % of a core": usage.cpu_percent,
        "memory, MB": phase.memory_bytes / 1e6,
        "disk, kB/s": (usage.device_written_bytes or usage.process_written_bytes) / usage.seconds / 1e3,
        "between nodes, kB/s": usage.link_bytes / usage.seconds / 1e3,
        "clients, kB/s": phase.report["client_bytes"] / phase.report["seconds"] / 1e3,
    }


def pattern(name: str, sync_ms: int, run: Run) -> Figures:
    with run.start(SHARED) as broker:
        if sync_ms:
            verify_sync_delay(broker)
        with start_client(broker, name, PATTERN_TIMEOUT_S + run.seconds) as client:
            if name not in WITHOUT_WARMUP:
                client.run(run.number, WARMUP_S)
            phase = client.run(run.number, run.seconds, sync_ms)[""]
    if name == "fanout-copies":
        return {COPIES: phase.usage.link_bytes / phase.report["body_bytes"]}
    if name == "transactions":
        return per_operation(phase) | {BEYOND_SYNC: phase.report["p50_ms"] - sync_ms - disk.sync_ms()}
    return per_operation(phase)


def large_messages(nodes: int, run: Run) -> Figures:
    layout = replace(SHARED, nodes=nodes)
    with run.start(layout) as broker:
        verify_sync_delay(broker)
        broker.disk.set_delay(SYNC_MS)
        figures = Load(f"--queue-type classic --durable --persistent --uris {{leader}} {LARGE}", layout)(run)
        broker.disk.set_delay(0)
    return figures


def logins(connections_max: int | None, run: Run) -> Figures:
    with run.start(Layout(has_slow_disk=True, connections_max=connections_max)) as broker:
        with start_client(broker, "logins", DEPLOYMENT_TIMEOUT_S, run.scale) as client:
            phases = client.run(0, 0)
    return {
        key: value
        for name, one in phases.items()
        for key, value in prefixed(name, per_operation(one)).items()
    }


def idle_quota(run: Run) -> Figures:
    def idle(name: str) -> Figures:
        time.sleep(QUOTA_SETTLE_S)
        meter = broker.meter()
        time.sleep(run.seconds)
        usage = meter.usage()
        traffic = usage.link_bytes / usage.seconds
        return prefixed(name, {"CPU, % of a core": usage.cpu_percent, "between nodes, bytes/s": traffic})

    with run.start(Layout()) as broker:
        uri = broker.uris(broker.nodes[:1])
        broker.bench(f"declare --keep --durable --count {run.scaled(QUOTA_QUEUES)} --uris {uri}")
        without = idle("no quota")
        put(broker.nodes[0], "/vhost-limits/%2F/max-bytes", {"value": QUOTA_BYTES})
        return without | idle("max-bytes")


def deployment(name: str, layout: Layout, run: Run) -> Figures:
    with run.start(replace(layout, has_slow_disk=True, round_trip_ms=ROUND_TRIP_MS)) as broker:
        verify_sync_delay(broker)
        with start_client(broker, name, DEPLOYMENT_TIMEOUT_S + run.seconds, run.scale) as client:
            phases = client.run(0, run.seconds, SYNC_MS)
    return {
        key: value for name, one in phases.items() for key, value in prefixed(name, per_second(one)).items()
    }


TITLES = {
    "rpc-1": "one caller sends requests through a durable queue",
    "rpc-30": "30 such callers",
    "rpc-new-queue": "a new reply queue for each request",
    "worker-1": "one worker with a prefetch count of 1",
    "workers-30": "30 such workers",
    "get": "6 clients drain a queue with basic.get",
    "get-empty": "6 clients poll an empty queue",
    "connection-per-message": "a connection and its declarations for each message",
    "channel-per-message": "a channel for each message",
    "declare-and-publish": "a declaration before each publish",
    "transactions": "transactions that publish and ack",
    "broadcast": "a broadcast to 1,000 exclusive queues, at a fixed rate",
    "services": "an event for three durable queues, at a fixed rate",
    "agents-start": "300 clients start, and declare queues and bindings",
}
# These apply on both disks.
TARGETS = {
    "rpc-1": [Target("per second", at_least=1, against="rabbitmq")],
    "rpc-30": [Target("per second", at_least=1.5, against="rabbitmq")],
    "services": [Target("median, ms", at_most=0.5, against="rabbitmq")],
    "transactions": [Target(BEYOND_SYNC, at_most=1)],
}
PATTERNS = [
    *(
        Case(
            f"{name}{suffix}",
            title,
            partial(pattern, name, sync_ms),
            AMQP,
            seconds=2,
            targets=TARGETS.get(name, ()),
        )
        for name, title in TITLES.items()
        for suffix, sync_ms in (("", 0), ("-slow-disk", SYNC_MS))
    ),
    Case(
        "fanout-copies",
        "16 KiB to 32 queues",
        partial(pattern, "fanout-copies", 0),
        AMQP,
        seconds=2,
        targets=[Target(COPIES, at_most=10)],
    ),
    Case(
        "r3-classic-100KiB-slow-disk", "pipelined large messages", partial(large_messages, 3), AMQP, seconds=2
    ),
    Case("one-100KiB-slow-disk", "the same on one node", partial(large_messages, 1), AMQP, seconds=2),
]
GROWTH = [
    Case("logins", "the first and last tenth of 18,000 connections", partial(logins, None), runs=1),
    Case("logins-limit", "the same with a connection limit", partial(logins, CONNECTIONS_MAX), runs=1),
    Case("idle-quota", "10,000 idle queues, without and with max-bytes", idle_quota, runs=1, seconds=5),
]
DEPLOYMENTS = [
    Case(name, title, partial(deployment, name, layout), AMQP, runs=1)
    for name, title, layout in (
        ("openstack", "1,500 agents, which then restart", Layout()),
        ("celery", "2,000 tasks per second, and then a connection for each", Layout()),
        (
            "devices",
            "7,500 MQTT sessions, and a killed node",
            Layout(protocols=("mqtts",), connections_max=CONNECTIONS_MAX),
        ),
    )
]
