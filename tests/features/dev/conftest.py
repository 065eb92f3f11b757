"""A temporary directory for `warren dev`, in which each test must leave no file and no process."""

import contextlib
import os
import signal
from pathlib import Path

import pytest


class Sandbox:
    def __init__(self, directory):
        self.tmp = directory / "tmp"
        self.tmp.mkdir()
        self.environment = os.environ | {"TMPDIR": str(self.tmp)}

    def processes(self):
        """The nodes have the directory in their arguments, and all other processes in their environment."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if any(bytes(self.tmp) in (process / name).read_bytes() for name in ("cmdline", "environ")):
                    found.append(int(process.name))
        return found

    def leftovers(self):
        return [*self.processes(), *self.tmp.glob("warren-dev-*")]


@pytest.fixture
def sandbox(tmp_path):
    made = Sandbox(tmp_path)
    yield made
    leftovers = made.leftovers()
    for pid in made.processes():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    assert leftovers == []
