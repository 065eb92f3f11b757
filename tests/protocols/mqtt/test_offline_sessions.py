"""Sessions whose clients stay away."""

import subprocess

import pytest
from kit import metrics, mqtt, problems
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.http import http
from kit.releases import small_cluster
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)

DAY_S = 86_400
BODY = b"x" * 10_000


@pytest.fixture
def node(binary, tmp_path):
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path, size=1), "--shards", "1")
    cluster.clock = Clock(*cluster.nodes)
    with cluster:
        yield cluster.nodes[0]


def connect(node, client_id, version=4, **options):
    client = mqtt.Client(("127.0.0.1", node.mqtt_port), version, client_id)
    client.present = client.connect(clean=False, keep_alive=0, **options).present
    return client


def leave(node, client_id, topic, messages=0, **options):
    """Stores a session with a backlog."""
    client = connect(node, client_id, **options)
    client.subscribe(topic, qos=1)
    client.disconnect()
    publish(node, topic.rsplit("/", 1)[-1], messages)


def publish(node, topic, count):
    with mqtt.Client(("127.0.0.1", node.mqtt_port), 4, "publisher").open() as publisher:
        for _ in range(count):
            publisher.store(topic, BODY)


def arguments(node):
    """The arguments of the queues of sessions, by client identifier, and of shared subscriptions."""
    queues = {queue["name"]: queue["arguments"] for queue in http(node, "GET", "/queues/%2F")[1]}
    return {name.removeprefix("mqtt-subscription-").removesuffix("qos1"): one for name, one in queues.items()}


def age(node, days, *client_ids):
    """Lets time pass for these sessions. The node must have recorded when they left."""

    def are_named():
        node.cluster.clock.advance(days * DAY_S)
        trouble = problems.listed(node).get("abandoned_mqtt_sessions", {}).get("trouble", "")
        return all(client_id in trouble for client_id in client_ids)

    eventually(are_named, f"{client_ids} have been offline for long")


def evictions(node, cause):
    rows = dict(line.rsplit(" ", 1) for line in metrics.fetch(node, "/metrics").splitlines())
    sessions = rows[f'warren_mqtt_sessions_evicted_total{{cause="{cause}"}}']
    return int(sessions), int(rows["warren_mqtt_session_messages_evicted_total"])


def test_an_abandoned_session_is_named_and_kept_until_its_client_returns(node):
    leave(node, "till", "prices", 1)
    age(node, 40, "till")
    node.restart(*node.options)
    problems.reported(node, "abandoned_mqtt_sessions", "days, 1 message)")
    client = connect(node, "till")
    assert (client.present, client.message().payload) == (1, BODY)
    client.disconnect()
    problems.cleared(node, "abandoned_mqtt_sessions")


def test_the_oldest_abandoned_sessions_make_space_below_max_bytes(node):
    leave(node, "empty", "nothing")
    leave(node, "oldest", "a", 4)
    age(node, 31, "oldest")
    leave(node, "member", "$share/g/b", 4)
    age(node, 31, "member")
    leave(node, "recent", "c")
    node.restart(*node.options)
    assert http(node, "PUT", "/vhost-limits/%2F/max-bytes", {"value": 11 * len(BODY)})[0] in (201, 204)
    publish(node, "c", 4)
    eventually(lambda: evictions(node, "max_bytes") == (1, 4), "the oldest session is evicted")
    assert arguments(node).keys() == {"empty", "member", "$share/g/b", "recent"}
    publish(node, "c", 4)
    eventually(lambda: evictions(node, "max_bytes") == (2, 8), "the shared subscription is evicted")
    assert arguments(node).keys() == {"empty", "recent"}
    assert connect(node, "oldest").present == 0


def test_only_a_session_of_30_days_is_evicted_for_disk_space(node):
    leave(node, "gone", "a", 1)
    age(node, 31, "gone")
    leave(node, "away", "b", 1)
    node.restart(*node.options)
    command = [node.cluster.binary, "rabbitmqctl", "set_disk_free_limit", "1000000GB"]
    subprocess.run(command, check=True, env={"WARREN_NODE": f"http://127.0.0.1:{node.http_port}"})
    eventually(lambda: evictions(node, "disk") == (1, 1), "the session is evicted")
    assert arguments(node).keys() == {"away"}


def test_the_offline_time_survives_the_loss_of_the_clients_node(binary, tmp_path):
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path), "--shards", "1")
    cluster.clock = Clock(*cluster.nodes)
    with cluster:
        first, second, third = cluster.nodes
        leave(first, "gone", "a", 2)
        age(second, 31, "gone")
        first.kill()
        limit = {"value": len(BODY)}
        eventually(
            lambda: http(second, "PUT", "/vhost-limits/%2F/max-bytes", limit)[0] < 300, "the limit is set"
        )
        eventually(
            lambda: sorted(evictions(node, "max_bytes") for node in (second, third)) == [(0, 0), (1, 2)],
            "one node evicts the session",
        )


def test_a_maximum_applies_to_sessions_that_were_stored_without_one(node):
    leave(node, "gone", "a")
    age(node, 8, "gone")
    leave(node, "away", "b")
    node.restart(*node.options, "--mqtt-session-expiry-max-s", str(DAY_S))
    eventually(lambda: arguments(node).keys() == {"away"}, "the older session has ended")


@pytest.mark.parametrize("maximum", [[], ["--mqtt-session-expiry-max-s", str(DAY_S)]])
def test_an_upgrade_removes_the_former_default_from_mqtt_3_sessions(
    binary, previous_release, tmp_path, maximum
):
    with mqtt.speak_mqtt(small_cluster(previous_release, tmp_path, 1), *maximum) as cluster:
        (node,) = cluster.nodes
        leave(node, "three", "a", 1)
        leave(node, "member", "$share/g/b")
        leave(node, "five", "c", version=5, session_expiry=DAY_S)
        cluster.binary = binary
        node.restart(*node.options)
        eventually(
            lambda: "converted the MQTT sessions" in node.log_path.read_text(), "the sessions are converted"
        )
        expected = {"three", "member", "$share/g/b", "five"} if maximum else {"five"}
        eventually(
            lambda: {name for name, one in arguments(node).items() if "x-expires" in one} == expected,
            "the listing shows the arguments",
        )
        assert connect(node, "three").message().payload == BODY
