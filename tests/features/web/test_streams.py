"""Streams and stream protocol connections in the management UI."""

import pytest
from kit import amqp
from kit.stream import Connection
from playwright.sync_api import expect

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def client(nodes):
    with Connection(("127.0.0.1", nodes[-1].stream_port)) as client:
        client.login(properties={"connection_name": "indexer"}).create("events")
        yield client
        client.delete("events")


def test_a_stream_and_its_connection_show_publishers_consumers_and_lag(desk, client):
    publisher = client.publisher("events", MARKUP)
    publisher.store(b"a", b"b")
    publisher.store(b"c", b"d", b"e")
    subscription = client.subscribe("events", credit=1, properties={"identifier": MARKUP})
    client.store_offset(MARKUP, "events", 0)

    page = desk.open("queues/%2F/events", "events")
    expect(page.get_by_role("row").filter(has_text="stream.subid-0")).to_contain_text("stream protocol")
    # If the server refused the event stream, the page would fall back to polling.
    with page.expect_response(lambda response: "tracking" in response.url) as response:
        page.get_by_role("link", name="Offsets and lag").click()
    assert ("/api/warren/events" in response.value.url, response.value.status) == (True, 200)
    publishers, consumers, stored = (
        page.get_by_role("region", name=name)
        for name in ("stream publishers", "stream consumers", "stored offsets")
    )
    expect(page.locator(".facts div").filter(has_text="Last offset").locator("dd")).to_have_text("4")
    expect(stored.get_by_role("cell")).to_have_text([MARKUP, "0", "4"])
    expect(publishers.locator("td.c-reference, td.c-confirmed")).to_have_text([MARKUP, "5"])
    expect(consumers.locator("td.c-offset, td.c-lag")).to_have_text(["1", "3"])
    expect(consumers).to_contain_text(MARKUP)

    consumers.get_by_role("link").click()
    expect(page.get_by_role("heading", name="Client properties")).to_be_visible()
    expect(publishers.get_by_role("link")).to_have_text("events")
    subscription.credit()
    expect(consumers.locator("td.c-stream, td.c-offset, td.c-lag")).to_have_text(["events", "4", "0"])


def test_consumers_of_all_protocols_are_listed_by_name_with_their_lag(desk, nodes, client):
    client.publisher("events").store(b"a", b"b", b"c", b"d", b"e")
    client.subscribe("events", credit=1)
    reader = amqp.Client(*nodes[0].address).login(name="auditor")
    reader.channel(1)
    reader.call(1, "basic.qos", prefetch_count=2)
    reader.consume(1, "events", arguments={"x-stream-offset": "first"})
    reader.deliveries(2)

    page = desk.open("queues/%2F/events?tab=stream", "events")
    cells = page.get_by_role("region", name="stream consumers").locator(
        "td.c-connection, td.c-offset, td.c-lag"
    )
    expect(cells).to_have_text(["auditor", "1", "3", "indexer", "4", "0"])
    reader.close()
