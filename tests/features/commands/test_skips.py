"""In CI, a skip that is not listed fails the run."""

import os
import subprocess
import sys

import pytest
from kit.cluster import ROOT


@pytest.mark.parametrize(
    ("ci", "source", "passes"),
    [
        ("true", "def test_b(): pytest.skip('needs strace')", False),
        ("true", "pytest.importorskip('absent_module')", False),
        ("true", "def test_b(): pytest.skip('this machine has no IPv6')", True),
        ("", "def test_b(): pytest.skip('needs strace')", True),
    ],
)
def test_ci_fails_on_an_unlisted_skip(tmp_path, ci, source, passes):
    (tmp_path / "test_a.py").write_text("def test_a(): pass\n")
    (tmp_path / "test_b.py").write_text(f"import pytest\n{source}\n")
    variables = os.environ | {"CI": ci, "PYTHONPATH": str(ROOT / "tests")}
    command = [sys.executable, "-m", "pytest", "-p", "conftest"]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert (done.returncode == 0, "CI allows only" not in done.stdout) == (passes, passes), done.stdout
