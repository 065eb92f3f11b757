"""`max-bytes` and `max-publish-rate` on every protocol. `crates/warren-catalogue/src/quota/tests.rs` tests
their accuracy."""

import json
import subprocess
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import amqp, mqtt, stomp, stream
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.problems import while_repeating
from kit.publishers import (
    QUEUE,
    assert_unconfirmed,
    wait_for_blocked,
    with_amqp,
    with_amqp10,
    with_mqtt,
    with_stomp,
)
from kit.stream_codec import Code
from kit.wait import eventually

pytestmark = pytest.mark.limit(240)


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory):
    cluster = stream.speak_streams(mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("vhost-limits"))))
    home = cluster.nodes[0]
    home.stomp_port = free_port()
    home.options += ["--stomp-listen", f"127.0.0.1:{home.stomp_port}"]
    with cluster:
        yield cluster.nodes


@pytest.fixture
def consumer(nodes):
    """A client of the first node, with an empty queue. The limits are cleared after the test."""
    client = connect(nodes[0])
    client.call(1, "queue.delete", queue=QUEUE)
    client.declare(1, QUEUE, durable=True)
    client.call(1, "queue.bind", queue=QUEUE, exchange="amq.topic", routing_key=QUEUE)
    yield client
    for limit in ("max-bytes", "max-publish-rate"):
        set_limit(nodes[0], limit, -1)


def connect(node, vhost="/"):
    client = amqp.Client(*node.address).login(vhost=vhost)
    client.confirm_channel(1)
    return client


def set_limit(node, limit, value, vhost="%2F"):
    assert http(node, "PUT", f"/vhost-limits/{vhost}/{limit}", {"value": value})[0] == 204


def add_vhost(node, vhost):
    assert http(node, "PUT", f"/vhosts/{vhost}", {})[0] == 201
    everything = dict.fromkeys(("configure", "write", "read"), ".*")
    assert http(node, "PUT", f"/permissions/{vhost}/guest", everything)[0] in (201, 204)


def with_http(node):
    message = {"routing_key": QUEUE, "properties": {}, "payload": "http", "payload_encoding": "string"}
    return http(node, "POST", "/exchanges/%2F/amq.default/publish", message)


def wait_for_metric(nodes, line):
    def has_line(node):
        with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}/metrics", timeout=30) as page:
            return line in page.read().decode().splitlines()

    eventually(lambda: all(map(has_line, nodes)), line, 60)


def test_max_bytes_ignores_obsolete_mqtt_records(nodes):
    add_vhost(nodes[0], "devices")
    device = mqtt.Client(("127.0.0.1", nodes[0].mqtt_port), client_id="sensor")
    device.open(clean=False, user="devices:guest", session_expiry=60)
    for _ in range(3):
        device.store("status", bytes(1000), qos=2, retain=1)
    client = connect(nodes[0], "devices")
    client.declare(1, "counted", durable=True)
    client.publish_confirmed(1, "", "counted", bytes(1000))
    set_limit(nodes[0], "max-bytes", 2000, "devices")

    def used_bytes():
        with urllib.request.urlopen(f"http://127.0.0.1:{nodes[0].metrics_port}/metrics", timeout=30) as page:
            _, _, rest = page.read().decode().partition('warren_vhost_used_bytes{vhost="devices"} ')
        return int(rest.split()[0]) if rest else 0

    assert 1000 <= eventually(used_bytes, "the usage is measured", 60) < 2000


def test_max_bytes_counts_all_queues_and_consumers_unblock_it(nodes, consumer):
    add_vhost(nodes[0], "full")
    filler = connect(nodes[2], "full")
    filler.declare(1, "transient")
    filler.declare(1, "durable", durable=True)
    filler.declare(1, "stream", durable=True, arguments={"x-queue-type": "stream"})
    for queue in ("transient", "durable", "stream"):
        filler.publish_confirmed(1, "", queue, bytes(1000))
    unacked = filler.get(1, "durable")
    set_limit(nodes[0], "max-bytes", 3000, "full")
    wait_for_metric(nodes, 'warren_vhost_blocked{vhost="full"} 1')
    eventually(lambda: "vhost_blocked" in str(http(nodes[1], "GET", "/warren/problems")), "it is listed")
    exported = [parameter["value"] for parameter in nodes[0].http("/api/definitions")["parameters"]]
    assert {"max-bytes": 3000} in exported

    publisher = connect(nodes[2], "full")
    publisher.publish(1, "", "durable", b"waits")
    assert publisher.expect("connection.blocked", 0).reason == "vhost limit max-bytes (3000) is reached"
    connect(nodes[2]).publish_confirmed(1, "", QUEUE, b"another vhost")
    assert filler.get_all(1, "durable") == []

    filler.send(1, "basic.ack", delivery_tag=unacked.delivery_tag)
    publisher.expect("connection.unblocked", 0, 60)
    publisher.expect("basic.ack", 1, 60)
    assert (filler.get_all(1, "durable"), filler.get_all(1, "transient")) == ([b"waits"], [bytes(1000)])


