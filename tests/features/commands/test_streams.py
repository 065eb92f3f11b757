"""`rabbitmq-streams`, against a node that has stream protocol clients."""

import json

import pytest
from kit import cluster as clusters
from kit import stream
from kit.http import http
from kit.wait import eventually

GROUP = {"single-active-consumer": "true", "name": "billing"}


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    with stream.speak_streams(clusters.Cluster(binary, tmp_path_factory.mktemp("streams"), size=1)) as made:
        yield made.nodes[0]


@pytest.fixture
def client(node):
    with stream.Connection(("127.0.0.1", node.stream_port)).login(heartbeat=30) as made:
        yield made
    eventually(lambda: not node.http("/api/stream/connections"), "the connection has closed")


@pytest.fixture
def rows(run):
    def listed(line):
        done = run(f"rabbitmq-streams {line} --formatter json")
        assert done.status == 0, done
        return json.loads(done.out)

    return listed


def test_connections_publishers_and_consumers_are_listed(client, rows, run):
    client.publisher(client.create("orders"), "shop").store(b"a", b"b")
    client.subscribe("orders", credit=5, id=7).chunk()
    name = "{}:{} -> {}:{}".format(*client.socket.getsockname(), *client.socket.getpeername())

    assert rows("list_stream_connections") == [{"node": "n1", "conn_name": name}]
    assert rows("list_stream_connections user subscriptions heartbeat connection_state") == [
        {"user": "guest", "subscriptions": 1, "heartbeat": 30, "connection_state": "running"}
    ]
    publisher = {"publisher_id": 0, "stream": "orders", "reference": "shop"}
    publisher |= {"messages_published": 2, "messages_confirmed": 2, "messages_errored": 0}
    eventually(lambda: rows("list_stream_publishers") == [publisher], "the publisher is listed")
    consumer = {
        "subscription_id": 7,
        "stream": "orders",
        "messages_consumed": 2,
        "offset": 1,
        "offset_lag": 0,
    }
    consumer |= {"credits": 4, "active": True, "activity_status": "up", "properties": {}}
    eventually(lambda: rows("list_stream_consumers") == [consumer], "the consumer is listed")
    pid = f"<{name.replace(' ', '')}>"
    assert rows("list_stream_consumers -V") == [consumer | {"connection_pid": pid, "node": "n1"}]
    assert "orders" in run("rabbitmqctl list_stream_publishers").out
    assert run("rabbitmq-streams list_stream_consumers nosuch").status == 64
    assert run("rabbitmq-streams list_stream_consumers -p nosuch").status == 65


def test_consumer_groups_and_their_members_are_listed(client, rows, run):
    client.create_super_stream("bills", ["bills-a", "bills-b"], ["a", "b"])
    client.create("audit")
    client.subscribe("audit")
    client.subscribe("audit", properties=GROUP, id=1).activate()
    client.subscribe("audit", properties=GROUP, id=2)
    client.subscribe("bills-b", properties=GROUP | {"super-stream": "bills"}, id=3).activate()

    groups = [
        {"stream": "audit", "reference": "billing", "partition_index": -1, "consumers": 2},
        {"stream": "bills-b", "reference": "billing", "partition_index": 1, "consumers": 1},
    ]
    eventually(lambda: rows("list_stream_consumer_groups") == groups, "both groups are listed")
    members = rows("list_stream_group_consumers --stream audit --reference billing")
    states = {member["subscription_id"]: member["state"] for member in members}
    assert states == {1: "active (connected)", 2: "waiting (connected)"}
    missing = run("rabbitmq-streams list_stream_group_consumers --stream audit --reference other")
    assert missing.status == 69 and "The group does not exist" in missing.err
    assert run("rabbitmq-streams list_stream_group_consumers --stream audit").status == 64


def test_stream_status_starts_with_the_columns_of_earlier_releases(client, node, rows):
    """Earlier releases printed what `quorum_status` prints, for any replicated queue."""
    columns = ["Node Name", "Raft State", "Membership", "Last Log Index", "Last Written", "Last Applied"]
    columns += ["Commit Index", "Snapshot Index", "Term", "Machine Version"]
    (status,) = rows(f"stream_status {client.create('replicas')}")
    assert list(status)[: len(columns)] == columns
    assert list(status.values())[:3] == ["n1", "leader", "voter"]
    assert status["Term"] == status["epoch"] and status["Commit Index"] > 0

    assert http(node, "PUT", "/queues/%2F/no-stream", {"durable": True})[0] == 201
    assert [list(row) for row in rows("stream_status no-stream")] == [columns]


