"""Which certificates of the cluster's CA count as a node's."""

import re

import pytest
from kit import cluster as clusters
from kit import problems
from kit.certificates import Authority
from kit.http import http
from kit.wait import eventually

pytestmark = pytest.mark.limit(400)

ENFORCED = "now accepts only certificates that name a seed or a member"


def certify(node, authority, host, name=None):
    """Moves the node to a loopback address, with a certificate for that address or for `name`."""
    certificate, key = authority.issue(node.name, "/CN=node", san=f"DNS:{name}" if name else f"IP:{host}")
    node.cluster_host = host
    node.options = [
        *("--shards", "1", "--cluster-tls-ca", str(authority.path)),
        *("--cluster-tls-cert", str(certificate), "--cluster-tls-key", str(key)),
    ]


def wait_for_log(node, pattern):
    return eventually(
        lambda: re.search(pattern, node.log_path.read_text()), f"{node.name} logs {pattern}", 60
    )


def start_newcomer(cluster, authority, host, seed):
    node = clusters.Node(cluster, f"n{len(cluster.nodes) + 1}", cluster.directory, [seed.cluster_address])
    certify(node, authority, host)
    node.start()
    cluster.nodes.append(node)
    return node


def test_a_new_host_joins_with_the_command_that_its_refusal_prints(binary, tmp_path):
    authority, cluster = Authority(tmp_path), clusters.Cluster(binary, tmp_path, secured=False)
    for number, node in enumerate(cluster.nodes, 1):
        certify(node, authority, f"127.0.0.{number}")
    first, second, absent = cluster.nodes
    # A restart must not make the newcomer a seed.
    seeds = [node.cluster_address for node in cluster.nodes]
    with cluster:
        for node in cluster.nodes:
            wait_for_log(node, ENFORCED)
            node.seeds = seeds
        absent.stop()
        newcomer = start_newcomer(cluster, authority, "127.0.0.4", first)
        command = wait_for_log(newcomer, r"`warren (nodes admit \S+)`")[1]
        wait_for_log(first, re.escape(command))
        assert len(first.http("/api/nodes")) == 3

        assert http(second, "PUT", "/warren/admitted-hosts/not%20a%20host")[0] == 400
        assert second.ask("nodes", "admit", "Spare.Example") == (0, "")
        assert first.ask("nodes", "admitted") == (0, "spare.example\n")
        status, output = first.ask("nodes", "revoke", "spare.example")
        assert status == 0 and "a certificate for 'spare.example' is refused" in output, output
        assert second.ask(*command.split()) == (0, "")
        newcomer.wait_ready()

        # This node has missed the admission. It must learn of the new member, and still refuse others.
        absent.start()
        absent.wait_ready()
        eventually(lambda: all(node["running"] for node in newcomer.http("/api/nodes")), "all are connected")
        eventually(lambda: absent.ask("nodes", "admitted") == (0, ""), "the admission has been used up")
        stranger = start_newcomer(cluster, authority, "127.0.0.5", absent)
        wait_for_log(stranger, r"`warren nodes admit 127\.0\.0\.5`")
        assert len(first.http("/api/nodes")) == 4


def test_a_member_with_another_name_keeps_working_and_is_reported_until_it_matches(binary, tmp_path):
    authority, cluster = Authority(tmp_path), clusters.Cluster(binary, tmp_path, size=2, secured=False)
    first, second = cluster.nodes
    certify(first, authority, "127.0.0.1")
    certify(second, authority, "127.0.0.2", "other.example")
    with cluster:
        text = "n2 (its certificate names only other.example)"
        problems.reported(first, "unmatched_node_certificate", text)
        assert ENFORCED not in first.log_path.read_text()
        problems.fix(first, "unmatched_node_certificate", text, HOST="other.example")
        wait_for_log(first, ENFORCED)
        second.restart(*second.options)
