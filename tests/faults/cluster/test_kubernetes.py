"""Pods of a StatefulSet, with their host names, accounts and signals, and an API server that knows how many
are wanted."""

import http.server
import json
import os
import signal
import ssl
import threading

import pytest
from kit import cluster as clusters
from kit import problems
from kit.certificates import Authority
from kit.wait import eventually

from .test_members import Load, declare, wait_settled

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(os.geteuid() != 0, reason="pods need namespaces, and these need root"),
]

# A host name and a service account of its own; then the process becomes the node.
POD = """hostname "$0" && mount -t tmpfs pod /var/run && cp -r "$1" /var/run/secrets && shift && exec "$@" """


class Api:
    """Answers for one StatefulSet, to whoever has the token."""

    def __init__(self, directory):
        self.replicas, self.asked, self.failures = 5, [], []
        account = directory / "secrets/kubernetes.io/serviceaccount"
        account.mkdir(parents=True)
        (account / "token").write_text("the token")
        (account / "namespace").write_text("queues")
        authority = Authority(account, "api")
        (account / "ca.crt").write_bytes(authority.path.read_bytes())
        certificate, key = authority.issue("server", "/CN=kubernetes")
        self.secrets = directory / "secrets"
        api = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                api.asked.append(self.path)
                known = self.headers["Authorization"] == "Bearer the token"
                is_ours = self.path == "/apis/apps/v1/namespaces/queues/statefulsets/warren"
                body = json.dumps({"metadata": {}, "spec": {"replicas": api.replicas}}).encode()
                status = api.failures.pop() if api.failures else 200
                self.send_response(status if known and is_ours else 403)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()


@pytest.fixture
def api(tmp_path, monkeypatch):
    api = Api(tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(api.server.server_port))
    monkeypatch.setenv("WARREN_KUBERNETES_STATEFULSET", "warren")
    yield api
    api.server.shutdown()


def statefulset(binary, directory, api):
    made = clusters.Cluster(binary, directory, size=api.replicas)
    for number, node in enumerate(made.nodes):
        node.name = f"warren-{number}"
        pod = ["sh", "-c", POD, node.name, str(api.secrets)]
        node.wrapper = ["unshare", "--uts", "--mount", "--propagation", "private", *pod]
    return made


@pytest.fixture
def pods(binary, tmp_path, api):
    with statefulset(binary, tmp_path, api) as made:
        yield made, api


def end(nodes):
    """SIGTERM to all at once, as to the pods of a StatefulSet with parallel ones; their exit statuses."""
    for node in nodes:
        node.process.send_signal(signal.SIGTERM)
    return [node.process.wait(timeout=170) for node in nodes]


@pytest.mark.limit(600)
def test_pods_that_are_scaled_away_take_their_nodes_out_of_the_cluster_and_nothing_is_lost(pods):
    cluster, api = pods
    first, gone = cluster.nodes[0], cluster.nodes[3:]
    declare(first)
    wait_settled(cluster, 3)
    load = Load(first)
    load.must_go_on()

    api.replicas, api.failures = 3, [503, 403, 429]
    assert end(gone) == [0, 0], gone[0].log_tail() + gone[1].log_tail()
    # A pod also repeats a request that times out, and polls while a member seems to be down.
    assert not api.failures and len(api.asked) >= 2 + 3
    assert {node["name"] for node in first.http("/api/nodes")} == {"warren-0", "warren-1", "warren-2"}
    load.must_go_on()
    wait_settled(cluster, 3)

    # Back, with the volumes that they had.
    api.replicas = 5
    for node in gone:
        node.start()
    for node in gone:
        node.wait_ready()
    eventually(lambda: len(first.http("/api/nodes")) == 5, "five nodes again")
    load.must_go_on()
    assert load.finish() > 0


@pytest.mark.limit(300)
def test_a_cluster_that_is_scaled_to_nothing_for_the_night_comes_back_whole(pods):
    cluster, api = pods
    declare(cluster.nodes[0])
    api.replicas = 0
    assert end(cluster.nodes) == [0] * 5
    assert len(api.asked) >= 5
    api.replicas = 5
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    names = {queue["name"] for queue in cluster.nodes[1].http("/api/queues")}
    assert {f"members-{n}" for n in range(4)} <= names


@pytest.mark.limit(300)
def test_a_member_without_a_pod_is_reported_until_the_statefulset_is_scaled_up(binary, tmp_path, api):
    api.replicas = 3
    cluster, hosts = statefulset(binary, tmp_path, api), tmp_path / "hosts"
    first, _, last = cluster.nodes
    # Peer discovery needs the pods' DNS names, and the same port on all pods.
    for number, node in enumerate(cluster.nodes, 1):
        node.cluster_host, node.cluster_port = f"127.0.0.{number}", first.cluster_port
        node.advertised = f"{node.name}.nodes:{node.cluster_port}"
        node.wrapper += ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]
        node.options = ["--shards", "1", "--zone", "a"]
    hosts.write_text("".join(f"{node.cluster_host} {node.name}.nodes\n" for node in cluster.nodes))
    with cluster:
        api.replicas = 2
        last.kill()
        problem = problems.reported(first, "missing_members", last.name)
        assert "`kubectl scale statefulset/warren --replicas=3`" in problem["cure"]
        api.replicas = 3
        last.start()
        problems.cleared(first, "missing_members", "node_down")
