"""`python -m applications warren|rabbitmq DIRECTORY`, in `tests/`: prints the incidents of a rolling restart.

The new directory receives the logs. `kit/rabbitmq.py` describes how RabbitMQ is installed.
"""

import argparse
from pathlib import Path

from kit.cluster import find_binary

from . import brokers, clients, ledger
from .scenario import Scenario

parser = argparse.ArgumentParser(prog="python -m applications", description=__doc__)
parser.add_argument("broker", choices=["warren", "rabbitmq"])
parser.add_argument("directory", type=Path)
arguments = parser.parse_args()
if tool := clients.missing_tool():
    parser.error(f"{tool} is missing: run `tests/setup/install.sh applications`")
directory = arguments.directory.resolve()
directory.mkdir(parents=True)
is_warren = arguments.broker == "warren"
broker = brokers.Warren(find_binary(), directory) if is_warren else brokers.RabbitMQ(directory)
with broker, Scenario(broker, directory, restarts_stalled_clients=not is_warren) as scenario:
    run = scenario.run()
(directory / "incidents.log").write_text(ledger.details(run))
print(ledger.table(run))
