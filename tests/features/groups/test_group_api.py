"""The HTTP API for pausing, message groups, scheduled messages and message age."""

import base64
import time
import urllib.parse
import urllib.request
import uuid

import pytest
from kit import amqp
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

GROUPED = {"x-group-by": "header:tenant"}
DUE_MS = 4_102_444_800_000
NO_OVERRIDES = {"concurrency": None, "rate": None, "max_length": None}


class Queue:
    """A new queue, with an AMQP client, and HTTP requests that go to a node other than its leader."""

    def __init__(self, cluster, arguments, durable=True):
        self.cluster, self.name = cluster, f"q-{uuid.uuid4().hex[:10]}"
        self.path = f"/queues/%2F/{self.name}"
        status, _ = http(cluster.running()[0], "PUT", self.path, {"durable": durable, "arguments": arguments})
        assert status == 201
        self.connect()

    def connect(self):
        self.leader = self.cluster.leader_of(self.name)
        self.node = next(node for node in self.cluster.running() if node is not self.leader)
        self.client = amqp.Client(*self.node.address).login()
        self.client.confirm_channel(1)

    def request(self, method, suffix="", body=None, **options):
        return http(self.node, method, self.path + suffix, body, **options)

    def command(self, suffix, **body):
        assert self.request("PUT", suffix, body or None) == (204, None)

    def read(self, suffix="", **query):
        status, body = self.request("GET", f"{suffix}?{urllib.parse.urlencode(query)}")
        assert status == 200, body
        return body

    def groups(self, *fields, **query):
        return [tuple(group[field] for field in fields) for group in self.read("/groups", **query)["items"]]

    def publish(self, tenant=None, count=1, body=b"job", **headers):
        headers |= {} if tenant is None else {"tenant": tenant}
        self.client.publish_confirmed(1, "", self.name, *[body] * count, headers=headers)

    def get(self, no_ack=False):
        return self.client.get(1, self.name, no_ack=no_ack)

    def next_message(self, no_ack=False):
        return eventually(lambda: self.get(no_ack), "a message is delivered")


@pytest.fixture
def cluster(own_broker):
    return own_broker.cluster


@pytest.fixture
def declare(cluster):
    queues = []

    def make(arguments=GROUPED, durable=True):
        queues.append(Queue(cluster, arguments, durable))
        return queues[-1]

    yield make
    for queue in queues:
        queue.client.abort()
        queue.request("DELETE")


def now_ms():
    return int(time.time() * 1000)


def encode(key):
    return base64.b64encode(key).decode()


def metrics(node, path):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}{path}", timeout=30) as response:
        lines = response.read().decode().splitlines()
    return {line.rsplit(" ", 1)[0]: float(line.rsplit(" ", 1)[1]) for line in lines if line[0] != "#"}


@pytest.mark.parametrize(
    ("arguments", "durable"), [({}, True), ({}, False), ({"x-queue-type": "quorum"}, True), (GROUPED, True)]
)
def test_a_paused_queue_accepts_messages_and_delivers_none(declare, arguments, durable):
    queue = declare(arguments, durable)
    for _ in range(2):
        queue.command("/pause")
    queue.publish()
    described = queue.read()
    assert (described["state"], described["messages_ready"]) == ("paused", 1)
    assert ("group_by" in described, "groups" in described) == (arguments == GROUPED,) * 2
    found = http(queue.node, "GET", "/warren/queues?only=paused")[1]["items"]
    assert [(item["name"], item["paused"]) for item in found] == [(queue.name, True)]
    assert queue.get() is None
    queue.client.consume(1, queue.name)
    assert queue.read()["messages_ready"] == 1
    for _ in range(2):
        queue.command("/resume")
    assert queue.client.deliveries(1)[0].body == b"job"
    assert queue.read()["state"] == "running"


