"""What an earlier build stored opens whole: this build's node is started on a copy of that build's data
directory."""

import lzma
import subprocess
import time

import pytest
from kit.amqp10_codec import message
from kit.http import http

from . import (
    FOLDER,
    single,
    stored,
    stored_alterations,
    stored_amqp10,
    stored_backlog,
    stored_deduplication,
    stored_events,
    stored_groups,
    stored_held,
    stored_history,
    stored_links,
    stored_parking,
    stored_protocols,
    stored_routing,
    stored_shards,
    stored_startup,
    stored_streams,
    stored_takeover,
    stored_timers,
    unpack,
)

# Each release: what its directory holds, and how many things of each kind.
FORMATS = {
    "0.1.0-f95ed8e": {stored: 37},
    "0.1.0-13f58c4": {stored: 37, stored_links: 10, stored_protocols: 11},
    "0.1.0-9bc9bb5": {stored: 37, stored_links: 10, stored_protocols: 11},
    "0.2.0-b1f7691": {
        stored: 37, stored_links: 10, stored_protocols: 11, stored_deduplication: 8, stored_timers: 5,
        stored_startup: 5, stored_amqp10: 14, stored_streams: 8, stored_events: 3, stored_groups: 12,
        stored_shards: 3, stored_routing: 11,
    },
    "0.3.0-c20c0a6": {
        stored: 37, stored_links: 10, stored_protocols: 11, stored_deduplication: 8, stored_timers: 5,
        stored_startup: 5, stored_amqp10: 14, stored_streams: 8, stored_events: 3, stored_groups: 12,
        stored_shards: 3, stored_takeover: 10, stored_history: 12,
    },
    "0.4.0-b2b2a89": {
        stored: 37, stored_links: 10, stored_protocols: 11, stored_deduplication: 8, stored_timers: 5,
        stored_startup: 5, stored_amqp10: 14, stored_streams: 8, stored_events: 3, stored_groups: 12,
        stored_shards: 3, stored_takeover: 10, stored_history: 12, stored_alterations: 7,
    },
    "0.5.0-40c1f0f": {
        stored: 37, stored_links: 10, stored_protocols: 11, stored_deduplication: 8, stored_timers: 5,
        stored_startup: 5, stored_amqp10: 14, stored_streams: 8, stored_events: 3, stored_groups: 12,
        stored_shards: 3, stored_takeover: 10, stored_history: 12, stored_alterations: 7, stored_parking: 9,
    },
}  # fmt: skip


# The builds that have left a backup besides.
BACKUPS = sorted(path.parent.name for path in FOLDER.glob("*/backup.tar.xz"))
PIPED_BACKUPS = sorted(path.parent.name for path in FOLDER.glob("*/backup.xz"))
BACKLOGS = sorted(path.parent.name for path in FOLDER.glob("*/backlog.tar.xz"))
HELD = sorted(path.parent.name for path in FOLDER.glob("*/held.tar.xz"))


@pytest.fixture
def unstarted(binary, tmp_path):
    """A single node of this build, which has not started yet."""
    cluster = single(binary, tmp_path)
    yield cluster
    cluster.destroy()


@pytest.fixture
def opened(binary, unstarted, tmp_path):
    """Starts this build's node on a copy of what a build stored, or on what is restored from its backup."""
    node = unstarted.nodes[0]

    def start(build, kept="stored", is_restored=False):
        source = unpack(build, kept, tmp_path)
        if kept == "backup" or is_restored:
            subprocess.run([binary, "restore", source, "--data-dir", node.data_path], check=True)
        else:
            source.rename(node.data_path)
        unstarted.start()
        return node

    return start


@pytest.mark.parametrize(("build", "parts"), FORMATS.items())
def test_all_that_the_build_stored_is_still_there(opened, build, parts):
    node = opened(build)
    for part, things in parts.items():
        findings = list(part.inspect(node))
        assert [(name, seen) for name, right, seen in findings if not right] == []
        assert len(findings) == things


@pytest.mark.parametrize("build", BACKLOGS)
def test_a_backlog_in_body_files_is_still_there(opened, build):
    findings = stored_backlog.inspect(opened(build, "backlog"))
    assert [(name, seen) for name, right, seen in findings if not right] == []


@pytest.mark.parametrize("build", BACKLOGS)
def test_a_backlog_survives_kills_while_it_is_rewritten(opened, build):
    node = opened(build, "backlog")
    stored_files = set(stored_backlog.body_files(node))
    for delay_s in 0, 0.05, 0.15:
        assert "compacting" in node.ask("compact")[1]
        time.sleep(delay_s)
        node.kill()
        node.cluster.start()
    assert node.ask("compact", "--wait")[0] == 0
    assert stored_files and stored_files.isdisjoint(stored_backlog.body_files(node))
    assert [(name, seen) for name, right, seen in stored_backlog.inspect(node) if not right] == []


@pytest.mark.parametrize("build", HELD)
def test_a_node_that_was_killed_under_a_hold_keeps_its_messages_and_the_hold(opened, build):
    node, queue = opened(build, "held"), stored_held.QUEUE
    assert node.http("/api/warren/upgrade")["held"]
    with stored.connect(node) as connection:
        bodies = [content for _, content in stored.take(connection.channel(), queue)]
    assert len(bodies) >= stored_held.CONFIRMED
    assert bodies == [stored.body(queue, number) for number in range(len(bodies))]


