"""`warren queues export`: what it selects, where it writes, and what happens meanwhile."""

import json
import os
import pty
import resource
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit.faketime import Clock
from kit.http import http
from kit.wait import eventually

from ..history.history_vhost import HOUR_MS, now_ms, numbered, small_cluster
from .export_vhost import LONG, ExportVhost, long_bodies, names, parse


def begin(vhost, queue="jobs"):
    """Starts an export that blocks in its first page. Returns a function that reads it to its end."""
    process = vhost.start("export", queue, "-")
    start = os.read(process.stdout.fileno(), 1)

    def finish():
        rest, errors = process.communicate()
        return process.returncode, start + rest, errors.decode()

    return process, finish


def fill(vhost, **arguments):
    queue = vhost.declare(**arguments)
    queue.publish(*long_bodies())
    return queue


@pytest.mark.parametrize(
    "kind",
    [{}, {"queue_type": "classic"}, {"queue_type": "classic", "durable": False}, {"group_by": "routing-key"}],
)
def test_an_export_has_every_state_and_consumes_nothing(vhost, file, kind):
    queue = vhost.declare(**kind)
    queue.publish("scheduled", headers={"x-opt-delivery-time": now_ms() + HOUR_MS})
    queue.publish("acked", "unacked", "ready", "last")
    assert queue.get().body == b"acked"
    held = eventually(lambda: queue.get(no_ack=False), "the group has a free slot")
    assert vhost.succeed("queues", "export", "jobs", file) == {"file": str(file), "messages": 4}
    assert names(parse(file.read_bytes())) == ["unacked", "ready", "last", "scheduled"]
    assert file.stat().st_mode & 0o777 == 0o600
    vhost.client.send(1, "basic.ack", delivery_tag=held.delivery_tag)
    after = eventually(queue.get, "the next message")
    assert (after.body, after.redelivered) == (b"ready", False)


def test_options_select_messages_and_continue_an_export(vhost):
    queue = vhost.declare()
    assert vhost.export("jobs") == b""
    queue.publish("a1", "b2", "A3", "a4")
    queue.publish("urgent", priority=9)
    queue.publish("later", headers={"x-opt-delivery-time": now_ms() + HOUR_MS})
    assert vhost.exported("jobs") == ["urgent", "a1", "b2", "A3", "a4", "later"]
    assert vhost.exported("jobs", "--search", "a", "--count", 2) == ["a1", "a4"]
    assert vhost.exported("jobs", "--search", "a3", "--ignore-case") == ["A3"]
    assert vhost.exported("jobs", "--count", 0) == []
    pages, position = [], 0
    while page := parse(vhost.export("jobs", "--from", position, "--count", 2)):
        pages, position = [*pages, *page], page[-1]["position"] + 1
    assert [(one["position"], one["payload"]) for one in pages] == [
        (one["position"], one["payload"]) for one in queue.browse()
    ]


@pytest.mark.parametrize("kind", [{}, {"queue_type": "classic", "durable": False}, {"queue_type": "stream"}])
def test_an_export_ends_at_the_last_message_of_its_start(vhost, kind):
    queue = fill(vhost, **kind)
    _, finish = begin(vhost)
    queue.publish("late")
    queue.publish("late and urgent", priority=9)
    status, lines, errors = finish()
    assert (status, names(parse(lines)), "note" in errors) == (0, numbered(LONG), False)
    assert vhost.exported("jobs", "--count", LONG - 1) == numbered(LONG - 1)


def test_messages_that_become_due_meanwhile_are_exported_once(binary, tmp_path):
    cluster = small_cluster(binary, tmp_path, 1)
    clock = Clock(cluster.nodes[0])
    with cluster:
        vhost = ExportVhost(cluster.nodes[0], "clocked").create()
        queue = vhost.declare()
        queue.publish(*long_bodies(), headers={"x-opt-delivery-time": now_ms() + HOUR_MS})
        _, finish = begin(vhost)
        queue.publish("late")
        queue.publish("late and scheduled", headers={"x-opt-delivery-time": now_ms() + 9 * HOUR_MS})
        clock.advance(3601)
        eventually(lambda: queue.ready() == LONG + 1, "the messages are due")
        status, text, _ = finish()
        lines = parse(text)
        assert (status, names(lines)) == (0, numbered(LONG))
        # The first page was read before the messages were due, and the last one after.
        assert lines[0]["due_at"] and lines[-1]["due_at"] is None
        vhost.close()


def test_a_held_cluster_exports_and_does_not_import(binary, tmp_path):
    with small_cluster(binary, tmp_path / "live", 1) as live:
        vhost = ExportVhost(live.nodes[0], "held").create()
        queue = vhost.declare()
        queue.publish("later", headers={"x-opt-delivery-time": now_ms() + HOUR_MS})
        queue.publish("a", "b")
        vhost.declare("log", queue_type="stream").publish("c")
        expected = {name: vhost.export(name) for name in ("jobs", "log")}
        assert live.nodes[0].ask("backup", str(tmp_path / "backup"))[0] == 0
        vhost.close()
    held = small_cluster(binary, tmp_path / "held", 1)
    restore = [binary, "restore", tmp_path / "backup", "--hold", "--data-dir", held.nodes[0].data_path]
    subprocess.run(restore, check=True)
    with held:
        vhost = ExportVhost(held.nodes[0], "held")
        assert {name: vhost.export(name) for name in expected} == expected
        status, imported, _, errors = vhost.load("jobs", expected["jobs"])
        assert (status, imported) == (1, None) and "held" in errors


