"""A session belongs to its user. Each user here may use the topics below some first levels."""

from urllib.parse import quote

import pytest
from kit import amqp, mqtt
from kit.http import http
from kit.wait import eventually

NOT_AUTHORIZED = 0x87
PERSISTENT = {"clean": False, "session_expiry": 600}


@pytest.fixture
def allow(nodes, channel):
    """Sets the first levels of the topics that a user may read and write."""

    def set_topics(login, read, write=()):
        patterns = {key: f"^({'|'.join(levels)})\\." for key, levels in (("read", read), ("write", write))}
        path = f"/topic-permissions/%2F/{login['user']}"
        assert http(nodes[0], "PUT", path, {"exchange": "amq.topic"} | patterns)[0] < 300
        # A binding is confirmed once every node has applied it, and so everything before it.
        queue = channel.declare(1, exclusive=True).queue
        channel.call(1, "queue.bind", queue=queue, exchange="amq.fanout")

    return set_topics


@pytest.fixture
def user(nodes, name, allow):
    made = []

    def make(read, write=()):
        made.append(f"{name}u{len(made)}")
        assert http(nodes[0], "PUT", f"/users/{made[-1]}", {"password": "p", "tags": "management"})[0] == 201
        grant = dict.fromkeys(("configure", "write", "read"), "^(mqtt-subscription-.*|amq\\.topic)$")
        assert http(nodes[0], "PUT", f"/permissions/%2F/{made[-1]}", grant)[0] == 201
        allow(login := {"user": made[-1], "password": "p"}, read, write)
        return login

    yield make
    for one in made:
        http(nodes[0], "DELETE", f"/users/{one}")


@pytest.fixture
def assert_refused(mqtt_client, name):
    """Asserts that a user gets the client identifier neither with nor without a clean start, on two nodes."""

    def check(login):
        for node, clean in (0, False), (0, True), (1, False), (1, True):
            connack = mqtt_client(name, node=node).connect(clean=clean, session_expiry=600, **login)
            assert connack.reason == NOT_AUTHORIZED
            assert "secret" not in repr(connack)

    return check


@pytest.mark.parametrize("prefix", ["", "$share/g/"], ids=["own", "shared"])
@pytest.mark.parametrize("session", [PERSISTENT, {}], ids=["persistent", "clean"])
def test_a_live_session_needs_permission_for_every_filter(
    connect, name, user, assert_refused, session, prefix
):
    levels = [name, f"{name}public"]
    owner = connect(name, node=0, **user(levels), **session)
    assert owner.subscribe(f"{name}public/#", f"{prefix}{name}/secret", qos=1) == [1, 1]
    assert_refused(user(levels[1:]))
    connect().store(f"{name}/secret", b"still here")
    assert owner.message().payload == b"still here"
    connect(name, node=1, **user(levels), **session)
    assert owner.gone() == 0x8E


def test_a_stored_session_passes_to_the_user_who_resumes_it(connect, name, user, assert_refused):
    first, second = user([name]), user([name, f"{name}b"])
    client = connect(name, **first, **PERSISTENT)
    assert client.subscribe(f"{name}/secret", qos=1) == [1]
    client.disconnect()
    connect().store(f"{name}/secret", b"stored")
    assert_refused(user(["other"]))
    client = connect(name, **second, **PERSISTENT)
    assert client.message().payload == b"stored"
    assert client.subscribe(f"{name}b/secret", qos=1) == [1]
    client.disconnect()
    assert_refused(first)


def test_messages_that_outlast_their_subscription_need_their_topic(connect, name, user, assert_refused):
    client = connect(name, **user([name]), **PERSISTENT)
    assert client.subscribe(f"{name}/secret", qos=1) == [1]
    connect().store(f"{name}/secret", b"unacknowledged")
    client.expect(mqtt.PUBLISH)
    assert client.unsubscribe(f"{name}/secret") == [0]
    client.disconnect()
    assert_refused(user(["other"]))
    assert connect(name, **user([name]), **PERSISTENT).message().payload == b"unacknowledged"


@pytest.mark.parametrize("is_connected", [True, False], ids=["connected", "delayed"])
def test_a_will_is_ended_only_by_a_user_who_may_publish_it(
    connect, nodes, name, user, assert_refused, is_connected
):
    watcher, topic = connect(), f"{name}/secret"
    watcher.subscribe(topic, qos=1)
    will = (topic, b"offline", 1, 0, {"will_delay": 600})
    owner = connect(name, node=0, will=will, **user([], [name]), **PERSISTENT)
    if not is_connected:
        owner.abort()
        eventually(lambda: http(nodes[0], "GET", f"/queues/%2F/mqtt-will-{name}")[0] == 200, "the will waits")
    assert_refused(user([name]))
    watcher.expect_no_message(topic)
    connect(name, node=1, **user([], [name]))
    assert watcher.message().payload == b"offline"


