"""Networks that are equally bad for every node. No node is at fault, so the leaders must stay, and
the checker holds every ack to be final."""

import contextlib
import itertools
import re
import subprocess
import time

from kit.wait import eventually

from .lab import run

BALANCE_S = 60.0
# A node logs this when it closes the queues of a shard, even if it keeps the term.
LOST_LEADERSHIP = "no longer leading"


def high_latency(world):
    """Every node's link has 100 ms of delay and 50 ms of jitter, in both directions."""
    with _leaders_stay(world, "100 ms of delay on every link"), _delayed(world.lab, "100+50"):
        for node in world.lab.nodes:
            began = time.monotonic()
            node.http("/api/health/checks/ready-to-serve-clients", timeout_s=20, login=False)
            # Two round trips: the TCP handshake and the request.
            assert time.monotonic() - began >= 0.2, f"the link of {node} has no delay"
        _wait(world)


def narrow_link(world):
    """Every node's link carries 1 Mbit/s, which is less than the clients need."""
    lab = world.lab
    with _leaders_stay(world, "1 Mbit/s on every link"):
        lab.slow(lab.nodes, rate="1mbit")
        _wait(world)
        for node in lab.nodes:
            statistics = run("tc", "-s", "qdisc", "show", "dev", node.veth)
            assert int(re.search(r"overlimits (\d+)", statistics)[1]) > 0, (
                f"the link of {node} was not saturated"
            )
        lab.heal()


def _wait(world):
    while world.goes_on:
        time.sleep(0.2)


@contextlib.contextmanager
def _leaders_stay(world, kind):
    lab = world.lab

    def groups():
        return lab.ask("/api/warren/shards")

    def is_balanced():
        return all(
            group["leader"] and group.get("preferred") in (None, group["leader"]) for group in groups()
        )

    def state():
        lost = sum(node.log_path.read_text(errors="replace").count(LOST_LEADERSHIP) for node in lab.nodes)
        return sum(group["term"] for group in groups()), lost

    # Otherwise the balancer would move leaders, and rightly so.
    began = time.monotonic()
    eventually(is_balanced, "every shard is led by its preferred node", BALANCE_S, every_s=0.5)
    world.until += time.monotonic() - began
    before = state()
    fault = world.fault(kind, [])
    yield
    world.ends(fault)
    world.calm()
    elections, lost = (now - then for now, then in zip(state(), before, strict=True))
    gap = _longest_gap(world, fault)
    world.note(f"{elections} elections, {lost} lost leaderships, longest confirm gap {gap:.1f} s")
    assert elections == 0, f"{elections} needless elections"


def _longest_gap(world, fault):
    """The longest time during the fault in which some queue confirmed nothing."""
    times = {queue: [fault.start, fault.end] for queue in world.queues}
    for message, at in world.history.confirmed.copy().items():
        if fault.start < at < fault.end:
            times[world.history.published[message][1]].append(at)
    return max(b - a for each in map(sorted, times.values()) for a, b in itertools.pairwise(each))


@contextlib.contextmanager
def _delayed(lab, delay):
    """Routes each node's link through VDE's wirefilter, which works on kernels without netem."""
    with contextlib.ExitStack() as undo:

        def start(*command):
            # Both programs exit when their standard input is closed, also if this process is killed.
            quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
            process = subprocess.Popen([str(word) for word in command], stdin=subprocess.PIPE, **quiet)
            undo.callback(process.wait)
            undo.callback(process.kill)

        for node in lab.nodes:
            bridge, near, far = (f"{lab.tag}{letter}{node.number}" for letter in "dxy")
            run("ip", "link", "add", bridge, "up", "type", "bridge")
            undo.callback(run, "ip", "link", "del", bridge, check=False)
            for tap, master in ((near, bridge), (far, lab.bridge)):
                run("ip", "tuntap", "add", tap, "mode", "tap")
                undo.callback(run, "ip", "link", "del", tap, check=False)
                run("ip", "link", "set", tap, "master", master, "up")
            socket = lab.directory / f"{node.name}.vde"
            start("vde_switch", "--hub", "--tap", near, "--sock", socket)
            eventually((socket / "ctl").exists, "the VDE switch listens")
            start("wirefilter", "-v", f"{socket}:tap://{far}", "-d", delay)
            eventually(lambda: "LOWER_UP" in run("ip", "link", "show", far), "wirefilter has opened its tap")
        for node in lab.nodes:
            run("ip", "link", "set", node.veth, "master", f"{lab.tag}d{node.number}")
            undo.callback(run, "ip", "link", "set", node.veth, "master", lab.bridge)
        yield
