"""Queue history in the management UI: the History tab, Undo, and recently deleted queues."""

import os
import re
import time
import uuid
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import Locator, Page, Route, expect

from .conftest import PHONE, Window

MARKUP = "<img src=x onerror=alert(1)>"
HOUR_MS = 3_600_000


class Orders:
    """A virtual host with the queues `orders`, which keeps a history, and `plain`, which does not."""

    def __init__(self, node: Any) -> None:
        self.node, self.vhost = node, f"history-{uuid.uuid4().hex[:6]}"
        self.route = f"queues/{self.vhost}/orders"
        assert http(node, "PUT", f"/vhosts/{self.vhost}", {})[0] == 201
        self.client = amqp.Client(*node.address).login(vhost=self.vhost)
        self.client.confirm_channel(1)
        self.declare("orders", {"x-history-ttl": HOUR_MS, "x-dead-letter-exchange": "amq.fanout"})
        self.declare("plain", {})

    def declare(self, queue: str, arguments: dict[str, object]) -> None:
        self.client.call(1, "queue.declare", queue=queue, durable=True, arguments=arguments)

    def delete(self, queue: str) -> None:
        self.client.call(1, "queue.delete", queue=queue)

    def publish(self, *bodies: str, queue: str = "orders", **options: Any) -> None:
        self.client.publish_confirmed(1, "", queue, *(body.encode() for body in bodies), **options)

    def purge(self, *bodies: str) -> None:
        self.publish(*bodies)
        self.client.call(1, "queue.purge", queue="orders")

    def ack_and_reject(self, acked: str, rejected: str) -> None:
        self.publish(acked, rejected)
        tag = self.client.consume(1, "orders", tag=MARKUP)
        first, second = self.client.deliveries(2)
        self.client.send(1, "basic.ack", delivery_tag=first.delivery_tag)
        self.client.send(1, "basic.reject", delivery_tag=second.delivery_tag, requeue=False)
        self.client.call(1, "basic.cancel", consumer_tag=tag)
        # A rejected message is recorded once it has been dead-lettered, and the page loads its list once.
        summary = f"/warren/{self.route}/history/summary"
        eventually(lambda: http(self.node, "GET", summary)[1].get("messages") == 2, "both are recorded")

    def drain(self, queue: str = "orders") -> list[str]:
        return [body.decode() for body in self.client.get_all(1, queue)]


@pytest.fixture
def orders(nodes: list[Any]) -> Iterator[Orders]:
    made = Orders(nodes[0])
    yield made
    made.client.close()
    http(made.node, "DELETE", f"/vhosts/{made.vhost}")


def button(scope: Page | Locator, name: str) -> Locator:
    return scope.get_by_role("button", name=name, exact=True)


def confirm(page: Page, action: str) -> None:
    button(page.get_by_role("dialog"), action).click()
    # A dialog is hidden at once, but its `close` handler runs later. That removes it and cancels its job.
    expect(page.locator("dialog")).to_have_count(0)


def payloads(page: Page) -> Locator:
    return page.locator(".message-list pre")


def browse(page: Page, search: str = "", reason: str = "", since: str = "", until: str = "") -> None:
    page.get_by_label("Search headers and payloads").fill(search)
    page.get_by_label("reason").select_option(reason)
    page.get_by_label("Since").fill(since)
    page.get_by_label("Until").fill(until)
    button(page, "Browse").click()


def expect_notification(page: Page, text: str) -> None:
    expect(page.locator(".messages")).to_contain_text(text)


