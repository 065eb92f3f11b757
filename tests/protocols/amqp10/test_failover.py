"""Node failures, restarts and graceful shutdown. These tests share a cluster of their own."""

import contextlib

import pytest
from kit.amqp10 import Connection, Failed, exchange_address, message
from kit.amqp10_codec import Described
from kit.wait import eventually

from .checks import bodies
from .samples import BARE

pytestmark = pytest.mark.warren_only("stops nodes")


@pytest.fixture
def nodes(disturbed):
    return disturbed.nodes


def sessions_away_from(node, cluster, connect):
    """A session on each of the other two nodes."""
    made = [connect(one).session() for one in cluster.nodes if one is not node]
    for session in made:
        session.connection.timeout_s = 60
    return made


def kill_leader(cluster, queue, expected):
    assert cluster.leader_of(queue.name) is expected, "the leader moved before the test could kill it"
    expected.kill()
    assert not expected.running


def numbered(numbers):
    return [message(b"%d" % number, durable=True) for number in numbers]


def test_links_stay_attached_when_the_leader_is_killed(disturbed, declare, connect):
    queue = declare("quorum")
    leader = disturbed.stable_leader_of(queue.name)
    producing, consuming = sessions_away_from(leader, disturbed, connect)
    sender, receiver = producing.sender(queue.address), consuming.receiver(queue.address, 10_000)
    idle = consuming.receiver(queue.address)
    sender.store(*numbered(range(10)))
    held = [receiver.receive() for _ in range(10)]
    in_flight = [sender.send(payload) for payload in numbered(range(10, 100))]
    kill_leader(disturbed, queue, leader)
    in_flight += [sender.send(payload) for payload in numbered(range(100, 400))]
    assert {sender.outcome(number).kind for number in in_flight} == {"accepted"}
    assert disturbed.leader_of(queue.name) is not leader

    seen = bodies(delivery.settle() for delivery in held)
    while len(set(seen)) < 400:
        seen += receiver.take(1)
    assert list(dict.fromkeys(seen)) == [b"%d" % number for number in range(400)]
    for duplicate in receiver.drain():
        assert not duplicate.settle().message.header.first_acquirer
    assert receiver.detach().error is None and sender.detach().error is None
    assert idle.drain() == []


def test_credit_and_drain_carry_over_to_the_new_leader(disturbed, declare, connect):
    queue = declare("quorum")
    leader = disturbed.stable_leader_of(queue.name)
    producing, consuming = sessions_away_from(leader, disturbed, connect)
    sender = producing.sender(queue.address)
    limited, draining = consuming.receiver(queue.address, 5), producing.receiver(queue.address)
    sender.store(*numbered(range(2)))
    assert limited.take(2) == [b"0", b"1"]
    eventually(lambda: disturbed.queue(queue.name)["messages"] == 0, "the acknowledgements are applied")
    kill_leader(disturbed, queue, leader)

    # The queue has no leader at this point, so the response comes after the election.
    redelivered = [delivery.settle() for delivery in draining.drain(7)]
    assert draining.delivery_count == 7 and set(bodies(redelivered)) <= {b"0", b"1"}
    sender.store(*numbered(range(2, 12)))
    seen = limited.take(3)
    limited.expect_no_delivery()
    draining.expect_no_delivery()
    assert disturbed.leader_of(queue.name) is not leader
    seen += bodies(limited.drain(100))
    assert [body for body in seen if int(body) >= 2] == [b"%d" % number for number in range(2, 12)]
    assert limited.delivery_count == 105


def test_a_filtered_stream_consumer_continues_at_its_offset(disturbed, declare, connect):
    stream = declare("stream")
    leader = disturbed.stable_leader_of(stream.name)
    producing, consuming = sessions_away_from(leader, disturbed, connect)
    filters = {"offset": Described("rabbitmq:stream-offset-spec", "first")}
    filters |= {"sql-filter": Described(0x120, "n % 2 = 0")}
    sender = producing.sender(stream.address)
    receiver = consuming.receiver(stream.address, 8, terminus={"filter": filters})
    payloads = [message(b"%d" % number, application={"n": number}) for number in range(20)]
    sender.store(*payloads[:10])
    seen = receiver.take(5)
    kill_leader(disturbed, stream, leader)
    sender.store(*payloads[10:])
    assert disturbed.leader_of(stream.name) is not leader
    seen += receiver.take(3)
    receiver.expect_no_delivery()
    assert seen + bodies(receiver.drain()) == [b"%d" % number for number in range(0, 20, 2)]


def test_a_fan_out_is_accepted_only_after_every_queue_confirms(nodes, session, exchange, declare, name):
    """Statement 35. The exclusive queue is local to the session's node; the quorum queue needs a majority."""
    source, local = exchange("fanout"), name()
    replicated = declare("quorum").bind(source, "")
    assert session.manage("PUT", f"/queues/{local}", {"exclusive": True, "durable": False})[0] == 201
    binding = {"source": source, "destination_queue": local, "binding_key": "", "arguments": {}}
    assert session.manage("POST", "/bindings", binding)[0] == 204
    sender, receiver = session.sender(exchange_address(source)), session.receiver(f"/queues/{local}", 1)
    for node in nodes[1:]:
        node.pause()
    number = sender.send(message(b"m", durable=True))
    assert receiver.take(1) == [b"m"]
    # The echo comes from the exclusive queue, behind its confirm.
    receiver.expect_no_delivery()
    assert number not in session.outcomes
    for node in nodes[1:]:
        node.resume()
    assert sender.outcome(number).kind == "accepted"
    assert replicated.get().body == b"m"


def test_a_graceful_shutdown_settles_what_it_stored(disturbed, declare, connect):
    queue = declare("quorum")
    leader = disturbed.leader_of(queue.name)
    session = connect(leader).session()
    receiver = sessions_away_from(leader, disturbed, connect)[0].receiver(queue.address)
    sender, sent = session.sender(queue.address), 0
    sender.store(*numbered([0]))
    leader.process.terminate()
    with contextlib.suppress(Failed):
        while True:
            sent = sender.send(*numbered([sent + 1]))
    assert session.connection.closed().condition == "amqp:connection:forced"
    assert leader.process.wait(60) == 0
    accepted = [0, *(number for number, state in session.outcomes.items() if state.kind == "accepted")]
    assert [int(body) for body in bodies(receiver.drain(sent + 10))] == sorted(accepted)


def test_messages_survive_a_restart_of_every_node(disturbed, declare):
    """Statements 28 and 30. Unlike RabbitMQ, durable queues also keep messages that are not `durable`."""
    queues = [declare(kind).store(BARE) for kind in ("classic", "quorum", "stream")]
    for node in disturbed.nodes:
        node.kill()
    for node in disturbed.nodes:
        node.start()
    disturbed.wait_ready()
    first = {"filter": {"offset": Described("rabbitmq:stream-offset-spec", "first")}}
    with Connection(disturbed.nodes[1].address) as connection:
        session = connection.login().session()
        for queue, terminus in zip(queues, [None, None, first], strict=True):
            got = session.receiver(queue.address, 1, terminus=terminus).receive().message
            assert (got.bare, bool(got.header.durable)) == (BARE, False)
