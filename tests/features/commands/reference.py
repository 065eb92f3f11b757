"""Generates docs/reference/command-reference.md from the help of a `warren` binary.

Usage: python3 tests/features/commands/reference.py BINARY
"""

import argparse
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/command-reference.md"
COMMON = "Common options"
# The help shows the values of WARREN_* variables and wraps at COLUMNS, so it gets no other variable.
ENVIRONMENT = {"COLUMNS": "100000"}
BUILT_IN = {"help", "-h, --help", "-V, --version"}

INTRODUCTION = """\
# Command reference

<!-- Generated from the binary's help. To update it: python3 tests/features/commands/reference.py BINARY -->

This page lists every `warren` command with its arguments and options. `warren COMMAND --help` prints the same
text, and `warren --version` prints the version. [Command-line tools](commands.md) explains how a command
finds its node, the exit codes, and RabbitMQ's tools such as `rabbitmqctl`.
[Concepts](../start/concepts.md) defines terms such as shard and policy.

In a usage line, replace `<NAME>` with a value. `[NAME]` is optional, `...` can be repeated, and `<A|B>` needs
at least one of its alternatives. `[env: NAME]` names an environment variable that sets the option.
"""
COMMON_INTRODUCTION = """\
These options select the node that a command connects to, the login and the output format. Write them after
the command, as in `warren queues list --output json`. A command accepts them if its section says so.
"""
SETTINGS = """\
Every [setting](configuration.md) is also an option. For example, `--data-dir DIR` sets `data_dir`.
"""


@dataclass(frozen=True)
class Entry:
    """A subcommand, an argument or an option."""

    name: str
    description: str


@dataclass(frozen=True)
class Command:
    """The parsed help of one command."""

    words: tuple[str, ...]
    about: str
    usage: list[str]
    sections: dict[str, list[Entry]]
    epilogue: str

    @property
    def name(self) -> str:
        return " ".join(self.words)


def read_help(binary: Path, words: tuple[str, ...]) -> str:
    """Runs the binary under the name `words[0]`, which its usage lines repeat."""
    arguments = [*words, "--help"]
    return subprocess.check_output(arguments, executable=binary, env=ENVIRONMENT, text=True, timeout=60)


def join(lines: list[str]) -> str:
    """Joins the lines of a description, which may have a list of possible values."""
    text = ""
    for line in lines:
        if line == "Possible values:":
            text = f"{text.removesuffix('.')}. {line}"
        elif line.startswith("- "):
            text += f"<br>{line}"
        else:
            text += f" {line}"
    return re.sub(r"(\[env: \w+)=\]", r"\1]", text.strip())


def parse_entries(block: str) -> list[Entry]:
    """Parses a section, whose descriptions either follow their names or start on the next line."""
    entries = []
    for text in re.split(r"^(?= {2}\S| {6}--)", block, flags=re.MULTILINE):
        if text.strip():
            name, *description = re.split(r"\s{2,}", text.strip())
            if name not in BUILT_IN:
                entries.append(Entry(name, join(description)))
    return entries


def parse(words: tuple[str, ...], text: str) -> Command:
    about, found, rest = text.partition("\nUsage: ")
    if not found:
        raise ValueError(f"the help of `{' '.join(words)}` has no usage line")
    usage, _, rest = rest.partition("\n\n")
    sections, epilogue = {}, ""
    for block in re.split(r"^(?=\S)", rest, flags=re.MULTILINE):
        heading, _, body = block.partition(":\n")
        if body and not epilogue and not heading.startswith("Example"):
            sections[heading] = parse_entries(body)
        else:
            epilogue += block
    lines = [line.strip() for line in usage.splitlines()]
    return Command(words, about.strip(), lines, sections, epilogue.strip())


def walk(binary: Path, words: tuple[str, ...]) -> Iterator[Command]:
    """Yields a command, and then its subcommands, depth first."""
    command = parse(words, read_help(binary, words))
    yield command
    for entry in command.sections.get("Commands", []):
        yield from walk(binary, (*words, entry.name))


def markdown(text: str) -> str:
    """Formats options as code, and escapes what Markdown would interpret outside code spans."""
    parts = re.split(r"(`[^`]*`)", text)
    for index in range(0, len(parts), 2):
        escaped = re.sub(r"([\\*]|<(?!br>))", r"\\\1", parts[index])
        parts[index] = re.sub(r"(?<![\w-])--[a-z][a-z0-9-]*", r"`\g<0>`", escaped)
    return "".join(parts)


def table(heading: str, rows: list[tuple[str, str]]) -> str:
    lines = [(heading, "Description"), ("---", "---"), *rows]
    return "".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |\n" for line in lines)


def entry_table(heading: str, entries: list[Entry]) -> str:
    return table(heading, [(f"`{entry.name}`", markdown(entry.description)) for entry in entries])


def command_table(parent: Command) -> str:
    anchor = "-".join(parent.words)
    entries = parent.sections["Commands"]
    rows = [(f"[`{entry.name}`](#{anchor}-{entry.name})", markdown(entry.description)) for entry in entries]
    return table("Command", rows)


def describe(command: Command, common: list[Entry]) -> Iterator[str]:
    """Yields the Markdown blocks of a command's section."""
    yield f"{'#' * len(command.words)} {command.name}\n"
    yield markdown(command.about.removesuffix(".")) + ".\n"
    yield "```text\n" + "\n".join(command.usage) + "\n```\n"
    is_server = command.name == "warren server"
    sections = dict(command.sections)
    shared = sections.pop(COMMON, [])
    has_common = {entry.name for entry in common} <= {entry.name for entry in shared}
    # A common option is repeated where it differs, for example in its default.
    own = [entry for entry in shared if not (has_common and entry in common)]
    sections["Options"] = sections.get("Options", []) + own
    for heading, entries in sections.items():
        if heading == "Commands":
            yield command_table(command)
        elif entries and (heading == "Options" or not is_server):
            yield entry_table(heading, entries)
    if has_common:
        yield "It accepts the [common options](#common-options).\n"
    if is_server:
        yield SETTINGS
    elif "\n " in command.epilogue:
        yield f"```text\n{command.epilogue}\n```\n"
    elif command.epilogue:
        yield markdown(command.epilogue) + "\n"


def render(binary: Path) -> str:
    """Returns the text of the page."""
    root, *commands = walk(binary.absolute(), ("warren",))
    common = next(command for command in commands if command.name == "warren status").sections[COMMON]
    blocks = [INTRODUCTION, command_table(root), f"## {COMMON}\n", COMMON_INTRODUCTION]
    blocks.append(entry_table("Options", common))
    for command in commands:
        blocks.extend(describe(command, common))
    return "\n".join(blocks)


def main() -> None:
    parser = argparse.ArgumentParser(description="Rewrite docs/reference/command-reference.md.")
    parser.add_argument("binary", type=Path, help="the path of a warren binary")
    PAGE.write_text(render(parser.parse_args().binary), encoding="utf-8")


if __name__ == "__main__":
    main()
