"""Messages that operators look at, delete and move over HTTP, while clients use the queue."""

import random

from kit.http import http
from kit.wait import eventually


def path(place, queue, rest="messages"):
    return f"/warren/queues/{place}/{queue}/{rest}"


def listed(node, place, queue, query="count=1000"):
    status, answer = http(node, "GET", f"{path(place, queue)}?{query}", user=f"{place}:p")
    assert status == 200, answer
    return answer


def texts(answer):
    return [message["payload"] for message in answer["messages"]]


def make(client, *queues, **options):
    for queue in queues:
        client.declare(1, queue, durable=True, **options)


def test_looking_at_a_queue_changes_nothing_while_consumers_work(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "q")
    client.publish_confirmed(1, "", "q", *(b"m%04d" % number for number in range(600)))
    consumer = enter(1)
    consumer.channel(1)
    consumer.send(1, "basic.qos", prefetch_count=5)
    consumer.expect("basic.qos-ok", 1)
    consumer.consume(1, "q")
    held = [consumer.expect("basic.deliver", 1) for _ in range(5)]
    for node in nodes:
        seen, start = [], 0
        while start is not None:
            answer = listed(node, place, "q", f"from={start}&count=100")
            seen += answer["messages"]
            start = answer["next"]
        assert texts({"messages": seen}) == [f"m{number:04}" for number in range(600)]
        assert [message["state"] for message in seen] == ["unacked"] * 5 + ["ready"] * 595
        assert not any(message["redelivered"] for message in seen)
    consumer.send(1, "basic.ack", delivery_tag=held[-1].delivery_tag, multiple=True)
    later = [consumer.expect("basic.deliver", 1) for _ in range(5)]
    assert [(one.body, one.redelivered) for one in later] == [(b"m%04d" % n, False) for n in range(5, 10)]


def test_a_search_finds_headers_keys_and_bodies_and_says_how_far_it_came(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "q")
    client.publish_confirmed(1, "", "q", b"the needle")
    client.publish_confirmed(1, "", "q", b"hay", headers={"tenant": "needle"})
    client.publish_confirmed(1, "", "q", b"hay")
    answer = listed(nodes[2], place, "q", "search=needle")
    assert (texts(answer), answer["searched"], answer["next"]) == (["the needle", "hay"], 3, None)
    assert answer["messages"][1]["properties"]["headers"] == {"tenant": "needle"}
    answer = listed(nodes[2], place, "q", "search=needle&count=1&truncate=3")
    assert (texts(answer), answer["messages"][0]["truncated"]) == (["the"], True)
    assert texts(listed(nodes[2], place, "q", f"search=needle&from={answer['next']}")) == ["hay"]


def test_one_message_is_deleted_unless_a_consumer_has_it(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "q")
    client.publish_confirmed(1, "", "q", b"a", b"b", b"c")
    got = client.get(1, "q")
    first, second, _ = [message["position"] for message in listed(nodes[1], place, "q")["messages"]]

    def delete(position):
        return http(nodes[1], "DELETE", f"{path(place, 'q')}/{position}", user=f"{place}:p")[0]

    assert (delete(first), delete(second), delete(second), delete(10**6)) == (409, 204, 404, 404)
    client.send(1, "basic.reject", delivery_tag=got.delivery_tag, requeue=True)
    assert client.get_all(1, "q") == [b"a", b"c"]


def test_dead_letters_go_back_to_where_they_died_and_begin_anew(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "dead")
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    make(client, "work", arguments=arguments)
    client.call(1, "exchange.declare", exchange="orders", type="topic", durable=True)
    client.call(1, "queue.bind", queue="work", exchange="orders", routing_key="eu.#")
    client.publish(1, "orders", "eu.new", b"order", headers={"tenant": 7}, priority=3)
    client.expect("basic.ack", 1)
    got = client.get(1, "work")
    client.send(1, "basic.reject", delivery_tag=got.delivery_tag, requeue=False)
    eventually(lambda: texts(listed(nodes[0], place, "dead")), "it is dead")
    (dead,) = listed(nodes[0], place, "dead")["messages"]
    assert "x-death" in dead["properties"]["headers"]
    status, moved = http(
        nodes[1], "POST", path(place, "dead", "move"), {"to_origin": True}, user=f"{place}:p"
    )
    assert (status, moved["moved"], moved["left"]) == (200, 1, 0)
    (back,) = listed(nodes[2], place, "work")["messages"]
    assert (back["exchange"], back["routing_key"], back["payload"]) == ("orders", "eu.new", "order")
    assert back["properties"] == {"headers": {"tenant": 7}, "priority": 3}
    assert listed(nodes[0], place, "dead")["messages"] == []


