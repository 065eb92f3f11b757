"""The arguments and policy keys for groups, rates, message keys and backoff: validation, precedence and
conflicts."""

import json
import subprocess
import uuid

import pytest
from kit import amqp, stomp
from kit.amqp import Typed
from kit.cluster import Cluster, free_port
from kit.http import http
from kit.wait import eventually

GROUPED = {"x-group-by": "header:tenant"}
RETRY = {"x-delayed-retry-min": 600_000}
SOURCES = "expected routing-key, header:NAME or property:NAME"
RATE = "expected a number of deliveries per second, from 0.000001 to 1000000000"
CONCURRENCY = "expected an integer from 0 (no limit) to 4294967295"

INVALID_VALUES = [
    ("group-by", "tenant", SOURCES),
    ("group-by", 7, SOURCES),
    ("group-by", "header:", "a header name must have 1 to 255 bytes, without surrounding spaces"),
    (
        "group-by",
        "property:colour",
        "the property must be one of app-id, cluster-id, content-encoding, content-type, correlation-id, "
        "group-id, message-id, reply-to, subject, type, user-id",
    ),
    ("group-concurrency", -1, CONCURRENCY),
    ("group-concurrency", 1.5, CONCURRENCY),
    ("group-concurrency", 2**32, CONCURRENCY),
    ("group-rate", 0, RATE),
    ("group-rate", "fast", RATE),
    ("delivery-rate", -0.5, RATE),
    ("delivery-rate", "NaN", RATE),
    ("delivery-rate", 1e10, RATE),
    ("group-max-length", -1, "expected an integer of at least 0"),
    ("group-on-failure", "stop", "expected continue or hold"),
    ("message-keys", "true", "expected a boolean"),
    ("delayed-retry-multiplier", 0.5, "expected a number from 1 to 1000"),
    ("delayed-retry-multiplier", 1001, "expected a number from 1 to 1000"),
    ("delayed-retry-jitter", 1.5, "expected a number from 0 to 1"),
    ("delayed-retry-jitter", True, "expected a number from 0 to 1"),
]
VALID_VALUES = {
    "x-group-by": "routing-key",
    "x-group-concurrency": 2,
    "x-group-rate": 0.5,
    "x-group-max-length": 10,
    "x-group-on-failure": "hold",
    "x-delivery-rate": 2.5,
    "x-message-keys": True,
    "x-delayed-retry-multiplier": 1.5,
    "x-delayed-retry-jitter": 0.25,
}


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    cluster = Cluster(binary, tmp_path_factory.mktemp("arguments"), size=1)
    node = cluster.nodes[0]
    node.stomp_port = free_port()
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}"]
    with cluster:
        yield node


@pytest.fixture
def client(node):
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    yield client
    client.abort()


@pytest.fixture
def queue():
    return uuid.uuid4().hex[:8]


def put_policy(node, queue, definition, kind="policies", priority=0, apply_to="queues"):
    body = {"pattern": f"^{queue}$", "definition": definition, "priority": priority, "apply-to": apply_to}
    return http(node, "PUT", f"/{kind}/%2F/{queue}-{priority}", body)


def describe(node, queue):
    return http(node, "GET", f"/queues/%2F/{queue}")[1]


def publish(client, queue):
    client.publish_confirmed(1, "", queue, b"job", headers={"tenant": "a"})


def expect_limits(node, queue, **expected):
    """Waits until the queue's leader reports these limits for the queue's only group."""

    def probe():
        groups = http(node, "GET", f"/queues/%2F/{queue}/groups")[1].get("items", [])
        assert [{key: group[key] for key in expected} for group in groups] == [expected], groups
        return True

    eventually(probe, f"the group has the limits {expected}")


def expect_refusal(client, queue, arguments, text):
    client.send(1, "queue.declare", queue=queue, durable=True, arguments=arguments)
    client.expect_channel_close(1, 406, f"PRECONDITION_FAILED - {text}", "queue.declare")


@pytest.mark.parametrize(("key", "value", "cause"), INVALID_VALUES)
def test_an_invalid_value_is_refused_with_its_cause(node, client, queue, key, value, cause):
    arguments = GROUPED | RETRY | {f"x-{key}": value}
    text = f"invalid arg 'x-{key}' for queue '{queue}' in vhost '/': {cause}"
    expect_refusal(client, queue, arguments, text)

    status, error = http(node, "PUT", f"/queues/%2F/{queue}", {"durable": True, "arguments": arguments})
    assert status == 400 and text in error["reason"]
    status, error = put_policy(node, queue, {key: value})
    assert status == 400 and f"is not a valid value for {key}: {cause}" in error["reason"]


