"""A primary and its standby: stored by one build, and opened by a later one."""

import contextlib
import tarfile
from pathlib import Path

from kit import standby
from kit.cluster import Cluster, Node

from . import single, stored, stored_streams

# Each cluster stores the other's address, so these ports are fixed. `free_port` never returns them.
PRIMARY_PORT, STANDBY_PORT = 19672, 19673
# The standby's data directory is stored twice: with the copied shards in its log, and in a checkpoint.
STANDBYS = ("standby-log", "standby-checkpoint")
PARTS = {stored: 37, stored_streams: 8}


def clusters(binary: Path, directory: Path) -> tuple[Cluster, Cluster]:
    """Returns the primary and the standby, with one node each. Neither is started."""
    east, west = single(binary, directory / "east"), single(binary, directory / "west")
    east.nodes[0].cluster_port, west.nodes[0].cluster_port = PRIMARY_PORT, STANDBY_PORT
    return east, west


def record(binary: Path, directory: Path, target: Path) -> None:
    """Writes an archive with `primary`, its `backup`, and both of `STANDBYS`."""
    east, west = clusters(binary, directory)
    primary: Node = east.nodes[0]
    follower: Node = west.nodes[0]
    with contextlib.ExitStack() as cleanup:
        archive = cleanup.enter_context(tarfile.open(target, "w:xz"))
        cleanup.enter_context(east)
        cleanup.enter_context(west)
        for part in PARTS:
            part.fill(primary)
        standby.pair(east, west, "--max-lag", "1h")
        # The primary's checkpoint now has the pairing, and the standby receives the rest as log entries.
        primary.restart(*primary.options)
        stored_streams.fill_log(primary)
        status, said = primary.ask("backup", str(directory / "backup"))
        assert status == 0, said
        assert standby.succeed(west, "verify")["equal"]
        follower.kill()
        primary.kill()
        archive.add(primary.data_path, "primary")
        archive.add(directory / "backup", "backup")
        archive.add(follower.data_path, "standby-log")
        follower.start()
        follower.wait_ready()
        assert follower.stop() == 0
        archive.add(follower.data_path, "standby-checkpoint")
