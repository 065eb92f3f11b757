"""Bodies, headers, receipts, acknowledgements and transactions."""

import urllib.request

import pytest
from kit.http import http


def test_a_body_with_nul_arrives_whole(client, queue):
    client.subscribe("1", f"/queue/{queue}")
    body = b"a\0b\n\n\0" + bytes(range(256)) * 4000
    client.publish(f"/queue/{queue}", body, content_length=len(body))
    assert client.messages(1) == [body]


def test_headers_reach_amqp_and_come_back(client, api, queue):
    given = {
        "content-type": "text/plain", "correlation-id": "c", "priority": "5", "expiration": "60000",
        "timestamp": "123", "type": "t", "app-id": "app", "persistent": "true", "amqp-message-id": "m",
        "tenant": "a:b\\c\nd",
    }  # fmt: skip
    client.publish(f"/queue/{queue}", b"x", **{key.replace("-", "_"): value for key, value in given.items()})
    wanted = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    (message,) = api("POST", f"/queues/%2F/{queue}/get", wanted)
    properties = message["properties"]
    assert properties["headers"]["tenant"] == given["tenant"]
    assert (properties["delivery_mode"], properties["priority"], properties["message_id"]) == (2, 5, "m")
    client.subscribe("1", f"/queue/{queue}", ack="client")
    back = client.expect("MESSAGE")
    assert {key: back[key] for key in given} == given
    assert (back["subscription"], back["destination"]) == ("1", f"/queue/{queue}")


def test_a_publisher_cannot_forge_what_the_broker_says(client, channel, queue):
    client.subscribe("1", f"/queue/{queue}")
    headers = {"destination": "/queue/forged", "subscription": "2", "ack": "x", "n": 5, "nul": "a\0b"}
    channel.publish(1, "", queue, b"x", headers=headers)
    message = client.expect("MESSAGE")
    assert (message["destination"], message["subscription"]) == (f"/queue/{queue}", "1")
    assert "ack" not in message.headers and "nul" not in message.headers and message["n"] == "5"


def test_a_message_id_on_send_is_an_invalid_header(client, queue):
    client.send("SEND", destination=f"/queue/{queue}", message_id="1")
    assert client.expect_error("Invalid header") == "'message-id' is not allowed on 'SEND'.\n"


def test_ack_client_covers_all_that_came_before(connect, queue):
    client = connect()
    client.subscribe("1", f"/queue/{queue}", ack="client")
    for body in b"1", b"2", b"3":
        client.send("SEND", body, destination=f"/queue/{queue}")
    _, second, _ = (client.expect("MESSAGE") for _ in range(3))
    client.call("ACK", id=second["ack"])
    client.call("DISCONNECT")
    assert left(connect(), queue) == [(b"3", "true")]


def left(client, queue):
    """The messages that are still in the queue, each with its mark. One that is sent now is the last."""
    client.publish(f"/queue/{queue}", b"end")
    client.send("SUBSCRIBE", id="rest", destination=f"/queue/{queue}")
    found = []
    while (message := client.expect("MESSAGE")).body != b"end":
        found.append((message.body, message["redelivered"]))
    return found


@pytest.mark.parametrize("version, key, name", [("1.2", "id", "ack"), ("1.1", "message-id", "message-id")])
def test_client_individual_acknowledges_one(connect, queue, version, key, name):
    client = connect(version=version)
    client.subscribe("1", f"/queue/{queue}", ack="client-individual")
    for body in b"1", b"2":
        client.send("SEND", body, destination=f"/queue/{queue}")
    _, second = (client.expect("MESSAGE") for _ in range(2))
    client.call("ACK", **{key.replace("-", "_"): second[name]})
    client.call("DISCONNECT")
    assert left(connect(), queue) == [(b"1", "true")]


