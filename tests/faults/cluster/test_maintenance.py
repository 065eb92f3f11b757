"""Planned maintenance is exact for clients with default settings. The simulator covers its races."""

import collections
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

from kit import amqp
from kit.wait import eventually

BODIES = [str(number).encode() for number in range(50)]


def connect(node):
    client = amqp.Client(*node.address, timeout_s=60).login()
    client.confirm_channel(1)
    return client


def fill(node, queue, **options):
    client = connect(node)
    client.declare(1, queue, **options)
    client.publish_confirmed(1, "", queue, *BODIES)
    client.close()


def hold(node, queue, count):
    """Returns a consumer and the deliveries that it holds."""
    client = connect(node)
    client.call(1, "basic.qos", prefetch_count=count)
    client.consume(1, queue)
    return client, client.deliveries(count)


def take_all(node, queue):
    client = connect(node)
    taken = [(got.body, got.redelivered) for got in iter(lambda: client.get(1, queue, no_ack=True), None)]
    client.close()
    return taken


def test_a_single_node_flags_only_delivered_messages_and_counts_the_lost_ones(single):
    [node] = single.nodes
    fill(node, "jobs", durable=True)
    fill(node, "hello")
    consumer, _ = hold(node, "jobs", 3)
    node.restart()
    consumer.expect("connection.close", reply_code=320)
    assert take_all(node, "jobs") == [(body, at < 3) for at, body in enumerate(BODIES)]
    assert "no other node took them in time messages=50" in node.log_path.read_text()


def test_a_drain_flags_nothing(cluster):
    fill(cluster.nodes[0], "jobs", durable=True)
    leader = cluster.stable_leader_of("jobs")
    home = next(node for node in cluster.nodes if node is not leader)
    consumer, _ = hold(home, "jobs", 3)
    status, output = home.ask("nodes", "drain", leader.name)
    assert status == 0, output
    assert cluster.leader_of("jobs") is not leader
    assert take_all(home, "jobs") == [(body, False) for body in BODIES[3:]]
    consumer.close()


def test_transient_queues_keep_their_messages_through_a_rolling_restart(cluster):
    first = cluster.nodes[0]
    fill(first, "hello")
    client = connect(first)
    assert client.get(1, "hello").body == BODIES[0]
    client.declare(1, "ranked", arguments={"x-max-priority": 5})
    large = bytes(3 << 20)
    for priority, body in enumerate([b"low", large, b"high"]):
        client.publish_confirmed(1, "", "ranked", body, priority=priority)
    client.declare(1, "grouped", arguments={"x-group-by": "header:user"})
    client.publish_confirmed(1, "", "grouped", *BODIES, headers={"user": "a"})
    for node in cluster.nodes:
        node.restart()
    assert "moved the transient queues" in first.log_path.read_text()
    assert take_all(first, "hello") == [(body, at == 0) for at, body in enumerate(BODIES)]
    assert take_all(first, "ranked") == [(b"high", False), (large, False), (b"low", False)]
    client = connect(first)
    client.consume(1, "grouped", no_ack=True)
    assert [got.body for got in client.deliveries(len(BODIES))] == BODIES
    logs = [line for node in cluster.nodes for line in node.log_path.read_text().splitlines()]
    assert [line for line in logs if " ERROR " in line] == []
    assert any("peer has stopped" in line for line in logs)


def test_a_job_is_either_answered_or_still_queued_after_a_stop(single):
    [node] = single.nodes
    fill(node, "jobs", durable=True)
    worker, held = hold(node, "jobs", len(BODIES))
    worker.declare(1, "replies", durable=True)
    worker.publish_confirmed(1, "", "replies", b"started")
    node.process.terminate()
    with contextlib.suppress(OSError):
        for job in held:
            worker.publish(1, "", "replies", job.body)
            worker.send(1, "basic.ack", delivery_tag=job.delivery_tag)
            time.sleep(0.01)
    worker.abort()
    assert node.process.wait(timeout=60) == 0
    node.restart()
    assert {body for queue in ("jobs", "replies") for body, _ in take_all(node, queue)} >= set(BODIES)


def test_an_exclusive_queue_delivers_until_its_connection_closes(single):
    [node] = single.nodes
    client = connect(node)
    queue = client.declare(1, exclusive=True).queue
    client.consume(1, queue, no_ack=True)
    node.process.terminate()
    seen = collections.Counter()
    client.publish(1, "", queue)
    while (name := client.recv().name) != "connection.close":
        seen[name] += 1
        if name == "basic.ack":
            time.sleep(0.05)
            client.publish(1, "", queue)
    client.abort()
    # The close may overtake the last deliveries.
    assert seen["basic.ack"] - seen["basic.deliver"] <= 2, seen


def test_a_node_that_removes_itself_hands_over_its_transient_queues_and_exits_with_0(cluster):
    node = cluster.nodes[2]
    fill(node, "hello")
    consumer, _ = hold(node, "hello", 3)
    status, output = node.ask("nodes", "remove", node.name, "--wait", "100")
    assert status == 0, output
    consumer.expect("connection.close", reply_code=320)
    consumer.abort()
    assert node.process.wait(timeout=60) == 0
    assert take_all(cluster.nodes[0], "hello") == [(body, at < 3) for at, body in enumerate(BODIES)]


def test_a_node_serves_again_if_its_removal_is_cancelled_at_the_last_step(cluster):
    first, _, node = cluster.nodes
    # The node waits for a worker that keeps sending, for a tenth of the shutdown timeout.
    node.restart("--shutdown-timeout-ms", "600000")
    fill(node, "jobs")
    worker, _ = hold(node, "jobs", 1)
    status, output = first.ask("nodes", "remove", node.name, "--wait", "0")
    assert status == 0, output

    def is_evacuating():
        worker.publish(1, "", "nowhere")
        return "before this node's removal" in node.log_path.read_text()

    eventually(is_evacuating, "the node starts to evacuate", 60)
    with ThreadPoolExecutor() as pool:
        cancelling = pool.submit(first.ask, "nodes", "undrain", node.name)
        with contextlib.suppress(OSError):
            while not cancelling.done():
                worker.publish(1, "", "nowhere")
                time.sleep(0.02)
    assert cancelling.result()[0] == 0
    worker.abort()
    eventually(lambda: "removal was cancelled" in node.log_path.read_text(), "the node resumes", 60)
    fill(node, "later")
    assert [body for queue in ("jobs", "later") for body, _ in take_all(node, queue)] == 2 * BODIES


def test_a_client_that_recovers_from_a_crash_can_bind_to_its_auto_delete_exchange(cluster):
    first, second, _ = cluster.nodes
    old, new = connect(first), connect(second)

    def declare_exchange(client):
        client.call(1, "exchange.declare", exchange="events", type="fanout", auto_delete=True)

    def subscribe(client):
        client.declare(1, "mine", exclusive=True)
        client.call(1, "queue.bind", queue="mine", exchange="events")

    declare_exchange(old)
    subscribe(old)
    declare_exchange(new)
    first.kill()
    subscribe(new)
    new.publish_confirmed(1, "events", "", b"event")
    assert new.get_all(1, "mine") == [b"event"]
