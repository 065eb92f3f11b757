"""What programs can use of a build, read off the running binary.

Everything has a name and words that belong to it: a command its flags, a request its status and the fields of
the answer, a metric its labels. A later build may add names and words; it must not lack one."""

import os
import re
import subprocess
import urllib.request
from collections import defaultdict
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from kit.cluster import Node

from .routes import METRICS, answers, busy

Words = dict[str, set[str]]

# RabbitMQ's programs that the binary stands for.
PROGRAMS = (
    "rabbitmqctl", "rabbitmq-diagnostics", "rabbitmq-plugins", "rabbitmq-queues", "rabbitmq-streams",
    "rabbitmq-upgrade",
)  # fmt: skip

# Settings whose built-in value is another one on each machine.
LOCAL = {"data_dir", "node_name", "cluster_advertise"}


def run(binary: Path, *arguments: str, variables: dict[str, str] | None = None) -> str:
    """What a command of the binary prints; a failure says why."""
    clean = {key: value for key, value in os.environ.items() if not key.startswith(("WARREN_", "RABBITMQ_"))}
    # Help texts are wrapped where some of the tests' dependencies are built in, too: not at this width.
    clean["COLUMNS"] = "10000"
    done = subprocess.run(
        [binary, *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        env=clean | (variables or {}),
    )
    assert done.returncode == 0, f"{' '.join(arguments)}: {done.stderr}"
    return done.stdout


def commands(binary: Path, command: tuple[str, ...] = ()) -> Words:
    """Each command with its flags, their choices (`--output=json`) and the variables that its help names."""
    text = run(binary, *command, "--help")
    found = {" ".join(("warren", *command)): set(flags(text))}
    _, _, listed = text.partition("\nCommands:\n")
    for name in re.findall(r"^  ([a-z][a-z-]*)", listed.partition("\n\n")[0], re.MULTILINE):
        if name != "help":
            found |= commands(binary, (*command, name))
    return found


def commands_of_rabbitmq(binary: Path) -> Words:
    """Each command of RabbitMQ's programs with its flags."""
    called = [
        (program, command)
        for program in PROGRAMS
        for command in re.findall(r"^   (\w+) ", run(binary, program, "help"), re.MULTILINE)
    ]
    with ThreadPoolExecutor(4) as pool:
        texts = pool.map(lambda call: run(binary, call[0], "help", call[1]), called)
        return {" ".join(call): set(flags(text)) for call, text in zip(called, texts, strict=True)}


def flags(text: str) -> Iterator[str]:
    """The flags, choices and variables in a help text."""
    flag = ""
    for line in text.splitlines():
        if match := re.match(r"\s+(-\w)?(?:, )?(--[\w-]+)?(?: <(.+?)>)?(?:\s|$)", line):
            short, long, value = match.groups()
            flag = long or short or flag
            yield from filter(None, (short, long))
            if flag and value and re.fullmatch(r"[a-z_]+(\|[a-z_]+)+", value):
                yield from choices(flag, value.split("|"))
        if listed := re.search(r"\[possible values: (.+?)\]", line):
            yield from choices(flag, listed[1].split(", "))
        if explained := re.match(r"\s+- ([\w-]+): ", line):
            yield from choices(flag, [explained[1]])
        yield from re.findall(r"\b(?:WARREN|RABBITMQ)_[A-Z_]+\b", line)


def choices(flag: str, values: Iterable[str]) -> Iterator[str]:
    """The values of a flag, or of an argument that has no flag."""
    return (f"{flag}={value}" if flag else value for value in values)


def settings(binary: Path, *arguments: str, variables: dict[str, str] | None = None) -> dict[str, str]:
    """Each TOML key of the server with the value that it has then, as TOML."""
    text = run(binary, "server", "--check-config", *arguments, variables=variables)
    pairs = (line.rpartition("  # ")[0].split(" = ", 1) for line in text.splitlines())
    return {key: value for key, value in pairs if key not in LOCAL}


def routes(node: Node) -> Words:
    """Each request that a new node knows; those that it grants, with the status and the fields of the
    answer."""
    return {
        request: {str(status), *fields(answer)} if status < 400 else set()
        for request, status, answer in answers(node)
        if status not in (404, 405)
    }


def fields(answer: Any, path: str = "") -> set[str]:
    """The paths of all fields in it: `[].owner.name` is one in the elements of a list."""
    if isinstance(answer, dict):
        below = {f"{path}.{key}" if path else key: value for key, value in answer.items()}
        return set(below).union(*(fields(value, key) for key, value in below.items()))
    if isinstance(answer, list):
        return set().union(*(fields(value, f"{path}[]") for value in answer))
    return set()


def metrics(node: Node) -> Words:
    """Each metric of each page with its labels, while clients are connected and links run."""
    found: Words = defaultdict(set)
    with busy(node):
        for page in METRICS:
            with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics_port}{page}", timeout=20) as answer:
                text = answer.read().decode()
            for name, labels in re.findall(r"^(\w+)(?:\{(.*)\})? ", text, re.MULTILINE):
                found[f"{page.partition('?')[0]} {name}"].update(re.findall(r'(\w+)="', labels))
    return dict(found)
