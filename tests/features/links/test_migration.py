"""`warren migrate` under load: clients move in any order, links are cut, a node dies, and the books close."""

import contextlib
import os
import random
import subprocess
from urllib.parse import quote

import pytest
from kit.ledger import History
from kit.load import verify
from kit.relay import Relay
from kit.wait import eventually

from .moving import Consumer, Publisher

QUEUES = 8


def migrate(side, binary, *arguments, ok=True, user="guest:guest"):
    node = side.cluster.running()[0]
    environment = {
        **os.environ,
        "WARREN_NODE": f"http://127.0.0.1:{node.http_port}",
        "WARREN_USER": user,
    }
    done = subprocess.run(
        [binary, "migrate", *arguments],
        env=environment,
        capture_output=True,
        text=True,
        timeout=110,
        check=False,
    )
    assert (done.returncode == 0) == ok, done.stdout + done.stderr
    return done.stdout + done.stderr


def place(old):
    node = old.cluster.nodes[0]
    return [old.uri, "--http", f"http://127.0.0.1:{node.http_port}"]


def cut(old):
    """Ends the migration's connections at the old broker; how many there were."""
    links = [
        one["name"]
        for one in old.http("GET", "/connections")[1]
        if (one.get("client_properties") or {}).get("connection_name", "").startswith("Migration of")
    ]
    return sum(old.http("DELETE", f"/connections/{quote(name, '')}")[0] == 204 for name in links)


@pytest.mark.limit(240)
@pytest.mark.parametrize("new", [3], indirect=True)
def test_clients_move_in_any_order_and_nothing_is_lost(binary, old, new, name):
    queues = [f"{name}-{number}" for number in range(QUEUES)]
    for number, queue in enumerate(queues):
        old.declare(queue, **({"x-queue-type": "quorum"} if number % 2 else {}))
    there, here = old.cluster.nodes[0].address, [node.address for node in new.cluster.nodes]
    history = History()
    publishers = [Publisher(number, there, here, queue, history) for number, queue in enumerate(queues)]
    consumers = [Consumer(number, there, here, queue, history) for number, queue in enumerate(queues)]
    # Half of the queues have no consumer at first, and so a backlog.
    for one in publishers + consumers[::2]:
        one.start()
    eventually(lambda: all(one.confirmed > 300 for one in publishers), "there is a load")
    assert "To migrate" in migrate(new, binary, "plan", *place(old))
    assert f"{QUEUES} queues are linked" in migrate(new, binary, "start", *place(old))
    assert "still use the old broker" in migrate(new, binary, "finish", ok=False)
    movers = publishers + consumers
    random.Random(7).shuffle(movers)
    cuts = 0
    for turn, one in enumerate(movers):
        one.moving.set()
        if not one.is_alive():
            one.start()
        eventually(lambda one=one: one.has_moved, "the client has moved")
        if turn % 4 == 1:
            cuts += eventually(lambda: cut(old), "links are cut")
        if turn == QUEUES:
            victim = new.cluster.nodes[2]
            victim.kill()
            assert victim not in new.cluster.running()
        if turn == QUEUES + 4:
            victim.start()
    assert cuts > 0
    so_far = {one.number: one.confirmed for one in publishers}
    eventually(
        lambda: all(one.confirmed > so_far[one.number] + 100 for one in publishers),
        "all publish here",
        60,
    )
    assert "All messages have moved" in migrate(new, binary, "finish")
    for one in publishers:
        one.stopping.set()
    for one in publishers:
        one.join(30)
    eventually(lambda: all(new.ready(queue) == 0 for queue in queues), "all is consumed", 60)
    for one in consumers:
        one.stopping.set()
        one.join(30)
    assert [one.errors for one in movers if one.errors] == []
    verify(history)
    for queue in queues:
        old.http("DELETE", f"/queues/%2F/{queue}")


def test_what_is_published_here_comes_after_what_is_still_there(binary, old, new, name):
    before = [f"old {number}".encode() for number in range(500)]
    old.declare(name)
    old.fill(name, *before)
    migrate(new, binary, "start", *place(old))
    new.fill(name, b"new")
    got = []

    def polled():
        got.extend(one.body for one in new.take(name))
        return len(got) > len(before)

    eventually(polled, "all messages come to who polls")
    assert got == [*before, b"new"]
    assert "All messages have moved" in migrate(new, binary, "finish")
    old.http("DELETE", f"/queues/%2F/{name}")


