"""The growth verdict, on series of 360 samples with an allowance of 16."""

import random

import pytest

from .growth import POINTS_MAX, Series, judge

GROWING = {
    "a steady leak": lambda t: t / 5,
    "a leak at each fault": lambda t: t // 18 * 4,
    "a leak under a sawtooth": lambda t: t / 2 + t % 20 * 5,
    "a leak that starts late": lambda t: max(0, t - 250) / 2,
    "a leak after a peak in the warm-up": lambda t: 900 if t < 100 else t / 5,
}
LEVEL = {
    "a constant": lambda t: 50,
    "a cache that fills in the warm-up": lambda t: min(t, 120) * 5,
    "one late step": lambda t: 50 if t < 270 else 150,
    "a slow sawtooth": lambda t: t % 120,
    "a sawtooth that ends at its peak": lambda t: (t + 90) % 150,
    "spikes": lambda t: t * 5 if t % 10 == 0 else 50,
    "a drift within the allowance": lambda t: t / 20,
}


@pytest.mark.parametrize("shape", GROWING | LEVEL)
def test_only_sustained_growth_fails(shape):
    dice = random.Random(1)
    points = [(GROWING | LEVEL)[shape](t) + dice.uniform(0, 4) for t in range(360)]
    assert judge(points, 16).is_growing == (shape in GROWING)


def test_too_few_samples_have_no_verdict():
    assert judge([50] * 20, 16) is None


def test_a_series_of_days_stays_small_and_still_shows_a_slow_leak():
    series = Series()
    for t in range(100_000):
        series.add(t / 1000)
    assert len(series.points) <= POINTS_MAX and series.points[0] == 0 and series.points[-1] > 99
    assert judge(series.points, 16).is_growing