@pytest.mark.parametrize(("arguments", "key", "cause"), [
    ({"x-group-concurrency": 1}, "x-group-concurrency", "it requires x-group-by"),
    ({"x-group-rate": 1}, "x-group-rate", "it requires x-group-by"),
    ({"x-group-max-length": 1}, "x-group-max-length", "it requires x-group-by"),
    ({"x-group-on-failure": "hold"}, "x-group-on-failure", "it requires x-group-by"),
    (GROUPED | {"x-max-priority": 5}, "x-group-by", "it cannot be combined with x-max-priority"),
    (
        {"x-message-keys": True, "x-message-deduplication": True},
        "x-message-keys", "it cannot be combined with x-message-deduplication",
    ),
    (
        {"x-delayed-retry-multiplier": 2},
        "x-delayed-retry-multiplier", "it requires an x-delayed-retry-min of at least 1",
    ),
    (
        {"x-delayed-retry-jitter": 1, "x-delayed-retry-min": 0},
        "x-delayed-retry-jitter", "it requires an x-delayed-retry-min of at least 1",
    ),
    (
        RETRY | {"x-delayed-retry-multiplier": 2, "x-delayed-retry-max": 5},
        "x-delayed-retry-max", "it is smaller than x-delayed-retry-min",
    ),
])  # fmt: skip
def test_an_invalid_combination_is_refused_with_its_cause(client, queue, arguments, key, cause):
    expect_refusal(client, queue, arguments, f"invalid arg '{key}' for queue '{queue}' in vhost '/': {cause}")


@pytest.mark.parametrize(("kind", "definition", "cause"), [
    ("policies", {"delayed-retry-multiplier": 2}, "delayed-retry-multiplier requires a delayed-retry-min"),
    (
        "policies", {"message-keys": True, "x-message-deduplication": True},
        "message-keys cannot be combined with x-message-deduplication",
    ),
    ("operator-policies", {"group-by": "routing-key"}, "are not recognised policy settings"),
    ("operator-policies", {"message-keys": True}, "are not recognised policy settings"),
])  # fmt: skip
def test_an_invalid_policy_is_refused_with_its_cause(node, queue, kind, definition, cause):
    status, error = put_policy(node, queue, definition, kind)
    assert status == 400 and cause in error["reason"]


@pytest.mark.parametrize("key", VALID_VALUES)
def test_a_stream_refuses_the_argument(client, queue, key):
    text = f"invalid arg '{key}' for queue '{queue}' in vhost '/' of queue type rabbit_stream_queue"
    expect_refusal(client, queue, {"x-queue-type": "stream", key: VALID_VALUES[key]}, text)


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_redeclaration_must_repeat_every_argument(client, queue, kind):
    arguments = VALID_VALUES | RETRY | {"x-queue-type": kind}
    client.declare(1, queue, durable=True, arguments=arguments)
    client.declare(1, queue, durable=True, arguments=arguments)
    for key in VALID_VALUES | RETRY:
        rest = {name: value for name, value in arguments.items() if name != key}
        client.send(1, "queue.declare", queue=queue, durable=True, arguments=rest)
        assert f"inequivalent arg '{key}'" in client.expect("channel.close", 1).reply_text
        client.send(1, "channel.close-ok")
        client.channel(1)
    text = f"inequivalent arg 'x-group-rate' for queue '{queue}' in vhost '/': "
    expect_refusal(client, queue, arguments | {"x-group-rate": 1}, text + "received '1' but current is '0.5'")


@pytest.mark.parametrize("rate", [0.1, "0.1", Typed(b"f", 0.1), Typed(b"D", (1, 1))])
def test_a_fraction_of_any_type_survives_export_and_import(node, client, queue, rate):
    arguments = GROUPED | {"x-group-rate": rate}
    client.declare(1, queue, durable=True, arguments=arguments)
    assert put_policy(node, queue, {"delivery-rate": 2.5})[0] == 201
    exported = http(node, "GET", "/definitions")[1]
    own = {
        kind: [one for one in exported[kind] if one["name"].startswith(queue)]
        for kind in ("queues", "policies")
    }
    for path in (f"/queues/%2F/{queue}", f"/policies/%2F/{queue}-0"):
        assert http(node, "DELETE", path)[0] == 204
    assert http(node, "POST", "/definitions", own)[0] in (200, 204)

    assert describe(node, queue)["effective_policy_definition"] == {"delivery-rate": 2.5}
    client.declare(1, queue, durable=True, arguments=arguments)
    publish(client, queue)
    expect_limits(node, queue, rate=0.1)


