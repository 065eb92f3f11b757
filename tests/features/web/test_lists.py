"""Lists, filters and the finder lead to every object, and only to objects that exist."""

import re

from kit import amqp
from kit.http import http
from playwright.sync_api import expect

from .test_pages import do, row


def test_every_binding_of_an_exchange_can_be_reached(desk, place):
    ends = {"source": "audit", "destination": "mails", "destination_type": "queue"}
    bindings = [ends | {"routing_key": f"key-{number:02}", "arguments": {}} for number in range(58)]
    assert http(place.node, "POST", f"/definitions/{place.path}", {"bindings": bindings})[0] < 300
    page = desk.open(f"exchanges/{place.path}/orders", "orders")
    page.get_by_role("link", name="and 10 more").click()
    expect(page.get_by_role("heading", level=1, name="audit")).to_be_visible()
    expect(page.locator(".routes li")).to_have_count(10)
    page.get_by_role("button", name="previous page").click()
    expect(page.locator(".routes li")).to_have_count(50)
    page.get_by_label("Filter by name or routing key").fill("key-57")
    expect(page.locator(".routes li")).to_have_count(1)


def test_a_page_past_the_end_shows_the_last_one(desk, shop):
    for number in ("9", "0", "x"):
        desk.open("cluster", "Cluster")
        page = desk.open(f"exchanges/{shop.path}?page={number}", "Exchanges")
        expect(page.get_by_role("link", name="orders")).to_be_visible()


def test_connections_are_filtered_and_sorted_by_what_the_list_shows(desk, place):
    clients = [amqp.Client(*place.node.address).login(vhost=place.vhost, name=name) for name in "cab"]
    page = desk.open(f"connections?search={place.path}", "Connections")
    page.get_by_role("button", name="Name", exact=True).click()
    expect(page.locator("tbody a")).to_have_text(["a", "b", "c"])
    page.get_by_role("button", name="From client").click()
    expect(page).to_have_url(re.compile("sort=recv_oct_details.rate"))
    # The mechanism is not shown.
    assert http(place.node, "GET", f"/vhosts/{place.path}/connections")[1][0]["auth_mechanism"] == "PLAIN"
    page.get_by_label("Filter by name").fill("plain")
    expect(page.locator("main")).to_contain_text("No connections match the filter")
    page.get_by_label("Filter by name").fill(f"127.0.0.1:{clients[1].socket.getsockname()[1]}")
    expect(page.locator("tbody a")).to_have_text(["a"])


def test_a_missing_object_has_no_page_and_no_actions(desk, shop):
    for address in (
        f"exchanges/{shop.path}/none",
        f"queues/{shop.path}/none",
        "connections/none",
        "exchanges/none",
        "queues/none",
    ):
        desk.open("cluster", "Cluster")
        page = desk.open(address)
        expect(page.locator("main")).to_contain_text("Not found")
        expect(page.locator("main").locator("button, .card, .tabs")).to_have_count(0)
    expect(desk.open("nodes/none", "Cluster").locator("main")).to_contain_text("The cluster has no node none")


def test_enter_in_the_finder_opens_the_name_that_was_typed(desk, place):
    # The exact name is not on the first page of the names that contain it.
    queues = [{"name": name, "durable": True} for name in [*(f"a{n}.zebra" for n in range(9)), "zebra"]]
    assert http(place.node, "POST", f"/definitions/{place.path}", {"queues": queues})[0] < 300
    page = desk.open(f"queues/{place.path}?name=zebra", "Queues")
    expect(page.locator("tbody tr")).to_have_count(10)
    page.keyboard.press("f")
    page.keyboard.type("a3.z")
    expect(page.locator(".finder li")).to_have_count(1)
    # Enter follows the input at once, so no response can arrive between them.
    page.locator(".finder input").evaluate("""(field) => {
        field.value = "zebra";
        field.dispatchEvent(new Event("input"));
        field.dispatchEvent(new KeyboardEvent("keydown", { key: "Enter" }));
    }""")
    expect(page.get_by_role("heading", level=1)).to_have_text("zebra")


