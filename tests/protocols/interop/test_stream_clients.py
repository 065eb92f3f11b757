"""Each stream client publishes and consumes while nodes are killed.

The load programs take `publish|consume STREAM PORT` and run until they are killed. The publisher is named,
and sends the numbers from 1 as bodies and as publishing IDs. The programs print `confirmed NUMBER`,
`received OFFSET NUMBER`, and `disconnected` when they lose a connection.
"""

from pathlib import Path

import pytest
from kit import stream_clients as clients
from kit.balancer import Balancer
from kit.cluster import Cluster
from kit.programs import Program
from kit.stream import Connection, speak_streams
from kit.wait import eventually

HERE = Path(__file__).resolve().parent
STREAM, BATCH = "load", 100
COMMANDS = {
    "rstream": lambda: clients.python("rstream", HERE / "stream_python/rstream_load.py"),
    "rbfly": lambda: clients.python("rbfly", HERE / "stream_python/rbfly_load.py"),
    "javascript": lambda: clients.javascript(HERE / "stream_js/load.js"),
}


class Load:
    """A publisher and a consumer of one client library."""

    def __init__(self, command):
        self.command, self.programs = command, []

    def start(self, cluster, publisher_port, consumer_port):
        with Connection(("127.0.0.1", cluster.nodes[0].stream_port)) as admin:
            admin.login().create(STREAM)
        self.publisher = Program([*self.command, "publish", STREAM, publisher_port])
        self.consumer = Program([*self.command, "consume", STREAM, consumer_port])
        self.programs = [self.publisher, self.consumer]

    def confirmed(self):
        return [int(line.split()[1]) for line in self.publisher.lines.copy() if line.startswith("confirmed ")]

    def received(self):
        lines = [line.split() for line in self.consumer.lines.copy() if line.startswith("received ")]
        return [(int(offset), int(number)) for _, offset, number in lines]

    def wait_for(self, number):
        def last():
            return max(self.received(), default=(0, 0))[1]

        eventually(lambda: last() >= number, f"message {number} is received", 60, every_s=0.2)

    def assert_progress(self):
        self.wait_for(max(self.confirmed(), default=0) + BATCH)

    def finish(self):
        """Returns the (offset, number) pairs that the consumer has received, and the expected ones."""
        assert self.publisher.process.poll() is None
        self.publisher.kill()
        confirmed = self.confirmed()
        assert sorted(set(confirmed)) == list(range(1, max(confirmed) + 1))
        self.wait_for(max(confirmed))
        received = self.received()
        return received, list(enumerate(range(1, received[-1][1] + 1)))

    def disconnections(self):
        return [program.count("disconnected") for program in self.programs]


@pytest.fixture(params=COMMANDS)
def load(request):
    made = Load(COMMANDS[request.param]())
    yield made
    for program in made.programs:
        program.kill()
        print(*(line for line in program.lines if not line.startswith(("confirmed", "received"))), sep="\n")


@pytest.fixture
def cluster(load, binary, tmp_path):
    """Not started yet."""
    made = speak_streams(Cluster(binary, tmp_path), "--shards", "1")
    yield made
    made.destroy()


def test_clients_on_other_nodes_do_not_notice_a_leader_failure(load, cluster):
    cluster.without_locality().start()
    leader = eventually(lambda: cluster.shards()[0]["leader"], "the shard has a leader")
    load.start(cluster, *(node.stream_port for node in cluster.nodes if node.name != leader))
    load.assert_progress()
    assert cluster.leader_of(STREAM).name == leader
    cluster.node(leader).kill()
    load.assert_progress()
    received, expected = load.finish()
    assert received == expected
    assert load.disconnections() == [0, 0]


@pytest.mark.limit(300)
def test_clients_behind_a_load_balancer_survive_the_failure_of_each_node(load, cluster):
    with Balancer([node.stream_port for node in cluster.nodes]) as balancer:
        for node in cluster.nodes:
            node.options += ["--stream-advertised-port", str(balancer.port)]
        load.start(cluster.start(), balancer.port, balancer.port)
        load.assert_progress()
        for node in cluster.nodes:
            node.kill()
            load.assert_progress()
            node.start()
            node.wait_ready()
        received, expected = load.finish()
    # rstream resumes with the last message that it has received.
    assert list(dict.fromkeys(received)) == expected
    assert all(load.disconnections()) and len(balancer.served) == 3
