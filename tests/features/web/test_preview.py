"""Dialogs show the effect of a change on queues, and a queue's page explains its settings."""

import json

import pytest
from kit.http import http
from playwright.sync_api import expect

from .conftest import Shop


@pytest.fixture
def own_shop(nodes):
    made = Shop(nodes[0])
    for number in range(3):
        made.publish("", "mails", str(number))
    policy = {"pattern": "^(mails|billing)$", "definition": {"message-ttl": 600_000}, "apply-to": "queues"}
    assert http(made.node, "PUT", f"/policies/{made.path}/slow-post", policy)[0] == 201
    yield made
    http(made.node, "DELETE", f"/vhosts/{made.path}")


def effect(page):
    return page.get_by_role("dialog").get_by_label("Effect on queues")


def test_a_policy_shows_its_effect_before_it_is_saved_or_deleted(desk, own_shop):
    page = desk.open("policies", "Policies")
    page.get_by_role("button", name="Add a policy").click()
    page.get_by_label("Virtual host").select_option(own_shop.vhost)
    page.get_by_label("Name", exact=True).fill("<b>cap</b>")
    page.get_by_label("Pattern").fill("^mails$")
    page.get_by_label("Definition").fill("max-length = 1")
    expect(effect(page)).to_contain_text("the length limit drops 2 messages")
    expect(effect(page)).to_contain_text("policy: slow-post → <b>cap</b>")
    page.get_by_label("Definition").fill("max-length = 3")
    expect(effect(page)).to_contain_text("max-length: none → 3")
    expect(effect(page)).not_to_contain_text("drops")
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("row").filter(has_text="slow-post").get_by_role("button", name="Delete …").click()
    expect(effect(page)).to_contain_text("message-ttl: 600000 → 3600000")
    assert [one["name"] for one in http(own_shop.node, "GET", f"/policies/{own_shop.path}")[1]] == [
        "slow-post"
    ]


def test_an_import_shows_its_effect_on_queues(desk, own_shop, tmp_path):
    policy = {"vhost": own_shop.vhost, "name": "cap", "pattern": "^mails$", "definition": {"max-length": 0}}
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps({"policies": [policy]}))
    page = desk.open("", "Overview")
    page.get_by_role("button", name="Import definitions …").click()
    page.get_by_role("dialog").get_by_label("Definitions file").set_input_files(path)
    expect(effect(page)).to_contain_text("the length limit drops 3 messages")


def test_a_queue_shows_its_defaults_and_the_policies_that_do_not_apply(desk, own_shop):
    policy = {"pattern": "^billing$", "definition": {"delivery-limit": 3}, "priority": 9}
    assert http(own_shop.node, "PUT", f"/policies/{own_shop.path}/retries", policy)[0] == 201
    page = desk.open(f"queues/{own_shop.path}/billing", "billing")
    settings = page.locator(".card").filter(has_text="Effective settings")
    expect(settings.get_by_role("row", name="overflow")).to_contain_text("default")
    expect(settings).to_contain_text(
        "policy retries does not apply: classic queues do not support delivery-limit"
    )
