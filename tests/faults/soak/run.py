"""One soak: load, faults and backups until the time is up, and then a promotion and a drain."""

import functools
import shutil
import time
from collections import Counter
from dataclasses import dataclass

from kit import standby
from kit.plain import operations
from kit.plain.checks import Impact
from kit.plain.round import Round
from kit.wait import eventually

from . import faults, workloads
from .clients import dial_amqp
from .deployment import RECOVERY_TIMEOUT_S, Deployment
from .driver import Driver
from .monitor import Monitor
from .workload import DELIVERY_TIMEOUT_S

# Some outages are longer than the clients' timeout, so that clients leave a paused node.
OUTAGE_MAX_S = 40.0


@dataclass(frozen=True)
class Plan:
    duration_s: float
    fault_interval_s: float
    rate: int
    seed: int
    faults: tuple[str, ...]


class Run:
    """A violation raises an AssertionError. Call it from the main thread, because it starts nodes."""

    def __init__(self, deployment: Deployment, plan: Plan) -> None:
        self.deployment, self.plan, self.monitor = deployment, plan, Monitor(deployment)
        self.drivers = [Driver(kind(deployment, plan.rate), plan.fault_interval_s) for kind in workloads.ALL]
        self.events: Counter[str] = Counter()
        # The plain clients' totals, with and without a failure in the primary.
        self.plain_counts: dict[str, Counter[str]] = {}
        self._began_s = time.monotonic()

    def run(self) -> None:
        plan = self.plan
        for driver in self.drivers:
            driver.workload.declare(self.deployment.primary.nodes[0])
            driver.consumer.enabled.set()
            driver.publisher.enabled.set()
        outage_max_s = min(OUTAGE_MAX_S, plan.fault_interval_s / 4)
        schedule = faults.schedule(self.deployment, plan.faults, plan.seed, outage_max_s)
        due_s = plan.fault_interval_s
        while due_s < plan.duration_s:
            fault = next(schedule)
            clients = self._start_plain_clients(fault)
            self._observe(due_s)
            due_s = self._elapsed_s() + plan.fault_interval_s
            self._inject(fault, clients)
            self._finish_plain_clients(clients)
            self._back_up()
            self._verify_standby()
            # A slow recovery must leave time to sample.
            due_s = max(due_s, self._elapsed_s() + plan.fault_interval_s / 4)
        self._observe(plan.duration_s)
        self._drain_from_standby()

    def _elapsed_s(self) -> float:
        return time.monotonic() - self._began_s

    def _log(self, text: str) -> None:
        print(f"{self._elapsed_s():7.0f} s  {text}", flush=True)

    def _observe(self, until_s: float) -> None:
        while self._elapsed_s() < until_s:
            self._check()
            self.monitor.sample(self._elapsed_s())
            time.sleep(min(10, self.plan.duration_s / 120))

    def _check(self, timeout_s: float = DELIVERY_TIMEOUT_S) -> None:
        self.monitor.check_nodes()
        violations = [violation for driver in self.drivers for violation in driver.check()]
        for driver in self.drivers:
            if lost := driver.missing(time.monotonic() - timeout_s):
                violations.append(
                    f"{driver.workload.name}: {len(lost)} confirmed messages are lost: {lost[:9]}"
                )
        assert not violations, "\n".join(violations)

    def _start_plain_clients(self, fault: faults.Fault) -> Round:
        nodes, dial = self.deployment.primary.nodes, functools.partial(dial_amqp, self.deployment)
        if fault.node in nodes:
            clients = Round(nodes, fault.node, faults.IMPACTS[fault.kind], dial)
        else:
            clients = Round(nodes, nodes[0], Impact.NONE, dial)
        clients.start()
        return clients

    def _finish_plain_clients(self, clients: Round) -> None:
        operations.wait_for_preferred_leaders(clients.target)
        outcome = clients.finish()
        self._log(f"plain clients: {outcome.summary()}")
        period = "planned" if clients.impact.is_planned else "failures"
        self.plain_counts.setdefault(period, Counter()).update(outcome.counts)
        assert not outcome.violations, "\n".join(map(str, outcome.violations))

    def _inject(self, fault: faults.Fault, clients: Round) -> None:
        outage = "" if fault.kind in faults.PRIMARY_ONLY else f", for {fault.outage_s:.0f} s after detection"
        self._log(f"{fault.kind}: {self.deployment.name_of(fault.node)}{outage}")
        with self.deployment.disturbance():
            fault.inject(self.deployment, clients)
            self.deployment.wait_healthy()
            self._wait_for("confirmed")
            self._wait_for("received")
        self.events[fault.kind] += 1
        self._log(
            f"recovered; {sum(driver.totals().confirmed for driver in self.drivers)} messages confirmed"
        )

    def _wait_for(self, counter: str) -> None:
        """Waits until this counter of every workload has risen."""
        for driver, before in [(driver, getattr(driver.totals(), counter)) for driver in self.drivers]:

            def has_risen() -> bool:
                assert getattr(driver.totals(), counter) > before, driver.check() or driver.last_error
                return True

            eventually(has_risen, f"{driver.workload.name} has more messages {counter}", RECOVERY_TIMEOUT_S)

    def _back_up(self) -> None:
        directory, node = self.deployment.directory / "backup", self.deployment.primary.nodes[0]
        for options in [], ["--verify"]:
            status, output = node.ask("backup", str(directory), *options)
            assert status == 0, f"warren backup {' '.join(options)} exited with {status}: {output}"
        shutil.rmtree(directory)
        self.events["backup"] += 1

    def _verify_standby(self) -> None:
        result = standby.succeed(self.deployment.standby, "verify")
        assert result["equal"], f"the standby differs from the primary: {result}"
        self.events["standby verification"] += 1

    def _drain_from_standby(self) -> None:
        """Leaves every workload a backlog that only the promoted standby can deliver."""
        self._log("promoting the standby")
        for driver in self.drivers:
            driver.consumer.disable()
        self._wait_for("confirmed")
        self._wait_for("confirmed")
        with self.deployment.disturbance():
            self.deployment.promote()
            self.deployment.wait_healthy()
            self._wait_for("confirmed")
        self.events["promotion"] += 1
        for driver in self.drivers:
            assert driver.missing(), f"{driver.workload.name} has no backlog"
            driver.publisher.disable()
            driver.consumer.enabled.set()
        deadline_s = time.monotonic() + RECOVERY_TIMEOUT_S
        while any(driver.missing() for driver in self.drivers) and time.monotonic() < deadline_s:
            time.sleep(0.5)
        self._check(timeout_s=0)
