"""Asks a real Prometheus, which scrapes three nodes under load, what each panel of each board asks, also
after a node has died. Prints how many have data; fails if one has none, or nobody is told of the dead node.

    cd tests; WARREN_BIN=... PROMETHEUS=/usr/bin/prometheus python -m operations.monitoring
"""

import os
import sys
import tempfile
import time
from pathlib import Path

from kit import amqp, standby
from kit.cluster import Cluster, find_binary
from kit.prometheus import Prometheus
from kit.wait import eventually

from .boards import BOARDS, filled_in

NAMESPACE = "messages"


def work(node, seconds):
    """A little of everything that clients do."""
    client = amqp.Client(*node.address)
    client.login()
    client.confirm_channel(1)
    client.channel(2)
    client.declare(1, "q", durable=True)
    client.declare(1, "s", durable=True, arguments={"x-queue-type": "quorum"})
    client.consume(2, "q")
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        for queue in ("q", "s", "nowhere"):
            client.publish(1, "", queue, b"x" * 500)
        client.send(1, "basic.get", queue="s", no_ack=True)
        # Confirms and deliveries come before the answer.
        while not client.recv().name.startswith("basic.get"):
            pass
        time.sleep(0.2)
    return client


def judge(prometheus, cluster):
    """Prints what has no data; true if everything has."""
    complete = True
    for board, queries_of in BOARDS.items():
        empty, queries = [], queries_of()
        for panel, query in queries.items():
            series = prometheus.ask(filled_in(query, cluster, NAMESPACE))
            if not any(one["value"][1] != "NaN" for one in series):
                empty.append(panel)
        complete &= not empty
        print(
            f"  {board}: {len(queries) - len(empty)} of {len(queries)} have data",
            *empty,
            sep="\n    without: ",
        )
    return complete


def main():
    program = os.environ.get("PROMETHEUS", "prometheus")
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(find_binary(), folder) as cluster,
        Cluster(find_binary(), f"{folder}/standby", size=1) as follower,
    ):
        standby.pair(cluster, follower)
        jobs = {
            "warren": [node.metrics_port for node in cluster.nodes],
            "standby": [follower.nodes[0].metrics_port],
        }
        with Prometheus(program, Path(folder), jobs, {"warren": {"namespace": NAMESPACE}}) as prometheus:
            clients = [work(cluster.nodes[0], 20)]
            name = eventually(
                lambda: prometheus.ask('rabbitmq_identity_info{job="warren"}')[0]["metric"][
                    "rabbitmq_cluster"
                ],
                "it scrapes",
            )
            print("three nodes:")
            complete = judge(prometheus, name)
            alerts = prometheus.firing("standby")
            print("  alerts of the standby:", ", ".join(alerts) or "none")
            # The prediction of disk usage depends on the other processes of this machine.
            complete &= set(alerts) <= {"WarrenDiskFullSoon", "WarrenNeedsAttention"}
            # A container may cap the open file limit below the recommended one.
            complete &= not prometheus.ask(
                'ALERTS{job="standby", alertname="WarrenNeedsAttention", kind!="low_file_limit"}'
            )
            died = cluster.nodes[2]
            died.kill()
            clients.append(work(cluster.nodes[1], 15))
            assert not died.running
            print("two nodes, after the third was killed:")
            complete &= judge(prometheus, name)
            spikes = prometheus.ask(
                "max_over_time(sum(rate(rabbitmq_global_messages_delivered_total[10s]))[30s:2s])"
            )
            print(
                "  highest rate of deliveries over the failure:", spikes[0]["value"][1] if spikes else "none"
            )
            alerts = prometheus.firing("warren")
            print("  alerts, some of them pending:", ", ".join(alerts))
            complete &= "WarrenNodeDown" in alerts
    return 0 if complete else 1


if __name__ == "__main__":
    sys.exit(main())
