"""Streams and stream protocol clients in the HTTP API and in the metrics."""

from types import SimpleNamespace
from urllib.parse import quote

import pytest
from kit.http import http
from kit.wait import eventually

from .checks import metrics

GROUP = {"single-active-consumer": "true", "name": "group"}
JSON = {"Content-Type": "application/json"}


def connection_name(client):
    return "{}:{} -> {}:{}".format(*client.socket.getsockname(), *client.socket.getpeername())


def by(key, items):
    return {item[key]: item for item in items}


@pytest.fixture
def manager(api, name, vhost):
    """Creates a management user. Returns the login options and a function that sends its HTTP requests."""

    def make(node, tags="management", has_vhost=True, **patterns):
        user = name("users")
        api("PUT", f"/users/{user}", {"password": "secret", "tags": tags})
        if has_vhost:
            permissions = {"configure": ".*", "write": ".*", "read": ".*", **patterns}
            api("PUT", f"/permissions/{vhost}/{user}", permissions)

        def request(method, path, body=None):
            return http(node, method, path, body, user=f"{user}:secret", headers=JSON)

        return {"user": user, "password": "secret", "vhost": vhost}, request

    return make


@pytest.fixture
def busy(nodes, api, connect, vhost):
    """The stream `s` with five messages, and a client on the last node. Its subscription 0 has read two of
    the messages, and subscription 2 waits for subscription 1."""
    client = connect(nodes[-1], vhost=vhost)
    publisher = client.publisher(client.create("s"), "writer")
    publisher.store(b"a", b"b")
    publisher.store(b"c", b"d", b"e")
    client.subscribe("s", credit=1, properties={"identifier": "slow"}).chunk()
    client.subscribe("s", properties=GROUP).activate().take(5)
    client.subscribe("s", properties=GROUP)

    def has_caught_up():
        consumed = sorted(one["consumed"] for one in api("GET", f"/stream/consumers/{vhost}"))
        assert consumed == [0, 2, 5]
        return api("GET", f"/stream/publishers/{vhost}")[0]["confirmed"] == 5

    eventually(lambda: api("GET", f"/stream/publishers/{vhost}") and has_caught_up(), "the client is listed")
    name = connection_name(client)
    return SimpleNamespace(client=client, name=name, path=f"/stream/connections/{vhost}/{quote(name, '')}")


def test_connections_publishers_and_consumers_are_listed(api, busy, vhost):
    [connection] = api("GET", f"/stream/connections/{vhost}")
    assert (connection["name"], connection["protocol"]) == (busy.name, "stream")
    assert api("GET", busy.path)["name"] == busy.name
    for path in "/connections", "/stream/connections":
        assert busy.name in by("name", api("GET", path))

    endpoints = {
        "queue": {"vhost": vhost, "name": "s"},
        "connection_details": {
            key: connection[key] for key in ("name", "node", "user", "peer_host", "peer_port")
        },
    }
    publisher = {"publisher_id": 0, "reference": "writer", "published": 5, "confirmed": 5, "errored": 0}
    for path in f"{busy.path}/publishers", f"/stream/publishers/{vhost}/s":
        assert api("GET", path) == [endpoints | publisher]
    assert endpoints | publisher in api("GET", "/stream/publishers")

    consumers = by("subscription_id", api("GET", f"{busy.path}/consumers"))
    slow = {"subscription_id": 0, "credits": 0, "consumed": 2, "offset": 1, "offset_lag": 3}
    state = {"active": True, "activity_status": "up", "properties": {"identifier": "slow"}}
    assert consumers[0] == endpoints | slow | state
    assert consumers[0] in api("GET", "/stream/consumers")
    states = [
        (consumers[n]["active"], consumers[n]["activity_status"], consumers[n]["offset_lag"]) for n in (1, 2)
    ]
    assert states == [(True, "single_active", 0), (False, "waiting", 0)]


def test_listings_are_limited_to_their_subject(api, busy, connect, channel, vhost):
    idle = connect(vhost=vhost)
    idle.create("idle")
    path = f"/stream/connections/{vhost}/{quote(connection_name(idle), '')}"
    eventually(lambda: api("GET", path), "the connection is listed")
    for empty in f"{path}/publishers", f"{path}/consumers", f"/stream/publishers/{vhost}/idle":
        assert api("GET", empty) == []
    assert api("GET", f"/queues/{vhost}/idle")["consumer_details"] == []
    assert {one["protocol"] for one in api("GET", "/stream/connections")} == {"stream"}
    for kind in "connections", "publishers", "consumers":
        assert busy.name not in str(api("GET", f"/stream/{kind}/%2F"))