def test_groups_are_listed_sorted_and_filtered(declare):
    queue = declare(GROUPED | {"x-group-concurrency": 2, "x-group-max-length": 50})
    empty = {"group_by": "header:tenant", "total": 0, "matching": 0, "messages_ungrouped": 0, "items": []}
    assert queue.read("/groups") == empty
    queue.publish("busy")
    queue.next_message()
    before = now_ms()
    for tenant, count in [("old", 1), ("big", 3), (None, 2)]:
        queue.publish(tenant, count)
    queue.command("/groups/pause", key="old")

    assert queue.groups("key", "messages_ready") == [("big", 3), ("", 2), ("old", 1), ("busy", 0)]
    assert queue.groups("key", sort="age") == [("old",), ("big",), ("",), ("busy",)]
    assert queue.groups("key", "messages_unacknowledged", sort="unacked", count=1) == [("busy", 1)]
    assert queue.groups("key", "state", state="paused") == [("old", "paused")]
    assert queue.groups("key", key="") == [("",)]
    assert queue.groups("key", key="missing") == []
    assert queue.groups("oldest_message_age_ms", key="busy") == [(None,)]
    page = queue.read("/groups", prefix="b", count=1)
    assert (page["total"], page["matching"]) == (4, 2)
    (big,) = page["items"]
    assert 0 <= big.pop("oldest_message_age_ms") <= now_ms() - before + 1
    assert big == {
        "key": "big",
        "key_base64": "Ymln",
        "state": "running",
        "messages_ready": 3,
        "messages_unacknowledged": 0,
        "messages_delayed": 0,
        "concurrency": 2,
        "rate": None,
        "max_length": 50,
        "overrides": NO_OVERRIDES,
    }
    described = queue.read()
    assert [described[key] for key in ("group_by", "groups", "messages_ungrouped")] == ["header:tenant", 4, 0]


@pytest.mark.parametrize(
    "key", [b"", b"a/b?c=d&e#f", b"..", b" +%2F ", "grün 🐇".encode(), b"\xfb\xff\x00\n", b"k" * 255]
)
def test_any_key_names_exactly_its_group(declare, key):
    queue = declare()
    queue.command("/groups/pause", key_base64=encode(key))
    queue.publish(key, 2)
    queue.publish("other", body=b"other")
    assert queue.next_message(no_ack=True).body == b"other"
    assert queue.get() is None
    text = key.decode(errors="replace")
    expected = [(text, encode(key), "paused", 2)]
    fields = ("key", "key_base64", "state", "messages_ready")
    assert queue.groups(*fields, key_base64=encode(key)) == expected
    assert queue.groups(*fields, key=text) == (expected if text.encode() == key else [])
    queue.command("/groups/resume", key=text, key_base64=encode(key))
    assert queue.next_message().body == b"job"
    assert queue.request("POST", "/groups/purge", {"key_base64": encode(key)}) == (200, {"purged": 1})


def test_a_long_key_is_named_by_its_shortened_form(declare):
    queue = declare()
    queue.publish("k" * 300 + "a", 2)
    queue.publish("k" * 300 + "b")
    ((shortened,), _) = queue.groups("key_base64")
    assert queue.request("POST", "/groups/purge", {"key_base64": shortened}) == (200, {"purged": 2})
    assert queue.groups("messages_ready") == [(1,)]


def test_purging_a_large_group_leaves_the_others(declare):
    queue = declare()
    for _ in range(12):
        queue.publish("flood", 1000)
        queue.publish("small", body=b"small")
    assert queue.request("POST", "/groups/purge", {"key": "flood"}) == (200, {"purged": 12_000})
    assert queue.request("POST", "/groups/purge", {"key": "flood"}) == (200, {"purged": 0})
    assert queue.groups("key", "messages_ready") == [("small", 12)]
    assert queue.next_message().body == b"small"


def test_overrides_replace_each_other_and_take_effect(declare):
    queue = declare()
    queue.command("/groups/limits", key="a", concurrency=0, rate=0.5, max_length=7)
    overrides = {"concurrency": 0, "rate": 0.5, "max_length": 7}
    assert queue.groups("concurrency", "rate", "max_length", "overrides") == [(0, 0.5, 7, overrides)]
    queue.command("/groups/limits", key="a", concurrency=2, rate=None)
    assert queue.groups("rate", "overrides") == [(None, NO_OVERRIDES | {"concurrency": 2})]
    queue.publish("a", 3)
    queue.next_message()
    queue.next_message()
    assert queue.get() is None
    queue.command("/groups/limits", key="a")
    assert queue.groups("concurrency", "overrides") == [(1, NO_OVERRIDES)]


