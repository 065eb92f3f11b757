"""Shovels and upstreams that are added in the management UI connect over TLS."""

import re

import pytest
from kit import cluster as clusters
from kit.certificates import Authority
from kit.http import http
from kit.wait import eventually
from playwright.sync_api import expect

from .test_pages import do, row


@pytest.fixture(scope="module")
def remote(binary, tmp_path_factory):
    """Another broker's node, its URI, and the query that makes a link trust its certificate."""
    directory = tmp_path_factory.mktemp("remote")
    made = clusters.Cluster(binary, directory, size=1)
    authority, port = Authority(directory), clusters.free_port()
    certificate, key = authority.issue("server", "/CN=localhost")
    options = ["--amqps-listen", f"127.0.0.1:{port}", "--tls-cert", str(certificate), "--tls-key", str(key)]
    made.nodes[0].options = options
    with made:
        node = made.nodes[0]
        assert http(node, "PUT", "/users/link", {"password": "s3cret", "tags": ""})[0] == 201
        everything = {"configure": ".*", "write": ".*", "read": ".*"}
        assert http(node, "PUT", "/permissions/%2F/link", everything)[0] == 201
        yield node, f"amqps://link:s3cret@127.0.0.1:{port}/%2F", f"?cacertfile={authority.path}"


def publish(node, exchange, key):
    """Returns whether the message was routed."""
    body = {"routing_key": key, "payload": "sealed", "payload_encoding": "string", "properties": {}}
    return http(node, "POST", f"/exchanges/%2F/{exchange}/publish", body)[1]["routed"]


def assert_arrives_over_tls(node, place, queue):
    options = {"count": 5, "ackmode": "ack_requeue_true", "encoding": "auto"}

    def payloads():
        return [
            one["payload"]
            for one in http(place.node, "POST", f"/queues/{place.path}/{queue}/get", options)[1]
        ]

    eventually(lambda: payloads() == ["sealed"], "the message has arrived")
    assert {one["ssl"] for one in node.http("/api/connections") if one["user"] == "link"} == {True}


def test_a_shovel_verifies_the_certificate_and_moves_messages(desk, remote, place):
    node, uri, trust = remote
    assert http(node, "PUT", "/queues/%2F/outgoing", {"durable": True})[0] == 201
    assert publish(node, "amq.default", "outgoing")
    page = desk.open("links", "Shovels and federation")

    def add(name, source):
        page.get_by_role("button", name="Add a new shovel").click()
        page.get_by_role("dialog").locator("select[name=vhost]").select_option(place.vhost)
        page.get_by_label("Name", exact=True).fill(name)
        page.get_by_label("Source URI").fill(source)
        page.get_by_label("Source queue").fill("outgoing")
        page.get_by_label("Destination queue").fill("mails")
        do(page, "Add shovel")

    add("wary", uri)
    expect(row(page, "wary")).to_contain_text(re.compile("not running.*certificate", re.DOTALL))
    add("trusting", uri + trust)
    assert_arrives_over_tls(node, place, "mails")
    expect(row(page, "trusting")).to_contain_text(re.compile("(?<!not )running"))
    expect(page.locator("main")).not_to_contain_text("s3cret")


def test_an_upstream_federates_an_exchange(desk, remote, place):
    node, uri, trust = remote
    page = desk.open("federation-upstreams", "Federation upstreams")
    page.get_by_role("button", name="Add a new upstream").click()
    page.get_by_role("dialog").locator("select[name=vhost]").select_option(place.vhost)
    page.get_by_label("Name", exact=True).fill("far")
    page.get_by_label("URI").fill(uri + trust)
    do(page, "Add upstream")
    expect(row(page, "far")).to_contain_text("amqps://link:")
    expect(page.locator("main")).not_to_contain_text("s3cret")
    assert http(node, "PUT", "/exchanges/%2F/dead", {"type": "fanout", "durable": True})[0] == 201
    policy = {"pattern": "^dead$", "apply-to": "exchanges", "definition": {"federation-upstream": "far"}}
    assert http(place.node, "PUT", f"/policies/{place.path}/federate", policy)[0] == 201
    expect(row(desk.open("links"), "far")).to_contain_text(re.compile("(?<!not )running"))
    eventually(lambda: len(http(node, "GET", "/exchanges/%2F/dead/bindings/source")[1]), "the link has bound")
    assert publish(node, "dead", "")
    assert_arrives_over_tls(node, place, "graveyard")
