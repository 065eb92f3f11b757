"""The dialogs that add, overwrite and delete objects, judged by the broker's state afterwards."""

import re
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import Locator, Page, Route, expect

from .conftest import Window

ALL = {"configure": ".*", "write": ".*", "read": ".*"}


@dataclass
class Tenant:
    """A virtual host, and a user of the same name."""

    node: Any
    name: str

    def put(self, path: str, body: Any) -> None:
        assert http(self.node, "PUT", path.format(self.name), body)[0] in (201, 204)

    def get(self, path: str) -> Any:
        status, body = http(self.node, "GET", path.format(self.name))
        return body if status == 200 else None

    def queue(self, name: str, messages: int = 0, arguments: Any = None) -> None:
        self.put(f"/queues/{{}}/{name}", {"durable": True, "arguments": arguments or {}})
        body = {"routing_key": name, "payload": "", "payload_encoding": "string", "properties": {}}
        for _ in range(messages):
            assert http(self.node, "POST", f"/exchanges/{self.name}/amq.default/publish", body)[1]["routed"]

    def bind(self, exchange: str, queue: str, key: str) -> None:
        path = f"/bindings/{self.name}/e/{exchange}/q/{queue}"
        assert http(self.node, "POST", path, {"routing_key": key})[0] == 201

    def queues(self) -> list[str]:
        return [queue["name"] for queue in self.get("/queues/{}")]


@pytest.fixture
def tenant(nodes: Any) -> Iterator[Tenant]:
    made = Tenant(nodes[0], f"t{uuid.uuid4().hex[:8]}")
    made.put("/vhosts/{}", {"description": "kept"})
    made.put("/users/{}", {"password": "kept", "tags": "policymaker"})
    yield made
    for kind in ("vhosts", "users", "global-parameters"):
        http(made.node, "DELETE", f"/{kind}/{made.name}")


def press(scope: Page | Locator, name: str) -> None:
    scope.get_by_role("button", name=name, exact=True).first.click()


def dialog(page: Page) -> Locator:
    return page.get_by_role("dialog")


