"""Adding shards to a running cluster."""

import subprocess

import pytest
from kit import cluster as clusters
from kit import mqtt
from kit.http import http
from kit.wait import eventually

from .test_backup import everything_in
from .test_members import Load, client_of, declare, wait_settled

BODIES = [b"%d" % number for number in range(5)]
PERSISTENT = {"clean": False, "session_expiry": 3600}


def shards_of(node):
    return [shard for shard in node.http("/api/warren/shards") if shard["shard"] is not None]


def wait_led(node, total):
    def led():
        shards = shards_of(node)
        return len(shards) == total and all(shard["leader"] for shard in shards)

    eventually(led, f"{node.name} knows the leaders of {total} shards", timeout_s=60)


def fill(node, queues):
    """Declares the queues and publishes to them. Returns the shards whose logs hold the messages."""
    declare(node, queues)
    before = {shard["shard"]: shard["last_log"] for shard in shards_of(node)}
    client = client_of(node)
    for queue in queues:
        for body in BODIES:
            client.publish_confirmed(2, "", queue, body)
    client.close()

    def grown():
        found = {s["shard"] for s in shards_of(node) if s["last_log"] >= before[s["shard"]] + len(BODIES)}
        return found if len(found) >= len(queues) else None

    return eventually(grown, f"{node.name} has replicated the messages")


def mqtt_client(node, name, **options):
    return mqtt.Client(("127.0.0.1", node.mqtt_port), 5, name).open(**options)


@pytest.fixture
def small(binary, tmp_path):
    """Three nodes whose configuration always says two shards."""
    cluster = mqtt.speak_mqtt(clusters.Cluster(binary, tmp_path))
    for node in cluster.nodes:
        node.variables["WARREN_SHARDS"] = "2"
    with cluster:
        yield cluster


@pytest.mark.limit(400)
def test_shards_added_during_a_node_failure_survive_restarts_replacement_and_restore(binary, small, tmp_path):
    first, second, victim = small.nodes
    old, new = ["old-1", "old-2"], [f"new-{number}" for number in range(3, 9)]
    assert fill(first, old) == {1, 2}
    device = mqtt_client(first, "device", **PERSISTENT)
    device.subscribe("jobs", qos=1)
    device.disconnect()
    sensor = mqtt_client(first, "sensor")
    sensor.store("jobs", b"queued")
    sensor.store("state", b"retained", retain=1)
    sensor.disconnect()
    declare(first, ["busy-1", "busy-2"])
    load = Load(first, ["busy-1", "busy-2"])
    load.must_go_on()

    # The paused node is chosen for replicas and leaders, and is killed before it can start them.
    victim.pause()
    assert http(first, "PUT", "/warren/shards", {"count": 8})[0] == 204
    victim.kill()
    assert first.is_ready(), "shards that are starting must not take a node out of service"
    assert all(victim.name in shard["members"] for shard in shards_of(first))
    status, said = second.ask("shards", "grow", "8", "--wait", "60")
    assert status == 0, said
    load.must_go_on()
    load.finish()
    wait_led(first, 8)
    assert fill(first, new) >= set(range(3, 9))

    victim.start()
    victim.wait_ready()
    wait_settled(small, 3)
    second.kill()
    second.wipe()
    second.start()
    second.wait_ready(timeout_s=120)
    wait_settled(small, 3)
    status, said = second.ask("backup", str(tmp_path / "backup"))
    assert status == 0, said

    # Only the two nodes that got the new shards late come back.
    for node in small.nodes:
        node.kill()
    for node in (second, victim):
        node.start()
    small.wait_ready()
    wait_led(second, 8)
    assert everything_in(second, *old, *new) == BODIES * 8
    device = mqtt_client(second, "device", **PERSISTENT)
    assert device.expect(mqtt.PUBLISH).payload == b"queued"
    device.subscribe("state", qos=1)
    assert device.expect(mqtt.PUBLISH).payload == b"retained"
    small.destroy()

    restored = clusters.Cluster(binary, tmp_path / "restored", size=1)
    node = restored.nodes[0]
    subprocess.run([binary, "restore", tmp_path / "backup", "--data-dir", node.data_path], check=True)
    with restored:
        wait_led(node, 8)
        assert everything_in(node, *old, *new) == BODIES * 8
        status, said = node.ask("shards", "grow", "9")
        assert status == 0, said
        assert 9 in fill(node, ["after-restore"])


def test_invalid_requests_are_refused_with_the_cause(single):
    node = single.nodes[0]
    invalid = "count must be an integer from 1 to 1024"
    for body, reason in [
        ({"count": 15}, "cannot lower the shard count from 16 to 15: shards cannot be removed"),
        ({"count": 1025}, "a cluster can have at most 1024 shards, not 1025"),
        *(({"count": count}, invalid) for count in (-1, 17.5, 2**40, "many", [17])),
        ({}, "[{key_missing,count}]"),
    ]:
        status, answer = http(node, "PUT", "/warren/shards", body)
        assert (status, answer["reason"]) == (400, reason), body
    assert http(node, "PUT", "/users/viewer", {"password": "p", "tags": "monitoring,policymaker"})[0] == 201
    assert http(node, "PUT", "/warren/shards", {"count": 17}, user="viewer:p")[0] == 401
    status, said = node.ask("shards", "grow", "3")
    assert status == 1 and "cannot lower the shard count" in said, said
    assert node.ask("shards", "grow", "16") == (0, "")
    status, said = node.ask("shards")
    assert [line.split("\t")[0] for line in said.splitlines()[1:]] == ["metadata", *map(str, range(1, 17))]
