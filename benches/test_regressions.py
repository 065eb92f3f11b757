"""The comparison of two builds, with cases that start no broker."""

import pytest

from .brokers.pool import Pool
from .case import CPU, PEAK, SYNCS, TIME, Case
from .regressions import compare, is_worse
from .runner import Plan, Results, run_cases
from .test_runner import OLD, WARREN

STEADY, HIGHER = [99, 100, 101], [139, 140, 141]


@pytest.mark.parametrize(
    "figure",
    [CPU, SYNCS, PEAK, TIME, "median, ms", "confirm p50, ms", "drain: peak memory, MB", f"p99 at 10x: {CPU}"],
)
def test_a_higher_cost_is_worse_and_a_lower_one_is_not(figure):
    assert is_worse(figure, STEADY, HIGHER) and not is_worse(figure, HIGHER, STEADY)


@pytest.mark.parametrize("figure", ["messages/s", "per second", "fill: messages/s"])
def test_a_lower_rate_is_worse_and_a_higher_one_is_not(figure):
    assert is_worse(figure, HIGHER, STEADY) and not is_worse(figure, STEADY, HIGHER)


@pytest.mark.parametrize(
    ("figure", "before", "after"),
    [
        (CPU, STEADY, [108, 109, 110]),
        (CPU, [70, 100, 120], HIGHER),
        (CPU, STEADY, [120, 140, 170]),
        (CPU, [100, 100, 130], [130, 160, 160]),
        (SYNCS, [0.001] * 3, [0.004] * 3),
        (PEAK, [20] * 3, [24] * 3),
        ("confirm p99, ms", STEADY, HIGHER),
        ("client's CPU per message, µs", STEADY, HIGHER),
        (CPU, [], HIGHER),
    ],
)
def test_noise_is_not_worse(figure, before, after):
    assert not is_worse(figure, before, after)


def test_a_sync_is_worse_than_none():
    assert is_worse(SYNCS, [0, 0, 0], [1, 1, 1])


def scripted(name, order=None, **costs):
    """Each run takes the build's next cost, or raises it. The last one repeats."""

    def measure(run):
        left = costs[run.contender.name]
        cost = left.pop(0) if len(left) > 1 else left[0]
        if order is not None:
            order.append(run.contender.name)
        if isinstance(cost, Exception):
            raise cost
        return {CPU: cost, PEAK: 50}

    return Case(name, "", measure)


def run(*cases):
    plan, pool = Plan([OLD, WARREN], optional=OLD), Pool(None)
    results = Results(plan, None)
    return run_cases(list(cases), plan, pool, results), compare(list(cases), plan, pool, results, None)


def test_a_case_that_is_worse_twice_is_listed_and_fails_unless_it_is_accepted():
    order = []
    failures, comparison = run(
        scripted("same", old=[10], new=[10]), scripted("slow", order, old=[10], new=[14])
    )
    assert failures == [] and order == ["old", "new", "new", "old", "old", "new"] * 2 + [
        "new",
        "old",
        "old",
        "new",
    ]
    assert comparison.text().splitlines()[2:] == [
        f"| `slow` | {CPU} | 10 ±0% | 14 ±0% |",
        "",
        "2 cases compared, 1 worse, 0 without a baseline",
    ]
    assert comparison.failures([]) == ["worse than the baseline: slow"]
    assert comparison.failures(["slow"]) == []


def test_a_case_that_was_worse_by_chance_passes():
    _, comparison = run(scripted("noisy", old=[10], new=[14, 14, 14, 10]))
    assert (comparison.compared, comparison.worse, comparison.failures([])) == (1, {}, [])


def test_a_case_that_the_baseline_cannot_run_is_shown_and_does_not_fail():
    order = []
    failures, comparison = run(scripted("feature", order, old=[RuntimeError("404")], new=[10]))
    assert failures == comparison.failures([]) == [] and order == ["old", "new", "new", "new"]
    assert "`feature`: the baseline cannot run it" in comparison.text()


def test_a_case_that_the_new_build_cannot_run_fails():
    failures, comparison = run(scripted("broken", old=[10], new=[RuntimeError("lost")]))
    assert failures == ["broken failed: lost"] and (comparison.compared, comparison.new) == (0, [])


def test_a_failure_of_the_repetition_does_not_hide_a_worse_case():
    _, comparison = run(scripted("slow", old=[10, 10, 10, RuntimeError("timeout")], new=[14]))
    assert list(comparison.worse) == ["slow"]
    _, comparison = run(scripted("slow", old=[10], new=[14, 14, 14, RuntimeError("lost")]))
    assert comparison.failures(["slow"]) == ["slow failed: lost"]
