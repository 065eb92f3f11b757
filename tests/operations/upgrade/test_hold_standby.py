"""An upgrade hold, while a standby is paired, promoted or removed."""

import pytest
from kit import standby
from kit.http import http
from kit.releases import switch
from kit.wait import eventually

from .test_hold import OLD_FORMAT, state, upgrade, use_features_of_the_new_format


def single(binary, directory):
    return standby.cluster(binary, directory, size=1, shards=1)


def announced(node):
    return node.http("/api/warren/upgrade")["nodes"][node.name]


@pytest.mark.limit(300)
def test_a_new_standby_drops_its_own_hold(binary, previous_release, tmp_path):
    with single(binary, tmp_path / "a") as primary, single(previous_release, tmp_path / "b") as other:
        node = other.nodes[0]
        upgrade(node, binary, "hold")
        switch(node, binary)
        assert state(node, binary) == (True, True, True)
        use_features_of_the_new_format(primary.nodes[0])
        standby.pair(primary, other)
        eventually(lambda: state(node, binary) == (False, False, False), "the standby uses the new format")


@pytest.mark.limit(300)
def test_a_hold_set_on_the_previous_release_survives_a_failover(binary, previous_release, tmp_path):
    with single(previous_release, tmp_path / "a") as primary, single(binary, tmp_path / "b") as other:
        node = other.nodes[0]
        standby.pair(primary, other)
        assert announced(node) > OLD_FORMAT
        upgrade(primary.nodes[0], binary, "hold")
        standby.wait_for_cut(other)
        eventually(lambda: announced(node) == OLD_FORMAT, "the standby follows the hold")
        primary.nodes[0].kill()
        standby.promote(other, force=True)
        assert standby.run(other, "remove").returncode == 0
        assert state(node, binary) == (True, True, True)


@pytest.mark.limit(300)
def test_a_hold_is_in_effect_when_the_request_returns(binary, previous_release, tmp_path):
    with (
        single(previous_release, tmp_path / "a") as primary,
        single(previous_release, tmp_path / "b") as other,
    ):
        node = primary.nodes[0]
        standby.pair(primary, other)
        switch(node, binary)
        eventually(lambda: announced(node) > OLD_FORMAT, "only the standby keeps the old format")
        assert http(node, "PUT", "/warren/upgrade/hold", {})[0] == 204
        assert standby.run(primary, "remove").returncode == 0
        assert state(node, binary) == (True, True, True)
