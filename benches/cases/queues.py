"""Messages through queues, with `warren bench run`."""

import os
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from .. import disk
from ..brokers.broker import QUORUM, Broker, Layout, Report, connect, require
from ..case import ALL, AMQP, MIB, WARREN, Case, Figures, Run, Target, timed
from ..meter import memory_bytes

THREE_NODES, ONE_NODE = Layout(is_shared=True), Layout(nodes=1, is_shared=True)
WARMUP_S = 1
# Warren needs two seconds to move a leader to its clients.
MOVING_WARMUP_S = WARMUP_S + 2
LARGE = "--size 102400 --confirm-window 100 --prefetch 50"
RATE, CPU, DISK_SHARE = "messages/s", "CPU per message, µs", "share of the disk's limit"
DECLARED_PER_NODE = 1500


def latencies(report: Report, name: str, *quantiles: str) -> Figures:
    """The quantiles of the "confirm" or "end-to-end" latency, if the load has it."""
    found = report[f"{name.replace('-', '_')}_ms"]
    return {f"{name} {quantile}, ms": found[quantile] for quantile in quantiles if found}


@dataclass(frozen=True)
class Load:
    """In the arguments, `{leader}`, `{follower}`, `{n1}` to `{n3}` and `{all}` stand for nodes' URIs."""

    arguments: str
    layout: Layout = THREE_NODES
    warmup_s: int = WARMUP_S

    def __call__(self, run: Run) -> Figures:
        with run.start(self.layout) as broker:
            # A shard that has moved recently waits longer before it moves again. This idle queue gives each
            # run another shard.
            if broker.cluster:
                client = connect(broker.nodes[0])
                client.declare(1, f"spacer-{time.time_ns()}", durable=True, arguments=QUORUM)
                client.close()
            arguments = self.arguments.format(**places(broker))
            os.sync()
            meter = broker.meter()
            report = broker.bench(
                f"run {arguments} --warmup {self.warmup_s} --seconds {self.warmup_s + run.seconds}"
            )
            os.sync()
            usage = meter.usage()
        rate, published = report["rates"]["delivered"], report["counts"]["published"]
        require(rate, "no message was delivered after the warm-up")
        body_bytes = report["parameters"]["body_bytes"]
        figures = {
            RATE: rate,
            CPU: report["broker"]["cpu_us_per_message"],
            "context switches per message": usage.switches / published,
            **latencies(report, "confirm", "p50", "p99"),
            **latencies(report, "end-to-end", "p50", "p99"),
            "peak memory, MiB": report["broker"]["rss_peak_bytes"] / MIB,
            "disk writes per body byte": usage.device_written_bytes / (published * body_bytes),
        }
        if "--rate" in arguments:
            figures["CPU, % of a core"] = figures[CPU] * report["parameters"]["rate"] / 1e4
        if LARGE in arguments and "quorum" in arguments:
            figures[DISK_SHARE] = disk.share_of_limit(rate * body_bytes)
        return figures


def places(broker: Broker) -> dict[str, str]:
    nodes, leader = broker.nodes, broker.next_leader()
    named = {f"n{number + 1}": node for number, node in enumerate(nodes)}
    named |= {"leader": leader, "follower": nodes[(nodes.index(leader) + 1) % len(nodes)]}
    return {name: broker.uris([node]) for name, node in named.items()} | {"all": broker.uris(nodes)}


def idle(layout: Layout, run: Run) -> Figures:
    with run.start(replace(layout, is_shared=False)) as broker:
        meter = broker.meter()
        time.sleep(run.seconds)
        usage = meter.usage()
        return {
            "CPU, % of a core": usage.cpu_percent,
            "context switches/s": usage.switches / usage.seconds,
            "memory per node, MiB": memory_bytes(*broker.nodes) / len(broker.nodes) / MIB,
        }


def declare(run: Run) -> Figures:
    """Declares on each node, because one of them leads the metadata group."""
    count = run.scaled(DECLARED_PER_NODE)
    common = f"declare --durable --queue-type quorum --keep --pipeline 1 --count {count}"
    with run.start(Layout()) as broker:
        meter = broker.meter()
        loads = (f"{common} --queue-prefix {node.name} --uris {broker.uris([node])}" for node in broker.nodes)
        rates = [count / timed(partial(broker.bench, load)) for load in loads]
        cpu_us = meter.usage().cpu_s * 1e6 / (count * len(rates))
    return {"best node, per second": max(rates), "worst node, per second": min(rates), "CPU each, µs": cpu_us}


def faster(times: float) -> Target:
    return Target(RATE, at_least=times, against="rabbitmq")


def quorum(name: str, title: str, arguments: str, *targets: Target, brokers: Sequence[str] = ALL) -> Case:
    stays = "--uris {leader}" in arguments
    load = Load(f"{REPLICATED} {arguments}", warmup_s=WARMUP_S if stays else MOVING_WARMUP_S)
    return Case(f"r3-{name}", title, load, brokers, targets=targets)


def classic(name: str, title: str, arguments: str) -> Case:
    load = Load(f"--queue-type classic --durable --uris {{leader}} {arguments}")
    return Case(f"r3-classic-{name}", f"a classic queue, {title}", load, AMQP)


def single(name: str, title: str, arguments: str, brokers: Sequence[str] = ALL) -> Case:
    return Case(f"one-{name}", f"one node, {title}", Load(f"--uris {{all}} {arguments}", ONE_NODE), brokers)


