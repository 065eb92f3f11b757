"""Problems name the client that causes them, on every protocol, and healthy patterns raise none."""

import re
import shlex
import time
import urllib.parse
import uuid

import pytest
from kit import amqp, amqp10, metrics, mqtt, problems, stomp
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.http import http
from kit.ports import free_port
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)
# An AMQP 1.0 message with one data section.
AMQP10_MESSAGE = b"\x00\x53\x75\xa0\x01x"


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("causes"), size=1)
    (node,) = cluster.nodes
    node.stomp_port, node.clock = free_port(), Clock(node)
    node.options = ["--shards", "1", "--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    node.variables["WARREN_HEARTBEAT_S"] = "0"
    with mqtt.speak_mqtt(cluster):
        yield node


@pytest.fixture
def vhost(node):
    name = f"v{uuid.uuid4().hex[:6]}"
    assert http(node, "PUT", f"/vhosts/{name}", {})[0] == 201
    yield name
    http(node, "DELETE", f"/vhosts/{name}")


@pytest.fixture
def connect(node, vhost):
    clients = []

    def connect(name=None):
        clients.append(amqp.Client(*node.address).login(vhost=vhost, name=name))
        clients[-1].confirm_channel(1)
        return clients[-1]

    yield connect
    for client in clients:
        client.abort()


def connect_mqtt(node, vhost, client_id, **options):
    device = mqtt.Client(("127.0.0.1", node.mqtt_port), 4, client_id)
    device.open(keep_alive=0, user=f"{vhost}:guest", **options)
    return device


def about(node, vhost):
    """The summaries of a virtual host's problems, by kind."""
    summaries = {kind: problem["trouble"] for kind, problem in problems.listed(node).items()}
    assert "query_failed" not in summaries, summaries
    return {kind: text for kind, text in summaries.items() if f"in vhost {vhost}" in text}


def test_a_stuck_consumer_is_named_and_closing_it_requeues_its_deliveries(node, vhost, connect, shell):
    publisher, stuck, healthy = connect(), connect("mailer"), connect("healthy")
    publisher.declare(1, "emails", durable=True)
    publisher.publish_confirmed(1, "", "emails", *[b"x"] * 6)
    stuck.call(1, "basic.qos", prefetch_count=5)
    stuck.consume(1, "emails", "tag-1")
    stuck.send(1, "basic.ack", delivery_tag=stuck.deliveries(5)[0].delivery_tag)
    stuck.deliveries(1)
    healthy.consume(1, "emails", no_ack=True)
    assert about(node, vhost) == {}

    node.clock.advance(600)
    problem = problems.reported(node, "stuck_consumers", f"emails in vhost {vhost}")
    named = re.search(
        r"\(5 unacknowledged, the oldest for 1\d min at position 2\), held by consumer 'tag-1' on "
        r"connection 'mailer' \((127.0.0.1:(\d+) -> \S+), user guest\)\.$",
        problem["trouble"],
    )
    assert named and int(named[2]) == stuck.socket.getsockname()[1], problem
    consumers = {
        one["channel_details"]["user_provided_name"]: (
            one["messages_unacknowledged"],
            one.get("oldest_delivery_age_ms", 0) >= 600_000,
        )
        for one in node.http(f"/api/consumers/{vhost}")
    }
    assert consumers == {"mailer": (5, True), "healthy": (0, False)}

    long_jobs = {"pattern": "", "definition": {"consumer-timeout": 14_400_000}}
    assert http(node, "PUT", f"/policies/{vhost}/long-jobs", long_jobs)[0] == 201
    assert about(node, vhost) == {}
    http(node, "DELETE", f"/policies/{vhost}/long-jobs")
    problems.reported(node, "stuck_consumers")

    _, close = problems.commands(problem, QUEUE="emails", POSITION="2", CONNECTION=named[1])
    assert shell(shlex.join(close), node).status == 0
    stuck.expect_connection_close(320)
    assert all(one.redelivered for one in healthy.deliveries(5))
    problems.cleared(node, "stuck_consumers")


def test_stuck_clients_are_named_on_every_protocol_and_with_a_full_socket(node, vhost, connect):
    publisher, poller, deaf = connect(), connect("poller"), connect("deaf")
    for queue in "get", "amqp10", "stomp", "large":
        publisher.declare(1, queue, durable=True)
        publisher.publish_confirmed(1, "", queue, b"x", b"y")
    poller.get(1, "get")
    deaf.consume(1, "large", "never-reads")
    publisher.publish_confirmed(1, "", "large", *[b"x" * 1_000_000] * 24)
    eventually(lambda: any(one["send_pend"] for one in node.http("/api/connections")), "a socket is full")
    text = stomp.Client.tcp(node.stomp_port)
    text.login(host=vhost)
    text.subscribe("sub", "/amq/queue/stomp", ack="client")
    with amqp10.Connection(node.address) as modern, connect_mqtt(node, vhost, "sensor") as device:
        modern.login(vhost=vhost)
        modern.session().receiver(amqp10.queue_address("amqp10"), credit=2).receive()
        device.subscribe("t", qos=1)
        publisher.publish_confirmed(1, "amq.topic", "t", *[b"x"] * 200, delivery_mode=2)
        device.message()
        text.messages(2)

        def all_are_named():
            # A delivery that was in flight during one step ages during the next.
            node.clock.advance(61)
            problem = problems.listed(node).get("stuck_consumers", {})
            assert problem.get("count") == 5, problem.get("trouble")
            return True

        eventually(all_are_named, "five clients are stuck", 60, 1)
        summary = about(node, vhost)["stuck_consumers"]
        for words in (
            "basic.get on connection 'poller'",
            "'never-reads'",
            "amqp10 in",
            "stomp in",
            "sensorqos1",
        ):
            assert words in summary
    text.abort()


def test_a_growing_queue_names_its_slow_consumer(node, vhost, connect):
    publisher, slow = connect(), connect("resizer")
    publisher.declare(1, "images", durable=True)
    publisher.publish_confirmed(1, "", "images", b"x", b"y")
    node.clock.advance(61)
    slow.call(1, "basic.qos", prefetch_count=1)
    slow.consume(1, "images", "tag-2")
    with problems.while_repeating(lambda: publisher.publish_confirmed(1, "", "images", b"x")):
        problem = problems.reported(node, "slow_consumers", "consumer 'tag-2' on connection 'resizer'")
        assert "Add consumers" in problem["cure"]
        connect().consume(1, "images", no_ack=True)
        problems.cleared(node, "slow_consumers")


def test_a_retry_loop_is_named_while_its_message_waits_in_the_retry_queue(node, vhost, connect):
    publisher, worker = connect(), connect("billing")

    def dead_letters_to(queue):
        return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}

    publisher.declare(1, "work", durable=True, arguments=dead_letters_to("retry"))
    publisher.declare(1, "retry", durable=True, arguments=dead_letters_to("work"))
    publisher.declare(1, "parked", durable=True)
    publisher.publish_confirmed(1, "", "work", b"poison")
    worker.consume(1, "work", "tag-3")

    def reject(client):
        client.send(
            1, "basic.reject", delivery_tag=client.expect("basic.deliver").delivery_tag, requeue=False
        )

    # In place of a TTL, so that the test decides when the message returns.
    delay = connect()
    delay.consume(1, "retry", "delay")
    for turn in range(30):
        if turn == 29:
            assert "retry_loops" not in about(node, vhost)
        reject(worker)
        reject(delay)
    delay.call(1, "basic.cancel", consumer_tag="delay")

    reject(worker)
    text = f"work in vhost {vhost} (a message was rejected 31 times), received by consumer 'tag-3'"
    problem = problems.reported(node, "retry_loops", text)
    eventually(lambda: publisher.ready(1, "retry") == 1, "the message is in the retry queue")
    for command in problems.commands(problem, RETRY_QUEUE="retry", POSITION="31", OTHER_QUEUE="parked"):
        problems.run(node, [*command, "--vhost", vhost])
    assert publisher.get_all(1, "parked") == [b"poison"]
    node.clock.advance(601)
    problems.cleared(node, "retry_loops")


