"""Histories, deleted queues and replays across failovers, restarts, restores and promotions."""

import contextlib
import subprocess

import pytest
from kit import standby
from kit.programs import Program
from kit.relay import Relay
from kit.wait import eventually

from .history_vhost import HOUR_MS, Vhost, numbered, payloads, small_cluster


class Scenario:
    """Every kind of stored state: entries, an erasure, a replay, a deleted queue, a lost policy and
    parked messages."""

    def __init__(self, vhost):
        self.vhost, self.queue = vhost, vhost.declare()
        self.queue.publish("acked")
        self.queue.get()
        self.queue.wait_for_entries(1)
        self.queue.publish_and_purge("erased", "replayed", "purged")
        assert self.queue.erase(search="erased") == 1
        assert self.queue.replay(search="replayed") == (1, 0, 0)
        self.deleted = vhost.declare("deleted")
        vhost.client.call(1, "queue.bind", queue="deleted", exchange="amq.fanout")
        self.deleted.publish("held")
        self.deleted.delete()
        self.deleted.wait_for_entries(1)
        self.lost_policy = vhost.declare("lost", history_ttl=None)
        vhost.set_policy("lost", {"history-ttl": HOUR_MS})
        self.lost_policy.publish_and_purge("recorded")
        vhost.set_policy("lost", None)
        self.parking = vhost.declare("parking", history_ttl=None, message_ttl=0, dead_letter_exchange="none")
        self.parking.publish("parked")
        self.parking.wait_for_entries(1)
        # The returned message becomes an ordinary entry, and its copy is parked again.
        self.returned = vhost.declare("returned", message_ttl=0, dead_letter_exchange="none")
        self.returned.publish("again")
        self.returned.wait_for_entries(1)
        assert self.returned.replay() == (1, 0, 0)
        self.returned.wait_for_entries(2)
        unroutable = {"history_ttl": None, "message_ttl": 0, "dead_letter_exchange": "none"}
        self.emptied = vhost.declare("emptied", queue_type="classic", **unroutable)
        self.emptied.publish("kept")
        self.emptied.wait_for_entries(1)
        vhost.client.call(1, "queue.delete", queue="emptied", if_empty=True)
        self.before = self.state()
        vhost.close()

    def state(self):
        queues = self.queue, self.deleted, self.lost_policy, self.parking, self.returned, self.emptied
        return *(queue.entries() for queue in queues), self.vhost.deleted_queues()

    def check(self, node):
        self.vhost.use(node)
        assert eventually(self.state, "the history is readable") == self.before
        assert payloads(self.before[2]) == ["recorded"] and self.before[0][-1]["host"] == "127.0.0.1"
        assert self.queue.replay() == (2, 1, 0)
        assert self.queue.drain() == ["replayed", "acked", "purged"]
        # New entries follow the old ones.
        assert self.queue.wait_for_entries(6)[:3] == self.before[0]
        assert (self.deleted.undelete()["bindings"], self.deleted.drain()) == (1, ["held"])
        assert self.emptied.replay(to=self.queue.name) == (1, 0, 0)
        assert self.queue.drain() == ["kept"]
        # Only a message that the store still knows as parked is erased by this policy.
        assert payloads(self.before[3]) == ["parked"]
        self.vhost.set_policy("parking", {"parked-ttl": 0})
        self.parking.wait_for_entries(0)
        self.vhost.set_policy("returned", {"parked-ttl": 0})
        self.returned.wait_for_entries(1)


def wait_for_shards(cluster, condition, what):
    eventually(lambda: all(map(condition, cluster.shards())), what, 90, every_s=0.2)


