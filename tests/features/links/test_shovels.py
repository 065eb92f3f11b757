"""Dynamic shovels: what may be set, what is moved, and what is told of them."""

import json
import subprocess
import time

import pytest
from kit import metrics
from kit.wait import eventually

BODIES = [f"{number}".encode() for number in range(50)]


def bodies(messages):
    return [message.body for message in messages]


def arrive(side, queue, count):
    eventually(lambda: side.ready(queue) == count, f"{count} messages are in {queue}")


def test_a_wrong_shovel_is_refused_with_rabbitmqs_texts(here, name):
    ends = {"src_uri": "amqp://", "dest_uri": "amqp://", "src_queue": "q"}
    for change, text in [
        ({"src_uri": None}, f'Key "src-uri" not found in {name}'),
        ({"src_queue": None}, "Must specify 'src-exchange' or 'src-queue'"),
        ({"src_exchange": "x"}, "Cannot specify 'src-exchange' and 'src-queue'"),
        ({"dest_exchange": "x", "dest_queue": "y"}, "Cannot specify 'dest-exchange' and 'dest-queue'"),
        ({"k": 1}, f'Unrecognised terms [{{<<"k">>,1}}] in {name}'),
        (
            {"ack_mode": "no-ack", "src_delete_after": 5},
            "Cannot specify 'no-ack' and numerical 'delete-after'",
        ),
        ({"src_prefetch_count": "x"}, 'src-prefetch-count should be a number, actually was <<"x">>'),
    ]:
        value = {key: item for key, item in {**ends, **change}.items() if item is not None}
        assert here.shovel(name, **value) == (400, f"Validation failed\n\n{text}\n")
    assert name not in here.states()


def test_a_shovel_moves_what_is_there_and_what_comes_and_declares_what_is_missing(here, there, shovel, name):
    assert shovel(there, here) == 201
    state = here.state(name, "running")
    assert (state["src_vhost"], state["dest_vhost"]) == ("/", "/")
    assert shovel(there, here) == 204
    there.fill(name, *BODIES)
    arrive(here, name, len(BODIES))
    assert bodies(here.take(name)) == BODIES
    for side in (here, there):
        assert side.http("GET", f"/queues/%2F/{name}")[1]["durable"]
    assert there.ready(name) == 0


def test_the_same_definition_again_does_not_restart_the_shovel(here, there, shovel, name):
    shovel(there, here)
    before = here.state(name, "running")["timestamp"]
    time.sleep(1.1)  # timestamps have seconds
    assert shovel(there, here) == 204
    time.sleep(0.5)
    assert here.state(name, "running")["timestamp"] == before
    assert here.http("DELETE", f"/shovels/vhost/%2F/{name}/restart")[0] == 204
    eventually(lambda: here.state(name, "running")["timestamp"] != before, "the shovel has started anew")


@pytest.mark.parametrize("route", ["parameters/shovel", "shovels/vhost", "update"])
def test_a_deleted_or_changed_shovel_has_stopped_when_the_request_returns(here, there, shovel, name, route):
    shovel(there, here)
    here.state(name, "running")
    client = there.connect()
    assert client.declare(1, name, passive=True).consumer_count == 1
    # After a metadata change, the node that runs the shovel briefly defers its reaction to the next one.
    here.declare(f"{name}-other")
    if route == "update":
        assert shovel(there, here, src_queue=f"{name}-other") == 204
    else:
        assert here.http("DELETE", f"/{route}/%2F/{name}")[0] == 204
    assert client.declare(1, name, passive=True).consumer_count == 0
    client.close()


def test_old_spellings_still_work(here, there, shovel, name):
    there.declare(name)
    there.fill(name, *BODIES)
    shovel(there, here, prefetch_count=3, add_forward_headers=True, delete_after="queue-length")
    arrive(here, name, len(BODIES))
    first = here.take(name)[0].content.properties["headers"]["x-shovelled"][0]
    assert first["shovel-name"] == name
    assert "guest" not in json.dumps(first)
    eventually(lambda: name not in here.states(), "the shovel is gone")


