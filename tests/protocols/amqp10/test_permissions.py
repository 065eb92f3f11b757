"""Resource permissions, topic permissions and the user-id property."""

import pytest
from kit.amqp10 import exchange_address, message

from .checks import fails

NOTHING = "^$"


@pytest.fixture
def restricted(connect, user, nodes):
    """Makes a session of a new user with these permissions, on the node that created the user."""
    return lambda **permissions: connect(nodes[0], **user(**permissions)).session()


def test_a_refused_read_ends_only_that_session(connect, user, queue, nodes):
    """Statement 41."""
    login = user(read=NOTHING)
    connection = connect(nodes[0], **login)
    refused, bystander = connection.session(), connection.session()
    text = f"read access to queue '{queue.name}' in vhost '/' refused for user '{login['user']}'"
    with fails("end", "unauthorized-access", text):
        refused.receiver(queue.address)
    bystander.sender(queue.address).store(message())


def test_a_queue_target_needs_write_on_the_default_exchange(restricted, queue):
    with fails("end", "unauthorized-access", "write access to exchange 'amq.default'"):
        restricted(write=queue.name).sender(queue.address)
    restricted(write="^amq.default$", read=NOTHING, configure=NOTHING).sender(queue.address).store(message())


def test_an_anonymous_sender_is_checked_per_message(restricted, queue):
    queue.bind("amq.direct", queue.name)
    link = restricted(write="^amq.direct$").sender()
    link.store(message(to=exchange_address("amq.direct", queue.name)))
    with fails("end", "unauthorized-access", "write access to exchange 'amq.default'"):
        link.publish(message(to=queue.address))
    assert queue.info()["message_count"] == 1


@pytest.mark.parametrize("role", ["sender", "receiver"])
def test_a_temporary_queue_needs_configure(restricted, role):
    session = restricted(configure=NOTHING)
    with fails("end", "unauthorized-access", "configure access to queue"):
        getattr(session, role)(terminus={"dynamic": True, "capabilities": ["temporary-queue"]})


@pytest.mark.parametrize("way", ["target", "to", "x-cc"])
def test_topic_permissions_cover_every_routing_key(connect, api, user, exchange, queue, nodes, way):
    login, name = user(), exchange("topic")
    queue.bind(name, "#")
    api("PUT", f"/topic-permissions/%2F/{login['user']}", {"exchange": name, "write": "^ok", "read": ".*"})
    session = connect(nodes[0], **login).session()
    allowed, forbidden = exchange_address(name, "ok"), exchange_address(name, "secret")
    session.sender(allowed).store(message(annotations={"x-cc": ["ok.too"]}))
    with fails("end", "unauthorized-access", "access to topic 'secret'"):
        if way == "target":
            session.sender(forbidden).publish(message())
        elif way == "to":
            session.sender().publish(message(to=forbidden))
        else:
            session.sender(allowed).publish(message(annotations={"x-cc": ["secret"]}))
    assert queue.info()["message_count"] == 1


def test_user_id_must_be_the_login(session, queue):
    link = session.sender(queue.address)
    link.store(message(user_id=b"guest"))
    link.send(message(user_id=b"another"))
    assert link.detached().condition == "amqp:unauthorized-access"
    assert queue.info()["message_count"] == 1


def test_an_impersonator_may_set_any_user_id(connect, api, user, queue, nodes):
    login = user()
    api("PUT", f"/users/{login['user']}", {"password": login["password"], "tags": "impersonator"})
    connect(nodes[0], **login).session().sender(queue.address).store(message(user_id=b"another"))
    assert queue.get().properties.user_id == b"another"


def test_management_requests_need_permissions(connect, user, queue, exchange, name, nodes):
    source = exchange()
    binding = {"source": source, "destination_queue": queue.name, "binding_key": "k", "arguments": {}}
    unbind = f"/bindings/src={source};dstq={queue.name};key=k;args="
    dead_letter = {"arguments": {"x-dead-letter-exchange": source}}
    alternate = {"arguments": {"alternate-exchange": source}}
    shared = [("POST", "/bindings", binding), ("DELETE", unbind, None)]
    shared += [
        ("PUT", f"/queues/{name()}", dead_letter),
        ("PUT", f"/exchanges/{name('exchanges')}", alternate),
    ]
    requests = {
        "configure": [
            ("PUT", f"/queues/{name()}", {}),
            ("DELETE", queue.address, None),
            ("PUT", f"/exchanges/{name('exchanges')}", {}),
            ("DELETE", f"/exchanges/{source}", None),
        ],
        "read": [("DELETE", f"{queue.address}/messages", None), *shared],
        "write": shared,
    }
    queue.fill(1)
    for permission, refused in requests.items():
        connection = connect(nodes[0], **user(**{permission: NOTHING}))
        for request in refused:
            with fails("end", "unauthorized-access", f"{permission} access to"):
                connection.session().manage(*request)
    assert queue.info()["message_count"] == 1


def test_any_permission_allows_reading_a_queues_details(restricted, queue):
    assert restricted(configure=NOTHING, write=NOTHING).manage("GET", queue.address)[0] == 200


def test_deleting_a_user_closes_its_connections(connect, api, user, nodes):
    login = user()
    connection = connect(nodes[0], **login)
    connection.session()
    api("DELETE", f"/users/{login['user']}")
    assert connection.closed() is not None
