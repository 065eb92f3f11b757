"""`warren shards recover`: one shard restarts from its last copy, while the others keep serving."""

import json
import subprocess
import time
from dataclasses import dataclass

import pytest
from kit import amqp, problems, standby, stream
from kit.cluster import Node
from kit.http import http
from kit.network import Network
from kit.stream_codec import Key
from kit.wait import eventually

pytestmark = pytest.mark.limit(400)

SHARDS = 5  # the replicas are then balanced from the start, and none moves
KEPT, LOST, NEW = ([f"{word}-{number}".encode() for number in range(3)] for word in ("kept", "lost", "new"))


def open_channel(node):
    client = amqp.Client(*node.address, timeout_s=90)
    client.login()
    client.confirm_channel(1)
    return client


def shard_on(node, number=1):
    return next(one for one in node.http("/api/warren/shards") if one["shard"] == number)


def wait_settled(node):
    def probe():
        shards = [one for one in node.http("/api/warren/shards") if one["shard"]]
        return all(one["leader"] and one["settled"] for one in shards) and shard_on(node)

    return eventually(probe, "all shards are settled", 120)


def declare_on_every_shard(client, name, **options):
    """Declares NAME-1 on shard 1, and so on. A new queue goes to the first of the least loaded shards."""
    for shard in range(1, SHARDS + 1):
        client.declare(1, f"{name}-{shard}", durable=True, **options)


def recover(node, *options, shard=1):
    return node.ask("shards", "recover", str(shard), *options)


def bodies(messages):
    return [message.body for message in messages]


@dataclass
class Accident:
    """The roles of five nodes when shard 1 loses its majority."""

    survivor: Node
    victims: list
    home: Node  # has no replica of shard 1
    other_shard: int  # keeps its majority

    @classmethod
    def plan(cls, cluster):
        wait_settled(cluster.nodes[0])
        members = {one["shard"]: one["members"] for one in cluster.shards()}
        survivor, other = next(
            (name, shard)
            for name in members[1]
            for shard, others in members.items()
            if len(set(members[1]) & set(others) - {name}) < 2
        )
        victims = [cluster.node(name) for name in members[1] if name != survivor]
        home = next(node for node in cluster.nodes if node.name not in members[1])
        return cls(cluster.node(survivor), victims, home, other)

    def stop_survivor(self):
        """The survivor has everything so far, and nothing that follows."""
        last = max(shard_on(node)["last_log"] for node in self.victims)
        eventually(lambda: shard_on(self.survivor)["last_log"] >= last, "the survivor has caught up")
        self.survivor.stop()

    def lose_majority(self):
        for node in self.victims:
            node.kill()
        self.survivor.start()
        for node in self.victims:
            problems.reported(self.home, "node_down", node.name)
        # The node itself waits 30 s for the shard's leader before it is ready.
        eventually(
            lambda: self.survivor.name not in problems.listed(self.home)["node_down"]["trouble"],
            "it is back",
            60,
        )
        eventually(lambda: recover(self.home, "--dry-run")[0] == 0, "the metadata group has a leader", 60)
        return problems.reported(self.home, "majority_lost", "1")


def salvaged(binary, directory, tmp_path):
    """Follows the runbook, and returns the queue and the payload of each message."""
    spare = standby.cluster(binary, tmp_path / "spare", size=1)
    restore = [binary, "restore", directory, "--hold", "--data-dir", spare.nodes[0].data_path]
    subprocess.run(restore, check=True, capture_output=True)
    with spare:
        standby.succeed(spare, "export", tmp_path / "all.jsonl")
    lines = map(json.loads, (tmp_path / "all.jsonl").read_text().splitlines())
    return [(line["queue"], line["payload"].encode()) for line in lines]


