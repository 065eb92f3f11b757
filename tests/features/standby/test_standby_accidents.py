"""Interrupted copies, a one-way link, a reverted primary, and a former primary that returns late."""

import json
import os
import shutil
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import amqp10, problems, standby, stream
from kit.amqp10_codec import message
from kit.link import Link
from kit.stream_codec import Batch
from kit.wait import eventually

from .standby_steps import assert_equal, assert_refused, bodies_of, connected, fill, numbered

MIB = 1 << 20


class MeteredLink(Link):
    """Cuts itself once a connection has carried `limit` bytes."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self.carried, self.limit = Counter(), float("inf")

    def _send(self, target, data):
        self.carried[target] += len(data)
        if self.carried[target] > self.limit:
            self.cut()
        super()._send(target, data)


def region(binary, directory):
    return stream.speak_streams(standby.cluster(binary, directory, size=1, shards=1))


def streaming(cluster):
    connection = stream.Connection(("127.0.0.1", cluster.nodes[0].stream_port))
    connection.login()
    return connection


def name_of(cluster):
    return cluster.ask("/api/overview")["cluster_name"]


def shard_log(cluster):
    (member,) = cluster.ask("/api/queues/quorum/%2F/orders/status")
    return {name.lower().replace(" ", "_"): value for name, value in member.items()}


def purge_log(cluster):
    """Writes more than a primary without a standby retains, and has the shutdown's checkpoint purge it."""
    standby.succeed(cluster, "remove")
    with connected(cluster) as client:
        client.declare(1, "filler", durable=True)
        for size in [1] * 100 + [MIB] * 6:
            client.publish_confirmed(1, "", "filler", os.urandom(size))
        client.call(1, "queue.purge", queue="filler")
    cluster.nodes[0].stop()
    cluster.nodes[0].start()
    cluster.nodes[0].wait_ready()


def test_a_copy_resumes_and_a_promotion_needs_both_directions(binary, tmp_path):
    with (
        region(binary, tmp_path / "east") as east,
        region(binary, tmp_path / "west") as west,
        MeteredLink(east) as there,
        Link(west) as back,
        ThreadPoolExecutor() as pool,
    ):
        backlog = [os.urandom(MIB) for _ in range(20)]
        for body in backlog:
            fill(east, "orders", [body])
        there.limit = 11 * MIB
        back.cut()
        addresses = ["--primary-address", there.address, "--standby-address", back.address]
        pool.submit(standby.run, west, "start", standby.url(east, "guest:guest"), *addresses)
        eventually(lambda: there.is_cut, "the copy is interrupted")
        status = standby.wait_for(west, lambda status: status["received_bytes"] > 8 * MIB, "a part is stored")
        assert status["stage"] == "copying"
        assert problems.reported(east.nodes[0], "standby_copying")["in_progress"]
        with connected(east) as client:
            assert client.get(1, "orders", no_ack=True).body == backlog[0]
        east.nodes[0].kill()
        east.nodes[0].start()
        east.nodes[0].wait_ready()
        there.limit = float("inf")
        there.heal()
        assert standby.wait_for_cut(west)["received_bytes"] < 23 * MIB
        problems.cleared(east.nodes[0], "standby_copying")
        assert_equal(west)

        assert_refused(
            west, "promote", cause=f"cannot connect to the standby at {back.address}", watched=[east]
        )
        back.heal()
        standby.promote(west)
        assert bodies_of(west, "orders")[-19:] == backlog[1:]