def row(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


def submit(page: Page, action: str) -> None:
    press(dialog(page), action)
    expect(dialog(page)).to_be_hidden()


def refused(page: Page, action: str, reason: str) -> None:
    press(dialog(page), action)
    expect(dialog(page).get_by_role("alert").last).to_contain_text(reason)
    press(dialog(page), "Cancel")


def shovel(vhost: str, source: str) -> dict[str, Any]:
    uri = f"amqp:///{vhost}"
    return {"value": {"src-uri": uri, "src-queue": source, "dest-uri": uri, "dest-queue": "target"}}


def test_add_never_overwrites(desk: Window, tenant: Tenant) -> None:
    name = tenant.name
    tenant.queue(name)
    tenant.put("/exchanges/{0}/{0}", {"durable": True})
    tenant.put("/global-parameters/{}", {"value": 1})
    tenant.put("/parameters/shovel/{0}/{0}", shovel(name, name))
    tenant.put("/parameters/federation-upstream/{0}/{0}", {"value": {"uri": "amqp://"}})
    tenant.put("/policies/{0}/{0}", {"pattern": "^none$", "definition": {"max-length": 1}})
    tenant.put("/vhost-limits/{}/max-queues", {"value": 50})
    eventually(lambda: "target" in tenant.queues(), "the shovel has declared its destination")
    before = http(tenant.node, "GET", "/definitions")
    for address, title, button, fields, action in [
        ("users", "Users", "Add a user", {"password": "other"}, "Add user"),
        ("vhosts", "Virtual hosts", "Add a new virtual host", {}, "Add virtual host"),
        (f"queues/{name}", "Queues", "Add a new queue", {}, "Add queue"),
        ("exchanges", "Exchanges", "Add a new exchange", {}, "Add exchange"),
        ("links", "Shovels", "Add a new shovel", {"from": "a", "to": "b"}, "Add shovel"),
        ("federation-upstreams", "upstreams", "Add a new upstream", {"uri": "amqp:///other"}, "Add upstream"),
        ("parameters", "Parameters", "Add …", {"value": "2"}, "Save"),
        (
            "policies",
            "Policies",
            "Add a policy",
            {"pattern": "^x$", "definition": "max-length = 2"},
            "Add policy",
        ),
        ("limits", "Limits", "Add …", {"value": "2"}, "Save"),
    ]:
        page = desk.open(address, title)
        press(page, button)
        expect(dialog(page)).to_be_visible()
        for select in dialog(page).locator("select[name=vhost], select[name=owner]").all():
            select.select_option(name)
        for field, value in (fields if address == "limits" else {"name": name} | fields).items():
            dialog(page).locator(f"[name={field}]").fill(value)
        refused(page, action, "already exists")
    assert http(tenant.node, "GET", "/definitions") == before


@pytest.mark.parametrize("kind", ["user", "shovel"])
def test_one_of_several_concurrent_additions_succeeds(nodes: Any, tenant: Tenant, kind: str) -> None:
    name = tenant.name
    assert http(tenant.node, "DELETE", f"/users/{name}")[0] == 204
    path = f"/users/{name}" if kind == "user" else f"/parameters/shovel/{name}/mover"

    def add(index: int) -> Any:
        body = {"tags": f"q{index}"} if kind == "user" else shovel(name, f"q{index}")
        return http(nodes[index % 3], "PUT", path, body, headers={"if-none-match": "*"})[0]

    with ThreadPoolExecutor(6) as pool:
        statuses = list(pool.map(add, range(6)))
    assert sorted(statuses) == [201] + [412] * 5
    assert f"'q{statuses.index(201)}'" in repr(tenant.get(path))
    if kind == "shovel":
        eventually(lambda: tenant.get("/shovels/{}")[0]["state"] == "running", "the shovel has its owner")


def test_set_permissions_starts_from_the_current_patterns(desk: Window, tenant: Tenant) -> None:
    restricted = {"configure": "", "write": "^a$", "read": "^b$"}
    tenant.put("/permissions/{0}/{0}", restricted)
    page = desk.open(f"users?name={tenant.name}", "Users")
    press(page, "Set permissions …")
    for vhost, pattern in (tenant.name, "^a$"), ("/", ".*"), (tenant.name, "^a$"):
        dialog(page).get_by_label("Virtual host").select_option(vhost)
        expect(dialog(page).locator("[name=write]")).to_have_value(pattern)
    submit(page, "Save")
    assert tenant.get("/users/{}/permissions") == [{"user": tenant.name, "vhost": tenant.name, **restricted}]

    page.get_by_title("Edit permissions").click()
    dialog(page).locator("[name=read]").fill("^c$")
    expect(dialog(page)).to_contain_text("the read pattern: '^b$' -> '^c$'")
    expect(dialog(page).locator("select")).to_have_count(0)
    tenant.put("/permissions/{0}/{0}", restricted | {"read": "^d$"})
    press(dialog(page), "Save")
    expect(dialog(page)).to_contain_text("the read pattern: '^d$' -> '^c$'")
    assert tenant.get("/permissions/{0}/{0}")["read"] == "^d$"
    submit(page, "Save")
    assert tenant.get("/permissions/{0}/{0}")["read"] == "^c$"


def test_the_only_administrator_keeps_their_account(desk: Window, nodes: Any) -> None:
    users = http(nodes[0], "GET", "/users")[1]
    assert [user["name"] for user in users if "administrator" in user["tags"]] == ["guest"]
    page = desk.open("users?name=guest", "Users")
    press(row(page, "administrator"), "Delete …")
    refused(page, "Delete", "only administrator")
    press(row(page, "administrator"), "Edit …")
    dialog(page).locator("[name=tag-administrator]").uncheck()
    refused(page, "Save", "only administrator")
    assert http(nodes[0], "GET", "/users")[1] == users


def test_deletions_name_the_shovel_that_stops_and_its_backlog(desk: Window, tenant: Tenant) -> None:
    name = tenant.name
    tenant.put("/permissions/{0}/{0}", ALL)
    tenant.queue("source", 3)
    tenant.queue("target", arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
    path = f"/parameters/shovel/{name}/mover"
    assert http(tenant.node, "PUT", path, shovel(name, "source"), user=f"{name}:kept")[0] == 201
    page = desk.open(f"users?name={name}", "Users")
    press(row(page, "policymaker"), "Delete …")
    expect(dialog(page)).to_contain_text(f"shovel 'mover' in vhost '{name}' stops")
    submit(page, "Delete")
    assert tenant.get("/users/{}") is None
    desk.open("links", "Shovels")
    press(row(page, name), "Delete …")
    expect(dialog(page)).to_contain_text("keeps 3 messages")
    submit(page, "Delete")
    assert tenant.get(path) is None
    eventually(lambda: tenant.get("/queues/{}/source")["messages"] == 3, "the source has its messages")


def test_deletions_name_the_routes_that_lose_their_destination(desk: Window, tenant: Tenant) -> None:
    tenant.put("/exchanges/{}/dead", {"type": "topic", "durable": True})
    tenant.queue("work", arguments={"x-dead-letter-exchange": "dead"})
    tenant.queue("all", 2)
    tenant.queue("paid")
    tenant.bind("dead", "all", "order.#")
    tenant.bind("dead", "paid", "order.paid.*")
    page = desk.open(f"exchanges/{tenant.name}/dead", "dead")
    press(page, "unbind all")
    expect(dialog(page)).to_contain_text("loses its last destination for binding key 'order.#'")
    press(dialog(page), "Cancel")
    press(page, "unbind paid")
    expect(dialog(page)).to_contain_text("1 selected")
    expect(dialog(page)).not_to_contain_text("last destination")
    submit(page, "Unbind")
    assert [one["destination"] for one in tenant.get("/exchanges/{}/dead/bindings/source")] == ["all"]
    press(page, "Delete …")
    expect(dialog(page)).to_contain_text("the dead letters of queue 'work' lose their destination")
    press(dialog(page), "Cancel")
    desk.open(f"queues/{tenant.name}/all", "all")
    press(page, "Delete …")
    page.get_by_label("Only if it is empty").uncheck()
    expect(dialog(page)).to_contain_text("removes 2 messages")
    expect(dialog(page)).to_contain_text("last destination; it receives the dead letters of queue 'work'")
    submit(page, "Delete")
    assert tenant.queues() == ["paid", "work"]


def test_bulk_delete_reports_the_queues_that_it_has_left(desk: Window, tenant: Tenant) -> None:
    for name in ("a", "b", "c"):
        tenant.queue(name, 2)
        tenant.bind("amq.fanout", name, "")
    page = desk.open(f"queues/{tenant.name}", "Queues")
    expect(page.locator("tbody tr")).to_have_count(3)
    page.get_by_label("all on this page").check()
    press(page, "Delete …")
    expect(dialog(page).get_by_text("removes 2 messages")).to_have_count(3)
    expect(dialog(page)).to_contain_text("exchange 'amq.fanout' loses its last destination")
    for name in ("a", "b"):
        assert http(tenant.node, "DELETE", f"/queues/{tenant.name}/{name}")[0] == 204
    tenant.queue("b", 1)
    press(dialog(page), "Delete")
    expect(dialog(page)).to_contain_text("1 of 3 queues deleted")
    left = page.get_by_role("list", name="not deleted")
    expect(left).to_contain_text(re.compile("a in .*no longer exists.*b in .*has changed"))
    assert tenant.queues() == ["b"]


def test_cancel_stops_a_bulk_delete(desk: Window, tenant: Tenant) -> None:
    for name in ("a", "b", "c"):
        tenant.queue(name)
    page = desk.open(f"queues/{tenant.name}", "Queues")
    expect(page.locator("tbody tr")).to_have_count(3)
    page.get_by_label("all on this page").check()
    press(page, "Delete …")
    held: list[Route] = []

    def hold(route: Route) -> None:
        held.append(route)

    page.route(re.compile(r"/api/queues/.*plan="), hold)
    with page.expect_request(re.compile("plan=")):
        press(dialog(page), "Delete")
    press(dialog(page), "Cancel")
    expect(dialog(page)).to_have_count(0)
    held[0].continue_()
    expect(page.get_by_role("list", name="not deleted").get_by_text("cancelled")).to_have_count(2)
    assert tenant.queues() == ["b", "c"]


def test_force_close_takes_only_the_named_connections(desk: Window, tenant: Tenant) -> None:
    clients = [amqp.Client(*tenant.node.address).login(vhost=tenant.name) for _ in range(3)]
    ports = [client.socket.getsockname()[1] for client in clients]
    page = desk.open(f"connections?search={tenant.name}", "Connections")
    expect(page.locator("tbody tr")).to_have_count(3)
    page.get_by_label("all on this page").check()
    page.locator("[data-search]").fill(f":{ports[0]}")
    expect(page.locator("tbody tr")).to_have_count(1)
    expect(page.locator(".selection-bar")).to_have_count(0)
    page.locator("tbody input").check()
    press(page, "Force close …")
    expect(dialog(page).get_by_role("listitem")).to_contain_text([f":{ports[0]} "])
    submit(page, "Force close")
    assert clients[0].recv().name == "connection.close"
    for client in clients[1:]:
        client.channel(1)
        client.close()


def test_the_removal_of_a_node_names_the_lost_redundancy(desk: Window, nodes: Any) -> None:
    page = desk.open("cluster", "Cluster")
    press(page.locator(".node").filter(has_text="n3"), "Remove …")
    expect(dialog(page)).to_contain_text("tolerates no node failure")
    press(dialog(page), "Cancel")
    assert [node["duty"] for node in http(nodes[0], "GET", "/nodes")[1]] == ["full"] * 3


def test_publish_sets_a_field_or_refuses_it(desk: Window, tenant: Tenant) -> None:
    tenant.queue("inbox")
    page = desk.open(f"queues/{tenant.name}/inbox", "inbox")
    for field, line, reason in [
        ("headers", "tenant: acme", "name = value"),
        ("headers", "token: YQ==", "name = value"),
        ("properties", "colour = red", "not a property"),
    ]:
        press(page, "Publish message …")
        page.fill(f"dialog [name={field}]", line)
        refused(page, "Publish message", reason)
    press(page, "Publish message …")
    page.fill("dialog [name=properties]", "content-type = text/plain")
    submit(page, "Publish message")
    [message] = tenant.get("/warren/queues/{}/inbox/messages")["messages"]
    assert message["properties"]["content_type"] == "text/plain"
