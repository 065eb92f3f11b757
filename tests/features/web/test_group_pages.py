"""Message groups, scheduled messages and paused queues in the management UI."""

import re
import time
import uuid

import pytest
from kit import amqp
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect

from .conftest import PHONE

MARKUP = "<img src=x onerror=alert(1)>"
HOUR_MS = 3_600_000


class Jobs:
    """A queue that is grouped by the header `tenant`, in a virtual host of its own."""

    def __init__(self, node):
        self.node, self.vhost = node, f"groups-{uuid.uuid4().hex[:6]}"
        self.route = f"queues/{self.vhost}/jobs"
        assert http(node, "PUT", f"/vhosts/{self.vhost}", {})[0] == 201
        self.client = amqp.Client(*node.address).login(vhost=self.vhost)
        self.client.confirm_channel(1)
        arguments = {"x-group-by": "header:tenant", "x-message-keys": True}
        self.client.call(1, "queue.declare", queue="jobs", durable=True, arguments=arguments)

    def publish(self, tenant, count=1):
        self.client.publish_confirmed(1, "", "jobs", *[b"job"] * count, headers={"tenant": tenant})

    def schedule(self, key, due_ms):
        headers = {"x-message-key": key, "x-opt-delivery-time": due_ms}
        self.client.publish_confirmed(1, "", "jobs", f"body of {key}".encode(), headers=headers)

    def group(self, key):
        return http(self.node, "GET", f"/{self.route}/groups?key={key}")[1]["items"][0]


@pytest.fixture
def jobs(nodes):
    made = Jobs(nodes[0])
    yield made
    made.client.close()
    http(made.node, "DELETE", f"/vhosts/{made.vhost}")


def confirm(page, action):
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name=action, exact=True).click()
    expect(dialog).to_be_hidden()


def column(page, name):
    return page.locator(f"td.c-{name}")


def test_groups_are_sorted_and_filtered(desk, jobs):
    jobs.publish("acme")
    jobs.publish("beta", 3)
    jobs.publish("able", 2)
    assert http(jobs.node, "PUT", f"/{jobs.route}/groups/pause", {"key": "able"})[0] == 204
    page = desk.open(jobs.route, "jobs")
    page.get_by_role("link", name="Groups").click()
    expect(column(page, "key")).to_have_text(["beta", "able", "acme"])
    page.get_by_role("button", name="Oldest").click()
    expect(column(page, "key")).to_have_text(["acme", "beta", "able"])
    assert jobs.client.get(1, "jobs").content.properties["headers"]["tenant"] == "acme"
    page.get_by_role("button", name="Unacked").click()
    expect(column(page, "unacked")).to_have_text(["1", "0", "0"])
    page.get_by_label("Filter by key prefix").fill("a")
    expect(column(page, "key")).to_have_text(["acme", "able"])
    page.get_by_label("group state").select_option("paused")
    expect(column(page, "key")).to_have_text(["able"])


def test_the_page_of_a_queue_shows_how_long_its_deliveries_have_waited(desk, jobs):
    jobs.publish("acme")
    page = desk.open(jobs.route, "jobs")
    expect(page.get_by_text("Oldest ready message")).to_be_visible()
    fact = page.locator(".facts div", has_text="Delivery wait")
    expect(fact).to_have_count(0)
    assert jobs.client.get(1, "jobs")
    expect(fact).to_contain_text(re.compile(r"\d (ms|s) p95 .* · p99 "))


def test_a_group_is_paused_limited_and_purged(desk, jobs):
    jobs.publish("acme", 3)
    page = desk.open(f"{jobs.route}?tab=groups", "jobs")
    page.get_by_role("button", name="pause group acme").click()
    expect(column(page, "state")).to_have_text(["Paused"])
    assert jobs.client.get(1, "jobs") is None
    page.get_by_role("button", name="resume group acme").click()
    expect(column(page, "state")).to_have_text(["Running"])

    page.get_by_role("button", name="limits of group acme").click()
    page.get_by_label("Concurrency").fill("0")
    page.get_by_label("Rate limit").fill("0.25")
    confirm(page, "Save")
    expect(page.locator(".override")).to_have_text(["unlimited", "0.25/s"])
    page.get_by_role("button", name="limits of group acme").click()
    page.get_by_label("Concurrency").fill("")
    confirm(page, "Save")
    expect(page.locator(".override")).to_have_text(["0.25/s"])

    page.get_by_role("button", name="purge group acme").click()
    confirm(page, "Cancel")
    assert jobs.group("acme")["messages_ready"] == 3
    page.get_by_role("button", name="purge group acme").click()
    confirm(page, "Purge")
    expect(column(page, "ready")).to_have_text(["0"])

    page.get_by_role("button", name="Pause a group …").click()
    page.get_by_role("dialog").get_by_label("Key").fill("future")
    confirm(page, "Pause")
    assert jobs.group("future")["state"] == "paused"


