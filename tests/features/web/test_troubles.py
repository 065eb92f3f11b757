"""What is wrong with a node stands where people look first."""

import os

import pytest
from kit import cluster as clusters
from playwright.sync_api import expect

from .conftest import DESK, PHONE


@pytest.fixture
def nodes(binary, tmp_path):
    made = clusters.Cluster(binary, tmp_path)
    made.nodes[1].options = ["--disk-free-limit", "1000000GB"]
    with made:
        yield made.nodes


def test_the_overview_says_what_is_wrong_with_a_node_and_what_helps(nodes, window):
    for size in DESK, PHONE:
        page = window(nodes[0], viewport=size).login().page
        said = page.locator(".issue").filter(has_text="n2 has been low on disk for")
        expect(said).to_be_visible()
        expect(said).to_contain_text("free space on the disk")
        expect(page.get_by_text("n2 is low on disk space").first).to_be_visible()
        assert page.evaluate("document.documentElement.scrollWidth") <= size["width"]
        if os.environ.get("WARREN_PICTURES"):
            page.screenshot(path=f"/tmp/trouble-{size['width']}.png", full_page=True)
