"""Reduces a failing sequence by delta debugging."""

from collections.abc import Callable, Iterable
from typing import TypeVar

Step = TypeVar("Step")


def shrink(
    steps: list[Step], fails: Callable[[list[Step]], bool], simpler: Callable[[Step], Iterable[Step]]
) -> list[Step]:
    """Returns a failing sequence in which no single step can be removed or simplified."""
    size = len(steps)
    while True:
        size, before = max(min(size, len(steps)) // 2, 1), steps
        # From the end, because later steps depend on earlier ones.
        for end in range(len(steps), 0, -size):
            candidate = steps[: max(end - size, 0)] + steps[end:]
            if candidate and fails(candidate):
                steps = candidate
        if size > 1 or steps is not before:
            continue
        for index in range(len(steps)):
            while reduced := next(filter(fails, variants(steps, index, simpler)), None):
                steps = reduced
        if steps is before:
            return steps


def variants(
    steps: list[Step], index: int, simpler: Callable[[Step], Iterable[Step]]
) -> Iterable[list[Step]]:
    return ([*steps[:index], step, *steps[index + 1 :]] for step in simpler(steps[index]))