def test_the_way_back_returns_every_message(binary, old, new, name):
    old.declare(name)
    old.fill(name, *[f"old {number}".encode() for number in range(50)])
    migrate(new, binary, "start", *place(old))
    new.fill(name, b"new")
    assert new.ready(name) == 1, "nobody asks for messages here"
    consumer = new.connect()
    consumer.call(1, "basic.qos", prefetch_count=1)
    consumer.consume(1, name)
    eventually(lambda: new.ready(name) > 1, "messages come for a consumer")
    consumer.abort()
    new.declare(f"{name}-later")
    new.fill(f"{name}-later", b"later")
    migrate(new, binary, "back")
    assert f"not linked: {name}-later" in migrate(new, binary, "finish", ok=False)
    migrate(new, binary, "sync")
    straggler = new.connect()
    assert "still connected to this cluster" in migrate(new, binary, "status")
    finished = migrate(new, binary, "finish")
    assert "All messages are back" in finished and "still connected to this cluster" in finished
    straggler.close()
    bodies = [one.body for one in old.take(name)]
    assert sorted(bodies) == sorted([b"new", *[f"old {number}".encode() for number in range(50)]])
    assert [one.body for one in old.take(f"{name}-later")] == [b"later"]
    assert new.http("GET", "/warren/migration")[0] == 404
    old.http("DELETE", f"/queues/%2F/{name}")


def test_a_plan_names_what_is_in_the_way_and_changes_nothing(binary, old, new, name):
    old.declare(name)
    new.declare(name)
    new.fill(name, b"here already")
    said = migrate(new, binary, "plan", *place(old), ok=False)
    assert "already have messages on this cluster" in said and name in said
    assert new.http("GET", "/warren/migration")[0] == 404
    assert "failed to connect" in migrate(
        new, binary, "plan", "amqp://127.0.0.1:1", "--http", "http://127.0.0.1:1", ok=False
    )
    assert "cannot migrate to itself" in migrate(new, binary, "plan", "amqp:///", ok=False)
    old.http("DELETE", f"/queues/%2F/{name}")


def test_a_request_that_moved_is_answered_where_it_was_asked(binary, old, new, name):
    old.declare(name)
    asks = old.connect()
    asks.channel(2)
    asks.consume(2, "amq.rabbitmq.reply-to", no_ack=True)
    waits = old.connect()
    queue = waits.declare(1, "", exclusive=True).queue
    migrate(new, binary, "start", *place(old))
    works = new.connect()
    works.consume(1, name)
    asks.publish(2, "", name, b"direct", reply_to="amq.rabbitmq.reply-to")
    old.fill(name, b"queue", reply_to=queue)
    for _ in range(2):
        got = works.expect("basic.deliver", 1)
        new.fill(got.content.properties["reply_to"], b"answer to " + got.body)
        works.send(1, "basic.ack", delivery_tag=got.delivery_tag)
    assert asks.expect("basic.deliver", 2).body == b"answer to direct"
    eventually(
        lambda: (got := waits.get(1, queue, no_ack=True)) and got.body == b"answer to queue",
        "the other answer",
    )
    for client in (asks, waits, works):
        client.abort()
    assert "All messages have moved" in migrate(new, binary, "finish")
    old.http("DELETE", f"/queues/%2F/{name}")


def test_an_auto_delete_queue_follows_its_consumer(binary, old, new, name):
    def subscribe(side):
        client = side.connect()
        client.declare(1, name, durable=True, auto_delete=True)
        client.call(1, "queue.bind", queue=name, exchange="amq.topic", routing_key=name)
        client.consume(1, name, no_ack=True)
        return client

    consumer = subscribe(old)
    assert f"disconnects: {name}" in migrate(new, binary, "plan", *place(old))
    with contextlib.closing(Relay(old.cluster.nodes[0].address)) as relay:
        migrate(new, binary, "start", f"amqp://guest:guest@127.0.0.1:{relay.port}", *place(old)[1:])
        consumer.close()
        eventually(lambda: old.ready(name) is None, "the old broker deletes the queue")
        consumer = subscribe(new)
        eventually(
            lambda: old.http("GET", "/exchanges/%2F/amq.topic/bindings/source")[1], "it is bound again"
        )
        old.fill(name, b"from the old broker", exchange="amq.topic")
        assert consumer.expect("basic.deliver", 1).body == b"from the old broker"

        # The link is not a consumer of the queue, so the queue survives while the link is down.
        assert relay.cut() > 0
        bodies = [b"%d" % number for number in range(300)]
        old.fill(name, *bodies, exchange="amq.topic")
        received = []
        while bodies[-1] not in received:
            received.append(consumer.expect("basic.deliver", 1).body)
        assert received[-len(bodies) :] == bodies

        # It must become one to keep the queue when another consumer leaves, and `status` names that risk.
        other = subscribe(old)
        eventually(lambda: other.declare(1, name, passive=True).consumer_count == 2, "the link consumes")
        other.close()
        eventually(lambda: f"their last consumer: {name}" in migrate(new, binary, "status"), "status warns")
        consumer.close()


