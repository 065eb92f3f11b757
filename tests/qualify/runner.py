"""Runs the parts that have not passed on the checked-out commit, and prints the table."""

import fcntl
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from .parts import PACKAGE, Command, Part
from .state import Result, State
from .verdict import Status, judge

# These variables can select another binary, a trial build or fewer tests.
DROPPED_PREFIXES = ("WARREN_", "PYTEST_", "MIGRATION_")
KEPT = ("WARREN_CACHE", "WARREN_PREVIOUS_BIN", "WARREN_TEST_PORTS")
REASON_WIDTH = 110


class Refused(Exception):
    """A result could not be attributed to a commit."""


def clean_commit(root: Path) -> str:
    def git(*arguments: str) -> str:
        return subprocess.check_output(["git", *arguments], cwd=root, text=True).rstrip()

    if changes := git("status", "--porcelain", "--untracked-files=normal"):
        raise Refused(f"the working tree has uncommitted changes:\n{changes}")
    return git("rev-parse", "HEAD")


class Runner:
    def __init__(self, root: Path, cache: Path, parts: Sequence[Part]) -> None:
        self.root, self.parts, self.commit = root, parts, clean_commit(root)
        self.cache, self.state = cache, State(cache / self.commit)

    def run(self, selected: Sequence[Part]) -> None:
        """Also builds the packages if a selected part needs them."""
        is_package_missing = not self.state.package_digest()
        for part in self.parts:
            is_needed = part.name == PACKAGE.name and any(one.uses_package for one in selected)
            if (is_needed and is_package_missing) or (part in selected and not self.has_passed(part)):
                with self._lock(part):
                    self._run_part(part)

    def has_passed(self, part: Part) -> bool:
        return self.state.result(part).status is Status.PASSED

    def open_parts(self) -> list[Part]:
        """The parts that keep the commit from being qualified."""
        return [
            part
            for part in self.parts
            if not self.has_passed(part) and not (part.on_request and not self.state.log(part).exists())
        ]

    def table(self) -> str:
        row = "{:<13}{:<9}{:>9}  {}".format
        lines = [f"commit {self.commit}", row("part", "result", "time", "")]
        for part in self.parts:
            result = self.state.result(part)
            note = result.reason or ("runs only on request" if part.on_request and not result.seconds else "")
            minutes = f"{result.seconds / 60:.1f} min" if result.seconds else ""
            lines.append(row(part.name, result.status, minutes, note[:REASON_WIDTH]))
        names = ", ".join(part.name for part in self.open_parts())
        lines.append(f"NOT QUALIFIED: {names}" if names else "qualified")
        return "\n".join(line.rstrip() for line in lines)

    @contextmanager
    def _lock(self, part: Part) -> Iterator[None]:
        """Different parts may run at once, but the packages are not rebuilt while a part tests them."""
        with (
            (self.cache / f"{part.name}.lock").open("w") as own,
            (self.cache / "package.lock").open("w") as package,
        ):
            try:
                fcntl.flock(own, fcntl.LOCK_EX | fcntl.LOCK_NB)
                if part.uses_package:
                    fcntl.flock(package, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refused(f"another qualification is in the way of {part.name}") from None
            yield

    def _run_part(self, part: Part) -> None:
        state, began_s = self.state, time.monotonic()
        if part.uses_package and not state.package_digest():
            state.record(part, Result(Status.SKIPPED, "the packages were not built"))
            return
        print(f"{time.strftime('%H:%M')} running {part.name}; output in {state.log(part)}", flush=True)
        state.record(part, Result(Status.NOT_RUN, "it was interrupted"))
        state.log(part).write_text("")
        is_package = part.name == PACKAGE.name
        if is_package:
            state.drop_package()
        status, reason = Status.PASSED, ""
        for command in part.commands:
            outcome = self._run_command(part, command)
            if outcome[0] is not Status.PASSED:
                status, reason = outcome
            if status is Status.FAILED:
                break
        if clean_commit(self.root) != self.commit:
            raise Refused(f"another commit was checked out while {part.name} ran")
        if is_package and status is not Status.FAILED:
            try:
                state.keep_package(self.root)
            except OSError as error:
                status, reason = Status.FAILED, f"failed to copy the packages: {error}"
        digest = state.package_digest() if part.uses_package or is_package else ""
        state.record(part, Result(status, reason, time.monotonic() - began_s, digest))

    def _run_command(self, part: Part, command: Command) -> tuple[Status, str]:
        environment = {k: v for k, v in os.environ.items() if k in KEPT or not k.startswith(DROPPED_PREFIXES)}
        if part.uses_package:
            environment |= {"WARREN_BIN": str(self.state.binary), "WARREN_DEB": str(self.state.deb)}
        with self.state.log(part).open("ab+", buffering=0) as log:
            log.write(f"$ {command.line}\n".encode())
            start = log.tell()
            exit_status = subprocess.call(
                command.line,
                shell=True,
                cwd=self.root,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
            log.seek(start)
            return judge(exit_status, log.read().decode(errors="replace"), command.evidence)
