"""The Markdown table of a group of cases: medians, ratios and verdicts."""

import os
import platform
import statistics
import time
from collections.abc import Sequence

from .brokers.broker import KINDS, Contender
from .case import CPU, GROWTH, PEAK, SYNCS, TENFOLD, TIME, Case, Figures, Target
from .runner import Plan, Results


def machine() -> str:
    load = os.getloadavg()[0]
    return f"{time.strftime('%F')}, {os.cpu_count()} cores, Linux {platform.release()}, load {load:.2f}"


def table(cases: Sequence[Case], plan: Plan, results: Results) -> str:
    contenders = [one for one in plan.contenders if any(one.kind in case.brokers for case in cases)]
    if all(case.size for case in cases):
        return operations_table(cases, contenders, results)
    builds = [one for one in contenders if one.binary]
    # Each later build is compared with the first, and the last with the other brokers.
    pairs = [(build, builds[0]) for build in builds[1:]]
    pairs += [(build, other) for build in builds[-1:] for other in contenders if not other.binary]
    rows = []
    for case in cases:
        runs, label = {one: results.runs(case, one) for one in contenders}, f"`{case.name}`"
        for figure in dict.fromkeys(name for some in runs.values() for run in some for name in run):
            cells = [cell(runs[one], figure) for one in contenders]
            cells += [ratio_cell(ratios(runs[ours], runs[theirs], figure)) for ours, theirs in pairs]
            targets = [target for target in case.targets if builds and target.figure == figure]
            verdicts = (verdict(target, case, cases, builds[-1], results) for target in targets)
            rows.append([label, figure, *cells, "; ".join(verdicts)])
            label = ""
    header = ["Case", "Figure", *(one.name for one in contenders)]
    header += [*(f"{ours.name} / {theirs.name}" for ours, theirs in pairs), "Target"]
    return markdown(header, rows)


def operations_table(cases: Sequence[Case], contenders: list[Contender], results: Results) -> str:
    """A line for each operation and contender. A cell has the figure at the usual size, and at ten times."""
    columns, rows = (CPU, GROWTH, SYNCS, PEAK, TIME), []
    build = next((one for one in reversed(contenders) if one.binary), None)
    for case in cases:
        runs, label = {one: results.runs(case, one) for one in contenders}, f"`{case.name}`"
        names = [name.split(": ") for some in runs.values() for run in some for name in run]
        for operation in dict.fromkeys(prefix.removesuffix(TENFOLD) for prefix, _ in names):
            sizes, title = (operation, operation + TENFOLD), operation
            others = dict.fromkeys(name for prefix, name in names if prefix in sizes and name not in columns)
            for one in contenders:
                cells = {
                    figure: " → ".join(filter(None, (cell(runs[one], f"{size}: {figure}") for size in sizes)))
                    for figure in (*columns, *others)
                }
                if not cells[CPU]:
                    continue
                notes = [f"{figure}: {cells[figure]}" for figure in others if cells[figure]]
                if one == build:
                    notes += [
                        f"{target.figure.removeprefix(operation).lstrip(': ')}: "
                        + verdict(target, case, cases, one, results)
                        for target in case.targets
                        if target.figure.split(": ")[0] in sizes
                    ]
                found = (ratios(runs[build], runs[one], f"{size}: {CPU}") for size in sizes if build)
                ratio = " → ".join(number(statistics.median(some)) for some in found if some and one != build)
                rows.append(
                    [label, title, one.name, *map(cells.__getitem__, columns), ratio, "; ".join(notes)]
                )
                label = title = ""
    return markdown(["Case", "Operation", "Broker", *columns, "CPU of the last build / this", "Notes"], rows)


def markdown(header: list[str], rows: list[list[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines) if rows else ""


def number(value: float) -> str:
    """At least three digits."""
    return f"{value:,.0f}" if abs(value) >= 99.95 else f"{round(value, 4):.3g}"


def cell(runs: list[Figures], figure: str) -> str:
    """The median, and half the range in percent. It is empty if a run lacks the figure, such as the recovery
    time of a broker that has not recovered."""
    if not runs or any(figure not in run for run in runs):
        return ""
    values = [run[figure] for run in runs]
    median = statistics.median(values)
    noise = f" ±{(max(values) - min(values)) / 2 / abs(median):.0%}" if len(values) > 1 and median else ""
    return number(median) + noise


def ratios(ours: list[Figures], theirs: list[Figures], figure: str) -> list[float]:
    """The ratios of the runs of each round."""
    pairs = zip(ours, theirs, strict=False)
    return [one[figure] / other[figure] for one, other in pairs if figure in one and other.get(figure)]


def ratio_cell(values: list[float]) -> str:
    if not values:
        return ""
    spread = f" ({number(min(values))} to {number(max(values))})" if len(values) > 1 else ""
    return number(statistics.median(values)) + spread


def verdict(target: Target, case: Case, cases: Sequence[Case], build: Contender, results: Results) -> str:
    limit = f"at least {target.at_least:g}" if target.at_least is not None else f"at most {target.at_most:g}"
    if target.against:
        limit += f" times {KINDS.get(target.against) or f'`{target.against}`'}"
    if target.relative_to:
        limit += f" times that of '{target.relative_to.split(': ')[0]}'"
    value = judged(target, case, cases, build, results)
    if value is None:
        return f"{limit}: not measured"
    if is_met(target, value):
        return f"{limit}: met"
    other = target.alternative
    if other and (share := judged(other, case, cases, build, results)) is not None and is_met(other, share):
        return f"{limit}: met by the {other.figure}"
    return f"{limit}: **missed** with {number(value)}"


def judged(
    target: Target, case: Case, cases: Sequence[Case], build: Contender, results: Results
) -> float | None:
    """The value that the limit applies to."""
    runs = results.runs(case, build)
    values = [run[target.figure] for run in runs if target.figure in run]
    if target.relative_to:
        values = [run[target.figure] / run[target.relative_to] for run in runs if run.get(target.relative_to)]
    elif target.against in KINDS:
        other = Contender(target.against, KINDS[target.against])
        values = ratios(runs, results.runs(case, other), target.figure)
    elif target.against:
        baseline = [
            run[target.figure]
            for one in cases
            if one.name == target.against
            for run in results.runs(one, build)
        ]
        values = [value / statistics.median(baseline) for value in values if baseline]
    return statistics.median(values) if values else None


def is_met(target: Target, value: float) -> bool:
    is_enough = target.at_least is None or value >= target.at_least
    return is_enough and (target.at_most is None or value <= target.at_most)
