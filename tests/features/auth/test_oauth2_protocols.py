"""Login, permissions, renewal and expiry on every protocol, with tokens of more than 8 KiB.

"Statement N" in a docstring is a testable statement of the authentication reference.
"""

import base64
from types import SimpleNamespace

import pytest
from kit import amqp10, mqtt, stomp, stream
from kit.amqp10_codec import message
from kit.stream_codec import Code
from kit.tokens import FULL_ACCESS, Key
from kit.wait import eventually

from .oauth2_broker import RABBITMQ, connect, login_code, shared_broker, unique, warren_only, whoami

# RabbitMQ resets AMQP 0-9-1 connections with such large tokens.
GROUPS = [] if RABBITMQ else [f"/departments/engineering/group-{number}" for number in range(250)]
NO_READ, NO_WRITE = ("configure:*/*", "write:*/*/*"), ("configure:*/*", "read:*/*/*")
NOT_AUTHORIZED, MAXIMUM_CONNECT_TIME = 0x87, 0xA0


@pytest.fixture(scope="module")
def node(request, tmp_path_factory):
    with shared_broker(request, tmp_path_factory.mktemp("protocols")) as node:
        yield node


@pytest.fixture(scope="module")
def token(node):
    """Makes large tokens, by default with full access. `forged` ones have the wrong signature."""
    forger = Key("RS256", node.provider.keys[0].kid)

    def make(*scopes, forged=False, **options):
        made = (forger if forged else node.provider).token(*scopes or FULL_ACCESS, groups=GROUPS, **options)
        assert RABBITMQ or len(made) > 8192
        return made

    return make


def connect_amqp10(node, token):
    return amqp10.Connection(node.address).login("", token).session()


def mqtt_client(node, version):
    return mqtt.Client(("127.0.0.1", node.mqtt_port), version, unique())


def connect_mqtt(node, token, version):
    return mqtt_client(node, version).open(user="", password=token, keep_alive=0)


def connect_stomp(node, token):
    return stomp.Client.tcp(node.stomp_port).login(login="", passcode=token)


def connect_stream(node, token):
    return stream.Connection(("127.0.0.1", node.stream_port)).login(user="", password=token)


def update_secret(client, token):
    client.send(0, "connection.update-secret", new_secret=token, reason="renewal")


def renew_amqp10(session, token):
    assert session.manage("PUT", "/auth/tokens", token.encode())[0] == 204


def test_amqp091_renewal_replaces_the_permissions(node, token):
    """Statement 13."""
    client = connect(node, token(*NO_WRITE))
    client.declare(1, queue := unique(), exclusive=True)
    tag = client.consume(1, queue)
    update_secret(client, token(*NO_READ))
    replies = {reply.name: reply for reply in (client.recv(), client.recv())}
    assert set(replies) == {"connection.update-secret-ok", "basic.cancel"}
    assert replies["basic.cancel"].consumer_tag == tag
    client.publish_confirmed(1, "", queue, b"now permitted")
    client.close()


def test_amqp091_renewal_drops_a_permission_that_was_in_use(node, token):
    client = connect(node, token())
    client.publish_confirmed(1, "amq.direct", "key", b"")
    update_secret(client, token(*NO_WRITE))
    client.expect("connection.update-secret-ok")
    client.publish(1, "amq.direct", "key")
    client.expect("channel.close", 1, reply_code=403)
    client.abort()


@pytest.mark.parametrize(
    "change",
    [
        {"sub": "bob"},
        {"forged": True},
        {"aud": "other"},
        {"lifetime_s": -1},
        {"scope": "rabbitmq.read:other/*"},
    ],
    ids=["user", "signature", "audience", "expired", "vhost"],
)
def test_amqp091_refused_renewal_closes_the_connection(node, token, change):
    """Statement 12."""
    client = connect(node, token())
    update_secret(client, token(**change))
    client.expect("connection.close", 0, reply_code=530)
    client.abort()


@warren_only
def test_a_renewal_cannot_change_the_subject_behind_a_shared_name(node, token):
    claims = {"aud": "keycloak", "scope": "keycloak.read:*/*", "preferred_username": "shared"}
    client = connect(node, token(**claims))
    update_secret(client, token(**claims, sub="bob"))
    client.expect_connection_close(530)


