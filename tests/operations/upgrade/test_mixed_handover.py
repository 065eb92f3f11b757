"""Handovers, bindings and counts during a rolling upgrade from the previous release."""

import pytest
from kit.releases import small_cluster, switch
from kit.wait import eventually

from ...faults.cluster.test_maintenance import BODIES, connect, fill, hold, take_all
from .test_hold import state, upgrade


def use_every_node(cluster):
    for node in cluster.nodes:
        client = connect(node)
        queue = client.declare(1, durable=True).queue
        client.call(1, "queue.bind", queue=queue, exchange="amq.direct", routing_key=queue)
        client.publish_confirmed(1, "amq.direct", queue, b"bound")
        assert (client.ready(1, queue), client.get_all(1, queue)) == (1, [b"bound"])
        client.close()


@pytest.mark.limit(300)
def test_a_held_upgrade_stores_nothing_that_the_old_release_cannot_read(binary, previous_release, tmp_path):
    with small_cluster(previous_release, tmp_path) as cluster:
        first = cluster.nodes[0]
        upgrade(first, binary, "hold")
        fill(first, "jobs", durable=True)
        for release in binary, previous_release, binary:
            for node in cluster.nodes:
                consumer, _ = hold(node, "jobs", 1)
                consumer.close()
                switch(node, release)
                use_every_node(cluster)
        assert [body for body, _ in take_all(first, "jobs")] == BODIES

        upgrade(first, binary, "finalize")
        eventually(lambda: not any(state(first, binary)), "the new format is enabled")
        fill(first, "jobs", durable=True)
        hold(first, "jobs", 1)[0].close()
        cluster.stable_leader_of("jobs").restart()
        assert take_all(first, "jobs") == [(body, at == 0) for at, body in enumerate(BODIES)]
