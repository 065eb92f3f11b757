"""`warren queues alter` during a rolling upgrade from 0.2.0."""

from kit.releases import small_cluster
from kit.wait import eventually

from .jobs import QUORUM, Jobs


def test_an_alteration_waits_for_the_last_node(binary, release_0_2, tmp_path):
    with small_cluster(release_0_2, tmp_path) as cluster:
        first, second, last = cluster.nodes
        jobs = Jobs(first, "/")
        assert jobs.accepts({})
        jobs.connect().publish_confirmed(1, "", "jobs", b"old", priority=0)
        cluster.binary = binary
        first.restart()
        second.restart()
        cause = f"until node {last.name} is upgraded"
        eventually(lambda: cause in jobs.run("--type", "quorum")[1], "the error names the last node")
        assert not jobs.accepts(QUORUM, last)

        last.restart()
        eventually(lambda: jobs.run("--type", "quorum")[0] == 0, "every node has announced its format")
        assert jobs.accepts(QUORUM, last) and jobs.accepts({}, last)
        client = jobs.connect(last)
        client.publish_confirmed(1, "", "jobs", b"new", priority=9)
        assert client.get_all(1, "jobs") == [b"old", b"new"]
        jobs.close()
