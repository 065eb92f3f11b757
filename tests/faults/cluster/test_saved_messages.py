"""A stopping node saves the transient messages that it cannot move, and returns them at its next start."""

import os
import stat
import time

import pytest
from kit import amqp, problems
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.network import Network
from kit.private_disk import use_private_disk
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)
FILLER = os.urandom(1 << 18)
BODIES = [b"%03d" % number for number in range(20)]


def connect(node):
    client = amqp.Client(*node.address, timeout_s=60).login()
    client.confirm_channel(1)
    return client


def fill(client, queue, bodies, **options):
    client.declare(1, queue, **options)
    client.publish_confirmed(1, "", queue, *bodies)


def take_all(node, queue):
    client = connect(node)
    taken = [(got.body[:3], got.redelivered) for got in iter(lambda: client.get(1, queue, no_ack=True), None)]
    client.close()
    return taken


def saved_files(node):
    return list(node.data_path.glob("saved-messages/*"))


def stop_last(host):
    """Stops the whole cluster, so that no node is left to take the host's queues. Returns the saved file."""
    for node in sorted(host.cluster.nodes, key=lambda node: node is host):
        assert node.stop() == 0
    [path] = saved_files(host)
    return path


def start(*nodes):
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_ready()


def start_and_take_over(others):
    """Starts all nodes but the host, and waits until they have given up on it."""
    start(*others)
    eventually(
        lambda: any("recreating the transient queues" in node.log_path.read_text() for node in others),
        "another node hosts the queues",
        60,
    )


def test_saved_messages_return_unless_their_queue_was_purged_or_deleted(cluster):
    host, *others = cluster.nodes
    client = connect(host)
    for queue in "kept", "purged", "deleted":
        fill(client, queue, BODIES)
    assert client.get(1, "kept").body == BODIES[0]
    client.close()
    assert stat.S_IMODE(stop_last(host).stat().st_mode) == 0o600

    start_and_take_over(others)
    client = connect(others[0])
    client.call(1, "queue.purge", queue="purged")
    client.call(1, "queue.delete", queue="deleted")
    for queue in "kept", "purged", "deleted":
        fill(client, queue, [b"new"])
    start(host)
    eventually(lambda: not saved_files(host), "the messages have returned")
    assert take_all(host, "kept") == [(body, at == 0) for at, body in enumerate([*BODIES, b"new"])]
    assert take_all(host, "purged") == take_all(host, "deleted") == [(b"new", False)]


