"""Logged-in connections of the kit's five clients, over TLS. Leaving one closes its socket abruptly."""

import contextlib
from collections.abc import Iterator

from kit import amqp, amqp10, mqtt, stomp, stream
from kit.cluster import Node

from .deployment import CLIENT_TIMEOUT_S, Deployment

# The kit's clients raise an AssertionError for an unexpected frame, such as a nack or a close.
ERRORS = (
    OSError,
    AssertionError,
    amqp.ClosedByPeer,
    amqp10.Closed,
    amqp10.Failed,
    mqtt.Closed,
    stream.Closed,
    stream.Refused,
)


def dial_amqp(deployment: Deployment, node: Node) -> amqp.Client:
    """Returns a client that is not logged in yet."""
    client = amqp.Client(*deployment.address(node, "amqps"), timeout_s=CLIENT_TIMEOUT_S)
    client.socket = deployment.secure(client.socket)
    return client


@contextlib.contextmanager
def over_amqp(deployment: Deployment, node: Node) -> Iterator[amqp.Client]:
    """Channel 1 is open, in confirm mode."""
    client = dial_amqp(deployment, node)
    try:
        client.login().confirm_channel(1)
        yield client
    finally:
        client.abort()


@contextlib.contextmanager
def over_amqp10(deployment: Deployment, node: Node) -> Iterator[amqp10.Session]:
    with deployment.dial(node, "amqps") as transport:
        yield amqp10.Connection(timeout_s=CLIENT_TIMEOUT_S, transport=transport).login().session()


@contextlib.contextmanager
def over_mqtt(deployment: Deployment, node: Node, client_id: str, expiry_s: int = 0) -> Iterator[mqtt.Client]:
    """The session is persistent if it has an expiry."""
    with deployment.dial(node, "mqtts") as transport:
        client = mqtt.Client(None, client_id=client_id, timeout_s=CLIENT_TIMEOUT_S, transport=transport)
        yield client.open(clean=not expiry_s, keep_alive=0, session_expiry=expiry_s)


@contextlib.contextmanager
def over_stomp(deployment: Deployment, node: Node) -> Iterator[stomp.Client]:
    with deployment.dial(node, "stomps") as transport:
        yield stomp.Client(transport).login()


@contextlib.contextmanager
def over_stream(deployment: Deployment, node: Node) -> Iterator[stream.Connection]:
    with deployment.dial(node, "stream-tls") as transport:
        yield stream.Connection(timeout_s=CLIENT_TIMEOUT_S, transport=transport).login()
