"""Message groups, pauses, scheduled messages and retry delays: stored in a node, and checked by a later
build."""

from collections.abc import Iterator
from typing import Any

from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from . import stored
from .stored import HOUR_MS, Finding, connect, durable, numbers, take

GROUPED = {"x-group-by": "header:tenant"}
CENTURY_MS = 100 * 365 * 24 * HOUR_MS
DUE_AT = 4_102_444_800_000  # the start of the year 2100
QUEUES: dict[str, dict[str, Any]] = {
    "groups-backlog": GROUPED | {"x-queue-type": "quorum"},
    "groups-sequence": {},
    "groups-controls": {},
    "groups-paused": {},
    "groups-scheduled": {"x-message-keys": True},
    "groups-retry": GROUPED | {"x-delayed-retry-min": CENTURY_MS, "x-delayed-retry-multiplier": "1.5"},
}
POLICY = {"group-by": "header:tenant", "group-on-failure": "hold", "group-rate": 1000.5}
OVERRIDES = {"concurrency": 3, "rate": 500.25, "max_length": 9}
# The backlog's last messages are only in the log. The first one has been consumed.
TENANTS, CHECKPOINTED, BACKLOG = 50, 3200, 3300
SCHEDULED_KEYS = ["kept", "cancelled", "replaced"]


def publish(channel: Any, queue: str, number: int, **headers: Any) -> None:
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    channel.basic_publish("", queue, stored.body(queue, number), durable(number, headers=headers))


def put(node: Node, path: str, content: Any = None) -> None:
    status, response = http(node, "PUT", path, content)
    assert status in (201, 204), (path, status, response)


def get(node: Node, path: str) -> Any:
    return http(node, "GET", f"/queues/%2F/{path}")[1]


def groups(node: Node, queue: str) -> dict[str, Any]:
    """Returns the groups by key, once the leader has assigned every message to one."""

    def probe() -> Any:
        found = get(node, f"{queue}/groups")
        return found.get("messages_ungrouped") == 0 and found

    return {group["key"]: group for group in eventually(probe, f"{queue} has found its groups")["items"]}


def publish_backlog(node: Node, message_numbers: range) -> None:
    with connect(node) as connection:
        channel = connection.channel()
        channel.tx_select()
        for number in message_numbers:
            publish(channel, "groups-backlog", number, tenant=f"tenant-{number % TENANTS}")
        channel.tx_commit()


def fill(node: Node) -> None:
    put(node, "/policies/%2F/groups", {"pattern": "^groups-controls$", "definition": POLICY})
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue, arguments in QUEUES.items():
            channel.queue_declare(queue, durable=True, arguments=arguments)

        publish_backlog(node, range(1))
        _, properties, _ = channel.basic_get("groups-backlog", auto_ack=True)
        publish(channel, "groups-sequence", properties.headers["x-group-sequence"])
        publish_backlog(node, range(1, CHECKPOINTED))

        publish(channel, "groups-controls", 0, tenant="held")
        channel.basic_reject(channel.basic_get("groups-controls")[0].delivery_tag, requeue=False)
        for number, tenant in enumerate(["held", "paused", "paused-in-log", "limited"], start=1):
            publish(channel, "groups-controls", number, tenant=tenant)
        put(node, "/queues/%2F/groups-controls/groups/pause", {"key": "paused"})
        put(node, "/queues/%2F/groups-controls/groups/limits", {"key": "limited"} | OVERRIDES)

        publish(channel, "groups-paused", 0)
        put(node, "/queues/%2F/groups-paused/pause")

        for number, key in enumerate(SCHEDULED_KEYS):
            publish(
                channel, "groups-scheduled", number, x_message_key=key, x_opt_delivery_time=DUE_AT + number
            )
        publish(channel, "groups-scheduled", 3, x_message_key="ready")

        publish(channel, "groups-retry", 0, tenant="a")
        channel.basic_reject(channel.basic_get("groups-retry")[0].delivery_tag, requeue=True)
        publish(channel, "groups-retry", 1, tenant="a")
        eventually(lambda: get(node, "groups-retry").get("messages_delayed") == 1, "the retry is pending")


