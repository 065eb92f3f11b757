"""The Cluster page draws the nodes by zone against the shards."""

import pytest
from kit.cluster import Cluster
from kit.http import http
from playwright.sync_api import expect


@pytest.mark.limit(180)
def test_a_lost_node_shows_in_its_zone_and_in_the_copies(binary, tmp_path, window):
    cluster = Cluster(binary, tmp_path)
    for node, zone in zip(cluster.nodes, ["west", "<east>", "west"], strict=True):
        node.options = ["--shards", "2", "--zone", zone]
    with cluster:
        first, _, last = cluster.nodes
        for name in "one", "two":
            assert http(first, "PUT", f"/queues/%2F/{name}", {"durable": True})[0] == 201
        page = window(first).login().open("cluster", "Cluster")
        shards = page.get_by_role("region", name="shards")
        expect(shards.locator(".zones th")).to_have_text(["<east>", "west"])
        expect(shards.locator("tr:not(.zones) th.place")).to_have_text(["n2", "n1", "n3"])
        expect(shards.locator("td.number.edge")).to_have_text(["3 of 3"] * 3)
        expect(page.locator(".head")).to_contain_text("The cluster tolerates 1 more node failure")
        page.get_by_role("button", name="Needs attention").click()
        expect(page.locator("main")).to_contain_text("No shard needs attention")

        last.kill()
        expect(shards.locator("td.number.edge")).to_have_text(["2 of 3"] * 3)
        expect(shards.get_by_role("img", name="unreachable")).to_have_count(3)
        expect(page.locator(".head")).to_contain_text("The cluster tolerates 0 more node failures")

        shard = first.http("/api/queues/%2F/two")["shard"]
        shards.get_by_role("link", name=f"in shard {shard}").click()
        expect(page.locator("tbody .c-name")).to_have_text(["two"])
        expect(page.locator("tbody .c-shard")).to_have_text([str(shard)])
        page.get_by_role("button", name=f"Shard {shard}").click()
        expect(page.locator("tbody .c-name")).to_have_text(["one", "two"])