def test_stream_consumers_count_as_consumers(api, busy, vhost):
    consumers = by("consumer_tag", api("GET", f"/consumers/{vhost}"))
    assert sorted(consumers) == ["stream.subid-0", "stream.subid-1", "stream.subid-2"]
    slow = consumers["stream.subid-0"]
    assert (slow["arguments"], slow["ack_required"]) == ({"identifier": "slow"}, False)
    assert (slow["channel_details"]["connection_name"], slow["channel_details"]["name"]) == (busy.name, "")
    eventually(lambda: api("GET", f"/queues/{vhost}/s").get("consumers") == 3, "the stream has 3 consumers")
    assert by("consumer_tag", api("GET", f"/queues/{vhost}/s")["consumer_details"]) == consumers
    assert [queue["consumers"] for queue in api("GET", f"/queues/{vhost}")] == [3]
    busy.client.close()
    eventually(lambda: api("GET", f"/queues/{vhost}/s")["consumers"] == 0, "the consumers are gone")
    assert api("GET", f"/stream/publishers/{vhost}") == []


@pytest.mark.warren_only("the search is an extension")
def test_the_overview_and_the_search_count_stream_consumers(busy, manager, nodes):
    _, request = manager(nodes[0])
    eventually(
        lambda: request("GET", "/overview")[1]["object_totals"].get("consumers") == 3, "3 in the overview"
    )
    eventually(
        lambda: request("GET", "/warren/queues")[1]["items"][0].get("consumers") == 3, "3 in the search"
    )


def test_users_see_and_close_only_their_own_clients(busy, connect, manager, nodes, vhost):
    login, request = manager(nodes[0])
    own = connect(**login)
    own.publisher("s")
    own.subscribe("s")

    def users(request, path):
        items = request("GET", path)[1]
        return {one.get("connection_details", one.get("channel_details", one))["user"] for one in items}

    _, monitor = manager(nodes[0], "monitoring", has_vhost=False)
    for kind in "connections", "publishers", "consumers":
        path = f"/stream/{kind}/{vhost}"
        eventually(lambda path=path: users(monitor, path) == {"guest", login["user"]}, f"both in {path}")
        assert users(request, path) == users(request, f"/stream/{kind}") == {login["user"]}
    assert users(request, f"/stream/publishers/{vhost}/s") == users(request, "/consumers") == {login["user"]}
    for suffix in "", "/publishers", "/consumers":
        assert (request("GET", busy.path + suffix)[0], monitor("GET", busy.path + suffix)[0]) == (401, 200)
    assert (request("DELETE", busy.path)[0], monitor("DELETE", busy.path)[0]) == (401, 401)
    assert http(nodes[0], "DELETE", busy.path.replace(vhost, "%2F"))[0] == 404
    assert busy.client.sequence("writer", "s") == 5

    assert request("DELETE", f"/stream/connections/{vhost}/{quote(connection_name(own), '')}")[0] == 204
    own.eof()


def test_tracking_needs_read_permission(api, busy, manager, nodes, vhost):
    busy.client.store_offset("reader", "s", 1)
    assert busy.client.query_offset("reader", "s") == 1
    path, offsets, writers = (
        f"/stream/{vhost}/s/tracking",
        {"offsets": {"reader": 1}},
        {"writers": {"writer": 5}},
    )
    assert api("GET", path) == offsets | writers
    assert (api("GET", f"{path}?type=offset"), api("GET", f"{path}?type=writer")) == (offsets, writers)
    assert manager(nodes[0], read="^other$")[1]("GET", path)[0] == 401
    assert http(nodes[0], "GET", f"/stream/{vhost}/missing/tracking")[0] == 404


@pytest.mark.warren_only("the routes are extensions")
def test_status_and_consumers_of_a_stream(api, busy, nodes, vhost):
    status = api("GET", f"/stream/{vhost}/s/status")
    assert (status["first_offset"], status["last_offset"], status["last_chunk_offset"]) == (0, 4, 2)
    assert status["bytes"] >= 5
    busy.client.create("empty")
    eventually(
        lambda: http(nodes[0], "GET", f"/stream/{vhost}/empty/status")[0] == 200, "the node knows the stream"
    )
    offsets = dict.fromkeys(["first_offset", "last_offset", "last_chunk_offset"])
    assert api("GET", f"/stream/{vhost}/empty/status") == offsets | {"bytes": 0, "segments": 0}
    assert [len(api("GET", f"/stream/consumers/{vhost}/{name}")) for name in ("s", "empty")] == [3, 0]
    api("PUT", f"/queues/{vhost}/classic", {"durable": True})
    assert [http(nodes[0], "GET", f"/stream/{vhost}/{name}/status")[0] for name in ("classic", "no")] == [
        400,
        404,
    ]


