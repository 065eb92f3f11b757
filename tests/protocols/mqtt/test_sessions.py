"""What of a session outlives its connection, and for how long."""

import time

import pytest
from kit import mqtt
from kit.cluster import Cluster
from kit.faketime import Clock
from kit.http import http
from kit.wait import eventually

LASTING = {"clean": False, "session_expiry": 600}


def queues(nodes, name):
    return sorted(one["name"] for one in http(nodes[0], "GET", "/queues/%2F")[1] if name in one["name"])


def test_a_session_is_present_once_it_has_subscribed(mqtt_client, name):
    for subscribes, present in [(False, 0), (True, 0), (True, 1), (False, 1)]:
        client = mqtt_client(name, version=4)
        assert client.connect(clean=False).present == present
        if subscribes:
            client.subscribe(name, qos=1)
        client.disconnect()


def test_messages_wait_for_a_client_that_is_away(connect, name):
    client = connect(name, node=0, **LASTING)
    assert client.subscribe((name + "/0", 0), (name + "/1", 1), (name + "/2", 2)) == [0, 1, 2]
    client.disconnect()
    publisher = connect(node=1)
    for qos in (0, 1, 2):
        publisher.store(f"{name}/{qos}", b"%d" % qos, qos) if qos else publisher.publish(f"{name}/0", b"0")
    publisher.ping()
    client = connect(name, node=2, **LASTING)
    assert sorted((got.payload, got.qos) for got in client.messages(3)) == [(b"0", 0), (b"1", 1), (b"2", 2)]


def test_a_clean_start_removes_the_earlier_session(mqtt_client, connect, nodes, name):
    connect(name, **LASTING).subscribe((name, 0), (name + "1", 1))
    assert queues(nodes, name) == [f"mqtt-subscription-{name}qos0", f"mqtt-subscription-{name}qos1"]
    client = mqtt_client(name)
    assert client.connect(clean=True, session_expiry=600).present == 0
    assert queues(nodes, name) == []


def test_the_expiry_interval_has_no_default_maximum(mqtt_client, name):
    connack = mqtt_client(name).connect(session_expiry=0xFFFFFFFF)
    assert connack.properties["session_expiry"] == 0xFFFFFFFF


def test_a_disconnect_can_end_the_session(connect, mqtt_client, nodes, name):
    client = connect(name, **LASTING)
    client.subscribe(name, qos=1)
    client.disconnect(session_expiry=0)
    eventually(lambda: queues(nodes, name) == [], "the session's queue is gone")
    client = mqtt_client(name)
    assert client.connect(clean=False, session_expiry=0).present == 0
    client.subscribe(name, qos=1)
    client.disconnect(session_expiry=60)  # a session that ends with its connection cannot be prolonged
    eventually(lambda: queues(nodes, name) == [], "the session's queue is gone")


def test_a_session_expires(mqtt_client, connect, nodes, name):
    connect(name, clean=False, session_expiry=1).subscribe(name, qos=1)
    mqtt_client(name).connect(clean=False, session_expiry=1)
    connect(name, clean=False, session_expiry=1).disconnect()
    eventually(lambda: queues(nodes, name) == [], "the session's queue has expired")


def test_a_session_of_an_old_client_goes_on_in_the_new_version(connect, mqtt_client, name):
    client = connect(name, version=4, clean=False)
    client.subscribe(name + "/+", qos=1)
    client.disconnect()
    newer = mqtt_client(name, version=5)
    assert newer.connect(**LASTING).present == 1
    newer.store(name + "/a", b"x")
    assert newer.message().topic == name + "/a"


def test_an_unacknowledged_message_comes_again_with_its_identifier(connect, name):
    client = connect(name, node=0, **LASTING)
    client.subscribe(name, qos=2)
    for qos in (1, 2):
        client.store(name, b"%d" % qos, qos)
    first = [client.expect(mqtt.PUBLISH) for _ in range(2)]
    assert [got.dup for got in first] == [0, 0]
    client.abort()
    again = connect(name, node=1, **LASTING)
    second = [again.message() for _ in range(2)]
    assert [(got.payload, got.id, got.dup) for got in second] == [(got.payload, got.id, 1) for got in first]


def test_a_takeover_hands_the_messages_over_in_order(connect, name):
    client = connect(name, node=0, **LASTING)
    client.subscribe(name, qos=1)
    for number in range(30):
        client.store(name, b"%d" % number)
    later = connect(name, node=1, **LASTING)
    assert [got.payload for got in later.messages(30)] == [b"%d" % number for number in range(30)]


def test_a_client_whose_queue_is_deleted_is_closed(connect, nodes, name):
    client = connect(name, **LASTING)
    client.subscribe(name, qos=1)
    assert http(nodes[0], "DELETE", f"/queues/%2F/mqtt-subscription-{name}qos1")[0] == 204
    assert client.gone() == 0x98


def test_a_client_that_comes_back_at_once_gets_its_short_queue_again(connect, name):
    for node in range(3):
        client = connect(name, node=node)
        assert client.subscribe(name, qos=1) == [1]
    client.store(name, b"x")
    assert client.message().payload == b"x"
    client.expect_no_message(name)


@pytest.mark.parametrize("delay, expiry, wait", [(1, 3600, 1), (3600, 1, 1)])
def test_a_will_waits_for_its_delay_or_the_end_of_the_session(connect, name, delay, expiry, wait):
    watcher = connect()
    watcher.subscribe(name)
    began = time.monotonic()
    client = connect(name, session_expiry=expiry, will=(name, b"gone", 1, 0, {"will_delay": delay}))
    client.abort()
    assert watcher.message().payload == b"gone"
    assert time.monotonic() - began >= wait - 0.1


