"""Decides how a command ended, from its exit status and its output."""

import enum
import re

# The exit status of a check that lacks a prerequisite. Its last line gives the reason.
SKIP_STATUS = 77
# pytest's and the chaos runner's lines, the shell scripts' lines, and pytest's totals.
SKIP = re.compile(r"^(\S+ +)?SKIPPED\b.*|^skipped\b.*|^.*\b[1-9]\d* skipped\b.* in [\d.]+s.*", re.MULTILINE)


class Status(enum.StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"
    NOT_RUN = "NOT RUN"


def judge(exit_status: int, output: str, evidence: str = "") -> tuple[Status, str]:
    """The status, and the reason unless the command passed."""
    last_line = output.strip().rpartition("\n")[2]
    if exit_status == SKIP_STATUS:
        return Status.SKIPPED, last_line
    if exit_status != 0:
        return Status.FAILED, f"exit status {exit_status}: {last_line}"
    if skip := SKIP.search(output):
        return Status.SKIPPED, skip[0]
    if not re.search(evidence, output, re.MULTILINE):
        return Status.FAILED, f"its output does not match '{evidence}'"
    return Status.PASSED, ""
