"""`warren migrate` predicts the messages that it would drop, and accounts for those that it has moved."""

import json

import pytest
from kit.amqp10_codec import message
from kit.wait import eventually

from . import places
from .migration_brokers import Migration, amqp_client, counts, mqtt_client, node_of, stream_client, warren
from .sides import Side


def policy(place, name, pattern, definition, priority=0):
    place.put("policies", name, {"pattern": pattern, "definition": definition, "priority": priority})


def test_drops_block_the_plan_and_are_counted_across_a_restart(migration, request):
    old, new = migration.old, migration.new
    queues = {"limited": {}, "expiring": {}, "roomy": {}, "priority": {"x-max-priority": 2}}
    for queue, arguments in (queues | {"log": {"x-queue-type": "stream"}}).items():
        old.declare(queue, arguments)
        old.fill(queue, *[message(b"m")] * 30)
    with stream_client(old) as client:
        client.store_offset("reader", client.create("empty"), 0)
        eventually(lambda: client.query_offset("reader", "empty") == 0, "the offset is stored")
    with places.vhost(new.side, new.vhost):
        policy(new, "limited", "limited", {"max-length": 10})
        policy(new, "expiring", "expiring", {"message-ttl": 1})
        policy(new, "roomy", "roomy", {"max-length": 100})
        plan, _ = json.JSONDecoder().raw_decode(migration.run("plan", "--output", "json", ok=False))
        blocks, options = [line.split()[0] for line in plan["blocks"]], ["--accept-drops"]
        # Other tests send AMQP 1.0 messages to the same RabbitMQ, which counts them only per node.
        if request.node.callspec.params["migration"] == "rabbit43" and blocks[-1] == "AMQP":
            blocks, options = blocks[:-1], [*options, "--accept-conversion"]
        assert blocks == ["expiring", "limited"]
        assert "max-length is 100 here and not set on the old broker" in str(plan["differs"])
        migration.run("start", *options)
        assert new.side.http("POST", "/warren/migration", {"mode": "finishing"})[0] == 204

        def totals(key):
            links = new.side.http("GET", "/warren/migration")[1]["links"]
            return sum(link.get("counts", {}).get(key, 0) for link in links)

        eventually(lambda: (totals("taken"), totals("dropped")) == (150, 50), "the messages move")

        def lengths_there():
            return {old.side.http("GET", f"/queues/{old.vhost}/{one}")[1].get("messages") for one in queues}

        eventually(lambda: lengths_there() == {0}, "the old broker has the links' last acks")
        # `status` takes a second, in which the reported counts are committed.
        migration.run("status")
        node = node_of(new)
        node.kill()
        assert not new.side.cluster.running()
        node.start()
        node.wait_ready()
        old.fill("roomy", *[message(b"m")] * 5)
        eventually(lambda: totals("taken") == 155, "the links resume", 60)
        output = migration.finish()
        assert counts(output) == {
            "limited": (30, 10, 20, 0), "expiring": (30, 0, 30, 0), "roomy": (35, 35, 0, 0),
            "priority": (30, 30, 0, 0), "log": (30, 30, 0, 0), "empty": (0, 0, 0, 0),
        }  # fmt: skip
        assert "dropped here: 30 in expiring" in output
        assert [new.ready(queue) for queue in queues] == [10, 0, 35, 30]


@pytest.mark.parametrize(
    ("limit", "published_here"),
    [({"max-length": 2}, 0), ({"max-length": 4}, 3), ({"max-length-bytes": 4500}, 3)],
)
def test_a_limit_that_appears_during_the_migration_blocks_its_end(migration, limit, published_here):
    migration.old.declare("q")
    migration.old.fill("q", *[message(bytes(1000))] * 3)
    migration.run("start")
    for _ in range(published_here):
        migration.new.fill("q", message(bytes(1000)))
    policy(migration.new, "late", "q", limit)
    assert "would lose messages" in migration.finish(ok=False)
    assert migration.old.ready("q") == 3


def test_a_queue_at_its_byte_limit_keeps_the_messages_of_every_protocol(migration):
    client, body = amqp_client(migration.old), bytes(100)
    headers = {"plain": {}, "table": {"x-t": {"a": {"b": 1}}}, "tables": {"x-l": [{"a": "b"}]}}
    mqtt = {
        "reply": {"response_topic": "r/t"},
        "text": {"correlation_data": b"c"},
        "binary": {"correlation_data": b"\xff"},
    }
    queues = [*headers, *mqtt, "amqp10"]
    for queue in queues:
        client.declare(1, queue, durable=True, arguments={"x-max-length-bytes": 1000})
        client.call(1, "queue.bind", queue=queue, exchange="amq.topic", routing_key=queue)
    for queue, table in headers.items():
        client.publish_confirmed(1, "", queue, *[body] * 11, headers=table)
    client.close()
    with mqtt_client(migration.old) as device:
        for topic in [*mqtt] * 11:
            assert device.store(topic, body, **mqtt[topic]) == 0
    migration.old.fill("amqp10", *[message(body, subject="s")] * 11)
    before = {queue: migration.old.ready(queue) for queue in queues}
    assert all(0 < count < 11 for count in before.values()), "the queues are full"
    migration.run("start")
    migration.finish()
    assert {queue: migration.new.ready(queue) for queue in queues} == before


