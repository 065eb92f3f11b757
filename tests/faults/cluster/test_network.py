"""Nodes find each other with slow name servers, and behind a silent address."""

import contextlib
import socket
import subprocess
from pathlib import Path

import pytest
from kit import cluster as clusters

pytestmark = pytest.mark.limit(300)


@contextlib.contextmanager
def silent(address):
    """A listener whose backlog is full, so that the kernel drops further connection requests."""
    with socket.create_server(address, backlog=0), socket.create_connection(address):
        with pytest.raises(TimeoutError):
            socket.create_connection(address, timeout=0.2)
        yield


def test_a_cluster_forms_although_lookups_are_slow_and_each_first_address_is_silent(binary, tmp_path):
    library = tmp_path / "slow_names.so"
    source = Path(__file__).with_name("slow_names.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    cluster = clusters.Cluster(binary, tmp_path, size=2)
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            node.advertised, node.options = f"{node.name}.test:{node.cluster_port}", ["--shards", "1"]
            node.variables["LD_PRELOAD"] = str(library)
            stack.enter_context(silent(("127.0.0.2", node.cluster_port)))
        stack.enter_context(cluster)
        assert [node["running"] for node in cluster.ask("/api/nodes")] == [True, True]
        assert "slow lookup of n2.test" in cluster.nodes[0].log_path.read_text()