def test_a_client_that_is_back_in_time_leaves_no_will(binary, tmp_path):
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path), "--shards", "1")
    nodes, clock = cluster.nodes, Clock(*cluster.nodes)

    def connect(client_id, node, **options):
        client = mqtt.Client(("127.0.0.1", nodes[node].mqtt_port), client_id=client_id)
        return client.open(keep_alive=0, **LASTING | options)

    def logged():
        listed = http(nodes[0], "GET", "/queues/%2F")[1]
        return sum(one.get("messages") or 0 for one in listed if one["name"].startswith("mqtt-wills-"))

    with cluster, connect("watcher", 2) as watcher:
        watcher.subscribe("wills", qos=1)
        for client_id, records in ("back", 2), ("gone", 4):
            connect(client_id, 0, will=("wills", client_id, 1, 0, {"will_delay": 300})).abort()
            # A timer exists before it holds the will, and is set again if the clock jumps meanwhile. The
            # will's second record in the log follows that move.
            eventually(lambda: logged() == records, "the will has moved to its timer")
        assert queues(nodes, "mqtt-will-") == ["mqtt-will-back", "mqtt-will-gone"]
        with connect("back", 1):
            # The other nodes may apply the timer's deletion after the CONNACK.
            assert queues(nodes[1:], "mqtt-will-back") == []
            clock.advance(301)
            assert watcher.message(timeout_s=60).payload == b"gone"
            watcher.expect_no_message("wills")


@pytest.mark.parametrize("version, reason, published", [(4, 0, False), (5, 0, False), (5, 4, True)])
def test_a_goodbye_keeps_the_will_back_unless_it_says_otherwise(connect, name, version, reason, published):
    watcher = connect()
    watcher.subscribe(name)
    connect(name, version, will=(name, b"gone")).disconnect(reason)
    if published:
        assert watcher.message().payload == b"gone"
    else:
        # A client's earlier will is published or cancelled before its next CONNACK.
        connect(name, version)
        watcher.expect_no_message(name)


def test_a_disconnect_can_change_the_session_expiry(connect, mqtt_client, nodes, name):
    for suffix, first, second in [("short", 600, 1), ("long", 3, 600)]:
        client = connect(name + suffix, clean=False, session_expiry=first)
        client.subscribe(name, qos=1)
        client.disconnect(session_expiry=second)
    time.sleep(4.5)
    eventually(lambda: queues(nodes, name + "short") == [], "the shortened session has ended")
    assert mqtt_client(name + "long").connect(**LASTING).present == 1


def test_parked_messages_outlast_a_session_that_a_disconnect_has_shortened(connect, nodes, name):
    def parked():
        return [one["deleted"] for one in http(nodes[0], "GET", "/warren/parked")[1] if name in one["name"]]

    policy = {"pattern": name, "definition": {"max-length": 1, "dead-letter-exchange": "missing"}}
    assert http(nodes[0], "PUT", f"/policies/%2F/{name}", policy)[0] == 201
    client = connect(name, **LASTING)
    client.subscribe(name, qos=1)
    client.disconnect()
    for body in b"parked", b"queued":
        connect().store(name, body, qos=1)
    eventually(lambda: parked() == [False], "the first message is parked")
    connect(name, **LASTING).disconnect(session_expiry=1)
    eventually(lambda: parked() == [True], "the session has ended, and its message is still parked")


def test_an_owed_pubrel_is_sent_by_the_next_node(connect, name):
    client = connect(name, node=0, **LASTING)
    client.subscribe(name, qos=2)
    connect().store(name, b"x", qos=2)
    number = client.expect(mqtt.PUBLISH).id
    client.ack(mqtt.PUBREC, number)
    assert client.expect(mqtt.PUBREL).id == number
    again = connect(name, node=1, **LASTING)
    assert again.expect(mqtt.PUBREL).id == number
    again.ack(mqtt.PUBCOMP, number)
    again.expect_no_message(name)


def test_a_shared_subscription_ends_with_its_last_session(binary, tmp_path, name):
    cluster = mqtt.speak_mqtt(Cluster(binary, tmp_path, size=1), "--shards", "1")
    nodes, clock, clients = cluster.nodes, Clock(*cluster.nodes), []

    def connect(client_id="", **options):
        clients.append(mqtt.Client(("127.0.0.1", nodes[0].mqtt_port), client_id=client_id))
        return clients[-1].open(keep_alive=0, **options)

    def members():
        queue = f"mqtt-subscription-%24share%2Fstays%2F{name}"
        bindings = http(nodes[0], "GET", f"/queues/%2F/{queue}/bindings")[1]
        return [one for one in bindings if "x-mqtt-member" in one["arguments"]]

    def wait_for_sweeps(condition, what):
        eventually(lambda: clock.advance(20) or condition(), what, 60, every_s=0.5)

    with cluster:
        expires = connect(f"{name}e", clean=False, session_expiry=1)
        expires.subscribe(f"$share/expires/{name}", f"$share/stays/{name}", qos=1)
        expires.disconnect()
        connect(f"{name}t").subscribe(f"$share/taken-over/{name}", qos=1)
        connect(f"{name}t")
        connect().subscribe(f"$share/stays/{name}", qos=1)
        stays = [f"mqtt-subscription-$share/stays/{name}"]
        wait_for_sweeps(lambda: queues(nodes, name) == stays, "two groups end")
        wait_for_sweeps(lambda: not members(), "the expired member is removed")
