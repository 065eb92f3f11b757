"""Seeded migrations from a live RabbitMQ 4.3 under load: `./warren.sh qualify compare -- migration`.

Each seed draws policies, queue types, hash exchanges and stream retention. Either `plan` blocks, or every
confirmed message arrives unchanged and in order. A blocked seed is then migrated with `--accept-drops`, to
show that the block was justified. Every fourth seed kills one of three nodes while messages move.
"""

import collections
import contextlib
import itertools
import os
import random
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit.amqp10_codec import Message, Symbol, Timestamp, ULong, message
from kit.wait import eventually

from . import places
from .migration_brokers import Migration, amqp_client, counts, node_of, stream_client, warren
from .sides import Side

SEEDS = range(*map(int, os.environ.get("MIGRATION_LIVE_SEEDS", "1:21").split(":")))
QUEUES = {"classic": {}, "quorum": {"x-queue-type": "quorum"}, "priority": {"x-max-priority": 3}}
EXCHANGES = {"ring": "x-consistent-hash", "modulus": "x-modulus-hash"}
SHARDS = [f"{exchange}-{number}" for exchange in EXCHANGES for number in range(3)]
GENEROUS = {
    "max-length": 100_000, "max-length-bytes": 10**8, "message-ttl": 3_600_000, "expires": 3_600_000,
    "max-age": "1D", "overflow": "reject-publish", "delivery-limit": 10, "dead-letter-exchange": "amq.fanout",
    "queue-master-locator": "client-local", "queue-version": 2, "queue-leader-locator": "balanced",
}  # fmt: skip
# RabbitMQ does not apply these policies, because the queue's type lacks one of their keys.
INAPPLICABLE = [
    ("^quorum", {"max-length": 3, "queue-master-locator": "client-local"}),
    ("^log", {"max-length-bytes": 500, "queue-master-locator": "client-local"}),
    ("^classic", {"max-length": 3, "delivery-limit": 5}),
    ("^(classic|quorum)", {"message-ttl": 1, "max-age": "1D"}),
    ("^log", {"max-age": "1s", "message-ttl": 1}),
]
NATIVE_FIELDS = [
    {"subject": "s", "group_sequence": 1},
    {"application": {"id": uuid.UUID(int=1)}},
    {"message_id": ULong(7), "creation_time": Timestamp(5999)},
    {"application": {"symbol": Symbol("s"), "binary": b"b"}, "footer": {"x-check": 1}},
]
HEADERS = {"list": [1, "a"], "table": {"k": "v"}}


def declare(place, chance):
    """Declares the topology. Returns whether exact retention would trim the stream."""
    priorities = iter(chance.sample(range(20), 20))

    def policy(pattern, definition, priority, target="queues", kind="policies"):
        body = {"pattern": pattern, "definition": definition, "priority": priority, "apply-to": target}
        place.put(kind, f"p{priority}", body)

    for _ in range(chance.randint(1, 5)):
        keys = dict(chance.sample(sorted(GENEROUS.items()), chance.randint(1, 3)))
        target = chance.choice(["all", "queues", "classic_queues", "quorum_queues", "streams"])
        policy(chance.choice([".*", "^q", "^log", "-[01]$", "i"]), keys, next(priorities), target)
    for pattern, keys in chance.sample(INAPPLICABLE, 2):
        policy(pattern, keys, next(priorities))
    if chance.random() < 0.5:
        policy(".*", {"max-length": 50_000}, 0, kind="operator-policies")
    if is_tight := chance.random() < 0.2:
        policy("^log", chance.choice([{"max-age": "1s"}, {"max-length-bytes": 200}]), 99)
    client = amqp_client(place)
    for queue, arguments in (QUEUES | {"log": {"x-queue-type": "stream"}}).items():
        client.declare(1, queue, durable=True, arguments=arguments)
    for exchange, kind in EXCHANGES.items():
        place.put("exchanges", exchange, {"type": kind, "durable": True})
    for shard in chance.sample(SHARDS, len(SHARDS)):
        client.declare(1, shard, durable=True, arguments=QUEUES[chance.choice(["classic", "quorum"])])
        client.call(1, "queue.bind", queue=shard, exchange=shard[:-2], routing_key=str(chance.randint(1, 4)))
    client.close()
    return is_tight


class Load:
    """Publishes with three protocols. A message's body is its serial number."""

    def __init__(self, seed):
        self.chance, self.serials, self.rounds = random.Random(seed), itertools.count(), 0
        self.routes, self.native, self.log = {}, {}, []

    @contextlib.contextmanager
    def running(self, place):
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            self.publishing = pool.submit(self.publish, place, stop)
            try:
                self.advance()
                yield
            finally:
                stop.set()
                self.publishing.result()

    def advance(self):
        goal = self.rounds + 15
        eventually(lambda: self.rounds >= goal or self.publishing.done(), "the publishers make progress", 120)

    def publish(self, place, stop):
        chance, client = self.chance, amqp_client(place)
        with place.session() as session, stream_client(place) as streams:
            senders, producer = (
                {queue: session.sender(f"/queues/{queue}") for queue in QUEUES},
                streams.publisher("log"),
            )
            while not stop.wait(0.05):
                keyed = [(exchange, f"key-{chance.randrange(8)}") for exchange in EXCHANGES]
                for exchange, key in [*keyed, *(("", queue) for queue in QUEUES)]:
                    body = b"%d" % next(self.serials)
                    if not exchange and chance.random() < 0.5:
                        self.native[body] = message(body, durable=True, **chance.choice(NATIVE_FIELDS))
                        senders[key].store(self.native[body])
                    else:
                        client.publish_confirmed(1, exchange, key, body, delivery_mode=2, headers=HEADERS)
                    self.routes[body] = exchange, key
                entry, colour = message(b"%d" % next(self.serials)), chance.choice(["red", "blue"])
                producer.store(entry, filters=[colour])
                self.log.append((entry, colour))
                self.rounds += 1
        client.close()


