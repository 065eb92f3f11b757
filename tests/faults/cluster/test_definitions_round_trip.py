"""A property: exporting random definitions and importing them changes nothing."""

import random

import pytest
from kit.amqp import Client, Typed
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

VHOSTS = ("one", "two")
LISTS = (
    "vhosts?columns=name,description,tags,default_queue_type,tracing", "users", "permissions",
    "topic-permissions", "policies", "operator-policies", "parameters", "global-parameters",
    "vhost-limits", "user-limits",
    "exchanges?columns=vhost,name,type,durable,auto_delete,internal,arguments,policy,hash_ring",
    "bindings?columns=vhost,source,destination,destination_type,routing_key,arguments",
)  # fmt: skip
QUEUE_FIELDS = ("type", "durable", "auto_delete", "policy", "operator_policy", "effective_policy_definition")
COMMON = {
    "x-message-ttl": 3_600_000,
    "x-dead-letter-exchange": "",
    "x-message-deduplication": True,
    "own": [1],
}
ARGUMENTS = {
    None: COMMON | {"x-max-priority": 3, "x-queue-mode": "lazy"},
    "": COMMON,
    "classic": COMMON | {"x-delivery-rate": 1e6 + 0.5, "x-consumer-timeout": 60_000},
    "quorum": COMMON | {"x-delivery-limit": -1, "x-overflow": "reject-publish"},
    "stream": {"x-max-age": "7D"},
}
EXCHANGES = [
    ("direct", {"alternate-exchange": "x1"}), ("fanout", {}), ("topic", {}), ("headers", {}),
    ("x-consistent-hash", {}), ("x-consistent-hash", {"hash-header": "h"}), ("x-modulus-hash", {}),
    ("x-delayed-message", {"x-delayed-type": "x-consistent-hash"}),
]  # fmt: skip
UNBOUND_EXCHANGES = ("x-random", "x-local-random", "x-recent-history")
HEADERS = [1, 1.0, "ü", True, Typed(b"s", 2), Typed(b"D", (1, 15)), Typed(b"x", b"\xff"), [1], {"a": 1}]
OPERATOR_KEYS = {
    "queue-version": 2,
    "queue-master-locator": "random",
    "delivery-limit": 5,
    "delayed-retry-min": 5,
}


def put(node, path, **body):
    status, response = http(node, "PUT", path, body)
    assert status in (201, 204), (path, response)


def some(rng, entries):
    return {key: value for key, value in entries.items() if rng.random() < 0.4}


def connect(node, vhost):
    client = Client(*node.address).login(vhost=vhost)
    client.call(client.channel(1), "tx.select")
    return client


def fill_settings(node, rng, vhost):
    user, patterns = (
        f"user-{vhost}",
        {key: rng.choice(["", ".*", "^ü"]) for key in ("configure", "write", "read")},
    )
    put(node, f"/vhosts/{vhost}", **some(rng, {"description": "ü", "tags": "a,b", "tracing": True}))
    put(node, f"/users/{user}", password=str(rng.random()), tags=rng.choice(["", "monitoring,own"]))
    put(node, f"/permissions/{vhost}/{user}", **patterns)
    put(node, f"/topic-permissions/{vhost}/{user}", exchange="amq.topic", **patterns)
    put(node, f"/user-limits/{user}/max-channels", value=rng.randrange(3))
    put(node, f"/global-parameters/{vhost}", value=rng.choice([1.5, "text", {"a": [None]}]))
    for route, keys in ("policies", OPERATOR_KEYS | {"ha-mode": "all"}), ("operator-policies", OPERATOR_KEYS):
        for name in "ab":
            policy = {"pattern": rng.choice(["", "[0-3]"]), "priority": rng.randint(-1, 1)}
            policy["apply-to"] = rng.choice(["all", "queues", "classic_queues", "quorum_queues"])
            put(
                node,
                f"/{route}/{vhost}/{name}",
                definition=some(rng, keys) | {"max-length-bytes": 10**9},
                **policy,
            )
    uri = f"amqp:///{vhost}"
    put(
        node, f"/parameters/federation-upstream/{vhost}/up", value={"uri": uri, "max-hops": rng.randint(1, 3)}
    )
    put(node, f"/parameters/federation-upstream-set/{vhost}/set", value=[{"upstream": "up"}])
    shovel = {"src-uri": uri, "src-queue": "idle", "dest-uri": uri, "dest-exchange": "amq.direct"}
    put(node, f"/queues/{vhost}/idle", durable=True, arguments=some(rng, {"x-max-length": 5}))
    put(node, f"/parameters/shovel/{vhost}/move", value=shovel)


