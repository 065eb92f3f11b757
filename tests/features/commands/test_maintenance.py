"""`stop_app`, `reset`, `drain` and `suspend_listeners` have the effects that scripts rely on, or fail."""

import json
import socket

import pytest
from kit import amqp
from kit import cluster as clusters
from kit.http import http
from kit.wait import eventually


def is_listening(node):
    with socket.socket() as probe:
        return probe.connect_ex(node.address) == 0


@pytest.mark.parametrize(
    ("stop", "start", "check_running"),
    [
        ("rabbitmqctl stop_app", "rabbitmqctl start_app", 69),
        ("rabbitmq-upgrade drain", "rabbitmq-upgrade revive", 0),
    ],
)
def test_a_single_node_disconnects_its_clients_until_it_is_resumed(run, node, stop, start, check_running):
    client = amqp.Client(*node.address).login()
    assert run("rabbitmq-upgrade await_online_synchronized_mirror").status == 0
    assert run(stop).status == 0
    try:
        client.expect_connection_close(320)
        eventually(lambda: not is_listening(node), "the AMQP port is closed")
        assert run("warren check ready").status == 1
        assert run("rabbitmq-diagnostics check_running").status == check_running
        status = json.loads(run("rabbitmq-diagnostics status --formatter json").out)
        assert status["is_under_maintenance"] == ("drain" in stop)
    finally:
        assert run(start).status == 0
    assert run("warren check ready").status == 0
    amqp.Client(*node.address).login().close()


def test_suspended_listeners_keep_existing_connections(run, node):
    client = amqp.Client(*node.address).login()
    remote = {"WARREN_NODE": f"http://127.0.0.1:{node.http_port}"}
    assert "admin socket" in run("rabbitmqctl suspend_listeners", variables=remote).err
    assert run("rabbitmqctl suspend_listeners").status == 0
    try:
        eventually(lambda: not is_listening(node), "the AMQP port is closed")
        client.channel(1)
        client.close()
    finally:
        assert run("rabbitmqctl resume_listeners").status == 0
    assert is_listening(node)


def test_reset_in_a_cluster_succeeds_only_in_a_join_script(shell, binary, tmp_path):
    with clusters.Cluster(binary, tmp_path) as cluster:
        node = cluster.nodes[1]

        def script(*commands):
            return [shell(f"rabbitmqctl {command}", node).status for command in commands]

        assert script("await_online_nodes 3", "reset") == [0, 69]
        assert script("stop_app", "reset", "join_cluster n1", "start_app") == [0, 0, 0, 0]
        assert script("stop_app", "reset") == [0, 0]
        done = shell("rabbitmqctl start_app", node)
        assert done.status == 69 and "warren nodes remove n2" in done.err, done
        assert is_listening(node)

        assert script("stop_app", "stop") == [0, 0]
        assert node.process.wait(timeout=60) == 0
        node.start()
        assert script("await_startup", "start_app") == [0, 0]
        assert is_listening(node) and not (node.data_path / "suspended").exists()


def test_rabbitmqs_drain_ends_at_a_restart_and_warrens_drain_does_not(shell, binary, tmp_path):
    with clusters.Cluster(binary, tmp_path) as cluster:
        observer, node = cluster.nodes[:2]

        def succeed(command, where=node):
            done = shell(command, where)
            assert done.status == 0, done

        def expect(is_drained):
            def state():
                seen = http(observer, "GET", "/nodes/n2")[1]
                return seen["running"], seen["being_drained"], seen["shards_led"] == 0

            eventually(lambda: state() == (True, is_drained, is_drained), f"drained: {is_drained}", 60)

        def restart():
            succeed("rabbitmqctl stop")
            assert node.process.wait(timeout=60) == 0
            node.start()
            succeed("rabbitmqctl await_startup")

        expect(False)
        for end in (
            restart,
            lambda: succeed("rabbitmq-upgrade revive"),
            lambda: succeed("warren nodes undrain n2", observer),
        ):
            succeed("rabbitmq-upgrade drain")
            expect(True)
            end()
            expect(False)

        succeed("warren nodes drain n2")
        succeed("rabbitmq-upgrade drain")
        restart()
        expect(True)
