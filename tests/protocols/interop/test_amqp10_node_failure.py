"""Each AMQP 1.0 client publishes and consumes on different nodes while the queue's leader is killed.

The `load` programs take `publish|consume QUEUE PORT...` and run until they are killed. They print
`attached PORT` for each link, and `accepted NUMBER` or `received NUMBER` for each message. A publisher never
sends a number twice, so a retry cannot hide a lost message.
"""

import signal

import pytest
from kit import amqp
from kit.cluster import Cluster
from kit.programs import Program
from kit.wait import eventually

from . import amqp10_clients as clients

QUEUE = "load"
# Several times a consumer's credit, so that most of the backlog is still on the broker.
BATCH = 100
COMMANDS = {
    "proton-python": lambda _: clients.python("proton", "qpid_proton/load.py"),
    "proton-c": lambda directory: clients.proton_c("load.c", directory),
    "rhea": lambda _: clients.rhea("load.js"),
    "rabbitmq-python": lambda _: clients.python("rabbitmq_amqp_python_client", "rabbitmq_client/load.py"),
}


@pytest.fixture(scope="module", params=COMMANDS)
def command(request, tmp_path_factory):
    return COMMANDS[request.param](tmp_path_factory.mktemp("client"))


@pytest.fixture
def cluster(binary, tmp_path):
    """The victim must still lead when it is killed, even if most traffic enters at another node."""
    with Cluster(binary, tmp_path).without_locality() as made:
        yield made


@pytest.fixture
def start(command):
    started = []

    def start(role, *nodes):
        started.append(Program([*command, role, QUEUE, *(node.amqp_port for node in nodes)]))
        return started[-1]

    yield start
    for program in started:
        program.kill()
        print(*(line for line in program.lines if not line.startswith(("accepted", "received"))), sep="\n")


def reported(program, event):
    """The numbers on the program's lines for this event."""
    return [int(line.split()[1]) for line in program.lines.copy() if line.startswith(f"{event} ")]


def wait_for_batch(program, event):
    goal = len(reported(program, event)) + BATCH
    eventually(lambda: len(reported(program, event)) >= goal, f"{BATCH} more messages are {event}", 60)


@pytest.mark.parametrize("killed", ["publisher's node", "consumer's node"])
def test_no_accepted_message_is_lost(start, cluster, killed):
    admin = amqp.Client(*cluster.nodes[0].address).login()
    admin.channel(1)
    admin.declare(1, QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
    admin.close()
    victim = cluster.leader_of(QUEUE)
    survivor, spare = (node for node in cluster.nodes if node is not victim)
    routes = [(victim, spare), (survivor,)]
    publisher_nodes, consumer_nodes = routes if killed == "publisher's node" else reversed(routes)

    consumer, publisher = start("consume", *consumer_nodes), start("publish", *publisher_nodes)
    wait_for_batch(consumer, "received")
    # Pausing the consumer ensures that the node dies with unsettled deliveries and a backlog.
    consumer.process.send_signal(signal.SIGSTOP)
    wait_for_batch(publisher, "accepted")
    assert cluster.leader_of(QUEUE) is victim
    victim.kill()
    assert victim.process.returncode == -signal.SIGKILL
    assert set(reported(publisher, "accepted")) - set(reported(consumer, "received"))
    consumer.process.send_signal(signal.SIGCONT)

    assert cluster.leader_of(QUEUE) is not victim
    wait_for_batch(publisher, "accepted")
    assert publisher.process.poll() is None
    publisher.kill()

    def assert_all_received():
        outstanding = set(reported(publisher, "accepted")) - set(reported(consumer, "received"))
        assert not outstanding, sorted(outstanding)[:20]
        return True

    eventually(assert_all_received, "every accepted message is received", 60)
    # The killed node's client moved to the spare node. The other client's link stayed attached.
    assert reported(publisher, "attached") == [node.amqp_port for node in publisher_nodes]
    assert reported(consumer, "attached") == [node.amqp_port for node in consumer_nodes]