@pytest.mark.parametrize(
    ("arguments", "durable"),
    [({}, False), (GROUPED | {"x-message-keys": True}, True), ({"x-queue-type": "stream"}, True)],
)
def test_scheduled_messages_are_listed_deleted_and_delivered(declare, arguments, durable):
    queue = declare(arguments, durable)
    assert queue.read("/scheduled") == {"messages": [], "next": None, "searched": 0}
    queue.publish(body=b"now")
    due = {f"m{index}": at for index, at in enumerate([now_ms() + 3_600_000, DUE_MS, DUE_MS + 1])}
    for key, at in due.items():
        queue.publish(
            body=key.encode(), **{"x-opt-delivery-time": amqp.Typed(b"l", at), "x-message-key": key}
        )
    listed, start = {}, 0
    while start is not None:
        page = queue.read("/scheduled", count=1, **{"from": start})
        listed |= {message["payload"]: message for message in page["messages"]}
        start = page["next"]
    assert {key: (m["state"], m["due_at"], m["message_key"]) for key, m in listed.items()} == {
        key: ("delayed", at, key) for key, at in due.items()
    }

    deleted, delivered = (f"/scheduled/{listed[key]['position']}" for key in ("m0", "m1"))
    assert queue.request("DELETE", deleted) == (204, None)
    assert queue.request("POST", f"{delivered}/deliver") == (204, None)
    for suffix in (deleted, delivered, "/scheduled/1", f"/scheduled/{2**64 - 1}", "/scheduled/x"):
        assert queue.request("DELETE", suffix)[0] == 404, suffix
        assert queue.request("POST", f"{suffix}/deliver")[0] == 404, suffix
    assert [message["payload"] for message in queue.read("/scheduled")["messages"]] == ["m2"]
    queue.client.call(1, "basic.qos", prefetch_count=10)
    offset = {"x-stream-offset": "first"} if "x-queue-type" in arguments else {}
    queue.client.consume(1, queue.name, arguments=offset)
    assert [delivery.body for delivery in queue.client.deliveries(2)] == [b"now", b"m1"]


def test_a_retry_shows_its_due_time_and_can_be_delivered_early(declare):
    queue = declare(GROUPED | {"x-delayed-retry-type": "all", "x-delayed-retry-min": 3_600_000})
    queue.publish("a")
    before = now_ms()
    queue.client.send(1, "basic.reject", delivery_tag=queue.next_message().delivery_tag, requeue=True)
    eventually(lambda: queue.groups("messages_delayed") == [(1,)], "the message waits for its retry")
    (message,) = http(queue.node, "GET", f"/warren{queue.path}/messages")[1]["messages"]
    assert before <= message["due_at"] - 3_600_000 <= now_ms()
    assert queue.request("POST", f"/scheduled/{message['position']}/deliver") == (204, None)
    assert queue.next_message().redelivered


@pytest.mark.parametrize(
    ("arguments", "durable"),
    [
        ({}, True),
        ({}, False),
        ({"x-max-priority": 5}, True),
        (GROUPED, True),
        ({"x-queue-type": "stream"}, True),
    ],
)
def test_the_age_is_that_of_the_oldest_ready_message(declare, arguments, durable):
    queue = declare(arguments, durable)
    assert queue.read()["oldest_message_age_ms"] is None

    def publish(tenant):
        before = now_ms()
        queue.publish(tenant)
        return before, now_ms()

    def assert_arrived_between(earliest, latest):
        before = now_ms()
        listed = next(item for item in queue.node.http("/api/queues") if item["name"] == queue.name)
        for age in (listed["oldest_message_age_ms"], queue.read()["oldest_message_age_ms"]):
            assert before - latest - 1 <= age <= now_ms() - earliest + 1

    first = publish("a")
    time.sleep(0.3)
    second = publish("b")
    assert_arrived_between(*first)
    if "x-queue-type" in arguments:
        return
    held = queue.next_message()
    assert_arrived_between(*second)
    queue.next_message()
    assert queue.read()["oldest_message_age_ms"] is None
    queue.client.send(1, "basic.reject", delivery_tag=held.delivery_tag, requeue=True)
    eventually(lambda: queue.read()["messages_ready"] == 1, "the message is requeued")
    assert_arrived_between(*first)


