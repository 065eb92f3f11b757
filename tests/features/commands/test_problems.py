"""Each test causes a problem, sees another node report it, follows the remedy, and sees it clear."""

import ast
import os
import re
import shlex
import shutil
import signal
import urllib.request

import pytest
from kit import amqp, metrics, problems
from kit import cluster as clusters
from kit.certificates import Authority
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ca"), days=365)


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory, authority):
    """Three nodes that authenticate with certificates. The last one's expires in a week."""
    cluster = clusters.Cluster(binary, tmp_path_factory.mktemp("three"), secured=False)
    for node, days in zip(cluster.nodes, (365, 365, 7), strict=True):
        certificate, key = authority.issue(node.name, "/CN=node", days=days)
        node.options = [
            *("--shards", "2", "--cluster-tls-ca", str(authority.path)),
            *("--cluster-tls-cert", str(certificate), "--cluster-tls-key", str(key)),
        ]
    with cluster:
        yield cluster.nodes


def wait_for_metric(node, kind, value):
    def probe():
        with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}/metrics", timeout=30) as response:
            return re.search(rf'warren_problems{{kind="{kind}",.*}} {value}\n', response.read().decode())

    eventually(probe, f"the metric of {kind} is {value}", 60, 0.2)


def put(node, path, body):
    eventually(lambda: http(node, "PUT", path, body)[0] in (201, 204), f"PUT {path}")


def test_every_kind_has_a_test_that_sees_it_reported_and_cleared(nodes):
    def arguments(test, *functions):
        calls = (call for call in ast.walk(test) if isinstance(call, ast.Call))
        calls = (call for call in calls if ast.unparse(call.func).removeprefix("problems.") in functions)
        return {one.value for call in calls for one in call.args if isinstance(one, ast.Constant)}

    tested = set()
    for path in clusters.ROOT.glob("tests/*/*/test_*.py"):
        if "problems" in (source := path.read_text()):
            for test in ast.parse(source).body:
                tested |= arguments(test, "reported", "fix") & arguments(test, "cleared", "fix")
    kinds = set(re.findall(r'warren_problems{kind="(\w+)"', metrics.fetch(nodes[0], "/metrics")))
    # Only a later release can cause `other`.
    assert kinds - tested == {"other"}


def test_every_node_reports_an_expiring_cluster_certificate(nodes, authority):
    first, _, last = nodes
    found = [problems.reported(node, "certificate_expiring", "n3.pem on n3") for node in nodes]
    assert found == [found[0]] * 3 and found[0]["count"] == 1 and "SIGHUP" in found[0]["cure"]
    wait_for_metric(first, "certificate_expiring", 1)
    status, check = http(last, "GET", "/health/checks/certificate-expiration/1/months")
    assert (status, check["expired"][0]["protocol"]) == (503, "clustering")
    authority.issue(last.name, "/CN=node", days=365)
    last.process.send_signal(signal.SIGHUP)
    problems.cleared(first, "certificate_expiring")
    wait_for_metric(first, "certificate_expiring", 0)


def test_an_expired_certificate_is_replaced_without_a_restart(nodes, authority):
    first, _, last = nodes
    # This certificate expires in the second in which it is issued.
    authority.issue(last.name, "/CN=node", days=0)
    last.process.send_signal(signal.SIGHUP)
    assert "Replace the files" in problems.reported(first, "certificate_expired", "n3.pem on n3")["cure"]
    authority.issue(last.name, "/CN=node", days=365)
    problems.cleared(first, "certificate_expired")


def test_messages_that_reach_no_consumer_are_reported(nodes, shell):
    first, other, _ = nodes
    client = amqp.Client(*first.address).login(name="shop")
    client.confirm_channel(1)
    client.declare(1, "forgotten", durable=True)
    with problems.while_repeating(lambda: client.publish_confirmed(1, "amq.direct", "key", b"x")):
        problem = problems.reported(other, "unroutable_messages", "exchange amq.direct, routing key 'key'")
        assert "from connection 'shop' (127.0.0.1:" in problem["trouble"]
        (bindings,) = problems.commands(problem)
        assert shell(shlex.join(bindings), other).status == 0
        consumer = amqp.Client(*other.address).login()
        consumer.channel(1)
        consumer.call(1, "queue.bind", queue="forgotten", exchange="amq.direct", routing_key="key")
        assert "Start their consumers" in problems.reported(other, "growing_queues", "forgotten")["cure"]
        consumer.consume(1, "forgotten", no_ack=True)
        problems.cleared(other, "unroutable_messages", "growing_queues")
    consumer.abort()
    client.close()


