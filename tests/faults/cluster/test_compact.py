"""`warren compact --wait` removes deleted data from every file of the running nodes."""

import os
from pathlib import Path

import pytest
from kit import amqp
from kit.http import http

pytestmark = pytest.mark.limit(240)


def files_with(node, text):
    """Includes the files that have no name."""
    handles = Path(f"/proc/{node.process.pid}/fd").iterdir()
    unnamed = [path for path in handles if path.is_file() and path.stat().st_nlink == 0]
    files = [path for path in node.data_path.rglob("*") if path.is_file()]
    return [path.name for path in files + unnamed if text in read_if_present(path)]


def read_if_present(path):
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def connect(node, vhost="/"):
    client = amqp.Client(*node.address, timeout_s=60).login(vhost=vhost)
    client.confirm_channel(1)
    return client


def test_erased_history_and_a_deleted_vhost_leave_all_disks(cluster):
    home, secrets = cluster.nodes[0], [b"erased-7Qx", b"tenant-3Fw", b"password-9Zk"]
    assert http(home, "PUT", "/vhosts/leaver", {})[0] == 201
    upstream = {"value": {"uri": "amqp://user:password-9Zk@127.0.0.1:1"}}
    assert http(home, "PUT", "/parameters/federation-upstream/leaver/unused", upstream)[0] == 201
    tenant, client = connect(home, "leaver"), connect(home)
    tenant.declare(1, "q", durable=True)
    tenant.publish_confirmed(1, "", "q", b"tenant-3Fw")
    client.declare(1, "jobs", durable=True, arguments={"x-history-ttl": 86_400_000})
    client.publish_confirmed(1, "", "jobs", b"before", b"erased-7Qx", b"kept")
    assert client.get(1, "jobs", no_ack=True) and client.get(1, "jobs", no_ack=True)
    client.ready(1, "jobs")
    # This also moves the live data out of the log.
    assert home.ask("compact", "--wait")[0] == 0
    assert all(files_with(node, secret) for node in cluster.nodes for secret in secrets[:2])

    assert home.ask("history", "erase", "jobs", "--search", "erased-7Qx")[1].startswith("1 erased")
    assert http(home, "DELETE", "/vhosts/leaver")[0] == 204
    status, output = cluster.nodes[1].ask("compact", "--wait")
    assert (status, sorted(output.splitlines())) == (0, [f"n{number}: compacted" for number in (1, 2, 3)])
    assert [name for node in cluster.nodes for secret in secrets for name in files_with(node, secret)] == []

    for node in cluster.nodes:
        node.kill()
    cluster.start()
    assert connect(home).get_all(1, "jobs") == [b"kept"]
    assert "before" in home.ask("history", "list", "jobs")[1]


def test_settled_transient_messages_leave_the_swap_file(single):
    [node] = single.nodes
    client = connect(node)
    for queue in "kept", "purged":
        client.declare(1, queue)
    client.publish_confirmed(1, "", "purged", b"spilled-5Lm")
    for _ in range(100):
        client.publish_confirmed(1, "", "kept", *[os.urandom(100_000)] * 10)
    assert files_with(node, b"spilled-5Lm")
    client.call(1, "queue.purge", queue="purged")
    assert node.ask("compact", "--wait")[0] == 0
    assert files_with(node, b"spilled-5Lm") == []
    assert client.ready(1, "kept") == 1000


def test_a_stopped_node_is_named(cluster):
    cluster.nodes[2].stop()
    status, output = cluster.nodes[0].ask("compact", "--wait")
    assert status == 0 and "n3: not running" in output, output