def test_unroutable_messages_name_their_publisher_on_every_protocol(node, vhost, connect):
    connect("shop").publish_confirmed(1, "amq.direct", "from-amqp", b"x", b"y")
    text = stomp.Client.tcp(node.stomp_port)
    text.login(host=vhost)
    text.publish("/exchange/amq.direct/from-stomp")
    text.abort()
    with amqp10.Connection(node.address) as modern, connect_mqtt(node, vhost, "sensor") as device:
        modern.login(vhost=vhost)
        modern.session().sender(amqp10.exchange_address("amq.fanout", "from-amqp10")).publish(AMQP10_MESSAGE)
        device.store("from/mqtt")
    message = {"routing_key": "from-http", "properties": {}, "payload": "", "payload_encoding": "string"}
    http(node, "POST", f"/exchanges/{vhost}/amq.default/publish", message)

    summary = about(node, vhost)["unroutable_messages"]
    for exchange, words in [
        ("amq.direct", "'from-amqp' (2 messages), from connection 'shop' (127.0.0.1:"),
        ("amq.direct", "'from-stomp' (1 message), from connection 127.0.0.1:"),
        ("amq.fanout", "'from-amqp10' (1 message), from connection "),
        ("amq.topic", "'from.mqtt' (1 message), from connection 'sensor' (127.0.0.1:"),
        ("amq.default", "'from-http' (1 message), from the HTTP API (user guest)"),
    ]:
        assert f"exchange {exchange} in vhost {vhost}, routing key {words}" in summary

    def seen_by(user, tags, has_access):
        http(node, "PUT", f"/users/{user}", {"password": "secret", "tags": tags})
        if has_access:
            http(node, "PUT", f"/permissions/{vhost}/{user}", {"configure": "", "write": "", "read": ""})
        status, found = http(node, "GET", "/warren/problems", user=f"{user}:secret")
        assert status == 200
        return "from-amqp" in str(found), "'shop'" in str(found)

    assert seen_by("monitor", "monitoring", True) == (True, True)
    assert seen_by("tenant", "management", True) == (True, False)
    assert seen_by("outsider", "monitoring", False) == (False, False)
    node.clock.advance(61)
    assert about(node, vhost) == {}


