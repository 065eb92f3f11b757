"""`warren restore` creates a new cluster from the data directories of stopped nodes."""

import json
import shutil
from hashlib import sha256

import pytest
from kit import cluster as clusters
from kit import problems, standby
from kit.http import http
from kit.wait import eventually

from .test_backup import connect, everything_in, run
from .test_members import wait_settled


def numbered(prefix, count):
    return [f"{prefix}-{number}".encode() for number in range(count)]


def contents(directory):
    files = (path for path in directory.rglob("*") if path.is_file())
    return {path: (path.stat().st_mtime_ns, path.read_bytes()) for path in files}


def restore(binary, directory, *sources):
    """Returns a cluster of one node that has not started, and the command's output."""
    restored = clusters.Cluster(binary, directory, size=1)
    done = run(binary, "restore", *sources, "--data-dir", restored.nodes[0].data_path)
    assert done.returncode == 0, done.stderr
    return restored, done.stdout


def assert_refused(binary, target, *sources, cause, code=1):
    done = run(binary, "restore", *sources, "--data-dir", target)
    assert (done.returncode, cause in done.stderr) == (code, True), done.stderr
    assert not target.exists()


def flip(directory, marker):
    """Corrupts the first occurrence of `marker` in a node's log."""
    path = next(path for path in sorted(directory.glob("store/log/*.log")) if marker in path.read_bytes())
    with open(path, "r+b") as file:
        file.seek(path.read_bytes().index(marker))
        file.write(bytes([marker[0] ^ 1]))


@pytest.mark.limit(300)
def test_killed_nodes_become_a_new_cluster_with_the_best_copy_of_each_shard(binary, tmp_path):
    early, late = numbered("early", 50), numbered("late", 50)
    with standby.cluster(binary, tmp_path / "old", shards=2) as old:
        first, second, outdated = old.nodes
        client = connect(first)
        client.declare(1, "orders", durable=True)
        client.publish_confirmed(1, "", "orders", *early)
        assert_refused(binary, tmp_path / "new", first.data_path, cause="a running node is using it")
        # A node proves nothing about a shard of which it has no copy yet.
        eventually(
            lambda: all(shard["applied"] for shard in outdated.http("/api/warren/shards")),
            "it has every shard",
        )
        outdated.kill()
        # Every majority now includes both other nodes.
        eventually(lambda: http(first, "PUT", "/queues/%2F/later", {"durable": True})[0] < 300, "a leader")
        client.publish_confirmed(1, "", "orders", *late)
        client.publish_confirmed(1, "", "later", b"in a later queue")
    before = contents(first.data_path)
    _, report = restore(binary, tmp_path / "outdated", outdated.data_path)
    assert "other replicas may have had later writes" in report, report
    assert "Nothing is missing" in restore(binary, tmp_path / "two", outdated.data_path, first.data_path)[1]
    assert contents(first.data_path) == before

    flip(second.data_path, b"late-25")
    sources = outdated.data_path, second.data_path, first.data_path
    restored, report = restore(binary, tmp_path / "all", *sources)
    assert f"the log in {second.data_path} is corrupt" in report, report
    with restored:
        restored.add_node()
        restored.add_node()
        restored.wait_ready()
        wait_settled(restored, 3)
        assert everything_in(restored.nodes[2], "orders", "later") == [*early, *late, b"in a later queue"]


def test_a_corrupt_log_is_salvaged_and_the_losses_are_reported(binary, tmp_path):
    bodies = numbered("message", 5)
    with standby.cluster(binary, tmp_path / "old", size=1, shards=2) as old:
        client = connect(old.nodes[0])
        for queue in ("orders", "declaration-to-lose"):
            client.declare(1, queue, durable=True)
        client.publish_confirmed(1, "", "declaration-to-lose", b"orphan")
        for body in bodies:
            client.publish_confirmed(1, "", "orders", body)
    source = old.nodes[0].data_path
    flip(source, b"message-2")
    flip(source, b"declaration-to-lose")
    # Without its database, the node has no checkpoint that could replace these entries.
    (source / "store/CURRENT").unlink()
    restored, report = restore(binary, tmp_path / "new", source)
    for line in (
        "1 log entries are lost with their messages",
        "is now 'queue-2' in vhost 'warren-recovered'",
    ):
        assert line in report, report
    with restored:
        node = restored.nodes[0]
        connect(node).declare(1, "new", durable=True)
        assert everything_in(node, "new", "orders") == bodies[:2] + bodies[3:]
        permissions = dict.fromkeys(("configure", "write", "read"), ".*")
        assert http(node, "PUT", "/permissions/warren-recovered/guest", permissions)[0] < 300
        request = {"count": 9, "ackmode": "ack_requeue_false", "encoding": "auto"}
        _, got = http(node, "POST", "/queues/warren-recovered/queue-2/get", request)
        assert [message["payload"] for message in got] == ["orphan"]


def test_unsuitable_sources_are_refused_and_leave_no_target(binary, tmp_path):
    backup, target = tmp_path / "backup", tmp_path / "new/data"
    with standby.cluster(binary, tmp_path / "one", size=1, shards=1) as one:
        assert one.nodes[0].ask("backup", str(backup))[0] == 0
    with standby.cluster(binary, tmp_path / "other", size=1, shards=1) as other:
        pass
    source, foreign = one.nodes[0].data_path, other.nodes[0].data_path
    assert_refused(binary, target, source, foreign, cause="belong to different clusters")
    assert_refused(binary, target, source, backup, cause="cannot be combined", code=2)
    assert_refused(binary, source / "inside", source, cause="must be outside")
    assert_refused(binary, target, tmp_path / "one", cause="neither a backup nor")
    shutil.rmtree(foreign / "store/log")
    (foreign / "store/CURRENT").unlink()
    assert_refused(binary, target, foreign, cause="no directory has a readable catalogue")

    # This is found only after the new store has been created.
    shard = (backup / "shard-1").read_bytes()
    (backup / "shard-1").write_bytes(shard[:-1])
    manifest = (
        (backup / "backup.json")
        .read_text()
        .replace(sha256(shard).hexdigest(), sha256(shard[:-1]).hexdigest())
    )
    (backup / "backup.json").write_text(manifest)
    assert_refused(binary, target, backup, cause="shard-1")
    assert not target.parent.exists()


