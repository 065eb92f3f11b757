"""What users without all permissions get to hear."""

import pytest
from kit import mqtt
from kit.http import http
from kit.wait import eventually

OWN_QUEUES = "^mqtt-subscription-"


@pytest.fixture
def user(nodes, name):
    """Makes users with these permissions in `/`."""
    made = []

    def make(configure=OWN_QUEUES, write=f"{OWN_QUEUES}|^amq\\.topic$", read=f"{OWN_QUEUES}|^amq\\.topic$"):
        made.append(f"{name}u{len(made)}")
        assert http(nodes[0], "PUT", f"/users/{made[-1]}", {"password": "p", "tags": ""})[0] == 201
        grant = {"configure": configure, "write": write, "read": read}
        assert http(nodes[0], "PUT", f"/permissions/%2F/{made[-1]}", grant)[0] == 201
        return {"user": made[-1], "password": "p"}

    yield make
    for one in made:
        http(nodes[0], "DELETE", f"/users/{one}")


def test_the_smallest_useful_grant_is_enough(connect, name, user):
    client = connect(name, clean=False, session_expiry=60, **user())
    assert client.subscribe((name, 1), (f"$share/g/{name}", 1)) == [1, 1]
    assert client.store(name, b"x", retain=1) == 0
    client.messages(2)


def test_topic_permissions_apply_to_the_filter_of_a_persistent_shared_subscription(
    connect, nodes, name, user
):
    login, shared = user(), f"$share/g/{name}/+"
    limits = {"exchange": "amq.topic", "write": "^$", "read": f"^{name}\\."}
    assert http(nodes[0], "PUT", f"/topic-permissions/%2F/{login['user']}", limits)[0] == 201
    client = connect(name, node=0, clean=False, session_expiry=60, **login)
    assert client.subscribe(shared, qos=1) == [1]
    client.disconnect()
    assert connect().store(f"{name}/a", b"kept") == 0
    client = connect(name, node=0, clean=False, session_expiry=60, **login)
    assert client.message().payload == b"kept"
    assert client.unsubscribe(shared) == [0]
    assert client.subscribe(f"$share/{name}/other", qos=1) == [0x87]


def test_a_forbidden_publish_ends_the_connection(connect, name, user):
    client = connect(**user(write="^$"))
    client.publish(name, b"x", qos=1)
    assert client.gone() == 0x87


def test_a_forbidden_subscription_is_told_and_ends_the_connection(connect, name, user):
    client = connect(**user(write="^amq\\.topic$"))
    assert client.subscribe(name) == [0x87]
    assert client.gone() == 0x87


def test_what_follows_a_refused_filter_is_refused(connect, nodes, name, user):
    login = user()
    limits = {"exchange": "amq.topic", "write": ".*", "read": f"^{name}\\."}
    assert http(nodes[0], "PUT", f"/topic-permissions/%2F/{login['user']}", limits)[0] == 201
    client = connect(**login)
    assert client.subscribe(f"{name}/a", "other/a", f"{name}/b") == [0, 0x87, 0x87]
    client.gone()


def test_a_topic_permission_can_name_the_client(connect, nodes, name, user):
    login = user()
    limits = {"exchange": "amq.topic", "write": "^{client_id}\\.", "read": "^{client_id}\\."}
    assert http(nodes[0], "PUT", f"/topic-permissions/%2F/{login['user']}", limits)[0] == 201
    client = connect(name, **login)
    assert client.subscribe(f"{name}/#", qos=1) == [1]
    assert client.store(f"{name}/a", b"x") == 0
    client.message()
    client.publish(f"{name}x/a", b"x")
    assert client.gone() == 0x87


@pytest.mark.parametrize("denied_by", ["exchange", "topic"])
def test_a_forbidden_publish_or_will_changes_no_retained_message(connect, nodes, name, user, denied_by):
    login = user(configure=".*", read=".*", write="^$" if denied_by == "exchange" else ".*")
    if denied_by == "topic":
        limits = {"exchange": "amq.topic", "write": "^$", "read": ".*"}
        assert http(nodes[0], "PUT", f"/topic-permissions/%2F/{login['user']}", limits)[0] == 201
    owner = connect(node=0)
    owner.store(f"{name}/kept", b"owner", retain=1)
    for qos, payload in [(0, b"forged"), (1, b"forged"), (1, b"")]:
        client = connect(node=0, will=(f"{name}/will", b"forged", 1, 1), **login)
        client.publish(f"{name}/kept", payload, qos=qos, retain=1)
        assert client.gone() == 0x87
    # The node stores retained messages in order, so this one is behind any that were forged.
    owner.store(f"{name}/last", b"owner", retain=1)
    reader = connect(node=0)
    reader.subscribe(f"{name}/#")
    assert [message.payload for message in reader.messages(2)] == [b"owner", b"owner"]
    reader.expect_no_message(f"{name}/last")


def test_internal_queues_can_neither_be_read_nor_written(connect, nodes, name):
    client = connect(name, node=0, clean=False, session_expiry=60)
    client.publish(name, b"x", qos=2)
    client.answer(mqtt.PUBREC)
    queue = f"mqtt-subscription-{name}qos2"
    get = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    status, refusal = http(nodes[0], "POST", f"/queues/%2F/{queue}/get", get)
    assert status >= 400 and "reserved for MQTT" in refusal["reason"]
    message = {"routing_key": queue, "payload": "x", "payload_encoding": "string", "properties": {}}
    assert http(nodes[0], "POST", "/exchanges/%2F/amq.default/publish", message)[1] == {"routed": False}


def test_policies_and_definitions_leave_internal_queues_alone(connect, nodes, name):
    client = connect(name, clean=False, session_expiry=600)
    client.subscribe(name, qos=1)
    client.disconnect(session_expiry=300)
    timer = f"mqtt-expiry-{name}"
    eventually(lambda: http(nodes[0], "GET", f"/queues/%2F/{timer}")[0] == 200, "the timer exists")
    policy = {"pattern": name, "definition": {"message-ttl": 60_000}}
    assert http(nodes[0], "PUT", f"/policies/%2F/{name}", policy)[0] == 201
    assert http(nodes[0], "GET", f"/queues/%2F/mqtt-subscription-{name}qos1")[1]["policy"] == name
    assert not http(nodes[0], "GET", f"/queues/%2F/{timer}")[1].get("policy")
    exported = http(nodes[0], "GET", "/definitions/%2F")[1]["queues"]
    assert [one["name"] for one in exported if name in one["name"]] == [f"mqtt-subscription-{name}qos1"]
    stale = {"name": f"{timer}2", "durable": True, "auto_delete": False, "arguments": {}}
    assert http(nodes[0], "POST", "/definitions/%2F", {"queues": [stale]})[0] == 204
    assert http(nodes[0], "GET", f"/queues/%2F/{timer}2")[0] == 404
