"""Everyday use of rabbitmq-amqp-python-client, with the publisher and the consumer on different nodes."""

import contextlib
from datetime import datetime, timedelta

import pytest
from kit.wait import eventually

from .amqp10_clients import missing

pytest.importorskip("rabbitmq_amqp_python_client", reason=missing("rabbitmq-amqp-python-client"))

import rabbitmq_amqp_python_client as rmq
from rabbitmq_amqp_python_client.qpid.proton.utils import SendException

FIRST = rmq.OffsetSpecification.first


class Inbox(rmq.AMQPMessagingHandler):
    """A consumer whose messages the test takes one at a time."""

    def __init__(self, connection, queue, options=None):
        super().__init__()
        self.messages, self.settlements = [], []
        self.consumer = connection.consumer(queue and f"/queues/{queue}", self, options)
        # The client's public loop, `Consumer.run`, has no exit condition and no timeout.
        self.wait = connection._conn.wait

    def on_amqp_message(self, event):
        self.messages.append(event.message)
        if self.settlements:
            self.settlements.pop(0)(event)
        elif not event.delivery.settled:
            self.delivery_context.accept(event)

    def take(self, count):
        self.wait(lambda: len(self.messages) >= count, timeout=30)
        return self.messages[:count]

    def bodies(self, count):
        return [bytes(message.body).decode() for message in self.take(count)]


@pytest.fixture
def dial(broker, name):
    with contextlib.ExitStack() as stack:

        def dial(node):
            host, port = broker.addresses[node % len(broker.addresses)]
            connection = stack.enter_context(
                rmq.Environment(f"amqp://guest:guest@{host}:{port}/")
            ).connection()
            connection.dial()
            return connection

        yield dial


@pytest.fixture
def connection(dial):
    return dial(0)


@pytest.fixture
def management(connection):
    return connection.management()


def publish(connection, queue, *messages):
    publisher = connection.publisher(f"/queues/{queue}")
    for message in messages:
        delivery = publisher.publish(rmq.Message(message.encode()) if isinstance(message, str) else message)
        assert delivery.remote_state == rmq.OutcomeState.ACCEPTED
    publisher.close()


@pytest.mark.parametrize(
    "kind, specification",
    [
        ("classic", rmq.ClassicQueueSpecification),
        ("quorum", rmq.QuorumQueueSpecification),
        ("stream", rmq.StreamSpecification),
    ],
)
def test_a_queue_is_declared_inspected_and_deleted(management, dial, name, kind, specification):
    queue, other = name("a/b c"), dial(1).management()
    for manager in (management, other):
        manager.declare_queue(specification(queue, max_len_bytes=1_000_000))
    info = other.queue_info(queue)
    assert (info.name, info.queue_type.value, info.is_durable, info.message_count) == (queue, kind, True, 0)
    assert info.arguments == {"x-queue-type": kind, "x-max-length-bytes": 1_000_000}
    assert info.leader in list(info.members)
    with pytest.raises(rmq.ValidationCodeException, match="ErrPreconditionFailed"):
        other.declare_queue(specification(queue, max_len_bytes=2_000_000))
    other.delete_queue(queue)
    with pytest.raises(rmq.ValidationCodeException, match="404"):
        management.queue_info(queue)


@pytest.mark.parametrize("specification", [rmq.ClassicQueueSpecification, rmq.QuorumQueueSpecification])
def test_a_queue_is_deleted_while_the_connection_has_a_publisher_to_it(
    connection, management, dial, name, specification
):
    queue = management.declare_queue(specification(name())).name
    publisher = connection.publisher(f"/queues/{queue}")
    assert publisher.publish(rmq.Message(b"task")).remote_state == rmq.OutcomeState.ACCEPTED
    # The client raises `LinkDetached` if the publisher's detach arrives before the response, or with it.
    management.delete_queue(queue)
    with pytest.raises(rmq.ValidationCodeException, match="404"):
        dial(0).management().queue_info(queue)


def test_bindings_route_until_they_are_deleted(connection, management, dial, name):
    outer, inner, queue = name("outer"), name("inner"), name()
    management.declare_exchange(rmq.ExchangeSpecification(outer, exchange_type=rmq.ExchangeType.topic))
    management.declare_exchange(rmq.ExchangeSpecification(inner, exchange_type=rmq.ExchangeType.fanout))
    management.declare_queue(rmq.QuorumQueueSpecification(queue))
    management.bind(rmq.ExchangeToExchangeBindingSpecification(outer, inner, "orders.*"))
    binding = management.bind(rmq.ExchangeToQueueBindingSpecification(inner, queue, "a;b=c"))
    publisher = connection.publisher(rmq.AddressHelper.exchange_address(outer, "orders.new"))
    publisher.publish(rmq.Message(b"routed"))
    assert Inbox(dial(1), queue).bodies(1) == ["routed"]
    management.unbind(binding)
    with pytest.raises(SendException) as unroutable:
        publisher.publish(rmq.Message(b"unroutable"))
    assert unroutable.value.state == rmq.OutcomeState.RELEASED
    management.delete_exchange(inner)


def test_a_full_queue_rejects_messages_until_it_is_purged(connection, management, name):
    queue = name()
    management.declare_queue(
        rmq.ClassicQueueSpecification(queue, max_len=2, overflow_behaviour="reject-publish")
    )
    publish(connection, queue, "a", "b")
    with pytest.raises(rmq.AmqpMessageRejectedException, match="exceeded maximum length"):
        publish(connection, queue, "c")
    assert management.purge_queue(queue) == 2
    eventually(lambda: management.queue_info(queue).message_count == 0, "the queue is empty")