def test_the_history_tab_shows_why_each_message_left(desk: Window, orders: Orders) -> None:
    orders.ack_and_reject(MARKUP, "rejected order")
    orders.purge(*(f"order {number}" for number in range(22)))
    page = desk.open(orders.route, "orders")
    page.get_by_role("link", name="History", exact=True).click()
    expect(page.locator(".facts").first).to_contain_text(re.compile(r"Entries\s*24.*Retention\s*1 h", re.S))
    expect(page.locator("warren-plot li:not(.at)")).to_have_text(["acked1", "rejected1", "purged22"])
    button(page, "1 day").click()
    expect(page.locator(".card")).to_contain_text("per 24 min")
    expect(payloads(page)).to_have_count(20)
    acked, rejected = (page.locator(".message-list > li", has_text=text) for text in ("acked", "rejected"))
    expect(acked.locator("pre")).to_have_text(MARKUP)
    expect(acked.locator("dt")).to_have_text(
        ["Arrived", "Removed", "Deliveries", "User", "Consumer", "Host", "Connection"]
    )
    clock = re.compile(r"\d:\d\d:\d\d")
    expect(acked.locator("dd")).to_have_text(
        [clock, clock, "1", "guest", MARKUP, "127.0.0.1", re.compile(" -> ")]
    )
    expect(rejected).to_contain_text(re.compile(r"Dead letter exchange\s*amq.fanout"))
    assert page.locator("img[src=x]").count() == 0
    button(page, "Load more").click()
    expect(payloads(page)).to_have_count(24)

    for field, value in ("entry", acked.locator("header b").first.inner_text()), ("consumer", MARKUP):
        page.get_by_label("field", exact=True).select_option(field)
        page.get_by_label("value of the field").fill(value)
        browse(page)
        expect(payloads(page)).to_have_count(1 if field == "entry" else 2)
    page.get_by_label("value of the field").fill("")
    browse(page, search="order 21")
    expect(payloads(page)).to_have_text(["order 21"])
    soon = datetime.fromtimestamp(time.time() + 600).strftime("%Y-%m-%dT%H:%M")
    browse(page, since=soon)
    expect(page.locator("main")).to_contain_text("No entries match the filter")
    browse(page, reason="rejected", until=soon)
    expect(payloads(page)).to_have_text(["rejected order"])
    browse(page, until="2020-01-01T00:00")
    expect(page.locator("main")).to_contain_text("No entries match the filter")


def test_a_truncated_entry_is_downloaded_in_full(desk: Window, orders: Orders) -> None:
    orders.purge("small", "x" * 50_000)
    page = desk.open(f"{orders.route}?tab=history", "orders")
    with page.expect_download() as download:
        page.locator(".message-list > li", has_text="of 50 KB").get_by_role("button").click()
    assert Path(download.value.path()).read_text() == "x" * 50_000


def test_a_replay_covers_the_entries_that_its_plan_counted(desk: Window, orders: Orders) -> None:
    orders.ack_and_reject("acked", "rejected")
    orders.purge("first", "second")
    page = desk.open(f"{orders.route}?tab=history", "orders")
    browse(page, reason="purged")
    button(page, "Replay matching …").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.locator(".selected")).to_have_text("2 messages to replay")
    assert orders.drain() == []
    orders.purge("after the count")
    confirm(page, "Replay")
    expect_notification(page, "2 messages replayed")
    assert orders.drain() == ["first", "second"]

    button(page, "Replay matching …").click()
    expect(dialog.locator(".selected")).to_have_text("1 message to replay, 2 already replayed to this queue")
    dialog.get_by_label("Destination queue").fill("missing")
    expect(dialog).to_contain_text("no queue 'missing'")
    dialog.get_by_label("Destination queue").fill("plain")
    expect(dialog.locator(".selected")).to_have_text("3 messages to replay from 2 purges or deletions")
    confirm(page, "Replay")
    assert (orders.drain("plain"), orders.drain()) == (["first", "second", "after the count"], [])


def test_a_replay_in_batches_shows_progress_until_it_is_cancelled(desk: Window, orders: Orders) -> None:
    orders.purge("a", "b", "c")
    page = desk.open(f"{orders.route}?tab=history", "orders")
    button(page, "Replay all …").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.locator(".selected")).to_have_text("3 messages to replay")
    # The server would need a very large history to split a replay, so the test responds in its place.
    requests: list[Route] = []

    def hold(route: Route) -> None:
        requests.append(route)

    def batch(number: int) -> Route:
        deadline = time.monotonic() + 20
        while len(requests) <= number and time.monotonic() < deadline:
            page.wait_for_timeout(10)
        return requests[number]

    page.route("**/history/replay?plan=*", hold)
    button(dialog, "Replay").click()
    response = {"replayed": 1, "skipped": 0, "refused": 0, "left": 2, "next": "1-2", "until": 7}
    batch(0).fulfill(json=response)
    expect(dialog.get_by_role("status")).to_have_text("1 of 3 done")
    assert batch(1).request.post_data_json == {"from": "1-2", "until": 7}
    confirm(page, "Cancel")
    batch(1).fulfill(json=response | {"left": 1, "next": "1-3"})
    expect_notification(page, "2 messages replayed, the rest cancelled")
    assert len(requests) == 2


