"""The management UI of a primary and of its standby."""

import os
import re

import pytest
from kit import standby as pairs
from kit.http import http
from playwright.sync_api import expect

from .conftest import PHONE

PEER = "<img src=x onerror=alert(1)>" + "east" * 20
MESSAGE = {"routing_key": "a", "payload": "b", "payload_encoding": "string", "properties": {}}
# Each page with a text that appears once its data has loaded.
PAGES = {
    "queues": "1 message in total",
    "queues/%2F/orders": "amq.topic",
    "queues/%2F/orders?tab=messages": "Available on the primary",
    "exchanges": "amq.topic",
    "exchanges/%2F/amq.topic": "orders",
    "users": "guest",
    "vhosts": "Messages",
    "policies": "^orders",
    "limits": "max-queues",
    "links": "No shovels",
    "parameters": "cluster_name",
}
# Sorting, filters and time ranges are buttons too.
ACTIONS = "main button:visible:enabled:not(.order, [aria-pressed])"


@pytest.fixture
def pair(binary, tmp_path):
    with (
        pairs.cluster(binary, tmp_path / "east", size=1, shards=2) as east,
        pairs.cluster(binary, tmp_path / "west", size=1, shards=2) as west,
    ):
        for method, path, body in [
            ("PUT", "/cluster-name", {"name": PEER}),
            ("PUT", "/queues/%2F/orders", {"durable": True}),
            ("POST", "/bindings/%2F/e/amq.topic/q/orders", {"routing_key": "#"}),
            ("PUT", "/policies/%2F/cap", {"pattern": "^orders", "definition": {"max-length": 9}}),
            ("PUT", "/vhost-limits/%2F/max-queues", {"value": 9}),
            ("POST", "/exchanges/%2F/amq.topic/publish", MESSAGE),
        ]:
            assert http(east.nodes[0], method, path, body)[0] < 300, path
        pairs.pair(east, west)
        yield east.nodes[0], west.nodes[0]


def fact(page, label):
    return page.locator(".card.standby").get_by_text(label, exact=True).locator("+ dd")


def picture(page, name):
    if folder := os.environ.get("WARREN_PICTURES"):
        page.screenshot(path=f"{folder}/{name}.png", full_page=True)


def test_a_standby_is_read_only_until_it_is_promoted(pair, window):
    primary, standby = (window(node).login() for node in pair)
    for here, role in ((primary, "Primary"), (standby, "Standby")):
        expect(fact(here.page, "Role")).to_have_text(role)
        expect(fact(here.page, "Lag")).to_have_text(re.compile(r"\d m?s"))
        expect(fact(here.page, "Last cut")).to_have_text(re.compile(r"\d:\d\d:\d\d"))
        expect(here.page.locator(".health")).to_contain_text("Healthy")
        picture(here.page, role)
    expect(primary.page.locator(".notice")).to_have_count(0)
    page = standby.page
    expect(fact(page, "Peer")).to_have_text(PEER)
    expect(fact(page, "Peer's addresses")).to_have_text(f"127.0.0.1:{pair[0].cluster_port}")
    desk = page.viewport_size
    page.set_viewport_size(PHONE)
    page.wait_for_function(f"() => document.documentElement.scrollWidth <= {PHONE['width']}")
    picture(page, "phone")
    page.set_viewport_size(desk)

    actions = set(page.locator(ACTIONS).all_inner_texts())
    for address, text in PAGES.items():
        standby.open(address)
        expect(page.locator("main")).to_contain_text(text)
        expect(page.locator("main .loading")).to_have_count(0)
        expect(page.locator(".notice")).to_contain_text("Standby cluster")
        expect(page.locator("main .state.bad").or_(page.get_by_text("Request failed"))).to_have_count(0)
        actions |= set(page.locator(ACTIONS).all_inner_texts())
        picture(page, address.replace("/", "-"))
    assert actions == {"Export definitions", "Test"}

    # Open pages follow a swap of the roles without a reload.
    standby.open("queues")
    pairs.promote(pair[1])
    expect(page.get_by_role("button", name="Add a new queue")).to_be_visible()
    expect(page.locator(".notice")).to_have_count(0)
    expect(primary.page.locator(".notice")).to_contain_text("Standby cluster")
    expect(primary.page.get_by_role("button", name="Import definitions")).to_be_hidden()
    primary.page.get_by_role("button", name="Log out").click()
    expect(primary.page.get_by_role("button", name="Log in")).to_be_visible()
