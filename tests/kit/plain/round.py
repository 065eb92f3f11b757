"""One set of plain clients and their queues, from before an operation or fault until after the recovery."""

import functools
import itertools
import time
import uuid
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from .. import amqp
from ..checker import Kind, Violation
from ..cluster import Node
from ..wait import eventually
from . import checks
from .checks import ClientKind, FlowRecord, Impact, Path
from .client import TIMEOUT_S, Client, close
from .flows import Ends, Flow, Rebinding, RetryLoop, Rpc
from .operations import get, wait_for_preferred_leaders
from .probes import Owner, Probe, Route

PLACEMENT_ATTEMPTS_MAX = 100
RETRY_DELAY_MS = 300
# Shorter than a long partition, during which the queue's consumer must keep it alive.
EXPIRES_MS = 8000
# A node that was paused can run a declaration after the round has deleted its queues.
ABANDONED_EXPIRES_MS = 600_000


@dataclass(frozen=True)
class Outcome:
    """`counts` includes the anomalies that the guarantees allow."""

    violations: list[Violation]
    counts: Counter[str]

    def summary(self) -> str:
        return ", ".join(f"{name}: {count}" for name, count in self.counts.items())


class Round:
    """Call `start`, do to `target` what `impact` says, wait for the recovery, and call `finish`.

    The target leads the durable queues, and hosts some of the transient ones. `dial` returns a connection
    that is not logged in yet."""

    def __init__(
        self, nodes: Sequence[Node], target: Node, impact: Impact, dial: Callable[[Node], amqp.Client]
    ) -> None:
        self.target, self.impact, self._nodes, self._dial = target, impact, nodes, dial
        self._first, self._second = [node for node in nodes if node is not target][:2]
        self._prefix, self._numbers = f"plain-{uuid.uuid4().hex[:8]}", itertools.count()
        self._flows: list[Flow] = []
        self._probes: list[Probe] = []
        self._owners: list[Owner] = []
        self._exchanges: list[str] = []
        self._queues: list[str] = []
        self._self_deleting: list[str] = []
        self._violations: list[Violation] = []

    def start(self) -> None:
        """Returns once every client has made progress."""
        wait_for_preferred_leaders(self.target)
        admin = self._connect(self._first)
        self._add_durable_flows(admin)
        self._add_probes(admin)
        close(admin)
        self._add_transient_flows()
        for node in self._nodes:
            owner = Owner(f"exclusive queue on {node.name}", self._connect(node), node is self.target)
            self._owners.append(owner)
            self._self_deleting.append(owner.queue)
        for client in self._clients:
            client.start()
        self._expect_progress(self._clients, "before the operation")

    def expect_progress_on_other_nodes(self) -> None:
        """Call it while the target is unavailable."""
        flows = [flow for flow in self._flows if flow.record.path is not Path.TARGET_MEMORY]
        probes = [probe for probe in self._probes if not probe.may_fail]
        self._expect_progress([*flows, *probes], f"while {self.target.name} was unavailable")

    def finish(self) -> Outcome:
        """Stops the clients, checks their records, and deletes their queues."""
        records = [record for flow in self._flows for record in flow.records]
        for record in records:
            record.sent_before_recovery = record.sent
        self._expect_progress(self._clients, "after the recovery")
        self._stop_clients()
        admin, violations = self._connect(self._first), self._violations
        for owner in self._owners:
            violations += checks.check_owner(owner.finish(admin), self.impact)
        for record in records:
            violations += checks.check_flow(record, self.impact)
        for probe in self._probes:
            violations += checks.check_probe(probe.record)
        self._delete_objects(admin)
        close(admin)
        anomalies = checks.count_anomalies(records)
        counts = {
            "messages": sum(record.sent for record in records),
            "reads": sum(len(probe.record.reads) for probe in self._probes),
            "lost": anomalies[Kind.LOST],
            "duplicates": anomalies[Kind.DUPLICATE],
            "false flags": anomalies[Kind.FALSE_FLAG],
        }
        return Outcome(violations, Counter(counts))

    @property
    def _clients(self) -> list[Client]:
        return [*self._flows, *self._probes]

    def _connect(self, node: Node) -> amqp.Client:
        connection = self._dial(node)
        connection.timeout_s = TIMEOUT_S
        try:
            connection.login().channel(1)
        except BaseException:
            connection.abort()
            raise
        return connection

    def _ends(self) -> Ends:
        """Successive flows run in opposite directions."""
        nodes = (self._first, self._second) if len(self._flows) % 2 else (self._second, self._first)
        return Ends(*map(self._connect, nodes))

    def _declare(self, connection: amqp.Client, **options: Any) -> str:
        name = f"{self._prefix}-{next(self._numbers)}"
        self._queues.append(name)
        connection.declare(1, name, **options)
        return name

    def _declare_on_target(self, admin: amqp.Client, arguments: dict[str, object] | None = None) -> str:
        """Declares durable queues until the target leads one. Each goes to the shard with the fewest."""
        for _ in range(PLACEMENT_ATTEMPTS_MAX):
            name = self._declare(admin, durable=True, arguments=arguments)
            path = f"/api/queues/%2F/{name}"
            leader = eventually(lambda: get(self._first, path).get("leader"), f"{name} has a leader")
            if leader == self.target.name:
                return name
        raise AssertionError(f"failed to declare a queue that {self.target.name} leads")

    def _declare_exchange(self, admin: amqp.Client) -> str:
        name = f"{self._prefix}-{next(self._numbers)}"
        self._exchanges.append(name)
        admin.call(1, "exchange.declare", exchange=name, type="topic", durable=True)
        return name

    def _add_durable_flows(self, admin: amqp.Client) -> None:
        for kind in "classic", "quorum":
            queue = self._declare_on_target(admin, {"x-queue-type": kind})
            self._flows.append(Flow(FlowRecord(kind, Path.DURABLE), self.impact, self._ends(), queue))

        rpc = Rpc("RPC", self.impact, self._ends(), self._declare_on_target(admin))
        self._flows.append(rpc)
        self._self_deleting.append(rpc.reply_queue)

        queue, exchange = self._declare(admin, durable=True), self._declare_exchange(admin)
        self._flows.append(Rebinding("changing bindings", self.impact, self._ends(), queue, exchange))

        exchange = self._declare_exchange(admin)
        to_delay = {"x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": "delay"}
        work = self._declare(admin, durable=True, arguments=to_delay)
        to_work = {**to_delay, "x-dead-letter-routing-key": "work", "x-message-ttl": RETRY_DELAY_MS}
        delay = self._declare_on_target(admin, to_work)
        for key, queue in ("work", work), ("delay", delay):
            admin.call(1, "queue.bind", queue=queue, exchange=exchange, routing_key=key)
        self._flows.append(RetryLoop("retry loop", self.impact, self._ends(), work, delay))

    def _add_transient_flows(self) -> None:
        kinds: dict[str, dict[str, object]] = {
            "transient": {},
            "expiring": {"arguments": {"x-expires": EXPIRES_MS}},
            "auto-delete": {"auto_delete": True},
        }
        for host, path in (self.target, Path.TARGET_MEMORY), (self._first, Path.OTHER_MEMORY):
            declarer = self._connect(host)
            for kind, options in kinds.items():
                # A failure deletes the node's auto-delete queues.
                if kind == "auto-delete" and host is self.target and not self.impact.is_planned:
                    continue
                ends, record = self._ends(), FlowRecord(f"{kind} queue on {host.name}", path)
                queue = self._declare(declarer, **options)
                self._flows.append(Flow(record, self.impact, ends, queue))
                if options:
                    self._self_deleting.append(queue)
            close(declarer)

    def _add_probes(self, admin: amqp.Client) -> None:
        first, second, target = self._first, self._second, self.target
        arguments = {"x-expires": ABANDONED_EXPIRES_MS}
        new_queue = functools.partial(self._declare, durable=True, arguments=arguments)
        for binder, publisher, reader in (
            (first, second, first),
            (first, target, second),
            (target, first, second),
            (None, second, target),
        ):
            name = f"publish on {publisher.name}, get on {reader.name}"
            route = Route(
                functools.partial(self._connect, binder) if binder else None,
                functools.partial(self._connect, publisher),
                functools.partial(self._connect, reader),
            )
            # Only a deposed leader could report a queue as empty by mistake.
            queue = self._declare(admin, durable=True) if binder else self._declare_on_target(admin)
            may_fail = target in (binder, publisher, reader) and self.impact is not Impact.NONE
            name = f"bind on {binder.name}, {name}" if binder else name
            self._probes.append(Probe(name, route, self._declare_exchange(admin), queue, new_queue, may_fail))

    def _expect_progress(self, clients: Sequence[Client], when: str) -> None:
        """Waits until each client has completed a step that it began after this call."""
        waiting, deadline_s = {client: client.started for client in clients}, time.monotonic() + TIMEOUT_S
        while waiting and time.monotonic() < deadline_s:
            time.sleep(0.2)
            waiting = {one: step for one, step in waiting.items() if one.completed <= step and not one.error}
        self._violations += [Violation(Kind.STUCK, f"{one.name}: no progress {when}") for one in waiting]

    def _stop_clients(self) -> None:
        for client in self._clients:
            client.stopping.set()
        for client in self._clients:
            client.join(2 * TIMEOUT_S)
            if client.is_alive():
                self._violations.append(Violation(Kind.STUCK, f"{client.name}: failed to stop"))
            elif client.error:
                self._violations.append(Violation(ClientKind.CLIENT_ERROR, f"{client.name}: {client.error}"))

    def _delete_objects(self, admin: amqp.Client) -> None:
        for queue in set(self._queues) - set(self._self_deleting):
            admin.call(1, "queue.delete", queue=queue)
        for exchange in self._exchanges:
            admin.call(1, "exchange.delete", exchange=exchange)
        left, deadline_s = set(self._self_deleting), time.monotonic() + TIMEOUT_S
        while left and time.monotonic() < deadline_s:
            time.sleep(1)
            left &= {queue["name"] for queue in get(self._first, "/api/queues?columns=name")}
        self._violations += [
            Violation(ClientKind.LEFTOVER, f"{queue} outlived its consumer") for queue in left
        ]
