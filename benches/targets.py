"""Markdown tables that compare measurements with their targets."""

import statistics
from collections.abc import Iterable, Sequence


def markdown(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def spread(ours: Sequence[float], theirs: Sequence[float]) -> tuple[float, str]:
    """The median ratio of consecutive runs, and its text with the range."""
    pairs = [one / other for one, other in zip(ours, theirs, strict=False)]
    median = statistics.median(pairs)
    return median, f"{median:.2f} ({min(pairs):.2f} to {max(pairs):.2f})"


def verdict(is_met: bool) -> str:
    return "met" if is_met else "**missed**"
