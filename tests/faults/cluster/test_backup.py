"""A copy of a running cluster becomes another one, with other names, and nothing is missing in it."""

import json
import subprocess
import threading

import pytest
from kit import amqp
from kit import cluster as clusters
from kit.wait import eventually

from .test_members import wait_settled

STILL = 800  # messages that lie in their queue
BARRIER = b"barrier"


def run(binary, *arguments):
    command = [str(binary), *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


def connect(node):
    client = amqp.Client(*node.address)
    client.login()
    client.confirm_channel(1)
    return client


class Mover(threading.Thread):
    """Takes messages from one queue, publishes them to another, and acknowledges them once they are confirmed
    there: at any moment each is in one of the two."""

    def __init__(self, node, count):
        super().__init__(daemon=True)
        self.client, self.count, self.moved, self.errors = connect(node), count, 0, []

    def run(self):
        try:
            while self.moved < self.count:
                got = self.client.get(1, "from")
                self.client.publish_confirmed(1, "", "to", got.body)
                self.client.send(1, "basic.ack", delivery_tag=got.delivery_tag, multiple=False)
                # An ack has no response, but it is committed before a later publish to its queue.
                self.client.publish_confirmed(1, "", "from", BARRIER)
                self.moved += 1
        except Exception as error:
            self.errors.append(error)


def everything_in(node, *queues):
    """Consumes each queue up to a marker. A `basic.get` for each message takes minutes on a busy machine."""
    client, found, marker = connect(node), [], b"end of the queue"
    for queue in queues:
        client.publish_confirmed(1, "", queue, marker)
        client.consume(1, queue, no_ack=True)
        found += iter(lambda: client.deliveries(1)[0].body, marker)
    client.close()
    return found


@pytest.mark.limit(300)
def test_a_cluster_is_copied_while_it_serves_and_lives_again_under_other_names(binary, cluster, tmp_path):
    client = connect(cluster.nodes[0])
    for queue in ("still", "from", "to"):
        client.declare(1, queue, durable=True)
    bodies = [b"%d" % number for number in range(STILL)]
    client.publish_confirmed(1, "", "still", *bodies)
    client.publish_confirmed(1, "", "from", *bodies)
    mover = Mover(cluster.nodes[1], STILL)
    mover.start()
    eventually(lambda: mover.moved > 20, "messages move")

    backup = tmp_path / "backup"
    before = mover.moved
    status, said = cluster.nodes[2].ask("backup", str(backup))
    assert status == 0, said
    eventually(lambda: mover.moved > before, "messages go on moving")
    assert not mover.errors, mover.errors

    other = clusters.Cluster(binary, tmp_path / "other", size=1)
    other.nodes[0].name = "elsewhere"
    made = run(binary, "restore", backup, "--data-dir", other.nodes[0].data_path)
    assert made.returncode == 0, made.stderr
    with other:
        other.add_node("second")
        other.add_node("third")
        other.wait_ready()
        wait_settled(other, 3)
        assert {node["name"] for node in other.nodes[0].http("/api/nodes")} == {
            "elsewhere",
            "second",
            "third",
        }
        assert everything_in(other.nodes[2], "still") == bodies, "all, in their order"
        moving = [body for body in everything_in(other.nodes[1], "from", "to") if body != BARRIER]
        assert set(moving) == set(bodies), f"{len(set(bodies) - set(moving))} are missing"
        assert len(moving) - len(bodies) <= 1, "only the message between two steps is in both"


def test_a_backup_has_format_2(binary, single, tmp_path):
    backup, client = tmp_path / "backup", connect(single.nodes[0])
    client.declare(1, "queue", durable=True)
    client.publish_confirmed(1, "", "queue", b"body")
    assert single.nodes[0].ask("backup", str(backup))[0] == 0
    assert json.loads((backup / "backup.json").read_text())["format"] == 2
    assert run(binary, "restore", backup, "--data-dir", tmp_path / "new").returncode == 0


def test_a_damaged_or_unfinished_backup_is_refused_and_a_used_directory_too(binary, single, tmp_path):
    backup, target = tmp_path / "backup", tmp_path / "new"
    assert single.nodes[0].ask("backup", str(backup))[0] == 0
    status, said = single.nodes[0].ask("backup", str(backup))
    assert (status, "exists" in said) == (1, True), said

    used = run(binary, "restore", backup, "--data-dir", single.nodes[0].data_path)
    assert (used.returncode, "already contains a node" in used.stderr) == (1, True), used.stderr

    catalogue = backup / "catalogue"
    whole = catalogue.read_bytes()
    catalogue.write_bytes(whole[:-1] + bytes([whole[-1] ^ 1]))
    damaged = run(binary, "restore", backup, "--data-dir", target)
    assert (damaged.returncode, "catalogue is corrupt" in damaged.stderr) == (1, True), damaged.stderr
    assert not target.exists()

    listed = json.loads((backup / "backup.json").read_text())
    listed["files"][0]["name"] = "../../etc/passwd"
    (backup / "backup.json").write_text(json.dumps(listed))
    strange = run(binary, "restore", backup, "--data-dir", target)
    assert (strange.returncode, "invalid file name" in strange.stderr) == (1, True), strange.stderr
    (backup / "backup.json").unlink()
    assert run(binary, "restore", backup, "--data-dir", target).returncode == 1