REPLICATED, DURABLE = "--queue-type quorum --durable --persistent", "--durable --persistent"
SIXTEEN, FANOUT = "--queues 16 --producers 4 --consumers 16", "--exchange fanout --queues 10 --consumers 10"
ON_LEADER, ELSEWHERE = "--uris {leader}", "--declare-uri {n1} --uris {n2}"
# Headers of the kind that a task queue sends. None of them means anything to the broker.
HEADERS = (
    "--header lang=py --header task=shop.tasks.send_receipt --header retries=0 --header x-trace=4bf92f35"
)
LARGE_TARGETS = (
    replace(faster(4), alternative=Target(DISK_SHARE, at_least=0.9)),
    Target(CPU, at_most=0.25, against="rabbitmq"),
)
LESS_MEMORY = Target("peak memory, MiB", at_most=0.4, against="rabbitmq")
LESS_CPU = Target(CPU, at_most=0.2, against="rabbitmq")

CASES = [
    quorum(
        "1KiB", "one quorum queue, 1,000 in flight, clients on the leader", ON_LEADER, faster(20), LESS_MEMORY
    ),
    quorum(
        "1KiB-follower", "clients on another node", "--declare-uri {leader} --uris {follower}", faster(15)
    ),
    quorum("1KiB-clients-elsewhere", "a node for each client", f"{ELSEWHERE} --consumer-uris {{n3}}"),
    quorum("1KiB-amqp10", "over AMQP 1.0", f"{ON_LEADER} --protocol amqp10", brokers=AMQP),
    quorum("1KiB-headers", "with four headers", f"{ON_LEADER} {HEADERS}", brokers=AMQP),
    quorum("16B", "16-byte bodies", f"{ON_LEADER} --size 16"),
    quorum("100KiB", "100 KiB bodies, 100 in flight", f"{ON_LEADER} {LARGE}", *LARGE_TARGETS),
    quorum("16-queues", "16 queues, clients on all nodes", f"--uris {{all}} {SIXTEEN}", faster(20)),
    quorum("16-queues-one-node", "16 queues, clients on one node", f"{ELSEWHERE} {SIXTEEN}", faster(15)),
    quorum("window-1", "one synchronous publisher", f"{ON_LEADER} --confirm-window 1", faster(4)),
    quorum(
        "window-1-100-publishers", "100 of them", f"{ON_LEADER} --confirm-window 1 --producers 100", faster(8)
    ),
    quorum("100-a-second", "a fixed rate", f"{ON_LEADER} --rate 100"),
    quorum("1000-a-second", "a fixed rate", f"{ON_LEADER} --rate 1000", LESS_CPU),
    quorum("10000-a-second", "a fixed rate", f"{ON_LEADER} --rate 10000"),
    quorum(
        "fanout-10",
        "a fanout to ten queues; the rate counts deliveries",
        f"--uris {{n1}} {FANOUT}",
        faster(20),
    ),
    quorum("fanout-10-440B", "the same with 440 bytes", f"--uris {{n1}} {FANOUT} --size 440", faster(20)),
    quorum(
        "fanout-10-520B",
        "with 520 bytes, which must not fall behind because queues share the body",
        f"--uris {{n1}} {FANOUT} --size 520",
        faster(20),
        Target(RATE, at_least=0.9, against="r3-fanout-10-440B"),
    ),
    quorum(
        "fanout-10-other-node", "the same with clients on another node", f"{ELSEWHERE} {FANOUT}", faster(15)
    ),
    classic("1KiB", "which RabbitMQ does not replicate", "--persistent"),
    classic("100KiB", "100 KiB bodies", f"--persistent {LARGE}"),
    classic("window-1", "one synchronous publisher", "--persistent --confirm-window 1"),
    classic("window-1-transient", "one synchronous publisher of transient messages", "--confirm-window 1"),
    single("1KiB", "a durable classic queue", DURABLE),
    single("16B", "16-byte bodies", f"{DURABLE} --size 16"),
    single("100KiB", "100 KiB bodies", f"{DURABLE} {LARGE}"),
    single("window-1", "one synchronous publisher", f"{DURABLE} --confirm-window 1"),
    # NATS has nothing like a transient queue.
    single("transient", "a transient queue", "", AMQP),
    single("transient-8", "eight transient queues", "--queues 8 --producers 8 --consumers 8", AMQP),
    single(
        "transient-automatic", "no confirms, automatic acks", "--no-confirms --ack auto --prefetch 0", AMQP
    ),
    Case("r3-idle", "an empty cluster", partial(idle, THREE_NODES), ALL, runs=1),
    Case("r3-declare", "declaring quorum queues one at a time", declare, WARREN),
    Case("disk", "the disk's limit for three replicas", lambda run: disk.limits(run.seconds), seconds=2),
]


def cluster_size(nodes: int) -> list[Case]:
    layout = Layout(nodes, is_shared=True, is_encrypted=False)
    # The number of clients does not depend on the cluster's size, so that the load stays the same.
    many = "--uris {all} --queues 18 --producers 9 --consumers 18 --confirm-window 500"
    loads = {
        "one-queue": ("clients on the leader", ON_LEADER),
        "18-queues": ("clients on all nodes", many),
        "5000-a-second": ("the same at a fixed rate", f"{many} --rate 5000"),
    }
    cases = [
        Case(f"nodes-{nodes}-{name}", title, Load(f"{REPLICATED} {load}", layout, MOVING_WARMUP_S), seconds=2)
        for name, (title, load) in loads.items()
    ]
    return [*cases, Case(f"nodes-{nodes}-idle", "an empty cluster", partial(idle, layout), runs=1, seconds=2)]


CLUSTER_SIZES = [case for nodes in (3, 5, 9) for case in cluster_size(nodes)]
