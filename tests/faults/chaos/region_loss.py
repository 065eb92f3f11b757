"""The primary's region is lost and comes back: forced promotion, fencing, rejoin and planned promotion.

Every client has the addresses of both regions. The checker allows a confirmed message to be missing only if
it was confirmed after the promoted cut and is in the file of unshipped messages."""

import base64
import contextlib
import json
import time
from pathlib import Path

from kit import amqp
from kit.ledger import read_body
from kit.wait import eventually

from .regions import cut_time, within
from .run import PIKA_QUEUE, declare
from .workload import LOST, Consumer, Publisher

# This queue has no consumer until the end, so its messages must survive every step.
BACKLOG = "chaos-backlog"
# The link fails this long before the region, so that some confirmed messages are never shipped.
UNSHIPPED_S = 1.5
TIMEOUT_S = 90.0


def region_loss(world):
    """The primary's region loses power. The standby takes over, and hands back later."""
    _fail_over_and_back(world, "a region loses power", _power_off, _power_on)


def region_partition(world):
    """The same, but the primary keeps running while neither the standby nor the clients reach it."""
    _fail_over_and_back(world, "a region is partitioned", _isolate, _reconnect)


def shorten_keepalive(_regions):
    """Our own clients send no heartbeats, so an idle consumer needs TCP keepalive to notice a partition."""
    for name, value in (("time", 2), ("intvl", 1), ("probes", 3)):
        # These settings belong to the scenario's own network namespace.
        Path(f"/proc/sys/net/ipv4/tcp_keepalive_{name}").write_text(str(value))


def _fail_over_and_back(world, kind, lose, restore):
    regions, history = world.lab, world.history
    east, pause_s = regions.east, max(2.0, (world.until - time.monotonic()) / 3)
    _pair(world)
    world.calm(pause_s)

    link = world.fault("the link between the regions fails", east.nodes)
    regions.partition()
    partitioned = time.monotonic()
    time.sleep(UNSHIPPED_S)
    fault = world.fault(kind, east.nodes, majority=False)
    lose(world)
    _force_promotion(world, partitioned)
    # Acks that were recorded after the cut are lost with the region.
    link.start = min(link.start, history.cut)
    world.calm(pause_s)

    restore(world)
    status = regions.status(east)
    assert status["state"] == "fenced", status
    _check_refuses_clients(east)
    world.ends(link)
    world.ends(fault)
    _rejoin(world)
    world.calm(pause_s)

    _swap_back(world)
    world.add(Consumer("backlog consumer", BACKLOG, regions.nodes, history, world.random.random(), hold_s=0))


def _pair(world):
    regions, history = world.lab, world.history
    world.note(f"a round trip between the regions takes {regions.check_delay() * 1000:.0f} ms")
    declare(regions.east.nodes[0], [BACKLOG])
    world.queues.append(BACKLOG)
    world.add(Publisher(600, BACKLOG, regions.nodes, history, world.random.random()).pin(0))
    eventually(lambda: _confirmed(history, BACKLOG), "the backlog has messages to copy")
    began = time.monotonic()
    regions.pair()
    status = regions.status(regions.west)
    assert (status["role"], status["epoch"]) == ("standby", 1), status
    world.note(f"paired in {time.monotonic() - began:.1f} s, with {status['snapshots']} snapshots")
    _check_refuses_clients(regions.west)
    regions.wait_caught_up(TIMEOUT_S)


def _power_off(world):
    for node in world.lab.east.nodes:
        node.power_off(process_first=False)
    assert not world.lab.east.running()


def _power_on(world):
    """A former primary must ask its peer before it serves, so no login may succeed at any time."""
    east = world.lab.east
    world.lab.heal()
    for node in east.nodes:
        node.power_on()
        node.start()
    deadline = time.monotonic() + TIMEOUT_S
    while not _is_fenced(east):
        _check_refuses_clients(east)
        assert time.monotonic() < deadline, "east was not fenced after its restart"
        time.sleep(0.02)


def _isolate(world):
    east = world.lab.east
    east.cut_clients(east.nodes)
    assert not east.nodes[0].is_ready(), "the clients still reach east"


