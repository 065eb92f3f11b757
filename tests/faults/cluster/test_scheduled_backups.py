"""Backups through a pipe, their retention, and the time of the last good one."""

import json
import os
import pty
import resource
import shutil
import signal
import subprocess
import time

import pytest
from kit import cluster as clusters
from kit import metrics, standby
from kit.wait import eventually

from .test_backup import connect, everything_in

LAST_BACKUP = "warren_backup_last_success_timestamp_seconds"
# Together they fill several parts of a shard.
BODIES = [b"order 17", *(bytes([number]) * 300_000 for number in range(10))]


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    with standby.cluster(binary, tmp_path_factory.mktemp("live"), size=1, shards=3) as cluster:
        client = connect(cluster.nodes[0])
        client.declare(1, "orders", durable=True)
        client.publish_confirmed(1, "", "orders", *BODIES)
        client.close()
        yield cluster.nodes[0]


def warren(node, *arguments, **options):
    """Runs a command against a node. Its stdout is bytes, and its stderr is text."""
    environment = os.environ | {"WARREN_NODE": standby.url(node)}
    options = dict(stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment) | options
    done = subprocess.run([node.cluster.binary, *arguments], timeout=100, check=False, **options)
    done.stderr = done.stderr.decode()
    return done


def succeed(node, *arguments, **options):
    done = warren(node, *arguments, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fill_disk():
    """Makes writes fail beyond 1 MB of a file."""
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1_000_000, 1_000_000))


def test_every_form_of_the_command_prints_json(node, tmp_path):
    def backup(*arguments):
        return json.loads(succeed(node, "backup", *arguments, "--output", "json"))

    single = backup(tmp_path / "single")
    assert (single["path"], single["deleted"]) == (str(tmp_path / "single"), [])
    assert single["bytes"] > sum(map(len, BODIES))
    first, second = (backup(tmp_path / "kept", "--keep", "1") for _ in range(2))
    assert (first["deleted"], second["deleted"]) == ([], [first["path"]])
    verified = backup("--verify", second["path"])
    assert abs(verified.pop("taken_at") / 1000 - os.path.getmtime(second["path"])) < 600
    assert verified == {"cluster": single["cluster"], "queues": 1, "shards": 3}
    piped = warren(node, "backup", "-", "--output", "json")
    assert json.loads(piped.stderr)["path"] == "-"
    succeed(node, "backup", "--verify", "-", input=piped.stdout)


def test_a_piped_backup_is_restored_whole(binary, node, tmp_path):
    spare = clusters.Cluster(binary, tmp_path, size=1)
    (restored,) = spare.nodes
    succeed(node, "restore", "-", "--data-dir", restored.data_path, input=succeed(node, "backup", "-"))
    with spare:
        assert everything_in(restored, "orders") == BODIES
        assert metrics.total(restored, LAST_BACKUP) is None, "a restored cluster has made no backup"


def test_a_truncated_or_corrupt_stream_is_refused_without_any_effect(node, tmp_path):
    stream, target = succeed(node, "backup", "-"), tmp_path / "new/data"
    middle = len(stream) // 2
    for broken, cause in [
        (b"", "is empty"),
        (b"\x1f\x8b" + stream, "decompress"),
        (stream[:8] + b"\x04" + stream[9:], "newer release"),
        (stream[:middle], "truncated"),
        (stream[:-41], "truncated"),  # only the last frame is missing
        (stream[:middle] + bytes([stream[middle] ^ 1]) + stream[middle + 1 :], "corrupt"),
        (stream + b"\n", "more data"),
    ]:
        for command in (["restore", "-", "--data-dir", target], ["backup", "--verify", "-"]):
            done = warren(node, *command, input=broken)
            assert (done.returncode, done.stdout, cause in done.stderr) == (1, b"", True), done.stderr
        assert list(tmp_path.iterdir()) == []
    (tmp_path / "saved").write_bytes(stream)
    succeed(node, "restore", tmp_path / "saved", "--data-dir", target)


