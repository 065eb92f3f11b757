"""Runs the comparison behind docs/performance.md, and rewrites that page's table and chart.

Usage: python3 benches/report.py [--results DIR]

With --results, the runs are kept in DIR, and runs that are already there are reused.
"""

import argparse
import json
import os
import re
import statistics
import subprocess
import tempfile
from dataclasses import dataclass
from html import escape
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
PAGE, CHART = ROOT / "docs/performance.md", ROOT / "docs/images/performance.svg"
RUNS, SECONDS = 3, 5
CASES = {
    "r3-1KiB": "1 KiB, one queue",
    "r3-1KiB-amqp10": "1 KiB, one queue, AMQP 1.0",
    "r3-16-queues": "1 KiB, 16 queues",
    "r3-100KiB": "100 KiB, one queue",
    "r3-window-1": "one synchronous publisher",
    "r3-1000-a-second": "1,000 messages per second",
}
# A fixed rate says nothing about throughput.
CHARTED = [case for case in CASES if case != "r3-1000-a-second"]
BROKERS = {"warren": ("Warren", "#1b6ca8"), "rabbitmq": ("RabbitMQ", "#d9730d"), "nats": ("NATS", "#6b7280")}


@dataclass
class Result:
    """The medians of one broker's runs of one case."""

    throughput: float
    spread_percent: float
    cpu_us: float
    confirm_p50_ms: float
    confirm_p99_ms: float
    end_to_end_p99_ms: float


Results = dict[tuple[str, str], Result]


def brokers_of(case: str) -> dict[str, tuple[str, str]]:
    """NATS has no AMQP 1.0."""
    return {key: broker for key, broker in BROKERS.items() if key != "nats" or not case.endswith("-amqp10")}


def measure(directory: Path) -> None:
    command = [str(ROOT / "benches/compare.sh"), "--runs", str(RUNS), "--seconds", str(SECONDS)]
    command += [
        "--cases",
        f"@({'|'.join(CASES)})",
        "--brokers",
        " ".join(BROKERS),
        "--results",
        str(directory),
    ]
    output = subprocess.check_output(command, text=True, env={**os.environ, "NATS_SYNC": "always"})
    print(output)
    (directory / "machine").write_text(output.splitlines()[0])


def read(path: Path) -> Result:
    runs: list[dict[str, Any]] = [json.loads(line) for line in path.read_text().splitlines() if line.strip()]
    if len(runs) != RUNS or any(run.get("lost") for run in runs):
        raise SystemExit(f"{path}: expected {RUNS} complete runs without lost messages")

    def median(group: str, key: str) -> float:
        return float(statistics.median(run[group][key] for run in runs))

    rates = [run["rates"]["delivered"] for run in runs]
    throughput = median("rates", "delivered")
    return Result(
        throughput,
        (max(rates) - min(rates)) / 2 / throughput * 100,
        median("broker", "cpu_us_per_message"),
        median("confirm_ms", "p50"),
        median("confirm_ms", "p99"),
        median("end_to_end_ms", "p99"),
    )


def table(results: Results) -> str:
    lines = [
        "| Load | Broker | Messages/s | CPU per message | Confirm p50 | Confirm p99 | End-to-end p99 |",
        "| --- | --- | --: | --: | --: | --: | --: |",
    ]
    for case, title in CASES.items():
        for row, (broker, (name, _)) in enumerate(brokers_of(case).items()):
            result = results[case, broker]
            cells = [
                "" if row else title,
                name,
                f"{result.throughput:,.0f} ±{result.spread_percent:.0f}%",
                f"{result.cpu_us:,.0f} µs",
                f"{result.confirm_p50_ms:,.1f} ms",
                f"{result.confirm_p99_ms:,.1f} ms",
                f"{result.end_to_end_p99_ms:,.1f} ms",
            ]
            lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def chart(results: Results) -> str:
    """One group of bars per load. Each group has its own scale, so every bar is labelled."""
    parts, y = (
        ['<text x="16" y="28" font-weight="bold" font-size="16">Messages per second, three nodes</text>'],
        40,
    )
    for case in CHARTED:
        y += 22
        parts.append(f'<text x="16" y="{y}" font-weight="bold">{escape(CASES[case])}</text>')
        y += 8
        highest = max(results[case, broker].throughput for broker in brokers_of(case))
        for broker, (name, colour) in brokers_of(case).items():
            throughput = results[case, broker].throughput
            width = max(1, round(throughput / highest * 480))
            parts.append(f'<text x="100" y="{y + 13}" text-anchor="end">{name}</text>')
            parts.append(f'<rect x="108" y="{y}" width="{width}" height="16" fill="{colour}"/>')
            parts.append(f'<text x="{114 + width}" y="{y + 13}">{throughput:,.0f}</text>')
            y += 20
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="670" height="{y + 12}" font-family="sans-serif" '
    head += 'font-size="13" fill="#1f2328">\n<rect width="100%" height="100%" fill="#fff"/>'
    return "\n".join([head, *parts, "</svg>\n"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--results", type=Path)
    with tempfile.TemporaryDirectory() as scratch:
        directory: Path = (parser.parse_args().results or Path(scratch)).resolve()
        if not (directory / "machine").exists():
            measure(directory)
        results = {
            (case, broker): read(directory / f"{case}.{broker}")
            for case in CASES
            for broker in brokers_of(case)
        }
        block = f"Measured on {(directory / 'machine').read_text()}.\n\n{table(results)}\n"
    markers = re.compile(r"(?<=<!-- results -->\n).*(?=<!-- /results -->)", re.DOTALL)
    PAGE.write_text(markers.sub(lambda _: block, PAGE.read_text()))
    CHART.parent.mkdir(exist_ok=True)
    CHART.write_text(chart(results))


if __name__ == "__main__":
    main()
