"""Runs scenarios side by side, each in its own process and network namespace."""

import os
import pickle
import signal
import sys
import traceback
from collections import deque
from dataclasses import dataclass
from pathlib import Path

from . import lab
from .run import Result, run


@dataclass
class Job:
    """One run of a scenario."""

    scenario: object
    binary: Path
    directory: Path
    seed: int
    seconds: float
    # The maximum number of jobs that may run while this one does, including itself.
    limit: int
    # The CPU time of its nodes and clients.
    cpu_s: float = 0.0


def run_all(jobs):
    """Yields each job with its result when it ends. Jobs with a higher limit start first."""
    queued, running = deque(sorted(jobs, key=lambda job: -job.limit)), {}
    try:
        while queued or running:
            while queued and len(running) < queued[0].limit:
                job = queued.popleft()
                running[_start(job)] = job
            pid, status, usage = os.wait4(-1, 0)
            job = running.pop(pid)
            job.cpu_s = usage.ru_utime + usage.ru_stime
            yield job, _result(job, status)
    finally:
        for pid in running:
            os.kill(pid, signal.SIGTERM)
        for pid in running:
            os.waitpid(pid, 0)


def _start(job):
    job.directory.mkdir(parents=True)
    sys.stdout.flush()
    if pid := os.fork():
        return pid
    try:
        # Ctrl-C must reach only the parent: a second signal would interrupt this job's cleanup.
        os.setsid()
        lab.LIBC.prctl(lab.PR_SET_PDEATHSIG, signal.SIGTERM)
        if job.limit > 1:
            os.dup2(os.open(job.directory / "notes.log", os.O_WRONLY | os.O_CREAT, 0o644), 1)
        lab.isolate_network()
        result = run(job.scenario, job.binary, job.directory, job.seed, job.seconds)
        (job.directory / "result.pickle").write_bytes(pickle.dumps(result))
    except Exception:
        traceback.print_exc()
        os._exit(1)
    finally:
        # Never return into the parent's code.
        os._exit(0)


def _result(job, status):
    path = job.directory / "result.pickle"
    if not path.exists():
        error = f"the job ended without a result (exit status {os.waitstatus_to_exitcode(status)})"
        return Result(job.scenario.name, job.seed, error=error)
    result = pickle.loads(path.read_bytes())
    path.unlink()
    if job.limit > 1 and not result.ok:
        print((job.directory / "notes.log").read_text(), end="")
    return result
