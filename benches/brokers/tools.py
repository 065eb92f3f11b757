"""The programs and libraries that the benchmarks use. Each is built when a case first needs it."""

import os
import subprocess
from functools import cached_property
from pathlib import Path
from typing import Any

from kit.certificates import Authority

ROOT = Path(__file__).resolve().parents[2]


class Tools:
    def __init__(self, directory: Path, warren: Path) -> None:
        self.directory, self.warren = directory, warren

    def generator(self, kind: str) -> list[str]:
        return [self.nats_generator] if kind == "nats" else [str(self.warren), "bench"]

    @cached_property
    def nats_generator(self) -> str:
        if given := os.environ.get("WARREN_BENCH_NATS"):
            return given
        target = os.environ.get("CARGO_TARGET_DIR") or Path.home() / ".cache/warren/target"
        build = ["cargo", "build", "--release", "--locked", "-p", "warren-bench", "--target-dir", str(target)]
        subprocess.run(build, cwd=ROOT, check=True)
        return f"{target}/release/warren-bench-nats"

    @cached_property
    def go_client(self) -> Path:
        program = self.directory / "goclient"
        variables = {"GOPATH": "/usr/share/gocode"} | os.environ | {"GO111MODULE": "off"}
        subprocess.run(
            ["go", "build", "-o", program], cwd=ROOT / "benches/goclient", env=variables, check=True
        )
        return program

    @cached_property
    def faultdisk(self) -> Path:
        return self.library(ROOT / "tests/faults/chaos/faultdisk.c")

    @cached_property
    def redirect(self) -> Path:
        return self.library(ROOT / "benches/brokers/redirect.c")

    def library(self, source: Path) -> Path:
        library = self.directory / f"{source.stem}.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
        return library

    @cached_property
    def authority(self) -> Any:
        return Authority(self.directory)

    @cached_property
    def certificate(self) -> tuple[Path, Path]:
        """The nodes' certificate and key for MQTT over TLS."""
        certificate, key = self.authority.issue("server", "/CN=localhost")
        return certificate, key