def fill_log(node: Node) -> None:
    """Stores what no checkpoint will contain."""
    publish_backlog(node, range(CHECKPOINTED, BACKLOG))
    put(node, "/queues/%2F/groups-controls/groups/pause", {"key": "paused-in-log"})


def inspect(node: Node) -> Iterator[Finding]:
    """Checks everything that `fill` and `fill_log` stored."""
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue, arguments in QUEUES.items():
            channel.queue_declare(queue, durable=True, arguments=arguments)
        yield from inspect_backlog(node, connection.channel())
        yield from inspect_controls(node, channel)
        yield from inspect_scheduled(node, channel)
        yield from inspect_retry(node, channel)


def inspect_backlog(node: Node, channel: Any) -> Iterator[Finding]:
    expected = {f"tenant-{n}": list(range(n or TENANTS, BACKLOG, TENANTS)) for n in range(TENANTS)}
    depths = {key: group["messages_ready"] for key, group in groups(node, "groups-backlog").items()}
    yield "groups: depths", depths == {key: len(ids) for key, ids in expected.items()}, depths

    seen: dict[str, list[int]] = {}
    sequences = numbers(take(channel, "groups-sequence"))
    deliveries = channel.consume("groups-backlog", inactivity_timeout=stored.PATIENCE_S)
    for _, (method, properties, _) in zip(range(1, BACKLOG), deliveries, strict=False):
        if method is None:
            break
        seen.setdefault(properties.headers["tenant"], []).append(int(properties.message_id))
        if properties.headers["tenant"] == "tenant-0":
            sequences.append(properties.headers["x-group-sequence"])
        channel.basic_ack(method.delivery_tag)
    yield "groups: messages and their order", seen == expected, seen
    rises = len(sequences) == BACKLOG // TENANTS and sequences == sorted(set(sequences))
    yield "groups: the sequence keeps rising", rises, sequences


def inspect_controls(node: Node, channel: Any) -> Iterator[Finding]:
    found = groups(node, "groups-controls")
    seen: Any = {key: group["state"] for key, group in found.items()}
    expected = {"held": "held", "paused": "paused", "paused-in-log": "paused", "limited": "running"}
    yield "groups: pauses and holds", seen == expected, seen
    yield "groups: overrides", found["limited"]["overrides"] == OVERRIDES, found["limited"]
    yield "groups: the policy's rate", found["held"]["rate"] == POLICY["group-rate"], found["held"]
    seen = numbers(stored.take_soon(channel, "groups-controls", 1))
    yield "groups: only the running group is delivered", seen == [4], seen

    seen = get(node, "groups-paused")["state"], numbers(take(channel, "groups-paused"))
    yield "a paused queue", seen == ("paused", []), seen
    put(node, "/queues/%2F/groups-paused/resume")
    seen = numbers(take(channel, "groups-paused"))
    yield "a resumed queue", seen == [0], seen


def inspect_scheduled(node: Node, channel: Any) -> Iterator[Finding]:
    def scheduled() -> list[tuple[str, int]]:
        return [
            (one["message_key"], one["due_at"]) for one in get(node, "groups-scheduled/scheduled")["messages"]
        ]

    seen: Any = scheduled()
    yield "scheduled messages", seen == [(key, DUE_AT + n) for n, key in enumerate(SCHEDULED_KEYS)], seen
    for number, (key, action) in enumerate(
        [("cancelled", "cancel"), ("replaced", "replace"), ("ready", "drop")], 4
    ):
        publish(channel, "groups-scheduled", number, x_message_key=key, x_on_duplicate=action)
    seen = scheduled(), numbers(take(channel, "groups-scheduled"))
    yield "message keys", seen == ([("kept", DUE_AT)], [3, 5]), seen


def inspect_retry(node: Node, channel: Any) -> Iterator[Finding]:
    group = groups(node, "groups-retry")["a"]
    seen = group["messages_delayed"], group["messages_ready"], numbers(take(channel, "groups-retry"))
    yield "a pending retry holds back its group", seen == (1, 1, []), seen
