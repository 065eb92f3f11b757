"""The binaries of earlier releases, which `tests/operations/upgrade/release.sh` builds from git history."""

import os
from pathlib import Path

from .cluster import Cluster

# Earlier releases are built unoptimized. With the default of 16 shards, their nodes count as slow on a busy
# machine, and a slow node leads nothing for minutes.
SHARDS = 3


def release_binary(commit):
    cache = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))
    return cache / "releases" / commit / "warren"


def switch(node, binary):
    """Restarts a node with another build."""
    node.cluster.binary = Path(binary)
    node.restart()


def small_cluster(binary, directory, size=3, secured=True):
    """Returns a cluster with `SHARDS` shards, for a rolling upgrade. It is not started."""
    cluster = Cluster(binary, directory, size, secured)
    for node in cluster.nodes:
        node.variables["WARREN_SHARDS"] = str(SHARDS)
    return cluster


def open_cluster(binary, directory, size):
    """Like `small_cluster`, but without credentials, and with cluster ports that listen beyond loopback."""
    cluster = small_cluster(binary, directory, size, secured=False)
    for node in cluster.nodes:
        node.advertised, node.cluster_host = node.cluster_address, "0.0.0.0"
    return cluster
