"""The operations and the fault that the chaos suite and the soak share. Each asserts that it took effect."""

import os
import subprocess
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from ..cluster import Node
from ..wait import eventually

# Longer than every timeout that a partition starts.
LONG_PARTITION_S = 35.0
TIMEOUT_S = 120.0
POLL_S = 0.5

# The commands that drain a node, each with the one that ends the drain.
DRAINS = {
    "warren nodes drain": ("nodes drain {node}", "nodes undrain {node}"),
    "rabbitmq-upgrade drain": ("rabbitmq-upgrade drain", "rabbitmq-upgrade revive"),
}


def get(node: Node, path: str) -> Any:
    return node.http(path, 20.0)


def metadata_leader(observer: Node) -> str:
    """Waits until the observer knows a metadata leader, and returns its name."""

    def probe() -> str | None:
        return next((one["name"] for one in get(observer, "/api/nodes") if one["metadata_leader"]), None)

    return str(eventually(probe, f"{observer.name} knows a metadata leader", TIMEOUT_S, POLL_S))


def wait_until_leading_nothing(node: Node, observer: Node) -> None:
    """Waits until other nodes lead all shards and the metadata group."""

    def probe() -> bool:
        return all(group["leader"] not in (None, node.name) for group in get(observer, "/api/warren/shards"))

    eventually(probe, f"other nodes have replaced {node.name} as leader", TIMEOUT_S, POLL_S)


def wait_for_preferred_leaders(node: Node) -> None:
    """Waits until every shard has its preferred leader, and the node is one of them."""

    def probe() -> bool:
        shards = [group for group in get(node, "/api/warren/shards") if group["shard"] is not None]
        leaders = [shard["leader"] for shard in shards]
        assert node.name in leaders and leaders == [shard["preferred"] for shard in shards], shards
        return True

    eventually(probe, f"leadership has returned to {node.name}", TIMEOUT_S, POLL_S)


def drain(kind: str, node: Node, binary: Path, data: Path) -> None:
    """Runs one of `DRAINS` on the node's host, ends the drain, and waits until its leaderships return."""

    def run(command: str) -> None:
        variables = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
        done = subprocess.run(
            [binary, *command.format(node=node.name).split()],
            env=variables | {"WARREN_DATA_DIR": str(data)},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, f"{done.args} exited with {done.returncode}: {done.stdout}{done.stderr}"

    begin, end = DRAINS[kind]
    wait_for_preferred_leaders(node)
    run(begin)
    wait_until_leading_nothing(node, node)
    run(end)
    wait_for_preferred_leaders(node)


def partition_metadata_leader(
    leader: Node, peer: Node, partition: AbstractContextManager[None], meanwhile: Callable[[], None]
) -> None:
    """Keeps the partition for at least `LONG_PARTITION_S`, and calls `meanwhile` before it heals."""
    assert metadata_leader(peer) == leader.name, f"{leader.name} is no longer the metadata leader"
    with partition:
        until_s = time.monotonic() + LONG_PARTITION_S
        wait_until_leading_nothing(leader, peer)
        meanwhile()
        time.sleep(max(0, until_s - time.monotonic()))
        running = {one["name"]: one["running"] for one in get(peer, "/api/nodes")}
        assert not running[leader.name], f"{peer.name} still reaches {leader.name}"
