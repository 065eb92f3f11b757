"""The checks of what consumers received."""

import pytest

from .brokers.broker import InvalidRunError
from .clients.workers import Delivery, busiest_window, check_order


def deliveries(text):
    """Deliveries of two keys, given as message numbers. An "r" marks a redelivery."""
    numbers = [(int(word.rstrip("r")), word.endswith("r")) for word in text.split()]
    return [Delivery(0, f"{number % 2:09}", number, redelivered) for number, redelivered in numbers]


def test_keys_may_overtake_each_other_and_repeat_their_latest_message():
    check_order(deliveries("1 3 3r 0r 5 2"), keys=2)


@pytest.mark.parametrize("numbers", ["2", "0 4", "0 0", "0 2 0r"])
def test_a_gap_an_unflagged_duplicate_or_a_step_back_invalidates_the_run(numbers):
    with pytest.raises(InvalidRunError):
        check_order(deliveries(numbers), keys=2)


def test_a_burst_is_found_across_whole_seconds():
    assert busiest_window([2.25, 0.0, 1.75, 1.875, 2.0, 2.75], 1) == 4
    assert busiest_window([], 1) == 0
