"""The shipped alert rules, evaluated by a real Prometheus on the metrics of real nodes."""

import re
import subprocess

import pytest
from kit import amqp, metrics, prometheus, standby
from kit.cluster import Cluster
from kit.wait import eventually

pytestmark = pytest.mark.limit(300)


def test_every_rule_evaluates_and_a_loss_and_an_outage_raise_their_alerts(binary, tmp_path):
    program = prometheus.find("prometheus")
    if program is None:
        pytest.skip("prometheus is missing: ./warren.sh test downloads it")
    cluster = Cluster(binary, tmp_path, size=2)
    first, second = cluster.nodes
    first.options = second.options = ["--shards", "1"]
    # The job's name must not reveal that it is a Warren cluster.
    jobs = {"broker": [first.metrics_port, second.metrics_port]}
    with cluster, prometheus.Prometheus(program, tmp_path, jobs) as server:

        def await_alert(name):
            eventually(lambda: name in server.firing("broker"), f"{name} is raised", 60, 0.5)
            eventually(lambda: {rule["health"] for rule in server.rules()} == {"ok"}, "every rule evaluates")

        eventually(lambda: len(server.ask("warren_build_info")) == 2, "both nodes are scraped", 60, 0.5)
        # The time of the last backup is reported only once there is one.
        subprocess.run([binary, "backup", tmp_path / "backup", "--node", standby.url(first)], check=True)
        page = metrics.fetch(first, "/metrics")
        queries = " ".join(rule["query"] for rule in server.rules())
        used = set(re.findall(r"(?<![:\w])(?:warren|rabbitmq)_\w+", queries))
        # tests/features/standby checks the metrics of a paired cluster.
        used = {name.removesuffix("_bucket") for name in used if not name.startswith("warren_standby")}
        assert used - set(re.findall(r"# TYPE (\w+)", page)) == set()
        dropped = set(re.findall(r"warren_\w+_dropped_\w+_total", page))
        assert dropped and dropped <= used
        assert not {"WarrenMessagesLostByRule", "WarrenClusterDown"} & set(server.firing("broker"))

        client = amqp.Client(*first.address).login()
        client.confirm_channel(1)
        arguments = {"x-message-ttl": 0, "x-dead-letter-exchange": "amq.direct"}
        for queue, durable in ("jobs", True), ("events", False):
            client.declare(1, queue, durable=durable, arguments=arguments)
            client.publish_confirmed(1, "", queue, b"expires and has nowhere to go")
        client.close()
        await_alert("WarrenMessagesParked")
        await_alert("WarrenMessagesLostByRule")

        second.kill()
        await_alert("WarrenNodeDown")
        first.kill()
        await_alert("WarrenClusterDown")
