"""RabbitMQ's command-line tools: a script with every command, and seeded changes to users and policies."""

import contextlib
import json
import random
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from kit.http import http

from ..brokers import Broker
from ..difference import Difference, as_text, diff
from ..part import Part, Steps
from .scene import scene

LINES = Path(__file__).with_name("script.txt").read_text().splitlines()
SCRIPT = [" ".join(line.split()) for line in LINES if line and not line.startswith("#")]
TOOLS = ("ctl", "diagnostics", "queues", "streams", "upgrade", "plugins")
# These rows cannot be paired by position, even when both brokers happen to list the same number of them.
UNNAMED_ROWS = ("list_channels ", "list_consumers -p ")
# The seeded cases create and delete these two objects, so each change also runs when its object is missing.
CHANGES = (
    "add_vhost seeded",
    "delete_vhost seeded",
    "add_user bob secret",
    "delete_user bob",
    "change_password bob other",
    "authenticate_user bob secret",
    "set_user_tags bob policymaker",
    "set_permissions -p seeded bob a b c",
    "set_permissions -p seeded bob ( b c",
    "clear_permissions -p seeded bob",
    "set_topic_permissions -p seeded bob amq.topic a b",
    "clear_topic_permissions -p seeded bob",
    """set_policy -p seeded p ^a '{"message-ttl":5}'""",
    """set_policy -p seeded p ^a '{"misspelt":5}'""",
    "clear_policy -p seeded p",
    """set_vhost_limits -p seeded '{"max-queues":1}'""",
    "clear_vhost_limits -p seeded",
    "list_user_permissions bob",
    "list_permissions -p seeded",
    "list_policies -p seeded",
)


class Commands(Part):
    recorded_seeds = range(3)
    unit = "commands"

    def fixed_cases(self) -> dict[str, Steps]:
        return {"names": [f"names {tool} help" for tool in TOOLS], "script": SCRIPT}

    def generate(self, seed: int) -> Steps:
        generator = random.Random(seed)
        changes = generator.sample([CHANGES[0], CHANGES[2]], 2 - seed % 3) + generator.choices(CHANGES, k=14)
        return [f"text ctl {change}" for change in changes]

    def observe(self, broker: Broker, steps: Steps, expected: Any) -> Any:
        observed: dict[str, Any] = {}
        variables = {"node": broker.node_name, "amqp_port": broker.amqp_port}
        with scene(broker) if steps == SCRIPT else contextlib.nullcontext():
            variables["pid"] = http(broker, "GET", "/nodes")[1][0].get("os_pid")
            for step in steps:
                key = step.split(" ", 1 if step.startswith("names") else 2)[-1]
                while key in observed:
                    key += " (again)"
                mode, tool, *arguments = shlex.split(
                    re.sub(r"\{(\w+)\}", lambda name: str(variables[name[1]]), step)
                )
                program = "rabbitmqctl" if tool == "ctl" else f"rabbitmq-{tool}"
                if mode == "names":
                    observed[key] = known_commands(broker, program, expected and expected[key])
                else:
                    observed[key] = run(broker, mode, program, arguments)
        for path in ("/vhosts/seeded", "/users/bob"):
            http(broker, "DELETE", path)
        return observed

    def differences(self, steps: Steps, rabbitmq: Any, warren: Any) -> Iterator[Difference]:
        for command, theirs in rabbitmq.items():
            ours = warren[command]
            if theirs.get("exit") != ours.get("exit"):
                yield Difference(f"{command}.exit", theirs["exit"], ours["exit"])
            elif command.startswith(UNNAMED_ROWS) and "out" in theirs:
                if in_order(theirs) != in_order(ours):
                    yield Difference(f"{command}.out", theirs["out"], ours["out"])
            else:
                yield from diff(in_order(theirs), in_order(ours), command)

    def count(self, observation: Any) -> int:
        return len(observation)


def known_commands(broker: Broker, program: str, names: dict[str, bool] | None) -> dict[str, bool]:
    """Warren's help omits unsupported commands, so it is asked about each name in RabbitMQ's."""
    if names is None:
        return dict.fromkeys(
            re.findall(r"^   (\w+) ", broker.tool(program, "help").stdout, re.MULTILINE), True
        )
    return {name: broker.tool(program, "help", name).returncode == 0 for name in names}


def run(broker: Broker, mode: str, program: str, arguments: list[str]) -> dict[str, Any]:
    done = broker.tool(
        program, "-q", *arguments, *(["--formatter", "json"] if mode in ("json", "shape") else [])
    )
    if done.returncode or mode == "exit":
        return {"exit": done.returncode}
    text = re.sub(rf"\b{re.escape(broker.node_name)}\b", "NODE", done.stdout)
    if mode == "text":
        return {"exit": 0, "out": sorted(filter(None, text.splitlines()))}
    try:
        value = json.loads(text)
    except ValueError:
        return {"exit": 0, "out": "not JSON"}
    if mode == "shape":
        return {"exit": 0, "out": shape(value)}
    return {"exit": 0, "out": value}


def in_order(result: dict[str, Any]) -> dict[str, Any]:
    return {
        key: sorted(value, key=row_key) if isinstance(value, list) else value for key, value in result.items()
    }


def row_key(row: Any) -> tuple[str, str]:
    return row.get("name", "") if isinstance(row, dict) else "", as_text(row)


def shape(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: shape(field) for key, field in value.items()}
    return [shape(item) for item in value[:1]] if isinstance(value, list) else type(value).__name__


PART = Commands()
