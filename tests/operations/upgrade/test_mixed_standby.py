"""Pairing during a rolling upgrade from 0.1.0."""

import subprocess

import pytest
from kit import standby
from kit.cluster import Cluster
from kit.releases import small_cluster

from .stored import connect, durable, numbers, take
from .test_mixed_cluster import OLD_BINARY, needs_old_release
from .test_mixed_groups import switch

pytestmark = needs_old_release


def refusal(primary, follower):
    done = standby.run(follower, "start", standby.url(primary, "guest:guest"))
    assert done.returncode != 0, done.stdout
    return done.stderr


@pytest.mark.limit(300)
@pytest.mark.parametrize("older", ["primary", "standby"])
def test_pairing_waits_for_the_last_node(binary, tmp_path, older):
    with (
        small_cluster(OLD_BINARY, tmp_path / "mixed") as mixed,
        small_cluster(binary, tmp_path / "new", size=1) as new,
    ):
        first, second, last = mixed.nodes
        primary, follower = (first, new.nodes[0]) if older == "primary" else (new.nodes[0], first)
        with connect(primary) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("orders", durable=True)
            channel.basic_publish("", "orders", b"", durable(7))
        switch(first, binary)
        switch(second, binary)
        assert "cannot pair the clusters until node n3 is upgraded" in refusal(primary, follower)
        assert [standby.status(node)["stage"] for node in (primary, follower)] == ["unpaired"] * 2
        # The older node replays its log, which would stop it if the refusal had left an entry there.
        last.kill()
        mixed.binary = OLD_BINARY
        last.start()
        last.wait_ready()

        switch(last, binary)
        standby.pair(primary, follower)
        standby.promote(follower)
        with connect(follower) as connection:
            assert numbers(take(connection.channel(), "orders")) == [7]


def test_a_primary_that_has_no_upgraded_node_is_refused(binary, tmp_path):
    with (
        Cluster(OLD_BINARY, tmp_path / "old", size=1) as old,
        Cluster(binary, tmp_path / "new", size=1) as new,
    ):
        assert "release that supports a standby" in refusal(old, new)
        assert standby.status(new)["stage"] == "unpaired"


@pytest.mark.parametrize("secured", [True, False])
def test_the_status_names_an_older_release_at_the_primarys_address(binary, tmp_path, secured):
    with (
        Cluster(OLD_BINARY, tmp_path / "old", size=1, secured=secured) as old,
        Cluster(binary, tmp_path / "east", size=1) as east,
        Cluster(binary, tmp_path / "west", size=1) as west,
    ):
        address = f"127.0.0.1:{old.nodes[0].cluster_port}"
        start = standby.command(west, "start", standby.url(east, "guest:guest"), "--primary-address", address)
        with subprocess.Popen(start, stdin=subprocess.DEVNULL) as waiting:
            try:
                standby.wait_for(
                    west, lambda state: "older release" in str(state["error"]), "it has the cause"
                )
            finally:
                waiting.kill()
        assert old.nodes[0].is_ready()