def test_queues_are_sorted_by_age(declare):
    young, empty, old = declare({}), declare({}), declare({})
    old.publish()
    time.sleep(0.3)
    young.publish()
    names = [old.name, young.name, empty.name]
    for path in ("/queues", "/warren/queues"):
        query = "page=1&page_size=500&sort=oldest_message_age_ms&sort_reverse=true"
        items = http(old.node, "GET", f"{path}?{query}")[1]["items"]
        assert [item["name"] for item in items if item["name"] in names] == names, path


def test_the_leader_exports_age_pause_groups_and_wait_times(declare):
    queue = declare()
    before = metrics(queue.leader, "/metrics")
    for tenant in "abc":
        queue.publish(tenant)
    time.sleep(0.1)
    queue.next_message()
    queue.command("/pause")
    labels = f'{{vhost="/",queue="{queue.name}"}}'
    for path, prefix in [("per-object", "warren"), ("detailed?family=queue_metrics", "warren_detailed")]:
        page = metrics(queue.leader, f"/metrics/{path}")
        assert (page[f"{prefix}_queue_paused{labels}"], page[f"{prefix}_queue_groups{labels}"]) == (1, 3)
        assert page[f"{prefix}_queue_oldest_message_age_seconds{labels}"] >= 0.09
    queue.request("DELETE")

    def increase(series):
        name = f"warren_queue_wait_seconds_{series}"
        return metrics(queue.leader, "/metrics")[name] - before[name]

    eventually(lambda: increase("count") == 1, "the delivery is counted, although its queue is gone")
    assert increase("sum") >= 0.09
    assert increase('bucket{le="0.025"}') == 0


@pytest.mark.parametrize(
    ("arguments", "durable"), [({}, True), ({}, False), ({"x-queue-type": "quorum"}, True), (GROUPED, True)]
)
def test_a_queue_reports_the_waits_of_its_first_deliveries(declare, arguments, durable):
    queue, unused = declare(arguments, durable), declare(arguments, durable)
    started = now_ms()
    queue.publish("a")
    time.sleep(0.1)
    assert "delivery_wait" not in queue.read()
    first = queue.next_message()
    longest = now_ms() - started + 1
    queue.client.send(1, "basic.reject", delivery_tag=first.delivery_tag, requeue=True)
    assert queue.next_message().redelivered
    wait = queue.read()["delivery_wait"]
    ms = wait["max_ms"]
    assert 90 <= ms <= longest
    assert wait == {"deliveries": 1, "p50_ms": ms, "p90_ms": ms, "p95_ms": ms, "p99_ms": ms, "max_ms": ms}
    listed = {one["name"]: one.get("delivery_wait") for one in queue.node.http("/api/queues")}
    assert (listed[queue.name], listed[unused.name]) == (wait, None)

    labels = f'vhost="/",queue="{queue.name}"'
    for path, prefix in [("per-object", "warren"), ("detailed?family=queue_metrics", "warren_detailed")]:
        page, name = metrics(queue.leader, f"/metrics/{path}"), f"{prefix}_queue_delivery_wait_seconds"
        for quantile in "0.5", "0.9", "0.95", "0.99", "1":
            assert page[f'{name}{{{labels},quantile="{quantile}"}}'] == ms / 1000
        assert (page[f"{name}_count{{{labels}}}"], page[f"{name}_sum{{{labels}}}"]) == (1, ms / 1000)
    assert not [
        one for one in metrics(unused.leader, "/metrics/per-object") if "wait" in one and unused.name in one
    ]
    assert not [one for one in metrics(queue.leader, "/metrics") if "delivery_wait" in one]


