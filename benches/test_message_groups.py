"""The checks and statistics of message_groups.py."""

import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from message_groups import alternate, compare
from message_groups_load import Delivery, InvalidRunError, busiest_window, check_order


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


def test_loads_take_turns_going_first_and_are_compared_in_pairs():
    clock = iter(range(1, 9))
    first, second = alternate(3, lambda: next(clock), lambda: next(clock))
    assert (first, second) == ([3, 6, 7], [4, 5, 8])
    assert compare(second, first)[1] == "1.143 (0.833 to 1.333)"