def test_rabbitmqctl_sets_a_policy_with_a_fraction(binary, node, client, queue, tmp_path):
    (tmp_path / "rabbitmqctl").symlink_to(binary)
    definition = json.dumps({"group-by": "header:tenant", "group-rate": 0.25})
    command = [tmp_path / "rabbitmqctl", "set_policy", queue, f"^{queue}$", definition]
    subprocess.run(command, env={"WARREN_DATA_DIR": str(node.data_path)}, check=True)
    client.declare(1, queue, durable=True)
    publish(client, queue)
    expect_limits(node, queue, concurrency=1, rate=0.25)


def test_stomp_headers_declare_the_same_queue_as_arguments(node, client, queue):
    arguments = VALID_VALUES | RETRY
    producer = stomp.Client.tcp(node.stomp_port).login()
    producer.publish(f"/queue/{queue}", **{key: str(value).lower() for key, value in arguments.items()})
    producer.abort()
    client.declare(1, queue, durable=True, arguments=arguments)
    expect_limits(node, queue, concurrency=2, rate=0.5, max_length=10)


def test_the_strictest_of_argument_policy_and_operator_policy_applies(node, client, queue):
    arguments = {"x-group-concurrency": 0, "x-group-rate": 2.5, "x-group-max-length": 30}
    client.declare(1, queue, durable=True, arguments=GROUPED | arguments)
    publish(client, queue)
    expect_limits(node, queue, key="a", concurrency=0, rate=2.5, max_length=30)

    definition = {"group-by": "routing-key", "group-concurrency": 8, "group-rate": 10, "group-max-length": 20}
    assert put_policy(node, queue, definition)[0] == 201
    expect_limits(node, queue, key="a", concurrency=8, rate=2.5, max_length=20)

    caps = {"group-concurrency": 0, "group-rate": 0.5, "group-max-length": 10}
    assert put_policy(node, queue, caps, "operator-policies")[0] == 201
    expect_limits(node, queue, key="a", concurrency=8, rate=0.5, max_length=10)


@pytest.mark.parametrize(("arguments", "definition", "cause"), [
    ({"x-max-priority": 5}, {"group-by": "routing-key"}, "group-by cannot be combined with x-max-priority"),
    ({}, {"group-rate": 1}, "group-rate requires group-by, which neither the policy nor the queue sets"),
    (
        {"x-message-deduplication": True}, {"message-keys": True},
        "message-keys cannot be combined with x-message-deduplication",
    ),
    ({"x-queue-type": "stream"}, {"group-by": "routing-key"}, "stream queues do not support group-by"),
])  # fmt: skip
def test_a_conflicting_policy_is_reported_and_the_next_one_applies(
    node, client, queue, arguments, definition, cause
):
    client.declare(1, queue, durable=True, arguments=arguments)
    assert put_policy(node, queue, {"max-length-bytes": 1000})[0] == 201
    assert put_policy(node, queue, definition, priority=1)[0] == 201
    described = describe(node, queue)
    assert described["policy_conflict"] == f"Policy '{queue}-1' is not applied: {cause}."
    assert (described["policy"], described.get("group_by")) == (f"{queue}-0", None)

    assert http(node, "DELETE", f"/policies/%2F/{queue}-1")[0] == 204
    assert "policy_conflict" not in describe(node, queue)


@pytest.mark.parametrize(("apply_to", "more", "is_delayed"), [
    ("queues", {}, False),
    ("classic_queues", {}, True),
    ("queues", {"delayed-retry-multiplier": 2}, True),
])  # fmt: skip
def test_a_retry_policy_reaches_classic_queues_only_if_it_is_meant_for_them(
    node, client, queue, apply_to, more, is_delayed
):
    definition = {"delayed-retry-type": "all", "delayed-retry-min": 600_000} | more
    assert put_policy(node, queue, definition, apply_to=apply_to)[0] == 201
    client.declare(1, queue, durable=True)
    publish(client, queue)
    client.send(1, "basic.reject", delivery_tag=client.get(1, queue).delivery_tag, requeue=True)
    assert (client.get(1, queue) is None) == is_delayed
