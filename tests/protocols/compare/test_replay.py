"""Replays RabbitMQ's recorded responses against Warren."""

import pytest
from protocols.compare import part, recording
from protocols.compare.brokers import running_warren
from protocols.compare.comparison import Comparison


@pytest.mark.limit(900)
@pytest.mark.parametrize("part_name", part.names())
def test_every_difference_is_listed(part_name, binary, tmp_path):
    comparison = Comparison(part_name)
    cases = comparison.part.recorded_cases()
    with running_warren(binary, tmp_path, comparison.part.warren_options) as warren:
        comparison.replay(warren, cases, recording.load(part_name, cases))
    print(comparison)
    assert comparison.compared
    assert not comparison.unlisted, "\n".join(map(str, comparison.unlisted[:50]))