@pytest.mark.parametrize("old", ["warren"], indirect=True)
def test_sync_restores_a_virtual_host_that_was_deleted_here(binary, old, new, name):
    assert old.http("PUT", "/vhosts/shop")[0] == 201
    old.http("PUT", "/permissions/shop/guest", dict.fromkeys(["configure", "write", "read"], ".*"))
    publisher = old.connect(vhost="shop")
    publisher.declare(1, name)
    publisher.publish_confirmed(1, "", name, b"order")
    publisher.close()
    migrate(new, binary, "start", *place(old))
    assert new.http("DELETE", "/vhosts/shop")[0] == 204
    assert f"Linked new queues: {name} (vhost shop)" in migrate(new, binary, "sync")
    consumer = new.connect(vhost="shop")
    consumer.consume(1, name)
    assert consumer.expect("basic.deliver", 1).body == b"order"


@pytest.mark.parametrize("old", ["warren"], indirect=True)
def test_imported_administrators_are_named_and_stay_deleted(binary, old, new, name):
    old.declare(name)
    for user, tags in [("deploy", "administrator"), ("app", "")]:
        assert old.http("PUT", f"/users/{user}", {"password": "secret", "tags": tags})[0] == 201
    # `guest` is an administrator of both clusters already.
    warning = "become administrators of this cluster, with their old passwords: deploy."
    assert warning in migrate(new, binary, "plan", *place(old))
    assert warning in migrate(new, binary, "start", *place(old))
    assert new.http("DELETE", "/users/deploy")[0] == 204
    migrate(new, binary, "sync")
    assert new.http("GET", "/users/deploy")[0] == 404


def put_user(side, user, password, tags=""):
    assert side.http("PUT", f"/users/{user}", {"password": password, "tags": tags})[0] in (201, 204)


def login_of(side, name, **options):
    found = side.http("GET", f"/users/{name}", **options)[1]
    return found["password_hash"], found["tags"]


@pytest.mark.parametrize("old", ["warren"], indirect=True)
def test_only_force_replaces_a_user_that_was_created_or_changed_here(binary, old, new, name):
    old.declare(name)
    users = ["both", "rotated", "untouched"]
    for user in users:
        put_user(old, user, "leaked", "administrator")
    put_user(new, "both", "strong")
    kept = [login_of(new, "both")]
    for command in ("plan", "start"):
        assert "may differ on the old broker: both." in migrate(new, binary, command, *place(old))
    put_user(new, "rotated", "strong")
    kept.append(login_of(new, "rotated"))
    for user in users:
        put_user(old, user, "leaked again", "monitoring")
    assert "may differ on the old broker: both, rotated." in migrate(new, binary, "sync")
    assert [login_of(new, user) for user in users] == [*kept, login_of(old, "untouched")]
    assert migrate(new, binary, "sync") == "There are no new definitions.\n"
    assert "password and tags: both, rotated." in migrate(new, binary, "sync", "--force")
    assert [login_of(new, user) for user in users] == [login_of(old, user) for user in users]


@pytest.mark.parametrize("old", ["warren"], indirect=True)
def test_only_force_imports_guest_with_its_default_password(binary, old, new, name):
    old.declare(name)
    put_user(new, "admin", "strong", "administrator")
    admin = {"user": "admin:strong"}
    assert new.http("DELETE", "/users/guest", **admin)[0] == 204
    assert "default password: guest." in migrate(new, binary, "start", *place(old), **admin)
    put_user(old, "guest", "guest", "administrator, monitoring")
    migrate(new, binary, "sync", **admin)
    assert new.http("GET", "/users/guest", **admin)[0] == 404
    migrate(new, binary, "sync", "--force", **admin)
    assert new.http("GET", "/permissions/%2F/guest")[0] == 200


