"""Decides whether a measurement keeps growing. This module has no clock, and reads nothing."""

import statistics
from dataclasses import dataclass

POINTS_MAX = 2048
# Caches and logs fill during the first third of a run, which is not judged.
WARM_UP = 1 / 3
# Each tail of the run is judged by itself, so that growth that starts late is found too.
TAILS = (1 - WARM_UP, 1 / 3)
WINDOW_POINTS_MIN = 5


class Series:
    """Evenly spaced samples. When it is full, it drops every second one and halves its sampling rate."""

    def __init__(self) -> None:
        self.points: list[float] = []
        self._offered, self._stride = 0, 1

    def add(self, value: float) -> None:
        if self._offered % self._stride == 0:
            self.points.append(value)
        self._offered += 1
        if len(self.points) > POINTS_MAX:
            self.points, self._stride = self.points[::2], self._stride * 2


@dataclass(frozen=True)
class Trend:
    """The medians of three consecutive windows."""

    medians: tuple[float, float, float]
    is_growing: bool


def judge(points: list[float], allowance: float) -> Trend | None:
    """The trend after the warm-up, or None if there are too few points.

    A series grows if its median rises from each window to the next, by more than `allowance` in total. A
    single step is not growth. Neither is a rise that stays below an earlier peak, as a sawtooth's does.
    """
    trends = []
    for tail in TAILS:
        size = int(len(points) * tail / 3)
        if size < WINDOW_POINTS_MIN:
            return None
        start = len(points) - 3 * size
        first, second, third = (statistics.median(points[start + i * size :][:size]) for i in range(3))
        rises = min(second - first, third - second) > allowance / 4 and third - first > allowance
        is_growing = rises and _has_new_peak(points, allowance)
        trends.append(Trend((first, second, third), is_growing))
    return next((trend for trend in trends if trend.is_growing), trends[0])


def _has_new_peak(points: list[float], allowance: float) -> bool:
    """Whether the last third of the judged points rises above the rest. Percentiles ignore single spikes."""
    judged = points[int(len(points) * WARM_UP) :]
    split = len(judged) * 2 // 3
    earlier, last = (statistics.quantiles(part, n=20)[-1] for part in (judged[:split], judged[split:]))
    return last > earlier + allowance / 4
