"""Replays what RabbitMQ's cluster operator and the kubelet do to pods that run Warren's image."""

import os
import signal
import socket
import ssl
import subprocess
import urllib.request

import pytest
from kit import amqp
from kit.certificates import Authority
from kit.container import Network
from kit.http import http
from kit.kubernetes import cluster_operator as operator
from kit.wait import eventually

pytestmark = pytest.mark.limit(600)

QUEUES = [f"queue-{number}" for number in range(8)]
HOSTS = {f"warren-{number}.warren-nodes.test": f"10.0.0.{number + 1}" for number in range(5)}
TIMEOUT_S = 120


def ip(network, *commands):
    with network:
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


class Pod:
    """One ordinal of the StatefulSet. Only its address and its persistent volume outlive `create`."""

    def __init__(self, number, switch, container, volume):
        self.hostname, self.name = f"warren-{number}", f"rabbit@{list(HOSTS)[number]}"
        self.container, self.volume, self.data, self.network = container, volume, volume(), Network()
        ip(
            self.network,
            f"link add eth0 type veth peer name pod{number} netns {switch.path}",
            f"address add {list(HOSTS.values())[number]}/24 dev eth0",
            "link set eth0 up",
        )
        ip(switch, f"link set pod{number} master pods up")

    def create(self, replicas, plugins=(), keys=None, files=None):
        mounts = {path: self.volume() for path in operator.EMPTY_DIRS} | {operator.MNESIA: self.data}

        def run(texts, **options):
            options |= {"hostname": self.hostname, "hosts": HOSTS, "network": self.network}
            box = self.container(mounts=mounts, user="999", groups=[0], read_only=True, **options)
            for path, text in texts.items():
                box.write(path, text)
            return box.start(ready=None)

        assert run(operator.init_files(plugins), entrypoint=operator.INIT).wait() == 0
        variables = operator.variables(self.hostname, "test")
        self.box = run(operator.files(replicas, keys) | (files or {}), variables=variables)
        return self

    def get(self, path):
        with self.network:
            return http(self.box, "GET", path, user="{user}:{password}".format(**operator.LOGIN))

    def probe(self, url=f"http://127.0.0.1:15672{operator.STARTUP_PROBE}", context=None):
        with self.network, urllib.request.urlopen(url, timeout=60, context=context) as response:
            return response.status == 200

    def is_listening(self, port):
        with self.network, socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def wait_ready(self):
        eventually(lambda: self.probe() and self.is_listening(5672), "the probes pass", TIMEOUT_S)
        # Stands in for the probes' initial delay.
        self.box.wait_for_log("Server startup complete")

    def delete(self):
        self.box.exec(operator.PRE_STOP)
        assert self.box.stop() == 0

    def publish(self):
        """Adds a message to every queue, and returns the distinct lengths of the queues."""
        with self.network:
            client = amqp.Client("127.0.0.1", 5672, timeout_s=60).login(**operator.LOGIN)
        client.confirm_channel(1)
        for queue in QUEUES:
            client.declare(1, queue, durable=True)
            client.publish_confirmed(1, "", queue, b"order", delivery_mode=2)
        lengths = {client.ready(1, queue) for queue in QUEUES}
        client.close()
        return lengths


@pytest.fixture
def pods(container, tmp_path_factory):
    def volume():
        # The effect of `fsGroup: 0`.
        path = tmp_path_factory.mktemp("volume")
        os.chmod(path, 0o2775)
        return path

    switch = Network()
    ip(switch, "link add pods type bridge", "link set pods up")
    # Yielding keeps the switch's namespace alive.
    yield [Pod(number, switch, container, volume) for number in range(len(HOSTS))]


def wait_settled(pods):
    def is_settled():
        nodes, groups = pods[0].get("/nodes")[1], pods[0].get("/warren/shards")[1]
        in_service = [
            node["running"] and node["replicas"] > 0 and not node["being_drained"] for node in nodes
        ]
        assert in_service == [True] * len(pods)
        return all(group["settled"] and len(group["members"]) >= 3 for group in groups)

    for pod in pods:
        pod.wait_ready()
    eventually(is_settled, "every node is in service", TIMEOUT_S, every_s=0.3)