def test_a_shard_restarts_from_its_last_copy_and_its_old_majority_never_serves_again(binary, tmp_path):
    cluster = standby.cluster(binary, tmp_path, size=5, shards=SHARDS).without_locality()
    with Network(cluster) as network, cluster:
        accident = Accident.plan(cluster)
        home, victims = accident.home, accident.victims
        publisher, consumer, getter, other = (open_channel(home) for _ in range(4))
        declare_on_every_shard(publisher, "orders")
        # The survivor never sees a message of this queue, so new messages get the positions of lost ones.
        declare_on_every_shard(publisher, "late")
        publisher.publish_confirmed(1, "", "orders-1", *KEPT)
        accident.stop_survivor()
        publisher.publish_confirmed(1, "", "orders-1", *LOST)
        publisher.publish_confirmed(1, "", "late-1", *LOST)
        consumer.consume(1, "orders-1")
        old = consumer.deliveries(6)
        assert bodies(old) == KEPT + LOST
        old_gets = [getter.get(1, "late-1") for _ in LOST]
        problem = accident.lose_majority()

        waiting = open_channel(home)
        waiting.publish(1, "", "orders-1", b"waiting")
        other.publish_confirmed(1, "", f"orders-{accident.other_shard}", b"served")
        assert other.get(1, f"orders-{accident.other_shard}").body == b"served"

        status, plan = home.ask(*problems.commands(problem, SHARD="1")[-1][1:])
        assert status == 0, plan
        assert "2 queues on shard 1: 'orders-1', 'late-1' in vhost '/'" in plan
        assert f"from the copy on {accident.survivor.name} (last write at 20" in plan
        assert all(node.name in plan for node in victims)
        status, output = recover(home)
        assert (status, "use --force" in output, "'orders-1'" in output) == (1, True, True), output
        assert http(home, "POST", "/warren/shards/1/recover")[0] == 409
        assert len(shard_on(home)["members"]) == 3 and not shard_on(home)["leader"]

        status, output = recover(home, "--force")
        assert (status, "'orders-1'" in output) == (0, True), output
        waiting.expect("basic.ack", 1)
        # The shard has lost the end of this publisher's sequence.
        publisher.publish_confirmed(1, "", "orders-1", *NEW)
        publisher.publish_confirmed(1, "", "late-1", *NEW)
        again = consumer.deliveries(7)
        assert bodies(again) == [*KEPT, b"waiting", *NEW]
        assert [message.redelivered for message in again] == [True] * 3 + [False] * 4
        new_gets = [getter.get(1, "late-1") for _ in NEW]
        assert bodies(new_gets) == NEW
        for client, void, current in ((consumer, old, again), (getter, old_gets, new_gets)):
            client.send(1, "basic.ack", delivery_tag=void[-1].delivery_tag, multiple=True)
            client.send(1, "basic.ack", delivery_tag=current[0].delivery_tag)
            client.close()
        expected = {"orders-1": [*KEPT[1:], b"waiting", *NEW], "late-1": NEW[1:]}
        for queue, messages in expected.items():
            eventually(lambda q=queue, m=messages: other.ready(1, q) == len(m), f"{queue} has its messages")

        status, output = recover(home, "--force")
        assert (status, "has a majority" in output) == (1, True), output
        assert "Recover a shard" in home.ask("timeline")[1]
        audited = [line for line in home.log_path.read_text().splitlines() if "/shards/1/recover" in line]
        assert any(f"restarted from the copy on {accident.survivor.name}" in line for line in audited)
        eventually(lambda: len(shard_on(home)["members"]) == 3 and shard_on(home)["settled"], "it grows", 120)

        # The old majority returns, and elects a leader before it reaches any other node.
        for victim in victims:
            for node in cluster.running():
                network.partition(victim, node)
        for victim in victims:
            victim.log_path.write_text("")
            victim.start()
        names = [victim.name for victim in victims]
        eventually(
            lambda: all(shard_on(one)["leader"] in names for one in victims), "they elect a leader", 90
        )
        for victim in victims:
            with pytest.raises((OSError, amqp.ClosedByPeer, amqp.Unexpected)):
                amqp.Client(*victim.address, timeout_s=2).login()
        network.heal()
        kept_in = [victim.data_path / "salvage/shard-1-generation-0" for victim in victims]
        eventually(lambda: all(path.exists() for path in kept_in), "their replicas are set aside", 120)
        cluster.wait_ready()
        for victim in victims:
            lines = victim.log_path.read_text().splitlines()
            hosted = [line for line in lines if "became shard leader" in line and "shard=1 " in line]
            assert all(int(line.split("term=")[1].split()[0]) > 10**8 for line in hosted), hosted

        # The shard moves to both of them, and one of them leads it.
        for node in cluster.nodes:
            if node not in victims and node is not home:
                assert http(home, "POST", f"/warren/nodes/{node.name}/drain", {})[0] == 204
        eventually(lambda: set(wait_settled(home)["members"]) == {*names, home.name}, "it has moved", 120)
        home.kill()
        reader = open_channel(victims[0])
        assert {queue: reader.get_all(1, queue) for queue in expected} == expected

    found = salvaged(binary, kept_in[0], tmp_path)
    assert found == [("orders-1", body) for body in KEPT + LOST] + [("late-1", body) for body in LOST]