RETAINS_DEAD_LETTERS = {
    "x-queue-type": "quorum",
    "x-message-ttl": 1,
    "x-overflow": "reject-publish",
    "x-dead-letter-strategy": "at-least-once",
    "x-dead-letter-exchange": "missing",
}


def test_max_bytes_counts_properties_and_retained_dead_letters(nodes):
    add_vhost(nodes[0], "hidden")
    client = connect(nodes[0], "hidden")
    client.declare(1, "headers", durable=True)
    client.publish_confirmed(1, "", "headers", b"", headers={"large": "x" * 2000})
    client.declare(1, "dead", durable=True, arguments=RETAINS_DEAD_LETTERS)
    client.publish_confirmed(1, "", "dead", bytes(2000))
    eventually(lambda: client.ready(1, "dead") == 0, "the message has expired")
    set_limit(nodes[0], "max-bytes", 4000, "hidden")
    wait_for_metric(nodes, 'warren_vhost_blocked{vhost="hidden"} 1')
    assert http(nodes[0], "DELETE", "/vhosts/hidden")[0] == 204


def test_a_graceful_close_stores_no_blocked_publish_when_the_limit_is_lifted(nodes, consumer):
    home = nodes[0]
    set_limit(home, "max-bytes", 0)
    wait_for_metric(nodes, 'warren_vhost_blocked{vhost="/"} 1')
    client = connect(home)
    client.publish(1, "", QUEUE, b"unconfirmed")
    client.expect("connection.blocked", 0)
    name = f"127.0.0.1:{client.socket.getsockname()[1]} -> 127.0.0.1:{home.amqp_port}"
    path = f"/connections/{urllib.parse.quote(name)}"
    eventually(lambda: http(home, "DELETE", path)[0] == 204, "the connection is listed")
    client.expect("connection.close", 0)
    set_limit(home, "max-bytes", -1)
    with_amqp(home, b"before")(30)
    client.send(0, "connection.close-ok")
    eventually(lambda: http(home, "GET", path)[0] == 404, "the connection has ended")
    with_amqp(home, b"after")(30)
    assert consumer.get_all(1, QUEUE) == [b"before", b"after"]


def test_a_blocked_benchmark_gives_up(binary, nodes, consumer):
    set_limit(nodes[0], "max-bytes", 0)
    wait_for_metric(nodes, 'warren_vhost_blocked{vhost="/"} 1')
    uri = f"amqp://guest:guest@127.0.0.1:{nodes[0].amqp_port}"
    command = [binary, "bench", "run", f"--uris={uri}", "--publish-only", "--patience=1", "--output=json"]
    # The timeout is below the 60 s that the benchmark waits for a response.
    run = subprocess.run([*command, "--messages=1000"], check=False, capture_output=True, timeout=40)
    assert run.returncode == 8, run.stderr
    assert json.loads(run.stdout)["blocked"] > 0


