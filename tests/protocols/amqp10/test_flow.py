"""Session windows and link credit."""

import pytest
from kit.amqp10 import SERIAL, SETTLED, message
from kit.wait import eventually

from .checks import assert_usable, bodies


def test_begin_announces_the_limits(connect):
    connection = connect()
    begun = connection.session(channel=7).begun
    assert (begun.channel, begun.remote_channel, begun.handle_max) == (7, 7, 255)
    assert (begun.incoming_window, begun.outgoing_window) == (400, SERIAL - 1)
    assert connection.session(handle_max=3).begun.handle_max == 3


def test_a_sender_gets_credit_and_the_size_limit(session, queue):
    """Statement 9."""
    link = session.sender(queue.address, initial_delivery_count=5)
    flow = link.expect("flow")
    assert (flow.link_credit, flow.delivery_count, link.attached.max_message_size) == (170, 5, 16777216)


@pytest.mark.parametrize("settled", [False, True])
def test_window_and_credit_are_replenished(session, other, queue, settled):
    link, sent = session.sender(queue.address), [b"%d" % number for number in range(900)]
    for body in sent:
        link.send(message(body), settled=settled)
    assert other.receiver(queue.address, len(sent), snd_settle_mode=SETTLED).take(len(sent)) == sent


@pytest.mark.warren_only("RabbitMQ's credit is fixed")
def test_a_busy_publisher_gets_more_credit(session):
    link = session.sender("/exchanges/amq.direct/unbound")
    for _ in range(4500):
        link.send(message(), settled=True)
    assert_usable(session)
    assert link.credit > 170 and session.remote_window > 400


def test_serial_numbers_wrap_around(connect, queue):
    session = connect().session(next_outgoing_id=SERIAL - 3)
    link = session.sender(queue.address, initial_delivery_count=SERIAL - 100)
    link.store(*[message()] * 450)
    assert queue.info()["message_count"] == 450


@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_drain_on_an_empty_queue_uses_up_the_credit(declare, kind):
    """Statement 10."""
    link = declare(kind).receiver()
    for expected in 10, 20:
        link.flow(10, drain=True)
        flow = link.wait(lambda received: received.kind == "flow" and received.drain)
        assert (flow.link_credit, flow.delivery_count, flow.available) == (0, expected, 0)


def test_drain_delivers_what_is_available_first(declare, other, kind):
    """Statement 11."""
    queue = declare(kind)
    sent, link = queue.fill(3), other.receiver(queue.address)
    assert bodies(link.drain(10)) == sent
    assert link.delivery_count == 10
    queue.fill(1)
    link.expect_no_delivery()


def test_drain_does_not_exceed_the_credit(declare, kind):
    queue = declare(kind)
    sent, link = queue.fill(5), queue.receiver()
    assert bodies(link.drain(2)) == sent[:2]
    assert bodies(link.drain(10)) == sent[2:]


def test_a_repeated_flow_adds_no_credit(declare, kind):
    """Statement 12."""
    queue = declare(kind)
    sent, link = queue.fill(6), queue.receiver()
    link.flow(2, delivery_count=0)
    assert link.take(2) == sent[:2]
    link.flow(2, delivery_count=0)
    link.expect_no_delivery()
    link.flow(3, delivery_count=0)
    assert link.take(1) == sent[2:3]
    link.expect_no_delivery()


def test_credit_can_be_revoked(declare, kind):
    queue = declare(kind)
    link = queue.receiver(10)
    link.flow(0, echo=True)
    link.wait(lambda received: received.kind == "flow" and received.link_credit == 0)
    sent = queue.fill(1)
    link.expect_no_delivery()
    link.flow(1)
    assert link.take(1) == sent


@pytest.mark.warren_only("RabbitMQ ends the session")
def test_credit_may_be_the_largest_uint(queue):
    sent = queue.fill(3)
    assert queue.receiver(SERIAL - 1).take(3) == sent


def test_echo_reports_the_available_messages(declare, kind):
    """Statement 13."""
    queue = declare(kind)
    queue.fill(3)
    link = queue.receiver()
    link.flow(0, echo=True)
    flow = link.expect("flow")
    assert (flow.available, flow.link_credit, flow.delivery_count) == (3, 0, 0)


def test_a_closed_window_pauses_deliveries(connect, queue):
    """Statement 14. The window counts frames, so it can close in the middle of a message."""
    sent = [bytes([number]) * 2000 for number in range(5)]
    queue.store(*map(message, sent))
    session = connect(max_frame_size=512).session(incoming_window=0)
    link = session.receiver(queue.address, 10)
    marker = session.connection.session().receiver(queue.address)
    eventually(lambda: queue.info()["message_count"] == 0, "the queue has delivered its messages")
    link.expect_no_delivery(via=marker)
    session.flow(incoming_window=2)
    first = [link.expect("transfer") for _ in range(2)]
    assert all(transfer.more for transfer in first)
    link.expect_no_delivery(via=marker)
    session.connection.inbox[:0] = first
    session.flow(incoming_window=1000)
    assert link.take(5) == sent


def test_a_drain_response_waits_behind_blocked_transfers(connect, queue):
    sent = queue.fill(3)
    session = connect().session(incoming_window=1)
    link = session.receiver(queue.address)
    link.flow(10, drain=True)
    assert link.take(1) == sent[:1]
    assert link.expect_no_delivery(via=session.connection.session().receiver(queue.address)) == 0
    assert not [one for one in session.connection.inbox if one.kind == "flow" and one.drain]
    session.flow(incoming_window=100)
    assert link.take(2) == sent[1:]
    assert link.expect("flow").delivery_count == 10


def test_a_flow_for_an_unknown_handle_ends_the_session(session):
    """Statement 16."""
    session.flow(handle=9, link_credit=1)
    assert session.ended().condition == "amqp:session:unattached-handle"
    assert_usable(session.connection.session())


def test_a_link_without_credit_does_not_block_another(declare):
    idle, busy = declare(), declare()
    idle.fill(3)
    sent, waiting = busy.fill(3), idle.receiver()
    assert busy.receiver(3).take(3) == sent
    waiting.expect_no_delivery()
