"""The loss of the primary or of the link: forced promotion, fencing, rejoin, replay and the maximum lag."""

import contextlib
import json
import stat
import time
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen

from kit import amqp, problems, standby
from kit.http import http
from kit.link import Link
from kit.publishers import assert_unconfirmed
from kit.wait import eventually

from .standby_steps import (
    assert_equal,
    assert_refused,
    assert_refuses_clients,
    bodies_of,
    connected,
    fill,
    numbered,
    take_all,
)


class Regions:
    def __init__(self, east, west, links):
        self.east, self.west, self.links = east, west, links

    def partition(self):
        for link in self.links:
            link.cut()
        standby.wait_for(self.west, lambda status: status["error"], "the standby has lost the link")

    def heal(self):
        for link in self.links:
            link.heal()


@contextlib.contextmanager
def regions(binary, directory, *options, sizes=(1, 1)):
    """Yields a primary in the east and its standby in the west, which reach each other through links."""
    with (
        standby.cluster(binary, directory / "east", sizes[0], shards=2) as east,
        standby.cluster(binary, directory / "west", sizes[1], shards=3) as west,
        Link(east) as to_east,
        Link(west) as to_west,
    ):
        addresses = ["--primary-address", to_east.address, "--standby-address", to_west.address]
        standby.pair(east, west, *addresses, *options)
        yield Regions(east, west, [to_east, to_west])


