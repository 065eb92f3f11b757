"""The layout of the management UI on laptop and phone screens."""

from kit.http import http
from playwright.sync_api import expect

LONG_NAME = "orders.eu-west-1.payment-authorization.retry-after-five-minutes.customer-000123"


def test_the_queue_list_shows_its_last_column(window, nodes, session, shop):
    path = f"/queues/{shop.path}/{LONG_NAME}"
    queue = {"durable": True, "auto_delete": True, "arguments": {"x-dead-letter-exchange": "dead"}}
    assert http(nodes[0], "PUT", path, queue)[0] == 201
    try:
        page = window(nodes[0], storage_state=session).open(f"queues/{shop.path}", "Queues")
        expect(page.get_by_role("link", name=LONG_NAME)).to_be_visible()
        table = page.get_by_role("region", name="queues", exact=True)
        for width in (1180, 1280, 1366, 1440):
            page.set_viewport_size({"width": width, "height": 800})
            assert table.evaluate("table => table.scrollWidth - table.clientWidth") == 0, width
    finally:
        http(nodes[0], "DELETE", path)


def test_a_node_address_does_not_wrap_inside_its_port(desk, nodes):
    page = desk.open("cluster", "Cluster")
    addresses = page.locator(".node dt:text-is('Address') + dd")
    expect(addresses).to_have_count(len(nodes))
    count_lines = """element => {
        const text = document.createRange();
        text.selectNodeContents(element);
        return new Set([...text.getClientRects()].map(({ top }) => Math.round(top))).size;
    }"""
    for width in (390, 1180, 1300, 1440):
        page.set_viewport_size({"width": width, "height": 800})
        assert [address.evaluate(count_lines) for address in addresses.all()] == [1] * len(nodes), width
    # An address that is wider than its card, as on Kubernetes, wraps before the port.
    addresses.first.evaluate("element => element.style.width = '3ch'")
    assert addresses.first.evaluate(count_lines) > 1
    assert addresses.first.locator(".port").evaluate(count_lines) == 1


def test_charts_offer_only_the_ranges_that_the_node_keeps(desk, shop):
    page = desk.open(f"queues/{shop.path}/billing?range=86400", "billing")
    ranges = page.get_by_role("group", name="time range")
    expect(ranges.get_by_role("button")).to_have_text(["1 min", "10 min", "1 h"])
    expect(ranges.get_by_role("button", pressed=True)).to_have_text("1 h")
    desk.open("", "Overview")
    expect(ranges.get_by_role("button")).to_have_text(["1 min", "10 min", "1 h", "8 h", "1 day"])