def test_an_erasure_is_counted_and_confirmed(desk: Window, orders: Orders) -> None:
    orders.purge("alice & co", "bob", "alice")
    page = desk.open(f"{orders.route}?tab=history", "orders")
    browse(page, search="alice & co")
    button(page, "Erase matching …").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.locator(".selected")).to_have_text("1 entry to erase")
    confirm(page, "Erase")
    expect(page.locator("main")).to_contain_text("No entries match the filter")
    browse(page)
    expect(payloads(page)).to_have_text(["bob", "alice"])
    button(page, "Erase all …").click()
    expect(dialog.locator(".selected")).to_have_text("2 entries to erase")
    expect(button(dialog, "Erase")).to_be_disabled()
    dialog.get_by_label("to confirm").fill("orders")
    confirm(page, "Erase")
    expect(page.locator("main")).to_contain_text("History is empty")


def test_undo_returns_only_the_last_purge_with_its_scheduled_messages(desk: Window, orders: Orders) -> None:
    orders.purge("earlier purge")
    orders.publish("first", "second")
    orders.publish("later", headers={"x-opt-delivery-time": int(time.time() * 1000) + HOUR_MS})
    page = desk.open(f"{orders.route}?tab=messages", "orders")
    expect(payloads(page).first).to_have_text("first")
    button(page, "Purge …").click()
    expect(page.get_by_role("dialog")).to_contain_text("you can restore the messages for 1 h")
    page.get_by_label("Include scheduled messages").check()
    confirm(page, "Purge")
    expect(page.locator("main")).to_contain_text("Queue is empty")
    # The focus is back on Purge, and Undo follows Delete.
    page.keyboard.press("Tab")
    page.keyboard.press("Tab")
    expect(button(page, "Undo")).to_be_focused()
    page.keyboard.press("Enter")
    expect_notification(page, "3 messages restored")
    expect(page.locator("main")).to_be_focused()
    expect(payloads(page).first).to_have_text("first")
    assert orders.drain() == ["first", "second"]
    scheduled = http(orders.node, "GET", f"/{orders.route}/scheduled")[1]["messages"]
    assert [message["payload"] for message in scheduled] == ["later"]

    # A purge that removes nothing must not offer the previous one.
    button(page, "Purge …").click()
    confirm(page, "Purge")
    expect_notification(page, "0 messages purged")
    expect(button(page, "Undo")).to_have_count(0)


def test_undo_leaves_a_later_purge_alone_and_fails_if_entries_are_gone(desk: Window, orders: Orders) -> None:
    orders.publish("kept", "erased")
    page = desk.open(orders.route, "orders")
    expect(page.locator(".facts")).to_be_visible()
    button(page, "Purge …").click()
    confirm(page, "Purge")
    orders.purge("later purge")
    assert http(orders.node, "DELETE", f"/warren/{orders.route}/history?search=erased")[1]["erased"] == 1
    with page.expect_request("**/history/replay") as request:
        button(page, "Undo").click()
    assert list(request.value.post_data_json or {}) == ["operation"]
    expect(page.get_by_role("alert")).to_contain_text("1 message restored, 1 no longer in the history")
    assert orders.drain() == ["kept"]


def test_undo_continues_once_a_full_queue_has_capacity(desk: Window, orders: Orders) -> None:
    orders.declare("small", {"x-history-ttl": HOUR_MS, "x-max-length": 2})
    orders.publish("a", "b", queue="small")
    page = desk.open(f"queues/{orders.vhost}/small", "small")
    expect(page.locator(".facts")).to_be_visible()
    button(page, "Purge …").click()
    confirm(page, "Purge")
    orders.publish("new", queue="small")
    button(page, "Undo").click()
    expect(page.get_by_role("alert")).to_contain_text("1 message restored, 1 left because the queue is full")
    assert orders.drain("small") == ["new", "a"]
    button(page, "Undo").click()
    expect_notification(page, "2 messages restored")
    assert orders.drain("small") == ["b"]


