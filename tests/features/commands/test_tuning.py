"""The commands that change a running node's settings until it restarts."""

import pytest
from kit import amqp
from kit import cluster as clusters
from kit.http import http
from kit.wait import eventually


@pytest.fixture(scope="module")
def node(binary, tmp_path_factory):
    cluster = clusters.Cluster(binary, tmp_path_factory.mktemp("tuning"), size=1)
    cluster.nodes[0].options = ["--shards", "1"]
    with cluster:
        yield cluster.nodes[0]


def state(node):
    return node.http(f"/api/nodes/{node.name}")


def test_every_form_of_a_limit_takes_effect_until_the_restart(run, node):
    before = state(node)
    assert run("rabbitmqctl set_vm_memory_high_watermark 1").status == 0
    memory = state(node)["mem_limit"]
    assert memory * 60 // 100 == before["mem_limit"]
    for arguments, field, expected, banner in [
        ("set_vm_memory_high_watermark 0.875", "mem_limit", memory * 7 // 8, "to 0.875 ..."),
        ("set_vm_memory_high_watermark absolute 3GB", "mem_limit", 3 * 10**9, "to 3GB bytes ..."),
        ("set_vm_memory_high_watermark absolute 2048MiB", "mem_limit", 2**31, "bytes ..."),
        ("set_vm_memory_high_watermark absolute 4000000000", "mem_limit", 4 * 10**9, "bytes ..."),
        ("set_disk_free_limit 1000", "disk_free_limit", 1000, "to 1000 bytes ..."),
        ("set_disk_free_limit 20MB", "disk_free_limit", 20 * 10**6, "bytes ..."),
        ("set_disk_free_limit 20M", "disk_free_limit", 20 * 2**20, "bytes ..."),
        ("set_disk_free_limit mem_relative 0.0009765625", "disk_free_limit", memory // 1024, "total RAM ..."),
    ]:
        done = run(f"rabbitmqctl {arguments}")
        assert done.status == 0 and done.out.endswith(f"{banner}\n"), done
        assert state(node)[field] == expected, arguments
    node.restart(*node.options)
    assert [state(node)[field] for field in ("mem_limit", "disk_free_limit")] == [
        before["mem_limit"],
        50 * 10**6,
    ]


def test_fractions_refer_to_the_overridden_memory(run, node, tmp_path):
    config, options = tmp_path / "rabbitmq.conf", node.options
    config.write_text("total_memory_available_override_value = 2GB\n")
    node.restart(*options, "--config", str(config))
    try:
        assert run("rabbitmqctl set_vm_memory_high_watermark 0.75").status == 0
        assert run("rabbitmqctl set_disk_free_limit mem_relative 0.03125").status == 0
        assert [state(node)[field] for field in ("mem_limit", "disk_free_limit")] == [
            1_500_000_000,
            62_500_000,
        ]
    finally:
        node.restart(*options)


def test_invalid_arguments_change_nothing(run, node):
    before = state(node)
    for arguments, status in [
        ("set_vm_memory_high_watermark 40", 65),
        ("set_vm_memory_high_watermark -0.1", 65),
        ("set_vm_memory_high_watermark nan", 65),
        ("set_vm_memory_high_watermark absolute", 64),
        ("set_vm_memory_high_watermark absolute 1.5GB", 65),
        ("set_disk_free_limit 5 GB", 64),
        ("set_disk_free_limit plenty", 65),
        ("set_disk_free_limit mem_relative -1", 65),
        ("set_log_level loud", 64),
    ]:
        done = run(f"rabbitmqctl {arguments}")
        assert (done.status, done.out) == (status, ""), (arguments, done)
    for body in {}, {"disk_free_limit": 1, "log_level": "loud"}, {"memory_high_watermark_relative": 2}:
        assert http(node, "PUT", f"/warren/nodes/{node.name}/settings", body)[0] == 400, body
    assert all(state(node)[field] == before[field] for field in ("mem_limit", "disk_free_limit"))


@pytest.mark.parametrize(
    ("command", "strict", "usual"),
    [("set_vm_memory_high_watermark", "0", "0.6"), ("set_disk_free_limit", "9000000GB", "50MB")],
)
def test_a_strict_limit_blocks_publishers_and_keeps_the_history(run, node, command, strict, usual):
    client = amqp.Client(*node.address).login()
    client.confirm_channel(1)
    client.declare(1, command, durable=True, arguments={"x-history-ttl": 600_000})
    client.publish_confirmed(1, "", command, b"consumed")
    assert client.get(1, command, True).body == b"consumed"

    def history():
        return len(node.http(f"/api/warren/queues/%2F/{command}/history")["messages"])

    eventually(lambda: history() == 1, "the history has the message")
    assert run(f"rabbitmqctl {command} {strict}").status == 0
    eventually(lambda: http(node, "GET", "/health/checks/alarms")[0] == 503, "the alarm is raised")

    def is_blocked():
        client.publish(1, "", command, b"waits")
        return client.recv().name == "connection.blocked"

    eventually(is_blocked, "the publisher is blocked")
    assert run(f"rabbitmqctl {command} {usual}").status == 0
    while client.recv().name != "connection.unblocked":
        pass
    client.abort()
    assert history() == 1


def test_the_log_level_changes_at_once_and_the_change_is_audited(run, node):
    def lines_after(level):
        start = len(node.log_path.read_text())
        assert run(f"rabbitmqctl set_log_level {level}").out == f'Setting log level to "{level}" ...\n'
        amqp.Client(*node.address).login().close()
        return lambda: node.log_path.read_text()[start:]

    log = lines_after("warning")
    assert "changing the log level" in log()
    eventually(lambda: "logged in" in log(), "a quiet level keeps the audit log")
    assert http(node, "GET", "/definitions")[0] == 200
    assert "GET /api/definitions" in log(), "a quiet level hides no action of an operator"
    log = lines_after("debug")
    eventually(lambda: "DEBUG" in log() and "logged in" in log(), "the node logs at level debug")
    assert "log_level set to debug" in log()
    lines_after("info")
