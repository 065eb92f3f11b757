"""A node serves clients while the system refuses new threads, as it does at a pod's limit on processes."""

import os
import subprocess
import time
from pathlib import Path

from kit import amqp

# The capability lets another user open the test's files, and the secure bit extends it to access(2).
FILE_ACCESS = ["--inh-caps=+dac_override", "--ambient-caps=+dac_override", "--securebits=+no_setuid_fixup"]
# The limit does not apply to root.
UNPRIVILEGED = ["setpriv", "--reuid=65534", "--pdeathsig=keep", *FILE_ACCESS] if os.geteuid() == 0 else []


def threads(node):
    return {thread.name for thread in Path(f"/proc/{node.process.pid}/task").iterdir()}


def test_a_node_serves_clients_while_it_cannot_create_threads(single):
    node = single.nodes[0]
    node.wrapper = UNPRIVILEGED
    node.restart()
    limit = [*UNPRIVILEGED, "prlimit", "--nproc=1:"]
    fork = subprocess.run([*limit, "sh", "-c", "true & wait"], capture_output=True, text=True, check=False)
    assert "fork" in fork.stderr, "the limit has no effect on this user"
    subprocess.run([*limit, f"--pid={node.process.pid}"], check=True)

    # Every idle thread times out during the pause.
    node.pause()
    time.sleep(1)
    before = threads(node)
    node.resume()
    time.sleep(1)

    assert node.running
    client = amqp.Client(*node.address)
    client.login()
    client.confirm_channel(1)
    client.declare(1, "orders", durable=True)
    client.publish_confirmed(1, "", "orders", b"message", delivery_mode=2)
    assert client.get_all(1, "orders") == [b"message"]
    assert threads(node) <= before
    client.close()
    assert node.stop() == 0