def read_queue(place, queue, load):
    """Checks a queue's messages with their publishers' protocols, and returns their bodies."""
    count, client = place.ready(queue), amqp_client(place)
    client.consume(1, queue)
    deliveries = client.deliveries(count, 1)
    client.close()
    seen = set()
    for one in deliveries:
        assert one.redelivered or one.body not in seen, f"a duplicate in {queue} has no flag"
        assert (one.exchange, one.routing_key) == load.routes[one.body]
        assert one.body in load.native or HEADERS.items() <= one.content.properties["headers"].items()
        seen.add(one.body)
    for one in place.take(queue, count):
        assert one.body not in load.native or one.bare == Message.decode(load.native[one.body]).bare
    return [one.body for one in deliveries]


def links(migration):
    return migration.new.side.http("GET", "/warren/migration")[1]["links"]


def kill_a_node(migration, load):
    """Kills a node that is moving messages, and restarts it once others have taken over its links."""
    cluster = migration.new.side.cluster

    def busy_nodes():
        names = {link["node"].split("@")[-1] for link in links(migration) if link["forwarded"]}
        return [node for node in cluster.nodes[1:] if node.name in names]

    victim = eventually(busy_nodes, "a link on another node moves messages", 60)[0]
    victim.kill()
    assert victim not in cluster.running()
    eventually(lambda: all(link["state"] == "running" for link in links(migration)), "the links resume", 90)
    load.advance()
    victim.start()
    victim.wait_ready()


@pytest.mark.limit(400)
@pytest.mark.parametrize("seed", SEEDS)
def test_every_confirmed_message_arrives_or_the_plan_blocks(binary, rabbit43, tmp_path, name, seed):
    chance, load, kills = random.Random(seed), Load(seed), seed % 4 == 0
    with places.vhost(rabbit43, name) as old, warren(binary, tmp_path, 3 if kills else 1) as cluster:
        migration, is_tight = Migration(binary, old, Side(cluster)), declare(old, chance)
        new, options = migration.new, ["--hash-rings", tmp_path / "rings"]
        command = "consistent_hash_exchange_ring_state", "-p", name, "ring", "--formatter", "json"
        options[1].write_text(node_of(old).tool("rabbitmq-diagnostics", *command).stdout)
        with load.running(old):
            load.advance()
            if is_tight:
                plan = migration.run("plan", ok=False)
                assert f"log (vhost {name}) would lose" in plan and "--hash-rings" in plan
                options.append("--accept-drops")
            migration.run("start", *options)
            # A consumer without credit makes a link move messages, and leaves them for the final check.
            with new.session() as session:
                for queue in chance.sample([*QUEUES, *SHARDS], 7):
                    session.receiver(f"/queues/{queue}")
                load.advance()
                if kills:
                    kill_a_node(migration, load)
        migrated, copied = set(load.routes), len(load.log)
        eventually(
            lambda: any(
                link["queue"] == "log" and link["counts"]["stored"] == copied
                for link in links(migration)
                if "counts" in link
            ),
            "the stream is copied",
            60,
        )
        with load.running(new):
            pass
        table = counts(migration.finish())

        homes, received = collections.defaultdict(set), set()
        for queue in [*QUEUES, *SHARDS]:
            bodies = read_queue(new, queue, load)
            left, arrived, dropped, duplicates = table[queue]
            assert (left, dropped) == (arrived, 0)
            moved = [body for body in bodies if body in migrated]
            assert len(set(moved)) <= arrived <= len(moved)
            assert kills or len(set(bodies)) == len(bodies)
            # A priority queue does not separate migrated messages from those published here.
            assert queue == "priority" or arrived + duplicates == len(moved)
            ordered = list(dict.fromkeys(moved if queue == "priority" else bodies))
            assert ordered == sorted(ordered, key=int), f"{queue} is out of order"
            received.update(bodies)
            for body in bodies:
                homes[load.routes[body]].add(queue)
        assert received == set(load.routes)
        assert all(len(queues) == 1 for queues in homes.values()), f"keys have moved: {homes}"

        left, arrived, dropped, _ = table["log"]
        assert (left, arrived + dropped, dropped > 0) == (copied, copied, is_tight)
        if not is_tight:
            with stream_client(new) as client:
                assert client.subscribe("log").take(len(load.log)) == [entry for entry, _ in load.log]
                red = {entry for entry, colour in load.log if colour == "red"}
                subscription = client.subscribe("log", properties={"filter.0": "red"})
                while red:
                    red.difference_update(subscription.take(1))
        print(f"seed {seed}: blocked={is_tight} killed={kills} migrated={len(migrated) + copied}")