def test_max_bytes_blocks_every_protocol(nodes, consumer):
    home = nodes[0]
    streaming = stream.Connection(("127.0.0.1", home.stream_port)).login()
    producer = streaming.publisher(streaming.create("blocked"))
    consumer.declare(1, "source", durable=True)
    consumer.publish_confirmed(1, "", "source", b"shovel")
    set_limit(home, "max-bytes", 0)
    wait_for_metric(nodes, 'warren_vhost_blocked{vhost="/"} 1')

    status, response = with_http(home)
    assert status == 503 and "max-bytes" in response["reason"]
    shovel = {"src-uri": "amqp://", "src-queue": "source", "dest-uri": "amqp://", "dest-queue": QUEUE}
    assert http(home, "PUT", "/parameters/shovel/%2F/in", {"value": shovel})[0] == 201
    eventually(lambda: "max-bytes" in str(http(home, "GET", "/shovels")), "the shovel is blocked", 60)
    device = mqtt.Client(("127.0.0.1", home.mqtt_port), client_id="gone").open()
    device.publish(QUEUE, "gone", 0)
    device.disconnect()
    earlier = {one["name"] for one in home.http("/api/connections") if one["protocol"] != "stream"}
    producer.send(b"stream")
    confirms = [
        with_amqp(home, b"amqp"),
        with_amqp(home, b"tx", is_transaction=True),
        with_mqtt(home, b"mqtt"),
        with_stomp(home, b"stomp"),
        with_amqp10(home, b"amqp10"),
    ]
    wait_for_blocked(home, len(confirms) + 1, ignored=earlier)
    assert consumer.get_all(1, QUEUE) == []
    assert_unconfirmed([*confirms, lambda timeout_s: producer.outcomes(1, timeout_s)])

    set_limit(home, "max-bytes", -1)
    for confirm in confirms:
        confirm(60)
    assert producer.outcomes(1) == [(1, Code.OK)]
    expected = [b"amqp", b"amqp10", b"gone", b"mqtt", b"shovel", b"stomp", b"tx"]
    eventually(lambda: consumer.ready(1, QUEUE) >= len(expected), "all messages are enqueued")
    assert sorted(consumer.get_all(1, QUEUE)) == expected
    # A shovel that restarts before its ack is committed would publish into the next test's queue.
    assert http(home, "DELETE", "/parameters/shovel/%2F/in")[0] == 204


@pytest.mark.parametrize(("limit", "value"), [("max-bytes", 0), ("max-publish-rate", 5)])
def test_an_mqtt_ping_behind_a_full_backlog_gets_a_response(nodes, consumer, limit, value):
    home, count = nodes[0], 3000
    set_limit(home, limit, value)
    device = mqtt.Client(("127.0.0.1", home.mqtt_port), client_id="pings").open(keep_alive=4)
    for _ in range(count):
        device.publish(QUEUE, "mqtt", 0)
    device.ping()
    assert consumer.ready(1, QUEUE) < count - 2048
    set_limit(home, limit, -1)
    eventually(lambda: consumer.ready(1, QUEUE) == count, "all messages are enqueued", 60)


def test_max_publish_rate_slows_every_protocol(nodes, consumer):
    home, rate, count = nodes[0], 10, 5
    streaming = stream.Connection(("127.0.0.1", home.stream_port)).login()
    producer = streaming.publisher(streaming.create("slowed"))
    set_limit(home, "max-publish-rate", rate)
    publishers = {
        "amqp": lambda: with_amqp(home, b"x")(60),
        "tx": lambda: with_amqp(home, b"x", is_transaction=True)(60),
        "amqp10": lambda: with_amqp10(home, b"x")(60),
        "mqtt": lambda: with_mqtt(home, b"x")(60),
        "stomp": lambda: with_stomp(home, b"x")(60),
        "http": lambda: with_http(home),
        "stream": lambda: producer.store(b"x"),
    }
    for protocol, publish in publishers.items():
        started = time.monotonic()
        for _ in range(count):
            publish()
        # This is a lower bound, which a slow machine cannot break. The burst is one message.
        assert time.monotonic() - started > (count - 2) / rate, protocol
    assert len(consumer.get_all(1, QUEUE)) == count * (len(publishers) - 1)


def test_an_abandoned_commit_does_not_delay_other_publishers(nodes, consumer):
    home = nodes[0]
    set_limit(home, "max-publish-rate", 5)
    client = amqp.Client(*home.address).login(heartbeat=1)
    client.call(client.channel(1), "tx.select")
    client.send_bytes(client.publish_bytes(1, "", QUEUE, b"abandoned") * 2000)
    client.send(1, "tx.commit")
    eventually(lambda: with_http(home)[0] == 503, "the commit has reserved 400 s of credit", 60)
    client.abort()
    with_amqp(home, b"later")(30)
    assert [body for body in consumer.get_all(1, QUEUE) if body != b"http"] == [b"later"]


def test_throttled_publishes_survive_the_end_of_their_connection(nodes, consumer):
    home, count = nodes[0], 20
    set_limit(home, "max-publish-rate", 40)
    client = amqp.Client(*home.address, timeout_s=60).login()
    client.channel(1)
    device = mqtt.Client(("127.0.0.1", home.mqtt_port), client_id="throttled").open()
    for _ in range(count):
        client.publish(1, "", QUEUE, b"amqp")
        device.publish(QUEUE, "mqtt", 0)
    device.abort()
    client.close()
    eventually(lambda: consumer.ready(1, QUEUE) >= 2 * count, "all messages are enqueued", 60)
    assert sorted(consumer.get_all(1, QUEUE)) == [b"amqp"] * count + [b"mqtt"] * count


