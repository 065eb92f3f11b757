"""How fast a shovel moves a backlog of 1 KiB messages from one node to another, and what that costs them.

WARREN_BIN=target/release/warren ~/.cache/warren/venv/bin/python benches/links.py [MESSAGES]
"""

import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit.cluster import Cluster, find_binary
from kit.http import http
from kit.wait import eventually


def ready(node):
    """The queue with the most messages, and how many."""
    queues = [(one.get("messages") or 0, one["name"]) for one in http(node, "GET", "/queues/%2F")[1]]
    return max(queues, default=(0, ""))


def main():
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 300_000
    binary = find_binary()
    with tempfile.TemporaryDirectory() as directory:
        ends = [Cluster(binary, Path(directory) / name, size=1) for name in ("source", "destination")]
        with ends[0], ends[1]:
            source, destination = (end.nodes[0] for end in ends)
            load = ["--publish-only", "--messages", str(count), "--durable", "--persistent"]
            uri = f"amqp://guest:guest@127.0.0.1:{source.amqp_port}"
            subprocess.run(
                [str(binary), "bench", "run", "--uris", uri, *load], check=True, stdout=subprocess.DEVNULL
            )
            queue = eventually(lambda: (one := ready(source))[0] == count and one[1], "the backlog is there")
            value = {
                "src-uri": uri,
                "src-queue": queue,
                "dest-uri": "amqp://",
                "dest-queue": queue,
                "src-delete-after": "queue-length",
            }
            before = [node.cpu_seconds() for node in (source, destination)]
            began = time.monotonic()
            http(destination, "PUT", "/parameters/shovel/%2F/bench", {"value": value})
            eventually(lambda: ready(destination)[0] >= count, "all is moved", 600)
            seconds = time.monotonic() - began
            spent = [
                node.cpu_seconds() - was for node, was in zip((source, destination), before, strict=True)
            ]
            print(f"{count} messages of 1 KiB in {seconds:.1f} s: {count / seconds:,.0f} a second")
            for name, cpu, node in zip(("source", "destination"), spent, (source, destination), strict=True):
                print(
                    f"{name}: {cpu / count * 1e6:.1f} us of CPU a message, {node.resident_bytes() >> 20} MiB"
                )


if __name__ == "__main__":
    main()
