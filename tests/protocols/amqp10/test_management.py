"""The /management node."""

import uuid

import pytest
from kit.amqp10 import Failed, exchange_address, message
from kit.amqp10_codec import Array, UInt, ULong

from .checks import assert_usable


def test_a_queue_is_created_once(session, name):
    """Statement 42."""
    address, body = f"/queues/{name()}", {"arguments": {"x-max-length": 5}}
    assert [session.manage("PUT", address, body)[0] for _ in range(2)] == [201, 200]
    status, text = session.manage("PUT", address, {"arguments": {"x-max-length": 6}})
    assert status == 409 and "inequivalent arg 'x-max-length'" in text


@pytest.mark.parametrize("kind", ["classic", "quorum", "stream"])
def test_a_queue_is_described(declare, kind):
    queue = declare(kind, max_length_bytes=100_000)
    info = queue.info()
    expected = {"name": queue.name, "vhost": "/", "type": kind, "message_count": 0, "consumer_count": 0}
    expected |= {"durable": True, "auto_delete": False, "exclusive": False}
    expected |= {"arguments": {"x-queue-type": kind, "x-max-length-bytes": 100_000}}
    assert {key: info[key] for key in expected} == expected
    assert [type(info[key]) for key in ("replicas", "message_count", "consumer_count")] == [
        Array,
        ULong,
        UInt,
    ]
    assert info["leader"] in info["replicas"] and type(info["replicas"][0]) is str


def test_a_queue_is_durable_and_classic_by_default(session, name):
    info = session.manage("PUT", f"/queues/{name()}", {})[1]
    assert (info["durable"], info["arguments"]) == (True, {"x-queue-type": "classic"})


@pytest.mark.parametrize("message_id", [uuid.uuid4(), "text", b"\0\xff", ULong(2**63)])
def test_the_correlation_id_keeps_the_type_of_the_message_id(session, message_id):
    """Statement 43."""
    response = session.request("GET", "/queues/missing", message_id=message_id)
    assert type(response.properties.correlation_id) is type(message_id)
    assert (response.properties.subject, response.application) == ("404", {"http:response": "1.1"})


def test_purge_and_delete_report_the_message_count(session, declare, kind):
    """Statement 44."""
    queue = declare(kind)
    queue.fill(3)
    assert session.manage("DELETE", f"{queue.address}/messages") == (200, {"message_count": 3})
    queue.fill(2)
    assert session.manage("DELETE", queue.address) == (200, {"message_count": 2})
    assert session.manage("DELETE", queue.address) == (200, {"message_count": 0})
    assert session.manage("DELETE", f"{queue.address}/messages")[0] == 404


def test_a_stream_cannot_be_purged(session, declare):
    assert session.manage("DELETE", f"{declare('stream').address}/messages")[0] == 400


def test_an_exclusive_queue_cannot_be_changed_by_another_connection(session, other, name):
    address = f"/queues/{name()}"
    assert session.manage("PUT", address, {"exclusive": True})[0] == 201
    assert other.manage("DELETE", address)[0] == 400
    assert other.manage("DELETE", f"{address}/messages")[0] == 400
    assert session.manage("DELETE", address)[0] == 200


@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("/queues/amq.mine", {}, 403),
        ("/queues/", {}, 400),
        ("/queues/a%0Ab", {}, 400),
        ("/queues/a%0Db", {}, 400),
        ("/queues/invalid", {"unknown": True}, 400),
        ("/queues/invalid", {"exclusive": True, "arguments": {"x-queue-type": "quorum"}}, 400),
        ("/queues/invalid", {"arguments": {"x-max-length": "many"}}, 409),
        ("/queues/invalid", {"arguments": {"x-queue-type": "unknown"}}, 409),
        ("/exchanges/amq.mine", {}, 403),
        ("/exchanges/", {}, 403),
        ("/exchanges/invalid", {"type": "unknown"}, 400),
    ],
)
def test_an_invalid_declaration_gets_a_status_and_a_text(session, path, body, status):
    got, text = session.manage("PUT", path, body)
    assert (got, type(text)) == (status, str), text
    assert_usable(session)


def test_an_exchange_is_declared_and_deleted(session, api, name):
    address = exchange_address(exchange := name("exchanges"))
    assert [session.manage("PUT", address, {}) for _ in range(2)] == [(204, None)] * 2
    declared = api("GET", f"/exchanges/%2F/{exchange}")
    assert (declared["type"], declared["durable"], declared["internal"]) == ("direct", True, False)
    assert session.manage("PUT", address, {"type": "fanout"})[0] == 409
    assert [session.manage("DELETE", address)[0] for _ in range(2)] == [204, 204]
    assert session.manage("PUT", address, {"type": "fanout"})[0] == 204
    assert session.manage("DELETE", "/exchanges/amq.direct")[0] == 403


