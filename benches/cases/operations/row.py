"""A case that measures a few related operations at two sizes, each size in a new virtual host."""

import json
import os
import resource
import statistics
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from typing import IO, Any

from kit import amqp
from kit.http import http

from ...brokers import rabbitmq
from ...brokers.broker import Broker, Layout, require
from ...case import AMQP, CPU, GROWTH, MIB, PEAK, SYNCS, TENFOLD, TIME, Case, Figures, Run, Target, prefixed
from ...clients.channel import TIMEOUT_S, Channel
from ...meter import memory_bytes, reset_peak_memory

PLUGINS = ("consistent_hash_exchange", "random_exchange", "recent_history_exchange", "shovel", "federation")
# RabbitMQ takes longer to start than most rows to run, so its node is shared.
SHARED = Layout(
    nodes=1,
    is_shared=True,
    is_fresh=True,
    protocols=("amqps", "mqtt", "stomp", "stream", "web_mqtt", "web_stomp", "http", "metrics"),
    plugins=tuple(f"rabbitmq_{name}" for name in PLUGINS),
    has_slow_disk=True,
)
# For rows that stop the node, or whose memory would count towards the next rows.
OWN = replace(SHARED, is_shared=False)
FULL_ACCESS = {"configure": ".*", "write": ".*", "read": ".*"}
MEDIAN, COMMAND_CPU = "median, ms", "command's CPU per operation, µs"
# How long `Trial.repeat` runs by default.
REPEAT_S = 0.3
# Some operations use a tenth of the size, so `--scale` stops here.
SIZE_MIN = 10