def test_a_streams_offsets_and_tracking_data_are_shown(client, rows, run):
    client.create("log")
    assert rows("stream_status log")[0]["committed_offset"] == -1
    publisher = client.publisher("log", "writer-1")
    publisher.store(b"a", b"b")
    publisher.store(b"c", b"d", b"e")
    client.subscribe("log")
    client.store_offset("reader-1", "log", 3)
    assert client.query_offset("reader-1", "log") == 3

    (status,) = rows("stream_status log")
    expected = {"role": "writer", "node": "n1", "offset": 4, "committed_offset": 4}
    expected |= {"committed_chunk_id": 2, "first_offset": 0, "readers": 1}
    assert {key: status[key] for key in expected} == expected
    offset = {"type": "offset", "name": "reader-1", "tracking_value": 3}
    writer = {"type": "writer", "name": "writer-1", "tracking_value": 5}
    assert rows("list_stream_tracking log") == [writer, offset]
    assert rows("list_stream_tracking log --offset") == [offset]
    assert rows("list_stream_tracking log --writer") == [writer]
    assert rows("stream_status log --tracking") == [
        {"type": "offset", "reference": "reader-1", "value": 3},
        {"type": "sequence", "reference": "writer-1", "value": 5},
    ]
    assert run("rabbitmq-streams list_stream_tracking log --offset --writer").status == 64
    assert run("rabbitmq-streams list_stream_tracking nosuch").status == 69
    assert run("rabbitmq-streams stream_status nosuch").status == 65


def test_super_streams_are_created_and_deleted(client, node, run):
    assert run("rabbitmq-streams add_super_stream sales").status == 0
    assert client.partitions("sales") == ["sales-0", "sales-1", "sales-2"]
    assert run("rabbitmq-streams add_super_stream sales").status == 70

    options = "--binding-keys 'eu, us' --max-age PT1H30M --max-length-bytes 2gb"
    done = run(f"rabbitmq-streams -q add_super_stream regions {options}")
    assert done.out == "Super stream regions has been created\n", done
    assert client.route("us", "regions") == ["regions-us"]
    arguments = node.http("/api/queues/%2F/regions-eu")["arguments"]
    assert (arguments["x-max-age"], arguments["x-max-length-bytes"]) == ("5400s", 2_000_000_000)

    assert run("rabbitmq-streams delete_super_stream regions").status == 0
    assert run("rabbitmq-streams delete_super_stream regions").status == 70
    streams = {queue["name"] for queue in node.http("/api/queues")}
    assert "sales-0" in streams and not {"regions-eu", "regions-us"} & streams


def test_deleting_a_super_stream_spares_other_queues_and_streams(client, node, run, tmp_path):
    client.create_super_stream("clicks", ["clicks-0"], ["0"])
    client.create("unrelated")
    binding = {"vhost": "/", "source": "clicks", "destination": "copy", "destination_type": "queue"}
    definitions = {
        "queues": [{"vhost": "/", "name": "copy", "durable": True, "auto_delete": False, "arguments": {}}],
        "bindings": [binding | {"routing_key": "0", "arguments": {}}],
    }
    (tmp_path / "copy.json").write_text(json.dumps(definitions))
    assert run(f"rabbitmqctl import_definitions {tmp_path}/copy.json").status == 0

    for name in ("''", "amq.default"):
        assert run(f"rabbitmq-streams delete_super_stream {name}").status == 70
    assert run("rabbitmq-streams delete_super_stream clicks").status == 0
    queues = {queue["name"] for queue in node.http("/api/queues")}
    assert {"copy", "unrelated"} <= queues and "clicks-0" not in queues


@pytest.mark.parametrize(
    ("line", "status", "reason"),
    [
        ("add_super_stream s --partitions 0", 64, "greater than 0"),
        ("add_super_stream s --partitions 2 --binding-keys a", 64, "not both"),
        ("add_super_stream s --max-age 7D", 64, "ISO 8601"),
        ("add_super_stream s --max-length-bytes lots", 64, "--max-length-bytes"),
        ("set_stream_retention_policy s 7D", 69, "set_policy"),
        ("restart_stream s --preferred-leader-node n1", 69, "cannot restart"),
        ("transfer_leadership s n2", 69, "places replicas automatically"),
    ],
)
def test_invalid_options_and_unsupported_commands_fail_with_a_reason(run, line, status, reason):
    done = run(f"rabbitmq-streams {line}")
    assert done.status == status and reason in done.err, done


def test_the_listener_appears_in_status_health_checks_and_the_overview(node, run):
    assert run("rabbitmq-diagnostics check_protocol_listener stream").status == 0
    assert run("rabbitmq-diagnostics check_protocol_listener stream/ssl").status == 69
    assert f"port: {node.stream_port}, protocol: stream" in run("rabbitmqctl status").out
    listeners = {(one["protocol"], one["port"]) for one in node.http("/api/overview")["listeners"]}
    assert ("stream", node.stream_port) in listeners
