"""A cluster that the previous release ran without credentials closes its port at the end of the upgrade."""

import stat

import pytest
from kit import amqp, problems
from kit import cluster as clusters
from kit.http import http
from kit.releases import open_cluster, switch
from kit.wait import eventually


def assert_refuses_a_node_without_the_secret(cluster, member):
    node = clusters.Node(cluster, f"stranger-of-{member.name}", cluster.directory, [member.cluster_address])
    node.start()
    try:
        eventually(lambda: "`warren nodes secret`" in node.log_path.read_text(), "it is refused", 60)
        assert "the peer has no cluster secret, but this node has one" in member.log_path.read_text()
    finally:
        node.kill()


@pytest.mark.limit(600)
def test_an_open_cluster_closes_itself_without_disturbing_clients(binary, previous_release, tmp_path):
    with open_cluster(previous_release, tmp_path, 3) as cluster:
        members = first, second, third = list(cluster.nodes)
        switch(first, binary)
        assert first.ask("upgrade", "hold")[0] == 0
        switch(second, binary)
        switch(third, binary)
        problem = problems.reported(first, "open_cluster_port", f"0.0.0.0:{third.cluster_port} on n3")
        status, refusal = first.ask("nodes", "secret")
        assert status != 0 and "`warren upgrade finalize`" in refusal

        # Each node's client holds a delivery, at least two of them through a session between nodes.
        clients = [amqp.Client(*node.address, timeout_s=60).login() for node in members]
        for client in clients:
            client.declare(client.confirm_channel(), "held", durable=True)
            client.publish_confirmed(1, "", "held", b"before")
            assert client.get(1, "held").body == b"before"
        problems.run(first, *problems.commands(problem))

        def publish_until_closed():
            for client in clients:
                client.publish_confirmed(1, "", "held", b"meanwhile")
            published.append(len(clients))
            return all("now requires a generated secret" in node.log_path.read_text() for node in members)

        published = []
        eventually(publish_until_closed, "all ports are closed", 120)
        problems.cleared(first, "open_cluster_port")
        assert clients[0].get_all(1, "held") == [b"meanwhile"] * sum(published)

        status, secret = second.ask("nodes", "secret")
        assert status == 0 and third.ask("nodes", "secret") == (0, secret)
        assert stat.S_IMODE((first.data_path / "generated-secret").stat().st_mode) == 0o600
        assert (
            http(first, "PUT", "/users/ops", {"password": "pw", "tags": "monitoring,policymaker"})[0] == 201
        )
        assert http(first, "GET", "/warren/cluster-secret", user="ops:pw")[0] == 401
        # Exports, backups and a standby's copy are all made from the store.
        stored = [path for path in (first.data_path / "store").rglob("*") if path.is_file()]
        assert not any(secret.strip().encode() in path.read_bytes() for path in [*stored, first.log_path])

        third.seeds = [first.cluster_address]
        third.restart()
        assert_refuses_a_node_without_the_secret(cluster, third)
        (tmp_path / "secret").write_text(secret)
        newcomer = cluster.add_node(options=["--cluster-secret-file", str(tmp_path / "secret")])
        newcomer.wait_ready()
        assert newcomer.ask("nodes", "secret") == (0, secret)


def test_a_member_does_not_open_its_port_when_its_secret_is_missing(binary, tmp_path):
    cluster = open_cluster(binary, tmp_path, 1)
    (node,) = cluster.nodes
    node.variables["WARREN_CLUSTER_SECRET"] = "a secret of some length"
    with cluster:
        node.stop()
        del node.variables["WARREN_CLUSTER_SECRET"]
        node.start()
        assert node.process.wait(timeout=60) == 78 and "has no cluster secret" in node.log_path.read_text()


@pytest.mark.limit(300)
def test_a_new_node_opens_its_port_only_with_a_confirmation_and_closes_it_without(binary, tmp_path):
    cluster = open_cluster(binary, tmp_path, 1)
    (node,) = cluster.nodes
    node.start()
    assert node.process.wait(timeout=60) == 78 and "openssl rand" in node.log_path.read_text()
    node.options = ["--cluster-insecure", "true"]
    with cluster:
        assert "cluster_insecure" in node.ask("nodes", "secret")[1]
        node.restart()
        eventually(lambda: node.ask("nodes", "secret")[0] == 0, "it has generated a secret")
        assert_refuses_a_node_without_the_secret(cluster, node)
        node.stop()
        (node.data_path / "generated-secret").write_text("corrupt")
        node.start()
        assert node.process.wait(timeout=60) == 1 and "the file is corrupt" in node.log_tail()
