"""Measures the binary in WARREN_BIN against all performance targets, and prints Markdown tables.

Every run is saved in the directory given with --results. Loads that are complete there are not run again.
"""

import argparse
import fnmatch
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import protocols
import report_bad_day as bad_day
import report_tables as tables
from cluster_load import progress
from report_tables import BROKERS, CASES, Results
from streams import Figure

ROOT = Path(__file__).resolve().parents[1]
STREAMS, PROTOCOLS = "stream-1KiB", "protocols"
# Publishing ends early when the stream's three replicas reach this size.
STREAM_DISK_GB = 50


def brokers_of(case: str, options: argparse.Namespace) -> list[str]:
    """NATS has neither AMQP 1.0 nor classic queues, and its client covers neither MQTT, STOMP nor streams."""
    has_nats = case not in (STREAMS, PROTOCOLS, "r3-1KiB-amqp10") and "classic" not in case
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


def measure_streams(options: argparse.Namespace) -> Iterator[tables.Run]:
    disk_gb, brokers = STREAM_DISK_GB * options.scale, brokers_of(STREAMS, options)
    for _ in range(options.runs):
        yield {broker: protocols.stream_publishing(broker, options.seconds, disk_gb) for broker in brokers}


def measure_protocols(broker: str, options: argparse.Namespace) -> Iterator[tables.Run]:
    for figures in protocols.measure(broker, options.seconds):
        yield {row: asdict(one) for row, one in figures.items()}


def save(path: Path, runs: Iterator[tables.Run]) -> bool:
    """Measures the runs unless they are saved already. Returns whether all of them succeeded."""
    complete = path.with_name(f"{path.name}.complete")
    if complete.exists():
        return True
    progress(f"measuring {path.name}")
    try:
        with path.open("w") as file:
            for run in runs:
                print(json.dumps(run), file=file, flush=True)
    except Exception as error:
        print(f"failed to measure {path.name}: {error!r}", file=sys.stderr)
        return False
    complete.touch()
    return True


def measure_others(directory: Path, options: argparse.Namespace) -> list[str]:
    """Runs the cases that compare.sh does not have, and returns those that failed."""
    measures = bad_day.CASES | {STREAMS: measure_streams}
    pending = {case: measure(options) for case, measure in measures.items() if case in options.cases}
    if PROTOCOLS in options.cases:
        for broker in brokers_of(PROTOCOLS, options):
            pending[f"{PROTOCOLS}.{broker}"] = measure_protocols(broker, options)
    return [name for name, runs in pending.items() if not save(directory / name, runs)]


def read_results(directory: Path) -> tuple[Results, list[str]]:
    """Returns the valid results, and a description of each invalid one."""
    results, problems = {}, []
    for case, title in CASES.items():
        for broker, name in BROKERS.items():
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
    blocks.append(tables.stream_target(read_lines(directory / STREAMS)))
    saved = {case: runs for case in bad_day.CASES if (runs := read_lines(directory / case))}
    blocks += [table(saved) for table in bad_day.TABLES]
    columns = {}
    for broker in BROKERS:
        if lines := read_lines(directory / f"{PROTOCOLS}.{broker}"):
            columns[broker] = {row: Figure(**one) for line in lines for row, one in line.items()}
    blocks.append(tables.protocols(columns))
    return "\n\n".join(filter(None, blocks)) + "\n"


def parse_options() -> argparse.Namespace:
    cases = [*CASES, *bad_day.CASES, STREAMS, PROTOCOLS]
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"Cases: {', '.join(cases)}")
    add = parser.add_argument
    add("--results", type=Path, help="directory for the results [default: a new temporary directory]")
    add(
        "--cases", nargs="*", default=["*"], help="shell patterns of the cases to run, or none [default: all]"
    )
    add("--runs", type=int, default=3, help="runs of each load without a deep backlog [default: 3]")
    add("--seconds", type=int, default=20, help="duration of each run, after the warm-up [default: 20]")
    add("--warmup", type=int, default=1, help="warm-up of each queue load, in seconds [default: 1]")
    add(
        "--scale", type=float, default=1, help="factor for backlogs, churn and the stream's size [default: 1]"
    )
    add(
        "--brokers",
        nargs="+",
        choices=BROKERS,
        default=["warren", "rabbitmq"],
        help="[default: without nats]",
    )
    options = parser.parse_args()
    if min(options.runs, options.seconds, options.warmup + 1, options.scale) <= 0:
        parser.error("--runs, --seconds and --scale must be positive, and --warmup must not be negative")
    for pattern in options.cases:
        if not fnmatch.filter(cases, pattern):
            parser.error(f"no case matches '{pattern}'; --help lists them")
    options.cases = [case for case in cases if any(fnmatch.fnmatch(case, one) for one in options.cases)]
    return options


def main() -> None:
    options = parse_options()
    directory = (options.results or Path(tempfile.mkdtemp(prefix="warren-report-"))).resolve()
    directory.mkdir(parents=True, exist_ok=True)
    print(f"saving the results in {directory}", file=sys.stderr)
    measure_queues(directory, options)
    # Without this, the other cases would prefer a debug build to the one that compare.sh uses.
    target = Path(os.environ.get("CARGO_TARGET_DIR") or Path.home() / ".cache/warren/target")
    os.environ.setdefault("WARREN_BIN", str(target / "release/warren"))
    failed = measure_others(directory, options)
    results, problems = read_results(directory)
    text = render(directory, results, problems)
    print(text, end="")
    incomplete = [
        case for case in options.cases if case in CASES and not is_complete(directory, case, options)
    ]
    if problems or incomplete or failed:
        sys.exit(f"some results are invalid or missing; see {directory}")


if __name__ == "__main__":
    main()