def test_a_standby_keeps_its_data_when_the_primary_is_reverted(binary, tmp_path):
    with (
        region(binary, tmp_path / "east") as east,
        region(binary, tmp_path / "west") as west,
        Link(east) as link,
    ):
        node = east.nodes[0]

        def publish(bodies):
            node.start()
            node.wait_ready()
            for body in bodies:
                fill(east, "orders", [body])

        fill(east, "orders", [])
        standby.pair(east, west, "--primary-address", link.address)
        node.stop()
        shutil.copytree(node.data_path, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
        publish(numbered("lost", 3))
        standby.wait_for_cut(west)
        link.cut()
        node.kill()
        shutil.rmtree(node.data_path)
        shutil.move(tmp_path / "snapshot", node.data_path)
        # The log is longer than before when the standby next sees it.
        publish(numbered("new", 20))
        link.heal()
        for cluster in (east, west):
            (promote,) = problems.commands(
                problems.reported(cluster.nodes[0], "standby_error", "gone backwards")
            )

        # The primary can rejoin even after it has given up its standby.
        standby.succeed(east, "remove")
        problems.run(west.nodes[0], promote)
        problems.cleared(west.nodes[0], "standby_error")
        standby.rejoin(east, west, tmp_path / "saved")
        standby.succeed(west, "replay", tmp_path / "saved")
        assert bodies_of(west, "orders") == numbered("lost", 3) + numbered("new", 20)


@pytest.mark.parametrize(("is_purged", "is_noticed"), [(False, False), (True, False), (True, True)])
def test_a_revert_loses_nothing_after_a_purge_or_an_early_promotion(binary, tmp_path, is_purged, is_noticed):
    with (
        region(binary, tmp_path / "east") as east,
        region(binary, tmp_path / "west") as west,
        Link(east) as link,
    ):
        node = east.nodes[0]

        def publish(*bodies):
            fill(east, "orders", bodies, {"x-queue-type": "quorum"})
            fill(east, "log", bodies, {"x-queue-type": "stream"})

        publish()
        standby.pair(east, west, "--primary-address", link.address)
        eventually(lambda: name_of(west) == name_of(east), "the standby has the last change of the catalogue")
        # Without a restart, only the shard's log grows after the snapshot.
        node.pause()
        shutil.copytree(node.data_path, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
        node.resume()
        for body in numbered("lost", 10):
            publish(body)
        standby.wait_for_cut(west)
        link.cut()
        shipped = shard_log(east)["last_log_index"]
        node.kill()
        shutil.rmtree(node.data_path)
        shutil.move(tmp_path / "snapshot", node.data_path)
        node.start()
        node.wait_ready()
        assert bodies_of(east, "orders") == []
        if is_purged:
            purge_log(east)
            eventually(lambda: shard_log(east)["snapshot_index"] > shipped, "the compared entry is purged")
        publish(b"new")
        if is_noticed:
            link.heal()
            standby.pair(east, west, "--primary-address", link.address)
            standby.wait_for(west, lambda status: "gone backwards" in str(status["error"]), "it is reported")
        standby.promote(west, force=True)
        assert standby.rejoin(east, west, tmp_path / "saved")["unshipped"] == 2
        standby.succeed(west, "replay", tmp_path / "saved")
        assert bodies_of(west, "orders") == [*numbered("lost", 10), b"new"]


def test_a_replaced_former_primary_is_fenced_and_its_messages_are_replayed_unchanged(binary, tmp_path):
    with (
        region(binary, tmp_path / "east") as east,
        region(binary, tmp_path / "west") as west,
        region(binary, tmp_path / "north") as north,
        Link(east) as there,
        Link(west) as back,
    ):
        native, batch = message(value={"total": 42}, subject="paid"), Batch.of([b"first", b"second"])
        fill(east, "orders", [b"shipped"])
        standby.pair(east, west, "--primary-address", there.address, "--standby-address", back.address)
        with streaming(east) as connection, amqp10.Connection(east.nodes[0].address) as client:
            connection.create("ledger")
            publisher = connection.publisher("ledger", "billing")
            publisher.store(b"shipped")
            standby.wait_for_cut(west)
            there.cut()
            back.cut()
            publisher.store(b"resent", b"displaced", native, batch)
            client.login()
            client.session().sender(amqp10.queue_address("orders")).store(native)
        standby.promote(west, force=True)
        assert bodies_of(west, "orders") == [b"shipped"]
        with streaming(west) as connection:
            connection.publisher("ledger", "billing").store(b"resent", b"new", ids=[2, 3])
        standby.succeed(west, "remove")
        standby.pair(west, north)
        there.heal()
        standby.wait_for_state(east, "fenced")

        # The cut outlives the next promotion too.
        standby.promote(north)
        standby.wait_for(north, lambda status: status["connected"], "the west follows")
        file = tmp_path / "saved"
        refused = standby.run(east, "rejoin", standby.url(north, "guest:guest"), "--file", file)
        assert (refused.returncode, "already has a standby" in refused.stderr) == (1, True), refused
        lines = [json.loads(line) for line in file.read_text().splitlines()]
        assert [line["queue"] for line in lines] == ["orders"] + ["ledger"] * 5

        edited = [line | {"original": line["original"] | {"body_base64": "AAAA"}} for line in lines]
        (tmp_path / "edited").write_text("\n".join(map(json.dumps, edited)))
        assert "Replayed 0 of 6" in standby.run(north, "replay", tmp_path / "edited").stdout
        standby.succeed(north, "replay", file)
        with streaming(north) as connection, amqp10.Connection(north.nodes[0].address) as client:
            assert connection.sequence("billing", "ledger") == 5
            subscription, entries = connection.subscribe("ledger"), []
            while len(entries) < 6:
                entries += subscription.chunk().entries
            assert entries == [b"shipped", b"resent", b"new", b"displaced", native, batch]
            client.login()
            assert (
                client.session()
                .receiver(amqp10.queue_address("orders"), 1)
                .receive()
                .payload.endswith(native)
            )

        # A connected producer keeps its connection and its next ids.
        with streaming(north) as connection:
            connection.create("live")
            publisher = connection.publisher("live", "billing")
            publisher.store(b"before")
            file.write_text(json.dumps(lines[1] | {"queue": "live"}))
            standby.succeed(north, "replay", file)
            publisher.store(b"after")
            subscription = connection.subscribe("live")
            assert [subscription.chunk().entries for _ in range(3)] == [[b"before"], [b"resent"], [b"after"]]

        standby.succeed(north, "remove")
        assert standby.rejoin(east, north, tmp_path / "again")["unshipped"] == len(lines)
        assert_equal(east)