def test_the_owner_resumes_without_a_revoked_filter(connect, name, user, allow):
    login, publisher = user([name, f"{name}b"]), connect()
    client = connect(name, receive_maximum=1, **login, **PERSISTENT)
    assert client.subscribe(f"{name}/#", f"{name}b/#", qos=1) == [1, 1]
    publisher.store(f"{name}b/a", b"unacknowledged")
    client.expect(mqtt.PUBLISH)
    client.disconnect()
    allow(login, [name])
    publisher.store(f"{name}b/a", b"forbidden")
    for _ in range(2):
        publisher.store(f"{name}/a", b"allowed")
        client = connect(name, receive_maximum=1, **login, **PERSISTENT)
        assert client.message().payload == b"allowed"
        client.disconnect()
    allow(login, [name, f"{name}b"])
    client = connect(name, **login, **PERSISTENT)
    assert [one.payload for one in client.messages(2)] == [b"unacknowledged", b"forbidden"]


@pytest.mark.parametrize("header", ["CC", "BCC"])
def test_a_revoked_filter_gets_nothing_through_an_extra_routing_key(
    connect, channel, name, user, allow, header
):
    login = user([name, f"{name}b"])
    client = connect(name, **login, **PERSISTENT)
    assert client.subscribe(f"{name}/#", f"{name}b/#", qos=1) == [1, 1]
    client.disconnect()
    allow(login, [name])
    channel.publish(1, "amq.topic", f"{name}c.a", b"forbidden", headers={header: [f"{name}b.a"]})
    queue = f"mqtt-subscription-{name}qos1"
    eventually(lambda: channel.declare(1, queue, passive=True).message_count == 1, "it is queued")
    connect().store(f"{name}/a", b"allowed")
    client = connect(name, **login, **PERSISTENT)
    assert client.message().payload == b"allowed"
    allow(login, [name, f"{name}b"])
    assert client.message().payload == b"forbidden"


def test_a_revoked_filter_keeps_its_backlog_until_the_permission_returns(connect, channel, name, user, allow):
    login, publisher = user([name, f"{name}b"]), connect()
    client = connect(name, **login, **PERSISTENT)
    assert client.subscribe(f"{name}/#", f"{name}b/#", qos=1) == [1, 1]
    client.disconnect()
    # More than a session without a backlog keeps.
    backlog = [b"%d" % number for number in range(1100)]
    for body in backlog:
        channel.publish(1, "amq.topic", f"{name}b.a", body, delivery_mode=2)
    queue = f"mqtt-subscription-{name}qos1"
    eventually(lambda: channel.declare(1, queue, passive=True).message_count == 1100, "all are queued")
    allow(login, [name])
    client = connect(name, **login, **PERSISTENT)
    publisher.store(f"{name}/a", b"allowed")
    assert client.message().payload == b"allowed"
    allow(login, [name, f"{name}b"])
    assert [one.payload for one in client.messages(len(backlog))] == backlog


@pytest.mark.parametrize("is_subscribed", [True, False], ids=["subscribed", "unsubscribed"])
def test_a_sessions_queue_needs_every_topic_on_other_protocols(connect, nodes, name, user, is_subscribed):
    client, queue = connect(name, **PERSISTENT), f"mqtt-subscription-{name}qos1"
    client.subscribe(f"{name}/secret", qos=1)
    connect().store(f"{name}/secret", b"stored")
    client.expect(mqtt.PUBLISH)
    if not is_subscribed:
        client.unsubscribe(f"{name}/secret")
    client.disconnect()
    stranger = amqp.Client(*nodes[0].address).login(**(login := user(["other"])))
    for number, method in enumerate(["basic.get", "basic.consume", "queue.purge", "queue.delete"], 1):
        stranger.send(stranger.channel(number), method, queue=queue)
        stranger.expect("channel.close", number, reply_code=403)
    stranger.abort()
    path, get = f"/queues/%2F/{queue}", {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    assert http(nodes[0], "POST", f"{path}/get", get, f"{login['user']}:p")[0] == 401
    assert http(nodes[0], "DELETE", path, user=f"{login['user']}:p")[0] == 401
    assert http(nodes[0], "DELETE", f"/topic-permissions/%2F/{login['user']}")[0] == 204

    def fetch():
        status, messages = http(nodes[0], "POST", f"{path}/get", get, f"{login['user']}:p")
        return status == 200 and messages

    assert eventually(fetch, "the message is requeued")[0]["payload"] == "stored"


@pytest.mark.parametrize("suffix", ["NAMEqos1", "$share/g/NAME"])
def test_another_user_cannot_prepare_a_subscriptions_queue(nodes, name, user, suffix):
    """A dead letter exchange or a consumer would get the messages of whichever client subscribes later."""
    queue, login = f"mqtt-subscription-{suffix.replace('NAME', name)}", user(["other"])
    arguments = {
        "x-message-ttl": 0,
        "x-dead-letter-exchange": "amq.topic",
        "x-dead-letter-routing-key": "other.a",
    }
    stranger = amqp.Client(*nodes[0].address).login(**login)
    stranger.send(stranger.channel(1), "queue.declare", queue=queue, durable=True, arguments=arguments)
    stranger.expect("channel.close", 1, reply_code=403)
    stranger.abort()
    path, body = f"/queues/%2F/{quote(queue, safe='')}", {"durable": True, "arguments": arguments}
    assert http(nodes[0], "PUT", path, body, f"{login['user']}:p")[0] == 401
