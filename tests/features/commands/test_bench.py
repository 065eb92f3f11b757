"""`warren bench` deletes and drains only what it has created."""

import subprocess

import pytest
from kit import amqp
from kit.cluster import Cluster, free_port
from kit.http import http

REFUSED = 2


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("bench"), size=1)
    node = cluster.nodes[0]
    node.stream_port = free_port()
    node.options += ["--stream-listen", f"127.0.0.1:{node.stream_port}"]
    with cluster:
        yield node


@pytest.fixture
def client(node):
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    yield client
    for queue in names(node, "queues"):
        client.call(1, "queue.delete", queue=queue)
    client.close()


@pytest.fixture
def bench(binary, node):
    def bench(line):
        is_stream = line.startswith("stream")
        scheme, port = ("rabbitmq-stream", node.stream_port) if is_stream else ("amqp", node.amqp_port)
        command = [
            binary,
            "bench",
            *line.split(),
            "--quiet",
            f"--uris={scheme}://guest:guest@127.0.0.1:{port}",
        ]
        return subprocess.run(command, check=False, stdout=subprocess.DEVNULL).returncode

    return bench


def names(node, kind):
    return {one["name"] for one in http(node, "GET", f"/{kind}/%2F")[1]}


def fill(client, queue, **arguments):
    client.declare(1, queue, durable=True, arguments=arguments)
    client.publish_confirmed(1, "", queue, b"mine")


def test_existing_queues_are_left_alone(node, client, bench):
    queues = ["bench-0", "bench-0-0", "named-1"]
    for queue in queues:
        fill(client, queue)
    fill(client, "bench-stream", **{"x-queue-type": "stream"})
    exchanges = names(node, "exchanges")
    expected = {
        "run --durable --messages 1 --exchange topic": 0,
        "declare --durable --count 1": 0,
        "churn queue --durable --count 1 --workers 1": 0,
        "stream --messages 1": 0,
        "run --durable --messages 1 --queue-prefix named --queues 2": REFUSED,
        "run --durable --messages 1 --publish-only": REFUSED,
        "run --messages 1 --publish-only --append": REFUSED,
        "run --consume-only": REFUSED,
        "run --consume-only --messages 1 --queue-prefix bench": REFUSED,
        "declare --durable --count 2 --queue-prefix named": REFUSED,
        "stream --messages 1 --keep": REFUSED,
        "stream --messages 1 --stream bench-stream": REFUSED,
    }
    assert {line: bench(line) for line in expected} == expected
    assert (names(node, "queues"), names(node, "exchanges")) == ({*queues, "bench-stream"}, exchanges)
    assert [client.get_all(1, queue) for queue in queues] == [[b"mine"]] * len(queues)


def test_a_backlog_is_drained_only_while_its_queue_is_the_benchmarks_own(node, client, bench):
    exchanges = names(node, "exchanges")
    assert bench("run --publish-only --durable --messages 2 --exchange direct") == 0
    assert bench("run --publish-only --append --messages 1") == 0
    assert bench("run --consume-only --messages 2") == 0
    assert (names(node, "queues"), names(node, "exchanges")) == (set(), exchanges)

    assert bench("run --publish-only --durable --messages 1") == 0
    client.call(1, "queue.delete", queue="bench-0")
    fill(client, "bench-0")
    assert bench("run --consume-only") == REFUSED
    assert bench("run --messages 1 --queue-prefix bench --force") == 0
    assert names(node, "queues") == set()