def test_every_kind_of_queue_works_after_a_recovery_and_a_standby_copies_the_shard_again(binary, tmp_path):
    kinds = {
        "quorum": {"x-queue-type": "quorum"},
        "priority": {"x-max-priority": 5},
        "grouped": {"x-group-by": "routing-key"},
        "limited": {"x-max-length": 100, "x-message-ttl": 3_600_000},
        "stream": {"x-queue-type": "stream"},
    }
    with (
        stream.speak_streams(standby.cluster(binary, tmp_path / "east", size=5, shards=SHARDS)) as east,
        standby.cluster(binary, tmp_path / "west", size=1, shards=SHARDS) as west,
    ):
        accident = Accident.plan(east)
        client = open_channel(accident.home)
        for kind, arguments in kinds.items():
            declare_on_every_shard(client, kind, arguments=arguments)
        declare_on_every_shard(client, "source", arguments={"x-max-priority": 5, "x-history-ttl": 3_600_000})
        declare_on_every_shard(client, "target")
        target = f"target-{accident.other_shard}"

        def replay(messages):
            """The target has receipts for positions of a priority that the surviving copy has never seen."""
            client.publish_confirmed(1, "", "source-1", *messages, priority=3)
            client.call(1, "queue.purge", queue="source-1")
            problems.run(accident.home, ["warren", "history", "replay", "source-1", "--to", target])

        def publish(messages):
            for kind in kinds:
                client.publish_confirmed(1, "", f"{kind}-1", *messages, priority=3)

        publish(KEPT)
        standby.pair(east, west)
        accident.stop_survivor()
        publish(LOST)
        replay(LOST)
        # The standby is then ahead of the surviving copy.
        standby.wait_for_cut(west)
        reader = open_channel(accident.home)
        reader.call(1, "basic.qos", prefetch_count=10)
        reader.consume(1, "stream-1", arguments={"x-stream-offset": "first"})
        assert bodies(reader.deliveries(6)) == KEPT + LOST
        native = stream.Connection(("127.0.0.1", accident.home.stream_port)).login()
        native.subscribe("stream-1").records(6)
        accident.lose_majority()
        for shard in range(1, SHARDS + 1):
            status, output = recover(accident.home, "--force", shard=shard)
            assert status == 0 or "has a majority" in output, output
            assert shard != 1 or "streams assign the offsets of their lost messages again" in output
        publish(NEW)
        replay(NEW)
        assert client.get_all(1, target) == LOST + NEW
        # These consumers would skip the new messages, which have the offsets of the lost ones.
        reader.expect("basic.cancel", 1)
        native.expect(Key.METADATA_UPDATE)
        standby.wait_for_cut(west)
        standby.succeed(west, "verify")
        status, output = recover(west.nodes[0], "--force")
        assert (status, "this cluster is a standby" in output) == (1, True), output

        accident.survivor.restart()
        client.call(1, "basic.qos", prefetch_count=1)
        for kind in kinds:
            arguments = {"x-stream-offset": "first"} if kind == "stream" else {}
            tag = client.consume(1, f"{kind}-1", tag=kind, arguments=arguments)
            for body in KEPT + NEW:
                (message,) = client.deliveries(1)
                assert message.body == body, kind
                client.send(1, "basic.ack", delivery_tag=message.delivery_tag)
            client.call(1, "basic.cancel", consumer_tag=tag)


