"""Queues that live in the memory of one node, and what becomes of them with it."""

import pytest
from kit import amqp
from kit.wait import eventually


def connect(node, **options):
    """A client of that node with channel 1 open."""
    client = amqp.Client(*node.address, **options)
    client.login()
    client.channel(1)
    return client


@pytest.mark.limit(240)
def test_publishes_to_a_transient_queue_whose_node_died_are_answered(cluster):
    host, other = cluster.addresses()[0], cluster.addresses()[1]
    owner = amqp.Client(*host)
    owner.login()
    owner.channel(1)
    owner.declare(1, "in-memory")
    publisher = amqp.Client(*other, timeout_s=90)
    publisher.login()
    publisher.confirm_channel(1)
    publisher.publish_confirmed(1, "", "in-memory", b"before")
    cluster.nodes[0].kill()
    publisher.send_bytes(b"".join(publisher.publish_bytes(1, "", "in-memory", b"%d" % i) for i in range(10)))
    answered, nacked = 1, 0
    while answered < 11:
        got = publisher.recv()
        assert got.name in ("basic.ack", "basic.nack"), got
        nacked += got.name == "basic.nack"
        answered = max(answered, got.delivery_tag) if got.multiple else answered + 1
    assert nacked, "what was on its way to a dead node's memory cannot be safe"
    publisher.close()


def test_a_question_to_a_transient_queue_whose_node_died_is_answered_by_its_new_node(cluster):
    host, other = cluster.nodes[0], cluster.nodes[1]
    owner = amqp.Client(*host.address)
    owner.login()
    owner.channel(1)
    owner.declare(1, "in-memory")
    asker = amqp.Client(*other.address, timeout_s=25)
    asker.login()
    asker.channel(1)
    assert asker.ready(1, "in-memory") == 0
    host.kill()
    assert asker.get(1, "in-memory") is None
    asker.close()


def test_who_consumes_from_a_queue_whose_node_has_just_died_gets_its_answer(cluster):
    host, other = cluster.nodes[0], cluster.nodes[1]
    owner = connect(host)
    owner.declare(1, "hello")
    client = connect(other, timeout_s=25)
    assert client.ready(1, "hello") == 0
    host.kill()
    client.consume(1, "hello", no_ack=True)
    client.publish(1, "", "hello", b"again")
    assert client.expect("basic.deliver", 1).body == b"again"
    client.close()


@pytest.mark.parametrize("is_back", [False, True], ids=["gone", "back at once"])
def test_an_auto_delete_queue_ends_with_its_node_and_consumers(cluster, is_back):
    host, other = cluster.nodes[0], cluster.nodes[1]
    subscriber = connect(host)
    subscriber.declare(1, "news", auto_delete=True)
    subscriber.consume(1, "news")
    client = connect(other, timeout_s=25)
    assert client.declare(1, "news", passive=True).consumer_count == 1
    host.kill()
    if is_back:
        host.start()

    def is_gone():
        client.send(1, "queue.declare", queue="news", passive=True)
        got = client.recv()
        if got.name == "queue.declare-ok":
            return False
        assert got.reply_code == 404, got
        client.send(1, "channel.close-ok")
        client.channel(1)
        return True

    eventually(is_gone, "nobody is left who would delete it")
    client.close()


@pytest.mark.parametrize("durable", [False, True])
def test_an_auto_delete_queue_waits_for_the_client_that_has_just_declared_it(cluster, durable):
    old, new = connect(cluster.nodes[0]), connect(cluster.nodes[1])
    old.declare(1, "jobs", durable=durable, auto_delete=True)
    old.consume(1, "jobs", tag="old")
    new.declare(1, "jobs", durable=durable, auto_delete=True)
    old.call(1, "basic.cancel", consumer_tag="old")
    assert old.declare(1, "jobs", passive=True).consumer_count == 0
    new.consume(1, "jobs", tag="new")
    new.call(1, "basic.cancel", consumer_tag="new")
    new.send(1, "queue.declare", queue="jobs", passive=True)
    new.expect("channel.close", 1, reply_code=404)