def test_a_pattern_matches_what_the_broker_matches(desk, place):
    page = desk.open("policies", "Policies")
    page.get_by_role("button", name="Add a policy").click()
    dialog, matches = page.get_by_role("dialog"), page.locator(".matches")
    dialog.get_by_label("Virtual host").select_option(place.vhost)
    dialog.get_by_label("Name", exact=True).fill("p")
    for pattern, kind, text in [
        ("^MAILS", "all", "matches no queue or exchange"),
        ("^(log|mails|audit)$", "all", "matches 2 queues, 1 exchange: log, mails, audit"),
        ("^(log|mails|audit)$", "exchanges", "matches 0 queues, 1 exchange: audit"),
        ("(", "all", "invalid regexp '('"),
        ("^(log|mails|audit)$", "streams", "matches 1 queue, 0 exchanges: log"),
    ]:
        dialog.get_by_label("Pattern").fill(pattern)
        dialog.get_by_label("Apply to").select_option(kind)
        expect(matches).to_contain_text(text)
    dialog.get_by_label("Apply to").select_option("queues")
    dialog.get_by_label("Definition").fill("max-length = 1000")
    # Streams do not support this key.
    expect(matches).to_have_text("matches 1 queue, 0 exchanges: mails")
    body = {"pattern": "^(log|mails|audit)$", "apply-to": "queues", "definition": {"max-length": 1000}}
    assert http(place.node, "PUT", f"/policies/{place.path}/p", body)[0] == 201
    queues = http(place.node, "GET", f"/queues/{place.path}")[1]
    assert [queue["name"] for queue in queues if queue.get("policy")] == ["mails"]
    permission = http(
        place.node, "POST", f"/warren/matches/{place.path}", {"pattern": r"^amq\.default$|^LOG"}
    )
    assert permission == (200, {"queues": 0, "total_queues": 5, "exchanges": 1, "names": [""]})


def test_only_other_clients_get_erlang_terms(desk, place):
    page = desk.open(f"queues/{place.path}?use_regex=true&name=(", "Queues")
    expect(page.locator("main")).to_contain_text("not a valid regular expression")
    page = desk.open("policies", "Policies")
    page.get_by_role("button", name="Add a policy").click()
    page.get_by_label("Name", exact=True).fill("p")
    page.get_by_label("Pattern").fill("^none$")
    page.get_by_label("Definition").fill("max-lenght = 5")
    expect(page.get_by_role("dialog")).to_contain_text("Validation failed: 'max-lenght': 5")
    body = {"pattern": "^none$", "definition": {"max-lenght": 5}}
    assert '[{<<"max-lenght">>,5}]' in http(place.node, "PUT", f"/policies/{place.path}/p", body)[1]["reason"]


def test_limits_show_their_usage(desk, place, nodes):
    for limit, value in {"max-queues": 5, "max-connections": 4}.items():
        assert http(place.node, "PUT", f"/vhost-limits/{place.path}/{limit}", {"value": value})[0] == 204
    client = amqp.Client(*nodes[1].address).login(vhost=place.vhost)
    limits = row(desk.open("limits", "Limits"), place.vhost)
    expect(limits.filter(has_text="max-queues")).to_contain_text("5 of 5 Limit reached")
    expect(limits.filter(has_text="max-connections")).to_contain_text("1 of 4")
    client.close()


def test_topic_permissions_are_listed_and_edited(desk, place):
    path = f"/topic-permissions/{place.path}/guest"
    page = desk.open("users", "Users")
    card, dialog = page.locator(".card").filter(has_text="Topic permissions"), page.get_by_role("dialog")

    def add(write):
        card.get_by_role("button", name="Add …").click()
        dialog.locator("[name=user]").select_option("guest")
        dialog.get_by_label("Virtual host").select_option(place.vhost)
        dialog.get_by_label("Topic exchange").fill("orders")
        dialog.get_by_label("write").fill(write)

    add("^eu")
    do(page, "Save")
    expect(row(card, place.vhost)).to_contain_text("^eu")
    add(".*")
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_contain_text("already exists")
    do(page, "Cancel")
    row(card, place.vhost).get_by_role("button", name="Edit …").click()
    dialog.get_by_label("read").fill("^us")
    do(page, "Save")
    assert [(one["write"], one["read"]) for one in http(place.node, "GET", path)[1]] == [("^eu", "^us")]
    row(card, place.vhost).get_by_role("button", name="Clear …").click()
    do(page, "Clear")
    assert http(place.node, "GET", path)[0] == 404
