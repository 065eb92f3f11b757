"""Runs the comparison behind benches/results.md, and prints its Markdown tables.

Every run is saved in the directory given with --results. Loads that are complete there are not run again.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path

import protocols
import report_tables as tables
from report_tables import BROKERS, CASES, Results
from streams import Figure

ROOT = Path(__file__).resolve().parents[1]
PAGE, CHART = ROOT / "benches/results.md", ROOT / "benches/results.svg"
PROTOCOLS = "protocols"


def brokers_of(case: str, options: argparse.Namespace) -> list[str]:
    """NATS has no AMQP 1.0, and its client covers neither MQTT, STOMP nor streams."""
    has_nats = case not in (PROTOCOLS, "r3-1KiB-amqp10")
    return [broker for broker in options.brokers if broker != "nats" or has_nats]


def read_lines(path: Path) -> list[tables.Run]:
    lines = path.read_text().splitlines() if path.exists() else []
    return [json.loads(line) for line in lines if line.strip()]


def is_complete(directory: Path, case: str, options: argparse.Namespace) -> bool:
    paths = [directory / f"{case}.{broker}" for broker in brokers_of(case, options)]
    return all(len(read_lines(path)) >= options.runs for path in paths)


def measure_queues(directory: Path, options: argparse.Namespace) -> None:
    missing = [case for case in CASES if case in options.cases and not is_complete(directory, case, options)]
    if not missing:
        return
    # Ratios compare consecutive runs, so an incomplete case is repeated for all brokers.
    for case in missing:
        for suffix in [*BROKERS, "disk"]:
            (directory / f"{case}.{suffix}").unlink(missing_ok=True)
    arguments = {
        "--runs": options.runs,
        "--seconds": options.seconds + options.warmup,
        "--warmup": options.warmup,
        "--cases": f"@({'|'.join(missing)})",
        "--brokers": " ".join(options.brokers),
        "--results": directory,
    }
    command = [str(ROOT / "benches/compare.sh"), *(str(part) for pair in arguments.items() for part in pair)]
    subprocess.run(command, stdout=sys.stderr, env=os.environ | {"NATS_SYNC": "always"}, check=False)


def measure_protocols(directory: Path, options: argparse.Namespace) -> bool:
    """Returns whether all loads succeeded. A failure does not discard the other results."""
    succeeded = True
    for broker in brokers_of(PROTOCOLS, options):
        path, complete = directory / f"{PROTOCOLS}.{broker}", directory / f"{PROTOCOLS}.{broker}.complete"
        if complete.exists():
            continue
        try:
            with path.open("w") as file:
                for figures in protocols.measure(broker, options.seconds):
                    print(
                        json.dumps({row: asdict(one) for row, one in figures.items()}), file=file, flush=True
                    )
            complete.touch()
        except (OSError, AssertionError, SystemExit, subprocess.CalledProcessError) as error:
            print(f"failed to run the protocol loads against {broker}: {error}", file=sys.stderr)
            succeeded = False
    return succeeded


def read_results(directory: Path) -> tuple[Results, list[str]]:
    """Returns the valid results, and a description of each invalid one."""
    results, problems = {}, []
    for case, title in CASES.items():
        for broker, (name, _) in BROKERS.items():
            if not (path := directory / f"{case}.{broker}").exists():
                continue
            runs = read_lines(path)
            if problem := tables.problem(runs):
                problems.append(f"Invalid: {title}, {name}: {problem}.")
            else:
                results[case, broker] = tables.Result(runs)
    return results, problems


def render(directory: Path, results: Results, problems: list[str]) -> str:
    blocks = []
    if results or problems:
        disk = read_lines(directory / "r3-100KiB.disk")
        blocks.append(f"Measured on {(directory / 'machine').read_text().strip()}.")
        blocks += [tables.targets(results, disk), *problems, tables.disk_limit(results, disk)]
        blocks.append(tables.figures(results))
    columns = {}
    for broker in BROKERS:
        if lines := read_lines(directory / f"{PROTOCOLS}.{broker}"):
            columns[broker] = {row: Figure(**one) for line in lines for row, one in line.items()}
    blocks.append(tables.protocols(columns))
    return "\n\n".join(filter(None, blocks)) + "\n"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add, cases = parser.add_argument, [*CASES, PROTOCOLS]
    add("--results", type=Path, help="directory for the results [default: a new temporary directory]")
    add("--runs", type=int, default=3, help="runs of each queue load [default: 3]")
    add("--seconds", type=int, default=3, help="duration of each run, after the warm-up [default: 3]")
    add("--warmup", type=int, default=1, help="warm-up of each queue load, in seconds [default: 1]")
    add("--brokers", nargs="+", choices=BROKERS, default=list(BROKERS), help="[default: all]")
    add("--cases", nargs="*", choices=cases, default=cases, help="loads to run, or none [default: all]")
    add("--write", action="store_true", help="also rewrite the tables and the chart of benches/results.md")
    options = parser.parse_args()
    if min(options.runs, options.seconds, options.warmup + 1) < 1:
        parser.error("--runs and --seconds must be positive, and --warmup must not be negative")
    return options


def main() -> None:
    options = parse_options()
    directory = (options.results or Path(tempfile.mkdtemp(prefix="warren-report-"))).resolve()
    directory.mkdir(parents=True, exist_ok=True)
    print(f"saving the results in {directory}", file=sys.stderr)
    measure_queues(directory, options)
    # Without this, the protocol loads would prefer a debug build to the one that compare.sh uses.
    target = Path(os.environ.get("CARGO_TARGET_DIR") or Path.home() / ".cache/warren/target")
    os.environ.setdefault("WARREN_BIN", str(target / "release/warren"))
    succeeded = PROTOCOLS not in options.cases or measure_protocols(directory, options)
    results, problems = read_results(directory)
    text = render(directory, results, problems)
    print(text, end="")
    incomplete = [
        case for case in options.cases if case in CASES and not is_complete(directory, case, options)
    ]
    if problems or incomplete or not succeeded:
        sys.exit(f"some results are invalid or missing; see {directory}")
    if options.write:
        markers = re.compile(r"(?<=<!-- results -->\n).*(?=<!-- /results -->)", re.DOTALL)
        PAGE.write_text(markers.sub(lambda _: text, PAGE.read_text()))
        CHART.write_text(tables.chart(results))


if __name__ == "__main__":
    main()
