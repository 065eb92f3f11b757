"""Addresses, dynamic queues, refusals, and consumer properties."""

import pytest
from kit.amqp10 import MIXED, RECEIVER, SENDER, SETTLED, UNSETTLED, exchange_address, message
from kit.amqp10_codec import Composite, Int, Symbol
from kit.wait import eventually

from .checks import assert_usable, fails

ROLES = pytest.mark.parametrize("role", ["sender", "receiver"])
TEMPORARY = {"dynamic": True, "capabilities": ["temporary-queue"]}
VOLATILE = {"dynamic": True, "capabilities": ["rabbitmq:volatile-queue"], "expiry_policy": "link-detach"}
OUTCOMES = [f"amqp:{outcome}:list" for outcome in ("accepted", "rejected", "released", "modified")]


def test_the_reply_to_a_sender_echoes_its_termini(session, queue):
    link = session.sender(queue.address, handle=9, source=Composite("source", address="mine"))
    reply = link.attached
    assert (reply.name, reply.handle, reply.role) == (link.name, 9, RECEIVER)
    assert (reply.source.address, reply.target.address) == ("mine", queue.address)


@pytest.mark.parametrize(("kind", "mode"), [("classic", "move"), ("quorum", "move"), ("stream", "copy")])
def test_the_reply_to_a_receiver_describes_the_source(declare, kind, mode):
    queue = declare(kind)
    reply = queue.receiver().attached
    assert (reply.role, reply.initial_delivery_count) == (SENDER, 0)
    assert (reply.source.address, reply.source.distribution_mode) == (queue.address, mode)
    assert reply.source.default_outcome.kind == "released"
    assert sorted(reply.source.outcomes) == sorted(OUTCOMES)


@pytest.mark.parametrize("mode", [UNSETTLED, SETTLED, MIXED])
def test_settle_modes_are_negotiated(session, queue, mode):
    assert session.sender(queue.address, snd_settle_mode=mode).attached.snd_settle_mode == mode
    expected = SETTLED if mode == SETTLED else UNSETTLED
    assert queue.receiver(snd_settle_mode=mode).attached.snd_settle_mode == expected


@pytest.mark.parametrize("suffix", ["a/b", " ü%+?"])
def test_addresses_are_percent_encoded(declare, channel, suffix):
    """Statement 17."""
    queue = declare(suffix=suffix).store(message(b"1"), message(b"2"))
    assert channel.get(1, queue.name, no_ack=True).body == b"1"
    assert queue.get().body == b"2"


@pytest.mark.parametrize("key", [None, "a/b c"])
def test_an_exchange_address_holds_the_routing_key(session, exchange, queue, key):
    name = exchange()
    queue.bind(name, key or "")
    session.sender(exchange_address(name, key)).store(message(subject="ignored"))
    annotations = queue.get().annotations
    assert (annotations["x-exchange"], annotations["x-routing-key"]) == (name, key or "")


@pytest.mark.parametrize(("role", "terminus"), [(SENDER, "target"), (RECEIVER, "source")])
def test_a_missing_queue_is_refused_with_attach_and_detach(session, role, terminus):
    """Statement 18."""
    link = session.attach(role, "/queues/missing")
    assert getattr(link.expect("attach"), terminus) is None
    detach = link.expect("detach")
    assert (detach.closed, detach.error.condition) == (True, "amqp:not-found")
    assert detach.error.description == "no queue 'missing' in vhost '/'"
    session.send("detach", handle=link.handle, closed=True)
    assert_usable(session)
    assert not [received for received in session.connection.inbox if received.kind == "detach"]


def test_a_missing_exchange_is_refused(session):
    with fails("detach", "not-found", "no exchange 'missing' in vhost '/'"):
        session.sender("/exchanges/missing/key")


@pytest.mark.parametrize(
    ("role", "address"),
    [
        *(("sender", one) for one in ("/exchanges//k", "/exchanges/amq.default/k", "/exchanges/x/k/more")),
        *(("sender", one) for one in ("/queues/", "/queues/a/b", "/queue/q", "/topic/k", "q", "")),
        *(("receiver", one) for one in ("/exchanges/amq.direct/k", "/queues/a/b", "/amq/queue/q", "q", None)),
    ],
)
def test_a_bad_address_is_refused(session, role, address):
    with fails("detach", "invalid-field"):
        getattr(session, role)(address)
    assert_usable(session)


@pytest.mark.warren_only("RabbitMQ ends the session")
def test_frames_behind_a_refused_attach_are_ignored(session):
    link = session.attach(RECEIVER, "/queues/missing")
    link.flow(10)
    with fails("detach", "not-found"):
        link.wait_attached("source")
    assert_usable(session)