def test_messages_that_leave_meanwhile_are_counted(vhost):
    queue = fill(vhost)
    _, finish = begin(vhost)
    assert queue.purge() == LONG
    status, lines, errors = finish()
    assert status == 0 and f"{LONG - len(parse(lines))} messages left the queue" in errors


@pytest.mark.parametrize("kind", ["quorum", "stream"])
def test_an_export_outlasts_its_leader(vhost, cluster, kind):
    leader = fill(vhost, queue_type=kind).leader()
    vhost.use(next(node for node in cluster.nodes if node is not leader))
    process, finish = begin(vhost)
    leader.kill()
    assert process.poll() is None
    status, lines, errors = finish()
    assert (status, names(parse(lines))) == (0, numbered(LONG)), errors


@pytest.mark.parametrize("cause", ["cancelled", "the queue was replaced"])
def test_an_unfinished_export_to_a_pipe_fails_its_import(vhost, cause):
    queue = fill(vhost)
    process, finish = begin(vhost)
    if cause == "cancelled":
        process.send_signal(signal.SIGINT)
        while b"stopping" not in process.stderr.readline():
            assert process.poll() is None
    else:
        queue.delete()
        fill(vhost)
    status, lines, errors = finish()
    assert status == 1 and cause in errors
    count = lines.count(b"\n")
    *result, errors = vhost.load(vhost.declare("target").name, lines)
    assert result == [1, count, count + 1] and "its export has not finished" in errors and count < LONG


def test_an_export_that_cannot_start_fails_its_import(vhost):
    done = vhost.pipe("export", vhost.declare().name, "-", "--ca", "/missing")
    status, *_, errors = vhost.load("jobs", done.stdout)
    assert done.returncode != 0 and status == 1 and "its export has not finished" in errors


def test_an_output_that_fails_leaves_no_file_and_overwrites_none(vhost, file):
    fill(vhost)

    def limit_size():
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (5 << 20, 5 << 20))

    command = vhost.command("queues", "export", "jobs", file)
    done = subprocess.run(command, preexec_fn=limit_size, capture_output=True, text=True, check=False)
    assert (done.returncode, file.exists()) == (1, False) and "File too large" in done.stderr
    done = vhost.run("queues", "export", "missing", file)
    assert (done.returncode, file.exists()) == (4, False) and "queue 'missing'" in done.stderr
    file.write_text("precious")
    done = vhost.run("queues", "export", "jobs", file)
    assert (done.returncode, file.read_text()) == (1, "precious") and "already exists" in done.stderr
    done = vhost.run("queues", "export", "jobs", "/dev/full")
    assert done.returncode == 1 and "No space left" in done.stderr
    process, _ = begin(vhost)
    process.stdout.close()
    assert process.wait() == 1 and b"Broken pipe" in process.stderr.read()


def test_named_pipes_and_redirections_work_in_both_directions(vhost, file, tmp_path):
    vhost.declare().publish("a", "b")
    target, fifo = vhost.declare("target"), tmp_path / "fifo"
    os.mkfifo(fifo)
    with ThreadPoolExecutor() as pool:
        exported = pool.submit(vhost.run, "queues", "export", "jobs", fifo)
        assert (
            vhost.succeed("queues", "import", "target", fifo)["imported"],
            exported.result().returncode,
        ) == (2, 0)
    with file.open("wb") as redirected:
        subprocess.run(vhost.command("queues", "export", "jobs", "-"), stdout=redirected, check=True)
    assert file.stat().st_mode & 0o777 == 0o600
    terminal, stderr = pty.openpty()
    subprocess.run(vhost.command("queues", "import", "target", file), stderr=stderr, check=True)
    assert os.read(terminal, 1000).startswith(b"[" + b"#" * 30 + b"] 100% imported 2 messages")
    os.close(terminal), os.close(stderr)
    assert target.drain() == ["a", "b"] * 2


def test_an_export_needs_read_permission_and_is_audited(vhost):
    vhost.declare().publish("secret")
    vhost.client.declare(1, "own", exclusive=True)
    reader, writer = vhost.add_user("reader", read="^jobs$", write="^$"), vhost.add_user("writer", read="^$")
    assert vhost.exported("jobs", "--user", f"{reader}:secret") == ["secret"]
    assert vhost.log_lines(reader, "1 messages exported")
    refused = vhost.pipe("export", "jobs", "-", "--user", f"{writer}:secret")
    assert refused.returncode == 6 and b"secret" not in refused.stdout
    assert vhost.pipe("export", "own", "-").returncode == 1


def test_an_edited_cursor_is_refused_or_stays_in_its_queue(vhost):
    queue = fill(vhost)
    path = f"{queue.path}/export"
    assert http(vhost.node, "POST", path, {"cursor": "x"})[0] == 400
    cursor = json.loads(vhost.api("POST", path, {"search": "nothing", "count": 0})["next"])
    for stage in "Queued", "Scheduled", "BecameDue":
        for first, last in (2**64 - 1, 2**64 - 1), (0, 2**64 - 1), (2**48 - 1, 2**48 - 1), (9, 0):
            ranges = [{"stage": stage, "first": first, "last": last}]
            edited = json.dumps(cursor | {"ranges": ranges, "ends": [last]})
            assert vhost.api("POST", path, {"cursor": edited})["messages"] == 0
