"""One installation of Warren in a namespace of the test kit's Kubernetes."""

import base64
import json
from pathlib import Path
from typing import Any

from .. import amqp
from ..wait import eventually
from . import DEPLOY, Kubernetes

CHART = DEPLOY / "helm/warren"
# Generous, because the control plane and five debug builds may share two cores.
TIMEOUT_S = 420
# Requests and a shard count that let five pods run on two cores.
VALUES = {
    "image.registry": "docker.io/library",
    "image.tag": "current",
    "resources.requests.cpu": "50m",
    "config.shards": 4,
}


class Release:
    """The StatefulSet `warren` and the objects around it."""

    def __init__(self, cluster: Kubernetes, namespace: str) -> None:
        self.cluster, self.namespace = cluster, namespace
        cluster.kubectl("create", "namespace", namespace)
        cluster.kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")

    def kubectl(self, *arguments: object, **options: Any) -> str:
        return self.cluster.kubectl("--namespace", self.namespace, *arguments, **options)

    def get(self, *what: str) -> Any:
        return json.loads(self.kubectl("get", *what, "--output", "json"))

    def helm_command(
        self, verb: str, values: dict[str, Any], chart: Path = CHART, prefix: str = ""
    ) -> list[Any]:
        """The command line of `helm install`, `upgrade` or `template`. `prefix` addresses a subchart."""
        flags = [f"--set-json={prefix}{key}={json.dumps(value)}" for key, value in (VALUES | values).items()]
        return ["helm", verb, "warren", chart, "--namespace", self.namespace, *flags]

    def helm(self, verb: str, values: dict[str, Any], chart: Path = CHART, prefix: str = "") -> str:
        return self.cluster.run(*self.helm_command(verb, values, chart, prefix))

    def pods(self) -> dict[str, Any]:
        pods = self.get("pods", "--selector", "app.kubernetes.io/name=warren")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def pod_ids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}

    def wait(self, probe: Any, what: str) -> Any:
        return eventually(probe, what, TIMEOUT_S, every_s=2)

    def wait_ready(self, count: int) -> None:
        """Waits until exactly `count` pods exist, and all are ready and up to date."""

        def ready() -> bool:
            state = self.get("statefulset", "warren")
            status = state["status"]
            counts = [status.get(key, 0) for key in ("replicas", "readyReplicas", "updatedReplicas")]
            return (
                status.get("observedGeneration") == state["metadata"]["generation"] and counts == [count] * 3
            )

        self.wait(ready, f"{count} pods are ready")

    def scale(self, count: int) -> None:
        self.kubectl("scale", "statefulset/warren", f"--replicas={count}")

    def warren(self, *arguments: str, pod: str = "warren-0") -> str:
        """The output of a command in a pod, whatever its exit status."""
        return self.kubectl("exec", pod, "--", "warren", *arguments, check=False)

    def nodes(self, pod: str = "warren-0") -> list[Any]:
        return json.loads(self.warren("nodes", "--output", "json", pod=pod) or "[]")

    def wait_settled(self, count: int) -> None:
        """Waits until the pods are the cluster's only members, and every shard has all of its replicas."""
        self.wait_ready(count)

        def settled() -> bool:
            shards = self.shards()
            is_full = all(shard["settled"] and len(shard["members"]) == min(3, count) for shard in shards)
            return is_full and [node["running"] for node in self.nodes()] == [True] * count

        self.wait(settled, f"the cluster has settled on {count} nodes")

    def shards(self) -> list[Any]:
        return [shard for shard in self.http("/api/warren/shards") if shard["shard"] is not None]

    def login(self) -> dict[str, str]:
        """The credentials in the Secret."""
        data = self.get("secret", "warren-admin")["data"]
        user, password = (base64.b64decode(data[key]).decode() for key in ("username", "password"))
        return {"user": user, "password": password}

    def host(self, pod: str | None = None) -> str:
        """The address of a pod, or of the Service."""
        return (
            self.get("pod", pod)["status"]["podIP"]
            if pod
            else self.get("service", "warren")["spec"]["clusterIP"]
        )

    def http(self, path: str) -> Any:
        user = "{user}:{password}".format(**self.login())
        url = f"http://{self.host()}:15672{path}"
        return json.loads(
            self.cluster.run("curl", "--silent", "--fail", "--noproxy", "*", "--user", user, url)
        )

    def connect(self, pod: str | None = None, **login: str) -> amqp.Client:
        host = self.host(pod)
        with self.cluster.network():
            client = amqp.Client(host, 5672, timeout_s=60)
        return client.login(**(login or self.login()))

    def accepts(self, **login: str) -> bool:
        try:
            self.connect(**login).close()
        except (amqp.ClosedByPeer, amqp.Unexpected):
            return False
        return True

    def publish(self, queues: list[str]) -> None:
        """Declares the queues, and has one message confirmed in each."""
        client = self.wait(self.connect, "the Service accepts connections")
        client.confirm_channel(1)
        for queue in queues:
            client.declare(1, queue, durable=True)
            client.publish_confirmed(1, "", queue, queue.encode(), delivery_mode=2)
        client.close()

    def backlog(self, queues: list[str], pod: str | None = None) -> list[int]:
        client = self.wait(lambda: self.connect(pod), "a node accepts connections")
        client.channel(1)
        counts = [client.ready(1, queue) for queue in queues]
        client.close()
        return counts

    def delete_with_volume(self, pod: str) -> None:
        claim = self.get("pvc", f"data-{pod}")["metadata"]["uid"]
        self.kubectl("delete", "pvc", f"data-{pod}", "--wait=false")

        def replaced() -> bool:
            # A pod that was created while its old claim was terminating never starts, and is deleted again.
            self.kubectl("delete", "pod", pod, "--ignore-not-found")
            return self.get("pvc", f"data-{pod}")["metadata"]["uid"] != claim

        self.wait(replaced, f"{pod} has a new volume")

    def report(self) -> str:
        """The state and recent logs of the pods, for a failing test."""
        parts = [
            self.kubectl("get", "pods,pvc,jobs", check=False),
            self.kubectl("events", check=False)[-3000:],
        ]
        parts += [f"{pod}:\n{self.kubectl('logs', pod, '--tail=25', check=False)}" for pod in self.pods()]
        return "\n".join(parts)

    def remove(self) -> None:
        self.kubectl("delete", "statefulset,job", "--all", "--wait=false")
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