def test_an_anonymous_sender_routes_by_to(session, declare):
    """Statement 19."""
    first, second = declare(), declare()
    second.bind("amq.direct", second.name)
    session.sender().store(
        message(b"1", to=first.address), message(b"2", to=exchange_address("amq.direct", second.name))
    )
    assert (first.get().body, second.get().body) == (b"1", b"2")


BAD_TO = pytest.mark.parametrize(
    ("to", "condition"),
    [(None, "precondition-failed"), ("/bad", "precondition-failed"), ("/exchanges/missing/k", "not-found")],
)


@BAD_TO
def test_a_bad_to_is_rejected_and_the_link_stays(session, queue, to, condition):
    """Statement 20."""
    link = session.sender()
    outcome = link.publish(message(to=to))
    assert (outcome.kind, outcome.error.condition) == ("rejected", f"amqp:{condition}")
    link.store(message(to=queue.address))


@BAD_TO
def test_a_bad_to_in_a_settled_message_detaches(session, external, to, condition):
    """Unlike RabbitMQ, Warren does not report the delivery tag if the exchange is missing."""
    link = session.sender()
    link.send(message(to=to), settled=True)
    error = link.detached()
    info = {"delivery-tag": bytes(4)} if external or condition != "not-found" else None
    assert (error.condition, error.info) == (f"amqp:{condition}", info)


@pytest.mark.parametrize(("role", "side"), [("sender", "target"), ("receiver", "source")])
def test_a_temporary_queue_lives_as_long_as_its_link(session, role, side):
    """Statement 21."""
    link = getattr(session, role)(terminus=TEMPORARY)
    terminus = getattr(link.attached, side)
    assert terminus.address.startswith("/queues/amq.dyn-") and terminus.dynamic
    assert terminus.expiry_policy == "link-detach"
    policy = terminus.dynamic_node_properties["lifetime-policy"]
    assert policy.descriptor in (0x2B, "amqp:delete-on-close:list")
    assert terminus.dynamic_node_properties["supported-dist-modes"] == ["move"]
    assert session.manage("GET", terminus.address)[1]["exclusive"]
    link.detach()
    eventually(lambda: session.manage("GET", terminus.address)[0] == 404, "the queue is deleted")


@pytest.mark.parametrize(
    "terminus",
    [
        TEMPORARY,
        pytest.param({"dynamic": True}, marks=pytest.mark.warren_only("RabbitMQ requires a capability")),
    ],
)
def test_a_temporary_queue_receives_from_other_connections_until_its_session_ends(session, other, terminus):
    link = session.receiver(credit=1, terminus=terminus)
    address = link.attached.source.address
    other.sender().store(message(b"reply", to=address))
    assert link.take(1) == [b"reply"]
    session.end()
    eventually(lambda: other.manage("GET", address)[0] == 404, "the queue is deleted")


def test_direct_reply_to_works_with_an_091_responder(session, queue, channel):
    """Statement 22."""
    replies = session.receiver(credit=1, terminus=VOLATILE, snd_settle_mode=SETTLED)
    address = replies.attached.source.address
    assert address.startswith("/queues/amq.rabbitmq.reply-to.")
    queue.store(message(b"request", reply_to=address, message_id="7"))
    request = channel.get(1, queue.name, no_ack=True).content.properties
    channel.publish(1, "", request["reply_to"], b"reply", correlation_id=request["message_id"])
    reply = replies.receive()
    assert (reply.body, reply.settled, reply.message.properties.correlation_id) == (b"reply", True, "7")


def test_direct_reply_to_works_with_an_091_requester(session, queue, channel):
    channel.consume(1, "amq.rabbitmq.reply-to", no_ack=True)
    channel.publish_confirmed(1, "", queue.name, b"request", reply_to="amq.rabbitmq.reply-to")
    session.sender(queue.get().properties.reply_to).store(message(b"reply"))
    assert channel.expect("basic.deliver").body == b"reply"


@pytest.mark.warren_only("RabbitMQ drops them")
def test_direct_replies_wait_for_credit(session, other):
    replies = session.receiver(terminus=VOLATILE, snd_settle_mode=SETTLED)
    other.sender().store(message(b"early", to=replies.attached.source.address))
    replies.expect_no_delivery()
    replies.flow(1)
    assert replies.take(1) == [b"early"]


@ROLES
def test_rcv_settle_mode_second_needs_a_settled_sender(session, queue, role):
    """Statement 23."""
    with fails("detach", "not-implemented"):
        getattr(session, role)(queue.address, rcv_settle_mode=1, snd_settle_mode=UNSETTLED)
    getattr(session, role)(queue.address, rcv_settle_mode=1, snd_settle_mode=SETTLED)