def _reconnect(world):
    """The link returns before the clients do, because east is a primary until it learns of the new epoch."""
    regions, east = world.lab, world.lab.east
    inside = east.nodes[0]
    status = within(inside, lambda: inside.http("/api/standby"))
    assert (status["state"], status["epoch"]) == ("primary", 1), f"east was not partitioned: {status}"
    east.uncut(east.nodes, regions.west.nodes)
    began = time.monotonic()
    eventually(lambda: within(inside, lambda: _is_fenced(east)), "east is fenced", TIMEOUT_S)
    world.note(f"east was fenced {time.monotonic() - began:.1f} s after the link returned")
    regions.heal()


def _force_promotion(world, partitioned):
    regions, history = world.lab, world.history
    began = time.monotonic()
    regions.promote("--force")
    took = time.monotonic() - began
    status = regions.status(regions.west)
    assert (status["role"], status["epoch"]) == ("primary", 2), status
    history.cut = cut_time(status)
    world.note(
        f"promoted west in {took:.1f} s, at a cut {partitioned - history.cut:.2f} s before the partition"
    )
    assert history.cut < partitioned, "the cut is newer than the partition"
    # A cut from before the load would excuse every loss.
    before = [at for at in _confirmed(history, BACKLOG).values() if at < history.cut]
    assert len(before) > 60, f"only {len(before)} messages of the backlog were confirmed before the cut"
    _wait_for_clients(world, began)


def _rejoin(world):
    regions, history = world.lab, world.history
    file, began = regions.directory / "unshipped.jsonl", time.monotonic()
    regions.rejoin(file)
    for line in file.read_text().splitlines():
        saved = json.loads(line)
        is_base64 = saved["payload_encoding"] == "base64"
        body = base64.b64decode(saved["payload"]) if is_base64 else saved["payload"].encode()
        message = read_body(body)
        assert message in history.published, f"the file has a message that was not published: {line[:300]}"
        assert history.published[message][1] == saved["queue"], f"{message} is saved for {saved['queue']}"
        history.saved.add(message)
    unshipped = history.saved & _confirmed(history, BACKLOG).keys()
    world.note(
        f"east rejoined in {time.monotonic() - began:.1f} s, and saved {len(history.saved)} messages, "
        f"{len(unshipped)} of them confirmed messages of the backlog"
    )
    assert unshipped, "the file has none of the messages that were confirmed during the partition"
    status = regions.wait_caught_up(TIMEOUT_S)
    assert (status["state"], status["epoch"]) == ("standby", 2), status
    _check_refuses_clients(regions.east)
    regions.verify()


def _swap_back(world):
    regions = world.lab
    fault = world.fault("planned promotion", regions.west.nodes, majority=False)
    regions.promote()
    world.note(f"promoted east in {time.monotonic() - fault.start:.1f} s")
    status = regions.status(regions.east)
    assert (status["role"], status["epoch"]) == ("primary", 3), status
    _wait_for_clients(world, fault.start)
    world.ends(fault)
    status = regions.wait_caught_up(TIMEOUT_S)
    assert (status["epoch"], status["snapshots"]) == (3, 0), f"west did not follow without a copy: {status}"
    _check_refuses_clients(regions.west)
    regions.verify()


def _wait_for_clients(world, since):
    """Waits until the new primary has confirmed a message of every queue, and has delivered one to pika."""
    history, primary = world.history, world.lab.primary
    names = {node.name for node in primary.nodes}

    def is_new(connection):
        return history.connections[connection].node in names and history.connections[connection].at > since

    def have_moved():
        published = (history.published[message] for message in history.confirmed.copy())
        waiting = set(world.queues) - {queue for _, queue, connection in published if is_new(connection)}
        assert not waiting, f"no confirm on {sorted(waiting)}"
        return any(got.queue == PIKA_QUEUE and is_new(got.connection) for got in list(history.deliveries))

    eventually(have_moved, f"the clients continue in {primary.region}", TIMEOUT_S, every_s=0.2)
    world.note(f"pika and all publishers continue in {primary.region} after {time.monotonic() - since:.1f} s")


def _confirmed(history, queue):
    confirmed = history.confirmed.copy()
    return {message: at for message, at in confirmed.items() if history.published[message][1] == queue}


def _is_fenced(lab):
    try:
        return all(node.http("/api/standby")["state"] == "fenced" for node in lab.nodes)
    except OSError:
        return False


def _check_refuses_clients(lab):
    for node in lab.nodes:
        with contextlib.suppress(*LOST, amqp.Unexpected):
            with contextlib.closing((client := amqp.Client(*node.address, timeout_s=1.0)).socket):
                client.login()
            raise RuntimeError(f"{node} accepted a client, although {lab.region} is not the primary")
