"""Runs the Go client in benches/goclient, and reads the brokers' counters around each of its phases."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ..brokers.broker import Broker, Report, require
from ..meter import Usage, memory_bytes, reset_peak_memory

# Far longer than a confirm takes without the delay.
PROBE_DELAY_MS, PROBE_S = 40, 0.2


@dataclass
class Phase:
    report: Report
    usage: Usage
    memory_bytes: int
    peak_bytes: int


class Client:
    def __init__(self, process: "subprocess.Popen[bytes]", broker: Broker) -> None:
        self.process, self.broker = process, broker

    def run(self, number: int, seconds: float, sync_ms: int = 0) -> dict[str, Phase]:
        """Runs one round, and returns its phases by name. A single phase has an empty name."""
        phases, meter = {}, self.broker.meter()
        self.broker.disk.set_delay(sync_ms)
        self.send(json.dumps({"number": number, "seconds": seconds}))
        while (report := self.receive())["event"] != "ready":
            match report["event"]:
                case "begin":
                    reset_peak_memory(*self.broker.nodes)
                    meter = self.broker.meter()
                case "end":
                    usage, memory = meter.usage(), memory_bytes(*self.broker.nodes)
                    peak = memory_bytes(*self.broker.nodes, field="VmHWM")
                    phases[report["phase"]] = Phase(report["figures"], usage, memory, peak)
                case "kill":
                    # Takes the node's last reading.
                    meter.usage()
                    self.broker.nodes[report["node"]].kill()
            self.send("")
        self.broker.disk.set_delay(0)
        return phases

    def send(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def receive(self) -> Report:
        assert self.process.stdout
        if not (line := self.process.stdout.readline()):
            raise RuntimeError(f"the client exited with status {self.process.wait()}")
        report: Report = json.loads(line)
        return report


@contextmanager
def start_client(broker: Broker, load: str, timeout_s: float, scale: float = 1) -> Iterator[Client]:
    """Yields when the load's queues and connections exist. The client removes them afterwards."""

    def addresses(protocol: str) -> str:
        return ",".join(f"127.0.0.1:{getattr(node, f'{protocol}_port')}" for node in broker.nodes)

    options = [f"-amqp={addresses('amqp')}", f"-timeout={timeout_s}s", f"-scale={scale}"]
    if hasattr(broker.nodes[0], "mqtts_port"):
        options += [f"-ca={broker.tools.authority.path}", f"-mqtts={addresses('mqtts')}"]
    command = [str(broker.tools.go_client), *options, load]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            client = Client(process, broker)
            client.receive()
            yield client
        except BaseException:
            process.kill()
            raise
        process.communicate()
    require(process.returncode == 0, "the client failed to clean up")


def verify_sync_delay(broker: Broker) -> None:
    """Fails unless syncs are counted, and their delay holds up every confirm of a quorum queue."""
    with start_client(broker, "sync-probe", 60) as client:
        probe = client.run(0, PROBE_S, PROBE_DELAY_MS)[""]
    confirms, min_ms, syncs = probe.report["operations"], probe.report["min_ms"], probe.usage.syncs
    require(
        min_ms >= PROBE_DELAY_MS and syncs >= confirms,
        f"the sync delay has no effect: {confirms} confirms took {syncs} syncs, one {min_ms:.1f} ms",
    )