def test_a_super_stream_is_created(api, connect, vhost):
    arguments = {"max-age": "1h", "max-length-bytes": "1000000"}
    api("PUT", f"/stream/super-streams/{vhost}/n", {"partitions": 3, "arguments": arguments})
    api("PUT", f"/stream/super-streams/{vhost}/k", {"binding-keys": "us, eu,"})
    client = connect(vhost=vhost)
    assert (client.partitions("n"), client.partitions("k")) == (["n-0", "n-1", "n-2"], ["k-us", "k-eu"])
    assert (client.route("1", "n"), client.route("eu", "k")) == (["n-1"], ["k-eu"])
    declared = api("GET", f"/queues/{vhost}/n-2")["arguments"]
    assert (
        declared.items() >= {"x-queue-type": "stream", "x-max-age": "1h", "x-max-length-bytes": 10**6}.items()
    )
    assert api("GET", f"/exchanges/{vhost}/k")["arguments"] == {"x-super-stream": True}


def test_a_refused_super_stream_leaves_nothing_behind(api, manager, nodes, vhost):
    api("PUT", f"/queues/{vhost}/s-taken", {"durable": True})
    api("PUT", f"/vhost-limits/{vhost}/max-queues", {"value": 3})
    path, (_, request) = f"/stream/super-streams/{vhost}/s", manager(nodes[0])
    for body in [
        {},
        {"partitions": 0},
        {"partitions": 1001},
        {"partitions": "many"},
        {"partitions": 1, "binding-keys": "a"},
        {"binding-keys": " , "},
        {"binding-keys": "a,a"},
        {"binding-keys": "a,taken"},
        {"partitions": 1, "arguments": {"initial-cluster-size": 0}},
        {"partitions": 3},
    ]:
        assert request("PUT", path, body)[0] == 400, body
    assert request("PUT", f"/stream/super-streams/{vhost}/amq.s", {"partitions": 1})[0] in (400, 401)
    for patterns in [{"configure": "^s-"}, {"configure": "^s(-0)?$"}, {"write": "^s(-0)?$"}, {"read": "^s-"}]:
        assert manager(nodes[0], **patterns)[1]("PUT", path, {"partitions": 2})[0] == 401, patterns
    assert [queue["name"] for queue in api("GET", f"/queues/{vhost}")] == ["s-taken"]
    assert http(nodes[0], "GET", f"/exchanges/{vhost}/s")[0] == 404
    assert [request("PUT", path, {"binding-keys": key})[0] for key in "ab"] == [204, 400]


@pytest.mark.warren_only("the fixtures do not know RabbitMQ's metrics port")
def test_a_node_reports_the_lag_of_its_consumers(busy, nodes, vhost):
    lag, labels = "stream_consumer_max_offset_lag", f'{{vhost="{vhost}",queue="s"}}'
    detailed = f"/detailed?family=stream_consumer_metrics&family=queue_consumer_count&vhost={vhost}"
    assert metrics(nodes[-1])[f"rabbitmq_{lag}"] >= 3
    assert metrics(nodes[-1], "/per-object")[f"rabbitmq_{lag}{labels}"] == 3
    pages = [metrics(node, detailed) for node in nodes]
    assert [page.get(f"rabbitmq_detailed_{lag}{labels}") for page in pages] == [None, None, 3]
    assert sum(page.get(f"rabbitmq_detailed_queue_consumers{labels}", 0) for page in pages) == 3
    assert f"rabbitmq_detailed_{lag}{labels}" not in metrics(nodes[-1], f"{detailed}&queue=other")


@pytest.mark.warren_only("the fixtures do not know RabbitMQ's metrics port")
def test_global_counters_count_messages_of_the_stream_protocol(connect, name, nodes):
    def counters():
        page = metrics(nodes[0])
        series = ["publishers", "consumers", "messages_received_total", "messages_confirmed_total"]
        delivered = 'messages_delivered_total{protocol="stream",queue_type="rabbit_stream_queue"}'
        series = [f'{one}{{protocol="stream"}}' for one in series] + [delivered]
        return [page[f"rabbitmq_global_{one}"] for one in series]

    before = eventually(lambda: (now := counters())[:2] == [0, 0] and now, "earlier clients are gone")
    client = connect(nodes[0])
    stream = client.create(name())
    client.publisher(stream)
    client.publisher(stream).store(b"a", b"b", b"c")
    for _ in range(3):
        client.subscribe(stream).take(3)
    assert [now - then for now, then in zip(counters(), before, strict=True)] == [2, 3, 3, 3, 9]
