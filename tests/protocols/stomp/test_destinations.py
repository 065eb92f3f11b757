"""Where messages go to and come from, and who may."""

from urllib.parse import quote

import pytest
from kit.http import http
from kit.wait import eventually


def own(api, start="stomp-subscription-"):
    """The queues of subscriptions, by name."""
    return {one["name"]: one for one in api("GET", "/queues") if one["name"].startswith(start)}


def test_a_queue_is_declared_by_whoever_names_it_first(client, api, queue):
    client.publish(f"/queue/{queue}", b"x")
    found = api("GET", f"/queues/%2F/{queue}")
    assert (found["durable"], found["exclusive"], found["auto_delete"]) == (True, False, False)


def test_a_queue_gets_the_arguments_that_the_headers_name(client, api, queue):
    client.publish(
        f"/queue/{queue}", b"x", x_queue_type="quorum", x_max_length=5, x_overflow="reject-publish"
    )
    expected = {"x-queue-type": "quorum", "x-max-length": 5, "x-overflow": "reject-publish"}
    assert api("GET", f"/queues/%2F/{queue}")["arguments"] == expected


def test_a_queue_that_exists_in_another_form_is_used_as_it_is(client, api, queue):
    api("PUT", f"/queues/%2F/{queue}", {"durable": True, "arguments": {"x-max-length": 3}})
    client.subscribe("1", f"/queue/{queue}")
    client.publish(f"/queue/{queue}", b"x")
    assert client.messages(1) == [b"x"]


def test_names_with_any_character_survive_the_round_trip(client, api, queue):
    for sent, name in ("a%2Fb", "a/b"), ("50%25", "50%"), ("gr%C3%BCn", "grün"):
        destination = f"/queue/{queue}{sent}"
        client.subscribe(name, destination)
        client.publish(destination, b"x")
        assert client.expect("MESSAGE")["destination"] == destination
        client.call("UNSUBSCRIBE", id=name)
        api("DELETE", f"/queues/%2F/{quote(queue + name, '')}")


def test_a_topic_gets_what_matches_also_from_amqp(client, channel):
    client.subscribe("1", "/topic/a.*")
    client.publish("/topic/a.b", b"one")
    client.publish("/topic/a.b.c", b"other")
    channel.publish(1, "amq.topic", "a.c", b"two")
    for body, destination in (b"one", "/topic/a.b"), (b"two", "/topic/a.c"):
        message = client.expect("MESSAGE")
        assert (message.body, message["destination"]) == (body, destination)


def test_a_topics_queue_goes_with_its_connection(connect, api):
    before = set(own(api))
    client = connect()
    client.subscribe("1", "/topic/a")
    (name,) = set(own(api)) - before
    client.abort()
    eventually(lambda: name not in own(api), "the queue is deleted")


def test_a_durable_subscription_keeps_messages_until_it_is_given_up(connect, api):
    first = connect()
    durable = {"durable": "true", "auto_delete": "false"}
    first.subscribe("news", "/topic/news.*", **durable)
    first.call("DISCONNECT")
    second = connect()
    second.publish("/topic/news.eu", b"kept")
    # The name is RabbitMQ's: its policies and permissions hold.
    assert "stomp-subscription-" in " ".join(own(api))
    second.send("SUBSCRIBE", id="news", destination="/topic/news.*", **durable)
    assert second.messages(1) == [b"kept"]
    (name,) = [name for name, found in own(api).items() if found["durable"]]
    second.call("UNSUBSCRIBE", id="news", durable="true")
    assert name not in own(api)


def test_an_exchange_is_a_destination_with_or_without_a_key(client, api, queue):
    client.subscribe("1", "/exchange/amq.direct/k", x_queue_name=queue)
    client.publish("/exchange/amq.direct/k", b"x")
    client.publish("/exchange/amq.direct/other", b"y")
    client.subscribe("2", "/exchange/amq.fanout")
    client.publish("/exchange/amq.fanout", b"z")
    assert client.messages(2) == [b"x", b"z"]
    assert queue in own(api, queue)


def test_an_answer_comes_to_the_private_queue_of_who_asked(connect, queue):
    asks, answers = connect(), connect()
    answers.subscribe("1", f"/queue/{queue}")
    asks.publish(f"/queue/{queue}", b"question", reply_to="/temp-queue/x")
    question = answers.expect("MESSAGE")
    assert question["reply-to"].startswith("/reply-queue/")
    answers.publish(question["reply-to"], b"answer")
    answer = asks.expect("MESSAGE")
    assert (answer["subscription"], answer.body) == ("/temp-queue/x", b"answer")


