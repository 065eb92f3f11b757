"""Backups and starts. Their figures are per message, except for `load_definitions`."""

import json
import shutil

from kit.wait import eventually

from ...case import WARREN
from ...clients.channel import TIMEOUT_S
from .management import add_queues
from .row import OWN, Row, Trial

MESSAGES_PER_QUEUE = 100


def fill(trial: Trial, count: int) -> list[str]:
    channel, queues = trial.channel(), [f"q{number}" for number in range(max(1, count // MESSAGES_PER_QUEUE))]
    add_queues(trial, len(queues))
    channel.publish([channel.message(queues[number % len(queues)], number) for number in range(count)])
    channel.client.close()
    return queues


def start(trial: Trial) -> None:
    trial.node.start()
    trial.node.wait_ready()


def stop(trial: Trial) -> None:
    trial.node.process.terminate()
    trial.node.process.wait(TIMEOUT_S)


def restart(trial: Trial, count: int) -> None:
    queues = fill(trial, count)
    for operation in ("start after SIGTERM", "start after SIGKILL"):
        if operation.endswith("SIGKILL"):
            trial.node.kill()
        else:
            stop(trial)
        with trial.measure(operation, count):
            start(trial)
            eventually(trial.channel, "the node accepts clients", TIMEOUT_S).expect(count, *queues)


def load_definitions(trial: Trial, count: int) -> None:
    add_queues(trial, count)
    path = trial.broker.directory / "definitions.json"
    path.write_text(json.dumps(trial.get("/definitions")))
    stop(trial)
    trial.node.variables["WARREN_LOAD_DEFINITIONS"] = str(path)
    with trial.measure("start with unchanged definitions, per queue", count):
        start(trial)
    del trial.node.variables["WARREN_LOAD_DEFINITIONS"]
    trial.channel().expect(0, f"q{count - 1}")


def backup(trial: Trial, count: int) -> None:
    queues, directory = fill(trial, count), trial.broker.directory / trial.vhost
    trial.command("backup", lambda: trial.warren(f"backup {directory}"), count)
    trial.command("compact", lambda: trial.json("compact --wait"), count)
    stop(trial)
    shutil.rmtree(trial.node.data_path)
    with trial.measure("restore and start", count):
        trial.warren(f"restore {directory} --data-dir {trial.node.data_path}")
        start(trial)
        trial.channel().expect(count, *queues)


ROWS = [
    Row("start", 5000, "messages, 100 in each queue", restart, layout=OWN),
    Row("start-load-definitions", 200, "queues", load_definitions, WARREN, layout=OWN),
    Row("backup", 5000, "messages, 100 in each queue", backup, WARREN, layout=OWN),
]
