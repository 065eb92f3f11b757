"""A web page talks to the broker."""

import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from kit.browser import launch_chromium

CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))

# Subscribes, sends once that is confirmed, and returns what comes back.
TALK = """([url, queue]) => new Promise((resolve, reject) => {
  const client = new StompJs.Client({
    brokerURL: url, connectHeaders: { login: 'guest', passcode: 'guest' }, reconnectDelay: 0,
  });
  client.onStompError = (frame) => reject(new Error(frame.headers.message));
  client.onWebSocketClose = (event) => reject(new Error(`closed with ${event.code}`));
  client.onConnect = () => {
    client.watchForReceipt('ready', () => client.publish({ destination: queue, body: 'grüße 🐇' }));
    client.subscribe(queue, async (message) => {
      const came = [client.connectedVersion, message.body];
      client.onWebSocketClose = () => {};
      await client.deactivate();
      resolve(came);
    }, { receipt: 'ready' });
  };
  client.activate();
})"""


# The same over MQTT.
TALK_MQTT = """([url, topic]) => new Promise((resolve, reject) => {
  const client = mqtt.connect(url, { protocolVersion: 5, username: 'guest', password: 'guest' });
  client.on('error', reject);
  client.on('message', (from, body) => client.end(false, () => resolve([from, body.toString()])));
  client.on('connect', () =>
    client.subscribe(topic, { qos: 1 }, () => client.publish(topic, 'grüße 🐇', { qos: 1 })));
})"""


@pytest.fixture(scope="module")
def chromium():
    with launch_chromium() as browser:
        yield browser


@pytest.fixture
def shop():
    """A web server of somebody else's: the address of its only page."""

    class Page(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(b"<h1>Shop</h1>")

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Page) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture
def page(chromium):
    """Opens a page and loads a library into it, which our own pages would not take."""
    context = chromium.new_context(bypass_csp=True)

    def open_page(address, library):
        if not library.exists():
            pytest.skip(f"{library} is missing: ./warren.sh test installs it")
        made = context.new_page()
        made.goto(address)
        made.add_script_tag(path=library)
        return made

    yield open_page
    context.close()


def test_a_page_talks_stomp_and_one_of_ours_also_on_the_http_port(page, node, queue, shop):
    library = CACHE / "stompjs/node_modules/@stomp/stompjs/bundles/stomp.umd.min.js"
    for address, port in (shop, node.web_port), (f"http://127.0.0.1:{node.http_port}/", node.http_port):
        came = page(address, library).evaluate(TALK, [f"ws://127.0.0.1:{port}/ws", f"/queue/{queue}"])
        assert came == ["1.2", "grüße 🐇"]


def test_a_page_talks_mqtt_and_one_of_ours_also_on_the_http_port(page, node, shop):
    library = CACHE / "mqttjs/node_modules/mqtt/dist/mqtt.min.js"
    for address, port in (shop, node.web_mqtt_port), (f"http://127.0.0.1:{node.http_port}/", node.http_port):
        came = page(address, library).evaluate(TALK_MQTT, [f"ws://127.0.0.1:{port}/ws", "browser/greeting"])
        assert came == ["browser/greeting", "grüße 🐇"]