@dataclass
class Trial:
    """What a row gets for one size. Its clients are closed afterwards."""

    run: Run
    broker: Broker
    vhost: str
    stack: ExitStack
    # The cluster ends with the trial, which is much quicker than deleting thousands of queues.
    is_last: bool
    operations: dict[str, Figures] = field(default_factory=dict)

    @property
    def node(self) -> Any:
        return self.broker.nodes[0]

    @property
    def is_warren(self) -> bool:
        return self.broker.kind == "warren"

    @contextmanager
    def measure(self, operation: str, count: int = 1) -> Iterator[None]:
        """The block makes the operation `count` times, and ends when the broker has completed them."""
        reset_peak_memory(*self.broker.nodes)
        meter = self.broker.meter()
        yield
        usage = meter.usage()
        self.operations[operation] = {
            CPU: usage.cpu_s * 1e6 / count,
            SYNCS: usage.syncs / count,
            TIME: usage.seconds * 1e6 / count,
            PEAK: memory_bytes(*self.broker.nodes, field="VmHWM") / MIB,
        }

    def each(self, operation: str, count: int, action: Callable[[int], object]) -> None:
        with self.measure(operation, count):
            for number in range(count):
                action(number)

    def repeat(self, operation: str, check: Callable[[], object], count: int = 1) -> None:
        """Repeats a request about `count` objects for the run's duration. `check` must return true."""
        calls, deadline = 0, time.monotonic() + self.run.seconds
        with self.measure(operation, count):
            while not calls or time.monotonic() < deadline:
                require(check(), f"'{operation}' had a wrong result")
                calls += 1
        for figure in (CPU, SYNCS, TIME):
            self.operations[operation][figure] /= calls

    def latency(self, operation: str, count: int, action: Callable[[int], object], pause_s: float) -> None:
        durations = []
        with self.measure(operation, count):
            for number in range(count):
                began = time.monotonic()
                action(number)
                durations.append(time.monotonic() - began)
                time.sleep(pause_s)
        self.operations[operation][MEDIAN] = statistics.median(durations) * 1000

    def command(self, operation: str, check: Callable[[], object], count: int = 1) -> None:
        """Measures one call of a program, and its own CPU time too."""
        with self.measure(operation, count):
            before = children_cpu_s()
            require(check(), f"'{operation}' had a wrong result")
            used_s = children_cpu_s() - before
        self.operations[operation][COMMAND_CPU] = used_s * 1e6 / count

    def connect(self, vhost: str | None = None) -> Any:
        client = amqp.Client(*self.node.address, timeout_s=TIMEOUT_S)
        self.stack.callback(client.abort)
        return client.login(vhost=vhost or self.vhost)

    def channel(self, has_confirms: bool = True, vhost: str | None = None) -> Channel:
        return Channel(self.connect(vhost), has_confirms)

    def uri(self, vhost: str | None = None) -> str:
        return f"amqp://guest:guest@127.0.0.1:{self.node.amqp_port}/{vhost or self.vhost}"

    def api(self, method: str, path: str, body: object = None) -> Any:
        """`VHOST` in the path stands for the trial's."""
        headers = {"Content-Type": "application/json"}
        status, response = http(self.node, method, path.replace("VHOST", self.vhost), body, headers=headers)
        require(status < 300, f"{method} {path} failed with {status}: {response}")
        return response

    def get(self, path: str) -> Any:
        return self.api("GET", path)

    def page(self, port: int, path: str) -> bytes:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=TIMEOUT_S) as response:
            return bytes(response.read())

    def add_vhost(self, name: str) -> str:
        self.api("PUT", f"/vhosts/{name}", {})
        self.api("PUT", f"/permissions/{name}/guest", FULL_ACCESS)
        if not self.is_last:
            self.stack.callback(self.api, "DELETE", f"/vhosts/{name}")
        return name

    def warren(
        self, line: str, stdin: bytes = b"", stdout: IO[bytes] | None = None, status_max: int = 0
    ) -> str:
        """Runs a command of the measured build against the node. `VHOST` stands for the trial's."""
        done = subprocess.run(
            [str(self.run.contender.binary), *line.replace("VHOST", self.vhost).split()],
            env=os.environ | {"WARREN_NODE": f"http://127.0.0.1:{self.node.http_port}"},
            input=stdin,
            stdout=stdout or subprocess.PIPE,
            stderr=subprocess.PIPE,
            timeout=10 * TIMEOUT_S,
            check=False,
        )
        require(
            0 <= done.returncode <= status_max,
            f"`{line}` exited with {done.returncode}: {done.stderr.decode()}",
        )
        return (done.stdout or b"").decode()

    def json(self, line: str) -> Any:
        return json.loads(self.warren(f"{line} --output json"))

    def tool(self, line: str) -> str:
        """Runs one of RabbitMQ's tools, or Warren's version of it."""
        tool, *arguments = line.replace("VHOST", self.vhost).split()
        if self.is_warren:
            return self.warren(" ".join([tool, "-q", *arguments]))
        return rabbitmq.control(self.node, *arguments, tool=tool)


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@dataclass(frozen=True)
class Row:
    name: str
    size: int
    # What the size counts.
    unit: str
    # Raises an exception unless each operation has had its effect.
    work: Callable[[Trial, int], None]
    brokers: Sequence[str] = AMQP
    targets: Sequence[Target] = ()
    layout: Layout = SHARED

    def case(self) -> Case:
        title = f"{self.size:,} {self.unit}"
        return Case(self.name, title, self.measure, self.brokers, 3, REPEAT_S, self.targets, self.size)

    def measure(self, run: Run) -> Figures:
        size = max(run.scaled(self.size), min(self.size, SIZE_MIN))
        figures: Figures = {}
        with run.start(self.layout) as broker:
            usual = self.trial(run, broker, size, is_last=False)
            tenfold = self.trial(run, broker, 10 * size, is_last=not self.layout.is_shared)
        for name in usual:
            figures |= prefixed(name, usual[name] | {GROWTH: tenfold[name][CPU] / usual[name][CPU]})
            figures |= prefixed(name + TENFOLD, tenfold[name])
        return figures

    def trial(self, run: Run, broker: Broker, size: int, is_last: bool) -> dict[str, Figures]:
        with ExitStack() as stack:
            trial = Trial(run, broker, f"bench-{time.time_ns()}", stack, is_last)
            trial.add_vhost(trial.vhost)
            self.work(trial, size)
        return trial.operations


def flat(*operations: str) -> list[Target]:
    """A cost that is proportional to the size grows ten times. The limit leaves room for caches and noise."""
    return [Target(f"{operation}: {GROWTH}", at_most=2) for operation in operations]


def at_both_sizes(operation: str, figure: str, at_most: float, against: str | None = None) -> list[Target]:
    return [Target(f"{operation}{size}: {figure}", None, at_most, against) for size in ("", TENFOLD)]


def relative(operation: str, figure: str, at_most: float, other: str) -> list[Target]:
    return [
        Target(f"{operation}{size}: {figure}", at_most=at_most, relative_to=f"{other}{size}: {figure}")
        for size in ("", TENFOLD)
    ]