def test_messages_are_moved_or_copied_and_what_no_queue_takes_stays(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "a", "b")
    client.publish_confirmed(1, "", "a", b"1", b"2 x", b"3")

    def move(body):
        status, answer = http(nodes[2], "POST", path(place, "a", "move"), body, user=f"{place}:p")
        assert status == 200, answer
        return answer

    to = {"exchange": "", "routing_key": "b"}
    assert move({"to": to, "copy": True})["moved"] == 3
    assert (texts(listed(nodes[0], place, "a")), texts(listed(nodes[0], place, "b"))) == (
        ["1", "2 x", "3"],
    ) * 2
    assert move({"to": {"exchange": "", "routing_key": "none"}})["refused"] == 3
    assert move({"to": to, "search": "x"})["moved"] == 1
    assert client.get_all(1, "a") == [b"1", b"3"]
    assert client.get_all(1, "b") == [b"1", b"2 x", b"3", b"2 x"]


def test_a_stream_is_read_from_an_offset_and_from_a_time_and_keeps_what_it_has(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "s", arguments={"x-queue-type": "stream"})
    client.publish_confirmed(1, "", "s", *(b"%d" % number for number in range(10)))
    answer = listed(nodes[1], place, "s", "from=4&count=3")
    assert [message["position"] for message in answer["messages"]] == [4, 5, 6]
    assert (texts(answer), answer["next"]) == (["4", "5", "6"], 7)
    assert len(texts(listed(nodes[1], place, "s", "from_time=1"))) == 10
    assert texts(listed(nodes[1], place, "s", "from_time=99999999999")) == []
    assert http(nodes[1], "DELETE", f"{path(place, 's')}/4", user=f"{place}:p")[0] == 400


def test_where_a_message_would_go_is_told_without_sending_it(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "q")
    client.call(1, "queue.bind", queue="q", exchange="amq.topic", routing_key="news.*")
    asked = {"vhost": place, "exchange": "amq.topic", "routing_key": "news.eu", "headers": {}}
    status, answer = http(nodes[1], "POST", "/warren/route", asked, user=f"{place}:p")
    step = {"source": "amq.topic", "destination": "q", "destination_type": "queue", "routing_key": "news.*",
            "arguments": {}}  # fmt: skip
    assert (status, answer) == (200, {"queues": ["q"], "path": [step], "unroutable": False})
    asked["routing_key"] = "sport"
    assert http(nodes[1], "POST", "/warren/route", asked, user=f"{place}:p")[1]["unroutable"]
    assert client.get(1, "q") is None


def test_a_move_of_selected_messages_ends_and_repeats_none(nodes, place, enter):
    client = enter(0)
    client.confirm_channel(1)
    make(client, "q", "copies")
    client.publish_confirmed(1, "", "q", b"first", b"second")
    first, second = (message["position"] for message in listed(nodes[0], place, "q")["messages"])
    for selection, expected in (
        ({"positions": [second + 1]}, (0, 1, None)),
        ({"positions": [first, second], "from": second}, (1, 0, None)),
    ):
        body = {"copy": True, "to": {"routing_key": "copies"}, **selection}
        _, result = http(nodes[0], "POST", path(place, "q", "move"), body, user=f"{place}:p")
        assert (result["moved"], result["held"], result["next"]) == expected
    assert texts(listed(nodes[0], place, "copies")) == ["second"]


def test_doubles_in_published_headers_keep_every_digit(nodes, place, enter):
    client = enter(0)
    client.channel(1)
    make(client, "q")
    seeded = random.Random(1)
    headers = {"doubles": [924.2100000000029, *(seeded.uniform(0, 1000) for _ in range(200))]}
    message = {"routing_key": "q", "payload": "", "payload_encoding": "string"}
    message["properties"] = {"headers": headers}
    route = f"/exchanges/{place}/amq.default/publish"
    assert http(nodes[0], "POST", route, message, user=f"{place}:p") == (200, {"routed": True})
    assert listed(nodes[0], place, "q")["messages"][0]["properties"]["headers"] == headers