def test_a_predeclared_queue_is_awaited(here, there, shovel, name):
    shovel(there, here, src_predeclared=True, reconnect_delay=1)
    here.state(name, "terminated")
    assert there.ready(name) is None
    there.declare(name)
    there.fill(name, b"m")
    arrive(here, name, 1)


def test_without_a_destination_messages_keep_exchange_and_key(here, there, shovel, name):
    for side in (here, there):
        client = side.connect()
        client.call(1, "exchange.declare", exchange=name, type="topic")
        client.declare(1, name, durable=True)
        client.call(1, "queue.bind", queue=name, exchange=name, routing_key="a.#")
        client.close()
    shovel(there, here, dest_queue=None)
    there.fill("a.b", b"m", exchange=name)
    arrive(here, name, 1)
    (got,) = here.take(name)
    assert (got.exchange, got.routing_key) == (name, "a.b")


def test_properties_priority_and_headers_pass_unchanged_but_user_and_further_keys(here, there, shovel, name):
    properties = {
        "content_type": "text/plain", "headers": {"a": 1, "CC": [f"{name}-copy"]}, "priority": 7,
        "correlation_id": "c", "message_id": "i", "type": "t", "app_id": "p", "user_id": "guest",
    }  # fmt: skip
    here.declare(f"{name}-copy")
    there.declare(name)
    there.fill(name, b"m", **properties)
    shovel(there, here)
    arrive(here, name, 1)
    (got,) = here.take(name)
    left = {**properties, "headers": {"a": 1, "x-original-cc": [f"{name}-copy"]}}
    left.pop("user_id")
    assert got.content.properties == left
    assert here.ready(f"{name}-copy") == 0


def test_an_exchange_drops_an_unroutable_message_and_the_shovel_counts_it(here, there, shovel, name):
    here.declare(name)
    client = here.connect()
    client.call(1, "queue.bind", queue=name, exchange="amq.direct", routing_key=name)
    client.close()
    shovel(
        there, here, src_queue=None, src_exchange="amq.fanout", dest_queue=None, dest_exchange="amq.direct"
    )
    here.state(name, "running")
    there.fill("nowhere", b"dropped", exchange="amq.fanout")
    there.fill(name, b"wanted", exchange="amq.fanout")
    arrive(here, name, 1)
    state = eventually(lambda: (one := here.states()[name])["unroutable"] and one, "the message is counted")
    assert (state["unroutable"], state["blocked_status"], state.get("reason")) == (1, "running", None)
    assert state["forwarded"] == 1
    published = [
        metrics.total(node, "warren_link_messages_total", "/metrics/per-object", name=name)
        for node in here.cluster.nodes
    ]
    assert [count for count in published if count] == [2]


def test_a_full_queue_loses_nothing_and_is_not_stormed(here, there, shovel, name):
    here.declare(name, **{"x-max-length": 10, "x-overflow": "reject-publish"})
    there.declare(name)
    there.fill(name, *BODIES)
    shovel(there, here)
    arrive(here, name, 10)
    eventually(
        lambda: here.state(name, "running").get("blocked_status") == "blocked", "the shovel is blocked"
    )
    began, before = time.monotonic(), here.state(name, "running")["forwarded"]
    time.sleep(3)
    assert here.state(name, "running")["forwarded"] - before <= 2 * (time.monotonic() - began)
    got = []

    def take():
        got.extend(bodies(here.take(name)))
        return len(got) >= len(BODIES)

    eventually(take, "everything has come", 60)
    assert sorted(got, key=int) == BODIES


def test_queue_length_moves_what_was_there_and_ends(here, there, shovel, name):
    there.declare(name)
    there.fill(name, *BODIES * 40)
    shovel(there, here, src_delete_after="queue-length")
    eventually(lambda: name not in here.states(), "the shovel is gone")
    assert (here.ready(name), there.ready(name)) == (2000, 0)
    assert here.http("GET", f"/parameters/shovel/%2F/{name}")[0] == 404


