"""Runs load shapes against nodes with 1 GiB of memory and a volume of 2 GiB."""

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path

from kit.cluster import find_binary

from .run import run
from .shape import FULL, MIB, SMALL, draw


def main() -> int:
    parser = argparse.ArgumentParser(prog="shapes", description=__doc__)
    parser.add_argument("--seed", type=int, default=1, help="the first seed [default: 1]")
    parser.add_argument("--seeds", type=int, default=100, help="the number of shapes [default: 100]")
    parser.add_argument("--small", action="store_true", help="use the smaller nodes and loads of CI")
    options, failed = parser.parse_args(), 0
    size = SMALL if options.small else FULL
    for seed in range(options.seed, options.seed + options.seeds):
        shape, started = draw(seed, size), time.monotonic()
        directory = Path(tempfile.mkdtemp(prefix=f"shape-{seed}-"))
        outcome = run(find_binary(), directory, shape, size)
        memory, disk, live = (n // MIB for n in (outcome.peak_memory, outcome.disk_bytes, outcome.live_bytes))
        print(f"{seed}: {shape}")
        print(
            f"  MiB: {memory} memory, {disk} disk, {live} live; {time.monotonic() - started:.0f} s",
            flush=True,
        )
        if outcome.failures:
            failed += 1
            print(f"  FAILED: {'; '.join(outcome.failures)}. The logs are in {directory}", flush=True)
        else:
            shutil.rmtree(directory)
    print(f"{options.seeds - failed} shapes passed, {failed} failed")
    return 1 if failed else 0


sys.exit(main())
