"""`warren migrate` moves AMQP 1.0 and AMQP 0-9-1 messages unchanged, also from one queue."""

import contextlib
import decimal
import uuid

import pika
import pytest
from kit import rabbitmq
from kit.amqp10_codec import Decimal, Message, Symbol, Timestamp, ULong, message
from kit.relay import Relay
from kit.wait import eventually

from . import places
from .migration_brokers import Migration, amqp_client, as_side, node_of

AMQP_10_SASL_HEADER = b"AMQP\x03\x01"
BASIC_CANCEL = bytes([0, 60, 0, 30])
TYPED = {"s": Symbol("s"), "u": ULong(1), "t": Timestamp(5999), "b": b"text", "l": "l" * 4097}
NATIVE = [
    message(b"m", subject="s", reply_to="/queues/nowhere", group_sequence=4, annotations={"x-note": "n"}),
    message(b"m", application={"id": uuid.UUID(int=1), "d": Decimal(bytes(4))}),
    message([b"a", b"b"], durable=True, message_id=uuid.UUID(int=7), correlation_id=b"\xff"),
    message(b"m", footer={"x-signature": b"1"}),
    message(value={"k": [ULong(1), Symbol("s")]}, message_id=ULong(9)),
    message(sequence=[1, "a"], creation_time=Timestamp(5999), application=TYPED, ttl=600_000),
    message(b"m", application={"b": b"text"}),
]
# AMQP 1.0 has no application properties of these types.
NESTED = {"delivery_mode": 2, "type": "t", "headers": {"limits": [1, None], "stamps": {"a": "b"}}}
READ_TWICE = pytest.param("rabbit43", marks=pytest.mark.rabbit43)
read_twice = pytest.mark.parametrize("migration", [READ_TWICE], indirect=True)
every_source = pytest.mark.parametrize("migration", ["warren", READ_TWICE], indirect=True)


@every_source
@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_queue_with_messages_of_both_protocols_moves_unchanged_and_in_order(migration, kind):
    migration.old.declare("q", {"x-queue-type": kind})
    publisher, pairs = (
        amqp_client(migration.old),
        list(zip(NATIVE * 2, [NESTED, {"delivery_mode": 2}] * 7, strict=True)),
    )
    for payload, properties in pairs:
        migration.old.fill("q", payload)
        publisher.publish_confirmed(1, "", "q", b"m", **properties)
    publisher.close()
    migration.run("start")
    consumer = amqp_client(migration.new)
    for payload, properties in pairs:
        sent, (got,) = Message.decode(payload), migration.new.take("q", 1)
        assert (got.bare, got.header.ttl, got.header.first_acquirer) == (sent.bare, sent.header.ttl, True)
        assert got.annotations == sent.annotations | {"x-exchange": "", "x-routing-key": "q"}
        got = eventually(lambda: consumer.get(1, "q", no_ack=True), "the next message arrives")
        assert (got.body, got.content.properties, got.redelivered) == (b"m", properties, False)


@pytest.mark.parametrize("migration", ["warren"], indirect=True)
def test_a_warren_cluster_is_read_with_one_protocol(migration):
    migration.old.declare("q")
    migration.old.fill("q", *NATIVE)
    with contextlib.closing(Relay(node_of(migration.old).address)) as relay:
        migration.uri = f"amqp://guest:guest@127.0.0.1:{relay.port}/{migration.old.vhost}"
        relay.stall_at = AMQP_10_SASL_HEADER
        migration.run("start")
        assert len(migration.new.take("q", len(NATIVE))) == len(NATIVE)
        assert not relay.stalled


@every_source
def test_requeued_messages_keep_their_order_and_their_flag(migration):
    migration.old.declare("q", {"x-queue-type": "quorum"})
    client, bodies = amqp_client(migration.old), [b"%d" % number for number in range(600)]
    client.publish_confirmed(1, "", "q", *bodies)
    client.call(1, "basic.qos", prefetch_count=300)
    client.consume(1, "q")
    client.deliveries(300, 1)
    client.close()
    migration.old.wait_ready("q", 600)
    migration.run("start")
    got = [(one.body, one.header.first_acquirer) for one in migration.new.take("q", 600)]
    assert got == [(body, number >= 300) for number, body in enumerate(bodies)]


@read_twice
def test_a_mixed_queue_keeps_its_order_when_its_link_breaks(migration):
    old, bodies = migration.old, [b"%d" % number for number in range(40)]
    old.declare("q", {"x-queue-type": "quorum"})
    # Only the messages with a subject stay on the link's AMQP 1.0 connection.
    old.fill("q", *[message(body, subject="s" if int(body) % 4 > 1 else None) for body in bodies])
    with contextlib.closing(Relay(node_of(old).address)) as relay:
        migration.uri = f"amqp://guest:guest@127.0.0.1:{relay.port}/{old.vhost}"
        migration.run("start")
        relay.stall_at, consumer = BASIC_CANCEL, amqp_client(migration.new)
        consumer.consume(1, "q", no_ack=True)
        eventually(lambda: relay.stalled, "the link has messages on both connections")
        # The newer messages return to the queue first.
        assert relay.cut(spare=relay.stalled) > 0
        assert relay.cut() > 0
        received = {}
        while len(received) < len(bodies):
            received.setdefault(consumer.expect("basic.deliver", 1).body)
    assert list(received) == bodies


