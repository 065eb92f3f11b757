"""What nodes say that were not there when something changed."""

import pytest
from kit import amqp
from kit.wait import eventually


def open_channel(node, timeout_s=60):
    client = amqp.Client(*node.address, timeout_s=timeout_s).login()
    client.confirm_channel(1)
    return client


@pytest.mark.limit(300)
def test_a_node_that_stood_still_does_not_act_on_what_it_knew(cluster):
    still, other = cluster.nodes[:2]
    here = open_channel(other)
    for queue in ("published", "declared"):
        here.declare(1, queue, durable=True)
    here.call(1, "exchange.declare", exchange="x", type="direct", durable=True)
    publisher, queues, exchanges = (open_channel(still) for _ in range(3))
    still.pause()
    for queue in ("published", "declared"):
        here.call(1, "queue.delete", queue=queue)
    here.call(1, "exchange.delete", exchange="x")
    here.declare(1, "published", durable=True)
    # They wait in its sockets.
    publisher.publish(1, "", "published", b"m", delivery_mode=2)
    queues.send(1, "queue.declare", queue="declared", durable=True)
    exchanges.send(1, "exchange.declare", exchange="x", type="direct", durable=True)
    eventually(lambda: here.get(1, "published") is None, "the others go on without it")
    still.resume()
    publisher.expect("basic.ack", 1)
    queues.expect("queue.declare-ok", 1)
    exchanges.expect("exchange.declare-ok", 1)
    assert here.get(1, "published").body == b"m"
    here.call(1, "queue.declare", queue="declared", passive=True)
    here.call(1, "exchange.declare", exchange="x", type="direct", passive=True)


@pytest.mark.limit(300)
def test_what_is_deleted_through_one_node_is_gone_for_all(cluster):
    one, two = (open_channel(node) for node in cluster.nodes[:2])
    for round_ in range(40):
        one.declare(1, "q", durable=True)
        one.publish_confirmed(1, "", "q", b"old")
        one.call(1, "exchange.declare", exchange="x", type="direct", durable=True)
        one.call(1, "queue.delete", queue="q")
        one.call(1, "exchange.delete", exchange="x")
        declared = two.call(1, "queue.declare", queue="q", durable=True)
        two.call(1, "exchange.declare", exchange="x", type="direct", durable=True)
        assert declared.message_count == 0, round_
        two.publish_confirmed(1, "", "q", b"new")
        one.call(1, "exchange.declare", exchange="x", type="direct", passive=True)
        assert one.get_all(1, "q") == [b"new"], round_
        one.call(1, "queue.delete", queue="q")
        one.call(1, "exchange.delete", exchange="x")


@pytest.mark.limit(300)
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_new_leader_counts_what_is_there(cluster, fault):
    here = open_channel(cluster.nodes[0])
    queues = [f"q{number}" for number in range(12)]
    for queue in queues:
        here.declare(1, queue, durable=True)
        here.publish_confirmed(1, "", queue, *[b"m"] * 20)
    leader = cluster.leader_of(queues[0])
    hit = [queue for queue in queues if cluster.leader_of(queue) is leader]
    holder_node, asker_node = (node for node in cluster.nodes if node is not leader)
    holder = open_channel(holder_node)
    holder.call(1, "basic.qos", prefetch_count=1)
    for number, queue in enumerate(hit):
        holder.consume(1, queue, f"c{number}")
        holder.expect("basic.deliver", 1)
    asker = open_channel(asker_node)
    getattr(leader, fault)()
    assert [asker.ready(1, queue) for queue in hit] == [19] * len(hit)
    assert asker.call(1, "queue.purge", queue=hit[0]).message_count == 19
    if fault == "pause":
        leader.resume()


@pytest.mark.limit(300)
def test_an_exclusive_queue_of_a_lost_node_is_in_nobodys_way(cluster):
    lost, other = cluster.nodes[:2]
    open_channel(lost).declare(1, "mine", exclusive=True)
    lost.kill()
    open_channel(other).declare(1, "mine", exclusive=True)


@pytest.mark.limit(300)
def test_a_channel_that_waits_for_a_silent_leader_keeps_no_other_waiting(cluster):
    client = open_channel(cluster.nodes[0])
    client.confirm_channel(2)
    queues = [f"q{number}" for number in range(12)]
    for queue in queues:
        client.declare(1, queue, durable=True)
    silent = next(leader for leader in map(cluster.leader_of, queues) if leader is not cluster.nodes[0])
    waits = next(queue for queue in queues if cluster.leader_of(queue) is silent)
    goes_on = next(queue for queue in queues if cluster.leader_of(queue) is not silent)
    silent.pause()
    client.send(1, "basic.get", queue=waits)
    client.publish(1, "", goes_on, b"behind the question", delivery_mode=2)
    client.publish(2, "", goes_on, b"beside it", delivery_mode=2)
    client.expect("basic.ack", 2)
    client.expect("basic.get-empty", 1)
    client.expect("basic.ack", 1)
    silent.resume()
    assert client.get_all(2, goes_on) == [b"beside it", b"behind the question"]
