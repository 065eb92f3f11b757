"""Compares Warren with RabbitMQ 4.3. Exits with 1 if a difference is not on the list in accepted/."""

import argparse
import contextlib
import re
import sys
import tempfile
import time
from pathlib import Path

from kit import rabbitmq
from kit.cluster import find_binary

from . import page, part, recording
from .brokers import Broker, running_warren
from .comparison import Comparison
from .difference import Difference
from .part import Steps
from .shrink import shrink


def main() -> int:
    options = parse_arguments()
    if options.docs:
        page.PATH.write_text(page.render())
        return 0
    results = [compare(name, options) for name in options.parts or part.names()]
    print(*results, sep="\n")
    if not any(result.cases for result in results):
        sys.exit("no case was selected")
    return int(any(result.unlisted for result in results))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./warren.sh qualify compare --", description=__doc__)
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help=f"[default: {' '.join(part.names())}]")
    add("--seeds", type=seed_range, metavar="FIRST[:END]", help="run only these seeds; END is excluded")
    add("--only", default="", metavar="REGEX", help="run only the cases with a matching name")
    add("--shrink", type=float, default=60, metavar="SECONDS", help="limit per difference [default: 60]")
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--record", action="store_true", help="also save RabbitMQ's responses for CI")
    mode("--replay", action="store_true", help="use the recordings instead of a live RabbitMQ")
    mode("--docs", action="store_true", help="only regenerate docs/rabbitmq/compatibility.md")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(part.names()):
        parser.error(f"unknown part: {', '.join(sorted(unknown))}")
    if options.record and (options.seeds is not None or options.only):
        parser.error("--record saves whole parts, so it cannot be combined with --seeds or --only")
    return options


def seed_range(text: str) -> range:
    first, _, end = text.partition(":")
    return range(int(first), int(end) if end else int(first) + 1)


def compare(name: str, options: argparse.Namespace) -> Comparison:
    comparison = Comparison(name)
    selected = comparison.part
    cases = selected.recorded_cases() if options.seeds is None else selected.seeded_cases(options.seeds)
    cases = {case: steps for case, steps in cases.items() if re.search(options.only, case)}
    if not cases:
        return comparison
    binary = find_binary() or sys.exit("no warren binary: run ./warren.sh build, or set WARREN_BIN")
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="warren-compare-")))
        ours = stack.enter_context(running_warren(binary, directory / "warren", selected.warren_options))
        if options.replay:
            comparison.replay(ours, cases, recording.load(name, cases))
            print(*comparison.unlisted, sep="\n")
        else:
            theirs = stack.enter_context(rabbitmq.running(directory / "rabbitmq", selected.rabbitmq_settings))
            run_live(comparison, theirs, ours, cases, options)
    if options.seeds is None and not options.only:
        for text in comparison.unused():
            print(f"{name}: listed, but not observed: {text}")
    return comparison


def run_live(
    comparison: Comparison,
    theirs: rabbitmq.RabbitMQ,
    ours: Broker,
    cases: dict[str, Steps],
    options: argparse.Namespace,
) -> None:
    version, observations, shrunk = theirs.version(), {}, set()
    for case, steps in cases.items():
        expected, observed = comparison.observe_both(theirs, ours, case, steps)
        if options.record:
            observations[case] = expected
        unlisted = comparison.add(case, steps, expected, observed)
        for difference in unlisted:
            print(difference, flush=True)
        if unlisted and options.shrink and case.startswith("seed-") and unlisted[0].kind not in shrunk:
            shrunk.add(unlisted[0].kind)
            print_shrunk(Comparison(comparison.name), theirs, ours, steps, unlisted[0], options.shrink)
    if options.record:
        recording.save(comparison.name, version, cases, observations)


def print_shrunk(
    comparison: Comparison, theirs: Broker, ours: Broker, steps: Steps, difference: Difference, limit_s: float
) -> None:
    deadline = time.monotonic() + limit_s

    def fails(candidate: Steps) -> bool:
        nonlocal difference
        if time.monotonic() > deadline:
            return False
        # Neither broker waits for the other's result, because a difference is likely.
        expected, observed = comparison.observe(theirs, candidate), comparison.observe(ours, candidate)
        for found in comparison.add(difference.case, candidate, expected, observed):
            if found.kind == difference.kind:
                difference = found
                return True
        return False

    smallest = shrink(steps, fails, comparison.part.simpler)
    print(f"shrunk from {len(steps)} to {len(smallest)} steps:")
    print(*(f"    {step!a}," for step in smallest), difference, sep="\n", flush=True)


if __name__ == "__main__":
    sys.exit(main())