def test_a_purge_covers_the_scheduled_messages_that_had_become_ready(binary, tmp_path):
    cluster = Cluster(binary, tmp_path)
    host, *others = cluster.nodes
    clock, hour_ms = Clock(*cluster.nodes), 3_600_000
    with cluster:
        client, now_ms = connect(host), int(time.time() * 1000)
        for queue in "ready", "all":
            client.declare(1, queue)
            for body, hours in (b"due", 1), (b"far", 3):
                headers = {"x-opt-delivery-time": now_ms + hours * hour_ms}
                client.publish_confirmed(1, "", queue, body, headers=headers)
        client.close()
        stop_last(host)
        clock.advance(2 * hour_ms // 1000)
        start(*others)
        eventually(lambda: others[0].ask("queues", "purge", "ready")[0] == 0, "the queue is purged", 90)
        assert others[0].ask("queues", "purge", "all", "--include-delayed")[0] == 0
        # The purges must outlast the nodes that have seen them, and the due time of the other message.
        for node in others:
            node.kill()
        clock.advance(2 * hour_ms // 1000)
        start(*cluster.nodes)
        eventually(lambda: not saved_files(host), "the messages have returned")
        assert (take_all(host, "ready"), take_all(host, "all")) == ([(b"far", False)], [])


def test_a_crash_while_saving_keeps_the_written_part_through_a_restart_of_all_nodes(cluster):
    host = cluster.nodes[0]
    client = connect(host)
    fill(client, "jobs", [body + FILLER for body in BODIES[:6]])
    client.close()
    path = stop_last(host)
    # The first batch has four messages. This leaves the file as a crash during the second would.
    os.truncate(path, path.stat().st_size - 1)
    path.rename(path.with_suffix(".new"))
    start(*cluster.nodes)
    eventually(lambda: not saved_files(host), "the messages have returned")
    assert take_all(host, "jobs") == [(body, False) for body in BODIES[:4]]
    assert "was interrupted" in host.log_path.read_text()


@pytest.mark.parametrize("departure", ["stop", "timeout", "crash", "removal"])
def test_a_backlog_keeps_moving_over_a_slow_link(binary, tmp_path, departure):
    cluster = Cluster(binary, tmp_path)
    other, _, host = cluster.nodes
    for node in cluster.nodes:
        node.options += ["--shards", "1"]
    # A removal must not depend on this timeout.
    host.options += ["--shutdown-timeout-ms", {"removal": "1000", "timeout": "8000"}.get(departure, "200000")]
    numbers = [b"%03d" % number for number in range(48)]
    with Network(cluster) as network, cluster:
        client = connect(host)
        fill(client, "jobs", [number + FILLER for number in numbers])
        client.close()
        # The proxy forwards 64 KiB per delay, so the backlog takes longer than the new host pauses.
        network.delays_s[host] = 0.05
        if departure == "removal":
            status, output = other.ask("nodes", "remove", host.name, "--wait", "0")
            assert status == 0, output
        else:
            host.process.terminate()
        eventually(lambda: "saved the messages" in host.log_path.read_text(), "the backlog is saved", 120)
        if departure == "crash":
            observer = connect(other)
            eventually(lambda: observer.ready(1, "jobs") >= 12, "three batches have arrived", 120)
            host.kill()
        else:
            assert host.process.wait(timeout=200) == 0
        is_interrupted = departure in ("timeout", "crash")
        assert bool(saved_files(host)) == is_interrupted
        if is_interrupted:
            network.heal()
            start(host)
        eventually(lambda: not saved_files(host), "nothing is left")
        taken = [number for number, _ in take_all(other, "jobs")]
        assert list(dict.fromkeys(taken)) == numbers
        assert len(taken) - len(numbers) <= (4 if is_interrupted else 0), "only the batch in flight"


def test_an_auto_delete_queue_without_consumers_outlasts_a_restart_of_all_nodes(cluster):
    host = cluster.nodes[0]
    client = connect(host)
    fill(client, "waiting", BODIES, auto_delete=True)
    fill(client, "consumed", BODIES, auto_delete=True)
    client.consume(1, "consumed")
    stop_last(host)
    start(*cluster.nodes)
    eventually(lambda: not saved_files(host), "the messages have returned")
    assert take_all(host, "waiting") == [(body, False) for body in BODIES]
    client = connect(host)
    client.send(1, "queue.declare", queue="consumed", passive=True)
    client.expect("channel.close", 1, reply_code=404)


@pytest.mark.parametrize("restarts_again", [False, True])
def test_an_auto_delete_queue_waits_for_a_node_that_returns_late(cluster, restarts_again):
    host, *others = cluster.nodes
    client = connect(host)
    fill(client, "jobs", BODIES, auto_delete=True)
    client.close()
    stop_last(host)
    start_and_take_over(others)
    if restarts_again:
        for node in others:
            node.kill()
        start(*others)
    start(host)
    eventually(lambda: not saved_files(host), "the messages have returned")
    assert take_all(host, "jobs") == [(body, False) for body in BODIES]


def test_moved_queues_outlast_a_restart_without_the_node_that_has_their_messages(cluster):
    host, *others = cluster.nodes
    host.restart("--shutdown-timeout-ms", "10000")
    client = connect(host)
    fill(client, "plain", BODIES)
    fill(client, "auto-delete", BODIES, auto_delete=True)
    client.close()
    # An unhealthy node takes the queues, but not their messages.
    options = [node.options.copy() for node in others]
    for node in others:
        node.restart("--memory-high-watermark", "1MB")
    eventually(
        lambda: problems.listed(host).get("low_memory", {}).get("count") == 2, "both are low on memory", 60
    )
    assert host.stop() == 0
    assert saved_files(host)
    for node, original in zip(others, options, strict=True):
        node.kill()
        node.options = original
    start(*others)
    status, output = others[0].ask("nodes", "remove", host.name, "--wait", "0")
    assert status != 0 and "--force" in output, output
    start(host)
    eventually(lambda: not saved_files(host), "the messages have returned")
    for queue in "plain", "auto-delete":
        assert take_all(host, queue) == [(body, False) for body in BODIES]


def test_saved_messages_that_no_healthy_node_can_take_are_kept_and_reported(cluster):
    host, *others = cluster.nodes
    host.restart("--shutdown-timeout-ms", "10000")
    client = connect(host)
    fill(client, "jobs", BODIES, auto_delete=True)
    client.close()
    options = [node.options.copy() for node in others]
    for node in others:
        node.restart("--memory-high-watermark", "1MB")
    eventually(
        lambda: problems.listed(host).get("low_memory", {}).get("count") == 2, "both are low on memory", 60
    )
    assert host.stop() == 0
    assert saved_files(host)
    problems.reported(others[0], "saved_messages", host.name)
    status, output = others[0].ask("nodes", "remove", host.name, "--wait", "0")
    assert status != 0 and "--force" in output, output

    start(host)
    for node, original in zip(others, options, strict=True):
        assert node.stop() == 0
        node.options = original
        start(node)
    eventually(lambda: not saved_files(host), "the messages have returned")
    problems.cleared(others[0], "saved_messages")
    assert take_all(host, "jobs") == [(body, False) for body in BODIES]


def test_a_corrupt_file_is_reported_until_it_is_deleted(cluster):
    host, other, _ = cluster.nodes
    client = connect(host)
    fill(client, "jobs", [body + FILLER for body in BODIES[:6]])
    client.close()
    path = stop_last(host)
    content = bytearray(path.read_bytes())
    content[-100] ^= 1
    path.write_bytes(content)
    start(*cluster.nodes)
    problems.reported(other, "corrupt_saved_messages", path.name)
    assert take_all(host, "jobs") == [(body, False) for body in BODIES[:4]]
    path.unlink()
    problems.cleared(other, "corrupt_saved_messages")


def test_a_backlog_moves_even_if_the_disk_is_too_full_to_save_it(binary, tmp_path):
    cluster = Cluster(binary, tmp_path)
    other, _, host = cluster.nodes
    for node in cluster.nodes:
        node.options += ["--shards", "1"]
    host.options += ["--shutdown-timeout-ms", "200000"]
    use_private_disk(host, 2, "saved-messages")
    numbers = [b"%03d" % number for number in range(48)]
    with cluster:
        client = connect(host)
        fill(client, "jobs", [number + FILLER for number in numbers])
        client.close()
        # No node can take the backlog at first, so the part that fits on the disk is kept until one can.
        for node in cluster.nodes[:2]:
            node.restart("--memory-high-watermark", "1MB")
        eventually(
            lambda: problems.listed(host).get("low_memory", {}).get("count") == 2,
            "both are low on memory",
            60,
        )
        host.process.terminate()
        eventually(lambda: "No space left" in host.log_path.read_text(), "the save fails", 60)
        assert "deleted the incomplete save" not in host.log_path.read_text()
        other.restart()
        assert host.process.wait(timeout=200) == 0
        assert "deleted the incomplete save" in host.log_path.read_text()
        assert [number for number, _ in take_all(other, "jobs")] == numbers