def test_undo_reports_oversized_and_superseded_messages(
    desk: Window, nodes: list[Any], orders: Orders
) -> None:
    orders.declare("keyed", {"x-history-ttl": HOUR_MS, "x-message-keys": True})
    key = {"x-message-key": "doc"}
    orders.client.publish_confirmed(1, "", "keyed", b"old", headers=key)
    orders.publish("a", "x" * 11, queue="keyed")
    page = desk.open(f"queues/{orders.vhost}/keyed", "keyed")
    expect(page.locator(".facts")).to_be_visible()
    button(page, "Purge …").click()
    confirm(page, "Purge")
    orders.client.publish_confirmed(1, "", "keyed", b"new", headers=key)
    policy = {"pattern": "^keyed$", "definition": {"max-length-bytes": 10}}
    assert http(orders.node, "PUT", f"/policies/{orders.vhost}/small", policy)[0] == 201
    # The queue's leader may apply the policy later. This route waits for the node's catalogue.
    assert all(http(node, "GET", "/warren/upgrade")[0] == 200 for node in nodes)
    button(page, "Undo").click()
    expect(page.get_by_role("alert")).to_contain_text(
        "1 message restored, 1 larger than max-length-bytes, 1 superseded by a newer message"
    )
    assert orders.drain("keyed") == ["new", "a"]


def test_undo_restores_a_deleted_queue(desk: Window, orders: Orders) -> None:
    orders.client.call(1, "queue.bind", queue="orders", exchange="amq.direct", routing_key="key")
    orders.publish("kept")
    page = desk.open(orders.route, "orders")
    expect(page.locator(".facts")).to_be_visible()
    button(page, "Delete …").click()
    expect(page.get_by_role("dialog")).to_contain_text("you can restore it for 1 h")
    expect(page.get_by_role("dialog")).not_to_contain_text("permanently")
    page.get_by_label("Only if it is empty").uncheck()
    confirm(page, "Delete")
    expect(page.get_by_role("heading", level=1)).to_have_text("Queues")
    button(page, "Undo").click()
    expect_notification(page, "Queue restored with 1 message")
    orders.client.publish_confirmed(1, "amq.direct", "key", b"routed")
    assert orders.drain() == ["kept", "routed"]


@pytest.mark.parametrize("action", ["Purge", "Delete"])
def test_undo_covers_the_selected_queues_that_keep_a_history(
    desk: Window, orders: Orders, action: str
) -> None:
    orders.publish("kept")
    orders.publish("lost", queue="plain")
    page = desk.open(f"queues/{orders.vhost}", "Queues")
    expect(page.locator("tbody tr")).to_have_count(2)
    page.get_by_label("all on this page").check()
    button(page, f"{action} …").click()
    confirm(page, action)
    expect(page.locator(".undo")).to_contain_text("queue orders")
    button(page, "Undo").click()
    expect_notification(page, "restored")
    assert orders.drain() == ["kept"]


def test_a_queue_without_a_history_offers_no_undo(desk: Window, orders: Orders) -> None:
    page = desk.open(f"queues/{orders.vhost}/plain?tab=history", "plain")
    expect(page.locator(".empty")).to_contain_text(re.compile("History is off.*history-ttl", re.S))
    # An earlier queue with the same name can be restored, but the one that is deleted now cannot.
    orders.delete("orders")
    orders.declare("orders", {})
    orders.publish("lost")
    desk.open(orders.route, "orders")
    expect(page.locator(".facts")).to_be_visible()
    button(page, "Purge …").click()
    confirm(page, "Purge")
    expect_notification(page, "1 message purged")
    expect(button(page, "Undo")).to_have_count(0)
    button(page, "Delete …").click()
    expect(page.get_by_role("dialog")).to_contain_text("deleted permanently")
    confirm(page, "Delete")
    expect(page.get_by_role("heading", name="Recently deleted")).to_be_visible()
    expect(button(page, "Undo")).to_have_count(0)


def test_a_stream_has_no_history_tab(desk: Window, shop: Any) -> None:
    page = desk.open(f"queues/{shop.path}/log", "log")
    expect(page.locator(".tabs")).to_contain_text("Offsets and lag")
    expect(page.locator(".tabs")).not_to_contain_text("History")


