"""Nodes are lost permanently, and the cluster rebuilds their replicas without an operator."""

import time
from typing import Any

from kit.cluster import Node
from kit.plain import operations
from kit.plain.checks import Impact
from kit.wait import eventually

from . import plain
from .run import World

REPAIR_DELAY_S = 15
COPIES = 3
TIMEOUT_S = 300.0


def lose_two(world: World) -> None:
    """Five nodes permanently lose two, one after the other, and repair themselves."""
    first = plain.metadata_leader(world)
    held = {node: _shards_on(world, node) for node in world.lab.nodes}
    second = max(world.lab.others(first), key=lambda node: len(held[node] & held[first]))
    exposed = held[first] & held[second]
    assert exposed, f"{first} and {second} share no shard"
    world.note(f"without repairs, shards {sorted(exposed)} would lose their majority")
    _lose(world, first, "permanent loss of the metadata leader", is_silent=False)
    _lose(world, second, "permanent loss of a silent node", is_silent=True)


def _lose(world: World, victim: Node, kind: str, is_silent: bool) -> None:
    lab = world.lab
    with plain.plain_round(world, kind, victim, Impact.FAILURE) as clients:
        held, lost_at = _shards_on(world, victim), time.monotonic()
        if is_silent:
            # The other nodes then get no refusal, as after a power cut.
            lab.cut([victim], lab.others(victim))
        lab.lose(victim)
        operations.wait_until_leading_nothing(victim, lab.nodes[0])
        clients.expect_progress_on_other_nodes()
        _expect_confirms(world)
        eventually(lambda: _is_repaired(world), f"the replicas of {victim} are rebuilt", TIMEOUT_S, 0.5)
        world.note(f"{len(held)} replicas were rebuilt {time.monotonic() - lost_at:.0f} s after the loss")
        _expect_repair_records(world, victim, held)
        _expect_confirms(world)
    members = {node["name"]: node["running"] for node in operations.get(lab.nodes[0], "/api/nodes")}
    assert members.get(victim.name) is False, f"{victim} must remain a member that is down: {members}"


def _groups(node: Node) -> list[dict[str, Any]]:
    return list(operations.get(node, "/api/warren/shards"))


def _shards_on(world: World, node: Node) -> set[int]:
    groups = _groups(world.lab.others(node)[0])
    return {group["shard"] for group in groups if group["shard"] and node.name in group["members"]}


def _is_repaired(world: World) -> bool:
    """Whether each shard and the metadata group has three voters, all running and with an open replica."""
    survivors = {node.name for node in world.lab.nodes}
    for node in world.lab.nodes:
        for group in _groups(node):
            voters = set(group["voters"])
            assert group["settled"] and len(voters) == group["copies"] == COPIES, group
            assert voters <= survivors, group
            assert node.name not in voters or group["applied"], f"{node} has no replica: {group}"
    return True


def _expect_repair_records(world: World, victim: Node, shards: set[int]) -> None:
    """The moves were repairs. The next loss may take the node that has recorded them."""
    entries = operations.get(world.lab.nodes[0], "/api/warren/timeline?kind=change&expand=true")["entries"]
    summaries = [entry["summary"] for entry in entries]
    for shard in shards:
        start = f"Shard {shard} is repaired: its replica on {victim.name} "
        assert any(one.startswith(start) for one in summaries), f"the timeline lacks '{start}': {summaries}"


def _expect_confirms(world: World) -> None:
    """Waits until each queue has confirmed and delivered a message that was published after this call."""
    history, since = world.history, time.monotonic()

    def probe() -> bool:
        recent = {message for message, (at, _, _) in history.published.copy().items() if at > since}
        recent &= history.confirmed.copy().keys()
        idle = set(world.queues) - {one.queue for one in list(history.deliveries) if one.message in recent}
        assert not idle, sorted(idle)
        return True

    eventually(probe, "every queue works", operations.TIMEOUT_S, 0.5)
