"""`warren publish` and `warren consume` in shell pipelines, and the commands that declare their objects."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from kit import metrics
from kit.wait import eventually


@pytest.fixture
def sh(binary, node, tmp_path):
    """Runs bash beside a node that has the queue `piped`. Returns stdout, or stderr after a failure."""
    (tmp_path / "warren").symlink_to(binary)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "WARREN_DATA_DIR": str(node.data_path)}

    def run(script, stdin=b"", status=0):
        command = ["bash", "-eo", "pipefail", "-c", script]
        done = subprocess.run(
            command, input=stdin, env=variables, capture_output=True, timeout=100, check=False
        )
        assert done.returncode == status, (script, done.stderr)
        return done.stderr if status else done.stdout

    run("warren queues declare piped")
    yield run
    run("warren queues delete piped")


def redeclare(sh, options):
    sh(f"warren queues delete piped; warren queues declare piped {options}")


def test_bytes_pass_through_unchanged(sh):
    for body in (bytes(range(256)) * 4096 + b"\n", b"", "a\r\n".encode("utf-16")):
        assert sh("warren publish piped; warren consume piped -n 1", body) == body
    lines = b"a\rb\n\n\xff\x00\nlast"
    assert sh("warren publish piped --lines; warren consume piped --lines -n 4", lines) == lines + b"\n"
    assert sh("warren consume piped --wait 1") == b""
    assert b"0 of 1 messages" in sh("warren consume piped --wait 1 -n 1", status=8)


def test_lines_are_read_as_windows_saves_them(sh):
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        saved = "grün\r\n\r\nlast\r\n".encode(encoding)
        published = sh("warren publish piped --lines; warren consume piped --lines -n 3", saved)
        assert published.decode() == "grün\n\nlast\n", encoding


def test_a_password_is_read_as_windows_saves_it(sh):
    for encoding in ("utf-8-sig", "utf-16"):
        check = "warren rabbitmqctl authenticate_user piped secret; warren users delete piped"
        sh(f"warren rabbitmqctl add_user piped; {check}", "secret\r\n".encode(encoding))


def test_empty_input_needs_an_existing_target(sh):
    sh("warren publish piped --lines; warren publish -e amq.direct --lines")
    assert b"queue 'typo'" in sh("warren publish typo --lines", status=4)
    assert b"exchange 'typo'" in sh("warren publish -e typo --lines", status=4)


def test_a_size_argument_takes_a_unit(sh):
    redeclare(sh, "--argument x-max-length-bytes=1GB")
    sh("warren queues declare piped --argument x-max-length-bytes=1000000000")


def test_headers_and_properties_are_exact(sh):
    headers = {"id": 1234567890123456789, "long": "123456789012345678901", "version": "1.10", "text": "a=b"}
    options = " ".join(f"-H {key}={value}" for key, value in headers.items())
    sh(f"warren publish piped {options} --property message_id=7 --property priority=3", b"\xff")
    message = json.loads(sh("warren consume piped -n 1 -o json"))
    assert (message["payload"], message["payload_encoding"]) == ("/w==", "base64")
    assert message["properties"] == {"headers": headers, "message_id": "7", "priority": 3, "delivery_mode": 2}


@pytest.mark.parametrize("prefetch", [1, 10])
def test_unread_messages_stay_and_use_up_no_delivery_attempt(sh, prefetch):
    redeclare(sh, "--type quorum --argument x-delivery-limit=0")
    sh("seq 6 | warren publish piped --lines")
    consume = f"warren consume piped --lines --prefetch {prefetch}"
    assert b"No space left" in sh(f"{consume} >/dev/full", status=1)
    assert b"Bad file descriptor" in sh(f"{consume} 1</dev/null", status=1)
    assert b"broken pipe" in sh(f"{consume} -n 1 | head -c 1", status=1)
    read = sh(f"{consume} | head -n 2; {consume} -n 1; {consume} -n 3")
    assert sorted(map(int, read.split())) == [1, 2, 3, 4, 5, 6]


def test_a_closed_stdout_takes_no_message_but_dev_null_does(sh):
    sh("warren publish piped -b kept")
    assert b"it is closed" in sh("warren consume piped -n 1 >&-", status=1)
    sh("warren consume piped -n 1 >/dev/null")
    for redirection in ("> /dev/null 2>&1", ">> /dev/null"):
        sh(f"warren publish piped -b discarded; warren consume piped -n 1 {redirection}")


def test_head_takes_only_its_lines_and_ends_an_idle_consumer(sh):
    sh("warren publish piped -b -1; warren publish piped -b -2")
    assert {sh("warren consume piped | head -n 1") for _ in range(2)} == {b"-1\n", b"-2\n"}
    assert b"broken pipe" in sh("warren consume piped -n 1 | true", status=1)


def test_an_empty_message_stays_if_the_pipe_has_no_reader(sh, binary, node):
    sh("warren publish piped")
    reader, writer = os.pipe()
    os.close(reader)
    command = [binary, "consume", "piped", "-n", "1", "--data-dir", node.data_path]
    with open(writer, "wb") as pipe:
        assert subprocess.run(command, stdout=pipe, timeout=100, check=False).returncode == 1
    assert json.loads(sh("warren consume piped -n 1 -o json"))["payload"] == ""


def test_publish_stops_at_the_first_rejected_line(sh):
    redeclare(sh, "--argument x-max-length=2 --argument x-overflow=reject-publish")
    error = sh("warren publish piped --lines", b"1\n2\n3\n4\n", status=1)
    assert b"stopped at line 3" in error and b"queue 'piped' in vhost '/' rejected" in error
    assert b"piped" in sh("warren queues delete piped --if-empty", status=1)
    assert sh("warren queues purge piped") == b"2 purged\n"


def test_lines_share_syncs_and_keep_their_order(sh, node, tmp_path):
    before = metrics.total(node, "warren_log_syncs_total")
    assert sh("seq 3000 | warren publish piped --lines -o json") == b'{"published":3000}\n'
    assert metrics.total(node, "warren_log_syncs_total") - before < 300
    consume = f"warren consume piped --lines --prefetch 500 >> {tmp_path}/out"
    sh(f"{consume} -n 1234; {consume} -n 1766; seq 3000 | cmp - {tmp_path}/out")
    sh("warren queues delete piped --if-empty; warren queues declare piped")


def test_a_line_is_published_while_the_next_is_incomplete(sh, binary, node):
    command = [binary, "publish", "piped", "--lines", "--data-dir", node.data_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as publisher:
        for written, lines in ((b"1\n", b"1\n"), (b"2\n3\n4", b"2\n3\n"), (b"4\n", b"44\n")):
            publisher.stdin.write(written)
            assert sh(f"warren consume piped --lines --wait 60 -n {len(lines.split())}") == lines
    assert publisher.returncode == 0


@pytest.mark.parametrize("overflow", ["reject-publish", "reject-publish-dlx"])
def test_a_line_that_fits_is_not_stored_after_one_that_does_not(sh, overflow):
    redeclare(sh, f"--argument x-max-length-bytes=10 --argument x-overflow={overflow}")
    error = sh("warren publish piped --lines", b"1\n2\n3\nmuch too long\n5\n6\n", status=1)
    assert b"stopped at line 4; all earlier lines are published\n" in error
    assert sh("warren queues purge piped") == b"3 purged\n"


def test_a_batch_stops_at_its_first_unroutable_line(sh, binary, node):
    sh("warren queues bind piped -e amq.direct -k batch")
    command = [binary, "publish", "-e", "amq.direct", "-k", "batch", "--lines", "--data-dir", node.data_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as publisher:
        publisher.stdin.write(b"1\n2\n")
        assert sh("warren consume piped -n 2; warren queues unbind piped -e amq.direct -k batch") == b"12"
        _, error = publisher.communicate(b"3\n4\n5\n", timeout=100)
    assert b"stopped at line 3; all earlier lines are published\n" in error and b"to no queue" in error


def test_messages_share_writes_to_a_file(sh, binary, node, tmp_path):
    sh("seq 2000 | warren publish piped --lines")
    command = [binary, "consume", "piped", "--prefetch", "1000", "--data-dir", node.data_path]
    path = tmp_path / "out"
    with path.open("wb") as out, subprocess.Popen(command, stdout=out) as consumer:
        try:
            eventually(lambda: path.read_bytes().endswith(b"2000\n"), "all are written")
            writes = re.search(r"syscw: (\d+)", Path(f"/proc/{consumer.pid}/io").read_text())[1]
        finally:
            consumer.terminate()
    assert int(writes) < 500


def test_a_full_file_takes_only_the_messages_that_it_has_completely(sh, tmp_path):
    sh("seq 1000 1999 | warren publish piped --lines")
    consume = "warren consume piped --lines --prefetch 1000"
    assert b"File too large" in sh(f"trap '' XFSZ; ulimit -f 1; {consume} > {tmp_path}/out", status=1)
    assert (tmp_path / "out").read_bytes().endswith(b"1203\n1204")
    assert sh("warren consume piped -n 1; warren queues purge piped") == b"1204795 purged\n"


def test_bindings_route_until_they_are_deleted(sh):
    sh("warren exchanges declare outer --type fanout; warren exchanges declare inner --type topic")
    sh("warren exchanges bind inner -e outer; warren queues bind piped -e inner -k 'a/b.#' --argument n=1")
    assert b"inner\tpiped\tqueue\ta/b.#" in sh("warren exchanges bindings")
    assert sh("warren publish -e outer -k a/b.c -b hi; warren consume piped -n 1") == b"hi"
    sh("warren exchanges delete inner --if-unused", status=1)
    sh("warren queues unbind piped -e inner -k 'a/b.#'", status=4)
    sh("warren queues unbind piped -e inner -k 'a/b.#' --argument n=1")
    sh("warren exchanges unbind inner -e outer")
    assert b"to no queue" in sh("warren publish -e inner -k a/b.c -b hi", status=1)
    sh("warren exchanges delete inner --if-unused; warren exchanges delete outer --if-unused")
    assert b"outer" not in sh("warren exchanges list")


def test_a_stream_is_read_from_an_offset_by_url_or_uri(sh, node):
    redeclare(sh, "--type stream")
    sh(f"seq 3 | warren publish piped --lines --node 127.0.0.1:{node.http_port}")
    assert sh(f"warren consume piped --offset first -n 2 --uri amqp://127.0.0.1:{node.amqp_port}") == b"12"
    assert sh("warren consume piped --offset 2 -n 1") == b"3"


def test_consume_fails_when_its_queue_is_deleted(sh, binary, node):
    sh("warren publish piped -b first")
    command = [binary, "consume", "piped", "--lines", "--wait", "60", "--data-dir", node.data_path]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as consumer:
        assert consumer.stdout.readline() == b"first\n"
        redeclare(sh, "")
        eventually(lambda: consumer.poll() is not None, "the consumer exits")
        assert consumer.returncode == 1 and b"queue 'piped'" in consumer.stderr.read()
