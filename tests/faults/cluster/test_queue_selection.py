"""Policy matching, hash rings and redeclarations, where `protocols/compare` cannot observe them."""

import json
import os
import random
import re
import subprocess

import pytest
from kit.amqp import Client
from kit.http import http

RETRY = {"delayed-retry-type": "all", "delayed-retry-min": 3_600_000}


def connect(node):
    client = Client(*node.address).login()
    client.confirm_channel(1)
    return client


def diagnostics(node, *arguments):
    command = [node.cluster.binary, "rabbitmq-diagnostics", *arguments, "--formatter", "json"]
    return json.loads(
        subprocess.check_output(command, env=os.environ | {"WARREN_DATA_DIR": str(node.data_path)})
    )


def test_a_mirroring_policy_that_is_imported_at_the_first_start_matches_only_classic_queues(single, tmp_path):
    node, common = single.nodes[0], {"vhost": "/", "pattern": ""}
    definitions = {
        "queues": [
            {"vhost": "/", "name": kind, "arguments": {"x-queue-type": kind}}
            for kind in ("classic", "quorum", "stream")
        ],
        "policies": [
            common | {"name": "mirror", "priority": 1, "definition": {"ha-mode": "all"}},
            # Earlier releases accepted this value, so it must not stop the node.
            common | {"name": "low", "definition": {"delayed-retry-min": 0}},
        ],
    }
    (tmp_path / "definitions.json").write_text(json.dumps(definitions))
    node.stop()
    node.wipe()
    node.options = ["--load-definitions", str(tmp_path / "definitions.json")]
    node.start()
    node.wait_ready()
    for kind, expected in ("classic", ["mirror", "low"]), ("quorum", ["low"]), ("stream", ["low"]):
        matching = diagnostics(node, "list_policies_that_match", kind)["policies"]
        assert [policy["name"] for policy in matching] == expected


def test_a_retry_policy_for_all_queues_matches_a_classic_queue_without_delaying_it(single):
    node, client = single.nodes[0], connect(single.nodes[0])
    policy = {"pattern": "", "definition": RETRY | {"max-length": 1}}
    assert http(node, "PUT", "/policies/%2F/retry", policy)[0] == 201
    for kind, redelivered in ("classic", [b"new"]), ("quorum", []):
        client.declare(1, kind, durable=True, arguments={"x-queue-type": kind})
        client.publish_confirmed(1, "", kind, b"old", b"new")
        client.send(1, "basic.reject", delivery_tag=client.get(1, kind).delivery_tag, requeue=True)
        assert client.get_all(1, kind) == redelivered


def test_a_hash_ring_survives_a_crash_and_a_checkpoint(single):
    node, client = single.nodes[0], connect(single.nodes[0])
    client.call(1, "exchange.declare", exchange="x", type="x-consistent-hash", durable=True)
    for queue in "abc":
        client.declare(1, queue, durable=True)
    for queue, weight in "c2", "b1", "a1", "c1", "b3":
        client.call(1, "queue.bind", queue=queue, exchange="x", routing_key=weight)
    client.call(1, "queue.unbind", queue="b", exchange="x", routing_key="3")
    for stop in (node.kill, node.stop):
        stop()
        node.start()
        node.wait_ready()
        ring = diagnostics(node, "consistent_hash_exchange_ring_state", "x")["buckets"]
        assert ring == {"0": "c", "1": "c", "2": "a"}


def test_only_a_classic_queue_may_be_redeclared_with_an_added_timeout_or_retry(single):
    node = single.nodes[0]
    for kind, status in ("classic", 204), ("quorum", 400):
        path, typed = f"/queues/%2F/{kind}", {"x-queue-type": kind}
        assert http(node, "PUT", path, {"durable": True, "arguments": typed})[0] == 201
        for key, value in (RETRY | {"consumer-timeout": 5}).items():
            assert (
                http(node, "PUT", path, {"durable": True, "arguments": typed | {f"x-{key}": value}})[0]
                == status
            )
        assert http(node, "GET", path)[1]["arguments"] == typed


def test_an_empty_queue_type_stands_for_the_default_type(single):
    node, client = single.nodes[0], connect(single.nodes[0])
    client.declare(1, "before", durable=True, arguments={"x-queue-type": ""})
    assert http(node, "PUT", "/vhosts/%2F", {"default_queue_type": "quorum"})[0] == 204
    for name, kind in ("before", "classic"), ("after", "quorum"), ("after", "quorum"):
        client.declare(1, name, durable=True, arguments={"x-queue-type": ""})
        assert node.http(f"/api/queues/%2F/{name}")["type"] == kind
    client.send(1, "queue.declare", queue="before", durable=True, arguments={"x-queue-type": None})
    client.expect("channel.close", 1, reply_code=406)


def test_a_hash_exchange_with_a_binding_routes_every_message(single):
    client, rng, bound = connect(single.nodes[0]), random.Random(1), set()
    client.call(1, "exchange.declare", exchange="x", type="x-consistent-hash")
    for step in range(80):
        queue, weight = binding = rng.choice("ab"), rng.choice("12")
        client.declare(1, queue, exclusive=True)
        if rng.random() < 0.15:
            client.call(1, "queue.delete", queue=queue)
            bound = {one for one in bound if one[0] != queue}
        else:
            method = "queue.unbind" if binding in bound else "queue.bind"
            client.call(1, method, queue=queue, exchange="x", routing_key=weight)
            bound ^= {binding}
        client.publish_confirmed(1, "x", str(step), b"")
        assert sum(len(client.get_all(1, name)) for name in dict(bound)) == bool(bound), (step, bound)


@pytest.mark.filterwarnings("ignore::FutureWarning")
def test_policy_patterns_select_the_same_names_as_pcre(single):
    node, client, rng = single.nodes[0], connect(single.nodes[0]), random.Random(1)
    names = ["a", "a.b", "axb", "a b", "aé", "заказ", "<a>", "[a]", "a&b", "a-1"]
    for name in names:
        client.declare(1, name, durable=True)
    # Each PCRE fragment, with its equivalent for Python's `re.ASCII`.
    same = r"^\w+$ \w \W a\b a\B \<a \> [[] ^[^[]+$ [x&&y] []\w] [^\w.] [\w-] [\W] (?!a)[\w.] ^ $"
    parts = {part: part for part in same.split()}
    parts |= {r"\Qa.b\E": r"a\.b", r"\Q[a]\E": r"\[a\]", r"\Q-\E": "-", r"\h": " ", r"[[:digit:]<]": "[0-9<]"}
    for chosen in [[part] for part in parts] + [rng.sample(list(parts), 2) for _ in range(60)]:
        policy = {"pattern": "".join(chosen), "definition": {"max-length": 1}}
        assert http(node, "PUT", "/policies/%2F/p", policy)[0] in (201, 204), policy
        expected = re.compile("".join(parts[part] for part in chosen), re.ASCII)
        matched = {queue["name"] for queue in node.http("/api/queues") if queue.get("policy")}
        assert matched == set(filter(expected.search, names)), policy
