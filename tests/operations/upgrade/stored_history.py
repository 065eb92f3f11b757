"""Queue histories and deleted queues: stored in a node, and checked by a later build."""

from collections.abc import Iterator
from typing import Any

from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from .stored import HOUR_MS, Finding, body, connect, durable, numbers, take

ARGUMENTS = {"x-queue-type": "quorum", "x-history-ttl": 10 * 365 * 24 * HOUR_MS}
REASONS = ["acked", "rejected", "purged", "purged"]
# A restart comes between the two halves, so one is in a checkpoint, and the other only in the log.
HALVES = ("checkpoint", "log")


def fill(node: Node) -> None:
    fill_half(node, "checkpoint")


def fill_log(node: Node) -> None:
    fill_half(node, "log")


def fill_half(node: Node, half: str) -> None:
    kept, deleted = f"history-{half}", f"deleted-{half}"
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in kept, deleted:
            channel.queue_declare(queue, durable=True, arguments=ARGUMENTS)
            for number in range(len(REASONS)):
                channel.basic_publish("", queue, body(queue, number), durable(number))
        channel.queue_bind(deleted, "amq.direct", deleted)
        channel.queue_delete(deleted)
        channel.basic_ack(channel.basic_get(kept)[0].delivery_tag)
        channel.basic_reject(channel.basic_get(kept)[0].delivery_tag, requeue=False)
        eventually(lambda: len(entries(node, kept)) == 2, "the history has both settled messages")
        channel.queue_purge(kept)
    # A later replay must remember this one.
    assert replay(node, kept, reason="acked") == (1, 0)


def entries(node: Node, queue: str) -> list[dict[str, Any]]:
    return http(node, "GET", f"/warren/queues/%2F/{queue}/history")[1].get("messages", [])


def replay(node: Node, queue: str, **filters: str) -> tuple[int, int]:
    """Returns the numbers of replayed and skipped entries."""
    return repeat(node, f"/warren/queues/%2F/{queue}/history/replay", filters, "until")


def repeat(node: Node, path: str, request: dict[str, Any], cursor: str) -> tuple[int, int]:
    """Repeats a replay or an undelete until it ends, because one request runs for only a second."""
    replayed = skipped = 0
    while True:
        status, step = http(node, "POST", path, request)
        assert status == 200, (path, step)
        replayed, skipped = replayed + step["replayed"], skipped + step["skipped"]
        if step["next"] is None:
            return replayed, skipped
        request = request | {"from": step["next"], cursor: step[cursor]}


def inspect(node: Node) -> Iterator[Finding]:
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for half in HALVES:
            yield from inspect_history(node, channel, f"history-{half}")
            yield from inspect_deleted(node, channel, f"deleted-{half}")


def inspect_history(node: Node, channel: Any, queue: str) -> Iterator[Finding]:
    seen = sorted((one["payload"].encode(), one["reason"], one["user"]) for one in entries(node, queue))
    expected = sorted((body(queue, number), reason, "guest") for number, reason in enumerate(REASONS))
    yield f"{queue}: entries", seen == expected, seen
    counts = replay(node, queue)
    yield f"{queue}: a replay skips the replayed entry", counts == (3, 1), counts
    yield inspect_messages(channel, queue)


def inspect_deleted(node: Node, channel: Any, queue: str) -> Iterator[Finding]:
    listed = http(node, "GET", "/warren/deleted-queues")[1]
    seen = [(one["arguments"], one["deleted_by"]) for one in listed if one["name"] == queue]
    yield f"{queue}: is listed", seen == [(ARGUMENTS, "guest")], listed
    repeat(node, f"/warren/queues/%2F/{queue}/undelete", {}, "queue_id")
    yield inspect_messages(channel, queue)
    channel.basic_publish("amq.direct", queue, b"routed")
    routed = [content for _, content in take(channel, queue)]
    yield f"{queue}: its binding returns", routed == [b"routed"], routed


def inspect_messages(channel: Any, queue: str) -> Finding:
    messages = take(channel, queue)
    seen = [(number, content) for number, (_, content) in zip(numbers(messages), messages, strict=True)]
    expected = [(number, body(queue, number)) for number in range(len(REASONS))]
    return f"{queue}: messages and their order", seen == expected, seen