def test_a_message_in_a_redelivery_loop_is_named_and_set_aside(nodes):
    first, other, _ = nodes
    client = amqp.Client(*first.address).login(name="parser")
    client.confirm_channel(1)
    for queue in "parse", "parked":
        client.declare(1, queue, durable=True)
    client.publish_confirmed(1, "", "parse", b"good", b"poison")
    client.call(1, "basic.qos", prefetch_count=1)
    client.consume(1, "parse", "worker")
    client.send(1, "basic.ack", delivery_tag=client.expect("basic.deliver").delivery_tag)
    for _ in range(11):
        client.send(1, "basic.nack", delivery_tag=client.expect("basic.deliver").delivery_tag, requeue=True)
    held = client.expect("basic.deliver")
    text = "parse (position 2, 11 redeliveries), received by consumer 'worker' on connection 'parser'"
    problem = problems.reported(other, "redelivery_loops", text)
    (consumer,) = other.http("/api/queues/%2F/parse")["consumer_details"]
    assert consumer["messages_unacknowledged"] == 1 and "oldest_delivery_age_ms" in consumer

    browse, pause, move, resume = problems.commands(
        problem, QUEUE="parse", POSITION="2", OTHER_QUEUE="parked"
    )
    assert "poison" in other.ask(*browse[1:])[1]
    problems.run(other, pause)
    client.send(1, "basic.nack", delivery_tag=held.delivery_tag, requeue=True)
    problems.run(other, move)
    problems.run(other, resume)
    problems.cleared(other, "redelivery_loops")
    assert client.get_all(1, "parked") == [b"poison"]
    client.close()


def test_stopped_queues_are_reported_and_the_remedies_lose_nothing(nodes):
    first, other, _ = nodes
    client = amqp.Client(*first.address).login()
    client.confirm_channel(1)
    arguments = {
        "x-group-by": "routing-key",
        "x-group-on-failure": "hold",
        "x-dead-letter-exchange": "amq.fanout",
    }
    client.declare(1, "jobs", durable=True, arguments=arguments)
    client.declare(1, "failed", durable=True)
    client.call(1, "queue.bind", queue="failed", exchange="amq.fanout")
    client.publish_confirmed(1, "", "jobs", b"1", b"2")

    def take(no_ack):
        return eventually(lambda: client.get(1, "jobs", no_ack), "a message is ready")

    client.send(1, "basic.reject", delivery_tag=take(False).delivery_tag, requeue=False)
    problems.reported(other, "unread_dead_letters", "failed (1 message)")
    reason = {"state": "degraded", "text": "message groups are held"}
    eventually(lambda: reason in http(other, "GET", "/warren/verdict")[1]["reasons"], "the badge shows it")
    problems.fix(other, "held_groups", "jobs", QUEUE="jobs", DEAD_LETTER_QUEUE="failed", KEY="jobs")
    problems.cleared(other, "unread_dead_letters")
    problems.run(first, ["warren", "queues", "pause", "jobs"])
    problems.fix(other, "paused_queues", "jobs", QUEUE="jobs")
    assert [take(True).body, take(True).body] == [b"1", b"2"]
    client.close()


def test_a_policy_conflict_of_an_idle_queue_follows_the_policy(nodes):
    first, other, _ = nodes
    put(first, "/queues/%2F/ranked", {"durable": True, "arguments": {"x-max-priority": 5}})
    problems.cleared(other, "policy_conflict")
    put(first, "/policies/%2F/groups", {"pattern": "^ranked", "definition": {"group-by": "routing-key"}})
    assert "narrow its pattern" in problems.reported(other, "policy_conflict", "ranked")["cure"]
    put(first, "/policies/%2F/groups", {"pattern": "^ranked-", "definition": {"group-by": "routing-key"}})
    problems.cleared(other, "policy_conflict")


