"""The outcomes that publishers receive and consumers send."""

import time

import pytest
from kit.amqp10 import SENDER, SETTLED, exchange_address, message
from kit.amqp10_codec import Composite, Timestamp, UInt
from kit.wait import eventually

from .checks import assert_usable, bodies


def count_of(received):
    return received.header.delivery_count or 0


def assert_empty(queue, *links):
    """Detaches the links, which requeues their unsettled deliveries; the queue must still be empty."""
    for link in links:
        link.detach()
    assert queue.receiver().drain() == []


def test_an_unroutable_message_is_released(session, exchange):
    """Statement 34."""
    assert session.sender(exchange_address(exchange(), "k")).publish(message()).kind == "released"
    assert session.sender().publish(message(to="/queues/missing")).kind == "released"


def test_a_full_queue_rejects(session, declare, kind):
    """Statement 34."""
    queue = declare(kind, max_length=1, overflow="reject-publish")
    link = session.sender(queue.address)
    # RabbitMQ's quorum queues overshoot the limit.
    outcomes = [link.publish(message()) for _ in range(5)]
    assert (outcomes[0].kind, outcomes[-1].kind) == ("accepted", "rejected")
    error = outcomes[-1].error
    assert error.condition == "amqp:resource-limit-exceeded"
    assert error.description == f"queue '{queue.name}' exceeded maximum length"
    assert error.info == {"queue": queue.name, "reason": "maxlen"}


def test_one_rejection_decides_a_fan_out(session, declare, exchange):
    """Statement 35; test_failover.py covers a queue that is slow to confirm."""
    name = exchange("fanout")
    free = declare().bind(name, "")
    full = declare(max_length=1, overflow="reject-publish").bind(name, "")
    link = session.sender(exchange_address(name))
    link.store(message())
    assert [queue.info()["message_count"] for queue in (free, full)] == [1, 1]
    assert link.publish(message()).error.info["queue"] == full.name


def test_a_settled_publish_gets_no_disposition(session, queue):
    link = session.sender(queue.address)
    link.send(message(b"settled"), settled=True)
    link.store(message(b"unsettled"))
    assert queue.receiver(2).take(2) == [b"settled", b"unsettled"]
    assert session.outcomes == {}


def test_a_deleted_exchange_releases_and_detaches(session, exchange):
    address = exchange_address(exchange())
    link = session.sender(address)
    assert session.manage("DELETE", address)[0] == 204
    assert link.publish(message()).kind == "released"
    assert link.detached().condition == "amqp:not-found"


def test_modified_with_delivery_failed_raises_the_count(declare, kind):
    """Statement 33."""
    link = declare(kind).store(message()).receiver(3)
    first = link.receive().settle("modified", delivery_failed=True).message
    assert (count_of(first), first.header.first_acquirer) == (0, True)
    second = link.receive().settle("modified", delivery_failed=False).message
    assert (count_of(second), bool(second.header.first_acquirer)) == (1, False)
    assert count_of(link.receive().message) == 1


def test_released_requeues_and_rejected_dead_letters(dead_lettering, kind):
    """Statement 36."""
    queue, dead = dead_lettering(kind)
    link = queue.store(message(b"m")).receiver(2)
    link.receive().settle("released")
    again = link.receive().settle("rejected", error=Composite("error", condition="app:failed")).message
    assert (count_of(again), bool(again.header.first_acquirer)) == (0, False)
    got = dead.get()
    assert (got.body, got.annotations["x-first-death-reason"]) == (b"m", "rejected")
    assert_empty(queue, link)


def test_undeliverable_here_dead_letters(dead_lettering, kind):
    """Statement 37. Classic queues ignore the annotations."""
    queue, dead = dead_lettering(kind)
    delivery = queue.store(message(b"m")).receiver(1).receive()
    delivery.settle("modified", undeliverable_here=True, message_annotations={"x-k": "why"})
    got = dead.get()
    assert (got.body, got.annotations.get("x-k")) == (b"m", "why" if kind == "quorum" else None)


def test_modified_merges_annotations(declare):
    queue = declare("quorum").store(message(b"m", annotations={"x-a": 1, "x-b": 1}))
    link = queue.receiver(3)
    link.receive().settle("modified", message_annotations={"x-b": 2, "x-c": [2]})
    link.receive().settle("modified", message_annotations={"x-d": 3})
    annotations = link.receive().message.annotations
    assert [annotations.get(f"x-{key}") for key in "abcd"] == [1, 2, [2], 3]


@pytest.mark.warren_only("Warren limits the annotations that consumers add")
def test_a_message_reports_annotations_that_exceeded_the_limit(declare):
    link = declare("quorum").store(message()).receiver(3)
    link.receive().settle("modified", message_annotations={f"x-{number}": 1 for number in range(128)})
    complete = link.receive().settle("modified", message_annotations={"x-extra": 1}).message.annotations
    assert "x-annotations-dropped" not in complete
    annotations = link.receive().message.annotations
    assert [annotations.get(f"x-{key}") for key in ("127", "extra", "annotations-dropped")] == [1, None, True]


def test_a_delivery_time_delays_the_redelivery(declare):
    queue = declare("quorum")
    queue.fill(2)
    link = queue.receiver(10)
    now = int(time.time() * 1000)
    for delivery, due in zip([link.receive(), link.receive()], [now + 3_600_000, now + 700], strict=True):
        delivery.settle("modified", message_annotations={"x-opt-delivery-time": Timestamp(due)})
    assert link.take(1) == [b"1"]
    assert time.time() * 1000 >= now + 700
    link.expect_no_delivery()


