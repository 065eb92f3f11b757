"""The metrics pages of a node that serves every protocol and runs links."""

import contextlib
import subprocess

import pika
import pytest
from kit import amqp10, metrics, mqtt, prometheus, stomp, stream
from kit.cluster import ROOT, Cluster, free_port
from kit.http import http
from kit.wait import eventually
from protocols.compare.metrics import FAMILIES, OTHER_FAMILIES

ALL_FAMILIES = [
    *(f"{name}_metrics" for name in [*FAMILIES.split(), "auth_attempt_detailed"]),
    *OTHER_FAMILIES,
]
DETAILED = "/metrics/detailed?" + "&".join(f"family={family}" for family in ALL_FAMILIES)
# The queue type and the number of messages for each protocol's consumer.
CONSUMED = {
    "amqp091": ("stream", 1),
    "amqp10": ("quorum", 2),
    "stomp12": ("classic", 3),
    "mqtt311": ("classic", 4),
    "mqtt50": ("classic", 5),
    "stream": ("stream", 6),
}


def put(node, path, body):
    status, response = http(node, "PUT", path, body)
    assert status in (201, 204), response


def consume_with_every_protocol(node, cleanup):
    parameters = pika.ConnectionParameters(*node.address, heartbeat=0)
    channel = cleanup.enter_context(pika.BlockingConnection(parameters)).channel()
    channel.confirm_delivery()
    channel.queue_declare('a "quoted\\ name', durable=True)
    for queue in "amqp091", "amqp10", "stomp12", "stream":
        kind, count = CONSUMED[queue]
        channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind})
        for _ in range(count):
            channel.basic_publish("", queue, b"")
    channel.basic_qos(prefetch_count=1)
    method, *_ = next(channel.consume("amqp091", arguments={"x-stream-offset": "first"}))
    channel.basic_ack(method.delivery_tag)

    session = cleanup.enter_context(amqp10.Connection(node.address)).login().session()
    receiver = session.receiver("/queues/amqp10", credit=10)
    for _ in range(CONSUMED["amqp10"][1]):
        receiver.receive().settle()

    text = stomp.Client.tcp(node.stomp_port).login()
    cleanup.callback(text.abort)
    text.send("SUBSCRIBE", id="1", destination="/amq/queue/stomp12", ack="client-individual")
    for _ in range(CONSUMED["stomp12"][1]):
        text.send("ACK", id=text.expect("MESSAGE")["ack"])

    for protocol, version, qos in ("mqtt311", 4, 1), ("mqtt50", 5, 2):
        device = cleanup.enter_context(mqtt.Client(("127.0.0.1", node.mqtt_port), version, protocol))
        device.open(clean=False, keep_alive=0).subscribe(protocol, qos=qos)
        with mqtt.Client(("127.0.0.1", node.mqtt_port)).open() as publisher:
            for _ in range(CONSUMED[protocol][1]):
                publisher.store(protocol, qos=qos)
                device.message()

    reader = cleanup.enter_context(stream.Connection(("127.0.0.1", node.stream_port))).login()
    reader.subscribe("stream").take(CONSUMED["stream"][1])


def start_links(node):
    """Both ends of each link are in this cluster, so their connections have the same name."""
    put(node, "/vhosts/upstream", {})
    shovel = {"src-uri": "amqp://", "src-queue": "left", "dest-uri": "amqp://", "dest-queue": "right"}
    put(node, "/parameters/shovel/%2F/mover", {"value": shovel})
    put(node, "/parameters/federation-upstream/%2F/up", {"value": {"uri": "amqp:///upstream"}})
    policy = {"pattern": r"^amq\.(direct|fanout)$", "definition": {"federation-upstream": "up"}}
    put(node, "/policies/%2F/federated", policy)
    for metric, count in ("rabbitmq_shovel_dynamic", 1), ("rabbitmq_federation_links", 2):
        eventually(lambda: metrics.total(node, metric, status="running") == count, f"{metric} is {count}", 60)


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    cluster = stream.speak_streams(mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("metrics"), 1)))
    (node,) = cluster.nodes
    node.stomp_port = free_port()
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    # The consumers stay silent for as long as this module's tests take.
    node.options += ["--heartbeat-s", "0"]
    with cluster, contextlib.ExitStack() as cleanup:
        start_links(node)
        consume_with_every_protocol(node, cleanup)
        yield node


def await_global(node, name, value, **labels):
    metric = f"rabbitmq_global_{name}"
    eventually(lambda: metrics.total(node, metric, **labels) == value, f"{metric}{labels} is {value}")


@pytest.mark.parametrize(
    "path",
    ["/metrics", "/metrics/per-object", "/metrics/memory-breakdown", pytest.param(DETAILED, id="detailed")],
)
def test_a_page_passes_promtool_and_has_no_duplicate_series(node, path):
    page = metrics.fetch(node, path)
    # promtool does not detect duplicates.
    assert metrics.parse(page)
    promtool("check", "metrics", stdin=page)


def test_the_alert_rules_pass_their_unit_tests():
    promtool("test", "rules", *ROOT.glob("deploy/prometheus/*.test.yml"))


def promtool(*arguments, stdin=""):
    program = prometheus.find("promtool")
    if program is None:
        pytest.skip("promtool is missing: ./warren.sh test downloads it")
    checked = subprocess.run([program, *arguments], input=stdin, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr


@pytest.mark.parametrize("protocol", CONSUMED)
def test_deliveries_are_counted_under_their_own_protocol(node, protocol):
    kind, count = CONSUMED[protocol]
    labels = {"protocol": protocol, "queue_type": f"rabbit_{kind}_queue"}
    await_global(node, "messages_delivered_total", count, **labels)
    await_global(node, "messages_acknowledged_total", None if protocol == "stream" else count, **labels)


def test_a_consumer_is_counted_under_its_protocol_until_it_ends(node):
    with amqp10.Connection(node.address) as connection:
        session = connection.login().session()
        receivers = [session.receiver("/queues/amqp10") for _ in range(2)]
        await_global(node, "consumers", 3, protocol="amqp10")
        receivers[0].detach()
        await_global(node, "consumers", 2, protocol="amqp10")
    await_global(node, "consumers", 1, protocol="amqp10")


def test_a_get_over_http_is_counted(node):
    put(node, "/queues/%2F/polled", {"durable": True})
    message = {"routing_key": "polled", "payload": "", "payload_encoding": "string", "properties": {}}
    http(node, "POST", "/exchanges/%2F/amq.default/publish", message)
    http(
        node,
        "POST",
        "/queues/%2F/polled/get",
        {"count": 2, "ackmode": "ack_requeue_false", "encoding": "auto"},
    )
    await_global(node, "messages_delivered_get_auto_ack_total", 1, protocol="amqp091")
    await_global(node, "messages_get_empty_total", 1, protocol="amqp091")
