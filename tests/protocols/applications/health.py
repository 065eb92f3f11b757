"""Watches `warren doctor` and a real Prometheus with the shipped alert rules while the applications run."""

import json
import os
import shutil
import time
import urllib.parse
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kit import problems
from kit.cluster import ROOT, Node
from kit.ports import free_port
from kit.programs import Program
from kit.wait import eventually

from .haproxy import CACHE

PROMETHEUS = shutil.which("prometheus", path=f"{CACHE}/prometheus/usr/bin:{os.environ['PATH']}")
INTERVAL_S = 2
# The kinds that clients can cause. The others depend on the machine, such as its open file limit.
APPLICATION_KINDS = (
    "blocked_connections",
    "growing_queues",
    "held_groups",
    "policy_conflict",
    "redelivery_loops",
    "retry_loops",
    "slow_consumers",
    "stuck_consumers",
    "unread_dead_letters",
    "unroutable_messages",
)


@dataclass
class Health:
    problems: dict[str, str] = field(default_factory=dict)  # about the applications, by kind
    other_problems: dict[str, str] = field(default_factory=dict)
    alerts: set[str] = field(default_factory=set)  # that have fired


class Prometheus:
    def __init__(self, nodes: list[Node], directory: Path) -> None:
        self.port = free_port()
        targets = [f"127.0.0.1:{node.metrics_port}" for node in nodes]
        config = {
            "global": {"scrape_interval": f"{INTERVAL_S}s", "evaluation_interval": f"{INTERVAL_S}s"},
            "rule_files": [str(ROOT / "deploy/prometheus/warren.rules.yml")],
            "scrape_configs": [{"job_name": "warren", "static_configs": [{"targets": targets}]}],
        }
        (directory / "prometheus.yml").write_text(json.dumps(config))
        self.program = Program(
            [
                PROMETHEUS,
                f"--config.file={directory}/prometheus.yml",
                f"--storage.tsdb.path={directory}/prometheus",
                f"--web.listen-address=127.0.0.1:{self.port}",
            ]
        )

    def get(self, path: str) -> Any:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/api/v1/{path}", timeout=30) as response:
            return json.load(response)["data"]

    def labels(self, query: str, label: str) -> set[str]:
        series = self.get(f"query?{urllib.parse.urlencode({'query': query})}")["result"]
        return {one["metric"][label] for one in series}

    def has_evaluated_every_rule(self) -> bool:
        rules = [rule for group in self.get("rules")["groups"] for rule in group["rules"]]
        return bool(rules) and all(rule["health"] != "unknown" for rule in rules)


def watch(nodes: list[Node], directory: Path, seconds: float) -> Health:
    """Runs `doctor` against each node in turn, and returns everything that it or Prometheus has reported."""
    health, prometheus = Health(), Prometheus(nodes, directory)
    try:
        eventually(
            lambda: len(prometheus.labels("warren_problems", "instance")) == len(nodes),
            "Prometheus scrapes every node",
            120,
            0.5,
        )
        eventually(prometheus.has_evaluated_every_rule, "Prometheus evaluates the rules", 60, 0.5)
        end, turn = time.monotonic() + seconds, 0
        while turn < len(nodes) or time.monotonic() < end:
            listed = problems.listed(nodes[turn % len(nodes)])
            assert "query_failed" not in listed, listed
            for kind, problem in listed.items():
                found = health.problems if kind in APPLICATION_KINDS else health.other_problems
                found[kind] = problem["trouble"]
            turn += 1
            time.sleep(INTERVAL_S)
        # A short run ends before most alerts could fire, so their metric is checked too.
        for kind in prometheus.labels("max_over_time(warren_problems[1d]) > 0", "kind"):
            found = health.problems if kind in APPLICATION_KINDS else health.other_problems
            found.setdefault(kind, "seen only by Prometheus")
        health.alerts = prometheus.labels('max_over_time(ALERTS{alertstate="firing"}[1d])', "alertname")
    finally:
        prometheus.program.kill()
    return health
