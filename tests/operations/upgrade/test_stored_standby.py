"""This build opens the data directories of a primary and a standby that an earlier build has paired."""

import socket
import subprocess
import tarfile

import pytest
from kit import standby

from . import FOLDER
from .stored_standby import PARTS, PRIMARY_PORT, STANDBY_PORT, STANDBYS, clusters

BUILDS = sorted(path.parent.name for path in FOLDER.glob("*/paired.tar.xz"))


@pytest.fixture(params=BUILDS)
def paired(request, binary, tmp_path):
    """Unpacks a build's archive, and returns both clusters before they start."""
    with tarfile.open(FOLDER / request.param / "paired.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    # The nodes connect to these ports, so no other program may be listening on them.
    for port in (PRIMARY_PORT, STANDBY_PORT):
        socket.create_server(("127.0.0.1", port)).close()
    east, west = clusters(binary, tmp_path)
    yield east, west
    east.destroy()
    west.destroy()


def start(cluster, directory):
    directory.rename(cluster.nodes[0].data_path)
    cluster.start()


def assert_has_everything(cluster):
    for part, things in PARTS.items():
        findings = list(part.inspect(cluster.nodes[0]))
        assert [(name, seen) for name, right, seen in findings if not right] == []
        assert len(findings) == things


def test_a_build_has_left_a_pair():
    assert BUILDS


@pytest.mark.parametrize("directory", STANDBYS)
def test_replication_resumes_without_a_copy_and_the_roles_can_be_swapped(paired, tmp_path, directory):
    east, west = paired
    start(west, tmp_path / directory)
    before = standby.wait_for(west, lambda state: state["last_cut"], "the standby has its last cut")
    assert (before["role"], before["epoch"], before["max_lag_ms"]) == ("standby", 1, 3_600_000)
    start(east, tmp_path / "primary")
    assert standby.wait_for_cut(west)["snapshots"] == before["snapshots"]
    assert standby.succeed(west, "verify")["equal"]

    assert standby.promote(west)["epoch"] == 2
    assert_has_everything(west)
    standby.wait_for_state(east, "standby")
    assert standby.wait_for_cut(east)["snapshots"] == 0
    assert standby.succeed(east, "verify")["equal"]


@pytest.mark.parametrize("directory", STANDBYS)
def test_the_standby_is_promoted_without_its_primary_and_then_fences_it(paired, tmp_path, directory):
    east, west = paired
    start(west, tmp_path / directory)
    assert standby.promote(west, force=True)["epoch"] == 2
    assert_has_everything(west)
    start(east, tmp_path / "primary")
    standby.wait_for_state(east, "fenced")


def test_a_backup_of_the_primary_is_restored_without_its_pairing(paired, binary, tmp_path):
    east, _ = paired
    subprocess.run([binary, "restore", tmp_path / "backup", "--data-dir", tmp_path / "restored"], check=True)
    start(east, tmp_path / "restored")
    state = standby.status(east)
    assert (state["role"], state["stage"], state["peer"]) == ("primary", "unpaired", None)
    assert_has_everything(east)
