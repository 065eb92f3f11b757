"""Each dialog on messages does what it shows. The tests check the broker's state afterwards."""

import re
import time

from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect

from .test_history_pages import HOUR_MS, button, confirm, expect_notification, orders, payloads  # noqa: F401


def ready(orders, queue):  # noqa: F811
    return orders.client.ready(1, queue)


def open_messages(desk, orders, queue="plain"):  # noqa: F811
    return desk.open(f"queues/{orders.vhost}/{queue}?tab=messages", queue)


def plan(page):
    return page.get_by_role("dialog").locator(".selected")


def test_a_move_stops_at_the_limit_and_says_so(desk, orders):  # noqa: F811
    orders.declare("small", {"x-max-length": 2})
    orders.publish("resident", queue="small")
    orders.publish("a", "b", "c", queue="plain")
    page = open_messages(desk, orders)
    button(page, "Move all ready …").click()
    page.get_by_label("Destination queue").fill("small")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("has capacity for 1 of 3 messages")
    button(dialog, "Move").click()
    expect(dialog.get_by_role("alert")).to_contain_text(
        "1 message moved, 2 left because the destination is at"
    )
    assert (orders.drain("small"), orders.drain("plain")) == (["resident", "a"], ["b", "c"])


def test_an_action_uses_the_filter_that_the_form_shows(desk, orders):  # noqa: F811
    orders.publish("red 1", "blue 2", "red 3", "red 4", queue="plain")
    page = open_messages(desk, orders)
    page.get_by_label("Search headers and payloads").fill("red")
    page.get_by_label("From position").fill("2")
    page.get_by_role("link", name="Scheduled").click()
    page.get_by_role("link", name="Messages", exact=True).click()
    expect(page.get_by_label("Search headers and payloads")).to_have_value("red")
    button(page, "Move all matching …").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile(r"Contains: red\s*From position: 2"))
    page.get_by_label("Destination queue").fill("orders")
    expect(plan(page)).to_have_text("2 messages to move to queue 'orders'")
    orders.publish("red after the preview", queue="plain")
    confirm(page, "Move")
    assert orders.drain() == ["red 3", "red 4"]
    assert orders.drain("plain") == ["red 1", "blue 2", "red after the preview"]


def test_dead_letters_are_selected_by_their_original_queue(desk, orders):  # noqa: F811
    orders.declare("other", {"x-dead-letter-exchange": "amq.fanout"})
    orders.client.call(1, "queue.bind", queue="plain", exchange="amq.fanout")
    for queue in "orders", "other":
        orders.publish(f"from {queue}", queue=queue)
        got = orders.client.get(1, queue, False)
        orders.client.send(1, "basic.reject", delivery_tag=got.delivery_tag, requeue=False)
    eventually(lambda: ready(orders, "plain") == 2, "both dead letters have arrived")
    page = open_messages(desk, orders)
    button(page, "Return dead letters …").click()
    expect(plan(page)).to_have_text("2 messages to return: 1 to queue 'orders', 1 to queue 'other'")
    page.get_by_label("original queue").fill("other")
    expect(plan(page)).to_have_text("1 message to return: 1 to queue 'other'")
    confirm(page, "Return")
    assert [orders.drain(queue) for queue in ("orders", "other", "plain")] == [
        [],
        ["from other"],
        ["from orders"],
    ]


def test_a_long_move_shows_progress_and_reports_a_failure_and_a_cancellation(desk, orders):  # noqa: F811
    orders.publish(*map(str, range(7000)), queue="plain")
    page, held = open_messages(desk, orders), []

    def batch(number):
        deadline = time.monotonic() + 20
        while len(held) <= number and time.monotonic() < deadline:
            page.wait_for_timeout(10)
        return held[number]

    page.route(re.compile(r"/move\?plan="), lambda route: held.append(route))  # noqa: PLW0108
    button(page, "Move all ready …").click()
    page.get_by_label("Destination queue").fill("orders")
    dialog = page.get_by_role("dialog")
    button(dialog, "Move").click()
    batch(0).continue_()
    expect(dialog.get_by_role("status")).to_have_text("2,048 of 7,000 done")
    batch(1).fulfill(status=503, json={"error": "unavailable", "reason": "the queue currently has no leader"})
    expect(dialog.get_by_role("alert")).to_contain_text("2,048 of 7,000 messages were moved before the error")
    assert ready(orders, "orders") == 2048
    button(dialog, "Move").click()
    batch(2)
    confirm(page, "Cancel")
    batch(2).continue_()
    expect_notification(page, "2,048 messages moved, 2,904 cancelled")
    assert (ready(orders, "orders"), ready(orders, "plain"), len(held)) == (4096, 2904, 3)


