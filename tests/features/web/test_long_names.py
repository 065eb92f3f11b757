"""Names of the greatest length push nothing off a laptop's or a phone's screen."""

import os
from urllib.parse import quote

import pytest
from kit import amqp
from kit import cluster as clusters
from kit.http import http
from playwright.sync_api import expect

from .conftest import PHONE

LAPTOP = {"width": 1280, "height": 800}
LONG = "payments_" * 20
VHOST, QUEUE, EXCHANGE, USER = (f"{kind}_{LONG}" for kind in ("vhost", "queue", "exchange", "user"))
# Each page with a text that appears once its data has loaded.
PAGES = {
    "": "Churn",
    "queues": QUEUE,
    f"queues/{VHOST}/{QUEUE}": "tag_",
    f"queues/{VHOST}/{QUEUE}?tab=messages": "key_",
    "exchanges": EXCHANGE,
    f"exchanges/{VHOST}/{EXCHANGE}": "key_",
    "connections": "client_",
    "channels": "127.0.0.1",
    "consumers": "client_",
    "users": "topic_",
    "vhosts": VHOST,
    "policies": "policy_",
    "limits": USER,
    "links": "shovel_",
    "federation-upstreams": "upstream_",
    "parameters": "global_",
    "timeline": "policy_",
}
# The elements that end beyond the window, or hide a part of their content to the side.
OVERFLOWING = """() => [...document.querySelectorAll('main *, dialog, dialog *')]
    .filter((one) => !one.closest('warren-plot, select, .list li > :first-child'))
    .filter((one) => one.getBoundingClientRect().right > innerWidth
        || (one.matches('.table, dialog, .fields') && one.scrollWidth > one.clientWidth))
    .slice(0, 3).map((one) => one.outerHTML.replace(/<!--.*?-->/g, '').slice(0, 120))"""


@pytest.fixture(scope="module")
def crowded(binary, tmp_path_factory):
    """A node on which every object has a long name."""
    with clusters.Cluster(binary, tmp_path_factory.mktemp("long"), size=1) as made:
        node = made.nodes[0]
        everything = {"configure": f".*|{LONG}", "write": f".*|{LONG}", "read": f".*|{LONG}"}
        local = f"amqp:///{VHOST}"
        shovel = {
            "src-uri": local,
            "src-queue": f"from_{LONG}",
            "dest-uri": local,
            "dest-queue": f"to_{LONG}",
        }
        policy = {"pattern": QUEUE, "definition": {"dead-letter-exchange": EXCHANGE}}
        upstream = {"uri": f"amqp://127.0.0.1:{node.address[1]}/{VHOST}", "queue": QUEUE}
        topic = {"exchange": f"topic_{LONG}", "write": LONG, "read": LONG}
        for path, body in {
            f"vhosts/{VHOST}": {"description": LONG},
            f"users/{USER}": {"password": "p", "tags": "administrator"},
            f"permissions/{VHOST}/{USER}": everything,
            f"topic-permissions/{VHOST}/{USER}": topic,
            f"queues/{VHOST}/{QUEUE}": {"durable": True},
            f"exchanges/{VHOST}/{EXCHANGE}": {"type": "topic", "arguments": {"alternate-exchange": LONG}},
            f"policies/{VHOST}/policy_{LONG}": policy,
            f"vhost-limits/{VHOST}/max-queues": {"value": 9},
            f"user-limits/{USER}/max-channels": {"value": 9},
            f"parameters/shovel/{VHOST}/shovel_{LONG}": {"value": shovel},
            f"parameters/federation-upstream/{VHOST}/upstream_{LONG}": {"value": upstream},
            f"global-parameters/global_{LONG}": {"value": LONG},
        }.items():
            assert http(node, "PUT", f"/{path}", body)[0] < 300, path
        client = amqp.Client(*node.address).login(user=USER, password="p", vhost=VHOST, name=f"client_{LONG}")
        client.confirm_channel(1)
        client.call(1, "queue.bind", queue=QUEUE, exchange=EXCHANGE, routing_key=f"key_{LONG}")
        client.call(1, "exchange.bind", destination=EXCHANGE, source="amq.topic", routing_key=f"key_{LONG}")
        client.publish_confirmed(1, EXCHANGE, f"key_{LONG}", b"1", b"2", b"3")
        client.call(1, "basic.qos", prefetch_count=1)
        client.consume(1, QUEUE, f"tag_{LONG}")
        yield node


def picture(page, name):
    if folder := os.environ.get("WARREN_LAYOUT_PICTURES"):
        page.screenshot(
            path=f"{folder}/{page.viewport_size['width']}-{quote(name.replace(LONG, ''), '')}.png"
        )


@pytest.mark.parametrize(("screen", "scheme"), [(LAPTOP, "light"), (PHONE, "dark")], ids=["laptop", "phone"])
def test_no_column_or_button_is_beyond_the_edge(window, crowded, screen, scheme):
    here = window(crowded, viewport=screen, color_scheme=scheme).login()
    found = {}
    for address, text in PAGES.items():
        page = here.open(address)
        expect(page.locator("main").get_by_text(text).locator("visible=true").first).to_be_visible()
        expect(page.locator(".loading")).to_have_count(0)
        picture(page, address)
        if beyond := page.evaluate(OVERFLOWING):
            found[address.replace(LONG, "")] = beyond
    assert not found, found


@pytest.mark.parametrize(("screen", "scheme"), [(LAPTOP, "dark"), (PHONE, "light")], ids=["laptop", "phone"])
def test_a_loss_and_the_buttons_are_in_view_without_scrolling(window, crowded, screen, scheme):
    page = window(crowded, viewport=screen, color_scheme=scheme).login().open("policies", "Policies")
    if screen == LAPTOP:
        for name in ("Theme", "Log out"):
            expect(page.get_by_role("button", name=name)).to_be_in_viewport(ratio=1)
    page.get_by_role("button", name="Add a policy").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Virtual host").select_option(VHOST)
    dialog.get_by_label("Name", exact=True).fill("short")
    dialog.get_by_label("Pattern").fill("^queue")
    dialog.get_by_label("Priority").fill("1")
    dialog.get_by_label("Definition").fill("max-length = 1")
    expect(dialog.get_by_text("Data can be lost")).to_be_in_viewport(ratio=1)
    expect(dialog.get_by_role("button", name="Cancel")).to_be_in_viewport(ratio=1)
    picture(page, "policy")
    assert page.evaluate(OVERFLOWING) == []
