"""Options and fixtures of all suites: which broker is tested, and clients that are cleaned up after."""

import itertools
import os
import signal
import sys
import uuid
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parent))

from kit import amqp, skips
from kit import cluster as clusters
from kit.releases import release_binary

pytest_plugins = ["kit.plugins.selection", "kit.plugins.pool", "kit.plugins.costs"]


def pytest_addoption(parser):
    parser.addoption(
        "--external",
        metavar="HOST:PORT[,HOST:PORT]",
        help="test a broker that runs already instead of our own",
    )
    parser.addoption(
        "--reference",
        action="store_true",
        help="the external broker is RabbitMQ 3.10: expect its known differences",
    )


@pytest.fixture(scope="session")
def binary():
    """The broker's binary; the test is skipped aloud when there is none."""
    found = clusters.find_binary()
    if found is None:
        pytest.skip("no warren binary: run `cargo build` or set WARREN_BIN")
    return found


@pytest.fixture(scope="session")
def previous_release():
    """The binary of the previous release, which `./warren.sh test --all` builds from git history."""
    found = Path(os.environ.get("WARREN_PREVIOUS_BIN", ""))
    if not found.is_file():
        pytest.skip("the previous release is missing: ./warren.sh test --all builds it")
    return found


@pytest.fixture(scope="session")
def release_0_2():
    """The binary of 0.2.0. Its tests count as slow, and `./warren.sh qualify` builds it."""
    found = release_binary("b1f76911")
    if not found.is_file():
        pytest.skip("tests/operations/upgrade/release.sh b1f76911 builds 0.2.0")
    return found


@pytest.fixture
def own_broker(broker):
    """The shared cluster; skips when an external broker is tested."""
    if broker.cluster is None:
        pytest.skip("needs the processes of our own cluster")
    return broker


@pytest.fixture
def raw(broker):
    """Makes sockets that are not logged in. Each one goes to the next node of the cluster."""
    made, addresses = [], itertools.cycle(broker.addresses)

    def connect(node=None, **options):
        address = next(addresses) if node is None else broker.addresses[node % len(broker.addresses)]
        client = amqp.Client(*address, **options)
        made.append(client)
        return client

    yield connect
    for client in made:
        client.abort()


@pytest.fixture
def connect(raw):
    """Makes logged-in connections. Each one goes to the next node of the cluster."""
    return lambda node=None, **options: raw(node).login(**options)


@pytest.fixture
def client(connect):
    """A connection with channel 1 open."""
    made = connect()
    made.channel(1)
    return made


@pytest.fixture
def name(request, broker):
    """Makes names that no other test uses. What bears them is deleted afterwards."""
    prefix = f"t-{uuid.uuid4().hex[:10]}"
    given = []

    def make(suffix="q"):
        given.append(f"{prefix}-{suffix}")
        return given[-1]

    yield make
    if not given:
        return
    with_channel = amqp.Client(*broker.addresses[0]).login()
    with_channel.channel(1)
    number = 1
    for one in given:
        for method in ("queue.delete", "exchange.delete"):
            key = method.split(".")[0]
            with_channel.send(number, method, **{key: one})
            if with_channel.recv().name == "channel.close":  # exclusive to a connection that is about to go
                with_channel.send(number, "channel.close-ok")
                number += 1
                with_channel.channel(number)
    with_channel.close()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item):
    """A test that hangs fails with a trace of where, instead of holding up all others."""
    marker = item.get_closest_marker("limit")
    seconds = marker.args[0] if marker else 120
    if hasattr(item.config, "workerinput"):
        seconds *= 2  # In the pool, a test shares its core with others.

    def hung(*_):
        raise AssertionError(f"hung: not done after {seconds} s")

    before = signal.signal(signal.SIGALRM, hung)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, before)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    report = outcome.get_result()
    skips.fail_if_unlisted(report)
    if report.failed:
        report.sections.extend(clusters.failure_report())


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report():
    outcome = yield
    skips.fail_if_unlisted(outcome.get_result())
