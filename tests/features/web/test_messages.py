"""Messages are looked at, moved and deleted from a page; where one would go is told before it is sent."""

import re

import pytest
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect


@pytest.fixture
def desk_of(shop):
    """Empties queues that a test fills."""
    yield shop
    http(shop.node, "DELETE", f"/queues/{shop.path}/graveyard/contents")
    http(shop.node, "DELETE", f"/queues/{shop.path}/inbox")


def count(shop, queue):
    def described():
        found = http(shop.node, "GET", f"/queues/{shop.path}/{queue}")[1]
        # A queue has no statistics while its leader does not respond.
        return found if "messages" in found else None

    return eventually(described, f"queue '{queue}' has statistics")["messages"]


def do(page, action):
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name=action, exact=True).click()
    expect(dialog).to_be_hidden()


def test_messages_are_searched_moved_and_deleted_without_being_taken(desk, desk_of):
    shop = desk_of
    assert http(shop.node, "PUT", f"/queues/{shop.path}/inbox", {"durable": True})[0] == 201
    for number in range(5):
        shop.publish("", "inbox", f"letter {number}", headers={"to": f"ann-{number}"})
    page = desk.open(f"queues/{shop.path}/inbox?tab=messages", "inbox")
    mails = page.locator(".message-list > li")
    expect(mails).to_have_count(5)
    expect(mails.first).not_to_contain_text("redelivered")
    page.get_by_label("Search headers and payloads").fill("ann-3")
    page.get_by_role("button", name="Browse").click()
    expect(mails).to_have_count(1)
    expect(mails.first.locator("pre")).to_have_text("letter 3")
    page.get_by_role("checkbox", name=re.compile("select message")).check()
    page.get_by_role("button", name="Move …").click()
    page.get_by_label("Destination queue").fill("graveyard")
    do(page, "Move")
    eventually(lambda: count(shop, "graveyard") == 1, "it is there")
    assert count(shop, "inbox") == 4
    page.get_by_label("Search headers and payloads").fill("")
    page.get_by_role("button", name="Browse").click()
    expect(mails).to_have_count(4)
    mails.first.get_by_role("button", name=re.compile("delete message")).click()
    do(page, "Delete")
    expect(mails).to_have_count(3)
    expect(mails.first.locator("pre")).to_have_text("letter 1")


def test_dead_letters_go_back_to_where_they_died(desk, desk_of):
    shop = desk_of
    got = {"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"}
    before = count(shop, "billing")
    status, messages = http(shop.node, "POST", f"/queues/{shop.path}/billing/get", got)
    assert (status, len(messages)) == (200, 1)
    eventually(lambda: count(shop, "graveyard") == 1, "it died")
    page = desk.open(f"queues/{shop.path}/graveyard?tab=messages", "graveyard")
    expect(page.locator(".message-list > li")).to_contain_text("x-death")
    page.get_by_role("button", name="Return dead letters …").click()
    do(page, "Return")
    eventually(lambda: count(shop, "billing") == before, "it is back")
    expect(page.locator("main")).to_contain_text("Queue is empty")


def test_a_stream_is_read_from_an_offset(desk, shop):
    page = desk.open(f"queues/{shop.path}/log?tab=messages", "log")
    mails = page.locator(".message-list > li")
    expect(mails).to_have_count(12)
    page.get_by_label("From offset").fill("10")
    page.get_by_role("button", name="Browse").click()
    expect(mails).to_have_count(2)
    expect(mails.last.locator("pre")).to_contain_text('"order": 11')
    expect(mails.last.get_by_role("button", name="Delete")).to_have_count(0)


def test_where_a_message_would_go_is_told(desk, shop):
    page = desk.open(f"exchanges/{shop.path}/orders", "orders")
    page.get_by_label("Routing key").fill("order.paid.eu")
    page.get_by_role("button", name="Test").click()
    answer = page.locator(".result")
    expect(answer).to_contain_text("Routed to 4 queues")
    for queue in ("billing", "mails", "archive", "log"):
        expect(answer.get_by_role("link", name=queue)).to_be_visible()
    expect(page.locator(".diagram .taken").first).to_contain_text("billing")
    page = desk.open(f"exchanges/{shop.path}/dead", "dead")
    page.get_by_role("button", name="Test").click()
    expect(page.locator(".result")).to_contain_text("Routed to 1 queue")