def test_a_binding_with_arguments_is_deleted_by_its_location(session, exchange, queue):
    """Statement 45."""
    source = exchange()
    binding = {"source": source, "destination_queue": queue.name, "binding_key": "a/b;c"}
    for arguments in {"n": 1}, {"n": 2}:
        assert session.manage("POST", "/bindings", binding | {"arguments": arguments}) == (204, None)
    query = f"/bindings?src={source}&dstq={queue.name}&key=a%2Fb%3Bc"
    status, found = session.manage("GET", query)
    first, second = sorted(found, key=lambda one: one["arguments"]["n"])
    assert (status, first) == (200, binding | {"arguments": {"n": 1}, "location": first["location"]})
    assert [session.manage("DELETE", first["location"])[0] for _ in range(2)] == [204, 204]
    assert session.manage("GET", query) == (200, [second])


def test_exchanges_are_bound_and_unbound(session, exchange, queue):
    source, destination = exchange(), exchange("fanout")
    queue.bind(destination, "")
    binding = {"source": source, "destination_exchange": destination, "binding_key": "k", "arguments": {}}
    assert session.manage("POST", "/bindings", binding)[0] == 204
    location = f"/bindings/src={source};dste={destination};key=k;args="
    found = session.manage("GET", f"/bindings?src={source}&dste={destination}&key=k")
    assert found == (200, [binding | {"location": location}])
    link = session.sender(exchange_address(source, "k"))
    assert link.publish(message()).kind == "accepted"
    assert session.manage("DELETE", location)[0] == 204
    assert link.publish(message()).kind == "released"


def test_a_binding_needs_both_ends(session, queue):
    binding = {"source": "amq.direct", "destination_queue": queue.name, "binding_key": "", "arguments": {}}
    for field, kind in ("destination_queue", "queue"), ("source", "exchange"):
        status, text = session.manage("POST", "/bindings", binding | {field: "missing"})
        assert status == 400 and f"no {kind} 'missing' in vhost '/'" in text


def test_a_token_is_accepted(session):
    assert session.manage("PUT", "/auth/tokens", b"guest")[0] == 204
    assert_usable(session)


@pytest.mark.parametrize(
    ("method", "path"), [("GET", "/unknown"), ("GET", "/exchanges/amq.direct"), ("PUT", "/queues/no-body")]
)
def test_an_unsupported_request_fails_and_the_connection_stays(session, method, path):
    try:
        assert 400 <= session.manage(method, path)[0] < 500
    except Failed as failure:
        assert failure.scope == "end"
    assert_usable(session.connection.session())


def request(number, method, path, body=None):
    return message(value=body, message_id=ULong(number), to=path, subject=method, reply_to="$me")


def test_pipelined_requests_run_in_order(session, name):
    requests, responses = session.management_links()
    assert requests.expect("flow").link_credit == 8
    address = f"/queues/{name()}"
    steps = [("PUT", {}, "201"), ("GET", None, "200"), ("DELETE", None, "200"), ("GET", None, "404")] * 5
    for number, (method, body, _) in enumerate(steps):
        requests.send(request(number, method, address, body), settled=True)
    received = [responses.receive().message.properties for _ in steps]
    assert [(one.correlation_id, one.subject) for one in received] == [
        (number, status) for number, (_, _, status) in enumerate(steps)
    ]


@pytest.mark.warren_only("RabbitMQ ends the session")
def test_a_response_waits_for_credit(session):
    requests, responses = session.management_links(credit=0)
    requests.send(request(1, "GET", "/queues/missing"), settled=True)
    # A session handles one request at a time, so the response exists after this attach.
    assert_usable(session)
    responses.expect_no_delivery()
    responses.flow(1)
    assert responses.receive().message.properties.subject == "404"


@pytest.mark.warren_only("RabbitMQ ends the session at the first request")
def test_a_transfer_without_credit_detaches_the_link(session):
    """The server stops renewing the credit while its responses are waiting."""
    requests, _ = session.management_links(credit=0)
    for number in range(30):
        fields = {"delivery_id": number, "delivery_tag": b"", "message_format": 0, "settled": True}
        requests.transfer(request(number, "GET", "/queues/missing"), **fields)
    assert requests.detached().condition == "amqp:link:transfer-limit-exceeded"