def test_queue_length_of_an_empty_queue_ends_at_once(here, there, shovel, name):
    there.declare(name)
    shovel(there, here, src_delete_after="queue-length")
    eventually(lambda: here.http("GET", f"/parameters/shovel/%2F/{name}")[0] == 404, "the shovel is gone", 5)


def test_a_number_of_messages_is_exact_over_a_cut_connection(here, there, shovel, name):
    there.declare(name)
    shovel(there, here, src_delete_after=100, src_prefetch_count=10, reconnect_delay=1)
    here.state(name, "running")
    there.fill(name, *BODIES)
    arrive(here, name, 50)
    connections = there.http("GET", "/connections")[1]
    (cut,) = [one["name"] for one in connections if one["user_provided_name"] == f"Shovel {name}"]
    assert there.http("DELETE", f"/connections/{cut.replace(' ', '%20').replace('>', '%3E')}")[0] == 204
    there.fill(name, *[body + b"+" for body in BODIES], b"left", b"left")
    eventually(lambda: name not in here.states(), "the shovel is gone")
    assert len(set(bodies(here.take(name)))) == 100
    assert there.ready(name) == 2


@pytest.mark.parametrize("limit", [10, "queue-length"])
@pytest.mark.parametrize("kind", ["classic", "stream"])
def test_the_count_continues_after_a_restart(here, there, shovel, name, kind, limit):
    there.declare(name, **{"x-queue-type": kind})
    there.fill(name, *BODIES[:10])
    here.declare(name, **{"x-max-length": 6, "x-overflow": "reject-publish"})
    start = {"x-stream-offset": "first"} if kind == "stream" else {}
    shovel(there, here, src_delete_after=limit, src_consumer_args=start)
    eventually(lambda: here.states()[name].get("remaining") == 4, "six messages have moved")
    there.fill(name, *BODIES[10:])
    # Another prefetch count restarts the shovel, and the request waits until the old one has stopped.
    shovel(there, here, src_delete_after=limit, src_consumer_args=start, src_prefetch_count=5)
    moved = bodies(here.take(name))
    eventually(lambda: name not in here.states(), "the shovel is gone")
    assert sorted(moved + bodies(here.take(name)), key=int) == BODIES[:10]


def test_without_a_reconnect_delay_the_first_break_is_the_last(here, there, shovel, name):
    uri = "amqp://guest:guest@127.0.0.1:1"
    shovel(there, here, src_uri=uri, reconnect_delay=0)
    state = here.state(name, "terminated")
    assert "failed to connect" in state["reason"] and "guest" not in state["reason"]


def test_of_two_uris_one_is_enough(here, there, shovel, name):
    shovel(there, here, src_uri=["amqp://guest:guest@127.0.0.1:1", there.uri], reconnect_delay=1)
    here.state(name, "running")


@pytest.mark.parametrize("mode", ["on-publish", "no-ack"])
def test_other_ack_modes_move_messages_too(here, there, shovel, name, mode):
    there.declare(name)
    there.fill(name, *BODIES)
    shovel(there, here, ack_mode=mode)
    arrive(here, name, len(BODIES))
    assert bodies(here.take(name)) == BODIES
    eventually(lambda: there.http("GET", f"/queues/%2F/{name}")[1]["messages"] == 0, "all is acknowledged")


def test_within_the_cluster_no_socket_is_needed(here, name):
    """As the web pages of RabbitMQ move messages."""
    here.declare(name)
    here.fill(name, *BODIES)
    value = {
        "src_uri": "amqp:///%2F", "src_queue": name, "src_protocol": "amqp091", "src_prefetch_count": 1000,
        "src_delete_after": "queue-length", "dest_protocol": "amqp091", "dest_uri": "amqp:///%2F",
        "dest_queue": f"{name}-to", "dest_add_forward_headers": False, "ack_mode": "on-confirm",
        "src_consumer_args": {},
    }  # fmt: skip
    assert here.shovel(f"Move from {name}", **value)[0] == 201
    arrive(here, f"{name}-to", len(BODIES))
    assert bodies(here.take(f"{name}-to")) == BODIES
    eventually(lambda: f"Move from {name}" not in here.states(), "the shovel is gone")