@pytest.mark.parametrize("victim", ["source", "destination"])
def test_a_replay_continues_after_its_leader_is_killed(vhost, cluster, victim):
    """The leader dies after it has replayed some messages, and before the command has its response."""
    wait_for_shards(
        cluster, lambda shard: shard["leader"] == shard["preferred"], "no leader is about to move"
    )
    source, bodies, limit = vhost.declare(), numbered(2000), 500
    for number in range(20):
        vhost.use(cluster.nodes[number % 3])
        destination = vhost.declare(f"target{number}")
        if destination.leader() is not source.leader():
            break
    leaders = {"source": source.leader(), "destination": destination.leader()}
    [home] = [node for node in cluster.nodes if node not in leaders.values()]
    vhost.use(home)
    source.publish_and_purge(*bodies)
    # The length limit keeps the first request from finishing the replay.
    vhost.set_policy(destination.name, {"max-length": limit})
    with contextlib.closing(Relay(("127.0.0.1", home.http_port))) as relay:
        relay.stall_at = b'"replayed"'
        replay = Program(
            vhost.command("history", "replay", "jobs", "--to", destination.name, port=relay.port)
        )
        try:
            eventually(lambda: relay.stalled, "the first response is discarded")
            left, appended, _ = source.replay(to=destination.name, dry_run=True)
            assert 0 < appended <= limit and left == len(bodies) - appended
            vhost.set_policy(destination.name, None)
            assert {"source": source, "destination": destination}[victim].leader() is leaders[victim]
            leaders[victim].kill()
            relay.cut()
            replay.finish()
        finally:
            replay.kill()
    received = destination.consumer(no_ack=True).deliveries(len(bodies))
    assert [delivery.body.decode() for delivery in received] == bodies
    assert sorted(payloads(destination.wait_for_entries(len(bodies)))) == bodies
    assert (source.replay(to=destination.name), destination.ready()) == ((0, len(bodies), 0), 0)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_history_survives_a_restart_of_all_nodes(vhost, cluster, end):
    scenario = Scenario(vhost)
    for node in cluster.nodes:
        node.process.terminate() if end == "stop" else node.kill()
    assert {node.process.wait(60) for node in cluster.nodes} == {0 if end == "stop" else -9}
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    scenario.check(cluster.nodes[1])


def test_a_rebuilt_node_serves_the_history(vhost, cluster):
    scenario, rebuilt = Scenario(vhost), cluster.nodes[2]
    rebuilt.kill()
    rebuilt.wipe()
    rebuilt.start()
    rebuilt.wait_ready()
    wait_for_shards(cluster, lambda shard: shard["settled"] and len(shard["members"]) == 3, "three replicas")
    # With the other nodes drained, every read comes from the new replicas.
    others = [node.name for node in cluster.nodes[:2]]
    try:
        for name in others:
            assert rebuilt.ask("nodes", "drain", name)[0] == 0
        wait_for_shards(cluster, lambda shard: shard["leader"] == rebuilt.name, "the new node leads")
        scenario.check(rebuilt)
    finally:
        for name in others:
            rebuilt.ask("nodes", "undrain", name)


@pytest.mark.parametrize("copy", ["backup", "data directory"])
def test_a_restored_cluster_has_the_history(binary, tmp_path, copy):
    with small_cluster(binary, tmp_path / "original", 1) as original:
        [node] = original.nodes
        scenario = Scenario(Vhost(node, "restored").create())
        status, output = node.ask("backup", str(tmp_path / "backup"))
        assert status == 0, output
    restored = small_cluster(binary, tmp_path / "restored", 1)
    source = tmp_path / "backup" if copy == "backup" else node.data_path
    command = [binary, "restore", source, "--data-dir", restored.nodes[0].data_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done
    with restored:
        scenario.check(restored.nodes[0])


def test_a_promoted_standby_has_the_copied_and_the_shipped_history(binary, tmp_path):
    with (
        small_cluster(binary, tmp_path / "primary", 1) as primary,
        small_cluster(binary, tmp_path / "standby", 1) as second,
    ):
        copied = Scenario(Vhost(primary.nodes[0], "copied").create())
        standby.pair(primary, second)
        shipped = Scenario(Vhost(primary.nodes[0], "shipped").create())
        standby.wait_for_cut(second)
        assert standby.succeed(second, "verify")["equal"]
        standby.promote(second)
        copied.check(second.nodes[0])
        shipped.check(second.nodes[0])
