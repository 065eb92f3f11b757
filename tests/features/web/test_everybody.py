"""Everybody can use the pages: by keyboard, with a screen reader, in the dark, on a phone."""

import pytest
from playwright.sync_api import expect

from .conftest import PHONE

ADDRESSES = {
    "overview": "",
    "queues": "queues/{shop}",
    "queue": "queues/{shop}/billing",
    "messages": "queues/{shop}/mails?tab=messages",
    "find": "find?vhost={shop}&text=e",
    "exchanges": "exchanges/{shop}",
    "exchange": "exchanges/{shop}/orders",
    "cluster": "cluster",
    "timeline": "timeline",
    "connections": "connections",
    "channels": "channels",
    "consumers": "consumers",
    "users": "users",
    "vhosts": "vhosts",
    "policies": "policies",
    "limits": "limits",
    "links": "links",
    "upstreams": "federation-upstreams",
    "parameters": "parameters",
}


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_no_page_shuts_anybody_out(window, nodes, session, shop, axe, scheme):
    here = window(nodes[0], storage_state=session, color_scheme=scheme)
    here.open("", "Overview").evaluate(f"{axe}; undefined")
    # In the dark only the colours are others, and these pages have them all.
    rules = "" if scheme == "light" else "runOnly: ['color-contrast'],"
    names = (
        ADDRESSES if scheme == "light" else ("overview", "queues", "queue", "messages", "exchange", "cluster")
    )
    found = {}
    for name in names:
        page = here.open(ADDRESSES[name].format(shop=shop.path))
        expect(page.locator("main h1")).to_be_visible()
        expect(page.locator(".loading")).to_have_count(0)
        result = page.evaluate(f"axe.run(document, {{ {rules} resultTypes: ['violations'] }})")
        serious = [one for one in result["violations"] if one["impact"] in ("serious", "critical")]
        found |= {
            f"{name}: {one['id']}": [node["html"][:200] for node in one["nodes"][:3]] for one in serious
        }
    assert found == {}


def test_a_phone_shows_every_page_without_moving_it_sideways(window, nodes, session, shop):
    here = window(nodes[0], storage_state=session, viewport=PHONE, color_scheme="dark")
    for name, address in ADDRESSES.items():
        page = here.open(address.format(shop=shop.path))
        expect(page.locator("main h1")).to_be_visible()
        expect(page.locator(".loading")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"], name
    page.get_by_role("button", name="Menu").click()
    page.get_by_role("link", name="Queues").click()
    expect(page.get_by_role("heading", level=1, name="Queues")).to_be_visible()