def test_a_node_does_not_start_after_an_interrupted_restore(binary, node, tmp_path):
    stream = succeed(node, "backup", "-")
    spare = clusters.Cluster(binary, tmp_path, size=1)
    target = spare.nodes[0].data_path
    with subprocess.Popen([binary, "restore", "-", "--data-dir", target], stdin=subprocess.PIPE) as restore:
        restore.stdin.write(stream[: len(stream) // 2])
        restore.stdin.flush()
        eventually((target / "store.restoring").exists, "the restore has begun")
        restore.kill()
    try:
        spare.nodes[0].start()
        assert spare.nodes[0].process.wait(timeout=60) == 1
        assert "was interrupted" in spare.nodes[0].log_tail()
        succeed(node, "restore", "-", "--data-dir", target, input=stream)
        assert everything_in(spare.start().nodes[0], "orders") == BODIES
    finally:
        spare.destroy()


def test_a_failed_backup_can_be_repeated_in_the_same_directory(node, tmp_path):
    assert "File too large" in warren(node, "backup", tmp_path / "copy", preexec_fn=fill_disk).stderr
    succeed(node, "backup", tmp_path / "copy")
    assert "warren backup - > FILE" in warren(node, "backup", tmp_path / "copy/backup.json").stderr


def test_a_stream_needs_a_pipe_or_a_file(node, tmp_path):
    keyboard, terminal = pty.openpty()
    for arguments, options in [
        (["backup", "-"], {"stdout": terminal}),
        (["restore", "-", "--data-dir", tmp_path], {"stdin": terminal}),
        (["restore", "-", node.data_path, "--data-dir", tmp_path], {}),
        (["backup", "-", "--keep", "1"], {}),
        (["backup", tmp_path, "--keep", "0"], {}),
    ]:
        assert warren(node, *arguments, **options).returncode == 2, arguments
    os.close(terminal)
    os.close(keyboard)


def test_keep_deletes_only_the_oldest_complete_backups_of_this_cluster(node, single, tmp_path):
    directory = tmp_path / "backups"

    def back_up(source, keep):
        before = set(directory.glob("*"))
        succeed(source, "backup", directory, "--keep", str(keep))
        (new,) = set(directory.iterdir()) - before
        return new

    foreign, first = back_up(single.nodes[0], 1), back_up(node, 1)
    names = [f"2000-01-0{day}T000000.000Z" for day in range(1, 6)]
    corrupt, incomplete, annotated, partial, renamed = (
        shutil.copytree(first, directory / name) for name in [*names[:3], f"{names[3]}.partial", "monthly"]
    )
    (corrupt / "shard-1").write_bytes((corrupt / "shard-1").read_bytes()[::-1])
    (incomplete / "backup.json").unlink()
    (annotated / "notes.txt").write_text("mine")
    (directory / names[4]).symlink_to(renamed)
    short = shutil.copytree(first, directory / "2999-01-01T000000.000Z")
    (short / "shard-1").write_bytes(b"")
    # It is among the newest and has the right sizes, but must not displace `first`.
    flipped = shutil.copytree(corrupt, directory / "2999-01-02T000000.000Z")
    others = {foreign, corrupt, incomplete, annotated, renamed, directory / names[4], short, flipped}

    second = back_up(node, 2)
    assert set(directory.iterdir()) == others | {first, second} and not partial.exists()
    files = set(directory.rglob("*"))
    failed = warren(node, "backup", directory, "--keep", "1", preexec_fn=fill_disk)
    assert (failed.returncode, "File too large" in failed.stderr) == (1, True), failed.stderr
    assert set(directory.rglob("*")) == files

    third = back_up(node, 2)
    assert set(directory.iterdir()) == others | {second, third}
    assert {path for path in files if not path.exists()} == {
        path for path in files if path.is_relative_to(first)
    }
    # The new backup stays even if the clock was set back.
    third.rename(directory / "2998-01-01T000000.000Z")
    fourth = back_up(node, 1)
    assert set(directory.iterdir()) == others | {fourth}
    assert warren(node, "backup", fourth, "--keep", "1").returncode == 2


def test_only_a_complete_backup_is_recorded_and_its_time_survives_a_restart(binary, tmp_path):
    with standby.cluster(binary, tmp_path, size=2, shards=2) as cluster:
        first, second = cluster.nodes
        # This backup fits into the pipe's buffer, so every write succeeds.
        reader = subprocess.Popen(
            ["dd", "bs=1", "count=1", "of=/dev/null", "status=none"], stdin=subprocess.PIPE
        )
        with reader:
            unread = warren(first, "backup", "-", stdout=reader.stdin)
        assert (unread.returncode, "broken pipe" in unread.stderr) == (1, True), unread.stderr
        with open(os.devnull, "wb") as null:
            succeed(first, "backup", "-", stdout=null)
        assert metrics.total(first, LAST_BACKUP) is None

        began = int(time.time())
        succeed(first, "backup", "-")
        recorded = eventually(lambda: metrics.total(second, LAST_BACKUP), "the other node has the time")
        assert began <= recorded <= time.time()
        assert "backup" not in json.dumps(first.http("/api/definitions"))
        cluster.destroy()
        cluster.start()
        eventually(lambda: metrics.total(first, LAST_BACKUP) == recorded, "the time is still known")


def test_a_standby_records_its_own_backup_and_stays_equal_to_its_primary(binary, tmp_path):
    with (
        standby.cluster(binary, tmp_path / "east", size=1, shards=1) as east,
        standby.cluster(binary, tmp_path / "west", size=1, shards=1) as west,
    ):
        standby.pair(east, west)
        standby.wait_for_cut(west)
        succeed(west.nodes[0], "backup", "-")
        assert metrics.total(west.nodes[0], LAST_BACKUP)
        assert metrics.total(east.nodes[0], LAST_BACKUP) is None
        assert standby.succeed(west, "verify")["equal"]
        succeed(east.nodes[0], "backup", "-")
        assert standby.succeed(west, "verify")["equal"]
