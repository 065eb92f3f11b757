"""Operators can limit the hosts and files that links use."""

import select
import socket

from kit import cluster as clusters

from .sides import Side


def test_links_use_only_allowed_hosts_and_files(binary, tmp_path, there):
    with socket.create_server(("127.0.0.1", 0)) as forbidden:
        port, allowed_port = forbidden.getsockname()[1], there.cluster.nodes[0].amqp_port
        cluster = clusters.Cluster(binary, tmp_path, size=1)
        cluster.nodes[0].options = [
            "--link-allowed-hosts", f"127.0.0.0/24:{allowed_port},127.0.9.9",
            "--link-allowed-files", str(tmp_path / "certs"),
        ]  # fmt: skip
        with cluster:
            side = Side(cluster)

            def shovel(name, uri):
                return side.shovel(name, src_uri=uri, src_queue="limits", dest_uri="amqp://", dest_queue="q")

            for uri, setting in [
                (f"amqp://127.0.0.1:{port}", "link_allowed_hosts"),
                (f"amqps://127.0.0.1:{allowed_port}?cacertfile={there.authority.path}", "link_allowed_files"),
            ]:
                status, reason = shovel("refused", uri)
                assert status == 400 and setting in reason, reason
            # A name could resolve to an allowed address, so it is checked when the link connects.
            assert shovel("resolved", f"amqp://localhost:{port}")[0] == 201
            assert "link_allowed_hosts" in side.state("resolved", "terminated")["reason"]
            ends = {"src_protocol": "amqp10", "src_address": "/queues/q", "dest_uri": "amqp://"}
            status, reason = side.shovel("refused", src_uri=f"amqp://127.0.0.1:{port}", **ends)
            assert status == 400 and "link_allowed_hosts" in reason, reason
            assert side.shovel("amqp10", src_uri=f"amqp://localhost:{port}", **ends)[0] == 201
            assert "link_allowed_hosts" in side.state("amqp10", "terminated")["reason"]
            assert shovel("allowed", f"amqp://guest:guest@localhost:{allowed_port}")[0] == 201
            side.state("allowed", "running")
        assert select.select([forbidden], [], [], 0)[0] == [], "the node has connected"
