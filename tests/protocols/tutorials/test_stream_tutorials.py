"""RabbitMQ's stream tutorials, with the producer and the consumer on different nodes.

The programs in `streams/` make the same calls as the tutorials for Python and JavaScript.
"""

from pathlib import Path

import pytest
from kit import stream_clients as clients
from kit.cluster import Cluster
from kit.programs import Program
from kit.stream import Connection, speak_streams
from kit.stream_codec import Code

PROGRAMS = Path(__file__).resolve().parent / "streams"
COMMANDS = {
    "python": lambda name: clients.python("rstream", PROGRAMS / f"{name}.py"),
    "javascript": lambda name: clients.javascript(PROGRAMS / f"{name}.js"),
}


@pytest.fixture(scope="module")
def ports(binary, tmp_path_factory):
    with speak_streams(Cluster(binary, tmp_path_factory.mktemp("streams")), "--shards", "2") as cluster:
        yield [node.stream_port for node in cluster.nodes]


@pytest.fixture(autouse=True)
def clean(ports):
    """Replaces the fixture of conftest.py, which would start a second cluster."""
    yield
    with Connection(("127.0.0.1", ports[0])) as client:
        for name, code, _, _ in client.login().metadata("hello", "tracked").streams:
            if code == Code.OK:
                client.delete(name)


@pytest.fixture(params=COMMANDS)
def start(request, ports):
    """Starts tutorial programs, and kills those that are still running after the test."""
    started = []

    def start(name, node):
        started.append(Program(COMMANDS[request.param](name), {"STREAM_PORT": str(ports[node])}))
        return started[-1]

    yield start
    for program in started:
        program.kill()


def test_hello_world_is_replayed_to_every_consumer(start):
    start("send", node=0).finish()
    first = start("receive", node=1)
    first.expect("received Hello World!")
    start("send", node=2).finish()
    for consumer in first, start("receive", node=0):
        consumer.expect("received Hello World!", count=2)


def test_a_consumer_resumes_after_its_stored_offset(start):
    start("offset_tracking_send", node=0).finish()
    assert start("offset_tracking_receive", node=1).finish() == ["consumed 100 from 0 to 99"]
    waiting = start("offset_tracking_receive", node=2)
    start("offset_tracking_send", node=1).finish()
    assert waiting.finish() == ["consumed 100 from 100 to 199"]
