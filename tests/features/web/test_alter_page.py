"""Altering a queue in the management UI."""

import uuid

from kit.http import http
from playwright.sync_api import expect


def test_a_queue_is_altered_and_its_old_declaration_is_retired(desk, nodes):
    node, name = nodes[0], f"alter-{uuid.uuid4().hex[:6]}"
    path, old = f"/queues/%2F/{name}", {"x-max-length": 5, "x-note": "<b>7</b>"}
    assert http(node, "PUT", path, {"durable": True, "arguments": old})[0] == 201
    page = desk.open(path[1:], name)
    dialog = page.get_by_role("dialog")
    page.get_by_role("button", name="Alter …").click()
    arguments = dialog.get_by_label("Arguments")
    expect(arguments).to_have_value("x-max-length = 5\nx-note = <b>7</b>")
    arguments.fill("x-note = <b>7</b>\nx-max-priority = 3")
    dialog.get_by_role("button", name="Alter queue").click()
    expect(dialog.get_by_role("alert")).to_contain_text("x-max-priority is fixed")
    arguments.fill("x-note = <b>7</b>\nx-message-ttl = 60000")
    dialog.get_by_label("Type").select_option("quorum")
    dialog.get_by_role("button", name="Alter queue").click()
    expect(dialog).to_be_hidden()
    new = {"x-queue-type": "quorum", "x-message-ttl": 60_000, "x-note": "<b>7</b>"}
    assert http(node, "GET", path)[1]["arguments"] == new

    card = page.locator("section.card", has_text="Old declarations")
    expect(card).to_contain_text("<b>7</b>")
    expect(card).to_contain_text("not since then")
    assert http(node, "PUT", path, {"durable": True, "arguments": old})[0] == 204
    expect(card).not_to_contain_text("not since then")
    card.get_by_role("button", name="Retire …").click()
    dialog.get_by_role("button", name="Retire", exact=True).click()
    expect(card).to_be_hidden()
    assert http(node, "PUT", path, {"durable": True, "arguments": old})[0] == 400
    http(node, "DELETE", path)


def test_the_form_shows_the_effect_and_asks_before_it_removes_messages(desk, nodes):
    node, name = nodes[0], f"alter-{uuid.uuid4().hex[:6]}"
    path = f"/queues/%2F/{name}"
    assert http(node, "PUT", path, {"durable": True})[0] == 201
    message = {"routing_key": name, "payload": "a", "payload_encoding": "string", "properties": {}}
    for _ in range(3):
        assert http(node, "POST", "/exchanges/%2F/amq.default/publish", message)[1]["routed"]
    page = desk.open(path[1:], name)
    dialog = page.get_by_role("dialog")
    page.get_by_role("button", name="Alter …").click()
    dialog.get_by_label("Arguments").fill("x-max-length = 1")
    expect(dialog).to_contain_text("the length limit drops 2 messages")
    dialog.get_by_role("button", name="Alter queue").click()
    assert "x-max-length" not in http(node, "GET", path)[1]["arguments"]
    dialog.get_by_label("Accept the loss of data").check()
    dialog.get_by_role("button", name="Alter queue").click()
    expect(dialog).to_be_hidden()
    assert http(node, "GET", path)[1]["arguments"]["x-max-length"] == 1
    http(node, "DELETE", path)
