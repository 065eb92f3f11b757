"""Dialogs whose object another user changes while they are open, and dialogs with wrong input."""

import re
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from kit.http import http
from playwright.sync_api import Locator, Page, expect

from .conftest import Shop, Window


def press(scope: Page | Locator, name: str) -> None:
    scope.get_by_role("button", name=name, exact=True).first.click()


def row(page: Page, text: str) -> Locator:
    """The dialog makes the page inert, so its rows have no role."""
    return page.locator("main tr").filter(has_text=text)


@pytest.fixture
def name(nodes: Any) -> Iterator[str]:
    made = f"two-{uuid.uuid4().hex[:8]}"
    yield made
    for kind in ("users", "vhosts", "global-parameters"):
        http(nodes[0], "DELETE", f"/{kind}/{made}")


def test_an_update_does_not_turn_a_row_into_another_object(desk: Window) -> None:
    page = desk.open("policies", "Policies")
    # If a list keeps its length, the server sends the new fields of each row instead of a new list.
    moved = page.evaluate(
        """async () => {
            const { apply } = await import("./core/live.js");
            const before = { items: [{ name: "b" }, { name: "c", idle: true }] };
            const renames = [[["items", 0, "name"], "a"], [["items", 1, "name"], "b"]];
            const after = apply(before, [...renames, [["items", 1, "idle"]]]);
            return [before.items, after.items];
        }"""
    )
    assert moved == [[{"name": "b"}, {"name": "c", "idle": True}], [{"name": "a"}, {"name": "b"}]]


def test_an_alteration_keeps_a_change_that_the_page_has_received(desk: Window, place: Shop) -> None:
    queue = f"/queues/{place.path}/archive"
    page = desk.open(queue[1:], "archive")
    press(page, "Alter …")
    change = {"type": "quorum", "set": {"x-max-length": 500}}
    assert http(place.node, "POST", f"/warren{queue}/alter", change)[0] == 200
    expect(page.locator("main .badge").first).to_have_text("quorum")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Arguments").fill("x-message-ttl = 600000")
    press(dialog, "Alter queue")
    expect(dialog).to_be_hidden()
    altered = http(place.node, "GET", queue)[1]
    assert altered["type"] == "quorum"
    assert altered["arguments"].items() >= {"x-max-length": 500, "x-message-ttl": 600_000}.items()


def test_new_tags_keep_a_password_that_another_user_has_set(desk: Window, nodes: Any, name: str) -> None:
    assert http(nodes[0], "PUT", f"/users/{name}", {"password": "leaked", "tags": "management"})[0] == 201
    page = desk.open("users", "Users")
    press(row(page, name), "Edit …")
    assert http(nodes[0], "PUT", f"/users/{name}", {"password": "new", "tags": "policymaker"})[0] == 204
    expect(row(page, name)).to_contain_text("policymaker")
    dialog = page.get_by_role("dialog")
    dialog.locator("[name=tag-monitoring]").check()
    press(dialog, "Save")
    expect(dialog.get_by_role("alert")).to_contain_text("The password has changed")
    press(dialog, "Save")
    expect(dialog).to_be_hidden()
    assert http(nodes[0], "GET", "/whoami", user=f"{name}:leaked")[0] == 401
    assert "monitoring" in http(nodes[0], "GET", "/whoami", user=f"{name}:new")[1]["tags"]


@pytest.mark.parametrize(
    ("route", "path", "body", "field"),
    [
        ("users", "/users", {"password": "old", "tags": ""}, "password"),
        ("vhosts", "/vhosts", {}, "description"),
        ("parameters", "/global-parameters", {"value": 1}, "value"),
        ("policies", "/policies/{}", {"pattern": "^none$", "definition": {"max-length": 5}}, "priority"),
    ],
)
def test_an_edit_does_not_create_a_deleted_object_again(
    desk: Window, place: Shop, name: str, route: str, path: str, body: Any, field: str
) -> None:
    address = f"{path.format(place.path)}/{name}"
    assert http(place.node, "PUT", address, body)[0] == 201
    page = desk.open(route)
    press(row(page, name), "Edit …")
    dialog = page.get_by_role("dialog")
    expect(dialog.locator(".preview")).to_be_visible()
    assert http(place.node, "DELETE", address)[0] == 204
    dialog.locator(f"[name={field}]").fill("7")
    press(dialog, "Save")
    expect(dialog.get_by_role("alert").last).to_contain_text("does not exist")
    assert http(place.node, "GET", address)[0] == 404


def test_wrong_input_is_refused_and_its_error_ends_with_the_next_input(desk: Window, place: Shop) -> None:
    place.publish("", "mails", "kept")
    page = desk.open(f"queues/{place.path}/mails?tab=messages", "mails")
    page.get_by_role("button", name=re.compile("^Move all")).click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Destination queue").fill("archive")
    dialog.get_by_label("Destination exchange").fill("dead")
    press(dialog, "Move")
    expect(dialog.get_by_role("alert")).to_contain_text("not both")
    dialog.get_by_label("Destination exchange").fill("")
    expect(dialog).not_to_contain_text("not both")
    get = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    assert len(http(place.node, "POST", f"/queues/{place.path}/mails/get", get)[1]) == 1


def test_a_name_that_the_browser_would_resolve_is_refused(desk: Window) -> None:
    page = desk.open("queues", "Queues")
    press(page, "Add a new queue")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name", exact=True).fill("..")
    press(dialog, "Add queue")
    expect(dialog.get_by_role("alert")).to_contain_text("cannot address")
