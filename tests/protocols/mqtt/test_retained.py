"""The last messages of topics, the same on every node."""

import time

import pytest
from kit import mqtt
from kit.http import http
from kit.wait import eventually


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_a_later_subscriber_on_another_node_gets_the_last_message(connect, name, qos):
    publisher = connect(node=0)
    for payload in (b"old", b"new"):
        if qos:
            publisher.store(name, payload, qos, retain=1)
        else:
            publisher.publish(name, payload, retain=1)
    if not qos:

        def found():
            client = connect(node=1)
            client.subscribe(name)
            client.store(name, b"marker")
            return client.message().payload == b"new"

        eventually(found, "the message is found")
        return
    for node in (1, 2):
        client = connect(node=node)
        client.subscribe(name, qos=2)
        got = client.message()
        assert (got.payload, got.retain, got.qos) == (b"new", 1, qos)
        client.expect_no_message(name)


def test_filters_with_wildcards_find_retained_messages(connect, name):
    publisher = connect(node=0)
    topics = [f"{name}/{room}/{what}" for room in "ab" for what in ("light", "heat")]
    for topic in topics:
        publisher.store(topic, topic, retain=1)
    for wanted, expected in [("#", topics), ("+/heat", topics[1::2]), ("b/#", topics[2:])]:
        client = connect(node=1)
        client.subscribe(f"{name}/{wanted}", qos=1)
        assert sorted(got.topic for got in client.messages(len(expected))) == sorted(expected)
        client.expect_no_message(expected[0])


def test_more_than_the_client_takes_at_a_time_come_one_after_the_other(connect, name):
    publisher = connect()
    for number in range(150):
        publisher.publish(f"{name}/{number}", b"x", qos=1, retain=1)
    for _ in range(150):
        publisher.expect(mqtt.PUBACK)
    client = connect(receive_maximum=5)
    client.subscribe(f"{name}/#", qos=1)
    assert len({got.topic for got in client.messages(150)}) == 150


def test_an_empty_message_clears_the_topic(connect, name):
    publisher = connect(node=0)
    publisher.store(name, b"x", retain=1)
    watcher = connect(node=1)
    watcher.subscribe(name)
    assert watcher.message().payload == b"x"
    publisher.store(name, b"", retain=1)
    assert watcher.message().payload == b"", "it is delivered all the same"
    client = connect(node=2)
    client.subscribe(name)
    client.expect_no_message(name)


def test_retain_handling_says_when_they_come(connect, name):
    connect().store(name, b"x", retain=1)
    client = connect()
    for handling, comes in [(1, True), (1, False), (0, True), (0, True), (2, False)]:
        client.subscribe(name, options=handling << 4)
        if comes:
            assert client.message().retain == 1
        client.expect_no_message(name)


def test_a_retained_message_expires(connect, name):
    publisher = connect()
    for expiry in (1, 3600):
        publisher.store(f"{name}/{expiry}", b"x", retain=1, message_expiry=expiry)
    time.sleep(1)
    client = connect()
    client.subscribe(f"{name}/#")
    assert client.message().topic == f"{name}/3600"
    client.expect_no_message(name)


def test_a_will_can_be_retained(connect, name):
    for delay in (0, 1):
        topic = f"{name}/{delay}"
        will = (topic, b"gone", 1, 1, {"will_delay": delay})
        connect(f"{name}{delay}", session_expiry=60, will=will).abort()

        def found(topic=topic):
            client = connect()
            client.subscribe(topic)
            client.store(topic, b"marker")
            return client.message().retain == 1

        eventually(found, "the will is retained")


def test_an_operator_can_clear_everything_by_deleting_the_journal(nodes, connect, name):
    connect().store(name, b"old", retain=1)
    for node in range(3):
        client = connect(node=node)
        client.subscribe(name)
        assert client.message().payload == b"old"
    for queue in http(nodes[0], "GET", "/queues/%2F")[1]:
        if queue["name"].startswith("mqtt-retained-"):
            assert http(nodes[0], "DELETE", f"/queues/%2F/{queue['name']}")[0] == 204
    connect().store(f"{name}/new", b"new", retain=1)
    for node in range(3):
        client = connect(node=node)
        client.subscribe(f"{name}/#")
        assert client.message().payload == b"new"
        client.expect_no_message(f"{name}/new")