def test_a_dead_shovel_is_named_only_to_monitors_of_its_vhost(nodes, shell):
    first, other, _ = nodes
    source = f"amqp://guest:guest@127.0.0.1:{first.amqp_port}/east"
    shovel = {"src-uri": source, "src-queue": "a", "dest-uri": "amqp://", "dest-queue": "b"}
    put(first, "/parameters/shovel/%2F/from-east", {"value": {**shovel, "reconnect-delay": 600}})
    for node in nodes:
        problem = problems.reported(node, "link_failing", "shovel from-east")
    assert "guest:guest" not in problem["trouble"]

    def seen_by(user):
        status, found = http(other, "GET", "/warren/problems", user=f"{user}:secret")
        assert status == 200
        return "link_failing" in str(found), "from-east" in str(found)

    put(other, "/users/outsider", {"password": "secret", "tags": "monitoring"})
    put(other, "/users/tenant", {"password": "secret", "tags": "management"})
    put(other, "/permissions/%2F/tenant", {"configure": "", "write": "", "read": ""})
    eventually(lambda: seen_by("tenant") == (True, False), "a tenant sees no details")
    assert seen_by("outsider") == (False, False)

    put(first, "/vhosts/east", {})
    restart = shlex.join(problems.commands(problem, NAME="from-east", ID="")[0])
    eventually(lambda: shell(restart, other).status == 0, "the shovel is restarted")
    eventually(
        lambda: [one["state"] for one in http(other, "GET", "/shovels")[1]] == ["running"], "it runs", 60
    )
    problems.cleared(other, "link_failing")
    http(first, "DELETE", "/parameters/shovel/%2F/from-east")


def test_a_dead_federation_link_is_restarted_by_the_id_in_the_report(nodes, shell):
    first, other, _ = nodes
    upstream = {"uri": f"amqp://guest:guest@127.0.0.1:{first.amqp_port}/west", "reconnect-delay": 600}
    put(first, "/queues/%2F/federated", {"durable": True})
    put(first, "/parameters/federation-upstream/%2F/west", {"value": upstream})
    put(
        first, "/policies/%2F/west", {"pattern": "^federated$", "definition": {"federation-upstream": "west"}}
    )
    for node in nodes:
        problem = problems.reported(node, "link_failing", "from west to queue federated")
    (link,) = set(re.findall(r"federation link (\S+) from", problem["trouble"]))
    put(first, "/vhosts/west", {})
    restart = shlex.join(problems.commands(problem, NAME="", ID=link)[1])
    eventually(lambda: shell(restart, other).status == 0, "the link is restarted")
    eventually(
        lambda: [one["status"] for one in other.http("/api/federation-links")] == ["running"], "it runs", 60
    )
    problems.cleared(other, "link_failing")
    http(first, "DELETE", "/policies/%2F/west")


def test_a_full_vhost_is_reported_until_its_limit_is_raised(nodes):
    first, other, _ = nodes
    put(first, "/vhosts/full", {})
    put(first, "/vhost-limits/full/max-bytes", {"value": 0})
    problems.fix(other, "vhost_blocked", "full", LIMIT="max-bytes", VALUE="1000", VHOST="full")


def test_a_history_that_yields_to_a_vhost_limit_is_reported_until_the_limit_is_raised(nodes):
    first, other, _ = nodes
    put(first, "/vhosts/small", {})
    put(first, "/vhost-limits/small/max-bytes", {"value": 100_000})
    put(first, "/queues/small/kept", {"durable": True, "arguments": {"x-history-ttl": 600_000}})
    message = {"routing_key": "kept", "properties": {}, "payload": "x" * 20_000, "payload_encoding": "string"}

    def publish_and_purge():
        http(first, "POST", "/exchanges/small/amq.default/publish", message)
        http(first, "DELETE", "/queues/small/kept/contents")

    with problems.while_repeating(publish_and_purge):
        problems.fix(other, "history_dropped", "max-bytes", VALUE="1000000000", VHOST="small")
    pages = "".join(metrics.fetch(node, "/metrics") for node in nodes)
    causes = re.findall(r'warren_history_evictions_total{cause="(\w+)"} [1-9]', pages)
    assert set(causes) == {"max_bytes"}
    http(first, "DELETE", "/vhosts/small")