def test_modified_outcomes_annotate_requeued_and_dead_lettered_messages(connection, management, dial, name):
    queue, dead = name(), name("dead")
    management.declare_queue(rmq.QuorumQueueSpecification(dead))
    management.declare_queue(
        rmq.QuorumQueueSpecification(queue, dead_letter_exchange="", dead_letter_routing_key=dead)
    )
    consuming = dial(1)
    inbox = Inbox(consuming, queue)
    context = inbox.delivery_context
    inbox.settlements = [
        context.requeue,
        lambda event: context.requeue_with_annotations(event, {rmq.symbol("x-opt-attempt"): 2}),
        lambda event: context.discard_with_annotations(event, {rmq.symbol("x-opt-reason"): "invalid"}),
    ]
    publish(connection, queue, "task")
    deliveries = inbox.take(3)
    assert [message.annotations.get("x-opt-attempt") for message in deliveries] == [None, None, 2]
    assert [message.delivery_count for message in deliveries] == [0, 0, 0]
    annotations = Inbox(consuming, dead).take(1)[0].annotations
    assert (annotations["x-opt-attempt"], annotations["x-opt-reason"]) == (2, "invalid")
    assert annotations["x-first-death-queue"] == queue


def test_direct_reply_to_reaches_the_requester(connection, management, dial, name):
    queue, responding = name(), dial(1)
    management.declare_queue(rmq.QuorumQueueSpecification(queue))
    replies = Inbox(connection, None, rmq.ConsumerOptions(rmq.ConsumerSettleStrategy.DirectReplyTo))
    assert replies.consumer.address.startswith("/queues/amq.rabbitmq.reply-to.")
    publish(connection, queue, rmq.Message(b"ping", id="request-1", reply_to=replies.consumer.address))
    [request] = Inbox(responding, queue).take(1)
    responding.publisher().publish(rmq.Message(b"pong", address=request.reply_to, correlation_id=request.id))
    assert (replies.bodies(1), replies.take(1)[0].correlation_id) == (["pong"], "request-1")


def test_a_single_active_consumer_is_notified_when_it_becomes_active(connection, management, dial, name):
    queue, first_states, second_states = name(), [], []
    management.declare_queue(rmq.QuorumQueueSpecification(queue, single_active_consumer=True))
    first = Inbox(dial(1), queue, rmq.QuorumConsumerOptions(sac_state_handler=first_states.append))
    first.wait(lambda: first_states == [True])
    second = Inbox(dial(2), queue, rmq.QuorumConsumerOptions(sac_state_handler=second_states.append))
    second.wait(lambda: second_states == [False])
    first.consumer.close()
    second.wait(lambda: second_states == [False, True])
    publish(connection, queue, "task")
    assert second.bodies(1) == ["task"]


@pytest.fixture
def stream(management, name):
    return management.declare_queue(rmq.StreamSpecification(name("stream"))).name


def test_a_stream_is_read_from_each_kind_of_offset(connection, dial, stream):
    # `last` means the last chunk. Waiting for each outcome puts one message in each chunk.
    publish(connection, stream, "0", "1", "2", "3")
    starts = {
        FIRST: 0,
        2: 2,
        rmq.OffsetSpecification.last: 3,
        rmq.OffsetSpecification.next: 4,
        datetime.now() - timedelta(hours=1): 0,
        datetime.now() + timedelta(hours=1): 4,
    }
    inboxes = {offset: Inbox(dial(1), stream, rmq.StreamConsumerOptions(offset)) for offset in starts}
    publish(connection, stream, "4")
    for offset, start in starts.items():
        received = inboxes[offset].take(5 - start)
        assert [message.annotations["x-stream-offset"] for message in received] == [*range(start, 5)], offset
        assert inboxes[offset].bodies(5 - start) == [str(number) for number in range(start, 5)], offset


FILTERS = {
    "bloom": (dict(values=["red"]), ["apple", "cherry"]),
    "bloom with unfiltered": (dict(values=["red"], match_unfiltered=True), ["apple", "water", "cherry"]),
    "properties": (
        dict(message_properties=rmq.MessageProperties(subject="&p:fruit.")),
        ["apple", "lime", "cherry"],
    ),
    "application properties": (dict(application_properties={"price": 3}), ["lime", "cherry"]),
    "both kinds of properties": (
        dict(
            message_properties=rmq.MessageProperties(subject="&s:.sweet"), application_properties={"price": 3}
        ),
        ["cherry"],
    ),
    "sql": (dict(sql="properties.subject LIKE '%.sweet' AND price * 2 > 3"), ["water", "cherry"]),
    "bloom and sql": (dict(values=["red", "green"], sql="price IN (2, 3)"), ["lime", "cherry"]),
}


@pytest.mark.parametrize("options, expected", FILTERS.values(), ids=FILTERS)
def test_stream_filters_deliver_only_matching_messages(connection, dial, stream, options, expected):
    def product(body, colour, subject, price):
        annotations = {"x-stream-filter-value": colour} if colour else None
        return rmq.Message(
            body, annotations=annotations, subject=subject, application_properties={"price": price}
        )

    # The last message matches every filter, so a wrong delivery cannot go unnoticed behind the expected ones.
    publish(
        connection,
        stream,
        product(b"apple", "red", "fruit.sweet", 1),
        product(b"lime", "green", "fruit.sour", 3),
        product(b"water", None, "drink.sweet", 2),
        product(b"cherry", "red", "fruit.sweet", 3),
    )
    inbox = Inbox(dial(1), stream, rmq.StreamConsumerOptions(FIRST, rmq.StreamFilterOptions(**options)))
    assert inbox.bodies(len(expected)) == expected
