"""Selects the tests of a run: the default ones, with `--all` the extended ones too, and whatever is named."""

import os
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[2]
# `./warren.sh qualify` and `./warren.sh package` run these.
NAMED_ONLY = {
    TESTS / "faults/overload",
    TESTS / "operations/package",
    TESTS / "operations/deploy/test_on_kubernetes.py",
}
EXTENDED_FOLDERS = {TESTS / "protocols/applications", TESTS / "operations/deploy", TESTS / "features/web"}
EXTENDED_FIXTURES = {"chromium", "previous_release", "rabbit"}


def pytest_addoption(parser):
    parser.addoption(
        "--all",
        action="store_true",
        help="also run the tests that need a browser, deployment tools, root, earlier releases or RabbitMQ",
    )
    parser.addoption(
        "--full", action="store_true", help="run scale tests at full size, and the tests that are marked slow"
    )


def named_paths(config):
    """The files and folders on the command line. `tests` itself stands for the default selection."""
    if config.args_source is not pytest.Config.ArgsSource.ARGS:
        return set()
    paths = {(config.invocation_params.dir / name.partition("::")[0]).resolve() for name in config.args}
    return paths - {TESTS, TESTS.parent}


def pytest_ignore_collect(collection_path, config):
    """pytest does not call this for a named path or its parents."""
    if collection_path in NAMED_ONLY or (
        collection_path in EXTENDED_FOLDERS and not config.getoption("--all")
    ):
        return True
    return None


def pytest_itemcollected(item):
    if "release_0_2" in item.fixturenames:
        item.add_marker(pytest.mark.slow)


def pytest_collection_modifyitems(config, items):
    named, is_all, is_full = named_paths(config), config.getoption("--all"), config.getoption("--full")

    def is_selected(item):
        if item.get_closest_marker("slow") and not is_full:
            return False
        if item.get_closest_marker("rabbit43") and not os.environ.get("MIGRATION_LIVE"):
            return False
        is_extended = item.get_closest_marker("extended") or EXTENDED_FIXTURES & set(item.fixturenames)
        return is_all or not is_extended or any(map(item.path.is_relative_to, named))

    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)


@pytest.fixture(scope="session")
def size(request):
    """`size(small, full)` chooses the size of a scale test."""
    return lambda small, full: full if request.config.getoption("--full") else small
