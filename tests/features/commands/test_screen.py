"""`warren top` on a terminal: a page of its own, keys, and the shell's page again afterwards."""

import os
import pty
import select
import subprocess

from kit.wait import eventually


def test_top_draws_takes_keys_and_gives_the_terminal_back(binary, node):
    ours, theirs = pty.openpty()
    command = [str(binary), "top", "--data-dir", str(node.data_path), "--every", "1"]
    process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs)
    seen = b""

    def shows(text):
        nonlocal seen
        while select.select([ours], [], [], 0)[0]:
            seen += os.read(ours, 65536)
        return text in seen

    eventually(lambda: shows(b"queue, by rate"), "the busiest queues are shown")
    assert seen.startswith(b"\x1b[?1049h")
    os.write(ours, b"s")
    eventually(lambda: shows(b"queue, by messages"), "the order changes")
    os.write(ours, b"q")
    assert process.wait(timeout=30) == 0
    assert shows(b"\x1b[?1049l")
    os.close(ours)
    os.close(theirs)
