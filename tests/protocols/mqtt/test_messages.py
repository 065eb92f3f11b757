"""Topics, filters, acknowledgements, and the way to other protocols and back."""

import time

import pytest
from kit import mqtt
from kit.http import http
from kit.wait import eventually


def test_filters_match_levels(connect, name):
    client = connect()
    client.subscribe(f"{name}/#", f"+/{name}")
    for topic in [name, f"{name}/b/c", f"/{name}", f"x/{name}", f"x{name}"]:
        client.publish(topic, topic)
    client.ping()
    assert sorted(got.topic for got in client.messages(4)) == sorted(
        [name, f"{name}/b/c", f"/{name}", f"x/{name}"]
    )
    client.expect_no_message(name)


def test_an_empty_level_counts(connect, name):
    client = connect()
    client.subscribe(name)
    client.publish("/" + name, b"another topic")
    client.publish(name, b"this")
    assert client.message().payload == b"this"


def test_a_topic_with_dots_comes_as_it_was(connect, name):
    client = connect()
    client.subscribe(f"{name}.x/+")
    client.publish(f"{name}.x/1", b"x")
    assert client.message().topic == f"{name}.x/1"


def test_amqp_and_mqtt_reach_each_other(connect, channel, name):
    client = connect()
    client.subscribe(f"{name}/+", qos=1)
    channel.declare(1, name, exclusive=True)
    channel.call(1, "queue.bind", queue=name, exchange="amq.topic", routing_key=f"{name}.*")
    client.store(f"{name}/b", b"from mqtt")
    assert client.message().payload == b"from mqtt"
    got = channel.get(1, name, no_ack=True)
    assert (got.routing_key, got.body, got.content.properties.get("delivery_mode")) == (
        f"{name}.b", b"from mqtt", 2,
    )  # fmt: skip
    for mode, qos in [(2, 1), (1, 0)]:
        channel.publish(1, "amq.topic", f"{name}.c", b"from amqp", delivery_mode=mode, headers={"n": 5})
        got = client.message()
        assert (got.topic, got.qos, got.properties["user"]) == (f"{name}/c", qos, [("n", "5")])


def test_a_request_over_amqp_keeps_what_the_answer_needs(connect, channel, name):
    client = connect()
    client.subscribe(f"{name}/answer", f"{name}/back")
    channel.declare(1, name, exclusive=True)
    channel.call(1, "queue.bind", queue=name, exchange="amq.topic", routing_key=f"{name}.request")
    client.store(
        f"{name}/request",
        b"?",
        response_topic=f"{name}/answer",
        correlation_data=b"c1",
        content_type="text/plain",
    )
    properties = channel.get(1, name, no_ack=True).content.properties
    assert properties["headers"]["x-reply-to-topic"] == f"{name}.answer"
    assert (properties["correlation_id"], properties["content_type"]) == ("c1", "text/plain")
    channel.publish(1, "amq.topic", properties["headers"]["x-reply-to-topic"], b"!", **{
        key: properties[key] for key in ("correlation_id", "headers")
    })  # fmt: skip
    got = client.message()
    assert (got.topic, got.payload, got.properties["correlation_data"]) == (f"{name}/answer", b"!", b"c1")
    assert got.properties["response_topic"] == f"{name}/answer"


def test_properties_pass_in_order_and_with_duplicates(connect, name):
    client = connect()
    client.subscribe(name)
    user = [("z", "1"), ("a", "2"), ("z", "3")]
    client.publish(
        name, "é", user=user, payload_format=1, content_type="text/plain", correlation_data=b"\xff"
    )
    got = client.message().properties
    assert got == {
        "user": user, "payload_format": 1, "content_type": "text/plain", "correlation_data": b"\xff",
    }  # fmt: skip


def test_what_is_left_of_the_expiry_interval_is_told(connect, name):
    client = connect(name, clean=False, session_expiry=60)
    client.subscribe(name, qos=1)
    client.disconnect()
    publisher = connect()
    publisher.store(name, b"short", message_expiry=1)
    began = time.monotonic()
    publisher.store(name, b"long", message_expiry=3600)
    time.sleep(2)
    got = connect(name, clean=False, session_expiry=60).message()
    assert got.payload == b"long"
    assert 2 <= 3600 - got.properties["message_expiry"] <= time.monotonic() - began + 1


@pytest.mark.parametrize("version, reason", [(5, 0x10), (4, 0)])
def test_a_message_that_nobody_wants_is_acknowledged(connect, name, version, reason):
    assert connect(version=version).store(name, b"x") == reason


