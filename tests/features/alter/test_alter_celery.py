"""A running Celery deployment moves from a classic to a quorum queue."""

import contextlib
import sys
from pathlib import Path

import pytest
from kit.programs import Program
from kit.releases import small_cluster
from kit.wait import eventually

from .jobs import Jobs

APPLICATION = Path(__file__).resolve().parent / "celery_app"


def jobs_of(programs, word):
    return {
        line.split()[1] for program in programs for line in list(program.lines) if line.startswith(f"{word} ")
    }


@pytest.mark.limit(240)
def test_old_and_new_workers_lose_no_task_while_the_queue_is_converted_and_its_leader_dies(binary, tmp_path):
    cluster, stop_file = small_cluster(binary, tmp_path).without_locality(), tmp_path / "stop"
    for node in cluster.nodes:
        # The old worker then sets a global prefetch, which RabbitMQ's quorum queues refuse.
        node.options += ["--announced-version", "3.13.7"]
    with cluster, contextlib.ExitStack() as running:
        jobs = Jobs(cluster.nodes[0], "celery").create()
        running.callback(jobs.close)
        assert jobs.accepts({})
        victim = jobs.leader()
        jobs.node, other = (node for node in cluster.nodes if node is not victim)

        def start(kind, nodes, *command):
            urls = ";".join(f"amqp://guest:guest@127.0.0.1:{node.amqp_port}/celery" for node in nodes)
            variables = {"BROKER_URLS": urls, "QUEUE_TYPE": kind, "STOP_FILE": str(stop_file)}
            variables |= {"PYTHONPATH": str(APPLICATION), "PYTHONWARNINGS": "ignore"}
            program = Program([sys.executable, "-m", *command], variables)
            running.callback(program.kill)
            return program

        def deploy(kind, *nodes):
            options = ["--pool", "solo", "--without-mingle", "--without-gossip", "-n", kind]
            return start(kind, nodes, "celery", "-A", "jobs_app", "worker", *options), start(
                kind, nodes, "jobs_app", kind
            )

        def await_progress(*programs):
            for program, count in [(program, program.count("(done|sent) .*")) for program in programs]:
                program.expect("(done|sent) .*", count + 5)

        old_worker, old_publisher = deploy("classic", victim, jobs.node, other)
        await_progress(old_worker, old_publisher)
        assert any(channel["global_prefetch_count"] for channel in jobs.request("GET", "/channels")[1])
        jobs.alter("--type", "quorum")
        new_worker, new_publisher = deploy("quorum", other, jobs.node)
        workers, publishers = [old_worker, new_worker], [old_publisher, new_publisher]
        await_progress(*workers, *publishers)

        # The pause builds a backlog for the new leader.
        assert jobs.request("PUT", f"/queues/{jobs.vhost}/jobs/pause", {})[0] == 204
        await_progress(*publishers)
        assert jobs.leader() is victim and jobs.describe()["messages_ready"] > 0
        assert jobs.last_uses() == [None]
        victim.kill()
        await_progress(*publishers)
        eventually(
            lambda: jobs.describe().get("consumers") == 2 and all(jobs.last_uses()),
            "the old worker is back",
            60,
        )
        assert jobs.request("PUT", f"/queues/{jobs.vhost}/jobs/resume", {})[0] == 204
        await_progress(*workers, *publishers)

        stop_file.touch()
        for publisher in publishers:
            publisher.finish()
        old_worker.kill()
        jobs.alter("--finish")
        sent = jobs_of(publishers, "sent")
        eventually(lambda: sent <= jobs_of(workers, "done"), "every task has run", 60)
        assert jobs.describe()["type"] == "quorum" and not jobs.accepts({})
