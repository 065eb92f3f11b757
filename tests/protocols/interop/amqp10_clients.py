"""Commands that run the AMQP 1.0 clients' programs. Each function skips the test if its client is missing."""

import importlib.util
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))


def missing(client):
    return f"{client} is missing: ./warren.sh test installs it"


def python(module, script):
    if importlib.util.find_spec(module) is None:
        pytest.skip(missing(f"the Python module {module}"))
    return [sys.executable, HERE / script]


def rhea(script):
    modules = CACHE / "rhea/node_modules"
    if shutil.which("node") is None or not (modules / "rhea").is_dir():
        pytest.skip(missing("rhea"))
    return ["env", f"NODE_PATH={modules}", "node", HERE / "rhea" / script]


def proton_c(source, directory):
    """Compiles the program into `directory`."""
    if shutil.which("cc") is None or not Path("/usr/include/proton/proactor.h").exists():
        pytest.skip(missing("a C compiler or libqpid-proton11-dev"))
    program = directory / Path(source).stem
    subprocess.run(["cc", "-Wall", "-o", program, HERE / "qpid_proton" / source, "-lqpid-proton"], check=True)
    return [program]