@read_twice
def test_a_message_that_the_old_broker_cannot_convert_blocks_nothing(migration):
    def connect(place):
        return pika.BlockingConnection(pika.ConnectionParameters(*node_of(place).address, place.vhost))

    migration.old.declare("q")
    sent = [{"n": 0}, {"n": 1}, {"price": decimal.Decimal("1.5")}, {"n": 3}]
    with connect(migration.old) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for headers in sent:
            channel.basic_publish("", "q", b"m", pika.BasicProperties(headers=headers))
    migration.run("start")
    with connect(migration.new) as connection:
        deliveries = connection.channel().consume("q", auto_ack=True, inactivity_timeout=30)
        for headers in sent:
            assert headers.items() <= next(deliveries)[1].headers.items()


def test_the_reply_to_an_amqp10_request_reaches_the_old_broker(migration):
    migration.old.declare("q")
    requester = amqp_client(migration.old)
    requester.declare(1, "replies", exclusive=True)
    migration.old.fill("q", message(b"?", subject="s", reply_to="/queues/replies", application={"a": 1}))
    migration.run("start")
    (request,) = migration.new.take("q", 1)
    assert (request.body, request.properties.subject, request.application) == (b"?", "s", {"a": 1})
    migration.new.fill(request.properties.reply_to.removeprefix("/queues/"), message(b"!"))
    assert eventually(lambda: requester.get(1, "replies"), "the reply arrives").body == b"!"


@read_twice
def test_a_link_leaves_messages_that_it_could_confuse_to_the_old_consumers(migration):
    # AMQP 0-9-1 rounds these times to the same second.
    old, sent = migration.old, [message(b"m", creation_time=Timestamp(ms)) for ms in range(5001, 5005)]
    old.declare("q")
    old.fill("q", *sent)
    rival = amqp_client(old)
    rival.call(1, "basic.qos", prefetch_count=1)
    rival.consume(1, "q")
    rival.deliveries(1, 1)
    migration.run("start")
    with migration.new.session() as session:
        receiver = session.receiver("/queues/q", credit=4)
        eventually(lambda: "only to its own consumers" in migration.run("status"), "the link yields")
        old.wait_ready("q", 3)
        rival.close()
        got = [receiver.receive().settle().message.bare for _ in sent]
    assert sorted(got) == [Message.decode(one).bare for one in sent]


def test_a_rollback_returns_messages_of_both_protocols_unchanged(migration):
    migration.old.declare("q")
    migration.run("start")
    publisher = amqp_client(migration.new)
    for payload in NATIVE:
        migration.new.fill("q", payload, payload)
        publisher.publish_confirmed(1, "", "q", b"m", **NESTED)
    request = message(b"?", subject="s", user_id=b"guest", reply_to="/queues/migration.reply.r")
    migration.new.fill("q", request)
    migration.run("back")
    migration.run("finish")
    consumer = amqp_client(migration.old)
    for payload in NATIVE:
        assert [one.bare for one in migration.old.take("q", 2)] == [Message.decode(payload).bare] * 2
        assert consumer.get(1, "q", no_ack=True).content.properties == NESTED
    got = migration.old.take("q", 1)[0].properties
    assert (got.subject, got.user_id, got.reply_to) == ("s", None, "/queues/r")


def test_a_rollback_to_rabbitmq_3_converts_messages_only_with_consent(binary, rabbit, new, name):
    with places.vhost(rabbit, name) as old:
        migration = Migration(binary, old, new)
        old.put("queues", "q", {"durable": True})
        migration.run("start")
        migration.new.fill("q", message(b"m", subject="s"))
        migration.run("back")
        eventually(lambda: "--accept-conversion" in migration.run("status"), "the link refuses")
        client = amqp_client(old)
        assert client.ready(1, "q") == 0
        migration.run("back", "--accept-conversion")
        assert eventually(lambda: client.get(1, "q"), "the message returns").body == b"m"
        client.close()


def test_queues_that_are_read_once_move_unchanged_or_block_the_plan(migration):
    queues = {"single": {"arguments": {"x-single-active-consumer": True}}, "brief": {"auto_delete": True}}
    for queue, fields in queues.items():
        migration.old.put("queues", queue, {"durable": True, **fields})
        migration.old.fill(queue, *NATIVE)
    if migration.is_from_rabbitmq:
        assert "`subject`: brief" in migration.run("plan", ok=False)
        return
    migration.run("start")
    for queue in queues:
        got = migration.new.take(queue, len(NATIVE))
        assert [one.bare for one in got] == [Message.decode(one).bare for one in NATIVE]


@pytest.mark.rabbit43
def test_a_publisher_that_has_disconnected_blocks_a_conversion(binary, new, tmp_path_factory, name):
    # The shared broker has already counted AMQP 1.0 publishes.
    with rabbitmq.running(tmp_path_factory.mktemp("old")) as node, places.vhost(as_side(node), name) as old:
        migration = Migration(binary, old, new)

        def wait_for_disconnects():
            eventually(
                lambda: "AMQP 1" not in str([one["protocol"] for one in connections()]), "the client has gone"
            )

        def connections():
            return old.side.http("GET", "/connections")[1]

        # This is a login without a publish, like those of an earlier migration's links.
        old.declare("single", {"x-single-active-consumer": True})
        wait_for_disconnects()
        migration.run("start")
        old.fill("single", *NATIVE)
        wait_for_disconnects()
        assert "would be converted" in migration.finish(ok=False)
        migration.run("sync", "--accept-conversion")
        migration.run("sync")
        migration.run("finish", "--force")
        assert f"`subject`: single (vhost {name})." in migration.run("plan", ok=False)
        migration.run("plan", "--accept-conversion")
