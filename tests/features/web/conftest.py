"""A browser in front of a cluster, and a shop whose messages it looks at."""

import os
import uuid
from pathlib import Path

import pytest
from kit import amqp
from kit import cluster as clusters
from kit.browser import launch_chromium
from kit.http import http
from kit.stream import speak_streams
from playwright.sync_api import expect

DESK, PHONE = {"width": 1440, "height": 900}, {"width": 390, "height": 844}
# Where axe-core is: warren.sh installs it.
AXE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren")) / "web"


@pytest.fixture(scope="package")
def chromium():
    expect.set_options(timeout=20_000)
    with launch_chromium() as browser:
        yield browser


@pytest.fixture(scope="package")
def axe():
    path = AXE / "node_modules/axe-core/axe.min.js"
    if not path.exists():
        pytest.skip("no axe-core: ./warren.sh test installs it")
    return path.read_text()


@pytest.fixture(scope="package")
def cluster(binary, tmp_path_factory):
    with speak_streams(clusters.Cluster(binary, tmp_path_factory.mktemp("web"))) as made:
        yield made


@pytest.fixture(scope="package")
def nodes(cluster):
    return cluster.nodes


class Window:
    """A page that somebody opened, and everything that went wrong in it."""

    def __init__(self, browser, node, **options):
        self.base = f"http://127.0.0.1:{node.http_port}/"
        self.context = browser.new_context(**{"viewport": DESK, "reduced_motion": "reduce", **options})
        self.page = self.context.new_page()
        self.wrong = []
        self.page.on("pageerror", lambda error: self.wrong.append(f"error: {error}"))
        self.page.on("console", self._said)
        self.page.on("dialog", self._asked)

    def _said(self, message):
        # The browser also tells of connections that a killed node cut, and of refusals that a test provokes.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.wrong.append(f"console: {message.text}")

    def _asked(self, dialog):
        self.wrong.append(f"a script ran: {dialog.message}")
        dialog.dismiss()

    def login(self, name="guest", password="guest"):
        self.page.goto(self.base)
        self.page.get_by_label("Username").fill(name)
        self.page.get_by_label("Password").fill(password)
        self.page.get_by_role("button", name="Log in").click()
        expect(self.page.get_by_role("heading", level=1, name="Overview")).to_be_visible()
        return self

    def open(self, address, title=None):
        """Opens a page by its address behind `#/`, and waits until its title is there."""
        self.page.goto(f"{self.base}#/{address}")
        if title:
            expect(self.page.get_by_role("heading", level=1, name=title)).to_be_visible()
        return self.page


@pytest.fixture
def window(chromium):
    """Opens windows, which are closed afterwards; nothing may have gone wrong in any of them."""
    made = []

    def open_window(node, **options):
        made.append(Window(chromium, node, **options))
        return made[-1]

    yield open_window
    for one in made:
        one.context.close()
    assert [wrong for one in made for wrong in one.wrong] == []


@pytest.fixture(scope="package")
def session(chromium, nodes):
    """What the browser keeps of an administrator's login."""
    first = Window(chromium, nodes[0]).login()
    kept = first.context.storage_state()
    first.context.close()
    return kept


@pytest.fixture
def desk(window, nodes, session):
    """A window of an administrator at the first node."""
    return window(nodes[0], storage_state=session)


class Shop:
    """A virtual host with exchanges, queues and messages."""

    def __init__(self, node):
        self.node, self.vhost = node, f"shop/{uuid.uuid4().hex[:6]}"
        self.path = self.vhost.replace("/", "%2F")
        assert http(node, "PUT", f"/vhosts/{self.path}", {})[0] == 201
        client = amqp.Client(*node.address).login(vhost=self.vhost)
        client.channel(1)
        for exchange, kind in [("orders", "topic"), ("audit", "fanout"), ("dead", "fanout")]:
            client.call(1, "exchange.declare", exchange=exchange, type=kind, durable=True)
        for queue, arguments in {
            "billing": {"x-dead-letter-exchange": "dead", "x-message-ttl": 3_600_000},
            "mails": {},
            "archive": {},
            "graveyard": {},
            "log": {"x-queue-type": "stream"},
        }.items():
            client.call(1, "queue.declare", queue=queue, durable=True, arguments=arguments)
        for source, key, queue in [
            ("orders", "order.paid.*", "billing"),
            ("orders", "order.#", "mails"),
            ("audit", "", "archive"),
            ("audit", "", "log"),
            ("dead", "", "graveyard"),
        ]:
            client.call(1, "queue.bind", queue=queue, exchange=source, routing_key=key)
        client.call(1, "exchange.bind", destination="audit", source="orders", routing_key="#")
        client.close()

    def publish(self, exchange, key, payload, **properties):
        body = {
            "routing_key": key,
            "payload": payload,
            "payload_encoding": "string",
            "properties": {"delivery_mode": 2, **properties},
        }
        path = f"/exchanges/{self.path}/{exchange or 'amq.default'}/publish"
        assert http(self.node, "POST", path, body) == (200, {"routed": True})


@pytest.fixture(scope="package")
def shop(nodes):
    made = Shop(nodes[0])
    for number in range(12):
        kind = "paid.eu" if number % 3 else "new"
        made.publish("orders", f"order.{kind}", f'{{"order": {number}}}', headers={"trace": f"t-{number}"})
    yield made
    http(made.node, "DELETE", f"/vhosts/{made.path}")


@pytest.fixture
def place(nodes):
    """An empty shop that one test may change."""
    made = Shop(nodes[0])
    yield made
    http(made.node, "DELETE", f"/vhosts/{made.path}")
