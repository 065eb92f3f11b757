"""Two clusters in regions that are 40 ms apart, and the `warren standby` commands for them.

Only the link between the regions has a delay. The clients are close to both."""

import contextlib
import json
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

from kit.wait import eventually

from .lab import HTTP, REGIONS, Lab, run
from .long_link import long_link

ROUND_TRIP_S = 0.04
COMMAND_TIMEOUT_S = 600


class Regions:
    """The labs `east` and `west`; a context manager. `primary` is the one that should serve clients."""

    def __init__(self, binary, directory, size=3, disk_mb=2048, options=()):
        self.binary, self.directory = Path(binary), Path(directory)

        def lab(region):
            own = ("--cluster-name", region)
            return Lab(binary, self.directory / region, size, disk_mb, (*own, *options), region)

        self.east, self.west = self.labs = [lab(region) for region in REGIONS]
        self.nodes = [*self.east.nodes, *self.west.nodes]
        self.primary, self.link = self.east, None
        self._undo = contextlib.ExitStack()

    def __enter__(self):
        with contextlib.ExitStack() as undo:
            for lab in self.labs:
                undo.enter_context(lab)
                # Both bridges see every ARP request, and each must answer only for its own address.
                Path(f"/proc/sys/net/ipv4/conf/{lab.bridge}/arp_ignore").write_text("1")
                for node in lab.nodes:
                    remote = f"{self.other(lab).network}.0/24"
                    run("ip", "-n", node.namespace, "route", "add", remote, "dev", node.interface)
            self.link = undo.enter_context(long_link([lab.bridge for lab in self.labs], ROUND_TRIP_S / 2))
            self._undo = undo.pop_all()
        return self

    def __exit__(self, *_):
        self._undo.close()

    def other(self, lab):
        return self.west if lab is self.east else self.east

    @property
    def standby(self):
        return self.other(self.primary)

    def start(self):
        """Starts both clusters, unpaired."""
        for node in self.nodes:
            node.start()
        for lab in self.labs:
            lab.wait_ready()
        return self

    def wait_ready(self):
        self.primary.wait_ready()

    # The link.

    def partition(self):
        """Drops every packet between the regions, and checks that it does."""
        self.east.cut(self.east.nodes, self.west.nodes)
        assert self.round_trip_s(timeout_s=0.3) is None, "the link between the regions is still up"

    def heal(self):
        for lab in self.labs:
            lab.heal()

    def round_trip_s(self, timeout_s=3.0):
        """The time of a TCP handshake between the regions, or None after the timeout."""
        with within(self.west.nodes[0], socket.socket) as probe:
            probe.settimeout(timeout_s)
            began = time.monotonic()
            try:
                probe.connect((self.east.nodes[0].ip, HTTP))
            except TimeoutError:
                return None
            return time.monotonic() - began

    def check_delay(self):
        """Checks that the link has its delay, and returns the round-trip time."""
        # The first handshake also waits for ARP.
        shortest = min(self.round_trip_s() or float("inf") for _ in range(4))
        assert ROUND_TRIP_S <= shortest < 2 * ROUND_TRIP_S, f"a round trip takes {shortest * 1000:.0f} ms"
        return shortest

    # Commands.

    def command(self, lab, *words):
        """Runs `warren standby WORDS` against a cluster, and returns its JSON output."""
        address = ("--node", url(lab), "--output", "json")
        command = [str(word) for word in (self.binary, "standby", *words, *address)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False)
        if done.returncode != 0:
            raise RuntimeError(
                f"`warren standby {words[0]}` failed in {lab.region}: {done.stderr or done.stdout}"
            )
        return json.loads(done.stdout)

    def status(self, lab):
        return self.command(lab, "status")

    def wait_for(self, lab, what, holds, timeout_s=60.0):
        """Returns the first status for which `holds` is true."""

        def probe():
            status = lab.ask("/api/standby")
            assert holds(status), status
            return status

        return eventually(probe, f"{lab.region} {what}", timeout_s, every_s=0.1)

    def wait_caught_up(self, timeout_s=60.0):
        """Waits until the standby has a cut that is newer than this call."""
        now = time.monotonic()
        return self.wait_for(
            self.standby,
            "has caught up",
            lambda status: status["role"] == "standby" and status["last_cut"] and cut_time(status) > now,
            timeout_s,
        )

    def pair(self):
        self.command(self.standby, "start", url(self.primary))

    def promote(self, *options):
        self.command(self.standby, "promote", *options)
        self.primary = self.standby

    def verify(self):
        result = self.command(self.standby, "verify")
        assert result["equal"], result
        return result

    def rejoin(self, file):
        self.command(self.standby, "rejoin", url(self.primary), "--file", file)


def url(lab):
    return f"http://guest:guest@{lab.nodes[0].ip}:{HTTP}"


def cut_time(status):
    """The status's `last_cut` on the clock of `time.monotonic`. All nodes share this machine's wall clock."""
    return datetime.fromisoformat(status["last_cut"]).timestamp() - time.time() + time.monotonic()


def within(node, function):
    """Calls a function in the node's network namespace. A socket that it creates stays there."""

    def call():
        node.enter_namespace()
        return function()

    # `setns` moves only the calling thread.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(call).result()
