"""Scenarios with the plain clients of `kit.plain`, which run beside the usual clients."""

import contextlib
import functools
import itertools
from collections.abc import Iterator

from kit import amqp
from kit.checker import Violation
from kit.cluster import Node
from kit.plain import operations
from kit.plain.checks import Impact
from kit.plain.round import Round

from .run import World

RESTART = "graceful restart"
CONNECT_TIMEOUT_S = 5.0


def maintenance(world: World) -> None:
    """Planned operations only: restarts, both drain commands, and the return of preferred leaders."""
    kinds = [RESTART, *operations.DRAINS]
    for number, kind in enumerate(itertools.cycle(kinds)):
        if number >= len(kinds) and not world.goes_on:
            return
        target = world.random.choice(world.lab.nodes) if number else metadata_leader(world)
        with plain_round(world, kind, target, Impact.RESTART if kind == RESTART else Impact.NONE) as clients:
            if kind == RESTART:
                _restart(world, clients)
            else:
                operations.drain(kind, target, world.lab.binary, target.data_path)


def long_partition(world: World) -> None:
    """The metadata leader is partitioned for longer than every timeout. Its clients still reach it."""
    while True:
        leader = metadata_leader(world)
        with plain_round(
            world, "long partition of the metadata leader", leader, Impact.LONG_PARTITION
        ) as clients:
            operations.partition_metadata_leader(
                leader,
                world.lab.others(leader)[0],
                _partition(world, leader),
                clients.expect_progress_on_other_nodes,
            )
            world.lab.wait_ready()
            operations.wait_for_preferred_leaders(leader)
        if not world.goes_on:
            return


def _restart(world: World, clients: Round) -> None:
    node = clients.target
    status = node.stop()
    assert status == 0, f"{node} exited with status {status} after SIGTERM"
    operations.wait_until_leading_nothing(node, world.lab.others(node)[0])
    clients.expect_progress_on_other_nodes()
    node.start()
    node.wait_ready()
    operations.wait_for_preferred_leaders(node)


def metadata_leader(world: World) -> Node:
    operations.wait_for_preferred_leaders(world.lab.nodes[0])
    node: Node = world.lab.node(operations.metadata_leader(world.lab.nodes[0]))
    return node


@contextlib.contextmanager
def _partition(world: World, node: Node) -> Iterator[None]:
    world.lab.cut([node], world.lab.others(node))
    yield
    world.lab.heal()


@contextlib.contextmanager
def plain_round(world: World, kind: str, target: Node, impact: Impact) -> Iterator[Round]:
    """Runs a round of plain clients around an operation or a fault, and records their violations."""
    clients = Round(list(world.lab.nodes), target, impact, functools.partial(_dial, world))
    clients.start()
    fault = world.fault(kind, [target])
    yield clients
    world.ends(fault)
    outcome = clients.finish()
    world.note(f"plain clients: {outcome.summary()}")
    for violation in outcome.violations:
        text = f"{kind} of {target.name}: {violation.text}"
        world.plain_violations.append(Violation(f"plain {violation.kind}", text))


def _dial(world: World, node: Node) -> amqp.Client:
    # Like a load balancer, this sends the clients of a lost node to another one.
    node = world.lab.nodes[-1] if node in world.lab.lost else node
    return amqp.Client(node.host, node.address[1], CONNECT_TIMEOUT_S)
