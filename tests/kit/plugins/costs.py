"""Records each test's wall and CPU time, and prints the most expensive tests and suites.

A test pays for the shared clusters that it starts, and for those that run while it does.
"""

import collections
import contextlib
import os
import time
from pathlib import Path

import pytest

from ..cluster import live_nodes

SHOWN = 15
# In a shorter run, the lists would only hide the results.
SHOWN_FROM_S = 300
# The wall and CPU seconds of each test.
_costs = collections.defaultdict(lambda: [0.0, 0.0])
_reported_cpu_s = 0.0


def pytest_addoption(parser):
    parser.addoption("--costs", type=Path, metavar="FILE", help="write each test's wall and CPU time to FILE")


def cpu_seconds():
    """Of this process, its children that have ended, and its running nodes."""
    nodes_s = 0.0
    for node in live_nodes():
        with contextlib.suppress(OSError):
            nodes_s += node.cpu_seconds()
    times = os.times()
    return time.process_time() + times.children_user + times.children_system + nodes_s


def pytest_collection_finish():
    global _reported_cpu_s  # noqa: PLW0603
    _reported_cpu_s = cpu_seconds()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    global _reported_cpu_s
    report = yield
    if call.when == "teardown":
        before_s, _reported_cpu_s = _reported_cpu_s, cpu_seconds()
        # pytest-xdist sends a report's attributes to the main process.
        report.cpu_s = _reported_cpu_s - before_s
    return report


def pytest_runtest_logreport(report):
    _costs[report.nodeid][0] += report.duration
    _costs[report.nodeid][1] += getattr(report, "cpu_s", 0.0)


def pytest_terminal_summary(terminalreporter, config):
    if path := config.getoption("--costs"):
        rows = (f"{wall_s:.2f}\t{cpu_s:.2f}\t{name}\n" for name, (wall_s, cpu_s) in sorted(_costs.items()))
        path.write_text("wall_s\tcpu_s\ttest\n" + "".join(rows))
    if sum(wall_s for wall_s, _ in _costs.values()) < SHOWN_FROM_S:
        return
    suites = collections.defaultdict(lambda: [0.0, 0.0])
    for name, cost in _costs.items():
        total = suites[os.path.dirname(name.partition("::")[0])]
        total[:] = map(sum, zip(total, cost, strict=True))
    for title, costs, column in [
        ("slowest tests", _costs, 0),
        ("tests with the most CPU time", _costs, 1),
        ("suites", suites, 1),
    ]:
        terminalreporter.section(title)
        for name in sorted(costs, key=lambda name: -costs[name][column])[:SHOWN]:
            terminalreporter.write_line("{:7.1f} s wall {:7.1f} s CPU  {}".format(*costs[name], name))
