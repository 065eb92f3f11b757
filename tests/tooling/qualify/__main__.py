"""Runs the long suites for a release. After a fix, name the parts that the fix can affect.

`./warren.sh qualify PART -- ARGUMENT...` runs one suite directly, with its own arguments.
"""

import argparse
import os
import sys
from pathlib import Path

from . import parts
from .runner import Refused, Runner

ROOT = Path(__file__).resolve().parents[3]


def main() -> int:
    options = parse_arguments()
    if options.list:
        for part in parts.ALL:
            print(part.name + (" (only on request)" if part.on_request else ""))
            print(*(f"    {command.line}" for command in part.commands), sep="\n")
        return 0
    # Each release starts with an empty table, because it changes PREVIOUS_RELEASE.
    directory = Path(os.environ["WARREN_CACHE"], "qualify", f"after-{os.environ['PREVIOUS_RELEASE']}")
    runner = Runner(ROOT, directory, parts.ALL)
    if options.parts:
        selected = [part for part in parts.ALL if part.name in options.parts]
    else:
        regular = [part for part in parts.ALL if not part.on_request]
        selected = [part for part in regular if options.all or not runner.has_passed(part)]
    if not options.status:
        runner.run(selected)
    print(runner.table())
    return int(not all(map(runner.has_passed, selected)) or (not options.parts and bool(runner.open_parts())))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./warren.sh qualify", description=__doc__)
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help="parts to run again [default: those that have not passed]")
    add("--all", action="store_true", help="also run the parts that passed on an earlier commit")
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
