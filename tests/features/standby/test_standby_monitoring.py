"""Metrics, health checks, `warren doctor` and `warren status` through the life of a pair."""

import json
import re
import time
import urllib.error
import urllib.request

from kit import standby as pairs
from kit.cluster import ROOT
from kit.http import http
from kit.problems import cleared, commands, reported, run
from kit.wait import eventually

SERVING = ["/health/serving", "/api/health/checks/ready-to-serve-clients", "/api/health/checks/is-in-service"]


def metrics(node):
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}/metrics", timeout=10) as response:
        lines = response.read().decode().splitlines()
    series = (line.rsplit(" ", 1) for line in lines if line.startswith("warren_"))
    return {name.removeprefix("warren_"): float(value) for name, value in series}


def probe(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
            return response.status
    except urllib.error.HTTPError as refusal:
        return refusal.code


def check_probes(node, serves):
    assert [probe(port, "/health/ready") for port in (node.http_port, node.metrics_port)] == [200, 200]
    found = {probe(node.http_port, path) for path in SERVING} | {probe(node.metrics_port, SERVING[0])}
    assert found == {200 if serves else 503}
    assert [node.ask("check", check)[0] for check in ("ready", "serving")] == [0, 0 if serves else 1]
    assert metrics(node)["ready"] == 1


def problems(node):
    """Returns the findings of `doctor`, without the one that depends on the machine."""
    found = json.loads(node.ask("doctor", "--output", "json")[1])
    return [f"{one['trouble']} {one['cure']}" for one in found if "open file limit" not in one["trouble"]]


def epochs(node):
    return {name: value for name, value in metrics(node).items() if name.startswith("standby_epoch")}


def test_both_clusters_report_the_lag_a_lost_link_and_a_failover(binary, tmp_path, monkeypatch):
    # A rejoin writes its file to the working directory.
    monkeypatch.chdir(tmp_path)
    with (
        pairs.cluster(binary, tmp_path / "east", size=1, shards=2) as primary,
        pairs.cluster(binary, tmp_path / "west", size=1, shards=2) as standby,
    ):
        (east,), (west,) = primary.nodes, standby.nodes
        assert not [name for name in metrics(east) if name.startswith("standby")]
        assert "Role" not in east.ask("status")[1]
        check_probes(west, serves=True)
        assert http(east, "PUT", "/queues/%2F/orders", {"durable": True})[0] == 201
        started = time.time()
        pairs.pair(primary, standby, "--max-lag", "5m")
        # A new name must not make the clusters look like two different pairs.
        assert http(east, "PUT", "/cluster-name", {"name": "renamed"})[0] == 204
        pairs.wait_for(primary, lambda state: state["stage"] == "following", "the primary knows of the cut")

        rules = (ROOT / "deploy/prometheus/warren.rules.yml").read_text()
        used = set(re.findall(r"\bwarren_(standby_\w+)", rules))
        for node, role in ((east, "primary"), (west, "standby")):
            found = metrics(node)
            assert used <= {name.split("{")[0] for name in found}
            assert found[f'standby_role{{role="{role}"}}'] == found['standby_stage{stage="following"}'] == 1
            assert found["standby_connected"] == 1 and found["standby_received_bytes_total"] > 0
            assert started <= found["standby_last_cut_timestamp_seconds"] <= time.time()
            assert 0 <= found["standby_lag_seconds"] <= time.time() - started
            check_probes(node, serves=role == "primary")
            eventually(lambda node=node: problems(node) == [], "the copy is no longer reported")
            for command in ("status", "doctor"):
                assert re.search(rf"Role: {role}, .*epoch 1, lag \d+ m?s\n", node.ask(command)[1])
        assert epochs(east) == epochs(west)

        east.kill()
        (promote,) = commands(reported(west, "primary_unreachable"))
        found = metrics(west)
        assert found["standby_connected"] == 0 and found["standby_lag_seconds"] > 1
        run(west, promote)
        cleared(west, "primary_unreachable")
        check_probes(west, serves=True)
        rejoin, _ = commands(reported(west, "standby_missing"), PRIMARY=pairs.url(west, "guest:guest"))
        assert "standby_lag_seconds" not in metrics(west)

        east.start()
        east.wait_ready()
        assert commands(reported(east, "fenced"), PRIMARY=rejoin[-1]) == [rejoin]
        check_probes(east, serves=False)
        assert metrics(east)['standby_role{role="fenced"}'] == 1
        assert epochs(west) == {name: epoch + 1 for name, epoch in epochs(east).items()}

        run(east, rejoin)
        cleared(east, "fenced", "standby_copying")
        cleared(west, "standby_missing", "standby_copying")
