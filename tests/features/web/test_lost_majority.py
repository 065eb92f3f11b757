"""The management UI on a node that has lost its peers: figures are unknown, and nothing looks healthy."""

import re
import time

import pytest
from kit import cluster as clusters
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect

UNKNOWN = "\N{EN DASH}"
# Records every text of the health summary, so that a brief state is not missed.
WATCH_HEALTH = """() => {
    const aside = document.querySelector("aside");
    window.healthTexts = [];
    new MutationObserver(() => window.healthTexts.push(aside.querySelector(".health").textContent))
        .observe(aside, { subtree: true, childList: true, characterData: true });
}"""


@pytest.fixture
def nodes(binary, tmp_path):
    made = clusters.Cluster(binary, tmp_path)
    for node in made.nodes:
        node.options = ["--shards", "2"]
    with made:
        yield made.nodes


@pytest.mark.limit(240)
def test_without_a_majority_figures_are_unknown_and_log_out_works(nodes, window):
    survivor, *others = nodes
    assert http(survivor, "PUT", "/queues/%2F/jobs", {"durable": True})[0] == 201
    message = {"routing_key": "jobs", "payload": "x", "payload_encoding": "string", "properties": {}}
    assert http(survivor, "POST", "/exchanges/%2F/amq.default/publish", message)[0] == 200
    desk = window(survivor).login()
    page, health = desk.page, desk.page.locator(".health")
    expect(health).to_contain_text("1 queued")
    (cookie,) = desk.context.cookies()
    page.evaluate(WATCH_HEALTH)

    for node in others:
        node.kill()
    expect(health).to_contain_text("the majority is lost")
    expect(health).to_contain_text("Queued messages unknown")
    main = page.locator("main")
    expect(main).to_contain_text("The totals are unknown")
    expect(main.get_by_text("Unknown: some queues do not respond")).to_have_count(2)
    expect(main.locator(".totals b")).to_have_text(["1", "7", UNKNOWN, UNKNOWN, UNKNOWN])
    expect(main.locator("warren-plot b")).to_have_text([UNKNOWN] * 5)
    expect(main.locator(".node").filter(has_text="No majority")).to_have_count(1)
    expect(page.locator(".state.good")).to_have_count(0)
    # Longer than the silence after which the page reports a lost connection.
    time.sleep(8)
    for address, title, text in [
        ("cluster", "Cluster", "3 shards without a leader"),
        ("queues", "Queues", "Unavailable"),
        ("connections", "Connections", re.compile("No response from (n2, n3|n3, n2)")),
    ]:
        desk.open(address, title)
        expect(main).to_contain_text(text)
        expect(page.locator(".state.good")).to_have_count(0)
    assert [text for text in page.evaluate("window.healthTexts") if "Disconnected" in text] == []

    overview = http(survivor, "GET", "/overview")[1]
    assert (overview["queue_totals"], overview["message_stats"]) == ({}, {})
    assert "messages" not in http(survivor, "GET", "/vhosts/%2F")[1]
    assert [shard["leader"] for shard in http(survivor, "GET", "/warren/shards")[1]] == [None] * 3
    assert "1 queue, unknown messages" in survivor.ask("status")[1]

    def status_of_session(node):
        headers = {"cookie": f"{cookie['name']}={cookie['value']}", "x-warren-pages": "1"}
        return page.request.get(f"http://127.0.0.1:{node.http_port}/api/whoami", headers=headers).status

    assert status_of_session(survivor) == 200
    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_label("Username")).to_be_visible()
    # Without a majority, a node responds with 503 to any cookie that it does not know.
    assert status_of_session(survivor) == 503
    others[0].start()
    others[0].wait_ready()
    eventually(lambda: status_of_session(others[0]) == 401, "the logout reaches the other node")