@contextlib.contextmanager
def running(cluster, *arguments):
    """Runs a command in the background, and interrupts it if it has not finished."""
    with Popen(standby.command(cluster, *arguments), stdin=DEVNULL, stderr=PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def test_a_promotion_that_loses_the_link_can_be_aborted_on_the_primary(binary, tmp_path):
    with regions(binary, tmp_path) as both:
        east, west = both.east, both.west
        fill(east, "orders", [b"before"])

        def lose_responses():
            if standby.status(west)["stage"] == "draining":
                both.links[0].drop_responses()

        # The primary connects to the standby just before it yields.
        both.links[1].on_connect = lose_responses
        with running(west, "promote"):
            assert standby.wait_for_state(east, "yielding")["role"] == "primary"
            both.links[1].on_connect = None
            both.partition()
        assert_refuses_clients(east)
        assert_refused(east, "promote", "--abort", cause="--force")
        problems.run(east.nodes[0], problems.commands(problems.reported(east.nodes[0], "promotion"))[-1])
        assert standby.status(east)["state"] == "primary"
        problems.cleared(east.nodes[0], "promotion")
        fill(east, "orders", [b"after"])

        # The standby does not know of the abort, and must not complete the promotion.
        both.heal()
        standby.wait_for_cut(west)
        standby.wait_for(west, lambda status: status["stage"] == "following", "the standby has aborted too")
        assert standby.promote(west)["epoch"] == 2
        assert bodies_of(west, "orders") == [b"before", b"after"]


def test_a_partitioned_primary_is_fenced_and_its_unshipped_messages_are_replayed(binary, tmp_path):
    with regions(binary, tmp_path) as both:
        east, west = both.east, both.west
        fill(east, "orders", numbered("shipped", 20))
        fill(east, "audit", [])
        with connected(east) as client:
            for queue in ("orders", "audit"):
                client.call(1, "queue.bind", queue=queue, exchange="amq.fanout")
            for _ in range(5):
                client.send(1, "basic.ack", delivery_tag=client.get(1, "orders").delivery_tag)
        eventually(lambda: assert_equal(west)["messages"] == 15, "the acks are logged and shipped")
        standby.wait_for_cut(west)
        both.partition()

        # JSON would lose these types.
        headers = {"short": amqp.Typed(b"s", 5), "bytes": amqp.Typed(b"x", b"\xff\x00"), "CC": ["late"]}
        properties = {"delivery_mode": 2, "headers": headers, "user_id": "guest"}
        unshipped = [b"text", b"\xff\xfe", b"", bytes(2 << 20)]
        with connected(east) as client:
            client.publish_confirmed(1, "amq.fanout", "key", *unshipped, **properties)
        fill(east, "late", [b"in a queue that the standby lacks"])

        cut = standby.status(west)["last_cut"]
        forced = standby.run(west, "promote", "--force")
        assert (forced.returncode, f"It serves from the cut at {cut}." in forced.stdout) == (0, True), forced
        assert bodies_of(west, "orders") == numbered("shipped", 20)[5:]
        assert_refused(west, "promote", "--force", cause="already")

        with connected(east) as client:
            both.heal()
            client.expect_connection_close(320)
        assert standby.wait_for_state(east, "fenced")["role"] == "primary"
        assert_refuses_clients(east)
        code, response = http(east.nodes[0], "PUT", "/queues/%2F/new", {})
        assert (code, "fenced" in response["reason"]) == (409, True)
        assert east.nodes[0].ask("backup", str(tmp_path / "backup"))[0] == 0

        url, taken = standby.url(west, "guest:guest"), tmp_path / "taken"
        taken.write_text("precious")
        assert_refused(east, "rejoin", url, "--file", taken, cause="already exists", watched=[west])
        assert taken.read_text() == "precious"

        rejoined = standby.succeed(east, "rejoin", url, cwd=tmp_path)
        file = Path(rejoined["file"])
        assert (rejoined["role"], rejoined["epoch"], rejoined["unshipped"]) == ("standby", 2, 9)
        assert (file.parent, stat.S_IMODE(file.stat().st_mode)) == (tmp_path, 0o600)
        assert "unshipped messages downloaded" in east.nodes[0].log_path.read_text()
        queues = sorted(json.loads(line)["queue"] for line in file.read_text().splitlines())
        assert queues == ["audit"] * 4 + ["late"] + ["orders"] * 4

        assert_refused(east, "replay", file, cause="standby")
        (tmp_path / "torn").write_bytes(file.read_bytes()[:-10])
        assert_refused(west, "replay", tmp_path / "torn", cause="invalid line 9")
        replay = standby.run(west, "replay", file, "--output", "json")
        result = json.loads(replay.stdout)
        assert (replay.returncode, result["replayed"], result["remaining"]) == (1, 8, 1), replay
        assert "queue 'late' in vhost '/': the queue does not exist" in replay.stderr
        fill(west, "late", [])
        assert standby.succeed(west, "replay", result["remaining_file"])["replayed"] == 1

        assert_equal(east)
        standby.promote(east)
        assert bodies_of(east, "late") == [b"in a queue that the standby lacks"]
        for queue in ("orders", "audit"):
            got = take_all(east, queue)
            assert [one.body for one in got] == unshipped
            assert {(one.exchange, one.routing_key) for one in got} == {("amq.fanout", "key")}
            assert {one.content.raw_properties for one in got} == {amqp.encode_properties(**properties)}


def test_a_primary_that_restarts_after_a_failover_never_serves(binary, tmp_path):
    with regions(binary, tmp_path, sizes=(1, 3)) as both:
        east, west = both.east, both.west
        fill(east, "orders", numbered("order", 100))
        fill(east, "entries", numbered("entry", 10), {"x-queue-type": "stream"})
        with connected(east) as client:
            client.declare(1, "private", exclusive=True)
            client.declare(1, "transient")
            client.publish_confirmed(1, "", "transient", b"in memory")
            assert client.get(1, "orders").body == b"order-0"
            standby.wait_for_cut(west)
            east.nodes[0].kill()
        with running(west, "promote") as planned:
            eventually(lambda: standby.succeed(west.nodes[1], "promote", "--abort"), "the abort is accepted")
            assert (planned.wait(30), "error: the promotion was aborted\n" in planned.stderr.read()) == (
                1,
                True,
            )

        promoted = standby.promote(west, force=True)
        assert (promoted["state"], promoted["stage"], promoted["epoch"]) == ("primary", "awaiting_rejoin", 2)
        got = take_all(west.nodes[2], "orders")
        assert ([one.body for one in got], got[0].redelivered) == (numbered("order", 100), True)
        assert bodies_of(west.nodes[1], "transient") == []
        assert http(west.nodes[0], "GET", "/queues/%2F/private")[0] == 404
        with connected(west) as client:
            client.call(1, "basic.qos", prefetch_count=100)
            client.consume(1, "entries", arguments={"x-stream-offset": "first"})
            assert [one.body for one in client.deliveries(10)] == numbered("entry", 10)

        east.nodes[0].start()
        eventually(lambda: is_fenced_without_serving(east), "the former primary is fenced", every_s=0.01)

        # A rejoin that is interrupted during the copy is resumed, and keeps its file.
        file = tmp_path / "unshipped.jsonl"
        both.links[1].cut()
        with running(east, "rejoin", standby.url(west, "guest:guest"), "--file", file):
            assert standby.wait_for_state(east, "standby")["last_cut"] is None
        direct = f"127.0.0.1:{west.nodes[0].cluster_port}"
        resumed = standby.rejoin(east, west, file, "--primary-address", direct)
        assert (resumed["role"], resumed["file"], file.exists()) == ("standby", None, True)
        assert_equal(east)


def is_fenced_without_serving(cluster):
    # `eventually` retries after an AssertionError, but not after the failure of `pytest.raises`.
    assert_refuses_clients(cluster)
    return standby.status(cluster)["state"] == "fenced"


def test_the_maximum_lag_blocks_publishers_until_the_standby_returns_or_is_removed(binary, tmp_path):
    with regions(binary, tmp_path, "--max-lag", "1500ms") as both:
        east, west = both.east, both.west
        assert standby.status(east)["max_lag_ms"] == 1500
        message = {"routing_key": "orders", "payload": "", "payload_encoding": "string", "properties": {}}
        fill(east, "orders", [])

        def publish():
            return http(east.nodes[0], "POST", "/exchanges/%2F/amq.default/publish", message)

        node = east.nodes[0]
        for release in (both.heal, lambda: problems.fix(node, "standby_blocks_publishers")):
            with connected(east, capabilities={"connection.blocked": True}) as client:
                both.partition()
                eventually(lambda: publish()[0] == 503, "publishers are blocked")
                client.publish(1, "", "orders", b"held", delivery_mode=2)
                assert "standby" in client.expect("connection.blocked", 0).reason
                problems.reported(west.nodes[0], "standby_blocks_publishers")
                problems.reported(node, "blocked_connections")
                assert_unconfirmed([client.recv])
                release()
                assert {client.recv().name, client.recv().name} == {"connection.unblocked", "basic.ack"}
                problems.cleared(node, "standby_blocks_publishers", "blocked_connections")
        assert standby.status(west)["role"] == "standby"


def test_a_restarted_primary_starts_no_links_until_its_role_is_confirmed(binary, tmp_path):
    def is_waiting(status):
        return "links are stopped" in (status["error"] or "")

    with regions(binary, tmp_path) as both:
        east, node = both.east, both.east.nodes[0]
        fill(east, "outbox", [])
        fill(east, "sent", [])
        value = {"src-uri": "amqp://", "src-queue": "outbox", "dest-uri": "amqp://", "dest-queue": "sent"}
        assert http(node, "PUT", "/parameters/shovel/%2F/forward", {"value": value})[0] < 300
        for warnings, confirm in enumerate(
            [both.heal, lambda: standby.succeed(east, "promote", "--abort", "--force")]
        ):
            both.partition()
            node.restart()
            eventually(
                lambda n=warnings: node.log_tail(10_000).count("links are stopped") > n, "the links wait"
            )
            assert is_waiting(standby.status(east))
            fill(east, "outbox", [b"message"])
            with connected(east) as client:
                client.consume(1, "sent", no_ack=True)
                time.sleep(3)  # no link runs, so none can carry a marker
                client.expect_no_delivery(1, "sent")
                confirm()
                assert client.deliveries(1)[0].body == b"message"
            assert not is_waiting(standby.status(east))
