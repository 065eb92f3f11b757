"""One node runs a link, and another goes on with it."""

import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

from .sides import Side

COUNT = 4000


@pytest.fixture
def own(binary, tmp_path):
    with Cluster(binary, tmp_path) as made:
        yield Side(made)


def runner(side, name):
    node = side.state(name, "running", 40)["node"]
    return next(one for one in side.cluster.nodes if one.name == node)


@pytest.mark.limit(240)
def test_another_node_takes_over_when_the_runner_dies_or_stops(own, there, name):
    there.declare(name)
    value = {"src_uri": there.uri, "dest_uri": "amqp://", "src_queue": name, "dest_queue": name,
             "src_prefetch_count": 100}  # fmt: skip
    assert own.shovel(name, **value)[0] == 201
    first = runner(own, name)
    # The books: everything is published once, half of it while nobody moves it.
    numbers = [f"{number}".encode() for number in range(COUNT)]
    there.fill(name, *numbers[: COUNT // 2])
    eventually(lambda: (own.ready(name) or 0) > 0, "messages arrive")
    first.kill()
    assert not first.running
    there.fill(name, *numbers[COUNT // 2 :])
    second = eventually(lambda: (one := runner(own, name)) is not first and one, "another node runs it", 30)
    eventually(lambda: there.http("GET", f"/queues/%2F/{name}")[1]["messages"] == 0, "all is moved", 60)
    got = [message.body for message in own.take(name)]
    assert set(got) == set(numbers)
    assert len(got) - COUNT <= 100, "no more twice than were on their way"
    connections = there.http("GET", "/connections")[1]
    assert sum(one["user_provided_name"] == f"Shovel {name}" for one in connections) == 1
    first.start()
    first.wait_ready()
    # An orderly stop hands it over without the wait for a node that may still live.
    assert second.stop() == 0
    third = eventually(lambda: (one := runner(own, name)) is not second and one, "a third one runs it", 30)
    assert third.running
    there.fill(name, b"last")
    eventually(lambda: own.ready(name) == 1, "it moves messages")
    assert own.drop(name) == 204
    second.start()
    second.wait_ready()
    assert name not in own.states()


@pytest.mark.limit(240)
def test_a_runner_that_stood_still_does_not_go_on_beside_the_next(own, there, name):
    there.declare(name)
    value = {"src_uri": there.uri, "dest_uri": "amqp://", "src_queue": name, "dest_queue": name,
             "src_prefetch_count": 10}  # fmt: skip
    assert own.shovel(name, **value)[0] == 201
    first = runner(own, name)
    first.pause()
    assert first.paused
    eventually(lambda: runner(own, name) is not first, "another node runs it", 30)
    first.resume()
    numbers = [f"{number}".encode() for number in range(COUNT)]
    there.fill(name, *numbers)
    eventually(lambda: there.http("GET", f"/queues/%2F/{name}")[1]["messages"] == 0, "all is moved", 60)
    got = [message.body for message in own.take(name)]
    assert got == numbers, "each once and in order: one runner moved them"
    assert first.running
    assert own.drop(name) == 204


def ends(side, queue):
    return {"src-uri": side.uri, "dest-uri": side.uri, "src-queue": queue, "dest-queue": f"{queue}-out"}


@contextlib.contextmanager
def busy_runner(own, there, name):
    """Yields a node that cannot react to changes for now, and its shovel that finishes after two messages."""
    leader = own.cluster.node(
        next(one["name"] for one in own.cluster.ask("/api/nodes") if one["metadata_leader"])
    )
    follower = next(node for node in own.cluster.nodes if node is not leader)
    for shovel in (f"{name}-{number}" for number in itertools.count()):
        assert own.shovel(shovel, src_delete_after=2, **ends(there, shovel))[0] == 201
        if runner(own, shovel) is leader:
            break
    # Before it assigns a new link, the metadata leader waits for a response from every node.
    follower.pause()
    assert follower.paused
    assert own.shovel(name, **ends(there, name))[0] == 201
    time.sleep(0.2)
    yield leader, shovel
    follower.resume()
    runner(own, name)


def test_a_shovel_that_finishes_on_a_busy_node_does_not_run_again(own, there, name):
    with busy_runner(own, there, name) as (node, shovel):
        there.fill(shovel, b"a", b"b", b"c", b"d")
        eventually(lambda: http(node, "GET", f"/parameters/shovel/%2F/{shovel}")[0] == 404, "the shovel ends")
    eventually(lambda: shovel not in own.states(), "no node runs the shovel")
    assert [one.body for one in there.take(f"{shovel}-out")] == [b"a", b"b"]


def test_a_finished_shovel_does_not_delete_its_successor(own, there, name):
    successor = f"{name}-next"
    there.declare(successor)
    with ThreadPoolExecutor() as pool, busy_runner(own, there, name) as (node, shovel):
        path = f"/parameters/shovel/%2F/{shovel}"
        changed = pool.submit(http, node, "PUT", path, {"value": ends(there, successor)})
        eventually(lambda: successor in str(http(node, "GET", path)), "the definition is stored")
        there.fill(shovel, b"a", b"b")
        assert changed.result()[0] == 204
    there.fill(successor, b"c")
    eventually(lambda: there.ready(f"{successor}-out") == 1, "the successor moves a message")
    assert http(node, "GET", path)[0] == 200


def test_a_shovel_that_finishes_while_it_stops_does_not_run_again(here, new, name):
    value = {"src_uri": "amqp://", "dest_uri": new.uri, "src_queue": name, "dest_queue": name}
    assert here.shovel(name, src_delete_after=2, **value)[0] == 201
    node, destination = runner(here, name), new.cluster.nodes[0]
    destination.pause()
    here.fill(name, b"a", b"b", b"c", b"d")
    eventually(lambda: here.states()[name]["forwarded"] == 2, "two messages are in flight")
    with ThreadPoolExecutor() as pool:
        pool.submit(http, node, "DELETE", f"/shovels/vhost/%2F/{name}/restart")
        # The confirms arrive while the shovel is stopping.
        time.sleep(0.5)
        destination.resume()
    eventually(lambda: here.http("GET", f"/parameters/shovel/%2F/{name}")[0] == 404, "the shovel ends")
    assert [one.body for one in new.take(name)] == [b"a", b"b"]
