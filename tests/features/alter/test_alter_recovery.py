"""An alteration survives a failover, an export, an undelete, a restore and a promotion."""

import subprocess

from kit import standby
from kit.releases import small_cluster
from kit.wait import eventually

from .jobs import QUORUM, Jobs

OLDEST = {"x-history-ttl": 600_000}
OLD = {**OLDEST, "x-max-length": 100}
NEW = {**OLD, **QUORUM}


def alter_twice(jobs):
    """Leaves two messages, and two old declarations of which one was used. Returns those declarations."""
    assert jobs.accepts(OLDEST)
    jobs.alter("--set", "x-max-length=100")
    client = jobs.connect()
    client.publish_confirmed(1, "", "jobs", b"first", priority=9)
    jobs.alter("--type", "quorum")
    client.publish_confirmed(1, "", "jobs", b"second", priority=9)
    assert jobs.accepts(OLDEST)
    assert [used is not None for used in jobs.last_uses()] == [True, False]
    return jobs.describe()["old_declarations"]


def check(jobs, old, backlog=(b"first", b"second")):
    queue = jobs.describe()
    assert (queue["arguments"], queue["old_declarations"]) == (NEW, old)
    assert [jobs.accepts(arguments) for arguments in (OLDEST, OLD, NEW, {})] == [True, True, True, False]
    client = jobs.connect()
    client.publish_confirmed(1, "", "jobs", b"third", priority=9)
    assert client.get_all(1, "jobs") == [*backlog, b"third"]


def test_an_alteration_survives_the_loss_of_the_leader(jobs, cluster):
    assert jobs.accepts(OLDEST)
    jobs.node = leader = jobs.leader()
    old = alter_twice(jobs)
    survivor = next(node for node in cluster.nodes if node is not leader)
    eventually(lambda: jobs.describe(survivor)["old_declarations"] == old, "the use is committed")
    leader.kill()
    jobs.node = survivor
    eventually(lambda: jobs.describe().get("messages") == 2, "another node leads")
    check(jobs, old)


def test_an_import_restores_the_old_declarations_of_a_new_queue_only(jobs):
    old, path = alter_twice(jobs), f"/definitions/{jobs.vhost}"
    exported = jobs.request("GET", path)[1]
    jobs.alter("--finish")
    assert jobs.request("POST", path, exported)[0] == 204 and jobs.last_uses() == []
    jobs.request("DELETE", f"/queues/{jobs.vhost}/jobs")
    malformed = {"queues": [{"name": "jobs", "old_declarations": [{"replaced_at": "today"}]}]}
    assert jobs.request("POST", path, malformed)[0] == 400
    assert jobs.request("POST", path, exported)[0] == 204
    check(jobs, old, backlog=())


def test_an_undelete_restores_the_old_declarations(jobs, cluster):
    old = alter_twice(jobs)
    eventually(lambda: jobs.describe(cluster.nodes[1])["old_declarations"] == old, "the use is committed")
    jobs.request("DELETE", f"/queues/{jobs.vhost}/jobs")
    status, output = jobs.node.ask("queues", "undelete", "jobs", "--vhost", jobs.vhost)
    assert status == 0, output
    check(jobs, old)


def test_an_alteration_survives_a_restore_and_a_promotion(binary, tmp_path):
    with (
        small_cluster(binary, tmp_path / "primary", 1) as primary,
        small_cluster(binary, tmp_path / "standby", 1) as second,
    ):
        copied, shipped = (Jobs(primary.nodes[0], name).create() for name in ("copied", "shipped"))
        old = {copied: alter_twice(copied)}
        standby.pair(primary, second)
        old[shipped] = alter_twice(shipped)

        def is_replicated(jobs):
            status, queue = Jobs(second.nodes[0], jobs.vhost).request("GET", f"/queues/{jobs.vhost}/jobs")
            return status == 200 and queue.get("old_declarations") == old[jobs]

        eventually(lambda: all(map(is_replicated, old)), "the standby has the uses")
        status, output = primary.nodes[0].ask("backup", str(tmp_path / "backup"))
        assert status == 0, output
        standby.wait_for_cut(second)
        assert standby.succeed(second, "verify")["equal"]
        copied.close()
        shipped.close()
        standby.promote(second)
        for jobs, declarations in old.items():
            jobs.node = second.nodes[0]
            check(jobs, declarations)
    restored = small_cluster(binary, tmp_path / "restored", 1)
    command = [binary, "restore", tmp_path / "backup", "--data-dir", restored.nodes[0].data_path]
    subprocess.run(command, capture_output=True, check=True)
    with restored:
        shipped.node = restored.nodes[0]
        check(shipped, old[shipped])
