"""The UI passes users' data through unchanged, acts only on the listed message, and masks passwords."""

import json
import re
import uuid
from pathlib import Path

import pika
import pytest
from kit import mqtt
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect

from .conftest import Window

ID = 1234567890123456789


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    with mqtt.speak_mqtt(Cluster(binary, tmp_path_factory.mktemp("exact"), size=1)) as cluster:
        yield cluster.nodes[0]


@pytest.fixture(scope="module")
def desk(chromium, node):
    window = Window(chromium, node).login()
    yield window
    window.context.close()
    assert window.wrong == []


@pytest.fixture
def channel(node):
    with pika.BlockingConnection(pika.ConnectionParameters(*node.address, heartbeat=0)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


@pytest.fixture
def queue(channel):
    name = channel.queue_declare(uuid.uuid4().hex, durable=True).method.queue
    yield name
    channel.queue_delete(name)


def press(scope, name):
    scope.get_by_role("button", name=name).click()


def submit(page, action, error=None):
    dialog = page.get_by_role("dialog")
    press(dialog, action)
    if error:
        expect(dialog.get_by_role("alert")).to_contain_text(error)
        press(dialog, "Cancel")
    expect(page.locator("dialog")).to_have_count(0)


def download(page, scope, button="Download"):
    with page.expect_download() as started:
        press(scope, button)
    return Path(started.value.path()).read_bytes()


def row(page, text):
    return page.get_by_role("row").filter(has_text=text)


def stored(node, queue):
    return http(node, "GET", f"/warren/queues/%2F/{queue}/messages")[1]["messages"]


def test_random_json_survives_parsing_and_indenting(desk):
    assert desk.page.evaluate(Path(__file__).with_name("json_properties.js").read_text()) == []


def test_messages_are_shown_downloaded_and_published_unchanged(desk, node, channel, queue):
    document = f'{{"id":{ID},"2":1.10,"1":1e400,"1":"\\u00e9"}}'
    bodies = [document.encode(), bytes(range(256)) * 100, ("\ufeff\r\n" + "é" * 15_000).encode()]
    for body in bodies:
        channel.basic_publish("", queue, body, pika.BasicProperties(headers={"tenant": ID}))
    page = desk.open(f"queues/%2F/{queue}?tab=messages", queue)
    messages = page.locator(".message-list > li")
    expect(messages.first).to_contain_text(f"tenant {ID}")
    assert "".join(messages.first.locator("pre").inner_text().split()) == document
    assert [download(page, messages.nth(index)) for index in range(3)] == bodies

    channel.queue_purge(queue)
    for encoding, payload in ("string", f" {document}\n\n"), ("base64", "/w0K"):
        press(page, "Publish message")
        page.fill("[name=payload]", payload)
        page.select_option("[name=encoding]", encoding)
        page.fill("[name=headers]", f"ids = [{ID}]\nratio = 1.0")
        page.fill("[name=properties]", f"correlation_id = {ID}\nmessage_id = 1e3\napp_id = 1.10")
        submit(page, "Publish message")
        sent = stored(node, queue)[-1]
        assert (sent["payload_encoding"], sent["payload"]) == (encoding, payload)
        assert json.dumps(sent["properties"].pop("headers")) == f'{{"ids": [{ID}], "ratio": 1.0}}'
        assert sent["properties"] == {
            "correlation_id": str(ID),
            "message_id": "1e3",
            "app_id": "1.10",
            "delivery_mode": 2,
        }
    press(page, "Publish message")
    page.fill("[name=headers]", f"id = {ID}123")
    submit(page, "Publish message", error="does not fit in 64 bits")


def test_definitions_are_shown_exported_and_edited_unchanged(desk, node, channel, queue):
    channel.queue_bind(queue, "amq.headers", arguments={"tenant": ID})
    expect(desk.open(f"queues/%2F/{queue}", queue).locator("main")).to_contain_text(f'"tenant":{ID}')
    policy = {"pattern": "^none$", "definition": {"max-length-bytes": ID, "dead-letter-routing-key": "1.10"}}
    for route, path, body in (
        ("policies", "/policies/%2F/exact", policy),
        ("parameters", "/global-parameters/exact", {"value": [ID, 1.0]}),
    ):
        assert http(node, "PUT", path, body)[0] == 201
        before = repr(http(node, "GET", path))
        page = desk.open(route, route)
        expect(row(page, "exact")).to_contain_text(str(ID))
        press(row(page, "exact"), "Edit")
        submit(page, "Save")
        assert repr(http(node, "GET", path)) == before
    page = desk.open("", "Overview")
    exported = json.loads(download(page, page, "Export definitions"))
    current = http(node, "GET", "/definitions")[1]
    for kind in "bindings", "policies", "global_parameters":
        assert repr(exported[kind]) == repr(current[kind])


@pytest.mark.parametrize("cause", ["consumed", "declared again"])
def test_an_action_on_a_message_that_is_gone_affects_no_other(desk, node, channel, queue, cause):
    body = b"x" * 30_000
    channel.basic_publish("", queue, body)
    page = desk.open(f"queues/%2F/{queue}?tab=messages", queue)
    page.get_by_label("select message").check()
    if cause == "consumed":
        channel.basic_get(queue, auto_ack=True)
        eventually(lambda: not stored(node, queue), "the message is settled")
    else:
        channel.queue_delete(queue)
        channel.queue_declare(queue, durable=True)
    channel.basic_publish("", queue, body)
    before = stored(node, queue)
    page.locator(".messages").evaluate("notifications => notifications.replaceChildren()")
    press(page, "Download")
    expect(page.locator(".messages")).to_contain_text("is gone")
    press(page, "delete message")
    submit(page, "Delete", error="is gone")
    press(page, "Move …")
    page.get_by_label("Destination queue").fill(queue)
    submit(page, "Move", error="is gone")
    assert stored(node, queue) == before


def test_a_scheduled_message_that_is_gone_is_reported(desk, node, channel, queue):
    scheduled = pika.BasicProperties(headers={"x-opt-delivery-time": 4_000_000_000_000})
    channel.basic_publish("", queue, b"listed", scheduled)
    page = desk.open(f"queues/%2F/{queue}?tab=scheduled", queue)
    expect(row(page, "listed")).to_be_visible()
    channel.queue_delete(queue)
    channel.queue_declare(queue, durable=True)
    channel.basic_publish("", queue, b"other", scheduled)
    for action in "Deliver now", "Delete":
        press(row(page, "listed"), action)
        submit(page, action, error="is gone")
    assert [message["state"] for message in stored(node, queue)] == ["delayed"]


@pytest.mark.parametrize("action", ["Delete", "Deliver now", "Move"])
def test_an_action_in_flight_spares_a_queue_that_is_declared_again(desk, node, channel, queue, action):
    headers = {"x-opt-delivery-time": 4_000_000_000_000} if action == "Deliver now" else {}
    properties, replacement = pika.BasicProperties(headers=headers), []
    channel.basic_publish("", queue, b"listed", properties)
    page = desk.open(f"queues/%2F/{queue}?tab=messages", queue)
    page.get_by_label("select message").check()

    def redeclare(route):
        channel.queue_delete(queue)
        channel.queue_declare(queue, durable=True)
        channel.basic_publish("", queue, b"other", properties)
        replacement.extend(stored(node, queue))
        route.continue_()

    page.route(re.compile(rf"{queue}/(move|messages/|scheduled/)"), redeclare)
    press(page, "delete message" if action == "Delete" else action)
    if action == "Move":
        page.get_by_label("Destination queue").fill(queue)
    submit(page, action, error="is gone")
    page.unroute_all()
    assert replacement and stored(node, queue) == replacement


def test_upstreams_are_added_and_edited_without_showing_passwords(desk, node):
    address = f"127.0.0.1:{node.address[1]}"
    uri = f"amqp://ann:hunter2@{address}?password=hunter3"
    page = desk.open("federation-upstreams", "Federation upstreams")
    press(page, "Add a new upstream")
    page.fill("dialog [name=name]", "east")
    page.fill("[name=uri]", uri)
    page.fill("[name=settings]", "max-hops = 1")
    submit(page, "Add upstream")
    expect(row(page, "east")).to_contain_text(f"amqp://ann:••••@{address}?password=••••")
    for old, new, error in ('hops": 1', 'hops": 2', None), ("ann:", "bob:", "the URI has changed"):
        press(row(page, "east"), "Edit")
        text = page.input_value("[name=value]")
        assert "hunter" not in text
        page.fill("[name=value]", text.replace(old, new))
        submit(page, "Save", error)
    assert http(node, "GET", "/parameters/federation-upstream/%2F/east")[1]["value"] == {
        "uri": uri,
        "max-hops": 2,
    }

    uris = [f"amqp://ann:hunter{number}@{address}" for number in range(3)]
    shovel = {"src-uri": uris[:2], "src-queue": "left", "dest-uri": uris[2], "dest-queue": "right"}
    assert http(node, "PUT", "/parameters/shovel/%2F/mover", {"value": shovel})[0] == 201
    for route, title in ("shovels", "Shovels"), ("parameters", "Parameters"):
        expect(row(desk.open(route, title), "mover")).to_be_visible()
        assert "hunter" not in page.content()
    press(row(page, "mover"), "Edit")
    submit(page, "Save")
    assert shovel.items() <= http(node, "GET", "/parameters/shovel/%2F/mover")[1]["value"].items()
    http(node, "DELETE", "/parameters/shovel/%2F/mover")


def test_streams_and_internal_queues_are_no_backlog(desk, node, channel, queue):
    channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    for key in [queue] * 3 + ["log"] * 4:
        channel.basic_publish("", key, b"")
    with mqtt.Client(("127.0.0.1", node.mqtt_port), 4, "sensor") as device:
        device.open(clean=False, keep_alive=0, will=("state", b"off"))
        device.store("state", b"on", qos=2, retain=1)

        def unconsumed_internal_queues():
            queues = http(node, "GET", "/warren/queues?name=mqtt-")[1]["items"]
            return [
                one["name"]
                for one in queues
                if one["type"] != "stream" and one.get("messages_ready") and not one["consumers"]
            ]

        internal, *_ = eventually(unconsumed_internal_queues, "MQTT has stored its state")
        page = desk.open("queues", "Queues")
        expect(row(page, internal)).to_contain_text("internal")
        # The legend shows the values under the pointer.
        page.mouse.move(0, 0)
        desk.open("", "Overview")
        backlogs = page.locator(".card").filter(has_text="Backlogs without consumers")
        expect(backlogs.locator("li a")).to_have_text([queue])
        expect(page.locator("main")).to_contain_text("Not counted: 4 messages kept in streams.")
        expect(page.locator(".line-ready b")).to_have_text("3")
        expect(page.locator(".health .depth b")).to_have_text("3")
        assert "mqtt-" not in page.inner_text("main")


def test_a_chart_keeps_its_live_value_when_the_history_arrives_later(desk):
    last = desk.page.evaluate("""async () => {
        const { Samples } = await import("./core/samples.js");
        const fields = [{ name: "messages_ready" }];
        const samples = new Samples("/overview", fields, [], () => {});
        const loading = samples.show(60);
        samples.add({ messages_ready: 4711 });
        await loading;
        return samples.plot(fields).values[0].at(-1);
    }""")
    assert last == 4711