def test_unsupported_features_are_refused(session, queue):
    with fails("detach", "not-implemented"):
        session.sender(target=Composite("coordinator", capabilities=["amqp:local-transactions"]))
    with fails("detach", "not-implemented"):
        session.sender(queue.address, unsettled={b"tag": Composite("accepted")})
    with fails("detach", "not-implemented"):
        queue.receiver(terminus={"outcomes": [*OUTCOMES, "amqp:declared:list"]})
    queue.receiver(terminus={"outcomes": OUTCOMES[:2]})


@pytest.mark.warren_only("RabbitMQ requires an array")
def test_a_single_symbol_stands_for_an_array(queue):
    queue.receiver(terminus={"outcomes": Symbol(OUTCOMES[0]), "capabilities": Symbol("queue")})


def test_an_exclusive_queue_is_locked(session, other, name):
    address = f"/queues/{name()}"
    assert session.manage("PUT", address, {"exclusive": True})[0] == 201
    with fails("detach", "resource-locked"):
        other.receiver(address)
    session.receiver(address)
    session.connection.close()
    eventually(lambda: other.manage("GET", address)[0] == 404, "the queue is deleted")


def test_an_internal_exchange_is_refused(session, exchange):
    with fails("detach", "unauthorized-access"):
        session.sender(exchange_address(exchange(internal=True)))


@pytest.mark.parametrize(
    ("handle", "condition"), [(5, "session:handle-in-use"), (256, "connection:framing-error")]
)
def test_a_bad_handle_ends_the_session(session, queue, handle, condition):
    session.sender(queue.address, handle=5)
    with fails("end", condition):
        session.sender(queue.address, handle=handle)


@pytest.mark.parametrize("closed", [True, False])
def test_detach_is_echoed_and_frees_the_handle(queue, closed):
    link = queue.receiver(1)
    reply = link.detach(closed)
    assert (bool(reply.closed), reply.error) == (closed, None)
    sent = queue.fill(1)
    assert queue.receiver(1, handle=link.handle).take(1) == sent


def test_the_consumer_with_the_highest_priority_is_served_first(declare, kind):
    """Statement 24."""
    queue = declare(kind)
    low, high = (queue.receiver(properties={"rabbitmq:priority": Int(number)}) for number in (0, 5))
    for link in low, high:
        link.flow(3, echo=True)
        link.expect("flow")
    sent = queue.fill(5)
    assert (high.take(3), low.take(2)) == (sent[:3], sent[3:])


def next_activity(link):
    flow = link.wait(lambda one: one.kind == "flow" and one.handle == link.handle and one.properties)
    return flow.properties["rabbitmq:active"]


def test_single_active_consumers_are_notified(declare, other):
    queue = declare("quorum", single_active_consumer=True)
    first = queue.receiver(10)
    assert next_activity(first) is True
    second = other.receiver(queue.address, 10)
    assert next_activity(second) is False
    sent = queue.fill(2)
    assert first.take(2) == sent
    second.expect_no_delivery()
    first.detach()
    assert next_activity(second) is True
    sent = queue.fill(1)
    assert second.take(1) == sent


def test_a_higher_priority_takes_over_as_single_active_consumer(declare, other):
    queue = declare("quorum", single_active_consumer=True)
    first = queue.receiver(10)
    assert next_activity(first) is True
    second = other.receiver(queue.address, 10, properties={"rabbitmq:priority": Int(5)})
    assert next_activity(first) is False
    eventually(lambda: next_activity(second), "the second consumer is active")


def test_a_waiting_single_active_consumer_can_drain(declare, other, kind):
    queue = declare(kind, single_active_consumer=True)
    sent = queue.fill(2)
    assert queue.receiver(1).take(1) == sent[:1]
    assert other.receiver(queue.address).drain(5) == []


@pytest.mark.warren_only("RabbitMQ removes the messages")
@pytest.mark.parametrize("mode", [SETTLED, UNSETTLED])
def test_a_browser_is_refused_and_leaves_the_messages(declare, kind, mode):
    queue = declare(kind)
    sent = queue.fill(3)
    with fails("detach", "not-implemented", "cannot be browsed"):
        queue.receiver(10, terminus={"distribution_mode": "copy"}, snd_settle_mode=mode)
    assert queue.receiver(10).take(3) == sent


def test_a_stream_can_be_browsed(declare):
    stream = declare("stream")
    browser = stream.receiver(10, terminus={"distribution_mode": "copy"})
    assert stream.fill(2) == browser.take(2)
