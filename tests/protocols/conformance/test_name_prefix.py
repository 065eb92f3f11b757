"""`x-name-prefix`, with which a client chooses the start of a server-named queue's name."""

import re

import pytest
from kit.http import http

INVALID = "invalid arg 'x-name-prefix': "


@pytest.fixture(autouse=True)
def node(own_broker):
    """RabbitMQ 4.3 does not have the argument."""
    return own_broker.cluster.nodes[0]


def declare(client, prefix, **options):
    return client.declare(1, arguments={"x-name-prefix": prefix}, **{"exclusive": True} | options).queue


@pytest.mark.parametrize(
    ("prefix", "start"),
    [
        ("app", "app"),
        ("é" * 32, "é" * 32),
        ("a\r\nb", "ab"),
        ("amq.own", "amq.own"),
        ("", "amq.gen"),
        (42, "amq.gen"),
    ],
)
def test_the_name_starts_with_the_prefix(client, prefix, start):
    first, second = declare(client, prefix), declare(client, prefix)
    assert first != second
    assert re.fullmatch(re.escape(start) + r"-[\w-]{22}", first)
    client.publish(1, "", first, b"reply")
    assert client.get(1, first).body == b"reply"


@pytest.mark.parametrize(
    ("prefix", "code", "text"),
    [
        ("é" * 32 + "a", 406, f"PRECONDITION_FAILED - {INVALID}its 65 bytes exceed the 64-byte limit"),
        (
            "amq.rabbitmq.delayed.x",
            403,
            f"ACCESS_REFUSED - {INVALID}'amq.rabbitmq.delayed.x' contains reserved prefix 'amq.rabbitmq.*'",
        ),
    ],
)
def test_an_invalid_prefix_is_refused(client, prefix, code, text):
    client.send(1, "queue.declare", queue="", arguments={"x-name-prefix": prefix})
    client.expect_channel_close(1, code, text, "queue.declare")


def test_the_argument_is_neither_stored_nor_compared(connect, node, name):
    client = connect(0)
    client.channel(1)
    generated = declare(client, "app")
    assert declare(client, "other", queue=generated) == generated
    named = name()
    for prefix in "a", "b" * 65:
        assert declare(client, prefix, queue=named) == named
    for queue in generated, named:
        assert "x-name-prefix" not in http(node, "GET", f"/queues/%2F/{queue}")[1]["arguments"]


def test_the_permissions_apply_to_the_generated_name(connect, node, name):
    user = name("user")
    assert http(node, "PUT", f"/users/{user}", {"password": "p", "tags": ""})[0] == 201
    assert (
        http(node, "PUT", f"/permissions/%2F/{user}", {"configure": "^app-", "write": "", "read": ""})[0]
        == 201
    )
    client = connect(0, user=user, password="p")
    client.channel(1)
    declare(client, "app")
    client.send(1, "queue.declare", queue="", arguments={"x-name-prefix": "other"})
    refusal = client.expect("channel.close", 1, reply_code=403)
    assert "configure access to queue 'other-" in refusal.reply_text
    assert http(node, "DELETE", f"/users/{user}")[0] == 204
