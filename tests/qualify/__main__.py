"""Builds the packages and runs the long suites on them. A rerun repeats only the parts that did not pass."""

import argparse
import os
import sys
from pathlib import Path

from . import parts
from .runner import Refused, Runner

ROOT = Path(__file__).resolve().parents[2]


def main() -> int:
    options = parse_arguments()
    if options.list:
        for part in parts.ALL:
            print(part.name + (" (only on request)" if part.on_request else ""))
            print(*(f"    {command.line}" for command in part.commands), sep="\n")
        return 0
    runner = Runner(ROOT, Path(os.environ["WARREN_CACHE"], "qualify"), parts.ALL)
    names = options.parts or [part.name for part in parts.ALL if not part.on_request]
    selected = [part for part in parts.ALL if part.name in names]
    if not options.status:
        runner.run(selected)
    print(runner.table())
    return int(not all(map(runner.has_passed, selected)) or (not options.parts and bool(runner.open_parts())))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./warren.sh qualify", description=__doc__)
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help="[default: all, except those that run only on request]")
    add("--list", action="store_true", help="list the parts and their commands")
    add("--status", action="store_true", help="print the table without running anything")
    options = parser.parse_args()
    if unknown := set(options.parts) - {part.name for part in parts.ALL}:
        parser.error(f"unknown part: {', '.join(sorted(unknown))}")
    return options


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Refused as refusal:
        print(f"failed to qualify: {refusal}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        print("interrupted; run the command again to resume", file=sys.stderr)
        sys.exit(130)