def test_amqp10_login_permissions_and_renewal(node, token):
    with amqp10.Connection(node.address) as refused:
        assert refused.sasl("", token(forged=True)) == 1
    session = connect_amqp10(node, token(*NO_WRITE))
    with pytest.raises(amqp10.Failed, match="write access to exchange"):
        session.connection.session().sender("/exchanges/amq.direct")
    renew_amqp10(session, token())
    session.sender("/exchanges/amq.direct").publish(amqp10.message(b"now permitted"))
    session.connection.abort()


@pytest.mark.parametrize("change", [{"sub": "bob"}, {"forged": True}], ids=["user", "signature"])
def test_amqp10_refused_renewal_closes_the_connection(node, token, change):
    session = connect_amqp10(node, token())
    with pytest.raises(amqp10.Failed) as raised:
        session.manage("PUT", "/auth/tokens", token(**change).encode())
        session.ended()
    assert (raised.value.scope, raised.value.condition) == ("close", "amqp:unauthorized-access")
    session.connection.abort()


def test_amqp10_renewal_ends_a_session_that_lost_a_permission(node, token):
    session = connect_amqp10(node, token())
    publishing = session.connection.session()
    sender = publishing.sender("/exchanges/amq.direct")
    renew_amqp10(session, token(*NO_WRITE))
    if not RABBITMQ:
        # Warren checks a sender again at its next message.
        sender.send(message(b""))
    assert publishing.ended().condition == "amqp:unauthorized-access"
    session.connection.abort()


@pytest.mark.parametrize("version", [4, 5], ids=["3.1.1", "5"])
def test_mqtt_login_and_permissions(node, token, version):
    with mqtt_client(node, version) as refused:
        assert refused.connect(user="", password=token(forged=True)).reason == {4: 4, 5: 0x86}[version]
    scopes = ("configure:*/*", "read:*/*/*", "write:*/mqtt-subscription-*", "write:*/amq.topic/{sub}.*")
    with connect_mqtt(node, token(*scopes), version) as client:
        assert client.subscribe("alice/#") == [0]
        client.store("alice/a", b"own")
        assert client.message().payload == b"own"
        client.publish("bob/a", b"foreign", qos=1)
        assert client.gone() == (NOT_AUTHORIZED if version == 5 and not RABBITMQ else None)


@warren_only
@pytest.mark.parametrize("topic_filter", ["secret/#", "secret/+/a.b", "$share/group/secret/#"])
def test_mqtt_resumes_a_session_only_with_permission_for_its_subscriptions(node, token, topic_filter):
    client_id, address = unique(), ("127.0.0.1", node.mqtt_port)

    def connect_with(keys, clean=False):
        scopes = [f"{access}:*/mqtt-*" for access in ("configure", "write", "read")]
        client, password = mqtt.Client(address, 5, client_id), token(*scopes, f"read:*/amq.topic/{keys}")
        return client, client.connect(user="", password=password, clean=clean, session_expiry=60).reason

    owner, _ = connect_with("*")
    assert owner.subscribe(topic_filter, qos=1) == [1]
    assert connect_with("public.*")[1] == NOT_AUTHORIZED
    owner.ping()
    owner.disconnect()
    with connect_mqtt(node, token(), 5) as publisher:
        publisher.store("secret/x/a.b", b"queued")
    # This scope covers the filter, but not the additional binding that a filter with a dot has.
    resumed, reason = connect_with("secret.*.a.b" if "+" in topic_filter else "secret.#")
    assert (reason, resumed.message().payload) == (0, b"queued")
    resumed.disconnect()
    fresh, reason = connect_with("public.*", clean=True)
    assert reason == 0
    fresh.disconnect()


def test_stomp_login_and_permissions(node, token):
    refused = stomp.Client.tcp(node.stomp_port)
    refused.send("CONNECT", accept_version="1.2", login="", passcode=token(forged=True))
    refused.expect_error("Bad CONNECT")
    refused.abort()
    client = connect_stomp(node, token("write:*/amq.topic/{sub}.*"))
    client.publish("/topic/alice.a")
    client.send("SEND", destination="/topic/bob.a")
    assert "refused for user 'alice'" in client.expect("ERROR").body.decode()
    client.abort()