def test_a_recently_deleted_queue_is_inspected_and_restored(desk: Window, orders: Orders) -> None:
    orders.declare(MARKUP, {"x-history-ttl": HOUR_MS})
    orders.publish("kept", queue=MARKUP)
    orders.delete(MARKUP)
    for number in range(10):
        orders.declare(f"temporary-{number}", {"x-history-ttl": HOUR_MS})
        orders.delete(f"temporary-{number}")
    page = desk.open(f"queues/{orders.vhost}", "Queues")
    deleted = page.locator(".card", has_text="Recently deleted")
    expect(deleted.locator("tbody tr")).to_have_count(10)
    button(deleted, "next page").click()
    expect(deleted.locator("tbody tr")).to_contain_text([re.compile(f"{re.escape(MARKUP)}.*guest", re.S)])
    deleted.get_by_role("link", name=MARKUP).click()
    expect(page.locator(".notice")).to_contain_text("This queue has been deleted")
    expect(payloads(page)).to_have_text(["kept"])
    desk.open(f"queues/{orders.vhost}?name=img", "Queues")
    button(page, f"restore queue {MARKUP}").click()
    assert page.locator("img[src=x]").count() == 0
    confirm(page, "Restore")
    expect(page.get_by_role("region", name="queues", exact=True)).to_contain_text(MARKUP)
    assert orders.drain(MARKUP) == ["kept"]


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_the_history_pages_are_accessible(
    window: Any, nodes: list[Any], session: object, orders: Orders, axe: str, scheme: str
) -> None:
    orders.ack_and_reject('{"order": 4711}', "rejected order")
    orders.publish("purged order")
    here = window(nodes[0], storage_state=session, color_scheme=scheme)
    page = here.open(f"{orders.route}?tab=history", "orders")
    page.evaluate(f"{axe}; undefined")

    def check(name: str) -> None:
        # Only the colours differ in the dark theme.
        rules = "" if scheme == "light" else "runOnly: ['color-contrast'],"
        found = page.evaluate(f"axe.run(document, {{ {rules} resultTypes: ['violations'] }})")["violations"]
        assert [one["id"] for one in found if one["impact"] in ("serious", "critical")] == [], name
        size = page.viewport_size
        for viewport, suffix in ((PHONE, "-phone"), (size, "")):
            page.set_viewport_size(viewport)
            page.wait_for_function(f"() => document.documentElement.scrollWidth <= {viewport['width']}")
            if folder := os.environ.get("WARREN_PICTURES"):
                page.screenshot(path=f"{folder}/{name}-{scheme}{suffix}.png", full_page=True)

    expect(payloads(page)).to_have_count(2)
    button(page, "Purge …").click()
    confirm(page, "Purge")
    expect(payloads(page)).to_have_count(3)
    check("history")
    button(page, "Replay all …").click()
    expect(page.get_by_role("dialog")).to_contain_text("3 messages to replay")
    check("replay")
    page.keyboard.press("Escape")
    orders.delete("orders")
    here.open(f"queues/{orders.vhost}", "Queues")
    expect(page.get_by_role("heading", name="Recently deleted")).to_be_visible()
    check("deleted")


def test_parked_messages_are_shown_returned_and_erased(desk: Window, orders: Orders) -> None:
    orders.declare("jobs", {"x-queue-type": "quorum", "x-delivery-limit": 0})
    page = desk.open(f"queues/{orders.vhost}/jobs", "jobs")
    notice = page.locator(".notice.parked")

    def park(body: str) -> None:
        orders.publish(body, queue="jobs")
        tag = orders.client.get(1, "jobs").delivery_tag
        orders.client.send(1, "basic.reject", delivery_tag=tag, requeue=True)
        expect(notice).to_contain_text("it reached the delivery limit")

    park(MARKUP)
    notice.get_by_role("link", name="Show the messages").click()
    expect(page.locator(".message-list")).to_contain_text(MARKUP)
    button(notice, "Return parked …").click()
    expect(page.get_by_role("dialog")).to_contain_text("1 message to return")
    confirm(page, "Return")
    expect(notice).to_be_hidden()
    assert orders.drain("jobs") == [MARKUP]

    park("second")
    button(notice, "Erase parked …").click()
    page.get_by_label("Type").fill("jobs")
    confirm(page, "Erase")
    expect(notice).to_be_hidden()
    assert http(orders.node, "GET", f"/warren/parked/{orders.vhost}")[1] == []
    assert orders.drain("jobs") == []