def test_a_throttled_mqtt_backlog_survives_a_reconnect(nodes, consumer):
    # The count exceeds the broker's backlog, and fits together with the MQTT connection's.
    home, count = nodes[0], 1900
    set_limit(home, "max-publish-rate", 5)
    address = ("127.0.0.1", home.mqtt_port)
    device = mqtt.Client(address, client_id="returns").open()
    for _ in range(count):
        device.publish(QUEUE, "mqtt", 0)
    device.ping()
    assert consumer.ready(1, QUEUE) < count - 1024
    device.abort()
    mqtt.Client(address, client_id="returns", timeout_s=60).open().disconnect()
    eventually(lambda: consumer.ready(1, QUEUE) == count, "all messages are enqueued", 20)


def test_throttled_publishers_do_not_stall_large_messages_of_another_vhost(single):
    # Incoming messages may use a quarter of the watermark, which is full until over 40 of these are admitted.
    node, publishers, body = single.nodes[0], 80, bytes(2_000_000)
    node.restart("--memory-high-watermark", "300MB")
    add_vhost(node, "slow")
    set_limit(node, "max-publish-rate", 1, "slow")
    slow, other = connect(node, "slow"), connect(node)
    for client in (slow, other):
        client.declare(1, QUEUE, durable=True)
    throttled = [connect(node, "slow") for _ in range(publishers)]
    with ThreadPoolExecutor(publishers) as pool:
        try:
            for client in throttled:
                pool.submit(client.publish, 1, "", QUEUE, body)
                time.sleep(0.03)
            eventually(lambda: slow.ready(1, QUEUE) >= 3, "the rate admits messages one by one", 60)
            other.publish(1, "", QUEUE, body)
            other.expect("basic.ack", 1, 90)
            assert slow.ready(1, QUEUE) < 30
        finally:
            node.kill()


def usage(node, vhost):
    return node.http(f"/api/vhost-limits/{vhost}")[0].get("usage", {})


@pytest.mark.parametrize("reply_options", [{"exclusive": True}, {"durable": True}], ids=str)
def test_workers_of_a_full_vhost_can_reply_to_a_waiting_consumer(nodes, reply_options):
    vhost = f"workers-{next(iter(reply_options))}"
    add_vhost(nodes[0], vhost)
    caller, worker = connect(nodes[0], vhost), connect(nodes[1], vhost)
    caller.declare(1, "jobs", durable=True)
    caller.publish_confirmed(1, "", "jobs", bytes(2000))
    caller.declare(1, "replies", **reply_options)
    caller.consume(1, "replies", no_ack=True)
    set_limit(nodes[0], "max-bytes", 1000, vhost)
    eventually(lambda: usage(nodes[1], vhost).get("blocked_by") == "max-bytes", "the vhost is full")
    assert '"blocked_by":"max-bytes"' in nodes[1].ask("limits", "usage")[1]

    worker.publish(1, "", "replies", b"done")
    assert caller.expect("basic.deliver", 1, 30).body == b"done"
    publisher = connect(nodes[1], vhost)
    publisher.publish(1, "", "jobs", b"more")
    publisher.expect("connection.blocked", 0)
    assert http(nodes[0], "DELETE", f"/vhosts/{vhost}")[0] == 204


@pytest.mark.parametrize("copy", [True, False], ids=["copy", "move to two queues"])
def test_a_move_that_adds_bytes_stops_at_max_bytes(nodes, copy):
    node, vhost, size = nodes[0], f"moves-{copy}", 100_000
    add_vhost(node, vhost)
    client = connect(node, vhost)
    for queue in "source", "first", "second":
        client.declare(1, queue, durable=True)
    for queue in ["first"] if copy else ["first", "second"]:
        client.call(1, "queue.bind", queue=queue, exchange="amq.fanout")
    for _ in range(6):
        client.publish_confirmed(1, "", "source", bytes(size))
    set_limit(node, "max-bytes", int(9.5 * size), vhost)
    eventually(lambda: usage(node, vhost)["bytes"] >= 6 * size, "the backlog is measured")

    def move(**options):
        return http(nodes[1], "POST", f"/warren/queues/{vhost}/source/move", options)

    to = {"exchange": "amq.fanout"}
    status, done = move(copy=copy, to=to)
    assert (status, done["moved"], done["left"], done["refused"]) == (200, 3, 3, 0)
    status, error = move(copy=copy, to=to, **{"from": done["next"]})
    assert status == 503 and "max-bytes (950000)" in error["reason"]
    # A move to one queue adds nothing, so it can still make space.
    assert move(to={"exchange": "", "routing_key": "second"})[1]["moved"] == (6 if copy else 3)
    assert client.call(1, "queue.declare", queue="first", passive=True).message_count == 3
    assert http(node, "DELETE", f"/vhosts/{vhost}")[0] == 204