def test_a_nack_returns_a_message_or_dead_letters_it(client, api, queue):
    dead = f"{queue}-dead"
    client.subscribe("dead", f"/queue/{dead}")
    arguments = {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": dead}
    client.subscribe("1", f"/queue/{queue}", ack="client-individual", **arguments)
    client.send("SEND", b"x", destination=f"/queue/{queue}")
    client.send("NACK", id=client.expect("MESSAGE")["ack"])
    again = client.expect("MESSAGE")
    assert (again.body, again["redelivered"]) == (b"x", "true")
    client.send("NACK", id=again["ack"], requeue="false")
    assert client.expect("MESSAGE")["subscription"] == "dead"
    api("DELETE", f"/queues/%2F/{dead}")


def test_what_was_not_acknowledged_comes_again_marked(connect, queue):
    first, second = connect(), connect()
    first.subscribe("1", f"/queue/{queue}", ack="client")
    first.send("SEND", b"x", destination=f"/queue/{queue}")
    assert first.expect("MESSAGE")["redelivered"] == "false"
    first.abort()
    second.subscribe("1", f"/queue/{queue}")
    assert second.expect("MESSAGE")["redelivered"] == "true"


def test_a_prefetch_of_one_brings_one_message_at_a_time(client, channel, queue):
    for body in b"1", b"2":
        client.publish(f"/queue/{queue}", body)
    client.send("SUBSCRIBE", id="1", destination=f"/queue/{queue}", ack="client", prefetch_count=1)
    first = client.expect("MESSAGE")
    assert channel.ready(1, queue) == 1
    client.expect_quiet()
    client.send("ACK", id=first["ack"])
    assert client.messages(1) == [b"2"]


def test_a_receipt_for_send_says_that_the_queue_has_the_message(client, api, queue):
    client.publish(f"/queue/{queue}", b"x", persistent="true")
    wanted = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    assert api("POST", f"/queues/%2F/{queue}/get", wanted)[0]["payload"] == "x"


def test_a_message_that_a_queue_refuses_is_told_with_its_receipt(client, queue):
    destination, full = f"/queue/{queue}", {"x_max_length": 1, "x_overflow": "reject-publish"}
    client.publish(destination, b"1", **full)
    client.send("SEND", b"2", destination=destination, receipt="second")
    error = client.expect("ERROR")
    assert (error["message"], error["receipt-id"]) == ("Message refused", "second")
    client.expect_quiet()


def test_an_aborted_transaction_leaves_nothing_and_a_committed_one_all(client, channel, queue):
    client.subscribe("1", f"/queue/{queue}", ack="client")
    for end, body in ("ABORT", b"dropped"), ("COMMIT", b"kept"):
        client.call("BEGIN", transaction="t")
        for _ in range(2):
            client.send("SEND", body, destination=f"/queue/{queue}", transaction="t")
        client.expect_quiet()
        assert channel.ready(1, queue) == 0
        client.expect_quiet()
        client.send(end, transaction="t")
    assert client.messages(2) == [b"kept"] * 2


def test_a_stream_is_read_from_an_offset(client, api, queue):
    for body in b"0", b"1", b"2":
        client.publish(f"/queue/{queue}", body, x_queue_type="stream")
    client.send(
        "SUBSCRIBE", id="1", destination=f"/amq/queue/{queue}", ack="client", prefetch_count=10,
        x_stream_offset="offset=1",
    )  # fmt: skip
    assert client.messages(2) == [b"1", b"2"]


def test_connections_and_metrics_name_the_protocol(client, node, queue):
    client.publish(f"/queue/{queue}", b"x")
    shown = [one for one in http(node, "GET", "/connections")[1] if one["protocol"] == "STOMP 1.2"]
    assert shown and shown[0]["channels"] == 1
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}/metrics") as answer:
        page = answer.read().decode()
    rows = dict(line.rsplit(" ", 1) for line in page.splitlines() if not line.startswith("#"))
    assert int(rows['rabbitmq_global_messages_received_confirm_total{protocol="stomp12"}']) > 0
    protocols = {one["protocol"] for one in http(node, "GET", "/overview")[1]["listeners"]}
    assert {"stomp", "stomp/ssl", "http/web-stomp"} <= protocols
