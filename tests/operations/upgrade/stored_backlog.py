"""A backlog in body files. It has its own archive, because it is too large to unpack for every test."""

from collections.abc import Iterator
from pathlib import Path

from kit.cluster import Node
from kit.wait import eventually

from .stored import Finding, body, connect, durable, numbers, take

COUNT = 400
SETTLED = 10
LOG_MIB = 1280


def large_body(number: int) -> bytes:
    """Returns 64 KiB that compress well."""
    return body("backlog", number)[:64] * 1024


def body_files(node: Node) -> list[Path]:
    return list(node.data_path.rglob("*.bodies"))


def fill(node: Node) -> None:
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in "backlog", "filler":
            channel.queue_declare(queue, durable=True)
        for number in range(COUNT):
            channel.basic_publish("", "backlog", large_body(number), durable(number))
        # Bodies leave the log only when it is full.
        for number in range(LOG_MIB + 128):
            channel.basic_publish("", "filler", bytes(1 << 20), durable(number))
        eventually(lambda: body_files(node), "the backlog is in body files")
        channel.queue_delete("filler")
        for _ in range(SETTLED):
            channel.basic_ack(channel.basic_get("backlog")[0].delivery_tag)


def wait_until_small(node: Node) -> None:
    def size() -> int:
        return sum(path.stat().st_size for path in node.data_path.rglob("*"))

    eventually(lambda: size() < 128 << 20, "the filler has left the disk")


def inspect(node: Node) -> Iterator[Finding]:
    yield "backlog: has body files", bool(body_files(node)), None
    with connect(node) as connection:
        messages = take(connection.channel(), "backlog")
    seen = numbers(messages)
    yield "backlog: messages and their order", seen == list(range(SETTLED, COUNT)), seen
    wrong = [
        number for number, (_, content) in zip(seen, messages, strict=True) if content != large_body(number)
    ]
    yield "backlog: bodies", not wrong, wrong