def test_a_conflicting_policy_is_reported(declare):
    queue = declare({"x-max-priority": 5})
    assert "policy_conflict" not in queue.read()
    path = f"/policies/%2F/{queue.name}"
    policy = {"pattern": f"^{queue.name}$", "definition": {"group-by": "routing-key"}}
    assert http(queue.node, "PUT", path, policy)[0] == 201
    described, (status, error) = queue.read(), queue.request("GET", "/groups")
    http(queue.node, "DELETE", path)
    assert "x-max-priority" in described["policy_conflict"]
    assert "group_by" not in described
    assert (status, described["policy_conflict"] in error["reason"]) == (400, True)


def test_bad_input_is_refused_with_its_cause(declare):
    queue = declare()
    limits = [
        ("concurrency", [-1, 1.5, 2**32, "many", True]),
        ("rate", [0, -1, 1e-7, 1e10, "NaN", []]),
        ("max_length", [-1, 0.5, 2**53, 2**64]),
    ]
    for request, body, cause in [
        ("PUT /pause", {"key": "a"}, "unknown field 'key'"),
        ("PUT /groups/pause", None, "key or key_base64 is required"),
        ("PUT /groups/pause", {"key": None}, "key or key_base64 is required"),
        ("PUT /groups/pause", {"key": 7}, "key must be a string"),
        ("PUT /groups/pause", {"key": "ü" * 128}, "256 bytes long; the maximum is 255"),
        ("PUT /groups/pause", {"key_base64": "?"}, "not valid base64"),
        ("PUT /groups/pause", {"key": "a", "key_base64": "Yg=="}, "different groups"),
        ("PUT /groups/resume", b"[", "not_json"),
        ("POST /groups/purge", {"key": "a", "count": 1}, "unknown field 'count'"),
        ("PUT /groups/limits", {"key": "a", "max-length": 1}, "unknown field 'max-length'"),
        *[("PUT /groups/limits", {"key": "a", name: v}, f"{name} must") for name, bad in limits for v in bad],
        ("GET /groups?sort=name", None, "sort must"),
        ("GET /groups?state=idle", None, "state must"),
        ("GET /groups?count=1001", None, "count must"),
        ("GET /groups?count=-1", None, "count must"),
        ("GET /groups?prefix=" + "k" * 256, None, "the maximum is 255"),
        ("GET /scheduled?from=-1", None, "not_integer"),
    ]:
        status, error = queue.request(*request.split(), body)
        assert (status, cause in error["reason"]) == (400, True), (request, body, error)
    assert (queue.read()["state"], queue.groups("key")) == ("running", [])


# Each route, with the permission that it requires and its status on an empty grouped queue.
ROUTES = [
    ("PUT", "/pause", None, "configure", 204),
    ("PUT", "/resume", None, "configure", 204),
    ("GET", "/groups", None, "read", 200),
    ("PUT", "/groups/pause", {"key": "a"}, "configure", 204),
    ("PUT", "/groups/resume", {"key": "a"}, "configure", 204),
    ("POST", "/groups/purge", {"key": "a"}, "read", 200),
    ("PUT", "/groups/limits", {"key": "a"}, "configure", 204),
    ("GET", "/scheduled", None, "read", 200),
    ("DELETE", "/scheduled/1", None, "read", 404),
    ("POST", "/scheduled/1/deliver", None, "read", 404),
]


def test_queues_that_cannot_take_a_command_refuse_it(declare):
    plain, stream = declare({}), declare({"x-queue-type": "stream"})
    exclusive = f"{plain.name}-exclusive"
    plain.client.declare(1, exclusive, exclusive=True, arguments=GROUPED)
    for method, suffix, body, _, _ in ROUTES:
        assert http(plain.node, method, f"/queues/%2F/missing{suffix}", body)[0] == 404, suffix
        assert http(plain.node, method, f"/queues/missing/{plain.name}{suffix}", body)[0] == 404, suffix
        refusals = [(http(plain.node, method, f"/queues/%2F/{exclusive}{suffix}", body), "exclusive")]
        if "/scheduled" not in suffix:
            refusals.append((stream.request(method, suffix, body), "is a stream"))
        if "/groups" in suffix:
            refusals.append((plain.request(method, suffix, body), "has no message groups"))
        for (status, error), cause in refusals:
            assert (status, cause in error["reason"]) == (400, True), (suffix, error)


