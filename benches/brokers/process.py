"""A node of another broker, with the part of the kit's node that the cases use."""

import ctypes
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

from kit.cluster import free_port
from kit.wait import eventually

from .broker import TIMEOUT_S

PR_SET_PDEATHSIG = 1


class Process:
    process: "subprocess.Popen[bytes]"

    def __init__(self, name: str, directory: Path) -> None:
        self.name, self.directory, self.log_path = name, directory, directory / f"{name}.log"
        # For NATS, this is the port of its own protocol.
        self.amqp_port: int = free_port()
        self.cluster_port: int = free_port()
        self.command: list[str] = []
        self.variables: dict[str, str] | None = None
        self.is_ready: Callable[[], bool] = lambda: True

    @property
    def address(self) -> tuple[str, int]:
        return "127.0.0.1", self.amqp_port

    @property
    def running(self) -> bool:
        return self.process.poll() is None

    def start(self) -> None:
        with self.log_path.open("wb") as log:
            self.process = subprocess.Popen(
                self.command,
                cwd=self.directory,
                env=self.variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=lambda: ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL),
            )

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def wait_ready(self, timeout_s: float = TIMEOUT_S) -> None:
        def probe() -> bool:
            if not self.running:
                raise RuntimeError(f"{self.name} exited:\n{self.log_path.read_text()[-4000:]}")
            return self.is_ready()

        eventually(probe, f"{self.name} is ready", timeout_s, every_s=0.2)
