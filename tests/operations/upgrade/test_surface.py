"""What programs used of an earlier build is still there: nothing that was recorded of it may be missing."""

import json

import pytest

from . import FOLDER, single, surface

BUILDS = sorted(path.parent.name for path in FOLDER.glob("*/surface.json"))


@pytest.fixture(scope="module", params=BUILDS)
def recorded(request):
    """What programs could use of an earlier build."""
    return json.loads((FOLDER / request.param / "surface.json").read_text())


@pytest.fixture(scope="module")
def commands(binary):
    return surface.commands(binary) | surface.commands_of_rabbitmq(binary)


@pytest.fixture(scope="module")
def routes(binary, tmp_path_factory):
    with single(binary, tmp_path_factory.mktemp("routes")) as cluster:
        return surface.routes(cluster.nodes[0])


@pytest.fixture(scope="module")
def metrics(binary, tmp_path_factory):
    with single(binary, tmp_path_factory.mktemp("metrics")) as cluster:
        return surface.metrics(cluster.nodes[0])


def missing(recorded, current):
    """The recorded names that are gone, each with the words that it lacks."""
    gone = dict.fromkeys(recorded.keys() - current.keys(), "all of it")
    lacking = {
        name: set(filter(None, words.split(", "))) - current[name]
        for name, words in recorded.items()
        if name in current
    }
    return gone | {name: words for name, words in lacking.items() if words}


def test_commands_flags_and_variables_are_there(recorded, commands):
    assert missing(recorded["commands"], commands) == {}


def test_routes_answer_with_the_same_fields(recorded, routes):
    assert missing(recorded["routes"], routes) == {}


def test_metrics_have_their_names_and_labels(recorded, metrics):
    assert missing(recorded["metrics"], metrics) == {}


def test_a_configuration_file_means_the_same(recorded, binary, tmp_path):
    file = tmp_path / "warren.toml"
    file.write_text("".join(f"{key} = {value}\n" for key, value in recorded["settings"].items()))
    assert recorded["settings"].items() <= surface.settings(binary, "--config", str(file)).items()


def test_variables_mean_the_same(recorded, binary):
    given = {key: json.loads(value) for key, value in recorded["settings"].items()}
    texts = {key: ",".join(value) if isinstance(value, list) else value for key, value in given.items()}
    variables = {
        f"WARREN_{key.upper()}": str(value).lower() if isinstance(value, bool) else str(value)
        for key, value in texts.items()
    }
    assert recorded["settings"].items() <= surface.settings(binary, variables=variables).items()


def test_something_that_is_missing_is_found(recorded):
    current = {name: set(filter(None, words.split(", "))) for name, words in recorded["commands"].items()}
    assert missing(recorded["commands"], current) == {}
    current["warren users set"].remove("--tags")
    del current["warren nodes"]
    assert missing(recorded["commands"], current) == {
        "warren users set": {"--tags"},
        "warren nodes": "all of it",
    }
