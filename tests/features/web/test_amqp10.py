"""AMQP 1.0 connections and messages in the management UI."""

import pytest
from kit import amqp10
from kit.amqp10_codec import message
from kit.http import http
from playwright.sync_api import expect


@pytest.fixture
def connection(nodes):
    with amqp10.Connection(nodes[0].address) as connection:
        connection.login()
        yield connection


@pytest.fixture
def queue(nodes):
    assert http(nodes[0], "PUT", "/queues/%2F/amqp10-bodies", {"durable": True})[0] == 201
    yield "amqp10-bodies"
    http(nodes[0], "DELETE", "/queues/%2F/amqp10-bodies")


def test_the_protocol_of_a_connection_is_shown(desk, connection):
    page = desk.open("connections", "Connections")
    page.get_by_role("row").filter(has_text="AMQP 1-0").first.get_by_role("link").click()
    expect(page.get_by_role("heading", name="Client properties")).to_be_visible()
    expect(page.get_by_text("AMQP 1-0")).to_be_visible()


def test_a_string_body_is_shown_as_text_and_other_values_as_base64(desk, connection, queue):
    # Strings of more than 255 bytes have a different encoding.
    texts = ["grüße", "long text " * 30 + "end"]
    sender = connection.session().sender(amqp10.queue_address(queue))
    sender.store(*(message(value=value) for value in [*texts, b"\xff"]))
    page = desk.open(f"queues/%2F/{queue}?tab=messages", queue)
    expect(page.locator(".message-list pre")).to_have_text([*texts, "AFN3oAH/"])