def test_a_shovel_has_the_rights_of_who_sets_it(here, name):
    here.declare(name)
    assert here.http("PUT", f"/users/{name}", {"password": "p", "tags": "policymaker"})[0] == 201
    path = f"/parameters/shovel/%2F/{name}"
    ends = {"src-uri": "amqp://", "dest-uri": "amqp://", "src-queue": name, "dest-queue": "mine"}

    def put(value):
        return here.http("PUT", path, {"value": value}, user=f"{name}:p")

    allowed = {"configure": "^mine", "write": ".*", "read": "^mine"}
    assert here.http("PUT", f"/permissions/%2F/{name}", allowed)[0] == 201
    status, body = put(ends)
    text = f'user "{name}" may not read from queue "{name}" in vhost "/"'
    assert (status, body["reason"]) == (400, f"Validation failed\n\n{text}\n")
    status, body = put({**ends, "src-uri": "amqp://guest@"})
    assert status == 400 and "may not log in as" in body["reason"]
    log = [line for node in here.cluster.nodes for line in node.log_tail(200).splitlines()]
    assert any("warren::audit" in line and "login of a link" in line and name in line for line in log)
    assert here.http("PUT", f"/permissions/%2F/{name}", {**allowed, "read": ".*"})[0] == 204
    assert put(ends)[0] == 201
    here.state(name, "running")
    assert here.http("DELETE", path)[0] == 204
    assert here.http("DELETE", f"/users/{name}")[0] == 204


def test_exported_definitions_keep_the_owner_of_a_link(here, name):
    assert here.http("PUT", f"/users/{name}", {"password": "p", "tags": "policymaker"})[0] == 201
    assert here.http("PUT", f"/vhosts/{name}")[0] == 201
    nothing = {"configure": "", "write": "", "read": ""}
    assert here.http("PUT", f"/permissions/{name}/{name}", nothing)[0] == 201
    path, upstream = f"/parameters/federation-upstream/{name}/u", {"value": {"uri": f"amqp:///{name}"}}
    assert here.http("PUT", path, upstream, user=f"{name}:p")[0] == 201

    def export():
        return here.http("GET", f"/definitions/{name}")[1]["parameters"][0]

    def owner_after_import(parameter):
        assert here.http("POST", f"/definitions/{name}", {"parameters": [parameter]})[0] == 204
        return export().get("owner")

    exported = export()
    without_owner = {key: value for key, value in exported.items() if key != "owner"}
    assert owner_after_import(without_owner) == name
    assert here.http("DELETE", path)[0] == 204
    assert owner_after_import(exported) == name
    # A link that the administrator changes is the administrator's, and is exported without an owner.
    assert owner_after_import({**without_owner, "value": {"uri": "amqp://"}}) is None
    assert here.http("DELETE", f"/vhosts/{name}")[0] == 204
    assert here.http("DELETE", f"/users/{name}")[0] == 204


def test_a_monitoring_user_sees_no_passwords(here, there, shovel, name):
    shovel(there, here)
    here.state(name, "running")
    assert here.http("PUT", f"/users/{name}", {"password": "p", "tags": "monitoring"})[0] == 201
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    assert here.http("PUT", f"/permissions/%2F/{name}", everything)[0] == 201
    user = f"{name}:p"
    for path in ("/shovels", "/shovels/%2F", f"/shovels/vhost/%2F/{name}"):
        status, body = here.http("GET", path, user=user)
        assert status == 200 and name in json.dumps(body) and "guest" not in json.dumps(body), path
    assert here.http("GET", f"/parameters/shovel/%2F/{name}", user=user)[0] == 401
    whole = here.http("GET", f"/parameters/shovel/%2F/{name}")[1]["value"]
    assert whole["src-uri"] == there.uri
    names = [one["name"] for one in here.http("GET", "/global-parameters")[1]]
    assert not any(one.startswith("internal") for one in names)
    assert here.http("DELETE", f"/users/{name}")[0] == 204


