"""What users named or sent stays text."""

import base64
import uuid

import pytest
from kit.http import http
from playwright.sync_api import expect

MARKUP = "<img src=x onerror=alert(1)>"
SCRIPT = "<script>alert(2)</script>"


@pytest.fixture
def hostile(nodes):
    """A virtual host, an exchange, a queue and a user whose names would like to be markup."""
    vhost = f"{SCRIPT}/{uuid.uuid4().hex[:6]}"
    in_path = "".join(f"%{octet:02X}" for octet in vhost.encode())
    name = "".join(f"%{octet:02X}" for octet in MARKUP.encode())
    assert http(nodes[0], "PUT", f"/vhosts/{in_path}", {"description": MARKUP})[0] == 201
    assert (
        http(nodes[0], "PUT", f"/queues/{in_path}/{name}", {"arguments": {MARKUP: SCRIPT}, "durable": True})[
            0
        ]
        == 201
    )
    assert http(nodes[0], "PUT", f"/exchanges/{in_path}/{name}", {"type": "fanout"})[0] == 201
    binding = {"routing_key": SCRIPT, "arguments": {MARKUP: "javascript:alert(3)"}}
    assert http(nodes[0], "POST", f"/bindings/{in_path}/e/{name}/q/{name}", binding)[0] == 201
    assert http(nodes[0], "PUT", f"/users/{name}", {"password": "x", "tags": SCRIPT})[0] == 201
    yield in_path, name
    assert http(nodes[0], "DELETE", f"/vhosts/{in_path}")[0] == 204
    assert http(nodes[0], "DELETE", f"/users/{name}")[0] == 204


def test_names_stay_text_on_every_page(desk, hostile):
    vhost, name = hostile
    for address in (
        "", "queues", f"queues/{vhost}", f"queues/{vhost}/{name}", "exchanges", f"exchanges/{vhost}/{name}",
        "users", "vhosts", "policies", "limits", f"queues?name={name}", f"nothing/{name}",
    ):  # fmt: skip
        page = desk.open(address)
        expect(page.locator("main")).not_to_be_empty()
        expect(page.locator(".loading")).to_have_count(0)
        assert page.locator("img[src=x], main script").count() == 0, address
    page = desk.open(f"queues/{vhost}/{name}", MARKUP)
    expect(page.locator("main")).to_contain_text(SCRIPT)
    page = desk.open("users", "Users")
    expect(page.locator("main")).to_contain_text(MARKUP)


def test_the_timeline_shows_names_as_text_and_filters_them(desk, hostile, nodes):
    vhost, name = hostile
    assert http(nodes[1], "DELETE", f"/queues/{vhost}/{name}/contents")[0] == 204
    desk.open(f"queues/{vhost}/{name}", MARKUP).get_by_role("link", name="Recent events").click()
    rows = desk.page.get_by_role("region", name="timeline").locator("tbody tr")
    # On a busy machine, a change of the queue's leader may be newer.
    expect(rows.filter(has_text=f"Queue '{MARKUP}' purged")).to_contain_text(SCRIPT)
    page = desk.open("timeline", "Timeline")
    page.get_by_label("kind").select_option("restart")
    expect(rows.locator("td.c-kind")).to_have_text(["Restart"] * len(nodes))


def test_bodies_stay_text_however_long_and_strange(desk, hostile, nodes):
    vhost, name = hostile
    bodies = [
        f"{MARKUP}{SCRIPT}",
        "\x1b[31mred\x1b]0;title\x07\x00",
        '{"a": "<b>bold</b>", "n": [1, 2]}',
        "x" * 10_000_000,
    ]
    for body in bodies:
        publish = {
            "routing_key": MARKUP,
            "payload": base64.b64encode(body.encode()).decode(),
            "payload_encoding": "base64",
            "properties": {"headers": {MARKUP: SCRIPT}, "type": MARKUP},
        }
        assert http(nodes[0], "POST", f"/exchanges/{vhost}/amq.default/publish", publish)[0] == 200
    page = desk.open(f"queues/{vhost}/{name}?tab=messages", MARKUP)
    mails = page.locator(".message-list > li")
    expect(mails).to_have_count(len(bodies))
    expect(mails.nth(0).locator("pre")).to_have_text(bodies[0])
    expect(mails.nth(1).locator("pre")).to_have_text("␛[31mred␛]0;title␇␀")
    expect(mails.nth(2).locator("pre")).to_contain_text('"a": "<b>bold</b>"')
    expect(mails.nth(3)).to_contain_text("of 10 MB")
    assert len(mails.nth(3).locator("pre").inner_text()) < 100_000
    assert page.locator("img[src=x], main script").count() == 0
