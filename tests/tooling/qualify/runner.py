"""Runs parts on the checked-out commit, and prints the table. A pass also counts for later commits."""

import dataclasses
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


def git(root: Path, *arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=root, text=True).rstrip()


def clean_commit(root: Path) -> str:
    if changes := git(root, "status", "--porcelain", "--untracked-files=normal"):
        raise Refused(f"the working tree has uncommitted changes:\n{changes}")
    return git(root, "rev-parse", "HEAD")


class Runner:
    def __init__(self, root: Path, directory: Path, parts: Sequence[Part]) -> None:
        self.root, self.parts, self.commit = root, parts, clean_commit(root)
        self.state = State(directory)
        self._ancestors = set(git(root, "rev-list", "HEAD").split())

    def run(self, selected: Sequence[Part]) -> None:
        """Skips the parts that have passed on this commit. Builds its packages if a part needs them."""
        due = [part for part in selected if not self._has_passed_here(part)]
        needs_package = any(part.uses_package for part in due) and not self.state.has_package_of(self.commit)
        for part in self.parts:
            if part in due or (needs_package and part.name == PACKAGE.name):
                with self._lock(part):
                    self._run_part(part)

    def result(self, part: Part) -> Result:
        """The part's last result, without a pass on a commit that this one does not contain."""
        result = self.state.result(part)
        if not result.passed_on or result.passed_on == self.commit:
            return result
        if result.passed_on in self._ancestors:
            # The packages are what is released, so they must contain every fix.
            is_outdated = part.name == PACKAGE.name and result.status is Status.PASSED
            outdated = Result(
                Status.NOT_RUN, "the packages are of an earlier commit", passed_on=result.passed_on
            )
            return outdated if is_outdated else result
        if result.status is Status.PASSED:
            return Result(Status.NOT_RUN, f"it passed on {result.passed_on[:8]}, which is not an ancestor")
        return dataclasses.replace(result, passed_on="")

    def has_passed(self, part: Part) -> bool:
        return self.result(part).status is Status.PASSED

    def _has_passed_here(self, part: Part) -> bool:
        return self.has_passed(part) and self.result(part).passed_on == self.commit

    def open_parts(self) -> list[Part]:
        """The parts that keep the release from being qualified."""
        return [
            part
            for part in self.parts
            if not self.has_passed(part) and not (part.on_request and not self.state.log(part).exists())
        ]

    def table(self) -> str:
        row = "{:<13}{:<9}{:>9}  {:<16}{}".format
        lines = [f"commit {self.commit}", row("part", "result", "time", "last passed on", "")]
        for part in self.parts:
            result = self.result(part)
            minutes = f"{result.seconds / 60:.1f} min" if result.seconds else ""
            note = self._note(part, result)[:REASON_WIDTH]
            lines.append(row(part.name, result.status, minutes, result.passed_on[:8], note))
        names = ", ".join(part.name for part in self.open_parts())
        lines.append(f"NOT QUALIFIED: {names}" if names else "qualified")
        return "\n".join(line.rstrip() for line in lines)

    def _note(self, part: Part, result: Result) -> str:
        if result.status is Status.PASSED and result.passed_on != self.commit:
            return f"commits since then: {git(self.root, 'rev-list', '--count', f'{result.passed_on}..HEAD')}"
        return result.reason or ("runs only on request" if part.on_request and not result.seconds else "")

    @contextmanager
    def _lock(self, part: Part) -> Iterator[None]:
        """Different parts may run at once, but the packages are not rebuilt while a part tests them."""
        with (
            (self.state.directory / f"{part.name}.lock").open("w") as own,
            (self.state.directory / "package.lock").open("w") as package,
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
        passed_on = self.result(part).passed_on
        if part.uses_package and not state.has_package_of(self.commit):
            state.record(part, Result(Status.SKIPPED, "the packages were not built", passed_on=passed_on))
            return
        print(f"{time.strftime('%H:%M')} running {part.name}; output in {state.log(part)}", flush=True)
        state.record(part, Result(Status.NOT_RUN, "it was interrupted", passed_on=passed_on))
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
                state.keep_package(self.root, self.commit)
            except OSError as error:
                status, reason = Status.FAILED, f"failed to copy the packages: {error}"
        if status is Status.PASSED:
            passed_on = self.commit
        state.record(part, Result(status, reason, time.monotonic() - began_s, passed_on))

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
