"""Runs every feature under faults for a long time. Exits with 1 if a message is lost or a resource leaks."""

import argparse
import random
import re
import shutil
import signal
import sys
import tempfile
import traceback
from pathlib import Path

from kit.cluster import find_binary

from . import faults, firewall, report
from .deployment import Deployment
from .run import Plan, Run

UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86400}
# In a shorter run, logs and caches are still filling after the warm-up.
GROWTH_DURATION_MIN_S = 3600


def main() -> int:
    options = parse_arguments()
    kinds = list(options.fault or faults.IMPACTS)
    if faults.PARTITION in kinds and (reason := firewall.isolate()):
        if options.fault:
            sys.exit(f"the fault 'partition' {reason}")
        print(f"SKIPPED: the fault 'partition' {reason}")
        kinds.remove(faults.PARTITION)
    plan = Plan(options.duration, options.fault_interval, options.rate, options.seed, tuple(kinds))
    binary = find_binary() or sys.exit("no warren binary: run ./warren.sh build, or set WARREN_BIN")
    directory = Path(tempfile.mkdtemp(prefix="warren-soak-", dir=options.directory))
    print(f"seed {plan.seed}, {plan.duration_s:.0f} s, {binary}; logs and samples in {directory}", flush=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    failures = []
    with Deployment(binary, directory, is_isolated=faults.PARTITION in kinds) as deployment:
        deployment.start()
        run = Run(deployment, plan)
        try:
            run.run()
        except Exception:
            failures.append(traceback.format_exc())
        report.print_messages(run)
    growing = report.print_growth(run)
    judges_growth = plan.duration_s >= GROWTH_DURATION_MIN_S
    if judges_growth:
        failures += growing
    if failures:
        print("", *failures, f"soak FAILED; the nodes' logs and data are in {directory}", sep="\n")
        return 1
    for node in deployment.nodes.values():
        shutil.rmtree(node.data_path)
    print(
        "\nsoak passed" + ("" if judges_growth else ", but growth is checked only in runs of an hour or more")
    )
    return 0


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./warren.sh qualify soak --", description=__doc__)
    add = parser.add_argument
    add("--duration", type=duration, default="1h", help="such as 10m or 3d [default: 1h]")
    add("--fault-interval", type=duration, default="3m", help="time between two faults [default: 3m]")
    add("--fault", action="append", choices=faults.IMPACTS, help="fault to inject; repeatable [default: all]")
    add("--rate", type=int, default=100, help="messages per second and workload [default: 100]")
    add("--seed", type=int, default=random.randrange(2**31), help="seed of the faults [default: random]")
    add("--directory", default="/var/tmp", help="parent directory of the nodes' data [default: /var/tmp]")
    options = parser.parse_args()
    if options.fault_interval >= options.duration:
        parser.error("--fault-interval must be shorter than --duration, or no fault would occur")
    if options.rate < 10:
        parser.error("--rate must be at least 10")
    return options


def duration(text: str) -> float:
    if not (found := re.fullmatch(r"([1-9]\d*)([smhd])", text)):
        raise argparse.ArgumentTypeError(f"'{text}' is not a duration such as 90s, 10m, 1h or 3d")
    return int(found[1]) * UNITS_S[found[2]]


if __name__ == "__main__":
    sys.exit(main())
