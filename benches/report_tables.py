"""The tables of report.py, computed from saved runs."""

import statistics
from dataclasses import dataclass
from typing import Any

from streams import Figure
from targets import markdown, spread, verdict

CASES = {
    "r3-1KiB": "1 KiB, one queue, clients on the leader",
    "r3-1KiB-follower": "1 KiB, one queue, clients on another node",
    "r3-1KiB-amqp10": "1 KiB, one queue, AMQP 1.0",
    "r3-16-queues": "16 queues, clients on all nodes",
    "r3-16-queues-one-node": "16 queues, clients on one node",
    "r3-fanout-10": "fanout to 10, clients on the declaring node",
    "r3-fanout-10-other-node": "fanout to 10, clients on another node",
    "r3-100KiB": "100 KiB, one queue",
    "r3-window-1": "one synchronous publisher",
    "r3-window-1-100-publishers": "100 synchronous publishers",
    "r3-1000-a-second": "1,000 messages per second",
    "r3-classic-1KiB": "classic queue, 1 KiB",
    "r3-classic-100KiB": "classic queue, 100 KiB",
    "r3-classic-window-1": "classic queue, one synchronous publisher",
    "r3-classic-window-1-transient": "classic queue, one synchronous publisher of transient messages",
}
STREAM_TARGET = 1
BROKERS = {"warren": "Warren", "rabbitmq": "RabbitMQ", "nats": "NATS"}
# A figure's place in a run's report, its divisor, and its format.
FIGURES = {
    "throughput": ("rates", "delivered", 1, "{:,.0f}/s"),
    "CPU per message": ("broker", "cpu_us_per_message", 1, "{:,.0f} µs"),
    "confirm p50": ("confirm_ms", "p50", 1, "{:,.1f} ms"),
    "confirm p99": ("confirm_ms", "p99", 1, "{:,.1f} ms"),
    "end-to-end p99": ("end_to_end_ms", "p99", 1, "{:,.1f} ms"),
    "peak memory": ("broker", "rss_peak_bytes", 1 << 20, "{:,.0f} MiB"),
}
# Warren's figure divided by RabbitMQ's: a minimum for throughput, and a maximum for the others.
TARGETS: list[tuple[str, str, float | None]] = [
    ("r3-1KiB", "throughput", 20),
    ("r3-1KiB-follower", "throughput", 15),
    ("r3-16-queues", "throughput", 20),
    ("r3-16-queues-one-node", "throughput", 15),
    ("r3-fanout-10", "throughput", 15),
    ("r3-fanout-10-other-node", "throughput", 15),
    ("r3-100KiB", "throughput", 3),
    ("r3-100KiB", "CPU per message", 0.25),
    ("r3-window-1", "throughput", 4),
    ("r3-window-1-100-publishers", "throughput", 7),
    ("r3-1000-a-second", "CPU per message", 0.2),
    ("r3-1KiB", "peak memory", 0.4),
    *((case, "throughput", None) for case in CASES if "classic" in case),
]
# The disk must take three copies of each 100 KiB body.
LARGE_MESSAGE_BYTES = 3 * 102_400
# The disk counts as the limit when Warren reaches this share of its write rate.
DISK_BOUND_SHARE = 0.9

Run = dict[str, Any]


@dataclass
class Result:
    """One broker's runs of one case."""

    runs: list[Run]

    def values(self, figure: str) -> list[float]:
        group, key, divisor, _ = FIGURES[figure]
        return [run[group][key] / divisor for run in self.runs]

    def median(self, figure: str) -> float:
        return statistics.median(self.values(figure))

    def cell(self, figure: str) -> str:
        return FIGURES[figure][3].format(self.median(figure))


Results = dict[tuple[str, str], Result]


def problem(runs: list[Run]) -> str | None:
    """Returns the reason why these runs must not be reported, if there is one."""
    for run in runs:
        if run["lost"]:
            return f"{run['lost']:,} messages were lost"
        if run["ending"] != "complete":
            return f"a run ended as '{run['ending']}'"
        if any((run[group] or {}).get(key) is None for group, key, _, _ in FIGURES.values()):
            return "a run has no measurements after the warm-up"
    return None if runs else "no run finished"


def disk_messages_per_second(disk: list[Run]) -> float:
    """The number of 100 KiB messages that the disk can take, with the faster of the two kinds of I/O."""
    rates = [max(run["buffered_bytes_per_second"], run["direct_bytes_per_second"] or 0) for run in disk]
    return float(statistics.median(rates) / LARGE_MESSAGE_BYTES)


