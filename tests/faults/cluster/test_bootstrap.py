"""A node that has lost its data never forms a second cluster, and the default user follows its files."""

import pytest
from kit import amqp, problems
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

from .test_members import declare, wait_settled


@pytest.mark.limit(300)
def test_a_blank_first_node_rejoins_and_doctor_detects_a_split(binary, tmp_path):
    with Cluster(binary, tmp_path, size=1) as cluster:
        first = cluster.nodes[0]
        first.seeds = [f"127.0.0.1:{first.cluster_port}"]
        declare(first)
        others = [cluster.add_node(), cluster.add_node()]
        cluster.wait_ready()
        wait_settled(cluster, 3)

        def start_blank(variables):
            first.kill()
            first.wipe()
            first.variables = variables
            first.start()
            first.wait_ready()

        # With the wait disabled, the node forms a second cluster.
        start_blank({"WARREN_BOOTSTRAP_WAIT_MS": "0"})
        assert first.http("/api/queues") == []
        for node in (first, others[0]):
            assert "with empty data directories" in problems.reported(node, "split_cluster")["cure"]

        # The remedy that doctor names, with the default wait.
        start_blank({})
        assert {queue["name"] for queue in first.http("/api/queues")} == {f"members-{n}" for n in range(4)}
        problems.cleared(others[0], "split_cluster")


def test_only_a_change_of_the_default_password_is_applied(binary, tmp_path):
    cluster, file = Cluster(binary, tmp_path, size=1), tmp_path / "password"
    node = cluster.nodes[0]
    node.variables |= {"WARREN_DEFAULT_USER_SYNC": "true", "WARREN_DEFAULT_PASSWORD_FILE": str(file)}

    def accepts(password):
        try:
            amqp.Client(*node.address).login("guest", password).close()
        except (amqp.ClosedByPeer, amqp.Unexpected):
            return False
        return True

    file.write_text("first\n")
    with cluster:
        file.write_text("second\r\n")
        eventually(lambda: accepts("second"), "the running node applies the change")
        assert not accepts("first")
        node.stop()
        file.write_text("third")
        node.start()
        eventually(lambda: accepts("third"), "the starting node applies the change")


def test_a_renamed_default_user_gets_the_configured_tags_and_permissions(binary, tmp_path):
    cluster = Cluster(binary, tmp_path, size=1)
    node = cluster.nodes[0]
    node.variables |= {"WARREN_DEFAULT_USER_SYNC": "true"}
    with cluster:
        eventually((node.data_path / "default-user").exists, "the default user is recorded")
        node.stop()
        node.variables |= {
            "WARREN_DEFAULT_USER": "app",
            "WARREN_DEFAULT_USER_TAGS": "monitoring",
            "WARREN_DEFAULT_PERMISSIONS_WRITE": "^app",
        }
        node.start()
        eventually(lambda: http(node, "GET", "/permissions/%2F/app")[0] == 200, "the new user exists")
        assert http(node, "GET", "/permissions/%2F/app")[1]["write"] == "^app"
        assert http(node, "GET", "/users/app")[1]["tags"] == ["monitoring"]
