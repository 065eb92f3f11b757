"""Keeps what a build stores and offers, for the tests of later builds:

    WARREN_BIN=... python -m operations.upgrade NAME [--only KIND]  (in tests/)

writes NAME/stored.tar.xz (a data directory with one of everything), NAME/backup.tar.xz (the same as `warren
backup` copies it), NAME/backup.xz (the same through a pipe), NAME/backlog.tar.xz (body files),
NAME/held.tar.xz (killed in mid-write under an upgrade hold), NAME/paired.tar.xz (a primary and its standby),
NAME/saved.tar.xz (saved transient messages) and NAME/surface.json (commands, flags, settings, routes, fields,
metrics).
A build whose format is new also gets a line in `FORMATS` of `test_stored.py`."""

import argparse
import contextlib
import json
import lzma
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from kit.cluster import find_binary

from . import (
    FOLDER,
    single,
    stored,
    stored_alterations,
    stored_amqp10,
    stored_backlog,
    stored_deduplication,
    stored_events,
    stored_groups,
    stored_held,
    stored_history,
    stored_links,
    stored_parking,
    stored_protocols,
    stored_saved,
    stored_shards,
    stored_standby,
    stored_startup,
    stored_streams,
    stored_takeover,
    stored_timers,
    surface,
)

# The last two leave timers, which must not be due before the node stops.
PARTS = (
    stored,
    stored_links,
    stored_deduplication,
    stored_startup,
    stored_amqp10,
    stored_streams,
    stored_events,
    stored_groups,
    stored_shards,
    stored_takeover,
    stored_history,
    stored_alterations,
    stored_parking,
    stored_timers,
    stored_protocols,
)


def keep_stored(binary: Path, name: str) -> None:
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        # The Erlang cookie serves as the cluster secret.
        cluster = single(binary, directory, secured=False)
        node = cluster.nodes[0]
        node.variables |= stored_startup.FIRST_START | stored_timers.FIRST_START | stored_events.FIRST_START
        cleanup.enter_context(cluster)
        for part in PARTS:
            part.fill(node)
        # After the restart, the federation link replaces its exchange, which would queue a second event.
        for variable in stored_events.FIRST_START:
            del node.variables[variable]
        # A clean shutdown moves streams to segment files. Only a killed node leaves chunks in its log.
        node.restart(*node.options)
        stored_streams.fill_log(node)
        stored_groups.fill_log(node)
        stored_shards.fill_log(node)
        stored_history.fill_log(node)
        stored_alterations.fill_log(node)
        stored_parking.fill_log(node)
        backup = Path(directory) / "backup"
        status, said = node.ask("backup", str(backup))
        assert status == 0, said
        command = [binary, "backup", "-", "--data-dir", node.data_path]
        (FOLDER / name / "backup.xz").write_bytes(lzma.compress(subprocess.check_output(command)))
        node.kill()
        assert stored_streams.halves_in_segments(node) == ["segment"]
        for path, kept in ((node.data_path, "stored"), (backup, "backup")):
            with tarfile.open(FOLDER / name / f"{kept}.tar.xz", "w:xz") as archive:
                archive.add(path, name)


def keep_backlog(binary: Path, name: str) -> None:
    with tempfile.TemporaryDirectory() as directory, single(binary, directory) as cluster:
        node = cluster.nodes[0]
        stored_backlog.fill(node)
        # The restart frees the log, which would add over a gigabyte to the archive.
        node.restart(*node.options)
        stored_backlog.wait_until_small(node)
        node.kill()
        with tarfile.open(FOLDER / name / "backlog.tar.xz", "w:xz") as archive:
            archive.add(node.data_path, name)


def keep_held(binary: Path, name: str) -> None:
    with tempfile.TemporaryDirectory() as directory, single(binary, directory) as cluster:
        stored_held.fill_and_kill(cluster.nodes[0])
        with tarfile.open(FOLDER / name / "held.tar.xz", "w:xz") as archive:
            archive.add(cluster.nodes[0].data_path, name)


def keep_paired(binary: Path, name: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        stored_standby.record(binary, Path(directory), FOLDER / name / "paired.tar.xz")


def keep_saved(binary: Path, name: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        stored_saved.record(binary, Path(directory), FOLDER / name / "saved.tar.xz")


def keep_surface(binary: Path, name: str) -> None:
    words = {"commands": surface.commands(binary) | surface.commands_of_rabbitmq(binary)}
    for section, read in (("metrics", surface.metrics), ("routes", surface.routes)):
        with tempfile.TemporaryDirectory() as directory, single(binary, directory) as cluster:
            words[section] = read(cluster.nodes[0])
    kept = {
        section: {key: ", ".join(sorted(value)) for key, value in names.items()}
        for section, names in words.items()
    }
    kept["settings"] = surface.settings(binary)
    text = json.dumps(kept, indent=1, ensure_ascii=False, sort_keys=True)
    (FOLDER / name / "surface.json").write_text(text + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="upgrade", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("name", help="the version and the commit of the build, such as 0.4.0-b2b2a89")
    kinds = {
        "stored": keep_stored,
        "backlog": keep_backlog,
        "held": keep_held,
        "paired": keep_paired,
        "saved": keep_saved,
        "surface": keep_surface,
    }
    parser.add_argument("--only", choices=kinds)
    given = parser.parse_args()
    binary = find_binary()
    if binary is None:
        sys.exit("no warren binary: set WARREN_BIN")
    (FOLDER / given.name).mkdir(exist_ok=True)
    for kind, keep in kinds.items():
        if given.only in (None, kind):
            keep(binary, given.name)


if __name__ == "__main__":
    main()
