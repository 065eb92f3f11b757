"""A few small load shapes. `./warren.sh qualify shapes` runs many at full size."""

import pytest

from .run import run
from .shape import SMALL, draw


# Delayed messages in exclusive queues, a fanout of small transient messages, and large durable ones.
@pytest.mark.limit(240)
@pytest.mark.parametrize("seed", [10, 18, 23])
def test_memory_and_disk_follow_the_live_data(binary, tmp_path, seed):
    shape = draw(seed, SMALL)
    outcome = run(binary, tmp_path, shape, SMALL)
    assert outcome.failures == [], shape
    assert outcome.live_bytes > 0
