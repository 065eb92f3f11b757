"""`python -m protocols.applications warren|rabbitmq DIRECTORY`, in `tests/`: lists a restart's incidents.

The new directory receives the logs. `kit/rabbitmq.py` describes how RabbitMQ is installed.
"""

import argparse
import sys
from pathlib import Path

from kit.cluster import find_binary

from . import brokers, clients, health, incidents
from .scenario import Scenario

parser = argparse.ArgumentParser(prog="python -m protocols.applications", description=__doc__)
parser.add_argument("broker", choices=["warren", "rabbitmq"])
parser.add_argument("directory", type=Path)
parser.add_argument(
    "--healthy",
    type=float,
    metavar="SECONDS",
    help="restart no node, and fail if an alert fires or doctor reports a problem of the applications",
)
arguments = parser.parse_args()
if arguments.healthy is not None and arguments.broker != "warren":
    parser.error("--healthy needs the broker warren")
if tool := clients.missing_tool():
    parser.error(f"{tool} is missing: run `tests/tooling/setup/install.sh applications`")
directory = arguments.directory.resolve()
directory.mkdir(parents=True)
is_warren = arguments.broker == "warren"
broker = brokers.Warren(find_binary(), directory) if is_warren else brokers.RabbitMQ(directory)
with broker, Scenario(broker, directory, restarts_stalled_clients=not is_warren) as scenario:
    scenario.start()
    if arguments.healthy is not None:
        reported = health.watch(broker.nodes, directory, arguments.healthy)
        print("problems of the applications:", reported.problems or "none")
        print("other problems:", reported.other_problems or "none")
        print("alerts:", ", ".join(sorted(reported.alerts)) or "none")
        # Applications that have stopped would raise nothing either.
        scenario.wait_for_progress()
        sys.exit(1 if reported.problems or reported.alerts else 0)
    run = scenario.restart_nodes()
(directory / "incidents.log").write_text(incidents.details(run))
print(incidents.table(run))
