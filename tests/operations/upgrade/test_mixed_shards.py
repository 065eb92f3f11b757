"""Adding shards during a rolling upgrade from 0.1.0."""

import pytest
from kit.releases import SHARDS, small_cluster
from kit.wait import eventually

from .stored import connect, durable, numbers, take
from .test_mixed_cluster import OLD_BINARY, needs_old_release
from .test_mixed_groups import switch

pytestmark = needs_old_release

GROWN = SHARDS + 2


@pytest.mark.limit(300)
def test_new_shards_wait_for_the_last_node(binary, tmp_path):
    with small_cluster(OLD_BINARY, tmp_path) as cluster:
        first, second, last = cluster.nodes
        switch(first, binary)
        switch(second, binary)
        status, said = first.ask("shards", "grow", str(GROWN))
        assert status == 1 and "cannot add shards until node n3 is upgraded" in said, said
        # A leader may still be moving after the restarts. This fails at once if the old node has exited.
        last.wait_ready()
        assert len(cluster.shards()) == SHARDS

        switch(last, binary)
        status, said = first.ask("shards", "grow", str(GROWN))
        assert status == 0, said
        with connect(first) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for number in range(GROWN):
                channel.queue_declare(f"q{number}", durable=True)
                channel.basic_publish("", f"q{number}", b"", durable(number))
        eventually(
            lambda: len(last.http("/api/warren/shards")) == GROWN + 1, "the last node has the new shards"
        )

        # A clean shutdown writes a checkpoint, from which the old release loads the shards.
        switch(last, OLD_BINARY)
        with connect(last) as connection:
            channel = connection.channel()
            assert [numbers(take(channel, f"q{number}")) for number in range(GROWN)] == [
                [n] for n in range(GROWN)
            ]