def test_healthy_patterns_raise_nothing_until_the_worker_stops(node, vhost, connect):
    client = connect()
    client.call(1, "exchange.declare", exchange="celeryev", type="topic", durable=True)
    client.call(1, "exchange.declare", exchange="reply.celery.pidbox", type="direct")
    client.call(1, "exchange.declare", exchange="logs", type="fanout")
    to_work = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work"}
    client.declare(
        1,
        "work",
        durable=True,
        arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "retry"},
    )
    client.declare(1, "retry", durable=True, arguments={"x-message-ttl": 3_600_000, **to_work})
    client.declare(1, "delay", durable=True, arguments=to_work)
    client.declare(1, "scheduled", durable=True)
    due_ms = int((time.time() + node.clock.offset_s + 3600) * 1000)

    def publish():
        client.publish_confirmed(1, "", "work", b"x", b"y")
        client.publish_confirmed(1, "", "retry", b"x")
        client.publish_confirmed(1, "", "delay", b"x", expiration="3600000")
        client.publish_confirmed(1, "", "scheduled", b"x", headers={"x-opt-delivery-time": due_ms})
        for exchange in "celeryev", "reply.celery.pidbox", "logs":
            client.publish_confirmed(1, exchange, "key", b"x")
        for gone in "amq.gen-gone", "billing-JzTY20BRgKO-HjmUJuthBH":
            client.publish_confirmed(1, "", gone, b"x")

    def unconsumed():
        query = urllib.parse.urlencode({"only": "unconsumed", "vhost": vhost})
        return [one["name"] for one in node.http(f"/api/warren/queues?{query}")["items"]]

    with connect_mqtt(node, vhost, "sensor") as device:
        device.store("state", b"on", retain=1)
    publish()
    client.get(1, "work", no_ack=True)
    # The rates now exclude the poll.
    node.clock.advance(11)
    publish()
    assert about(node, vhost) == {}
    assert unconsumed() == []

    node.clock.advance(31)
    with problems.while_repeating(publish):
        problems.reported(node, "growing_queues", f"work in vhost {vhost}")
        assert list(about(node, vhost)) == ["growing_queues"]
        assert unconsumed() == ["work"]


def test_totals_count_no_records_of_a_protocol(node, vhost, connect):
    def totals():
        overview = node.http("/api/overview")
        return (
            overview["queue_totals"]["messages"],
            metrics.total(node, "rabbitmq_queue_messages"),
            metrics.total(node, "rabbitmq_queue_messages_published_total") - published,
        )

    published = metrics.total(node, "rabbitmq_queue_messages_published_total")
    client = connect()
    client.declare(1, "one", durable=True)
    client.call(1, "exchange.declare", exchange="recent", type="x-recent-history", durable=True)
    client.call(1, "queue.bind", queue="one", exchange="recent")
    client.publish_confirmed(1, "recent", "", b"x")
    with connect_mqtt(node, vhost, "sensor", clean=False, will=("state", b"off")) as device:
        device.store("state", b"on", qos=2, retain=1)
        eventually(
            lambda: sum(one["messages"] for one in node.http(f"/api/queues/{vhost}") if one["internal"]) >= 2,
            "MQTT has stored its records",
        )
        assert node.http(f"/api/vhosts/{vhost}")["messages"] == 1
        eventually(lambda: totals() == (1, 1, 1), "the totals count one message")
