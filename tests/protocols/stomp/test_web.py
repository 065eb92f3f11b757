"""WebSocket: STOMP on a port of its own, and every protocol on the HTTP API's."""

import pytest
from kit import amqp, mqtt, websocket
from kit.websocket import BINARY, CLOSE, TEXT, Refused, WebSocket


@pytest.fixture
def web(node):
    made = []

    def open_socket(port=None, **options):
        made.append(WebSocket(port or node.web_port, **options))
        return made[-1]

    yield open_socket
    for one in made:
        one.close()


@pytest.mark.parametrize("kind", [TEXT, BINARY])
def test_the_best_subprotocol_is_chosen_and_stomp_spoken(web, raw, queue, kind):
    socket = web(protocols=["v10.stomp", "v12.stomp"], kind=kind)
    assert socket.protocol == "v12.stomp"
    client = raw(socket).login()
    client.subscribe("1", f"/queue/{queue}")
    client.publish(f"/queue/{queue}", "grün".encode())
    assert client.messages(1) == ["grün".encode()]
    assert set(socket.kinds) == {TEXT}
    client.call("DISCONNECT")
    client.expect_closed()
    assert socket.close_code == 1000


def test_a_body_that_is_no_text_comes_as_binary(web, raw, queue):
    socket = web(kind=BINARY)
    client = raw(socket).login()
    client.subscribe("1", f"/queue/{queue}")
    client.publish(f"/queue/{queue}", b"\xff\0", content_length=2)
    assert client.messages(1) == [b"\xff\0"]
    assert BINARY in socket.kinds


def test_a_frame_may_span_messages_and_a_message_frames(web, raw, queue):
    client = raw(web(kind=BINARY)).login()
    client.subscribe("1", f"/queue/{queue}")
    frame = f"SEND\ndestination:/queue/{queue}\n\nx\0".encode()
    for piece in frame[:9], frame[9:] + frame + frame[:20], frame[20:]:
        client.raw(piece)
    assert client.messages(3) == [b"x"] * 3


def test_what_breaks_the_rules_is_closed_with_its_code(web, node):
    for opcode, payload, code in (TEXT, b"\xff", 1007), (3, b"", 1002), (CLOSE, b"\x03\xe9", 1001):
        socket = web()
        socket.frame(opcode, payload)
        assert socket.recv() == b"" and socket.close_code == code


def test_a_request_that_opens_no_websocket_is_refused(node):
    for port, path, status in (
        (node.web_port, "/", 404),
        (node.web_mqtt_port, "/ws", 400),
        (node.http_port, "/ws", 400),
    ):
        with pytest.raises(Refused) as refused:
            WebSocket(port, path=path)
        assert refused.value.args[0] == status


def test_the_http_port_speaks_what_the_client_asks_for(web, raw, node, queue):
    client = raw(web(node.http_port, protocols=["v12.stomp"])).login()
    client.publish(f"/queue/{queue}", b"from stomp")
    socket = web(node.http_port, protocols=["amqp"], kind=BINARY)
    assert socket.protocol == "amqp"
    reader = amqp.Client(*node.address)
    reader.socket.close()
    reader.socket = socket
    reader.login()
    reader.channel(1)
    assert reader.get(1, queue, no_ack=True).body == b"from stomp"


def test_the_http_port_takes_pages_of_its_own_only(web, node):
    own = f"http://127.0.0.1:{node.http_port}"
    assert web(node.http_port, protocols=["v12.stomp"], origin=own).protocol == "v12.stomp"
    with pytest.raises(websocket.Refused) as refused:
        WebSocket(node.http_port, protocols=["v12.stomp"], origin="https://evil.example")
    assert refused.value.args[0] == 403
    # The port for WebSocket takes everybody, unless it is told whom.
    assert web(protocols=["v12.stomp"], origin="https://evil.example")


def test_listings_tell_stomp_over_websocket_apart(web, raw, api):
    raw(web()).login()
    assert "Web STOMP 1.2" in [one["protocol"] for one in api("GET", "/connections")]


def test_mqtt_is_spoken_over_websocket(web, node, api, connect):
    """Its topics are STOMP's, text is refused, and what breaks the protocol is told with its code."""
    stomp = connect()
    stomp.subscribe("1", "/topic/web.*")
    socket = web(node.web_mqtt_port, path="/mqtt", protocols=["mqtt"], kind=BINARY)
    client = mqtt.Client(("127.0.0.1", node.web_mqtt_port))
    client.socket.close()
    client.socket = socket
    client.open()
    assert "Web MQTT 5-0" in [one["protocol"] for one in api("GET", "/connections")]
    client.store("web/a", b"x")
    message = stomp.expect("MESSAGE")
    assert (message["destination"], message.body) == ("/topic/web.a", b"x")
    client.raw(b"\x00\x00")
    while socket.recv():
        pass
    assert socket.close_code == 1002
    other = web(node.web_mqtt_port, protocols=["mqttv3.1"], kind=TEXT)
    other.sendall(b"x")
    assert other.recv() == b"" and other.close_code == 1003