def test_partitioned_replicas_stay_closed_and_get_no_new_replica_until_they_are_set_aside(binary, tmp_path):
    cluster = standby.cluster(binary, tmp_path, size=5, shards=SHARDS).without_locality()
    with Network(cluster) as network, cluster:
        accident = Accident.plan(cluster)
        home, victims = accident.home, accident.victims
        names = [victim.name for victim in victims]
        for victim in victims:
            for node in cluster.nodes:
                if node is not victim:
                    network.partition(victim, node)
        eventually(lambda: recover(home, "--force")[0] == 0, "the shard is recovered", 90)
        for victim, other in (victims, reversed(victims)):
            problems.reported(victim, "node_down", other.name)
        time.sleep(6)  # a shorter partition does not count
        seen = [victim.log_path.stat().st_size for victim in victims]
        # A file in its place makes the salvage fail.
        blocked = victims[0].data_path / "salvage"
        blocked.touch()

        network.partitioned = [pair for pair in network.partitioned if pair != set(victims)]

        def has_leader():
            leaders = {shard_on(victim)["leader"] for victim in victims}
            return len(leaders) == 1 and leaders <= set(names)

        eventually(has_leader, "they elect a leader", 90)
        for victim, other in (victims, reversed(victims)):
            problems.cleared(victim, "node_down", text=other.name)
        network.heal()
        eventually(lambda: "failed to set aside" in victims[0].log_path.read_text(), "the salvage fails", 90)
        for victim, start in zip(victims, seen, strict=True):
            lines = victim.log_path.read_bytes()[start:].decode().splitlines()
            hosted = [line for line in lines if "became shard leader" in line and "shard=1 " in line]
            assert all(int(line.split("term=")[1].split()[0]) > 10**8 for line in hosted), hosted

        # Only three nodes are left for the shard, and one of them cannot take it.
        others = [node for node in cluster.nodes if node not in victims and node is not accident.survivor]
        for node in others:
            assert http(home, "POST", f"/warren/nodes/{node.name}/drain", {})[0] == 204
        eventually(
            lambda: (now := shard_on(home))["settled"] and names[1] in now["members"],
            "the other one does",
            120,
        )
        assert names[0] not in shard_on(home)["members"]


def test_a_recovery_is_refused_unless_it_is_needed_and_possible(binary, tmp_path):
    with standby.cluster(binary, tmp_path, shards=1, options=["--replication-factor", "1"]) as cluster:
        (holder,) = map(cluster.node, wait_settled(cluster.nodes[0])["members"])
        node, third = (one for one in cluster.nodes if one is not holder)

        def assert_refused(cause, shard=1):
            for option in ("--force", "--dry-run"):
                status, output = recover(node, option, shard=shard)
                assert (status, cause in output) == (1, True), output

        assert_refused("shard 1 has a majority")
        assert_refused("the cluster has no shard 2", shard=2)
        assert_refused("the cluster has no shard 0", shard=0)
        assert http(node, "POST", "/warren/shards/metadata/recover?force=true")[0] == 400
        assert http(node, "PUT", "/users/viewer", {"password": "secret", "tags": "monitoring"})[0] == 201
        assert http(node, "POST", "/warren/shards/1/recover?force=true", user="viewer:secret")[0] == 401
        holder.kill()
        eventually(lambda: "no running node has a usable copy" in recover(node, "--force")[1], "no copy", 60)
        third.kill()
        status, output = recover(node, "--force")
        assert (status, "the metadata group has no majority" in output) == (1, True), output
