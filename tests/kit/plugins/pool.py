"""Sizes the pool of pytest-xdist workers, and orders its work. A worker takes one file at a time."""

import os
import shutil
import subprocess
import zlib

import pytest
from xdist.scheduler import LoadFileScheduling

from ..cluster import ROOT, find_binary
from .selection import NAMED_ONLY, named_paths

# Tests wait for timers and other processes for most of their time.
WORKERS_PER_CORE = 3
# Each worker needs memory for its clusters, and a share of the ports.
WORKERS_MAX = 24
# These suites have the longest files. They start first, so that no worker is left alone with one at the end.
LONGEST_SUITES = ("cluster", "upgrade", "standby", "links", "history", "web", "deploy", "interop")
# Each browser runs in a session of its own, and Linux shares the CPU equally between sessions. A browser in
# every worker would starve the one session that has all workers and their nodes.
CORES_PER_BROWSER = 2
BROWSER_TESTS = ("tests/features/web/", "tests/protocols/stomp/test_browser.py")


class Scheduling(LoadFileScheduling):
    """Hands out the browser tests in a few large pieces, which limits the number of browsers."""

    def _split_scope(self, nodeid: str) -> str:
        file = super()._split_scope(nodeid)
        if not file.startswith(BROWSER_TESTS):
            return file
        browsers = max(1, len(os.sched_getaffinity(0)) // CORES_PER_BROWSER)
        return f"browser {zlib.crc32(file.encode()) % browsers}"


def pytest_xdist_make_scheduler(config, log):
    return Scheduling(config, log) if config.getoption("--dist") == "loadfile" else None


@pytest.hookimpl(tryfirst=True)
def pytest_xdist_auto_num_workers(config):
    """No workers for a single file, for a broker that they would share, or for tests that measure."""
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return None
    named = named_paths(config)
    is_one_file = len(named) == 1 and all(path.is_file() for path in named)
    is_measuring = any(path.is_relative_to(alone) for path in named for alone in NAMED_ONLY)
    is_external = config.getoption("--external") or any(name.startswith("RABBITMQ") for name in os.environ)
    if is_one_file or is_measuring or is_external:
        return 0
    return min(WORKERS_PER_CORE * len(os.sched_getaffinity(0)), WORKERS_MAX)


def pytest_sessionstart(session):
    """Builds the broker if there is none, before the workers start."""
    option = session.config.option
    if find_binary() or option.external or option.collectonly or not shutil.which("cargo"):
        return
    if subprocess.call(["cargo", "build", "--locked", "-p", "warren"], cwd=ROOT):
        pytest.exit("failed to build the broker", pytest.ExitCode.INTERNAL_ERROR)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    ranks = {suite: rank for rank, suite in enumerate(LONGEST_SUITES)}
    items.sort(key=lambda item: ranks.get(item.path.parent.name, len(ranks)))
