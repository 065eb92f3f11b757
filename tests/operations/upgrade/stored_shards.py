"""Added shards with a queue on each: stored in a node, and checked by a later build."""

from collections.abc import Iterator

from kit.cluster import Node
from kit.http import http
from kit.wait import eventually

from .stored import Finding, connect, durable, numbers, take

IN_CHECKPOINT, IN_LOG = 17, 18
MESSAGES = 10


def fill(node: Node) -> None:
    """Every existing shard must have a queue, so that the next queue goes to the new shard."""
    add(node, IN_CHECKPOINT)


def fill_log(node: Node) -> None:
    add(node, IN_LOG)


def add(node: Node, shard: int) -> None:
    status, said = node.ask("shards", "grow", str(shard))
    assert status == 0, said
    with connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(f"on-shard-{shard}", durable=True)
        for number in range(MESSAGES):
            channel.basic_publish("", f"on-shard-{shard}", b"", durable(number))
    eventually(lambda: node.http("/api/warren/shards")[shard]["last_log"] > MESSAGES, "the shard has them")


def inspect(node: Node) -> Iterator[Finding]:
    shards = [group["shard"] for group in http(node, "GET", "/warren/shards")[1]]
    yield "added shards", shards == [None, *range(1, IN_LOG + 1)], shards
    with connect(node) as connection:
        for shard in (IN_CHECKPOINT, IN_LOG):
            seen = numbers(take(connection.channel(), f"on-shard-{shard}"))
            yield f"on-shard-{shard}: messages and their order", seen == list(range(MESSAGES)), seen
