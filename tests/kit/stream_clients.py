"""Commands that run programs of third-party stream clients. A missing client skips the test."""

import importlib.util
import os
import shutil
import sys
from pathlib import Path

import pytest

CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))


def python(module, script):
    if importlib.util.find_spec(module) is None:
        pytest.skip(f"{module} is missing: ./warren.sh test installs it")
    return [sys.executable, "-u", script]


def javascript(script):
    modules = CACHE / "stream_js/node_modules"
    if shutil.which("node") is None or not (modules / "rabbitmq-stream-js-client").is_dir():
        pytest.skip("rabbitmq-stream-js-client is missing: ./warren.sh test installs it")
    return ["env", f"NODE_PATH={modules}", "node", script]
