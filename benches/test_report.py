"""The verdicts of report.py, and its handling of invalid runs."""

import json
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

import report
import report_tables


def run(rate=1000, cpu_us=100, **changes):
    latency = {"p50": 1.0, "p99": 2.0}
    return {
        "ending": "complete",
        "lost": 0,
        "rates": {"delivered": rate},
        "confirm_ms": latency,
        "end_to_end_ms": latency,
        "broker": {"cpu_us_per_message": cpu_us, "rss_peak_bytes": 1 << 20},
    } | changes


def outcome(directory, case, figure, warren, disk_messages_per_second=None):
    """The last cell of a target's row, when RabbitMQ has the default figures of `run`."""
    files = {"machine": "a machine", f"{case}.warren": warren, f"{case}.rabbitmq": run()}
    if disk_messages_per_second:
        rate = disk_messages_per_second * 3 * 102_400
        rates = {"buffered_bytes_per_second": rate / 2, "direct_bytes_per_second": rate}
        files[f"{case}.disk"] = rates | {"small_write_ms": 0.2}
    for name, content in files.items():
        (directory / name).write_text(json.dumps(content) + "\n")
    text = report.render(directory, *report.read_results(directory))
    [row] = [line for line in text.splitlines() if line.startswith(f"| {report.CASES[case]} | {figure} |")]
    return row.split("|")[-2].strip()


@pytest.mark.parametrize(
    ("case", "figure", "warren", "expected"),
    [
        ("r3-1KiB", "throughput", run(rate=20_000), "met"),
        ("r3-1KiB", "throughput", run(rate=19_900), "**missed**"),
        ("r3-1000-a-second", "CPU per message", run(cpu_us=20), "met"),
        ("r3-1000-a-second", "CPU per message", run(cpu_us=21), "**missed**"),
        ("r3-1KiB", "throughput", run(rate=20_000, lost=1), "not measured"),
        ("r3-1KiB", "throughput", run(rate=20_000, ending="stalled"), "not measured"),
        ("r3-1KiB", "throughput", run(rate=20_000, confirm_ms=None), "not measured"),
    ],
)
def test_only_a_valid_run_within_the_target_meets_it(tmp_path, case, figure, warren, expected):
    assert outcome(tmp_path, case, figure, warren) == expected


@pytest.mark.parametrize(
    ("disk", "expected"),
    [(2100, "met: 95% of the disk's limit"), (4000, "**missed**: 50% of the disk's limit")],
)
def test_large_messages_meet_the_target_when_the_disk_is_the_limit(tmp_path, disk, expected):
    assert outcome(tmp_path, "r3-100KiB", "throughput", run(rate=2000), disk) == expected


@pytest.mark.parametrize(("cpu_s", "expected"), [(15, "met"), (16, "**missed**")])
def test_a_deep_backlog_is_compared_with_the_baseline_per_message(tmp_path, cpu_s, expected):
    for case, messages, used in ("backlog-500k", 500_000, 1), ("backlog-5M", 5_000_000, cpu_s * 0.999):
        phase = {"seconds": 1, "cpu_s": used, "written_bytes": 0, "peak_mb": 1}
        (tmp_path / case).write_text(json.dumps({"messages": messages, "fill": phase, "drain": phase}))
    assert report.render(tmp_path, {}, []).count(f"at most 1.50 times: {expected}") == 2


def test_a_broker_without_runs_is_reported_as_invalid():
    assert report_tables.problem([]) == "no run finished"
