"""A page offers a user only the actions that the broker would allow."""

import pytest
from kit import amqp
from kit.http import http
from playwright.sync_api import expect

from .test_pages import do, row

ACTIONS = "main button[data-write]:visible"


@pytest.fixture
def staff(window, shop):
    """Logs in a user with a tag and with permissions in the shop."""

    def log_in(tag, configure="", write="", read=""):
        assert http(shop.node, "PUT", "/users/staff", {"password": "p", "tags": tag})[0] == 201
        permissions = {"configure": configure, "write": write, "read": read}
        assert http(shop.node, "PUT", f"/permissions/{shop.path}/staff", permissions)[0] == 201
        return window(shop.node).login("staff", "p")

    yield log_in
    http(shop.node, "DELETE", "/users/staff")


def test_a_reader_gets_only_the_actions_of_its_permissions(staff, shop):
    here = staff("management", write="^orders$", read="^mails$")
    for address, text, actions in [
        (f"queues/{shop.path}/mails", "order.#", ["Purge …"]),
        (f"queues/{shop.path}/billing", "order.paid", []),
        (f"exchanges/{shop.path}/orders", "order.paid", ["Publish message …"]),
        ("queues", "graveyard", []),
        ("policies", "Operator policies", []),
    ]:
        page = here.open(address)
        expect(page.locator("main")).to_contain_text(text)
        expect(page.locator(ACTIONS)).to_have_text(actions)
    assert http(shop.node, "DELETE", f"/queues/{shop.path}/billing/contents", user="staff:p")[0] == 401


def test_a_monitor_cannot_close_the_connections_of_others(staff, shop):
    client = amqp.Client(*shop.node.address).login(vhost=shop.vhost, name="watched")
    page = staff("monitoring").open("connections?search=watched", "Connections")
    expect(row(page, "watched")).to_be_visible()
    expect(page.locator("tbody input")).to_have_count(0)
    page.get_by_role("link", name="watched").click()
    expect(page.locator("main")).to_contain_text("Heartbeat")
    expect(page.locator(ACTIONS)).to_have_count(0)
    client.close()


def test_a_policymaker_finds_and_deletes_a_shovel(staff, shop):
    uri, path = f"amqp:///{shop.path}", f"/parameters/shovel/{shop.path}/theirs"
    value = {"src-uri": uri, "src-queue": "made-1", "dest-uri": uri, "dest-queue": "made-2"}
    page = staff("policymaker", ".*", ".*", ".*").page
    assert http(shop.node, "PUT", path, {"value": value}, user="staff:p")[0] == 201
    page.get_by_role("link", name="Shovels and federation").click()
    expect(row(page, "theirs")).to_contain_text("made-2")
    # The state needs the monitoring tag.
    expect(row(page, "theirs")).to_contain_text("unknown")
    row(page, "theirs").get_by_role("button", name="Delete …").click()
    do(page, "Delete")
    assert http(shop.node, "GET", path)[0] == 404
    for queue in ("made-1", "made-2"):
        http(shop.node, "DELETE", f"/queues/{shop.path}/{queue}")