@pytest.mark.parametrize("old", ["warren"], indirect=True)
def test_later_changes_reach_a_skipped_guest_and_an_identical_user(binary, old, new, name):
    old.declare(name)
    admin = {"user": "admin:strong"}
    for side in old, new:
        put_user(side, "admin", "strong", "administrator")
    put_user(old, "same", "leaked", "administrator")
    assert new.http("PUT", "/users/same", old.http("GET", "/users/same")[1])[0] == 201
    assert new.http("DELETE", "/users/guest", **admin)[0] == 204
    assert (
        old.http("PUT", "/permissions/%2F/admin", dict.fromkeys(("configure", "write", "read"), ".*"))[0]
        == 201
    )
    address, *options = place(old)
    migrate(new, binary, "start", address.replace("guest:guest", "admin:strong"), *options, **admin)
    put_user(old, "same", "rotated")
    put_user(old, "guest", "strong", "administrator")
    migrate(new, binary, "sync", **admin)
    assert login_of(new, "same", **admin) == login_of(old, "same", **admin)
    assert new.http("GET", "/permissions/%2F/guest", **admin)[0] == 200
    assert new.http("DELETE", "/users/same", **admin)[0] == 204
    assert "skipped or deleted here: same." in migrate(new, binary, "sync", "--force", **admin)


@pytest.mark.parametrize("old", ["warren"], indirect=True)
def test_a_migration_can_end_after_the_old_broker_is_lost(binary, old, new, name):
    old.declare(name)
    migrate(new, binary, "start", *place(old))
    old.cluster.nodes[0].kill()
    new.fill(name, b"held back")
    assert "finish --force" in migrate(new, binary, "status")
    assert "finish --force" in migrate(new, binary, "finish", ok=False)
    migrate(new, binary, "finish", "--force")
    assert [one.body for one in new.take(name)] == [b"held back"]


@pytest.mark.extended
@pytest.mark.parametrize("old", ["rabbitmq"], indirect=True)
def test_a_queue_of_the_deduplication_plugin_keeps_the_plugins_scope(binary, old, new, name):
    arguments = {"x-message-deduplication": True}
    old.declare(name, **arguments)
    migrate(new, binary, "start", *place(old))
    migrate(new, binary, "finish", "--force")
    for queue in (name, f"{name}-declared-later"):
        new.declare(queue, **arguments)
        for _ in range(2):
            new.fill(queue, b"refresh", b"duplicate", headers={"x-deduplication-header": "123"})
            assert [one.body for one in new.take(queue)] == [b"refresh"]
    assert new.http("PUT", "/global-parameters/default_deduplication_scope", {"value": "all"})[0] == 400


def test_unacknowledged_messages_come_first_and_a_rollback_keeps_deduplicated_ones(binary, old, new, name):
    old.declare(name, **{"x-message-deduplication": True, "x-cache-size": 1024})
    for body in (b"0", b"1"):
        old.fill(name, body, headers={"x-deduplication-header": body.decode()})
    consumer = old.connect()
    consumer.consume(1, name)
    consumer.deliveries(2, 1)
    migrate(new, binary, "start", *place(old))
    new.fill(name, b"2")
    # `status` takes a second, in which the link sees that the old queue has no ready messages.
    for _ in range(2):
        migrate(new, binary, "status")
    consumer.close()
    consumer = new.connect()
    consumer.consume(1, name)
    assert [one.body for one in consumer.deliveries(3, 1)] == [b"0", b"1", b"2"]
    consumer.close()
    migrate(new, binary, "back")
    migrate(new, binary, "finish")
    assert [one.body for one in old.take(name)] == [b"0", b"1", b"2"]
    old.http("DELETE", f"/queues/%2F/{name}")


def test_a_migrated_message_keeps_its_timestamp_although_the_new_cluster_overwrites_them(
    binary, old, new, name
):
    (node,) = new.cluster.nodes
    assert node.stop() == 0
    node.options += ["--set-header-timestamp", "overwrite"]
    new.cluster.start()
    old.declare(name)
    old.fill(name, b"old", timestamp=1)
    migrate(new, binary, "start", *place(old))
    client = new.connect()
    client.consume(1, name)
    assert client.deliveries(1)[0].content.properties["timestamp"] == 1
    new.fill(name, b"new", timestamp=1)
    assert client.deliveries(1)[0].content.properties["timestamp"] > 1
    client.abort()
