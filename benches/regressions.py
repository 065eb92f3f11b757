"""Finds the figures in which a build is worse than its baseline."""

import re
import statistics
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from .brokers.pool import Pool
from .case import Case, Figures
from .report import cell, markdown
from .runner import Plan, Results, run_cases

# A smaller change is not reported, however steady the runs are.
MARGIN = 0.1
# Of thousands of figures, some are worse by chance. So a figure must be worse in these new rounds too.
CONFIRMING_RUNS = 5
# The generator's CPU is not the broker's. One stall decides a p99. The others are derived from other figures.
IGNORED = re.compile(r"client's|p99|beyond|growth")
# A pattern of figures' names, 1 if more is worse or -1 if less is, and the smallest change that counts.
KINDS = (
    (re.compile(r"syncs"), 1, 0.02),
    (re.compile(r"memory, Mi?B$"), 1, 5),
    (re.compile(r"CPU|copies|, (µs|ms|s)$"), 1, 0),
    (re.compile(r"(messages/s|per second)$"), -1, 0),
)


def is_worse(figure: str, before: Sequence[float], after: Sequence[float]) -> bool:
    """Whether every run is worse, and the median by more than the margin and the range of either side."""
    name = figure.rpartition(": ")[2]
    kinds = [(sign, floor) for pattern, sign, floor in KINDS if pattern.search(name)]
    if not (kinds and before and after) or IGNORED.search(name):
        return False
    sign, floor = kinds[0]
    old, new = (sorted(sign * value for value in values) for values in (before, after))
    noise = max(old[-1] - old[0], new[-1] - new[0], MARGIN * abs(statistics.median(old)), floor)
    return new[0] > old[-1] and statistics.median(new) - statistics.median(old) > noise


def worse_figures(before: list[Figures], after: list[Figures]) -> list[str]:
    def values(runs: list[Figures], figure: str) -> list[float]:
        return [run[figure] for run in runs if figure in run]

    figures = dict.fromkeys(figure for run in after for figure in run)
    return [figure for figure in figures if is_worse(figure, values(before, figure), values(after, figure))]


@dataclass
class Comparison:
    compared: int = 0
    # For each case, the figures with their values before and after.
    worse: dict[str, list[list[str]]] = field(default_factory=dict)
    # The cases that the baseline failed to run.
    new: list[str] = field(default_factory=list)
    # The failures of the confirming runs.
    failed: list[str] = field(default_factory=list)

    def text(self) -> str:
        rows = [[f"`{case}`", *row] for case, some in self.worse.items() for row in some]
        parts = [
            markdown(["Case", "Worse figure", "Before", "After"], rows),
            "\n".join(f"- `{case}`: the baseline cannot run it" for case in self.new),
            f"{self.compared} cases compared, {len(self.worse)} worse, {len(self.new)} without a baseline",
        ]
        return "\n\n".join(filter(None, parts))

    def failures(self, accepted: Collection[str]) -> list[str]:
        names = ", ".join(case for case in self.worse if case not in accepted)
        return self.failed + ([f"worse than the baseline: {names}"] if names else [])


def compare(
    cases: list[Case], plan: Plan, pool: Pool, results: Results, directory: Path | None
) -> Comparison:
    """Judges the finished runs of the plan's two builds, and repeats the cases that seem worse."""
    old, new = plan.contenders
    repetition = replace(plan, runs=plan.runs or CONFIRMING_RUNS, label="again ")
    repeated, comparison = Results(repetition, directory), Comparison()
    for case in cases:
        before, after = results.runs(case, old), results.runs(case, new)
        # The runner has reported that failure.
        if len(after) < len(plan.rounds_of(case)):
            continue
        if not before:
            comparison.new.append(case.name)
            continue
        comparison.compared += 1
        if not (suspects := worse_figures(before, after)):
            continue
        comparison.failed += run_cases([case], repetition, pool, repeated)
        # Without a second opinion, the first one stands.
        if repeated.runs(case, old):
            before, after = repeated.runs(case, old), repeated.runs(case, new)
        if figures := [figure for figure in worse_figures(before, after) if figure in suspects]:
            comparison.worse[case.name] = [[one, cell(before, one), cell(after, one)] for one in figures]
    return comparison