def fill_topology(node, rng, vhost):
    client, readable = connect(node, vhost), []
    for number in rng.sample(range(8), 8):
        kind = rng.choice([None, *ARGUMENTS]) if number else None
        arguments = some(rng, ARGUMENTS[kind]) | ({} if kind is None else {"x-queue-type": kind})
        flags = {} if kind in ("quorum", "stream") else some(rng, {"durable": False, "auto_delete": True})
        client.declare(1, f"q{number}", arguments=arguments, **{"durable": True} | flags)
        readable += [] if kind == "stream" else [f"q{number}"]
        if rng.random() < 0.15:
            put(node, f"/vhosts/{vhost}", default_queue_type=rng.choice(["classic", "quorum", "quorum"]))
    for kind in UNBOUND_EXCHANGES:
        flags = some(rng, {"durable": True, "internal": True, "auto_delete": True})
        client.call(1, "exchange.declare", exchange=kind, type=kind, **flags)
    for number, (kind, arguments) in enumerate(EXCHANGES):
        exchange = f"x{number}"
        client.call(1, "exchange.declare", exchange=exchange, type=kind, arguments=arguments)
        for _ in range(6):
            binding = {"queue": rng.choice(readable), "exchange": exchange, "routing_key": rng.choice("123")}
            binding["arguments"] = {"h": rng.choice(HEADERS)} if kind == "headers" else some(rng, {"n": 1})
            client.call(1, "queue.bind", **binding)
            if rng.random() < 0.2:
                client.call(1, "queue.unbind", **binding)
        client.call(1, "exchange.bind", source=exchange, destination="x-random", routing_key="1")
    put(node, f"/vhost-limits/{vhost}/max-queues", value=rng.choice([-1, 2, 100]))
    client.close()


def drain(client, queue):
    """With a delivery rate, `basic.get` can return nothing although messages are ready."""
    count = client.ready(1, queue)
    return [eventually(lambda: client.get(1, queue, True), "a message").body for _ in range(count)]


def state(node):
    """Describes the node without using its export."""
    seen = {path: sorted(node.http(f"/api/{path}", timeout_s=60), key=repr) for path in LISTS}
    for vhost in VHOSTS:
        client = connect(node, vhost)
        for number in range(len(EXCHANGES)):
            for key, header in enumerate(HEADERS):
                client.publish(1, f"x{number}", str(key), bytes([number, key]), headers={"h": header})
        client.call(1, "tx.commit")
        for name in ("idle", *(f"q{number}" for number in range(8))):
            queue = http(node, "GET", f"/queues/{vhost}/{name}")[1]
            arguments = queue["arguments"] | {"x-queue-type": queue["type"]}
            routed = [] if queue["type"] == "stream" else drain(client, name)
            seen[vhost, name] = ([queue.get(field) for field in QUEUE_FIELDS], arguments, routed)
        client.close()
    return seen


@pytest.mark.parametrize("seed", range(3))
def test_an_export_and_an_import_change_nothing(single, binary, tmp_path, seed):
    rng, source = random.Random(seed), single.nodes[0]
    for vhost in VHOSTS:
        fill_settings(source, rng, vhost)
        fill_topology(source, rng, vhost)
    put(source, "/global-parameters/default_deduplication_scope", value=rng.choice(["queue", "window"]))
    before, export = state(source), http(source, "GET", "/definitions")[1]
    with Cluster(binary, tmp_path / "copy", size=1) as copy:
        for node in (copy.nodes[0], source):
            assert http(node, "POST", "/definitions", export) == (204, None)
            assert state(node) == before


def test_a_classic_queue_stays_classic_on_a_node_with_another_default(single):
    node = single.nodes[0]
    put(node, "/vhosts/one")
    put(node, "/queues/one/jobs", durable=True)
    export = node.http("/api/definitions")
    assert http(node, "DELETE", "/vhosts/one")[0] == 204
    node.restart("--default-queue-type", "quorum")
    assert http(node, "POST", "/definitions", export)[0] == 204
    put(node, "/queues/one/new", durable=True)
    assert [node.http(f"/api/queues/one/{name}")["type"] for name in ("jobs", "new")] == ["classic", "quorum"]


def test_an_export_describes_its_origin(single):
    node = single.nodes[0]
    put(node, "/vhost-limits/%2F/max-queues", value=5)
    whole, one = node.http("/api/definitions"), node.http("/api/definitions/%2F")
    name = node.http("/api/cluster-name")["name"]
    assert (whole["rabbitmq_definition_format"], whole["original_cluster_name"]) == ("cluster", name)
    assert (one["rabbitmq_definition_format"], one["original_vhost_name"]) == ("single_virtual_host", "/")
    for vhost in (whole["vhosts"][0], one):
        assert (vhost["limits"], vhost["metadata"]["default_queue_type"]) == ({"max-queues": 5}, "classic")