def test_a_private_queue_is_no_destination(client):
    client.send("SUBSCRIBE", id="1", destination="/temp-queue/x")
    told = client.expect_error("Invalid destination")
    assert told == "'/temp-queue/x' is not a valid destination for 'SUBSCRIBE'\n"
    client.expect_quiet()


def test_a_queue_that_must_exist_and_does_not_ends_the_connection(client):
    client.send("SUBSCRIBE", id="1", destination="/amq/queue/none")
    assert client.expect_error("not_found") == "NOT_FOUND - no queue 'none' in vhost '/'"
    client.expect_closed()


def test_a_subscription_ends_with_its_queue_and_the_connection_lives(client, api, queue):
    client.subscribe("z", f"/queue/{queue}")
    api("DELETE", f"/queues/%2F/{queue}")
    error = client.expect("ERROR")
    assert (error["message"], error["subscription"]) == ("Server cancelled subscription", "z")
    client.publish(f"/queue/{queue}", b"again")
    assert api("GET", f"/queues/%2F/{queue}")["durable"]


@pytest.fixture
def reader(node):
    """A user who may read everything, declare nothing, and write only to some topics."""
    assert http(node, "PUT", "/users/reader", {"password": "p", "tags": ""})[0] in (201, 204)
    own_queues = "^stomp-subscription-.*"
    allowed = {"configure": own_queues, "write": f"{own_queues}|amq.topic", "read": ".*"}
    assert http(node, "PUT", "/permissions/%2F/reader", allowed)[0] in (201, 204)
    topics = {"exchange": "amq.topic", "write": "^open\\.", "read": "^open\\."}
    assert http(node, "PUT", "/topic-permissions/%2F/reader", topics)[0] in (201, 204)
    yield {"login": "reader", "passcode": "p"}
    http(node, "DELETE", "/users/reader")


def test_permissions_hold_for_queues_and_topics(connect, reader, queue):
    allowed = connect(**reader)
    allowed.subscribe("1", "/topic/open.*")
    allowed.publish("/topic/open.a", b"x")
    assert allowed.messages(1) == [b"x"]
    for command, destination in [
        ("SEND", f"/queue/{queue}"),
        ("SEND", "/exchange/amq.direct/k"),
        ("SEND", "/topic/secret.a"),
        ("SUBSCRIBE", "/topic/secret.a"),
    ]:
        refused = connect(**reader)
        refused.send(command, id="1", destination=destination)
        assert refused.expect("ERROR")["message"] == "access_refused", destination
        refused.expect_closed()


DURABLE = {"durable": "true", "auto_delete": "false"}


@pytest.fixture
def predictable(node):
    """The queue of the durable subscription `d` to `/topic/a.*`, which `reader` may not read."""
    name = "stomp-subscription-oskObA_QBGrDEp1Df0Yh0w"
    yield name
    http(node, "DELETE", f"/queues/%2F/{name}")


def test_a_durable_subscription_refuses_a_queue_that_another_user_has_prepared(connect, reader, predictable):
    connect(**reader).subscribe("1", "/topic/open.a", x_queue_name=predictable, **DURABLE)
    subscriber = connect()
    subscriber.send("SUBSCRIBE", id="d", destination="/topic/a.*", receipt="subscribed", **DURABLE)
    assert "declared by another user" in subscriber.expect_error("access_refused")


def test_another_user_cannot_use_a_subscriptions_queue_before_it_is_bound(connect, api, reader, predictable):
    api("PUT", f"/queues/%2F/{predictable}", {"durable": True})
    for destination in f"/amq/queue/{predictable}", "/topic/open.a":
        refused = connect(**reader)
        refused.send(
            "SUBSCRIBE",
            id="1",
            destination=destination,
            x_queue_name=predictable,
            receipt="subscribed",
            **DURABLE,
        )
        assert "declared by another user" in refused.expect_error("access_refused")


@pytest.mark.parametrize("is_named", [False, True], ids=["generated", "named"])
def test_users_with_the_topic_permission_share_a_durable_subscription(connect, reader, is_named):
    headers = DURABLE | ({"x_queue_name": "stomp-subscription-shared"} if is_named else {})
    first, second = connect(), connect(**reader)
    first.subscribe("shared", "/topic/open.a", **headers)
    first.call("DISCONNECT")
    # A named queue can also get further destinations.
    second.subscribe("shared", "/topic/open.*" if is_named else "/topic/open.a", **headers)
    second.publish("/topic/open.a", b"x")
    assert second.messages(1) == [b"x"]
    second.call("UNSUBSCRIBE", id="shared", durable="true")
