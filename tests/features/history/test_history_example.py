"""Runs the commands in docs/reference/history.md verbatim. A fake clock supplies the hour."""

import re
import shlex

import pytest
from kit import faketime
from kit.cluster import ROOT

from .history_vhost import Vhost, headers, numbered, payloads, small_cluster

PAGE = (ROOT / "docs/reference/history.md").read_text()


def run_example(vhost, start):
    """Runs the code block that starts with this text, and returns the output of each command."""
    [block] = re.findall(rf"^```sh\n({re.escape(start)}.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
    lines = block.replace("10.0.0.7", "127.0.0.1").splitlines()
    results = [vhost.run(*shlex.split(line)[1:]) for line in lines]
    assert all(done.returncode == 0 for done in results), results
    return [done.stdout + done.stderr for done in results]


@pytest.fixture
def cluster_in_the_past(binary, tmp_path):
    library = faketime.LIBRARY
    if library is None:
        pytest.skip("needs libfaketime")
    cluster = small_cluster(binary, tmp_path, 1)
    cluster.nodes[0].variables |= {
        "LD_PRELOAD": str(library),
        "FAKETIME": "-90m",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        "NO_FAKE_STAT": "1",
    }
    with cluster:
        yield cluster


def test_the_operator_replays_an_hour_of_jobs_that_a_faulty_worker_acked(cluster_in_the_past):
    [node] = cluster_in_the_past.nodes
    vhost = Vhost(node, "example").create()
    queue = vhost.declare("jobs", history_ttl=None)
    run_example(vhost, "warren policies set")

    def work(tag, count):
        worker = queue.consumer(tag)
        deliveries = worker.deliveries(count)
        worker.send(1, "basic.ack", delivery_tag=deliveries[-1].delivery_tag, multiple=True)
        worker.close()
        return deliveries

    done, lost = numbered(5, "done-"), numbered(12, "lost-")
    queue.publish(*done)
    work("healthy", 5)
    for minutes_ago, jobs in (58, lost[:6]), (0, lost[6:]):
        vhost.close()
        node.variables["FAKETIME"] = f"-{minutes_ago}m"
        node.restart()
        vhost.use(node)
        queue.publish(*jobs)
        work("faulty", 6)
    entries = queue.wait_for_entries(17)
    assert entries[-1]["removed_at"] - entries[5]["removed_at"] > 57 * 60_000, "the fault lasted an hour"

    listing, dry_run, replay = run_example(vhost, "warren history list")
    assert re.findall(r"(?:done|lost)-\d+", listing) == lost
    assert re.search(r"\b12\b", dry_run) and re.search(r"\b12\b", replay), (dry_run, replay)
    assert queue.ready() == 12
    replayed = work("fixed", 12)
    assert [(one.body.decode(), headers(one)) for one in replayed] == [
        (job, {"x-replayed": True}) for job in lost
    ]

    queue.publish("for alice", "for bob")
    queue.delete()
    deleted, _ = run_example(vhost, "warren queues deleted")
    assert "jobs" in deleted
    assert queue.drain() == ["for alice", "for bob"]
    queue.wait_for_entries(4, search="for ")
    run_example(vhost, "warren history erase")
    assert payloads(queue.entries(search="for ")) == ["for bob"] * 2
