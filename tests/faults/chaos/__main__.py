"""`python -m faults.chaos [SCENARIO...] [--seconds N] [--seed N] [--jobs N]`: see README.md."""

import argparse
import os
import random
import signal
import sys
import tempfile
import time
from pathlib import Path

from kit.cluster import find_binary

from . import lab, report
from .jobs import Job, run_all
from .scenarios import ALL, BY_NAME


def main():
    parser = argparse.ArgumentParser(
        prog="chaos", description="Breaks a cluster and judges what its clients saw."
    )
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help="which ones; all when left out")
    parser.add_argument("--list", action="store_true", help="name them all and end")
    parser.add_argument(
        "--seconds", type=float, default=30.0, help="how long each goes on hurting the cluster"
    )
    parser.add_argument("--seed", type=int, help="of all dice; drawn and printed when left out")
    parser.add_argument("--rounds", type=int, default=1, help="how often everything is run")
    parser.add_argument("--report", type=Path, help="where report.md, report.json and waits.svg go")
    parser.add_argument(
        "--jobs", type=int, default=1, metavar="N", help="number of scenarios to run at once [default: 1]"
    )
    parser.add_argument(
        "--timed-jobs",
        type=int,
        default=1,
        metavar="N",
        help="the same for the scenarios that check timing, marked with * in --list [default: 1]",
    )
    given = parser.parse_args()
    if min(given.jobs, given.timed_jobs) < 1:
        parser.error("--jobs and --timed-jobs must be at least 1")
    if len(set(given.scenarios)) < len(given.scenarios):
        parser.error("a scenario is named twice; use --rounds to repeat it")
    if given.list:
        for scenario in ALL:
            print(
                f"{scenario.name:<20} {'*' if scenario.timed else ' '} "
                f"{(scenario.faults.__doc__ or scenario.faults.__name__.replace('_', ' ')).strip()}"
            )
        return 0
    unknown = [name for name in given.scenarios if name not in BY_NAME]
    if unknown:
        parser.error(f"no scenario {', '.join(unknown)}; there are {', '.join(BY_NAME)}")
    if reason := lab.missing():
        print(f"SKIPPED: {reason}", file=sys.stderr)
        return 0
    binary = find_binary()
    if binary is None:
        print("no warren binary: run `cargo build` or set WARREN_BIN", file=sys.stderr)
        return 2
    # So that what the laboratory has made is undone.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    seed = given.seed if given.seed is not None else random.randrange(1 << 31)
    results = []
    home = Path(tempfile.mkdtemp(prefix="warren-chaos-", dir="/var/tmp"))
    print(f"seed {seed}, {given.seconds:g} s each, logs in {home}", flush=True)
    queued = []
    for turn in range(given.rounds):
        for name in given.scenarios or BY_NAME:
            scenario = BY_NAME[name]
            if scenario.needs and not os.environ.get(scenario.needs):
                print(f"{name:<20} SKIPPED  set {scenario.needs} to the binary of an older build", flush=True)
                continue
            limit = given.timed_jobs if scenario.timed else given.jobs
            queued.append(Job(scenario, binary, home / f"{name}-{turn}", seed + turn, given.seconds, limit))
    for job, result in run_all(queued):
        results.append(result)
        print(f"{result.line()} time={result.seconds:.0f}s cpu={job.cpu_s:.0f}s", flush=True)
        if not result.ok:
            for violation in (result.verdict.violations if result.verdict else [])[:8]:
                print(f"    {violation.kind}: {violation.text[:400]}")
            if result.error:
                print(result.error)
            print(f"    logs: {job.directory}", flush=True)
    report.write(results, given.report or home, seed, given.seconds)
    bad = [result.name for result in results if not result.ok]
    print(
        f"{len(results) - len(bad)} kept every promise, {len(bad)} did "
        f"not{': ' if bad else ''}{', '.join(bad)}"
    )
    print(f"report: {given.report or home}/report.md  ({time.strftime('%H:%M:%S')})")
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
