"""TLS and WebSocket."""

import socket
import ssl

import pytest
from kit import websocket
from kit.amqp10 import SASL_HEADER, message

from .checks import fails

pytestmark = pytest.mark.warren_only("needs TLS certificates or AMQP over WebSocket")


@pytest.fixture
def tls(raw, nodes, authority):
    def make(certificate=None):
        context = ssl.create_default_context(cafile=authority.path)
        if certificate:
            context.load_cert_chain(*certificate)
        plain = socket.create_connection(("127.0.0.1", nodes[0].amqps_port))
        return raw(transport=context.wrap_socket(plain, server_hostname="localhost"))

    return make


@pytest.fixture
def web(raw, nodes):
    return raw(transport=websocket.WebSocket(nodes[1].http_port, protocols=["amqp"], kind=websocket.BINARY))


def round_trip(connection, queue):
    session, body = connection.session(), bytes(range(256)) * 800
    session.sender(queue.address).store(message(body))
    assert session.receiver(queue.address, 1).take(1) == [body]
    connection.close()


def test_messages_pass_over_tls(tls, queue):
    round_trip(tls().login(), queue)


def test_external_logs_in_the_user_of_the_certificate(tls, authority, user, queue):
    login = user(read="^$")["user"]
    connection = tls(authority.issue("client", f"/CN={login}")).login(mechanism="EXTERNAL")
    with fails("end", "unauthorized-access", f"for user '{login}'"):
        connection.session().receiver(queue.address)


def test_messages_pass_over_websocket(web, queue):
    assert web.socket.protocol == "amqp"
    round_trip(web.login(), queue)
    assert set(web.socket.kinds) == {websocket.BINARY}


def test_websocket_messages_need_not_align_with_frames(web):
    web.raw(SASL_HEADER[:3])
    web.raw(SASL_HEADER[3:])
    assert web.read(8) == SASL_HEADER
    assert "PLAIN" in web.expect("sasl-mechanisms").mechanisms
