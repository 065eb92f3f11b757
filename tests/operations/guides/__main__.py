"""Starts the hosts, for trying the guides by hand. In tests/, as root:

    WARREN_BIN=… python -m operations.guides DIRECTORY [LAST_PAGE]

It runs the guides up to LAST_PAGE and prints their output. Until it is stopped,
`DIRECTORY/on HOST SCRIPT` then runs a script on a host.
"""

import signal
import sys
from pathlib import Path

from kit.cluster import find_binary

from .hosts import Lab
from .incidents import prepare
from .pages import ORDER, Reader, steps

directory = Path(sys.argv[1]).resolve()
directory.mkdir()
with Lab(find_binary(), directory) as lab:
    lab.write_launcher(directory / "on")
    reader = Reader(lab, patience_s=90)
    for page in ORDER[: ORDER.index(sys.argv[2]) + 1] if sys.argv[2:] else ():
        for step in steps(page):
            prepare(lab, step)
            for status, output in reader.perform(step):
                verdict = "ok" if step.accepts(status, output) else "UNEXPECTED"
                print(f"=== {verdict}: {step}--- exit status {status}\n{output}", flush=True)
    print("the hosts are running", flush=True)
    signal.pause()