@pytest.mark.extended
@pytest.mark.parametrize("old", ["rabbitmq"], indirect=True)
def test_exact_retention_blocks_the_plan_and_a_mirroring_policy_does_not(binary, old, new, name):
    with places.vhost(old, name) as place:
        policy(place, "mirrors", "", {"ha-mode": "all", "max-length": 10})
        client = amqp_client(place)
        for queue, arguments in {
            "small": {"x-queue-type": "stream", "x-max-length-bytes": 1000},
            "large": {"x-queue-type": "stream", "x-max-length-bytes": 1_000_000},
            "quorum": {"x-queue-type": "quorum"},
        }.items():
            client.declare(1, queue, durable=True, arguments=arguments)
            client.publish_confirmed(1, "", queue, *[bytes(100)] * 100)
        client.close()
        plan = Migration(binary, place, new).run("plan", ok=False)
        assert [line.split()[1] for line in plan.splitlines() if "would lose" in line] == ["small"]
        assert "max-length-bytes is 1000 here" in plan


def test_consumers_with_a_filter_miss_no_migrated_message(migration):
    with stream_client(migration.old) as client:
        producer = client.publisher(client.create("s"))
        producer.store(message(b"none"))
        for colour in ("blue", "red"):
            producer.store(message(colour.encode()), filters=[colour])
    migration.run("start")
    # RabbitMQ does not store the values, so they match every filter.
    expected = [b"blue", b"red"] if migration.is_from_rabbitmq else [b"red"]
    with stream_client(migration.new) as client:
        subscription = client.subscribe("s", properties={"filter.0": "red"})
        assert subscription.take(len(expected)) == [message(body) for body in expected]
    client = amqp_client(migration.new)
    client.call(1, "basic.qos", prefetch_count=10)
    client.consume(1, "s", arguments={"x-stream-offset": "first", "x-stream-filter": "red"})
    assert [one.body for one in client.deliveries(len(expected), 1)] == expected


def test_retained_messages_move_without_replacing_newer_ones(migration, tmp_path):
    def retain(place, messages):
        with mqtt_client(place) as client:
            for topic, payload in messages.items():
                assert client.store(f"a/{topic}", payload, retain=1, content_type="t") < 0x80

    def assert_retained(messages):
        with mqtt_client(migration.new) as client:
            client.subscribe("#", qos=1)
            received = client.messages(len(messages))
            assert {one.topic.removeprefix("a/"): one.payload for one in received} == messages
            assert all(
                (one.retain, one.qos, one.properties["content_type"]) == (1, 1, "t") for one in received
            )
            client.expect_no_message("marker")

    with mqtt_client(migration.old, "device", clean=False, session_expiry=600) as device:
        device.subscribe("a/subscribed", qos=1)
    first = dict.fromkeys(["subscribed", "updated", "cleared", "moved", "gone"], b"1")
    retain(migration.old, first)
    (tmp_path / "topics").write_text("a/updated\na/cleared\na/moved\na/gone\n")
    options = ["--retained-topics", tmp_path / "topics"] if migration.is_from_rabbitmq else []
    assert "Copied 5 retained" in migration.run("start", *options)
    assert_retained(first)
    retain(migration.old, {"updated": b"2", "cleared": b""})
    retain(migration.new, {"moved": b"here", "gone": b""})
    migration.run("sync")
    assert_retained({"subscribed": b"1", "updated": b"2", "moved": b"here"})


def test_an_unknown_hash_ring_blocks_the_plan_and_a_sync(binary, rabbit, new, name, tmp_path):
    def declare(exchange):
        old.put("exchanges", exchange, {"type": "x-consistent-hash", "durable": True})
        client = amqp_client(old)
        for queue in "ba":
            client.declare(1, queue, durable=True)
            client.call(1, "queue.bind", queue=queue, exchange=exchange, routing_key="1")
        client.close()

    with places.vhost(rabbit, name) as old:
        migration, rings = Migration(binary, old, new), tmp_path / "rings"
        declare("x")
        assert "--hash-rings" in migration.run("plan", ok=False)
        migration.run("plan", "--accept-key-moves")
        ring = {"exchange": "x", "message": f"'x' in vhost '{name}'", "buckets": {"0": "b", "1": "a"}}
        rings.write_text(json.dumps(ring))
        migration.run("start", "--hash-rings", rings)
        declare("later")
        assert "names: later" in migration.run("sync", ok=False)
        migration.run("sync", "--accept-key-moves")
        migration.run("sync")


def test_an_upgrade_during_a_migration_imports_no_policy_again(
    binary, release_0_2, warren_pair, tmp_path, name
):
    with warren(release_0_2, tmp_path) as cluster, places.vhost(warren_pair[0], name) as old:
        migration, node = Migration(release_0_2, old, Side(cluster)), cluster.nodes[0]
        policy(old, "mirrors", "", {"ha-mode": "all"})
        policy(old, "limit", "", {"ha-mode": "all", "max-length": 10})
        migration.run("start")
        migration.new.delete("policies", "limit")
        cluster.binary = migration.binary = binary
        node.restart(*node.options)
        policy(old, "later", "", {"max-length": 10})
        migration.run("sync")
        assert [one["name"] for one in node.http(f"/api/policies/{name}")] == ["later"]


def test_a_warren_that_is_too_old_blocks_the_plan(binary, release_0_2, warren_pair, tmp_path, name):
    with warren(release_0_2, tmp_path) as cluster, places.vhost(Side(cluster), name) as old:
        assert "0.4.0 or later" in Migration(binary, old, warren_pair[1]).run("plan", ok=False)
