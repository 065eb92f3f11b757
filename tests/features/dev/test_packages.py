"""The wheel and the npm package install from their files, and run the examples outside the checkout."""

import os
import platform
import shutil
import subprocess
import sys
import sysconfig
import venv
import zipfile
from pathlib import Path

import pytest
from kit import listings
from kit.cluster import ROOT

CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))


def run(*command, **options):
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, start_new_session=True, **options
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def packages(binary, tmp_path_factory):
    """The wheel and the npm package. Compressing a debug binary would take a minute."""
    directory = tmp_path_factory.mktemp("dist")
    target = (platform.machine(), platform.libc_ver()[1])
    wrap = (sys.executable, ROOT / "deploy/package/wrap.py", "--compression=0")
    yield run(*wrap, binary, "1.2.3", *target, directory, ROOT / "LICENSE").splitlines()
    shutil.rmtree(directory)


def test_the_wheel_runs_the_pytest_example(packages, sandbox, tmp_path):
    project, environment = shutil.copytree(ROOT / "examples/pytest", tmp_path / "project"), tmp_path / "venv"
    venv.create(environment, symlinks=True)
    python = environment / "bin/python"
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-index", packages[0])
    # pytest and pika come from the environment of this test, so that it needs no network.
    (site,) = environment.glob("lib/*/site-packages")
    (site / "tests.pth").write_text(sysconfig.get_path("purelib"))
    variables = sandbox.environment | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    assert "1 passed" in run(python, "-m", "pytest", "-q", cwd=project, env=variables)
    assert run(python, "-m", "warren", "--version") == run(environment / "bin/warren", "--version")
    assert ("python", (project / "conftest.py").read_text()) in listings.blocks("start/testing.md")


def test_the_wheel_does_not_take_the_name_of_another_project_on_pypi(packages):
    assert Path(packages[0]).name.startswith("warren_broker-1.2.3-")
    with zipfile.ZipFile(packages[0]) as wheel:
        assert b"\nName: warren-broker\n" in wheel.read("warren_broker-1.2.3.dist-info/METADATA")


def test_the_binary_is_found_in_a_target_directory(packages, tmp_path):
    target = tmp_path / "project/lib"
    run(sys.executable, "-m", "pip", "install", "--no-index", "--target", target, packages[0])
    found = run(sys.executable, "-c", "import warren; print(warren.binary_path())", cwd=target)
    assert found == f"{target}/bin/warren\n"


def test_the_npm_package_runs_the_node_example(packages, sandbox, tmp_path):
    modules = CACHE / "amqplib/node_modules"
    if not shutil.which("npm") or not modules.exists():
        pytest.skip(f"npm, or amqplib in {modules}, is missing: ./warren.sh test installs them")
    project = shutil.copytree(ROOT / "examples/node", tmp_path / "project")
    shutil.copytree(modules, project / "node_modules")
    variables = {"npm_config_cache": str(tmp_path / "cache"), "npm_config_offline": "true"}
    options = dict(cwd=project, env=sandbox.environment | variables)
    run("npm", "install", "--save-dev", "--no-audit", "--no-fund", packages[1], **options)
    assert " pass 1\n" in run("npm", "test", **options)
    path = run("node", "-p", "require('warren').binaryPath", **options).strip()
    assert (project / "node_modules/.bin/warren").samefile(path)
