"""The tables at the end of a soak."""

from . import growth
from .run import Run


def print_messages(run: Run) -> None:
    row = "{:<18}{:>12}{:>12}{:>10}{:>10}{:>12}{:>15}".format
    print(
        "\n" + row("workload", "confirmed", "received", "missing", "in doubt", "duplicates", "client errors")
    )
    for driver in run.drivers:
        totals = driver.totals()
        counts = totals.confirmed, totals.received, len(driver.missing()), totals.abandoned, totals.duplicates
        print(row(driver.workload.name, *counts, driver.errors))
    print()
    for period, plain in sorted(run.plain_counts.items()):
        print(f"plain clients, {period}: " + ", ".join(f"{name}: {count}" for name, count in plain.items()))
    print("\n" + ", ".join(f"{event}: {count}" for event, count in sorted(run.events.items())))


def print_growth(run: Run) -> list[str]:
    """Returns the measurements that keep growing, or that have too few samples."""
    failures = []
    row = "{:<12}{:<16}{:>30}{:>11}  {}".format
    print("\n" + row("node", "measurement", "medians after the warm-up", "allowance", "trend"))
    for (node, measure), series in run.monitor.series.items():
        trend = growth.judge(series.points, measure.allowance)
        verdict = "too few samples" if trend is None else "growing" if trend.is_growing else "level"
        medians = "".join(f"{median:10.0f}" for median in trend.medians) if trend else ""
        print(row(node, measure.name, medians, measure.allowance, verdict))
        if verdict != "level":
            failures.append(f"{node}: {measure.name}: {verdict}")
    return failures
