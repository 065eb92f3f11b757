"""A host of its own for a test: a network namespace with the default ports free, and no installed node."""

import contextlib
import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

PROGRAMS = (Path(__file__).parents[3] / "deploy/package/commands.txt").read_text().split()
SETUP = "ip link set lo up; mount -t tmpfs tmpfs /var/lib; echo ready; exec cat"
PRINT_ENVIRONMENT = "import json, os, sys; print(json.dumps(dict(os.environ)), flush=True); sys.stdin.read()"

Variables = dict[str, str]


class Host:
    def __init__(self, binary: Path, folder: Path) -> None:
        self.folder = folder
        (folder / "bin").mkdir()
        for program in ["warren", *PROGRAMS]:
            (folder / "bin" / program).symlink_to(Path(binary).resolve())
        (folder / "warren.toml").write_text("shards = 1\nbootstrap_wait_ms = 0\ndisk_free_limit = 0\n")
        self.variables = {
            "PATH": f"{folder}/bin:{os.environ['PATH']}",
            "HOME": str(folder),
            "TMPDIR": str(folder),
            "WARREN_CONFIG": str(folder / "warren.toml"),
        }
        self.enter = ["unshare", "--net", "--mount"]
        self.processes: list[subprocess.Popen[str]] = []
        holder, _ = self.start(["sh", "-ec", SETUP])
        self.enter = ["nsenter", f"--target={holder.pid}", "--net", "--mount", f"--wd={folder}"]

    def start(
        self, command: list[str], variables: Variables | None = None
    ) -> tuple[subprocess.Popen[str], str]:
        """Starts a process, and returns it with its first line of output."""
        log = self.folder / f"{len(self.processes)}.log"
        with log.open("w") as errors:
            process = subprocess.Popen(
                [*self.enter, *command],
                env=self.variables | (variables or {}),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                start_new_session=True,
            )
        self.processes.append(process)
        line = process.stdout.readline()
        assert line, log.read_text()
        return process, line

    def dev(self, variables: Variables, nodes: int = 1) -> Variables:
        """Starts `warren dev`, and returns the environment of its command."""
        command = ["warren", "dev", f"--nodes={nodes}", "--", sys.executable, "-c", PRINT_ENVIRONMENT]
        return json.loads(self.start(command, variables)[1])

    def attempt(self, line: str, variables: Variables | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.enter, *shlex.split(line)],
            env=self.variables | (variables or {}),
            input="",
            capture_output=True,
            text=True,
            timeout=100,
            check=False,
        )

    def run(self, line: str, variables: Variables | None = None) -> str:
        done = self.attempt(line, variables)
        assert done.returncode == 0, done
        return done.stdout

    @contextlib.contextmanager
    def untouched(self, node: subprocess.Popen[str]) -> Iterator[None]:
        """Fails if anything connects to the node. It is paused, so connections stay in its backlogs."""
        node.send_signal(signal.SIGSTOP)
        try:
            yield
            sockets = [row for row in self.run("ss -Hlnptx").splitlines() if f"pid={node.pid}," in row]
        finally:
            node.send_signal(signal.SIGCONT)
        assert all(any(name in row for row in sockets) for name in [":5672 ", ":15672 ", "admin.sock"]), (
            sockets
        )
        reached = [row for row in sockets if row.split()[2] != "0"]
        assert not reached, reached

    def close(self) -> None:
        for process in reversed(self.processes):
            process.terminate()
            process.communicate(timeout=100)