@pytest.mark.parametrize("build", BACKUPS)
def test_a_backup_of_the_build_is_restored(opened, build):
    assert_restored(opened(build, "backup"), build)


@pytest.mark.parametrize("build", PIPED_BACKUPS)
def test_a_piped_backup_of_the_build_is_restored(binary, unstarted, build):
    node = unstarted.nodes[0]
    backup = lzma.decompress((FOLDER / build / "backup.xz").read_bytes())
    subprocess.run([binary, "restore", "-", "--data-dir", node.data_path], input=backup, check=True)
    unstarted.start()
    assert_restored(node, build)


@pytest.mark.parametrize("build", ["0.1.0-13f58c4", "0.2.0-b1f7691"])
def test_a_data_directory_of_the_build_is_restored(opened, build):
    assert_restored(opened(build, is_restored=True), build)


def assert_restored(node, build):
    """Some of each part is enough: the directory's test looks at all."""
    findings = [
        *stored.inspect_settings(node),
        *stored.inspect_special_queues(stored.connect(node).channel()),
        *stored_protocols.inspect(node),
        *(stored_amqp10.inspect(node) if stored_amqp10 in FORMATS[build] else ()),
        *(stored_streams.inspect(node) if stored_streams in FORMATS[build] else ()),
        *(stored_events.inspect(node) if stored_events in FORMATS[build] else ()),
        *(stored_groups.inspect(node) if stored_groups in FORMATS[build] else ()),
        *(stored_shards.inspect(node) if stored_shards in FORMATS[build] else ()),
        *(stored_routing.inspect(node) if stored_routing in FORMATS[build] else ()),
        *(stored_takeover.inspect(node) if stored_takeover in FORMATS[build] else ()),
        *(stored_history.inspect(node) if stored_history in FORMATS[build] else ()),
        *(stored_alterations.inspect(node) if stored_alterations in FORMATS[build] else ()),
        *(stored_parking.inspect(node) if stored_parking in FORMATS[build] else ()),
    ]
    assert [(name, seen) for name, right, seen in findings if not right] == []


@pytest.mark.parametrize("build", FORMATS)
def test_a_stream_of_the_build_continues_over_the_stream_protocol(opened, build):
    node = opened(build)
    bodies = [stored.body("stream", number) for number in range(500)]
    with stored_streams.client_of(node) as client:
        publisher = stored_streams.publisher_of(client, "stream")
        assert stored_streams.read(node, "stream", 500) == list(enumerate(bodies))
        assert client.stats("stream")["committed_offset"] == 499
        publisher.store(message(b"first"), message(b"second"))
    stored_streams.publish_over_amqp(node, "stream", [b"third"])
    expected = list(enumerate([*bodies, b"first", b"second", b"third"]))
    assert stored_streams.read(node, "stream", 503) == expected

    # The restart moves the new messages to a segment file.
    node.restart(*node.options)
    assert stored_streams.read(node, "stream", 503) == expected
    assert stored_streams.read_over_amqp(node, "stream", 503) == expected


# What is deleted, and the findings that must say so.
DAMAGE = {
    "/queues/%2F/classic/contents": ["classic: messages and their order"],
    "/policies/%2F/short": ["/policies/%2F/short", "policy counts"],
    "/parameters/shovel/%2F/orders": ["/parameters/shovel/%2F/orders", "a message comes by shovel"],
    "/policies/%2F/federated": ["/policies/%2F/federated", "a message comes by federation"],
    "/warren/migration": [
        "migration",
        "what was published here waits for the rest",
        "imported definitions of a migration",
    ],
    "/policies/%2F/scope-policy": ["scope-policy: a stored key is released"],
    "/queues/%2F/mqtt-expiry-extended": ["the timer of an extended session"],
    "/queues/%2F/mqtt-will-delayed": ["a delayed will is still pending"],
    "/queues/%2F/mqtt-subscription-homeqos0": ["home/a/heat: messages and their order"],
    "/queues/%2F/mqtt-subscription-oldqos1": ["session of MQTT 3.1.1"],
    "/queues/%2F/mqtt-retained-1": ["retained messages"],
    "/queues/%2F/amqp10-dead/contents": [
        "amqp10-dead: the bare messages are unchanged",
        "amqp10-dead: x-opt-deaths",
        "amqp10-dead: bodies in AMQP 0-9-1",
    ],
    "/queues/%2F/stream-trimmed": ["stream-trimmed: starts at its trimmed head"],
    "/queues/%2F/events/contents": ["event exchange: queued event"],
    "/policies/routing/mirror": ["covered-quorum: backlog and policies"],
    "/bindings/routing/e/modulus/q/part-a/1": ["modulus: keys keep their queues"],
    "/queues/%2F/on-shard-18/contents": ["on-shard-18: messages and their order"],
}


def test_something_that_is_missing_is_found(opened, monkeypatch):
    monkeypatch.setattr(stored, "PATIENCE_S", 0.2)
    node, parts = opened("0.2.0-b1f7691"), FORMATS["0.2.0-b1f7691"]
    for path in DAMAGE:
        assert http(node, "DELETE", path)[0] == 204, path
    wrong = {name for part in parts for name, right, _ in part.inspect(node) if not right}
    assert {name for names in DAMAGE.values() for name in names} - wrong == set()
