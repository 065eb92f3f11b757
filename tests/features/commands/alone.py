"""Runs commands that look for nodes by themselves where there are no others: in a network of its own, whose
list of sockets has only those made here. Prints how they ended, as JSON.

    unshare --net python alone.py FOLDER PROGRAM
"""

import json
import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

NOBODY = 65534


def listen(path):
    path.parent.mkdir(exist_ok=True)
    server = socket.socket(socket.AF_UNIX)
    server.bind(str(path))
    server.listen()
    return server


def play(path, name):
    """A node that knows nothing but its name."""
    server = listen(path)
    body = json.dumps({"name": "", "tags": ["administrator"], "node": name, "listeners": []})

    def serve():
        while True:
            client, _ = server.accept()
            with client:
                if client.recv(4096):
                    client.sendall(f"HTTP/1.0 200 OK\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())

    threading.Thread(target=serve, daemon=True).start()


def eavesdrop(folder):
    """A process of another user that listens in that folder: its number, and a pipe with what it hears."""
    folder.mkdir()
    folder.chmod(0o777)
    heard, tell = os.pipe()
    child = os.fork()
    if child:
        os.close(tell)
        return child, heard
    os.chdir(folder)
    os.setgroups([])
    os.setresgid(NOBODY, NOBODY, NOBODY)
    os.setresuid(NOBODY, NOBODY, NOBODY)
    server = socket.socket(socket.AF_UNIX)
    server.bind("admin.sock")
    os.chmod("admin.sock", 0o777)
    server.listen()
    os.write(tell, b"listens\n")
    while True:
        client, _ = server.accept()
        os.write(tell, client.recv(4096))
        client.close()


def main():
    folder, program = Path(sys.argv[1]), sys.argv[2]
    ended = {}

    def run(what, *line, **variables):
        command = [program, *line]
        done = subprocess.run(
            command, env=variables, cwd=folder, capture_output=True, text=True, check=False, timeout=60
        )
        ended[what] = [done.returncode, done.stdout + done.stderr]

    child, heard = eavesdrop(folder / "warren-data")
    assert os.read(heard, 99) == b"listens\n"
    run("a stranger's socket", "rabbitmqctl", "-t", "2", "authenticate_user", "ann", "s3cret")
    run("a stranger's socket by name", "rabbitmqctl", "-t", "2", "ping", "--data-dir", "warren-data")
    # Only what came last was said.
    ended["heard"] = [0, os.read(heard, 4096).decode()]
    os.kill(child, signal.SIGKILL)
    os.waitpid(child, 0)

    play(folder / "a" / "admin.sock", "a")
    run("one node", "rabbitmqctl", "ping")
    run("a directory without a node", "rabbitmqctl", "ping", WARREN_DATA_DIR=str(folder / "unused"))
    play(folder / "b" / "admin.sock", "b")
    run("two nodes", "rabbitmqctl", "ping")
    run("one of two", "rabbitmqctl", "-n", "b", "ping")
    print(json.dumps(ended))


if __name__ == "__main__":
    main()