def test_keys_stay_text_and_select_the_right_group(window, session, jobs):
    shown = {
        MARKUP: MARKUP,
        "a\n\x1b\u202eb": r"a\u{a}\u{1b}\u{202e}b",
        b"\xff\x00z": r"\xff\x00z binary",
        b"\xfe\x00z": r"\xfe\x00z binary",
        "k" * 255: "k" * 255,
        "": "(no key)",
    }
    for index, key in enumerate(shown):
        jobs.publish(key, len(shown) - index)
    page = window(jobs.node, storage_state=session, viewport=PHONE).open(f"{jobs.route}?tab=groups", "jobs")
    expect(column(page, "key")).to_have_text(list(shown.values()))
    assert page.locator("img[src=x]").count() == 0
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]
    # The two binary keys are equal after a lossy conversion to UTF-8.
    page.get_by_role("button", name=r"pause group \xfe").click()
    page.get_by_role("button", name="pause group (no key)").click()
    expect(column(page, "state")).to_have_text(["Running"] * 3 + ["Paused", "Running", "Paused"])


def test_scheduled_messages_are_deleted_and_delivered(desk, jobs):
    now_ms = int(time.time() * 1000)
    jobs.schedule("never", 2**63 - 1)
    jobs.schedule(MARKUP, now_ms + 2 * HOUR_MS)
    jobs.schedule("soon", now_ms + HOUR_MS)
    page = desk.open(f"{jobs.route}?tab=scheduled", "jobs")
    expect(column(page, "key")).to_have_text(["soon", MARKUP, "never"])
    expect(column(page, "due")).to_contain_text(["in 5", "in 1 h", "far in the future"])
    page.get_by_role("button", name=re.compile("delete message")).last.click()
    confirm(page, "Delete")
    page.get_by_role("button", name=re.compile("deliver now")).first.click()
    confirm(page, "Deliver now")
    assert eventually(lambda: jobs.client.get(1, "jobs", no_ack=True), "the message").body == b"body of soon"
    page.get_by_role("link", name="Messages", exact=True).click()
    expect(page.locator(".message-list > li")).to_contain_text(["until"])
    page.get_by_role("link", name="Scheduled").click()
    expect(column(page, "key")).to_have_text([MARKUP])


def test_a_queue_is_paused_and_resumed(desk, jobs):
    jobs.publish("acme")
    page = desk.open(jobs.route, "jobs")
    expect(page.locator(".facts")).to_contain_text(re.compile(r"Oldest ready message\d+ s"))
    page.get_by_role("button", name="Pause …").click()
    confirm(page, "Pause")
    expect(page.locator(".notice")).to_contain_text("Paused")
    assert jobs.client.get(1, "jobs") is None
    desk.open(f"queues/{jobs.vhost}?only=paused", "Queues")
    expect(column(page, "state")).to_have_text(["Paused"])
    page.get_by_role("link", name="jobs").click()
    page.get_by_role("button", name="Resume").click()
    expect(page.locator(".notice")).to_have_count(0)
    assert jobs.client.get(1, "jobs", no_ack=True).body == b"job"


def test_a_policy_conflict_is_a_warning(desk, jobs):
    jobs.client.call(1, "queue.declare", queue="urgent", durable=True, arguments={"x-max-priority": 5})
    policy = {"pattern": "^urgent$", "definition": {"group-by": "routing-key"}}
    assert http(jobs.node, "PUT", f"/policies/{jobs.vhost}/fair", policy)[0] == 201
    page = desk.open(f"queues/{jobs.vhost}", "Queues")
    expect(page.get_by_role("row", name="urgent")).to_contain_text("Policy conflict")
    page.get_by_role("link", name="urgent").click()
    expect(page.locator(".notice")).to_contain_text(re.compile("Policy conflict.*max-priority"))


def test_the_groups_and_scheduled_tabs_are_accessible(desk, jobs, axe):
    jobs.publish("acme")
    jobs.schedule("report", int(time.time() * 1000) + HOUR_MS)
    assert http(jobs.node, "PUT", f"/{jobs.route}/pause", {})[0] == 204
    desk.open("", "Overview").evaluate(f"{axe}; undefined")
    for tab, key in [("groups", "acme"), ("scheduled", "report")]:
        page = desk.open(f"{jobs.route}?tab={tab}", "jobs")
        expect(column(page, "key")).to_have_text([key])
        violations = page.evaluate("axe.run(document, { resultTypes: ['violations'] })")["violations"]
        assert [one["id"] for one in violations if one["impact"] in ("serious", "critical")] == []