def targets(results: Results, disk: list[Run]) -> str:
    rows = []
    for case, figure, target in TARGETS:
        ours, theirs, nats = (results.get((case, broker)) for broker in BROKERS)
        cells = [result.cell(figure) if result else "" for result in (ours, theirs, nats)]
        goal = f"at {'least' if figure == 'throughput' else 'most'} {target}" if target else "none"
        ratio, outcome = "", "not measured"
        if ours and theirs:
            median, ratio = spread(ours.values(figure), theirs.values(figure))
            is_met = not target or (median >= target if figure == "throughput" else median <= target)
            outcome = verdict(is_met) if target else ""
            if (case, figure) == ("r3-100KiB", "throughput") and disk and not is_met:
                share = ours.median(figure) / disk_messages_per_second(disk)
                outcome = f"{verdict(share >= DISK_BOUND_SHARE)}: {share:.0%} of the disk's limit"
        rows.append([CASES[case], figure, *cells, ratio, goal, outcome])
    return markdown(["Load", "Figure", *BROKERS.values(), "Warren / RabbitMQ", "Target", "Result"], rows)


def stream_target(runs: list[Run]) -> str:
    """Each run has the figures of every broker that took part."""
    if not runs:
        return ""
    rates = {broker: [run[broker]["rate"] for run in runs] for broker in runs[0]}
    cells = [
        f"{statistics.median(rates[broker]):,.0f}/s for {min(run[broker]['seconds'] for run in runs):.0f} s"
        if broker in rates
        else ""
        for broker in ("warren", "rabbitmq")
    ]
    ratio, outcome = "", "not measured"
    if all(cells):
        median, ratio = spread(rates["warren"], rates["rabbitmq"])
        outcome = verdict(median >= STREAM_TARGET)
    row = ["stream publishing, 1 KiB", *cells, ratio, f"at least {STREAM_TARGET}", outcome]
    return markdown(["Load", "Warren", "RabbitMQ", "Warren / RabbitMQ", "Target", "Result"], [row])


def disk_limit(results: Results, disk: list[Run]) -> str:
    if not disk:
        return ""
    rows = []
    for title, key in ("through the page cache", "buffered"), ("with direct I/O", "direct"):
        if all(rates := [run[f"{key}_bytes_per_second"] for run in disk]):
            spread = f"{min(rates) / 1e6:,.0f} to {max(rates) / 1e6:,.0f}"
            rows.append([f"4 MiB writes {title}", f"{statistics.median(rates) / 1e6:,.0f} MB/s ({spread})"])
    rows.append(["one 4 KiB write", f"{statistics.median(run['small_write_ms'] for run in disk):.2f} ms"])
    limit = disk_messages_per_second(disk)
    rows.append(["limit for three copies of 100 KiB", f"{limit:,.0f} messages/s"])
    for broker, name in BROKERS.items():
        if result := results.get(("r3-100KiB", broker)):
            rows.append([f"{name}'s share of that limit", f"{result.median('throughput') / limit:.0%}"])
    return markdown(["Disk: three writers, synced writes to reused blocks", "Result"], rows)


def figures(results: Results) -> str:
    columns = ["CPU per message", "confirm p50", "confirm p99", "end-to-end p99"]
    rows, previous = [], None
    for (case, broker), result in results.items():
        rates, median = result.values("throughput"), result.median("throughput")
        throughput = f"{median:,.0f} ±{(max(rates) - min(rates)) / 2 / median:.0%}"
        title = "" if case == previous else CASES[case]
        rows.append([title, BROKERS[broker], throughput, *map(result.cell, columns)])
        previous = case
    return markdown(["Load", "Broker", "Messages/s", *(name[0].upper() + name[1:] for name in columns)], rows)


def protocols(columns: dict[str, dict[str, Figure]]) -> str:
    rows = []
    for row in dict.fromkeys(row for column in columns.values() for row in column):
        ours, theirs = (columns.get(broker, {}).get(row) for broker in ("warren", "rabbitmq"))
        is_compared = row.endswith(("messages/s", "broker CPU per message"))
        ratio = f"{ours.value / theirs.value:.2f}" if is_compared and ours and theirs and theirs.value else ""
        rows.append([row, str(ours or ""), str(theirs or ""), ratio])
    return markdown(["Load", "Warren", "RabbitMQ", "Warren / RabbitMQ"], rows) if rows else ""