def test_a_backup_is_verified_without_a_node(binary, tmp_path):
    backup = tmp_path / "backup"
    with standby.cluster(binary, tmp_path / "old", size=1, shards=2) as old:
        connect(old.nodes[0]).declare(1, "orders", durable=True)
        assert old.nodes[0].ask("backup", str(backup))[0] == 0
    done = run(binary, "backup", "--verify", backup)
    assert (done.returncode, "1 queues in 2 shards" in done.stdout) == (0, True), done

    (backup / "shard-2").write_bytes(b"")
    done = run(binary, "backup", "--verify", backup)
    assert (done.returncode, "shard-2 is corrupt" in done.stderr) == (1, True), done
    manifest = json.loads((backup / "backup.json").read_text())
    manifest["files"] = [file for file in manifest["files"] if file["shard"] != 2]
    (backup / "backup.json").write_text(json.dumps(manifest))
    done = run(binary, "backup", "--verify", backup)
    assert (done.returncode, "does not list shard 2" in done.stderr) == (1, True), done


def test_a_restored_cluster_keeps_auto_delete_queues_and_has_its_own_federation_queue(binary, tmp_path):
    options = ["--cluster-name", "production"]
    with (
        standby.cluster(binary, tmp_path / "upstream", size=1, shards=1) as upstream,
        standby.cluster(binary, tmp_path / "live", size=1, shards=1, options=options) as live,
    ):
        node, client = live.nodes[0], connect(live.nodes[0])
        client.declare(1, "jobs", durable=True, auto_delete=True)
        client.consume(1, "jobs")
        connect(node).publish_confirmed(1, "", "jobs", b"kept")
        uri = f"amqp://guest:guest@127.0.0.1:{upstream.nodes[0].amqp_port}"
        policy = {
            "pattern": "^amq.fanout$",
            "apply-to": "exchanges",
            "definition": {"federation-upstream": "up"},
        }
        assert http(node, "PUT", "/parameters/federation-upstream/%2F/up", {"value": {"uri": uri}})[0] < 300
        assert http(node, "PUT", "/policies/%2F/federate", policy)[0] < 300

        def consumers():
            return {queue["name"]: queue.get("consumers") for queue in upstream.ask("/api/queues")}

        own = "federation: amq.fanout -> production"
        eventually(lambda: consumers() == {own: 1}, "the link runs")
        assert node.ask("backup", str(tmp_path / "backup"))[0] == 0
        drill, output = restore(binary, tmp_path / "drill", tmp_path / "backup")
        assert "federation upstream 'up' in vhost '/'" in output
        with drill:
            problems.reported(drill.nodes[0], "links_held", "from up to exchange amq.fanout")
            assert consumers() == {own: 1}
            assert drill.nodes[0].ask("release")[0] == 0
            eventually(lambda: sum(filter(None, consumers().values())) == 2, "both links run", 60)
            assert consumers()[own] == 1
            consumer = connect(drill.nodes[0])
            consumer.consume(1, "jobs")
            assert consumer.deliveries(1)[0].body == b"kept"


@pytest.mark.parametrize("source", ["backup", "data directory"])
def test_a_restored_cluster_holds_its_links_to_other_brokers_until_it_is_released(binary, tmp_path, source):
    def set_shovel(node, name, uri):
        value = {"src-uri": uri, "src-queue": f"{name}-in", "dest-uri": "amqp://", "dest-queue": name}
        assert http(node, "PUT", f"/parameters/shovel/%2F/{name}", {"value": value})[0] < 300

    def running(node):
        return {one["name"] for one in node.http("/api/shovels") if one["state"] == "running"}

    with standby.cluster(binary, tmp_path / "partner", size=1, shards=1) as partner:
        address = f"127.0.0.1:{partner.nodes[0].amqp_port}"
        with standby.cluster(binary, tmp_path / "live", size=1, shards=1) as live:
            (node,) = live.nodes
            set_shovel(node, "orders", f"amqp://guest:guest@{address}")
            set_shovel(node, "local", "amqp://")
            eventually(lambda: running(node) == {"orders", "local"}, "both shovels run")
            assert node.ask("backup", str(tmp_path / "backup"))[0] == 0
            node.stop()
            path = tmp_path / "backup" if source == "backup" else node.data_path
            copy, output = restore(binary, tmp_path / "copy", path)
        assert f"  shovel 'orders' in vhost '/' (amqp://{address})\n" in output
        assert "`warren release`" in output and "'local'" not in output
        publisher = connect(partner.nodes[0])
        publisher.publish_confirmed(1, "", "orders-in", b"order")
        with copy:
            (node,) = copy.nodes
            set_shovel(node, "later", f"amqp://guest:guest@{address}")
            node.restart()
            node.wait_ready()
            eventually(lambda: running(node) == {"local", "later"}, "the other shovels run", 60)
            problems.reported(node, "links_held", "shovel orders")
            assert "link_failing" not in problems.listed(node)
            assert publisher.ready(1, "orders-in") == 1
            problems.fix(node, "links_held")
            client = connect(node)
            assert eventually(lambda: client.get(1, "orders"), "the shovel runs").body == b"order"