def test_stream_login_permissions_and_renewal(node, token):
    with pytest.raises(stream.Refused, match="AUTHENTICATION_FAILED"):
        connect_stream(node, token(forged=True))
    with connect_stream(node, token(*NO_WRITE)) as client:
        name = client.create(unique())
        with pytest.raises(stream.Refused, match="ACCESS_REFUSED"):
            client.publisher(name)
        client.authenticate("", token())
        assert client.publisher(name).store(b"a") == client.subscribe(name).take(1)
        client.authenticate("", token(*NO_READ))
        assert client.wait(lambda frame: frame.code == Code.NOT_AVAILABLE).stream == name
        with pytest.raises(stream.Refused, match="USER_CHANGED"):
            client.authenticate("", token(sub="bob"))


def open_expiring(node, token, short):
    """Connections with the token `short`: as their only token, before a longer one, or after a longer one."""
    made = SimpleNamespace(
        amqp091=[connect(node, one) for one in (short, short, token())],
        amqp10=[connect_amqp10(node, one) for one in (short, short, token())],
        stream=[connect_stream(node, one) for one in (short, short, token())],
        mqtt={version: connect_mqtt(node, short, version) for version in (4, 5)},
        stomp=connect_stomp(node, short),
    )
    made.stomp.publish("/topic/a")
    for index, renewed in (1, token()), (2, short):
        update_secret(made.amqp091[index], renewed)
        made.amqp091[index].expect("connection.update-secret-ok")
        renew_amqp10(made.amqp10[index], renewed)
        made.stream[index].authenticate("", renewed)
    return made


@pytest.fixture(scope="module")
def expired(request, tmp_path_factory):
    """The connections of `open_expiring`, after the short token has expired."""
    with shared_broker(request, tmp_path_factory.mktemp("expiry"), is_clocked=True) as node:

        def token(lifetime_s=3600):
            return node.provider.token(*FULL_ACCESS, groups=GROUPS, lifetime_s=lifetime_s)

        # RabbitMQ's clock cannot be advanced.
        short = token(10 if RABBITMQ else 600)
        connections = open_expiring(node, token, short)
        if not RABBITMQ:
            node.clock.advance(601)
        eventually(lambda: login_code(node, short) == 403, "the token expires", every_s=0.3)
        yield connections


def test_amqp091_expiry(expired):
    """Statements 10 and 11."""
    plain, extended, shortened = expired.amqp091
    for client in plain, shortened:
        client.expect(
            "connection.close", 0, reply_code=320, reply_text="CONNECTION_FORCED - credential expired"
        )
    extended.publish_confirmed(1, "amq.direct", "key", b"")


def test_amqp10_expiry(expired):
    plain, extended, shortened = expired.amqp10
    for session in plain, shortened:
        assert session.connection.closed().condition == "amqp:unauthorized-access"
    extended.sender("/exchanges/amq.direct")


def test_stream_expiry(expired):
    plain, extended, shortened = expired.stream
    plain.eof()
    shortened.eof()
    extended.delete(extended.create(unique()))


def test_mqtt_expiry(expired):
    assert {version: client.gone() for version, client in expired.mqtt.items()} == {
        4: None,
        5: MAXIMUM_CONNECT_TIME,
    }


@warren_only
def test_stomp_expiry(expired):
    expired.stomp.send("SEND", destination="/topic/a", receipt="late")
    expired.stomp.expect("ERROR")


@warren_only
def test_no_token_is_logged(node, token):
    valid, refused = token(*FULL_ACCESS, "tag:management"), [token(forged=True), token(lifetime_s=-1)]
    assert [whoami(node, one) for one in (valid, *refused)] == [("alice", ["management"]), 401, 401]
    for one in refused:
        assert login_code(node, one) == 403
        client = connect(node, valid)
        update_secret(client, one)
        client.expect_connection_close(530)
    eventually(lambda: "signature is invalid" in node.log_path.read_text(), "the refusals are logged")
    log = node.log_path.read_text()
    assert "DEBUG" in log
    # All tokens of this module start with the same header.
    header, _, signature = valid.encode().split(b".")
    for secret in header, signature:
        for form in (
            secret.decode(),
            secret.hex(),
            str(list(secret))[1:-1],
            base64.b64encode(secret[:30]).decode(),
        ):
            assert form not in log
