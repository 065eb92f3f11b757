"""RabbitMQ's AMQP 1.0 tutorials, with the publisher and the consumer on different nodes.

RabbitMQ publishes them for Go, Java and .NET. The programs in `amqp10/` make the same calls in Python.
"""

import sys
from pathlib import Path

import pytest
from kit.programs import Program
from kit.wait import eventually

pytest.importorskip(
    "rabbitmq_amqp_python_client",
    reason="rabbitmq-amqp-python-client is missing: ./warren.sh test installs it",
)

PROGRAMS = Path(__file__).resolve().parent / "amqp10"


@pytest.fixture
def start(broker):
    """Starts tutorial programs, and kills those that are still running after the test."""
    started = []

    def start(script, *arguments, node):
        port = broker.addresses[node % len(broker.addresses)][1]
        started.append(Program([sys.executable, PROGRAMS / script, *arguments], {"AMQP_PORT": str(port)}))
        return started[-1]

    yield start
    for program in started:
        program.kill()


def test_hello_world_works_whichever_program_starts_first(start):
    start("send.py", node=0).finish()
    receiver = start("receive.py", node=1)
    receiver.expect("received Hello World!")
    start("send.py", node=2).finish()
    receiver.expect("received Hello World!", count=2)
    receiver.interrupt()


def test_a_busy_worker_gets_no_more_tasks_and_its_task_is_redelivered_when_it_is_killed(start):
    busy = start("worker.py", node=0)
    start("new_task.py", "slow" + "." * 100, node=2).finish()
    busy.expect(r"received slow\.+ delivery_count=0")
    free = start("worker.py", node=1)
    start("new_task.py", *(f"quick-{number}" for number in range(10)), node=2).finish()
    free.expect("done quick-.*", count=10)
    busy.kill()
    free.expect(r"received slow\.+ delivery_count=1")


def test_every_subscriber_gets_a_copy_and_its_queue_is_deleted_when_it_exits(start, connect):
    assert start("emit_log.py", "fanout", "", node=2).finish() == ["released"]
    subscribers = [start("receive_logs.py", "fanout", "", node=node) for node in (0, 1)]
    queues = [subscriber.expect("waiting on .*")[0].split()[-1] for subscriber in subscribers]
    assert start("emit_log.py", "fanout", "", node=2).finish() == ["accepted"]
    for subscriber in subscribers:
        subscriber.expect("received log")
        assert subscriber.interrupt()[1:] == ["received log"]

    def is_deleted(queue):
        client = connect()
        client.channel(1)
        client.send(1, "queue.declare", queue=queue, passive=True)
        return client.expect("channel.close", 1, reply_code=404)

    for queue in queues:
        eventually(lambda: is_deleted(queue), f"{queue} is deleted")


def test_routing_delivers_by_binding_key(start):
    errors = start("receive_logs.py", "direct", "error", node=0)
    both = start("receive_logs.py", "direct", "info", "error", node=1)
    for subscriber in (errors, both):
        subscriber.expect("waiting on .*")
    outcomes = start("emit_log.py", "direct", "info", "debug", "error", node=2).finish()
    assert outcomes == ["accepted", "released", "accepted"]
    assert both.expect("received .*", count=2) == ["received log info", "received log error"]
    assert errors.expect("received .*") == ["received log error"]


def test_topics_match_wildcards(start):
    kernel = start("receive_logs.py", "topic", "kern.*", node=0)
    critical = start("receive_logs.py", "topic", "#.critical", node=1)
    for subscriber in (kernel, critical):
        subscriber.expect("waiting on .*")
    start("emit_log.py", "topic", "kern.disk.critical", "kern.info", "kern.critical", node=2).finish()
    assert kernel.expect("received .*", count=2) == ["received log kern.info", "received log kern.critical"]
    assert critical.expect("received .*", count=2) == [
        "received log kern.disk.critical",
        "received log kern.critical",
    ]


@pytest.mark.parametrize("mode", ["reply-queue", "direct-reply-to"])
def test_rpc_requests_get_their_replies(start, mode):
    server = start("rpc_server.py", node=0)
    server.expect("waiting")
    lines = start("rpc_client.py", mode, "0", "10", "30", node=1).finish()
    assert lines == ["fibonacci(0) = 0", "fibonacci(10) = 55", "fibonacci(30) = 832040"]
    server.interrupt()


def test_a_publisher_gets_the_accepted_outcome(start):
    program = start("publisher_confirms.py", node=1)
    for line in ("accepted", "received hello", "waiting"):
        program.expect(line)
    program.interrupt()
