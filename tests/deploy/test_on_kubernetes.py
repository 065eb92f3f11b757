"""What deploy/ has for Kubernetes, on a real one, while pods are killed, replaced and scaled."""

import json
import os
import shutil
from pathlib import Path

import pytest
import yaml
from kit import amqp, kubernetes
from kit.load import Consumer, Publisher, check_books
from kit.wait import eventually

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
LOGIN = {"user": "admin", "password": "not guessed"}
QUEUE = "on-kubernetes"


@pytest.fixture(scope="module")
def cluster(binary):
    """Kubernetes with the image."""
    if os.geteuid() != 0:
        pytest.skip("a Kubernetes of one's own needs root")
    if missing := kubernetes.missing():
        pytest.skip(f"not installed: {', '.join(missing)} (tests/README.md says where they are)")
    with kubernetes.Kubernetes() as made:
        made.version = "current"
        made.load_image(binary, made.version)
        made.kubectl(
            *(
                "create",
                "secret",
                "generic",
                "warren-admin",
                "--from-literal=cluster-secret=0123456789abcdef0123",
            ),
            *(f"--from-literal=username={LOGIN['user']}", f"--from-literal=password={LOGIN['password']}"),
        )
        yield made


def with_image(objects, version):
    """The objects with the image that is here, and requests that let five pods run on two processors."""
    for one in objects:
        if one["kind"] == "StatefulSet":
            container = one["spec"]["template"]["spec"]["containers"][0]
            container["image"] = f"docker.io/library/warren:{version}"
            container["resources"]["requests"]["cpu"] = "100m"
    return objects


def wait_ready(cluster, pods):
    def ready():
        state = json.loads(cluster.kubectl("get", "statefulset", "warren", "--output", "json"))
        status, generation = state["status"], state["metadata"]["generation"]
        return (
            status.get("observedGeneration") == generation
            and status["replicas"] == status.get("readyReplicas") == status.get("updatedReplicas") == pods
            and status["currentRevision"] == status["updateRevision"]
        )

    eventually(ready, f"{pods} pods are ready", timeout_s=240, every_s=1)


def service(cluster):
    return cluster.kubectl("get", "service", "warren", "--output", "jsonpath={.spec.clusterIP}").strip()


def pod_ids(cluster):
    pods = json.loads(cluster.kubectl("get", "pods", "--output", "json"))["items"]
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in pods}


@pytest.mark.limit(900)
def test_nothing_is_lost_while_pods_are_killed_replaced_and_scaled(cluster):
    made = cluster.run("kubectl", "kustomize", DEPLOY / "kustomize/base")
    cluster.apply(with_image(list(yaml.safe_load_all(made)), cluster.version))
    wait_ready(cluster, 3)
    address = (service(cluster), 5672)
    with cluster.network():
        client = amqp.Client(*address).login(**LOGIN)
        client.channel(1)
        client.declare(1, QUEUE, durable=True)
        client.close()
        publisher = Publisher(0, [address] * 2, QUEUE, 10**9, window=20, login=LOGIN)
        consumer = Consumer(0, [address] * 2, QUEUE, login=LOGIN)
        publisher.start()
        consumer.start()

        def must_go_on():
            before = len(publisher.confirmed)
            eventually(
                lambda: len(publisher.confirmed) > before + 100 or not publisher.is_alive(),
                "confirms go on",
                timeout_s=60,
            )
            assert not publisher.errors + consumer.errors

        must_go_on()
        for pod, way in (("warren-1", ["--force", "--grace-period=0"]), ("warren-0", [])):
            before = pod_ids(cluster)[pod]
            cluster.kubectl("delete", "pod", pod, *way)
            must_go_on()
            wait_ready(cluster, 3)
            assert pod_ids(cluster)[pod] != before

        before = pod_ids(cluster)
        cluster.kubectl("rollout", "restart", "statefulset/warren")
        wait_ready(cluster, 3)
        assert not set(before.values()) & set(pod_ids(cluster).values())
        must_go_on()

        for pods in (5, 3):
            cluster.kubectl("scale", "statefulset/warren", f"--replicas={pods}")
            eventually(lambda: len(pod_ids(cluster)) == pods, f"{pods} pods", timeout_s=240, every_s=1)
            wait_ready(cluster, pods)
            nodes = json.loads(
                cluster.kubectl("exec", "warren-0", "--", "warren", "nodes", "--output", "json")
            )
            assert len(nodes) == pods, nodes
            must_go_on()

        publisher.count = 0
        publisher.join(60)
        eventually(
            lambda: publisher.confirmed <= {message for _, _, message, _, _ in consumer.received},
            "everything confirmed arrives",
            timeout_s=60,
        )
        consumer.stopping.set()
        consumer.join(60)
    assert not publisher.errors + consumer.errors
    check_books([publisher], [consumer])


@pytest.mark.limit(600)
def test_the_chart_starts_a_cluster_and_keeps_its_secrets_in_an_upgrade(cluster):
    if not shutil.which("helm"):
        pytest.skip("helm is not installed")
    cluster.kubectl("create", "namespace", "chart")
    cluster.kubectl("config", "set-context", "--current", "--namespace=chart")
    values = [
        *("--set", "image.registry=docker.io/library", "--set", f"image.tag={cluster.version}"),
        *("--set", "resources.requests.cpu=100m"),
    ]
    chart = DEPLOY / "helm/warren"
    cluster.run("helm", "install", "warren", chart, *values)
    wait_ready(cluster, 3)
    secret = cluster.kubectl("get", "secret", "warren-admin", "--output", "jsonpath={.data}")
    cluster.run("helm", "upgrade", "warren", chart, *values, "--set", "config.commit_delay_ms=1")
    wait_ready(cluster, 3)
    assert cluster.kubectl("get", "secret", "warren-admin", "--output", "jsonpath={.data}") == secret
    told = cluster.kubectl("exec", "warren-0", "--", "warren", "nodes", "--output", "json")
    assert [node["running"] for node in json.loads(told)] == [True] * 3
