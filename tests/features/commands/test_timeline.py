"""`warren timeline` lists what all nodes saw, also across crashes."""

import json

import pytest
from kit import amqp
from kit import cluster as clusters
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)

ALL = {"configure": ".*", "write": ".*", "read": ".*"}


@pytest.fixture(scope="module")
def nodes(binary, tmp_path_factory):
    cluster = clusters.Cluster(binary, tmp_path_factory.mktemp("timeline"))
    for node in cluster.nodes:
        node.options = ["--shards", "3"]
    with cluster:
        yield cluster.nodes


def entries(node, query="", user="guest:guest"):
    status, timeline = http(node, "GET", f"/warren/timeline?{query}", user=user)
    assert status == 200, timeline
    return timeline["entries"]


def summaries(node, query="", user="guest:guest"):
    return [entry["summary"] for entry in entries(node, query, user)]


def change(node, method, path, body=None, user="guest:guest"):
    status, response = http(node, method, path, body, user=user)
    assert status in (200, 201, 204), response


def wait_until_stored(node, text):
    """Reads the file, because a request would make the node check for problems."""
    path = node.data_path / "timeline"
    eventually(lambda: text in path.read_text(), f"{node.name} has stored {text}", 90, 0.1)


def test_changes_through_any_node_are_listed_with_their_user(nodes):
    first, second, third = nodes
    change(first, "PUT", "/vhosts/shop", {})
    change(first, "PUT", "/users/ann", {"password": "ann-4Kq", "tags": "management"})
    change(first, "PUT", "/permissions/shop/ann", ALL)
    for length in 100, 100, 50:
        policy = {"pattern": "^orders$", "definition": {"max-length": length}, "apply-to": "queues"}
        change(first, "PUT", "/policies/shop/limit", policy)
    imported = {"name": "other", "pattern": "^other", "definition": {"max-length": 1}}
    change(first, "POST", "/definitions/shop", {"policies": [imported]})
    upstream = {"value": {"uri": "amqp://u:link-9Zk@127.0.0.1:1"}}
    change(first, "PUT", "/parameters/federation-upstream/shop/unused", upstream)
    change(first, "PUT", "/policies/%2F/foreign", {"pattern": "^none", "definition": {"max-length": 1}})

    client = amqp.Client(*second.address, timeout_s=60).login("ann", "ann-4Kq", vhost="shop")
    client.confirm_channel(1)
    client.declare(1, "orders", durable=True)
    client.publish_confirmed(1, "", "orders", b"1", b"2", b"3")
    change(second, "POST", "/warren/queues/shop/orders/purge", {}, user="ann:ann-4Kq")
    client.publish_confirmed(1, "", "orders", b"4")
    get = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    change(second, "POST", "/queues/shop/orders/get", get)
    eventually(lambda: client.ready(1, "orders") == 1, "the message has returned")
    for number in range(8):
        client.declare(1, f"reply-{number}")
        client.call(1, "queue.delete", queue=f"reply-{number}")
    client.call(1, "queue.delete", queue="orders")
    client.declare(1, "unused", durable=True, arguments={"x-expires": 100})
    client.declare(1, "short-lived", durable=True, auto_delete=True)
    client.consume(1, "short-lived")
    client.close()

    status, output = third.ask("timeline", "--since", "12h", "-p", "shop", "--queue", "orders")
    rows = [line.split("\t") for line in output.splitlines()[1:] if "\tproblem\t" not in line]
    old, new = (f"{{\"max-length\":{length}}} for queues matching '^orders$'" for length in (100, 50))
    assert (status, [row[1:] for row in rows]) == (0, [
        ["policy", "shop", "guest from 127.0.0.1", f"Policy 'limit' created: {old}"],
        ["policy", "shop", "guest from 127.0.0.1", f"Policy 'limit' changed: {new}; it was {old}"],
        ["purge", "shop", "ann from 127.0.0.1", "Queue 'orders' purged (3 messages)"],
        ["deletion", "shop", "ann from 127.0.0.1", "Queue 'orders' deleted (1 message)"],
    ])  # fmt: skip
    at = rows[2][0]
    _, output = third.ask("timeline", "--since", at, "--until", at, "--kind", "purge", "--output", "json")
    assert [entry["nodes"] for entry in json.loads(output)["entries"]] == [["n2"]]
    assert [entry["count"] for entry in entries(third, "search=REPLY-")] == [8]
    assert len(entries(third, "search=reply-&expand=true")) == 8
    eventually(lambda: "expired" in str(summaries(third, "queue=unused")), "the expiry is listed")
    eventually(lambda: "Auto-delete" in str(summaries(third, "queue=short-lived")), "the deletion is listed")

    everything, own = (json.dumps(entries(third, user=user)) for user in ("guest:guest", "ann:ann-4Kq"))
    assert "ann-4Kq" not in everything and "link-9Zk" not in everything
    assert "Policy 'other' created" in own and "Queue 'orders' purged" in own
    for text in "foreign", "federation-upstream", "permissions", "first time", '"n1"':
        assert text in everything and text not in own, text
    assert third.ask("timeline", "-p", "/", "--user", "ann:ann-4Kq")[0] == 6

    change(first, "DELETE", "/vhosts/shop")
    eventually(lambda: "orders" not in (second.data_path / "timeline").read_text(), "the records are gone")
    left = ["Delete a virtual host: 'shop'"]
    eventually(lambda: summaries(third, "vhost=shop") == left, "only the deletion is left", every_s=0.5)


