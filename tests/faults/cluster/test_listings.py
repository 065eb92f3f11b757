"""Listings stay exact while queues are declared and deleted, also when they span many batches."""

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pika
import pytest
from kit import cluster as clusters
from kit.http import http

# More than one chunk of the queue index, and more than one batch of a catalogue scan on the node's own host.
NAMES = [f"q{number * 7 % 1100:04}" for number in range(1100)]
# Four keys for each queue exceed the number of bindings that is read at once.
KEYS = ["a", "b", "c", "d"]
# An import commits its objects one by one, so a single request for all of them times out on a busy machine.
QUEUES_PER_IMPORT = 100


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    with clusters.Cluster(binary, tmp_path_factory.mktemp("listings"), size=1) as cluster:
        node = cluster.nodes[0]
        permission = {"user": "ann", "vhost": "other", "configure": ".*", "write": ".*", "read": ".*"}
        definitions = {
            "vhosts": [{"name": "other"}],
            "users": [{"name": "ann", "password": "ann", "tags": "management"}],
            "permissions": [permission],
            "queues": [{"vhost": "other", "name": "q0500x", "durable": True}],
        }
        import_definitions(node, definitions)
        batches = [NAMES[at : at + QUEUES_PER_IMPORT] for at in range(0, len(NAMES), QUEUES_PER_IMPORT)]
        # The queues are declared in sequence, because their order determines the order of the bindings.
        for batch in batches:
            queues = [{"vhost": "/", "name": name, "durable": False} for name in batch]
            import_definitions(node, {"queues": queues})
        with ThreadPoolExecutor(len(batches)) as pool:
            list(pool.map(lambda batch: import_bindings(node, batch), batches))
        yield node


def import_definitions(node, definitions):
    status, body = http(node, "POST", "/definitions", definitions)
    assert status in (200, 201, 204), body


def import_bindings(node, queues):
    binding = {"vhost": "/", "source": "amq.direct", "destination_type": "queue"}
    bindings = [binding | {"destination": name, "routing_key": key} for name in queues for key in KEYS]
    import_definitions(node, {"bindings": bindings})


def get(node, path, **options):
    status, body = http(node, "GET", path, **options)
    assert status == 200, body
    return body


def names(node, path, **options):
    return [queue["name"] for queue in get(node, path, **options)["items"]]


@pytest.mark.parametrize("route", ["/queues", "/warren/queues"])
def test_pages_are_sorted_filtered_and_limited_to_visible_vhosts(node, route):
    everything = sorted([*NAMES, "q0500x"])
    assert names(node, f"{route}?page=2&page_size=500") == sorted(NAMES)[500:1000]
    assert names(node, f"{route}?page=2&page_size=500&sort=name") == everything[500:1000]
    assert names(node, f"{route}?page=1&page_size=2&sort=vhost&sort_reverse=true") == ["q0500x", "q1099"]
    assert names(node, f"{route}?page=1&name=Q0500") == ["q0500", "q0500x"]
    assert names(node, f"{route}?page=1&use_regex=true&name={quote('^q109[89]$')}") == ["q1098", "q1099"]
    visible = get(node, f"{route}?page=1", user="ann:ann")
    assert ([queue["name"] for queue in visible["items"]], visible["total_count"]) == (["q0500x"], 1)
    assert get(node, "/overview", user="ann:ann")["object_totals"]["queues"] == 1


def test_listings_follow_every_change_at_once(node):
    def totals():
        overview, page = get(node, "/overview"), get(node, "/queues?page=1&page_size=1")
        return overview["object_totals"]["queues"], page["total_count"], overview["queue_totals"]["messages"]

    assert totals() == (1101, 1101, 0)
    with pika.BlockingConnection(pika.ConnectionParameters(*node.address)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        # The broker's queue for direct reply-to is not listed.
        channel.basic_consume("amq.rabbitmq.reply-to", print, auto_ack=True)
        channel.queue_declare("new", durable=True)
        assert totals() == (1102, 1102, 0)
        channel.queue_delete("new")
        channel.queue_declare("new", durable=True, arguments={"x-queue-type": "quorum"})
        channel.basic_publish("", "new", b"")
        assert totals() == (1102, 1102, 1)
        for route in ("/queues", "/warren/queues"):
            assert names(node, f"{route}?page=1&page_size=2&sort=messages&sort_reverse=true") == [
                "new",
                "q0500x",
            ]
        assert names(node, "/warren/queues?type=quorum") == ["new"]
        assert names(node, "/queues?page=1&only=needs_attention") == ["new"]
        channel.queue_delete("new")
    assert totals() == (1101, 1101, 0)


def test_the_dead_letter_filter_follows_policies(node):
    for pattern, expected in [("^q0001$", ["q0001"]), ("^q1050$", ["q1050"])]:
        policy = {"pattern": pattern, "definition": {"dead-letter-exchange": "amq.fanout"}}
        assert http(node, "PUT", "/policies/%2F/dead", policy)[0] in (201, 204)
        assert names(node, "/warren/queues?only=dead_letters") == expected
        assert names(node, "/queues?page=1&only=dead_letters") == expected
    assert http(node, "DELETE", "/policies/%2F/dead")[0] == 204
    assert names(node, "/warren/queues?only=dead_letters") == []


def test_long_lists_of_bindings_are_complete(node):
    def routes(path):
        return [(one["source"], one["destination"], one["routing_key"]) for one in get(node, path)]

    explicit = [("amq.direct", name, key) for name in NAMES for key in KEYS]
    assert routes("/exchanges/%2F/amq.direct/bindings/source") == explicit
    assert routes("/bindings/%2F") == [("", name, name) for name in sorted(NAMES)] + explicit
    assert routes("/queues/%2F/q0007/bindings") == [("", "q0007", "q0007"), *explicit[4:8]]
