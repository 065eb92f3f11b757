"""Runs benchmarks on builds of Warren, RabbitMQ and NATS in turn, and prints Markdown tables.

Exits with 1 if a run fails, for example because a message was lost. A missed target does not fail.
With --compare, it also exits with 1 if the second build is worse than the first.
"""

import argparse
import os
import resource
import signal
import sys
import tempfile
from fnmatch import fnmatchcase
from pathlib import Path

from .brokers.broker import KINDS, Contender
from .brokers.pool import Pool
from .brokers.tools import Tools
from .case import Case
from .cases import GROUPS
from .regressions import Comparison, compare
from .report import machine, table
from .runner import Plan, Results, run_cases


def positive(text: str) -> float:
    if not float(text) > 0:
        raise argparse.ArgumentTypeError("expected a positive number")
    return float(text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m benches", description=__doc__)
    add = parser.add_argument
    add("cases", nargs="*", help="groups, cases or shell patterns; without any, lists them")
    add("--warren", nargs="+", type=Path, default=[], help="binaries, the baseline first [env: WARREN_BIN]")
    add("--brokers", nargs="+", choices=KINDS, default=["warren"], help="[default: warren]")
    add("--runs", type=int, help="runs of each case [default: the case's]")
    add("--seconds", type=positive, help="duration of a run, after its warm-up [default: the case's]")
    add("--scale", type=positive, default=1.0, help="factor for counts and sizes [default: 1]")
    add("--results", type=Path, help="directory that keeps each run; only missing runs are made")
    add("--print-only", action="store_true", help="print the runs in --results, and run nothing")
    add("--compare", action="store_true", help="list the figures in which the second of two builds is worse")
    add("--accept", nargs="+", default=[], metavar="CASE", help="cases that may be worse in --compare")
    options = parser.parse_args()
    if not options.warren and (binary := os.environ.get("WARREN_BIN")):
        options.warren = [Path(binary)]
    if options.cases and not options.warren:
        parser.error("give --warren or set WARREN_BIN: the binary also generates the load")
    for path in options.warren:
        if not path.is_file():
            parser.error(f"no such file: {path}")
    if options.compare and (len(set(options.warren)) != 2 or options.brokers != ["warren"]):
        parser.error("--compare needs two binaries in --warren, and no other broker")
    if options.compare and options.print_only:
        parser.error("--compare repeats runs, so it cannot be combined with --print-only")
    if options.runs is not None and options.runs < 1:
        parser.error("--runs must be positive")
    for pattern in [*options.cases, *options.accept]:
        if not select([pattern]):
            parser.error(f"no case matches '{pattern}': run without arguments for a list")
    return options


def select(patterns: list[str]) -> dict[str, list[Case]]:
    def is_selected(group: str, case: Case) -> bool:
        return any(pattern == group or fnmatchcase(case.name, pattern) for pattern in patterns)

    groups = {group: [case for case in cases if is_selected(group, case)] for group, cases in GROUPS.items()}
    return {group: cases for group, cases in groups.items() if cases}


def print_list() -> None:
    for group, cases in GROUPS.items():
        print(group)
        for case in cases:
            print(f"  {case.name:<31} {case.title} [{', '.join(case.brokers)}]")


def main() -> None:
    options = parse_options()
    if not options.cases:
        return print_list()
    builds = [Contender.build(path) for path in options.warren if "warren" in options.brokers]
    others = [Contender(kind, KINDS[kind]) for kind in options.brokers if kind != "warren"]
    plan = Plan(
        [*builds, *others],
        options.runs,
        options.seconds,
        options.scale,
        builds[0] if options.compare else None,
    )
    groups, failures = select(options.cases), []
    cases = [case for group in groups.values() for case in group if plan.contenders_of(case)]
    if not cases:
        sys.exit("the selected cases do not run on the selected brokers")
    results, comparison = Results(plan, options.results), Comparison()
    if not options.print_only:
        # Stops the brokers and deletes their data on SIGTERM too.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
        files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        print(machine(), flush=True)
        with tempfile.TemporaryDirectory(prefix="warren-benches-") as directory:
            with Pool(Tools(Path(directory), options.warren[-1].resolve())) as pool:
                failures = run_cases(cases, plan, pool, results)
                if options.compare:
                    comparison = compare(cases, plan, pool, results, options.results)
    for group, selected in groups.items():
        if text := table(selected, plan, results):
            print(f"\n## {group}\n\n{text}")
    if options.compare:
        print(f"\n## Comparison with {builds[0].name}\n\n{comparison.text()}")
        accepted = {case.name for group in select(options.accept).values() for case in group}
        failures += comparison.failures(accepted)
    if failures:
        sys.exit("\n".join(failures))


main()
