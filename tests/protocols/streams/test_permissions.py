"""Permissions, their revocation, and renewing the secret."""

import pytest
from kit.stream import Refused
from kit.stream_codec import FIRST, NO_LEADER, Code

from .checks import assert_unavailable, assert_usable, refused, stored_offset

NONE = {"configure": "^$", "write": "^$", "read": "^$"}


def permitted(requests):
    """The names of the requests that are not refused for lack of a permission."""
    names = set()
    for label, request in requests.items():
        try:
            request()
            names.add(label)
        except Refused as error:
            assert error.code == Code.ACCESS_REFUSED, label
    return names


@pytest.mark.parametrize(
    "permission, expected",
    [
        (None, set()),
        ("configure", {"create", "delete"}),
        ("write", {"publisher", "route", "partitions"}),
        ("read", {"subscribe", "sequence", "offset", "stats", "resolve", "partitions"}),
    ],
)
def test_each_request_needs_its_permission(client, connect, user, name, super_stream, permission, expected):
    """Statement 38."""
    stream = super_stream.partitions[0]
    client.publisher(stream).store(b"a")
    limited = connect(**user(**NONE | ({permission: ".*"} if permission else {})))
    [(_, code, leader, _)] = limited.metadata(stream).streams
    visible = permission in ("read", "write")
    assert (code, leader != NO_LEADER) == (Code.OK if visible else Code.ACCESS_REFUSED, visible)
    requests = {
        "publisher": lambda: limited.publisher(stream),
        "subscribe": lambda: limited.subscribe(stream),
        "sequence": lambda: limited.sequence("p", stream),
        "offset": lambda: limited.query_offset("c", stream),
        "stats": lambda: limited.stats(stream),
        "resolve": lambda: limited.resolve(stream, FIRST),
        "route": lambda: limited.route("0", super_stream.name),
        "partitions": lambda: limited.partitions(super_stream.name),
        "create super stream": lambda: limited.create_super_stream(name("exchanges"), [name()], ["0"]),
        "create": lambda: limited.create(name()),
        "delete": lambda: limited.delete(stream),
    }
    client.store_offset("c", stream, 0)
    assert client.query_offset("c", stream) == 0
    assert permitted(requests) == expected


def test_a_super_stream_needs_permissions_on_each_partition(client, connect, user, name, super_stream):
    made, allowed, forbidden = name("exchanges"), name(), name()
    pattern = f"^({made}|{allowed}|{super_stream.name}|{super_stream.partitions[0]})$"
    limited = connect(**user(pattern, pattern, pattern))
    requests = {
        "create": lambda: limited.create_super_stream(made, [allowed, forbidden], "01"),
        "partitions": lambda: limited.partitions(super_stream.name),
        "route 0": lambda: limited.route("0", super_stream.name),
        "route 1": lambda: limited.route("1", super_stream.name),
        "delete": lambda: limited.delete_super_stream(super_stream.name),
    }
    assert permitted(requests) == {"route 0"}
    assert client.metadata(allowed).streams[0][1] == Code.NO_STREAM
    assert client.partitions(super_stream.name) == super_stream.partitions


def test_storing_an_offset_needs_read_permission(client, connect, user, stream):
    writer = connect(**user(read="^$"))
    writer.store_offset("c", stream, 0)
    writer.publisher(stream).store(b"after the offset")
    assert stored_offset(client, "c", stream) is None


@pytest.fixture
def revoke(api):
    def change(login, **permissions):
        api("PUT", f"/permissions/%2F/{login['user']}", dict.fromkeys(NONE, ".*") | permissions)

    return change


def test_a_new_secret_ends_what_has_lost_its_permission(client, connect, nodes, user, stream, name, revoke):
    login, second, third = user(), client.create(name()), client.create(name())
    limited = connect(nodes[0], **login)
    publisher, subscription, kept = (
        limited.publisher(stream),
        limited.subscribe(second),
        limited.subscribe(third),
    )
    revoke(login, write="^$", read=f"^{third}$")
    limited.authenticate(**login)
    ended = {limited.wait(lambda one: one.code == Code.NOT_AVAILABLE).stream for _ in range(2)}
    assert ended == {stream, second}
    publisher.send(b"refused")
    assert publisher.outcomes(1) == [(1, Code.NO_PUBLISHER)]
    client.publisher(second).store(b"hidden")
    assert connect(nodes[0]).subscribe(second).take(1) == [b"hidden"]
    assert client.publisher(third).store(b"a") == kept.take(1)
    subscription.expect_no_delivery(third)


def test_revocation_applies_to_the_next_request(connect, nodes, user, stream, revoke):
    login = user()
    limited = connect(nodes[0], **login)
    revoke(login, **NONE)
    requests = {
        "publisher": lambda: limited.publisher(stream),
        "subscribe": lambda: limited.subscribe(stream),
    }
    assert permitted(requests) == set()


@pytest.mark.warren_only("RabbitMQ checks a publisher only when it is declared")
def test_revocation_ends_a_publisher(client, connect, nodes, user, stream, revoke):
    login = user()
    limited = connect(nodes[0], **login)
    publisher = limited.publisher(stream)
    publisher.store(b"before")
    revoke(login, write="^$")
    publisher.send(b"refused")
    assert publisher.outcomes(1)[0][1] != Code.OK
    assert_unavailable(limited, stream)
    client.publisher(stream).store(b"after")
    assert client.subscribe(stream).take(2) == [b"before", b"after"]


def test_deleting_a_user_closes_its_connections(connect, api, user, stream):
    login = user()
    limited = connect(**login)
    limited.subscribe(stream)
    api("DELETE", f"/users/{login['user']}")
    limited.eof()


def test_a_changed_password_is_accepted_as_the_new_secret(connect, nodes, api, user):
    login = user()
    client = connect(nodes[0], **login)
    api("PUT", f"/users/{login['user']}", {"password": "changed", "tags": ""})
    client.authenticate(login["user"], "changed")
    assert_usable(client)
    assert client.inbox == []


@pytest.mark.parametrize(
    "change, code",
    [
        ({"password": "wrong"}, Code.AUTHENTICATION_FAILED),
        ({"user": "guest", "password": "guest"}, Code.USER_CHANGED),
        ({"mechanism": "ANONYMOUS"}, Code.MECHANISM_CHANGED),
    ],
    ids=["password", "user", "mechanism"],
)
def test_an_invalid_new_secret_closes_the_connection(connect, user, change, code):
    login = user()
    client = connect(**login)
    with refused(code):
        client.authenticate(**login | change)
    client.eof()