def test_every_node_shows_restarts_and_deletes_every_shovel(here, there, name):
    for ending in ("DELETE /shovels/vhost", "DELETE /parameters/shovel"):
        assert here.shovel(name, src_uri="amqp://127.0.0.1:1", dest_uri=here.uri, src_queue=name)[0] == 201
        here.state(name, "terminated")
        for _ in here.cluster.nodes:
            assert here.http("GET", f"/shovels/vhost/%2F/{name}")[0] == 200
            assert here.http("DELETE", f"/shovels/vhost/%2F/{name}/restart")[0] == 204
        method, path = ending.split()
        assert here.http(method, f"{path}/%2F/{name}")[0] == 204
        assert name not in here.states()
        assert here.http("DELETE", f"/shovels/vhost/%2F/{name}/restart")[0] == 404
    assert here.http("DELETE", f"/shovels/vhost/%2F/{name}")[0] == 204


def test_an_internal_shovel_cannot_be_deleted(here, there, shovel, name):
    shovel(there, here, internal=True)
    assert here.http("DELETE", f"/shovels/vhost/%2F/{name}")[0] == 405
    assert here.drop(name) == 405
    shovel(there, here, internal=False)


def test_tls_trusts_the_named_authority_and_a_certificate_logs_in(here, there, shovel, name):
    there.declare(name)
    there.fill(name, *BODIES)
    place = f"amqps://guest:guest@localhost:{there.tls_port}"
    shovel(there, here, src_uri=place, reconnect_delay=1)
    assert "certificate" in here.state(name, "terminated")["reason"]
    shovel(there, here, src_uri=f"{place}?cacertfile={there.authority.path}")
    arrive(here, name, len(BODIES))
    shovel(there, here, src_uri=f"{place}?verify=verify_none")
    here.state(name, "running")
    certificate, key = there.authority.issue("link", "/CN=guest")
    place = f"amqps://localhost:{there.tls_port}?auth_mechanism=external&cacertfile={there.authority.path}"
    shovel(there, here, src_uri=f"{place}&certfile={certificate}&keyfile={key}")
    there.fill(name, b"m")
    arrive(here, name, len(BODIES) + 1)
    locked = key.with_suffix(".locked")
    encrypt = ["openssl", "pkcs8", "-topk8", "-in", key, "-out", locked, "-passout", "pass:a b"]
    subprocess.run(encrypt, check=True)
    place += f"&certfile={certificate}&keyfile={locked}"
    shovel(there, here, src_uri=f"{place}&password=wrong")
    assert "password does not decrypt" in here.state(name, "terminated")["reason"]
    shovel(there, here, src_uri=f"{place}&password=a%20b")
    there.fill(name, b"m")
    arrive(here, name, len(BODIES) + 2)


def test_a_shovel_that_ends_does_not_use_up_the_delivery_limit_of_the_rest(here, name):
    here.declare(name, **{"x-queue-type": "quorum", "x-delivery-limit": 1})
    here.fill(name, *BODIES)
    ends = {"src_uri": "amqp://", "dest_uri": "amqp://", "src_queue": name, "dest_queue": f"{name}-out"}
    for moved in (2, 4, 6):
        assert here.shovel(name, src_delete_after=2, **ends)[0] == 201
        eventually(lambda: here.http("GET", f"/parameters/shovel/%2F/{name}")[0] == 404, "the shovel ends")
        arrive(here, f"{name}-out", moved)
    left = here.take(name)
    assert bodies(left) == BODIES[6:]
    assert not any("x-delivery-count" in one.content.properties.get("headers", {}) for one in left)