def test_a_purge_spares_later_messages_and_a_replaced_queue(desk, orders):  # noqa: F811
    orders.publish("old", queue="plain")
    page = open_messages(desk, orders)
    button(page, "Purge …").click()
    expect(plan(page)).to_have_text("1 message to purge")
    orders.delete("plain")
    orders.declare("plain", {})
    orders.publish("a", "b", queue="plain")
    button(page.get_by_role("dialog"), "Purge").click()
    expect(plan(page)).to_have_text("2 messages to purge")
    assert ready(orders, "plain") == 2
    orders.publish("later", queue="plain")
    confirm(page, "Purge")
    assert orders.drain("plain") == ["later"]


def test_deleting_a_message_keeps_the_page_and_the_selection(desk, orders):  # noqa: F811
    bodies = [f"m{number}" for number in range(1, 26)]
    orders.publish(*bodies, queue="plain")
    page = open_messages(desk, orders)
    button(page, "Load more").click()
    page.get_by_label("select message 24").check()
    button(page, "delete message 23").click()
    expect(page.get_by_role("dialog").locator("pre")).to_have_text("m23")
    confirm(page, "Delete")
    bodies.remove("m23")
    expect(payloads(page)).to_have_text(bodies)
    expect(page.get_by_label("select message 24")).to_be_checked()
    assert orders.drain("plain") == bodies


def test_a_scheduled_message_is_readable_and_its_dialog_identifies_it(desk, orders):  # noqa: F811
    due, text = {"x-opt-delivery-time": int(time.time() * 1000) + HOUR_MS}, "a long reminder " * 8
    orders.publish(f"{text}one", f"{text}two", queue="plain", headers=due)
    page = desk.open(f"queues/{orders.vhost}/plain?tab=scheduled", "plain")
    second = page.get_by_role("row").filter(has_text=f"{text}two")
    assert second.locator("pre").evaluate("cell => cell.scrollWidth <= cell.clientWidth")
    second.get_by_role("button", name="delete message").click()
    expect(page.get_by_role("dialog").locator("pre")).to_have_text(f"{text}two")
    confirm(page, "Delete")
    left = http(orders.node, "GET", f"/queues/{orders.vhost}/plain/scheduled")[1]["messages"]
    assert [message["payload"] for message in left] == [f"{text}one"]


def test_an_empty_list_says_why_and_shows_new_messages(desk, orders):  # noqa: F811
    page = open_messages(desk, orders)
    main = page.locator("main")
    expect(main).to_contain_text("Queue is empty")
    orders.publish("new", queue="plain")
    expect(payloads(page)).to_have_text(["new"])
    page.get_by_label("From position").fill("9")
    button(page, "Browse").click()
    expect(main).to_contain_text("No messages from this position on")
    refusal = {"error": "not_authorised", "reason": "Access refused."}
    page.route("**/messages?*", lambda route: route.fulfill(status=401, json=refusal))
    button(page, "Browse").click()
    expect(main.get_by_role("alert")).to_have_text("Access refused.")
    expect(main.locator(".empty")).to_have_count(0)


def test_a_result_of_find_opens_its_message(desk, orders):  # noqa: F811
    bodies = [*map(str, range(30)), "needle", "next"]
    orders.publish(*bodies, queue="plain")
    orders.purge(*bodies)
    for queue, shown in ("plain", ["needle", "next"]), ("orders", ["needle"]):
        page = desk.open(f"find?vhost={orders.vhost}&text=needle")
        page.locator(".message-list header").get_by_role("link", name=queue).click()
        expect(page.get_by_role("heading", name=queue)).to_be_visible()
        expect(payloads(page)).to_have_text(shown)