@pytest.mark.parametrize("version", [4, 5])
def test_exactly_once_is_a_handshake(connect, name, version):
    client = connect(name, version)
    assert client.subscribe(name, qos=2) == [2]
    number = client.publish(name, b"x", qos=2)
    assert client.answer(mqtt.PUBREC).id == number
    client.publish(name, b"x", qos=2, number=number, dup=1)
    assert client.answer(mqtt.PUBREC).id == number
    client.ack(mqtt.PUBREL, number)
    assert client.answer(mqtt.PUBCOMP).id == number
    assert client.message().qos == 2
    client.expect_no_message(name)


def test_a_queue_that_refuses_messages_is_told_to_the_publisher(connect, channel, name):
    channel.declare(1, name, exclusive=True, arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
    channel.call(1, "queue.bind", queue=name, exchange="amq.topic", routing_key=name)
    client = connect()
    assert client.store(name, b"1") == 0
    assert client.store(name, b"2") == 0x97
    old = connect(version=4)
    number = old.publish(name, b"3", qos=1)
    old.ping()  # no answer yet, but the connection lives
    channel.get(1, name, no_ack=True)
    assert old.expect(mqtt.PUBACK).id == number


def test_retries_for_a_full_queue_cause_one_duplicate_in_other_queues(connect, channel, name):
    full, other, rejected = f"{name}-full", f"{name}-other", f"{name}-rejected"
    limit = {
        "x-max-length": 1,
        "x-overflow": "reject-publish-dlx",
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": rejected,
    }
    for queue, arguments in [(rejected, {}), (full, limit), (other, {})]:
        channel.declare(1, queue, exclusive=True, arguments=arguments)
    for queue in [full, other]:
        channel.call(1, "queue.bind", queue=queue, exchange="amq.topic", routing_key=name)
    client = connect(version=4)
    client.store(name, b"first")
    # The last message reuses the publish ID slot of the one before it.
    for body, rejections in [(b"second", 2), (b"third", 4)]:
        number = client.publish(name, body, qos=1)
        eventually(lambda count=rejections: channel.ready(1, rejected) >= count, "the retry is rejected")
        if body == b"second":
            time.sleep(1.5)  # Another retry is rejected.
        channel.get(1, full, no_ack=True)
        assert client.expect(mqtt.PUBACK).id == number
    assert channel.get_all(1, full) == [b"third"]
    assert channel.get_all(1, rejected) == [b"second", b"second", b"third", b"third"]
    assert channel.get_all(1, other) == [b"first", b"second", b"second", b"third", b"third"]


def test_no_more_messages_are_under_way_than_the_client_takes(connect, nodes, name):
    for options, most in [({"receive_maximum": 1}, 1), ({}, 10)]:
        client = connect(name, node=0, **options)
        client.subscribe(name, qos=2)
        publisher = connect()
        for number in range(12):
            publisher.store(name, b"%d" % number, qos=1 + number % 2)
        held = [client.expect(mqtt.PUBLISH) for _ in range(most)]
        # A marker would not fit into the window. The queue's count follows its deliveries to the node.
        assert http(nodes[0], "GET", f"/queues/%2F/mqtt-subscription-{name}qos1")[1]["messages"] == 12
        client.ping()
        assert not client.held
        for number, got in enumerate(held):
            assert got.payload == b"%d" % number
            if got.qos == 1:
                client.ack(mqtt.PUBACK, got.id)
            else:
                client.ack(mqtt.PUBREC, got.id)
                assert client.answer(mqtt.PUBREL).id == got.id
                client.ack(mqtt.PUBCOMP, got.id)
        rest = client.messages(12 - most)
        assert [got.payload for got in rest] == [b"%d" % number for number in range(most, 12)]
        client.disconnect()


def test_a_refused_message_does_not_come_again(connect, name):
    client = connect(name, clean=False, session_expiry=60)
    client.subscribe(name, qos=1)
    client.store(name, b"x")
    client.ack(mqtt.PUBACK, client.expect(mqtt.PUBLISH).id, reason=0x80)
    client.disconnect()
    again = connect(name, clean=False, session_expiry=60)
    again.expect_no_message(name)


def test_subscriptions_tell_how_they_want_messages(connect, name):
    client = connect(name)
    no_local, as_published = 4, 8
    client.subscribe((f"{name}/own", no_local), (f"{name}/kept", as_published), (f"{name}/plain", 0))
    client.publish(f"{name}/own", b"echo")
    for topic in ("kept", "plain"):
        client.publish(f"{name}/{topic}", b"x", retain=1)
    got = {got.topic.split("/")[1]: got.retain for got in client.messages(2)}
    assert got == {"kept": 1, "plain": 0}
    connect().publish(f"{name}/own", b"of another")
    assert client.message().payload == b"of another"


def test_filters_that_overlap_give_one_message_with_all_their_numbers(connect, name):
    client = connect()
    client.subscribe(name, qos=1, subscription_id=1)
    client.subscribe(f"{name}/#", qos=1, subscription_id=2)
    client.store(name, b"x")
    assert sorted(client.message().properties["subscription_id"]) == [1, 2]
    client.expect_no_message(name)
    client.subscribe("+", qos=0)
    client.store(name, b"y")
    assert sorted(got.qos for got in client.messages(2)) == [0, 1]


def test_a_subscription_can_be_changed_and_ended(connect, name):
    client, markers = connect(), [f"{name}/0", f"{name}/1"]
    client.subscribe(*zip(markers, (0, 1), strict=True))
    for qos in (0, 1, 0):
        assert client.subscribe(name, qos=qos) == [qos]
        client.store(name, b"x")
        assert client.message().qos == qos
        client.expect_no_message(*markers)
    assert client.unsubscribe(name, name) == [0, 0x11]
    client.publish(name, b"x")
    client.expect_no_message(*markers)


def test_a_client_that_allows_aliases_gets_each_topic_once(connect, name):
    client = connect(topic_alias_maximum=1)
    client.subscribe(f"{name}/#")
    for topic in ("a", "a", "b"):
        client.publish(f"{name}/{topic}", b"x", topic_alias=1)
    got = [(got.topic, got.properties.get("topic_alias")) for got in client.messages(3)]
    assert got == [(f"{name}/a", 1), ("", 1), (f"{name}/b", None)]


def test_a_message_too_large_for_the_client_is_left_out(connect, name):
    client = connect(maximum_packet_size=100)
    client.subscribe(name, qos=1)
    publisher = connect()
    for payload in (b"x" * 100, b"small"):
        publisher.store(name, payload)
    assert client.message().payload == b"small"


def test_members_of_a_group_share_the_messages(connect, name):
    members = [connect(f"{name}{number}", node=number) for number in range(3)]
    for member in members:
        assert member.subscribe(f"$share/{name}/{name}/#", qos=1) == [1]
    publisher = connect()
    for number in range(30):
        publisher.store(f"{name}/{number}", b"x")
    # Each member may have ten messages in flight, and acknowledges none.
    got = [member.expect(mqtt.PUBLISH).topic for member in members for _ in range(10)]
    assert sorted(got) == sorted(f"{name}/{number}" for number in range(30))


def test_a_lasting_member_of_a_group_misses_nothing(connect, mqtt_client, name):
    lasting = {"clean": False, "session_expiry": 60}
    member = connect(name, **lasting)
    member.subscribe(f"$share/g/{name}", qos=1)
    member.disconnect()
    passing = connect()
    passing.subscribe(f"$share/g/{name}", qos=1)
    passing.disconnect()
    connect().store(name, b"x")
    again = mqtt_client(name)
    assert again.connect(**lasting).present == 1
    assert again.message().payload == b"x"
    assert again.unsubscribe(f"$share/g/{name}") == [0]
    assert connect().store(name, b"y") == 0x10


def test_a_plus_matches_a_level_with_dots(connect, name):
    client = connect()
    client.subscribe(f"{name}/+/up", f"{name}.v1/+", qos=1)
    publisher = connect()
    for topic in (f"{name}/a.up", f"{name}/v1/a", f"{name}/10.0.0.1/up", f"{name}.v1/a.b"):
        publisher.store(topic, b"x")
    assert [got.topic for got in client.messages(2)] == [f"{name}/10.0.0.1/up", f"{name}.v1/a.b"]


def test_a_publish_waits_for_a_subscription_that_its_node_has_already_received(connect, name):
    subscriber, publisher = connect(node=0), connect(node=0)
    # An unroutable publish is retried after a catalogue refresh, which would hide the race.
    connect(node=0).subscribe(f"{name}/#")
    lost = 0
    for number in range(1, 11):
        topic = f"{name}/{number}"
        subscriber.send(mqtt.SUBSCRIBE, 2, number.to_bytes(2, "big") + b"\0" + mqtt.text(topic) + b"\0")
        publisher.ping()
        began = time.monotonic()
        publisher.store(topic, b"x")
        may_have_timed_out = time.monotonic() - began >= 0.25
        assert subscriber.answer(mqtt.SUBACK).id == number
        publisher.store(topic, b"end")
        received = list(iter(lambda: subscriber.message().payload, b"end"))
        lost += not received and not may_have_timed_out
    # The wait ends after 250 ms, and the node may read a PUBLISH first. Without it, every round is lost.
    assert lost <= 5


def test_a_deduplication_header_does_not_hide_messages_from_subscribers(connect, channel, name):
    client, key = connect(), ("x-deduplication-header", "same")
    client.subscribe(f"{name}/+", qos=1)
    channel.confirm_channel(2)
    for body in [b"1", b"2"]:
        channel.publish_confirmed(2, "amq.topic", f"{name}.a", body, delivery_mode=2, headers=dict([key]))
    got = [(message.payload, message.properties.get("user")) for message in client.messages(2)]
    assert got == [(b"1", [key]), (b"2", [key])]
