"""The selection and the paging of a fenced cluster's unshipped messages."""

import time
from collections import defaultdict

from kit import mqtt, standby, stream
from kit.amqp10_codec import message
from kit.http import http
from kit.link import Link

from .standby_steps import assert_equal, connected, fill, numbered

PATH = "/standby/unshipped"
QUEUES = {
    "plain": {},
    "urgent": {"x-max-priority": 5},
    "unique": {"x-message-deduplication": True, "x-cache-size": 1024},
    "grouped": {"x-group-by": "header:tenant"},
    "entries": {"x-queue-type": "stream"},
}


def publish_everything(cluster, prefix, due):
    """Publishes to every kind of lane, and to the journal of retained messages."""
    body = prefix.encode()
    headers = {"x-deduplication-header": prefix, "tenant": prefix, "x-message-key": prefix}
    for queue, arguments in QUEUES.items():
        fill(cluster, queue, [body], arguments, priority=3, headers=headers)
    fill(cluster, "plain", [body + b"-scheduled"], headers={"x-opt-delivery-time": due})
    node = cluster.nodes[0]
    with stream.Connection(("127.0.0.1", node.stream_port)) as connection:
        connection.login()
        connection.publisher("entries", prefix).store(*map(message, numbered(prefix, 3)))
    with mqtt.Client(("127.0.0.1", node.mqtt_port)) as client:
        client.open()
        client.store("topic", body, retain=1)


def read_pages(cluster):
    """Returns the pages, each of which is requested from another node."""
    pages, query = [], ""
    while not pages or pages[-1]["next"]:
        code, page = http(cluster.nodes[len(pages) % len(cluster.nodes)], "GET", PATH + query)
        assert code == 200, page
        pages.append(page)
        query = f"?cursor={page['next']}"
    return pages


def test_only_the_clients_messages_after_the_cut_are_unshipped(binary, tmp_path):
    east = mqtt.speak_mqtt(stream.speak_streams(standby.cluster(binary, tmp_path / "east", 3, shards=2)))
    due = int(time.time() + 3600) * 1000
    with east, standby.cluster(binary, tmp_path / "west", 1) as west, Link(east) as there, Link(west) as back:
        publish_everything(east, "shipped", due)
        standby.pair(east, west, "--primary-address", there.address, "--standby-address", back.address)
        standby.wait_for_cut(west)
        assert_equal(west)
        for cluster in (east, west):
            code, response = http(cluster.nodes[0], "GET", PATH)
            assert (code, "only a fenced cluster" in response["reason"]) == (400, True), response
        there.cut()
        back.cut()
        standby.wait_for(west, lambda status: status["error"], "the standby has lost the link")

        publish_everything(east, "late", due)
        backlog = [body.ljust(2000, b".") for body in numbered("backlog", 5000)]
        fill(east, "new", [b"settled", *backlog])
        fill(east, "deleted", [b"gone"])
        with connected(east) as client:
            assert client.get(1, "new", no_ack=True).body == b"settled"
            client.call(1, "queue.delete", queue="deleted")
            # The confirm follows the record of the settlement.
            client.publish_confirmed(1, "", "new", b"last")
        standby.promote(west, force=True)
        there.heal()
        back.heal()
        for node in east.nodes:
            standby.wait_for_state(node, "fenced")

        pages = read_pages(east)
        found = defaultdict(list)
        for one in (one for page in pages for one in page["messages"]):
            found[one["queue"]].append((one["payload"].encode(), one.get("due_at")))
        assert found.pop("new") == [(body, None) for body in [*backlog, b"last"]]
        late = [(b"late", None)]
        assert found == {
            **dict.fromkeys(QUEUES, late),
            "plain": [*late, (b"late-scheduled", due)],
            "entries": late + [(body, None) for body in numbered("late", 3)],
        }
        assert max(sum(len(one["payload"]) for one in page["messages"]) for page in pages) < 5 << 20
        for cursor in ("junk", "0-0-0", "3-0-0", "1-1", f"1-1-{2**64 - 1}"):
            code, response = http(east.nodes[0], "GET", f"{PATH}?cursor={cursor}")
            assert (code, "invalid cursor" in response["reason"]) == (400, True), response