def test_invalid_filters_are_refused(nodes):
    for options in ["--since", "yesterday"], ["--since", "12"], ["--kind", "login"], ["--queue", ""]:
        assert nodes[0].ask("timeline", *options)[0] == 2, options
    for query in "since=yesterday", "since=1h&until=2h", "kind=login", "count=-1":
        assert http(nodes[0], "GET", f"/warren/timeline?{query}")[0] == 400, query


def test_a_crash_is_recorded_while_no_client_is_watching(nodes):
    def leading():
        leader = nodes[0].http("/api/warren/shards")[-1]["leader"]
        return next((node for node in nodes if node.name == leader), None)

    victim = eventually(leading, "the last shard has a leader")
    others = [node for node in nodes if node is not victim]
    change(victim, "PUT", "/cluster-name", {"name": "before-the-crash"})
    wait_until_stored(victim, "cluster name")
    victim.kill()
    for node in others:
        wait_until_stored(node, f'"node":"{victim.name}","subject":"{victim.name}"')
    status, output = others[0].ask("timeline")
    assert status == 1 and f"incomplete: node {victim.name} is down" in output and "; ongoing" in output
    query = f"kind=leader&search={victim.name}+to"
    eventually(lambda: entries(others[0], query), "the failover is listed", every_s=0.5)

    with (victim.data_path / "timeline").open("ab") as file:
        file.write(b'[99,{"at":17\xff\0')
    victim.start()
    victim.wait_ready()

    def outage():
        found = entries(victim, f"search=unreachable:+{victim.name}")
        return found[-1]["state"] == "ended" and found[-1]

    entry = eventually(outage, "the outage has ended", 60, 0.5)
    assert entry["nodes"] == [node.name for node in others]
    assert "Set the cluster name" in summaries(others[0], "kind=change")
    assert f"{victim.name} restarted after an unclean stop" in summaries(others[0], "kind=restart")[-1]


def test_alarms_and_clean_stops_are_recorded_and_a_failed_write_is_repeated(binary, tmp_path):
    with clusters.Cluster(binary, tmp_path, size=1) as cluster:
        [node] = cluster.nodes
        path, aside = node.data_path / "timeline", tmp_path / "aside"
        path.rename(aside)
        path.mkdir()
        change(node, "PUT", "/vhosts/unsaved", {})
        eventually(lambda: "failed to write the timeline" in node.log_tail(), "the write has failed")
        assert len(entries(node, "vhost=unsaved")) == 1
        path.rmdir()
        aside.rename(path)

        node.stop()
        node.options = ["--memory-high-watermark", "1MB"]
        node.start()
        wait_until_stored(node, "low_memory")
        node.restart()
        assert len(entries(node, "vhost=unsaved")) == 1
        alarms = {entry["problem"]: entry["state"] for entry in entries(node, "kind=alarm")}
        assert alarms["low_memory"] == "unknown"
        restarts = summaries(node, "kind=restart")
        assert restarts[-2] == "n1 stopped cleanly" and "after a clean stop" in restarts[-1]


def test_a_compaction_is_listed_once_however_often_it_is_polled(nodes):
    for _ in range(3):
        change(nodes[0], "POST", "/warren/compactions/7dfdb36b285c4fe2", {})
    assert len(entries(nodes[0], "search=7dfdb36b285c4fe2&expand=true")) == 1


def test_a_flood_leaves_the_file_bounded_and_the_rare_entries_in_it(binary, tmp_path):
    with clusters.Cluster(binary, tmp_path, size=1) as cluster:
        [node] = cluster.nodes
        client = amqp.Client(*node.address, timeout_s=60).login()
        client.channel(1)
        # JSON escapes these characters, so few purges fill the timeline.
        noisy = "\x01" * 250
        for queue, purges in ("orders", 1), (noisy, 1500):
            client.declare(1, queue)
            for _ in range(purges):
                client.call(1, "queue.purge", queue=queue)
        change(node, "PUT", "/vhosts/marker", {})
        wait_until_stored(node, "marker")
        assert (node.data_path / "timeline").stat().st_size < 6 << 20
        node.kill()
        cluster.start()
        rare, flood = entries(node, "kind=purge")
        assert rare["queue"] == "orders" and 100 < flood["count"] < 1500
        _, output = node.ask("timeline")
        assert "were dropped" in output and "--expand lists" in output
