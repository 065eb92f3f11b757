"""What a promotion keeps, and restores from a standby."""

import subprocess
import threading

import pytest
from kit import amqp, standby
from kit.link import Link
from kit.wait import eventually

from .standby_steps import bodies_of, connected, fill, numbered


def restore(binary, directory, source, is_standby=True):
    restored = standby.cluster(binary, directory, size=1)
    command = [binary, "restore", source, "--data-dir", restored.nodes[0].data_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, "the data is a standby's" in done.stdout) == (0, is_standby), done
    return restored


def assert_holds(cluster, bodies):
    """Polls, because a new leader briefly withholds the messages that may have been delivered."""
    found = set()

    def probe():
        found.update(bodies_of(cluster, "from"), bodies_of(cluster, "to"))
        assert found == set(bodies)
        return True

    eventually(probe, "every message is in one of the queues")


def names(cluster):
    """Returns the cluster's name in the HTTP API, and the one that a client is sent."""
    client = amqp.Client(*cluster.nodes[0].address)
    try:
        return cluster.ask("/api/overview")["cluster_name"], client.start().server_properties["cluster_name"]
    finally:
        client.abort()


def test_a_promotion_keeps_auto_delete_queues_and_the_names(binary, tmp_path):
    with (
        standby.cluster(binary, tmp_path / "east", size=1, shards=2) as east,
        standby.cluster(
            binary, tmp_path / "west", size=1, shards=2, options=["--cluster-name", "west"]
        ) as west,
    ):
        before = names(east)
        standby.pair(east, west)
        eventually(lambda: west.ask("/api/overview")["cluster_name"] == before[0], "the standby has the name")
        for primary, successor, force in (east, west, False), (west, east, True):
            with connected(primary) as consumer, connected(primary) as publisher:
                consumer.declare(1, "jobs", durable=True, auto_delete=True)
                consumer.consume(1, "jobs")
                publisher.publish_confirmed(1, "", "jobs", b"job")
                standby.wait_for_cut(successor)
                if force:
                    primary.nodes[0].kill()
                standby.promote(successor, force=force)
            assert names(successor) == before
        with connected(east) as client:
            client.consume(1, "jobs", no_ack=True)
            assert [delivery.body for delivery in client.deliveries(2)] == [b"job", b"job"]
        eventually(lambda: not east.ask("/api/queues"), "the queue is deleted after its next consumer")


def test_a_standby_is_restored_from_its_backup_and_from_its_data_directory(binary, tmp_path):
    bodies, moved, stop = numbered("moving", 300), [], threading.Event()

    def move(client):
        """Each message is always in at least one of the two queues."""
        queues = ["from", "to"]
        while not stop.is_set():
            if got := client.get(1, queues[0]):
                client.publish_confirmed(1, "", queues[1], got.body)
                client.send(1, "basic.ack", delivery_tag=got.delivery_tag)
                moved.append(got.body)
            else:
                queues.reverse()

    with (
        standby.cluster(binary, tmp_path / "east", size=1, shards=2) as east,
        standby.cluster(binary, tmp_path / "west", size=1, shards=3) as west,
    ):
        fill(east, "from", bodies)
        fill(east, "to", [])
        standby.pair(east, west)
        with connected(east) as client:
            mover = threading.Thread(target=move, args=[client], daemon=True)
            mover.start()
            eventually(lambda: len(moved) > 20, "messages move")
            standby.wait_for_cut(west)
            code, output = west.nodes[0].ask("backup", str(tmp_path / "backup"))
            west.nodes[0].kill()
            stop.set()
            mover.join()
        assert code == 0, output
    for name, source in ("of-backup", tmp_path / "backup"), ("of-directory", west.nodes[0].data_path):
        with restore(binary, tmp_path / name, source) as restored:
            assert (standby.status(restored)["state"], standby.status(restored)["stage"]) == (
                "primary",
                "unpaired",
            )
            assert_holds(restored, bodies)


@pytest.mark.parametrize("is_promoted", [False, True])
def test_a_restore_keeps_the_cut_and_fences_the_former_primary_only_at_a_rejoin(
    binary, tmp_path, is_promoted
):
    with (
        standby.cluster(binary, tmp_path / "east", size=1, shards=1) as east,
        standby.cluster(binary, tmp_path / "west", size=1, shards=1) as west,
        Link(east) as there,
        Link(west) as back,
    ):

        def publish(body):
            fill(east, "orders", [body])
            fill(east, "log", [body], {"x-queue-type": "stream"})

        publish(b"shipped")
        standby.pair(east, west, "--primary-address", there.address, "--standby-address", back.address)
        there.cut()
        back.cut()
        publish(b"stranded")
        if is_promoted:
            standby.promote(west, force=True)
        west.nodes[0].stop()
        there.heal()
        with restore(binary, tmp_path / "restored", west.nodes[0].data_path, not is_promoted) as restored:
            assert standby.status(east)["state"] == "primary"
            assert standby.rejoin(east, restored, tmp_path / "saved")["unshipped"] == 2
            standby.succeed(restored, "replay", tmp_path / "saved")
            assert bodies_of(restored, "orders") == [b"shipped", b"stranded"]
