"""`warren migrate` with AMQP 1.0 clients and their messages. The assertions match docs/migrating.md."""

import os
import uuid

import places
import pytest
from kit.amqp10_codec import Decimal, Message, Symbol, Timestamp, ULong, message
from kit.cluster import Cluster
from kit.wait import eventually
from places import Place, end
from sides import Side
from test_migration import migrate


@pytest.fixture(params=["warren", *(["rabbitmq"] if os.environ.get("RABBITMQ") else [])])
def source(request, binary, tmp_path_factory, name):
    """A virtual host on the old broker. Only this virtual host is migrated."""
    if request.param == "rabbitmq":
        with places.vhost(request.getfixturevalue("rabbit"), name) as place:
            yield place
        return
    with (
        Cluster(binary, tmp_path_factory.mktemp("old"), size=1) as old,
        places.vhost(Side(old), name) as place,
    ):
        yield place


def test_amqp10_clients_and_messages_are_migrated(binary, source, new, name):
    kept = {
        "message_id": uuid.UUID(int=7), "correlation_id": b"\xff", "user_id": b"guest", "group_id": "g",
        "content_type": Symbol("a/b"), "content_encoding": Symbol("c"), "creation_time": Timestamp(5000),
    }  # fmt: skip
    application, annotations = {"text": "t", "number": 1, "flag": True}, {"x-note": "n"}
    exact = message(b"m", subject="s", application={"id": uuid.UUID(int=1)})
    typed = {"s": Symbol("s"), "u": ULong(1), "t": Timestamp(5999), "b": b"text", "l": "l" * 4097}
    typed["d"] = Decimal(bytes(4))
    source.declare("converted")
    source.fill(
        "converted",
        message(
            [b"a", b"b"], durable=True, priority=3, application=application, annotations=annotations, **kept
        ),
        message(value={"k": [ULong(1), Symbol("s")]}, message_id=ULong(9), subject="s", reply_to="/queues/r"),
        message(
            sequence=[1, "a"], creation_time=Timestamp(5999), application=typed, message_id=b"id", ttl=600_000
        ),
    )
    source.declare("exact")
    source.fill("exact", exact)
    old = [source.uri, "--http", f"http://127.0.0.1:{source.side.cluster.nodes[0].http_port}"]
    with source.session():
        eventually(lambda: "AMQP 1.0 clients" in migrate(new, binary, "plan", *old), "the client is listed")
        assert "2 queues are linked" in migrate(new, binary, "start", *old)
    target = Place(new, name)

    data, value, sequence = target.take("converted", 3)
    assert {key: getattr(data.properties, key) for key in kept} == kept
    assert (data.data, data.application, data.annotations["x-note"]) == ([b"ab"], application, "n")
    assert (data.header.durable, data.header.priority) == (True, 3)
    assert value.value == {"k": [1, "s"]} and [type(item) for item in value.value["k"]] == [ULong, Symbol]
    assert (value.properties.message_id, value.properties.subject) == ("9", None)
    assert value.properties.reply_to.startswith("/queues/")
    assert (sequence.sequence, sequence.properties.creation_time) == ([[1, "a"]], 5000)
    assert sequence.properties.message_id in ("id", b"id") and sequence.header.ttl == 600_000
    assert sequence.application == {"s": "s", "u": 1, "t": 5000, "b": "text", "l": b"l" * 4097}
    assert [type(sequence.application[key]) for key in "sut"] == [str, int, Timestamp]

    # The queue's link takes nothing while the queue has no consumer here.
    target.shovel(name, end(source.uri, "exact"), end(f"amqp:///{name}", "exact"), src_delete_after=1)
    eventually(lambda: name not in new.states(), "the shovel has finished")
    assert target.take("exact", 1)[0].bare == Message.decode(exact).bare

    def protocols():
        return [one.get("protocol") for one in source.side.http("GET", f"/vhosts/{name}/connections")[1]]

    eventually(lambda: "AMQP 1-0" not in protocols(), "the old broker lists no AMQP 1.0 client")
    migrate(new, binary, "finish")