@pytest.mark.warren_only("Warren converts the time")
def test_a_fractional_delivery_time_delays_the_redelivery(declare):
    link = declare("quorum").store(message()).receiver(2)
    due = int(time.time() * 1000) + 3_600_000.5
    link.receive().settle("modified", message_annotations={"x-opt-delivery-time": due})
    link.expect_no_delivery()


def test_only_failures_count_towards_the_delivery_limit(dead_lettering):
    queue, dead = dead_lettering("quorum", delivery_limit=1)
    link = queue.store(message()).receiver(10)
    for _ in range(3):
        link.receive().settle("released")
    link.receive().settle("modified", delivery_failed=True)
    annotations = link.receive().settle("modified", delivery_failed=True).message.annotations
    assert (annotations["x-acquired-count"], annotations["x-delivery-count"]) == (4, 1)
    assert dead.get().annotations["x-first-death-reason"] == "delivery_limit"


def test_one_disposition_settles_deliveries_of_two_links(session, declare):
    """Statement 38. The range also covers IDs that are settled or were never used."""
    queues = declare("classic"), declare("quorum")
    for queue in queues:
        queue.fill(5)
    links = [queue.receiver(5) for queue in queues]
    numbers = [link.receive().id for link in links for _ in range(5)]
    session.settle(0, max(numbers) + 1000)
    for queue, link in zip(queues, links, strict=True):
        assert_empty(queue, link)


def test_a_disposition_leaves_other_deliveries_unsettled(session, queue):
    sent, link = queue.fill(5), queue.receiver(5)
    numbers = [link.receive().id for _ in sent]
    session.settle(numbers[1], numbers[3])
    link.detach()
    assert queue.receiver(5).take(2) == [sent[0], sent[4]]


def test_an_unsettled_disposition_is_settled_by_the_server(session, queue):
    link = queue.store(message()).receiver(1)
    number = link.receive().id
    session.settle(number, settled=False)
    reply = session.wait(lambda received: received.kind == "disposition" and received.role == SENDER)
    assert (reply.first, reply.settled) == (number, True)
    assert_empty(queue, link)


def test_a_settled_receiver_removes_messages_on_delivery(declare, kind):
    queue = declare(kind)
    sent, link = queue.fill(3), queue.receiver(2, snd_settle_mode=SETTLED)
    assert link.receive().settled and link.receive().settled
    link.detach()
    assert bodies(queue.receiver().drain()) == sent[2:]


def test_a_non_terminal_state_ends_the_session(other, queue):
    queue.fill(1)
    other.receiver(queue.address, 1).receive().settle("received", section_number=0, section_offset=0)
    assert other.ended().condition == "amqp:invalid-field"
    assert queue.get().body == b"0"


@pytest.mark.parametrize("how", ["detach", "end", "abort"])
def test_unsettled_deliveries_go_to_another_consumer(declare, other, kind, how):
    """Statement 39. Only a quorum queue treats a detach as something other than a failure."""
    queue = declare(kind)
    sent, link = queue.fill(5), other.receiver(queue.address, 5)
    assert bodies(link.receive() for _ in sent) == sent
    successor = queue.receiver(5)
    {"detach": link.detach, "end": other.end, "abort": other.connection.abort}[how]()
    again = [successor.receive() for _ in sent]
    assert bodies(again) == sent
    assert {count_of(one.message) for one in again} == {0 if (kind, how) == ("quorum", "detach") else 1}


@pytest.mark.parametrize("source", ["link", "queue"])
def test_a_consumer_timeout_releases_the_delivery(session, declare, other, source):
    queue = declare("quorum", **{"consumer_timeout": 500} if source == "queue" else {})
    properties = {"rabbitmq:consumer-timeout": UInt(500)} if source == "link" else None
    link = queue.store(message(b"slow")).receiver(1, properties=properties)
    delivery = link.receive()
    notice = session.wait(lambda received: received.kind == "disposition" and received.role == SENDER)
    assert (notice.first, notice.state.kind, bool(notice.settled)) == (delivery.id, "released", False)
    successor = other.receiver(queue.address, 1, snd_settle_mode=SETTLED)
    assert successor.take(1) == [b"slow"]
    successor.detach()
    delivery.settle("released")
    link.flow(1)
    queue.store(message(b"next"))
    assert link.take(1) == [b"next"]


@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_deleting_a_queue_detaches_its_links(session, other, declare, kind):
    """Statement 40."""
    queue = declare(kind)
    sender, receiver = other.sender(queue.address), other.receiver(queue.address)
    sender.store(message())
    assert session.manage("DELETE", queue.address)[0] == 200
    assert [link.detached().condition for link in (receiver, sender)] == ["amqp:resource-deleted"] * 2
    assert_usable(other)


def test_messages_sent_before_end_are_stored(other, queue):
    link = other.sender(queue.address)
    for _ in range(50):
        link.send(message(durable=True))
    other.end()
    eventually(lambda: queue.info()["message_count"] == 50, "all messages are stored")


def test_a_sender_that_has_not_published_outlives_its_queue(session, queue):
    link = session.sender(queue.address)
    assert session.manage("DELETE", queue.address)[0] == 200
    assert link.publish(message()).kind == "released"
