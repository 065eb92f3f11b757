"""A virtual host of one test's own on any broker, with shorthands that use AMQP 1.0."""

import contextlib
from collections.abc import Iterator
from typing import Any

from kit import amqp10
from kit.wait import eventually

from .sides import Side


class Place:
    """A virtual host on one side."""

    def __init__(self, side: Side, vhost: str) -> None:
        self.side, self.vhost = side, vhost

    @property
    def uri(self) -> str:
        return f"{self.side.uri}/{self.vhost}"

    @contextlib.contextmanager
    def session(self) -> Iterator[amqp10.Session]:
        with amqp10.Connection(self.side.cluster.running()[0].address) as connection:
            session = connection.login(vhost=self.vhost).session()
            yield session
            session.end()
            connection.close()

    def put(self, kind: str, name: str, body: dict[str, Any]) -> None:
        status, response = self.side.http(
            "PUT", f"/{kind}/{self.vhost}/{name}", body, headers={"Content-Type": "application/json"}
        )
        assert status in (201, 204), response

    def delete(self, kind: str, name: str) -> None:
        assert self.side.http("DELETE", f"/{kind}/{self.vhost}/{name}")[0] == 204

    def declare(self, queue: str, arguments: dict[str, Any] | None = None) -> None:
        with self.session() as session:
            assert session.manage("PUT", f"/queues/{queue}", {"arguments": arguments or {}})[0] in (200, 201)

    def fill(self, queue: str, *payloads: bytes) -> None:
        with self.session() as session:
            session.sender(f"/queues/{queue}").store(*payloads)

    def ready(self, queue: str) -> int | None:
        """The number of ready messages, or None if the queue does not exist."""
        with self.session() as session:
            status, found = session.manage("GET", f"/queues/{queue}")
        return found["message_count"] if status == 200 else None

    def wait_ready(self, queue: str, count: int) -> None:
        eventually(lambda: self.ready(queue) == count, f"{queue} has {count} ready messages")

    def take(self, queue: str, count: int) -> list[amqp10.Message]:
        """Waits for the queue to exist, then receives and accepts `count` messages."""
        eventually(lambda: self.ready(queue) is not None, f"{queue} exists")
        with self.session() as session:
            receiver = session.receiver(f"/queues/{queue}", credit=count)
            return [receiver.receive().settle().message for _ in range(count)]

    def shovel(self, name: str, source: dict[str, Any], destination: dict[str, Any], **more: Any) -> None:
        """Sets a shovel. The ends come from `end`, and underscores in `more` stand for hyphens."""
        self.put("parameters/shovel", name, {"value": definition(source, destination, **more)})


def end(uri: str, queue: str, protocol: str = "amqp10") -> dict[str, Any]:
    """The keys of one end of a shovel, without their prefix."""
    target = {"address": f"/queues/{queue}"} if protocol == "amqp10" else {"queue": queue}
    return {"protocol": protocol, "uri": uri, **target}


def definition(source: dict[str, Any], destination: dict[str, Any], **more: Any) -> dict[str, Any]:
    value = {f"src-{key}": item for key, item in source.items()}
    value |= {f"dest-{key}": item for key, item in destination.items()}
    return value | {"reconnect-delay": 1} | {key.replace("_", "-"): item for key, item in more.items()}


@contextlib.contextmanager
def vhost(side: Side, name: str) -> Iterator[Place]:
    assert side.http("PUT", f"/vhosts/{name}", {})[0] == 201
    try:
        everything = {"configure": ".*", "write": ".*", "read": ".*"}
        assert side.http("PUT", f"/permissions/{name}/guest", everything)[0] in (201, 204)
        yield Place(side, name)
    finally:
        side.http("DELETE", f"/vhosts/{name}")
