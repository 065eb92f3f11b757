"""Reads the list of problems with `warren doctor`, and runs the remedies that it prints."""

import contextlib
import json
import re
import shlex
import threading
from concurrent.futures import ThreadPoolExecutor

from kit.wait import eventually


def listed(node):
    """The problems by kind."""
    return {problem["kind"]: problem for problem in json.loads(node.ask("doctor", "--output", "json")[1])}


def reported(node, kind, text=""):
    """Waits for a problem whose summary contains `text`, and returns it."""

    def probe():
        found = listed(node)
        assert kind in found and text in found[kind]["trouble"], found
        return found[kind]

    return eventually(probe, f"{node.name} reports {kind} with {text!r}", 60, 0.2)


def cleared(node, *kinds, text="", timeout_s=90):
    """Waits until no problem of these kinds has a summary that contains `text`."""

    def probe():
        found = listed(node)
        assert "query_failed" not in found, found
        assert not any(text in found[kind]["trouble"] for kind in found.keys() & kinds), found
        return True

    eventually(probe, f"{node.name} no longer reports {kinds}", timeout_s, 0.2)


def commands(problem, **values):
    """The commands in a remedy, each as a list of words, with `values` in place of the words in capitals."""
    lines = re.findall(r"`((?:warren|rabbitmq)[^`]*)`", problem["cure"])
    assert lines, problem
    return [[values[word] if word.isupper() else word for word in shlex.split(line)] for line in lines]


def run(node, command):
    """Runs a `warren` command, again if it meets an election."""

    def probe():
        status, output = node.ask(*command[1:])
        assert status == 0, output
        return True

    eventually(probe, f"{command} succeeds", 60, 0.5)


def fix(node, kind, text="", **values):
    """Waits for a problem, runs every command of its remedy, and waits until the problem has cleared."""
    for command in commands(reported(node, kind, text), **values):
        run(node, command)
    cleared(node, kind)


@contextlib.contextmanager
def while_repeating(action):
    """Repeats `action` in the background, for a problem that needs traffic."""
    done = threading.Event()

    def repeat():
        while not done.wait(0.05):
            action()

    with ThreadPoolExecutor() as pool:
        repeating = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        repeating.result()
