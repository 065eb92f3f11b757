"""Altered queues, and a history without its policy: stored in a node, and checked by a later build."""

import json
from collections.abc import Iterator

from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from .stored import HOUR_MS, Finding, connect, durable, numbers, take

IN_CHECKPOINT, IN_LOG = "altered", "altered-in-log"
OLD_ARGUMENTS = {"x-max-length": 50}
MESSAGES = 10
ORPHANED = "orphaned-history"
# The longest TTL, so that the entries outlive the fixture.
HISTORY = {"pattern": f"^{ORPHANED}$", "definition": {"history-ttl": 87_600 * HOUR_MS}, "apply-to": "queues"}


def fill(node: Node) -> None:
    alter(node, IN_CHECKPOINT)
    assert http(node, "PUT", f"/policies/%2F/{ORPHANED}", HISTORY)[0] == 201
    publish(node, ORPHANED, {})
    with connect(node) as connection:
        take(connection.channel(), ORPHANED)
    eventually(lambda: len(entries(node)) == MESSAGES, "the history has the messages")
    assert http(node, "DELETE", f"/policies/%2F/{ORPHANED}")[0] == 204


def fill_log(node: Node) -> None:
    alter(node, IN_LOG)


def publish(node: Node, queue: str, arguments: dict[str, int]) -> None:
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(queue, durable=True, arguments=arguments)
        for number in range(MESSAGES):
            channel.basic_publish("", queue, b"", durable(number))


def alter(node: Node, queue: str) -> None:
    publish(node, queue, OLD_ARGUMENTS)
    status, said = node.ask("queues", "alter", queue, "--type", "quorum", "--set", "x-max-length=70")
    assert status == 0, said


def entries(node: Node) -> list[dict[str, str]]:
    status, said = node.ask("history", "list", ORPHANED, "--host", "127.0.0.1", "--output", "json")
    assert status == 0, said
    found: list[dict[str, str]] = json.loads(said)["messages"]
    return found


def inspect(node: Node) -> Iterator[Finding]:
    for queue in (IN_CHECKPOINT, IN_LOG):
        found = http(node, "GET", f"/queues/%2F/{queue}")[1]
        settings = (found["type"], found["arguments"]["x-max-length"])
        yield f"{queue}: its new type and argument", settings == ("quorum", 70), settings
        with connect(node) as connection:
            channel = connection.channel()
            count = channel.queue_declare(queue, durable=True, arguments=OLD_ARGUMENTS).method.message_count
            yield f"{queue}: the old declaration", count == MESSAGES, count
            seen = numbers(take(channel, queue))
        yield f"{queue}: messages and their order", seen == list(range(MESSAGES)), seen
    count = len(entries(node))
    yield "a history without its policy, selected by host", count == MESSAGES, count