def test_forgotten_maintenance_is_reported(nodes, shell):
    first, other, _ = nodes
    problems.run(first, ["warren", "upgrade", "hold"])
    problems.fix(other, "upgrade_hold")
    problems.run(first, ["warren", "nodes", "drain", "n1"])
    problems.fix(other, "node_drained", "n1", NODE="n1")
    assert shell("rabbitmqctl stop_app", first).status == 0
    start = problems.commands(problems.reported(other, "listeners_suspended", "n1"))[0]
    assert shell(shlex.join(start), first).status == 0
    problems.cleared(other, "listeners_suspended")


def test_a_reverted_disk_is_reported_as_a_repair_in_progress(nodes, tmp_path):
    first, second, third = nodes
    problems.cleared(first, "replicas_moving", "not_ready")
    third.stop()
    shutil.copytree(third.data_path, tmp_path / "snapshot", ignore=shutil.ignore_patterns("*.sock"))
    third.start()
    third.wait_ready()
    second.stop()
    # Only the first and the third node store this change.
    put(first, "/vhosts/after-the-snapshot", {})
    third.kill()
    shutil.rmtree(third.data_path)
    shutil.move(tmp_path / "snapshot", third.data_path)
    third.start()
    problem = problems.reported(first, "reverted_disk", "n3")
    assert problem["in_progress"] and problem["cure"].startswith("Start the nodes that are down")
    second.start()
    problems.cleared(first, "reverted_disk", "under_replicated", "not_ready")


def test_a_lost_majority_is_restarted_and_a_lost_node_is_replaced(nodes):
    first, second, third = nodes
    problems.cleared(first, "replicas_moving", "not_ready")
    put(first, "/queues/%2F/a-queue", {"durable": True})
    second.kill()
    third.kill()
    assert problems.reported(first, "majority_lost")["cure"].startswith("Start the missing nodes")
    assert "replace" not in problems.reported(first, "node_down", "n2, n3")["cure"]
    wait_for_metric(first, "node_down", 2)
    assert "start the missing nodes" in problems.reported(first, "leaderless_shards")["cure"]
    problems.reported(first, "unavailable_queues")
    problems.reported(first, "not_ready", "n1")
    second.start()
    problems.cleared(first, "majority_lost", "leaderless_shards", "unavailable_queues", "not_ready")
    problems.reported(second, "under_replicated", "(2 of 3)")
    down = eventually(
        lambda: "add a new node" in (one := problems.reported(first, "node_down", "n3"))["cure"] and one,
        "a replacement is advised",
    )
    first.cluster.add_node(options=first.options).wait_ready()
    problems.run(first, *problems.commands(down, NODE="n3"))
    problems.cleared(second, "node_down", "under_replicated", "node_leaving", "replicas_moving")


def test_a_stalled_checkpoint_is_reported_and_does_not_block_a_restart(binary, tmp_path):
    cluster = clusters.Cluster(binary, tmp_path, size=1)
    (node,) = cluster.nodes
    node.options = ["--shards", "1"]
    with cluster:
        assert node.ask("compact", "--wait")[0] == 0
        # A checkpoint of the catalogue opens this file, which blocks until the pipe has a reader.
        pipe = node.data_path / "store" / "catalogue.partial"
        os.mkfifo(pipe)
        client = amqp.Client(*node.address).login()
        client.confirm_channel(1)
        client.declare(1, "jobs", durable=True)
        assert node.ask("compact")[0] == 0
        assert "restart the node" in problems.reported(node, "checkpoint_stalled", "n1 for")["cure"]
        client.publish_confirmed(1, "", "jobs", b"during the stall")
        client.close()
        node.stop()
        assert node.process.returncode == 0
        assert "checkpoints are stalled" in node.log_path.read_text()
        pipe.unlink()
        cluster.start()
        problems.cleared(node, "checkpoint_stalled")
        client = amqp.Client(*node.address).login()
        client.channel(1)
        assert client.get_all(1, "jobs") == [b"during the stall"]
        client.close()


def test_a_held_cluster_is_reported_until_it_is_released(binary, tmp_path):
    cluster = clusters.Cluster(binary, tmp_path, size=1)
    (node,) = cluster.nodes
    node.options = ["--standby", "--shards", "1"]
    with cluster:
        problems.run(node, problems.commands(problems.reported(node, "cluster_held"), PRIMARY="")[-1])
        problems.cleared(node, "cluster_held")