def test_a_throttled_tenant_can_see_it(nodes, consumer):
    set_limit(nodes[0], "max-publish-rate", 20)
    eventually(lambda: usage(nodes[0], "%2F").get("throttled") is False, "an idle vhost is not throttled")
    client = connect(nodes[0])
    with while_repeating(lambda: client.publish_confirmed(1, "", QUEUE, *[b"x"] * 20)):
        eventually(lambda: usage(nodes[0], "%2F")["throttled"], "the publisher is throttled", 60)


def test_mqtt_state_does_not_count_towards_max_queues(nodes):
    add_vhost(nodes[0], "few")
    set_limit(nodes[0], "max-queues", 1, "few")
    client = connect(nodes[0], "few")
    client.declare(1, "only", durable=True)
    address = ("127.0.0.1", nodes[0].mqtt_port)
    mqtt.Client(address, client_id="writer").open(user="few:guest").store("config", b"v1", qos=1, retain=1)
    client.call(1, "queue.delete", queue="only")
    reader = mqtt.Client(address, client_id="reader").open(user="few:guest")
    reader.subscribe(("config", 1))
    assert reader.expect(mqtt.PUBLISH).payload == b"v1"
    client.send(1, "queue.declare", queue="another", durable=True)
    assert client.expect("channel.close", 1).reply_code == 406


@pytest.mark.parametrize("protocol", ["amqp", "mqtt", "stomp"])
def test_a_blocked_client_that_has_gone_frees_its_slot_and_loses_nothing(nodes, consumer, protocol):
    home, bodies = nodes[0], [b"%d" % number for number in range(3)]
    set_limit(home, "max-bytes", 0)
    wait_for_metric(nodes, 'warren_vhost_blocked{vhost="/"} 1')
    earlier = {one["name"] for one in home.http("/api/connections")}
    if protocol == "amqp":
        client = amqp.Client(*home.address).login(capabilities={})
        client.channel(1)
        publish, close = lambda body: client.publish(1, "", QUEUE, body), client.abort
    elif protocol == "mqtt":
        client = mqtt.Client(("127.0.0.1", home.mqtt_port), client_id="leaves").open(keep_alive=0)
        publish, close = lambda body: client.publish(QUEUE, body, 0), client.abort
    else:
        client = stomp.Client.tcp(home.stomp_port).login()
        publish, close = (
            lambda body: client.send("SEND", body, destination=f"/amq/queue/{QUEUE}"),
            client.stream.close,
        )
    publish(bodies[0])
    wait_for_blocked(home, 1, ignored=earlier)
    for body in bodies[1:]:
        publish(body)
    close()
    eventually(lambda: {one["name"] for one in home.http("/api/connections")} <= earlier, "it has ended")
    assert consumer.ready(1, QUEUE) == 0
    set_limit(home, "max-bytes", -1)
    eventually(lambda: consumer.ready(1, QUEUE) == len(bodies), "its messages are enqueued")
    assert consumer.get_all(1, QUEUE) == bodies


def test_blocked_clients_that_have_gone_lose_nothing_beyond_the_space_for_them(nodes, consumer):
    home, clients, each = nodes[0], 50, 700
    set_limit(home, "max-bytes", 0)
    wait_for_metric(nodes, 'warren_vhost_blocked{vhost="/"} 1')
    for _ in range(clients):
        client = amqp.Client(*home.address).login(capabilities={})
        client.send_bytes(client.publish_bytes(client.channel(1), "", QUEUE, b"x") * each)
        client.abort()
    # The space has room for 32,000 messages.
    eventually(lambda: len(home.http("/api/connections")) < clients - 30, "most connections have ended")
    time.sleep(1)
    set_limit(home, "max-bytes", -1)
    eventually(lambda: consumer.ready(1, QUEUE) == clients * each, "all messages are enqueued", 60)
