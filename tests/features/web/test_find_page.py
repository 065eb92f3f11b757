"""The page that finds a message in all queues and histories."""

import re

from playwright.sync_api import expect

from .test_history_pages import MARKUP, button, orders, payloads  # noqa: F401


def test_the_page_shows_the_path_of_a_message(desk, orders):  # noqa: F811
    orders.client.call(1, "queue.bind", queue="plain", exchange="amq.fanout")
    orders.ack_and_reject("other", f"Order 1234 {MARKUP}")
    orders.client.consume(1, "plain", tag=MARKUP)
    orders.client.deliveries(1)
    page = desk.open("find", "Find messages")
    page.get_by_label("virtual host").select_option(orders.vhost)
    page.get_by_label("Text to find").fill("order 1234")
    button(page, "Find").click()
    expect(page.get_by_text("No message found")).to_be_visible()
    page.get_by_label("Ignore case").check()
    button(page, "Find").click()
    expect(payloads(page)).to_have_text([f"Order 1234 {MARKUP}"] * 2)
    removed, held = page.locator(".message-list > li").all()
    expect(removed).to_contain_text(re.compile(r"orders.*rejected.*amq.fanout\s*Routed to\s*plain", re.S))
    expect(held).to_contain_text(
        re.compile(rf"plain.*unacked.*{re.escape(MARKUP)}.*127.0.0.1.*from\s*orders", re.S)
    )
    expect(page.locator(".notice", has_text="No history")).to_contain_text("plain")


def test_a_search_with_many_matches_pauses_and_continues(desk, orders):  # noqa: F811
    orders.purge(*(f"job {number}" for number in range(60)))
    page = desk.open(f"find?vhost={orders.vhost}&text=job")
    expect(page.get_by_text("Paused: 50 found")).to_be_visible()
    button(page, "Continue").click()
    expect(payloads(page)).to_have_text([f"job {number}" for number in range(60)])
    expect(button(page, "Continue")).to_have_count(0)