def test_a_cluster_keeps_its_messages_through_restarts_and_scaling(pods):
    first = pods[0].create(3)
    first.box.wait_for_log("Server startup complete")
    with pytest.raises(OSError, match="503"):
        first.probe()
    three = [first, pods[1].create(3), pods[2].create(3)]
    wait_settled(three)
    assert first.publish() == {1}
    for command in operator.COMMANDS:
        first.box.exec(command)
    assert first.is_listening(1883) and first.is_listening(15692)
    assert {"rabbitmq_version", "erlang_version"} <= first.get("/overview")[1].keys()
    assert first.get("/deprecated-features/used") == (200, [])
    assert first.get("/health/checks/node-is-quorum-critical")[0] == 200

    for pod in reversed(three):
        pod.delete()
        pod.create(3).wait_ready()
    wait_settled(three)
    assert first.publish() == {2}

    # With a member down, preStop holds the next pod back, and a pod that crashes can still start.
    pods[2].box.stop(signal.SIGKILL)
    eventually(lambda: first.get("/health/checks/node-is-quorum-critical")[0] == 503, "the loss is detected")
    assert (
        "time is up" in first.box.exec("rabbitmq-upgrade await_online_quorum_plus_one -t 1", status=69).stderr
    )
    first.box.stop(signal.SIGKILL)
    first.create(3).wait_ready()
    assert first.publish() == {3}

    for pod in pods[2:]:
        pod.create(5)
    wait_settled(pods)

    # The operator scales down only to zero. All pods stop at once, so the last drains have no quorum.
    for pod in pods:
        pod.box.exec(f"rabbitmq-upgrade drain -t {operator.GRACE_S}")
        assert pod.box.stop() == 0
    wait_settled([pod.create(5) for pod in pods])
    assert pods[4].publish() == {4}


def test_a_single_replica_keeps_its_messages_in_a_new_pod(pods):
    for count in (1, 2):
        pods[0].create(1).wait_ready()
        assert pods[0].publish() == {count}
        pods[0].delete()


@pytest.mark.parametrize(("replicas", "expected"), [(1, "true\n"), (3, "false\n")])
def test_the_legacy_startup_probe(pods, replicas, expected):
    box = pods[0].create(replicas).box
    box.wait_for_log("Server startup complete")
    assert box.exec(["/bin/bash", "-c", operator.LEGACY_STARTUP_PROBE]).stdout == expected


def test_the_probes_and_hooks_work_with_only_tls_listeners(pods, tmp_path):
    authority = Authority(tmp_path)
    certificate, key = authority.issue("server", "/CN=localhost")
    sources = {"cacertfile": authority.path, "certfile": certificate, "keyfile": key}
    ports = {
        "listeners.ssl.default": 5671,
        "management.ssl.port": 15671,
        "prometheus.ssl.port": 15691,
        "mqtt.listeners.ssl.default": 8883,
        "stomp.listeners.ssl.1": 61614,
        "stream.listeners.ssl.default": 5551,
        "web_mqtt.ssl.port": 15676,
        "web_stomp.ssl.port": 15673,
    }
    keys = ports | {"ssl_options.verify": "verify_peer"}
    keys |= {f"{prefix}listeners.tcp": "none" for prefix in ("", "mqtt.", "stomp.", "stream.")}
    keys |= {f"web_{protocol}.tcp.listener": "none" for protocol in ("mqtt", "stomp")}
    for prefix in ("ssl_options", "management.ssl", "prometheus.ssl", "web_mqtt.ssl", "web_stomp.ssl"):
        keys |= {f"{prefix}.{name}": f"/etc/rabbitmq-tls/{name}" for name in sources}
    plugins = [f"rabbitmq_{name}" for name in ("mqtt", "stomp", "stream", "web_mqtt", "web_stomp")]
    files = {f"/etc/rabbitmq-tls/{name}": path.read_text() for name, path in sources.items()}
    pod = pods[0].create(1, plugins, keys, files)
    pod.box.wait_for_log("Server startup complete")
    # The kubelet verifies no certificate, and presents none.
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    assert pod.probe(f"https://127.0.0.1:15671{operator.STARTUP_PROBE}", context)
    # As in RabbitMQ, these keys leave the plain metrics port open.
    plain = [5672, 15672, 1883, 61613, 5552, 15675, 15674]
    assert [port for port in [*plain, *ports.values()] if pod.is_listening(port)] == list(ports.values())
    for command in operator.COMMANDS:
        pod.box.exec(command)
    pod.delete()
