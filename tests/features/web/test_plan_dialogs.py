"""The dialogs for policies, alterations and groups' limits do what their plans show."""

import uuid

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect

LAPTOP = {"width": 1280, "height": 800}
ACCEPT = "Accept the loss of data"


class Tenant:
    """A virtual host whose queue `jobs` has one group of 20 messages."""

    def __init__(self, node):
        self.node, self.vhost = node, f"plans-{uuid.uuid4().hex[:6]}"
        self.queue = f"/queues/{self.vhost}/jobs"
        assert http(node, "PUT", f"/vhosts/{self.vhost}", {})[0] == 201
        self.client = amqp.Client(*node.address).login(vhost=self.vhost)
        self.client.confirm_channel(1)
        arguments = {"x-group-by": "header:tenant"}
        self.client.call(1, "queue.declare", queue="jobs", durable=True, arguments=arguments)
        self.client.publish_confirmed(1, "", "jobs", *[b"job"] * 20, headers={"tenant": "acme"})

    def ready(self):
        return self.client.ready(1, "jobs")

    def policies(self):
        return {
            one["name"]: one["definition"] for one in http(self.node, "GET", f"/policies/{self.vhost}")[1]
        }

    def set_policy(self, name, pattern, definition):
        body = {"pattern": pattern, "definition": definition}
        assert http(self.node, "PUT", f"/policies/{self.vhost}/{name}", body)[0] in (201, 204)


@pytest.fixture
def tenant(nodes):
    # The browser uses the first node, so the other user's changes arrive through another one.
    made = Tenant(nodes[1])
    yield made
    made.client.close()
    http(made.node, "DELETE", f"/vhosts/{made.vhost}")


def submit(dialog, action):
    dialog.get_by_role("button", name=action, exact=True).click()


def test_a_policys_loss_is_in_view_and_enter_does_not_accept_it(window, nodes, session, tenant):
    page = window(nodes[0], storage_state=session, viewport=LAPTOP).open("policies", "Policies")
    page.get_by_role("button", name="Add a policy").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Virtual host").select_option(tenant.vhost)
    dialog.get_by_label("Name", exact=True).fill("cap")
    dialog.get_by_label("Pattern").fill("^jobs$")
    dialog.get_by_label("Definition").fill("max-length = 2")
    for text in "the length limit drops 18 messages", "Changes 1 queue", ACCEPT:
        expect(dialog.get_by_text(text)).to_be_in_viewport(ratio=1)
    expect(dialog.get_by_role("button", name="Add policy")).to_be_in_viewport(ratio=1)
    submit(dialog, "Add policy")
    dialog.get_by_label(ACCEPT).check()
    dialog.get_by_label("Pattern").press("Enter")
    expect(dialog.get_by_role("button", name="Add policy")).to_be_enabled()
    assert (tenant.policies(), tenant.ready()) == ({}, 20)
    submit(dialog, "Add policy")
    expect(dialog).to_be_hidden()
    eventually(lambda: tenant.ready() == 2, "the messages are dropped")


def test_deleting_a_federation_policy_warns_and_stops_if_it_has_changed(desk, tenant):
    name = f"federate-{tenant.vhost}"
    assert http(tenant.node, "PUT", f"/exchanges/{tenant.vhost}/events", {"type": "topic"})[0] == 201
    tenant.set_policy(name, "^events$", {"federation-upstream": "old"})
    page = desk.open("policies", "Policies")
    page.get_by_role("row").filter(has_text=name).get_by_role("button", name="Delete …").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("those that wait in the link's queue stay there")
    dialog.get_by_label(ACCEPT).check()
    tenant.set_policy(name, "^(events|jobs)$", {"federation-upstream": "old"})
    submit(dialog, "Delete")
    expect(dialog.get_by_role("alert")).to_contain_text("the plan has changed")
    expect(dialog).to_contain_text("Changes 1 queue")
    expect(dialog.get_by_label(ACCEPT)).not_to_be_checked()
    assert list(tenant.policies()) == [name]
    dialog.get_by_label(ACCEPT).check()
    submit(dialog, "Delete")
    expect(dialog).to_be_hidden()
    assert tenant.policies() == {}


def test_an_alteration_keeps_another_users_conversion(desk, tenant):
    page = desk.open(tenant.queue[1:], "jobs")
    page.get_by_role("button", name="Alter …").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Arguments").fill("x-group-by = header:tenant\nx-message-ttl = 600000")
    expect(dialog).to_contain_text("message-ttl: none → 600000")
    assert http(tenant.node, "POST", f"/warren{tenant.queue}/alter", {"type": "quorum"})[0] == 200
    submit(dialog, "Alter queue")
    expect(dialog.get_by_role("alert")).to_contain_text("the plan has changed")
    assert "x-message-ttl" not in http(tenant.node, "GET", tenant.queue)[1]["arguments"]
    submit(dialog, "Alter queue")
    expect(dialog).to_be_hidden()
    queue = http(tenant.node, "GET", tenant.queue)[1]
    assert (queue["type"], queue["arguments"]["x-message-ttl"]) == ("quorum", 600_000)


def test_a_groups_limit_drops_messages_only_with_consent(desk, tenant):
    page = desk.open(f"{tenant.queue[1:]}?tab=groups", "jobs")
    page.get_by_role("button", name="limits of group acme").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Max length").fill("2")
    expect(dialog).to_contain_text("the length limit drops 18 messages")
    submit(dialog, "Save")
    expect(dialog.get_by_label(ACCEPT)).to_be_focused()
    assert tenant.ready() == 20
    dialog.get_by_label(ACCEPT).check()
    submit(dialog, "Save")
    expect(dialog).to_be_hidden()
    eventually(lambda: tenant.ready() == 2, "the messages are dropped")


def test_adding_a_policy_never_replaces_one(desk, tenant):
    tenant.set_policy("cap", "^jobs$", {"max-length": 50})
    page = desk.open("policies", "Policies")
    page.get_by_role("button", name="Add a policy").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Virtual host").select_option(tenant.vhost)
    dialog.get_by_label("Name", exact=True).fill("cap")
    dialog.get_by_label("Pattern").fill("^other$")
    dialog.get_by_label("Definition").fill("max-length = 70")
    submit(dialog, "Add policy")
    expect(dialog.get_by_role("alert")).to_contain_text("already exists")
    assert tenant.policies() == {"cap": {"max-length": 50}}
