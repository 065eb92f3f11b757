"""The broker for the OAuth 2.0 tests, and logins to it.

By default each module starts a Warren node. With `RABBITMQ_OAUTH2=AMQP,HTTP,MQTT,STOMP,STREAM,PROVIDER`,
a list of ports, the tests use RabbitMQ 4.3 on this host instead. Its configuration needs `SETTINGS`,
`auth_oauth2.issuer = https://localhost:PROVIDER` and `auth_oauth2.https.verify = verify_none`.
"""

import contextlib
import os
import uuid
from types import SimpleNamespace

import pytest
from kit import amqp, mqtt
from kit.certificates import Authority
from kit.cluster import Cluster, free_port
from kit.faketime import Clock
from kit.http import http
from kit.stream import speak_streams
from kit.tokens import Key, Provider

RABBITMQ = os.environ.get("RABBITMQ_OAUTH2")
warren_only = pytest.mark.skipif(bool(RABBITMQ), reason="needs its own node, or behavior that RabbitMQ lacks")

CHAIN = "auth_backends.1 = oauth2\nauth_backends.2 = internal\n"
SETTINGS = f"""{CHAIN}
auth_oauth2.resource_server_id = rabbitmq
auth_oauth2.additional_scopes_key = roles resource_access.rabbitmq.roles
auth_oauth2.scope_aliases.admin = rabbitmq.tag:administrator rabbitmq.configure:*/*

auth_oauth2.resource_servers.keycloak.preferred_username_claims.1 = preferred_username
auth_oauth2.resource_servers.keycloak.additional_scopes_key = realm_access.roles

auth_oauth2.resource_servers.entra.id = api://6f1c2b3a
auth_oauth2.resource_servers.entra.scope_prefix = 6f1c2b3a.
auth_oauth2.resource_servers.entra.preferred_username_claims.1 = upn
auth_oauth2.resource_servers.entra.preferred_username_claims.2 = appid
auth_oauth2.resource_servers.entra.scope_aliases.1.alias = Broker.Manage
auth_oauth2.resource_servers.entra.scope_aliases.1.scope = 6f1c2b3a.tag:management

auth_oauth2.resource_servers.auth0.id = https://mq.example.com
auth_oauth2.resource_servers.auth0.scope_prefix = mq.
auth_oauth2.resource_servers.auth0.additional_scopes_key = permissions

auth_oauth2.resource_servers.finance.resource_server_type = broker
"""


@contextlib.contextmanager
def warren(binary, directory, settings, is_clocked=False):
    """A running node that serves all protocols and logs at debug level. `is_clocked` gives it a `clock`."""
    cluster = speak_streams(mqtt.speak_mqtt(Cluster(binary, directory, 1)))
    [node], file = cluster.nodes, directory / "rabbitmq.conf"
    file.write_text(settings)
    node.stomp_port = free_port()
    node.options += ["--stomp-listen", f"127.0.0.1:{node.stomp_port}", "--config", str(file)]
    node.options += ["--shards", "1", "--log-level", "debug"]
    if is_clocked:
        node.clock = Clock(node)
        node.options += ["--heartbeat-s", "0"]
    with cluster:
        yield node


@contextlib.contextmanager
def shared_broker(request, directory, is_clocked=False):
    """A broker with `SETTINGS`, whose attribute `provider` is the provider that it trusts."""
    ports = [int(port) for port in RABBITMQ.split(",")] if RABBITMQ else [0]
    with Provider(Authority(directory), Key("RS256"), port=ports[-1]) as provider:
        if RABBITMQ:
            others = dict(
                zip(("http_port", "mqtt_port", "stomp_port", "stream_port"), ports[1:-1], strict=True)
            )
            yield SimpleNamespace(address=("127.0.0.1", ports[0]), provider=provider, **others)
            return
        binary = request.getfixturevalue("binary")
        with warren(binary, directory, SETTINGS + provider.settings(), is_clocked) as node:
            node.provider = provider
            yield node


def unique():
    return f"t{uuid.uuid4().hex[:10]}"


def connect(node, token, user="", vhost="/"):
    """An AMQP 0-9-1 connection with channel 1 in confirm mode."""
    client = amqp.Client(*node.address).login(user, token, vhost)
    client.confirm_channel(1)
    return client


def login_code(node, token, vhost="/"):
    """200 if an AMQP 0-9-1 client can open the vhost, and otherwise the reply code."""
    client = amqp.Client(*node.address)
    try:
        client.start()
        client.start_ok("", token)
        reply = client.recv()
        if reply.name == "connection.tune":
            client.send(0, "connection.tune-ok", channel_max=reply.channel_max, frame_max=reply.frame_max)
            client.send(0, "connection.open", virtual_host=vhost)
            reply = client.recv()
        return 200 if reply.name == "connection.open-ok" else reply.reply_code
    finally:
        client.abort()


def whoami(node, token):
    """The user name and sorted tags that the HTTP API reports for a bearer token, or its error status."""
    status, body = http(node, "GET", "/whoami", headers={"Authorization": f"Bearer {token}"})
    return (body["name"], sorted(body["tags"])) if status == 200 else status


def may_declare(node, token, queue, vhost="/"):
    """Whether the token may declare an exclusive queue."""
    client = connect(node, token, vhost=vhost)
    client.send(1, "queue.declare", queue=queue, exclusive=True)
    return _permitted(client, "queue.declare-ok")


def may_publish(node, token, exchange, routing_key="key"):
    client = connect(node, token)
    client.publish(1, exchange, routing_key)
    return _permitted(client, "basic.ack")


def _permitted(client, success):
    reply = client.recv()
    if reply.name == success:
        client.close()
        return True
    client.abort()
    assert (reply.name, reply.reply_code) == ("channel.close", 403), reply
    return False