def test_each_route_requires_its_permission_and_commands_are_audited(declare):
    queue = declare()
    user = f"{queue.name}-user"
    assert http(queue.node, "PUT", f"/users/{user}", {"password": "secret", "tags": "management"})[0] == 201
    for granted in ("write", "read", "configure"):
        patterns = {"configure": "^$", "write": "^$", "read": "^$", granted: f"^{queue.name}$"}
        assert http(queue.node, "PUT", f"/permissions/%2F/{user}", patterns)[0] in (201, 204)
        for method, suffix, body, needed, allowed in ROUTES:
            status, _ = queue.request(method, suffix, body, user=f"{user}:secret")
            assert status == (allowed if needed == granted else 401), (granted, suffix)
            if granted != "configure":
                assert (queue.read()["state"], queue.groups("key")) == ("running", [])
    queue.command("/groups/pause", key="a\nb")
    http(queue.node, "DELETE", f"/users/{user}")

    def changes():
        lines = queue.node.log_path.read_text().splitlines()
        return [line for line in lines if "changed" in line and f"/api{queue.path}/" in line]

    eventually(lambda: len(changes()) == 7, "the six commands of the user and the last pause are logged")
    assert sum(user in line for line in changes()) == 6
    assert "group 'a': 0 messages purged" in changes()[0]
    assert changes()[-1].replace("\\", "").count("group 'anb'") == 1


def test_pauses_holds_and_overrides_survive_a_failover_and_a_restart(binary, tmp_path):
    with Cluster(binary, tmp_path) as cluster:
        queue = Queue(cluster, GROUPED | {"x-group-on-failure": "hold"})
        queue.publish("held", 2, b"held")
        queue.client.send(1, "basic.reject", delivery_tag=queue.next_message().delivery_tag, requeue=False)
        eventually(lambda: queue.groups("state") == [("held",)], "the group is held")
        published = now_ms()
        queue.publish("paused", 3, b"paused")
        queue.publish("limited", 2, b"limited")
        queue.publish(**{"x-opt-delivery-time": amqp.Typed(b"l", DUE_MS)})
        queue.command("/groups/pause", key="paused")
        queue.command("/groups/limits", key="limited", concurrency=2, max_length=9)
        queue.command("/groups/pause", key="empty")
        queue.command("/pause")
        expected = [
            ("paused", "paused", 3, NO_OVERRIDES),
            ("limited", "running", 2, {"concurrency": 2, "rate": None, "max_length": 9}),
            ("held", "held", 1, NO_OVERRIDES),
            ("empty", "paused", 0, NO_OVERRIDES),
        ]

        def assert_state_is_kept():
            queue.client.abort()
            queue.connect()
            fields = ("key", "state", "messages_ready", "overrides")
            eventually(lambda: queue.groups(*fields) == expected, "the groups are restored")
            elapsed, described = now_ms() - published, queue.read()
            assert (described["state"], described["oldest_message_age_ms"] >= elapsed - 1) == ("paused", True)
            assert [message["due_at"] for message in queue.read("/scheduled")["messages"]] == [DUE_MS]
            assert queue.get() is None

        killed = queue.leader
        killed.kill()
        assert_state_is_kept()
        assert queue.leader is not killed
        for node in cluster.running():
            node.kill()
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        assert_state_is_kept()

        queue.command("/resume")
        assert [queue.next_message().body for _ in range(2)] == [b"limited"] * 2
        assert queue.get() is None
        for key in ("held", "paused"):
            queue.command("/groups/resume", key=key)
            assert queue.next_message().body == key.encode()
        queue.client.abort()
