"""The chart, the Kustomize base and the cluster operator's pod: `./warren.sh qualify kubernetes`.

Each test chains several scenarios, because starting pods takes most of the time."""

import itertools
import json
import os
import shutil
import socket

import pytest
import yaml
from kit import kubernetes
from kit.checker import missing
from kit.kubernetes import DEPLOY, cluster_operator
from kit.kubernetes.release import CHART, Release
from kit.ledger import History
from kit.load import Consumer, Publisher, verify

pytestmark = pytest.mark.limit(1800)

QUEUES = [f"queue-{number}" for number in range(8)]
ALL_THERE = [1] * len(QUEUES)
ZONE = "topology.kubernetes.io/zone"
NAMESPACES = (f"test-{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def cluster(binary):
    assert os.geteuid() == 0, "these tests need root"
    assert not kubernetes.missing(), "programs are missing: run ./warren.sh qualify kubernetes --"
    with kubernetes.Kubernetes() as made:
        made.load_image(binary, "current")
        yield made
    assert kubernetes.sysctls() == made.sysctls_before


def in_new_namespace(cluster):
    made = Release(cluster, next(NAMESPACES))
    yield made
    print(made.report())
    made.remove()


@pytest.fixture
def release(cluster):
    yield from in_new_namespace(cluster)


@pytest.fixture
def other_release(cluster):
    yield from in_new_namespace(cluster)


def apply_kustomize(release, replicas):
    release.kubectl(
        *("create", "secret", "generic", "warren-admin", "--from-literal=username=admin"),
        *("--from-literal=password=not guessed", "--from-literal=cluster-secret=0123456789abcdef0123"),
    )
    objects = list(yaml.safe_load_all(release.kubectl("kustomize", DEPLOY / "kustomize/base")))
    (spec,) = (one["spec"] for one in objects if one["kind"] == "StatefulSet")
    spec["replicas"] = replicas
    (container,) = spec["template"]["spec"]["containers"]
    container["image"] = "docker.io/library/warren:current"
    container["resources"]["requests"]["cpu"] = "50m"
    container["env"].append({"name": "WARREN_SHARDS", "value": "4"})
    release.kubectl("apply", "--filename", "-", given=yaml.safe_dump_all(objects))


def test_the_kubelet_changes_no_sysctl_of_the_machine(cluster):
    assert cluster.run("cat", "/proc/sys/kernel/panic") == "10\n"
    assert kubernetes.sysctls() == cluster.sysctls_before


@pytest.mark.parametrize("tool", ["helm", "kustomize"])
def test_a_blank_first_pod_joins_the_cluster_that_grew_from_it(release, tool):
    if tool == "helm":
        release.helm("install", {"replicaCount": 1})
    else:
        apply_kustomize(release, 1)
    release.wait_ready(1)
    release.publish(QUEUES)
    release.scale(3)
    release.wait_settled(3)
    release.delete_with_volume("warren-0")
    release.wait_settled(3)
    assert release.backlog(QUEUES, "warren-0") == ALL_THERE
    assert "split" not in release.warren("doctor")
    if tool == "kustomize":
        return

    # The same while the other members are not running, so that none of them can greet the blank pod.
    release.scale(0)
    release.wait_ready(0)
    release.kubectl("delete", "pvc", "data-warren-0")
    release.scale(1)
    release.wait(lambda: "--replicas=3" in release.warren("doctor"), "doctor names the remedy")
    assert not release.get("statefulset", "warren")["status"].get("readyReplicas")
    release.scale(3)
    release.wait_settled(3)
    assert release.backlog(QUEUES, "warren-0") == ALL_THERE


def test_zones_scaling_with_helm_a_pause_and_an_api_outage(cluster, release):
    # Kubernetes has one node, whose zone changes between the starts of pods.
    def move_to(zone):
        cluster.kubectl("label", "node", "here", f"{ZONE}={zone}", "--overwrite")

    move_to("a")
    release.helm("install", {"replicaCount": 2})
    release.wait_ready(2)
    first = release.pod_ids()
    release.helm("upgrade", {"replicaCount": 3})
    release.wait_ready(3)
    release.publish(QUEUES)
    move_to("b")
    release.scale(4)
    release.wait_ready(4)
    move_to("c")
    release.helm("upgrade", {"replicaCount": 5})
    release.wait_settled(5)
    assert first.items() <= release.pod_ids().items(), "scaling restarted a pod"
    zones = {node["name"]: node["zone"] for node in release.nodes()}
    assert [zone for _, zone in sorted(zones.items())] == ["a", "a", "a", "b", "c"]
    release.wait(
        lambda: all(
            one["settled"] and len({zones[name] for name in one["members"]}) == 3 for one in release.shards()
        ),
        "every shard is in three zones",
    )

    # Every shard now has two of its replicas on the last two pods.
    release.scale(0)
    release.wait_ready(0)
    release.scale(3)
    for pod in ("warren-0", "warren-1", "warren-2"):
        release.wait(lambda: "--replicas=5" in release.warren("doctor", pod=pod), f"{pod} names the remedy")
    # Longer than the 30 s after which a shard without a leader otherwise stops counting against readiness.
    waited = cluster.attempt(
        *("kubectl", "--namespace", release.namespace, "wait", "pod/warren-0"),
        *("--for=condition=Ready", "--timeout=50s"),
    )
    assert "timed out" in waited.stderr
    release.scale(5)
    release.wait_settled(5)
    assert release.backlog(QUEUES) == ALL_THERE

    with cluster.api_outage():
        release.scale(4)
        release.wait(
            lambda: release.kubectl("logs", "warren-4").count("failed to read the StatefulSet") >= 2,
            "the pod's requests fail",
        )
    release.wait_settled(4)
    assert release.backlog(QUEUES) == ALL_THERE


def test_settings_ports_and_the_password_of_a_release(cluster, release):
    refused = cluster.attempt(*release.helm_command("install", {"config.heartbeat": 30}))
    assert refused.returncode != 0 and "heartbeat" in refused.stderr
    assert not release.get("statefulsets")["items"]

    values = {"replicaCount": 1, "config.memory_high_watermark": 0.6, "config.mqtt_listen": "0.0.0.0:1883"}
    release.helm("install", values)
    release.wait_ready(1)
    release.publish(QUEUES)
    assert release.http("/api/nodes")[0]["mem_limit"] == pytest.approx(0.6 * 2**30, rel=0.01)
    host = release.host()
    with cluster.network(), socket.create_connection((host, 1883), timeout=60) as mqtt:
        # An MQTT 3.1.1 CONNECT, answered by a CONNACK.
        mqtt.sendall(b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01x")
        assert mqtt.recv(1) == b"\x20"
    assert "mqtt" in [
        port["port"] for port in release.get("networkpolicy", "warren")["spec"]["ingress"][0]["ports"]
    ]

    generated = release.login()
    release.helm("upgrade", values | {"auth.password": "a new one"})
    assert release.login()["password"] == "a new one"
    release.wait(release.accepts, "the new password works")
    assert not release.accepts(**generated)

    cluster.run("helm", "uninstall", "warren", "--namespace", release.namespace)
    release.wait(lambda: not release.pods(), "the pod has stopped")
    release.helm("install", values)
    release.wait_ready(1)
    assert release.login()["password"] == "a new one"
    assert release.backlog(QUEUES) == ALL_THERE


def test_a_subchart_rendered_without_a_cluster_runs_under_any_uid(release, tmp_path):
    parent = tmp_path / "shop"
    shutil.copytree(CHART, parent / "charts/warren")
    dependency = {"name": "warren", "version": "*", "condition": "warren.enabled"}
    about = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (parent / "Chart.yaml").write_text(yaml.safe_dump(about))
    uid = 1000680000
    spread = {"maxSkew": 2, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
    values = {
        "enabled": True,
        "replicaCount": 1,
        "podSecurityContext": {"runAsUser": uid, "runAsGroup": 0, "fsGroup": uid},
        "topologySpreadConstraints": [spread],
    }

    def sync():
        release.kubectl("apply", "--filename", "-", given=release.helm("template", values, parent, "warren."))

    sync()
    release.wait_ready(1)
    release.publish(QUEUES)
    secret = release.get("secret", "warren-admin")["data"]
    sync()
    assert release.get("secret", "warren-admin")["data"] == secret and release.accepts()
    assert spread.items() <= release.pods()["warren-0"]["spec"]["topologySpreadConstraints"][0].items()
    assert release.kubectl("exec", "warren-0", "--", "id", "-u").strip() == str(uid)

    release.kubectl("exec", "warren-0", "--", "warren", "backup", "/tmp/backup")
    release.kubectl("cp", "warren-0:/tmp/backup", tmp_path / "backup")
    manifest = tmp_path / "backup/backup.json"
    assert json.loads(manifest.read_text())
    release.kubectl("cp", manifest, "warren-0:/tmp/copy.json")
    assert release.kubectl("exec", "warren-0", "--", "cat", "/tmp/copy.json") == manifest.read_text()


def test_nothing_is_lost_while_pods_are_killed_replaced_and_scaled(cluster, release):
    apply_kustomize(release, 3)
    release.wait_ready(3)
    address, login, queue = (release.host(), 5672), release.login(), "under-load"
    client = release.wait(release.connect, "the Service accepts connections")
    client.channel(1)
    client.declare(1, queue, durable=True)
    client.close()
    history = History()
    publisher = Publisher(0, [address] * 2, queue, history, 10**9, window=20, login=login)
    consumer = Consumer(0, [address] * 2, queue, history, login=login)
    with cluster.network():
        publisher.start()
        consumer.start()

    def must_go_on():
        before = publisher.confirmed
        release.wait(lambda: publisher.confirmed > before + 100 or not publisher.is_alive(), "confirms go on")
        assert not publisher.errors + consumer.errors

    must_go_on()
    for pod, way in (("warren-1", ["--force", "--grace-period=0"]), ("warren-0", [])):
        before = release.pod_ids()[pod]
        release.kubectl("delete", "pod", pod, *way)
        must_go_on()
        release.wait_ready(3)
        assert release.pod_ids()[pod] != before

    before = release.pod_ids()
    release.kubectl("rollout", "restart", "statefulset/warren")
    release.wait_ready(3)
    assert not set(before.values()) & set(release.pod_ids().values())
    must_go_on()

    for count in (5, 3):
        release.scale(count)
        release.wait_ready(count)
        assert len(release.nodes()) == count
        must_go_on()

    publisher.count = 0
    publisher.join(60)
    release.wait(lambda: not missing(history), "everything confirmed arrives")
    consumer.stopping.set()
    consumer.join(60)
    assert not publisher.errors + consumer.errors
    verify(history)


def test_the_chart_pairs_a_standby_that_is_promoted_and_swapped_back(release, other_release):
    east, west = release, other_release
    both = {
        "auth.password": "the-same-in-both",
        "resources.requests.memory": "256Mi",
        "standby.service.enabled": True,
        # This Kubernetes has no load balancers, so namespaces take the place of regions.
        "standby.service.type": "ClusterIP",
        "standby.allowedCIDRs": ["10.244.0.0/16"],
    }
    values = both | {
        "standby.enabled": True,
        "standby.primary.existingSecret": "warren-primary",
        "standby.primary.addresses": [f"warren-peer.{east.namespace}.svc:25672"],
        "standby.addresses": [f"warren-peer.{west.namespace}.svc:25672"],
    }

    def standby(target, command):
        return json.loads(
            target.kubectl("exec", "warren-0", "--", "warren", "standby", command, "-o", "json")
        )

    def wait_for_roles(primary, follower, epoch):
        def role(target):
            status = standby(target, "status")
            return status["state"], status["epoch"]

        expected = [("primary", epoch), ("standby", epoch)]
        primary.wait(lambda: [role(primary), role(follower)] == expected, f"the roles of epoch {epoch}")
        primary.wait(primary.accepts, "the primary accepts clients")
        assert not follower.accepts()

    east.helm("install", both)
    east.wait_ready(3)
    east.publish(QUEUES)
    url = "http://{user}:{password}@warren.{0}.svc:15672".format(east.namespace, **east.login())
    west.kubectl("create", "secret", "generic", "warren-primary", f"--from-literal=url={url}")
    west.helm("install", values)
    west.wait_ready(3)
    wait_for_roles(east, west, 1)

    # A replaced pod has a new address, which the other cluster must find through the Service.
    for target in east, west:
        before = target.pod_ids()["warren-1"]
        target.kubectl("delete", "pod", "warren-1")
        target.wait(lambda: target.pod_ids().get("warren-1", before) != before, "the pod is replaced")
        target.wait_ready(3)
    east.publish(QUEUES)
    assert standby(west, "verify")["equal"]

    standby(west, "promote")
    wait_for_roles(west, east, 2)
    assert west.backlog(QUEUES) == [2] * len(QUEUES)

    # The pairing Job runs again, and must leave the promoted cluster alone.
    west.helm("upgrade", values)
    wait_for_roles(west, east, 2)
    west.publish(QUEUES)
    standby(east, "promote")
    wait_for_roles(east, west, 3)
    assert east.backlog(QUEUES) == [3] * len(QUEUES)


def test_the_statefulset_of_rabbitmqs_cluster_operator(release):
    def apply(replicas):
        objects = cluster_operator.objects("docker.io/library/warren:current", release.namespace, replicas)
        release.kubectl("apply", "--filename", "-", given=yaml.safe_dump_all(objects))
        release.wait_settled(replicas)

    apply(3)
    release.publish(QUEUES)
    members = {node["node_id"] for node in release.nodes()}
    for command in cluster_operator.COMMANDS:
        release.kubectl("exec", "warren-0", "--", *command)

    before = release.pod_ids()
    release.kubectl("rollout", "restart", "statefulset/warren")
    release.wait_settled(3)
    assert not set(before.values()) & set(release.pod_ids().values())
    assert {node["node_id"] for node in release.nodes() if not node["being_drained"]} == members

    # While the third member is down, preStop keeps the second one running.
    release.scale(2)
    release.wait_ready(2)
    held = release.pod_ids()["warren-1"]
    release.kubectl("delete", "pod", "warren-1", "--wait=false")
    release.wait(lambda: "quorum_plus_one" in release.kubectl("exec", "warren-1", "--", "ps"), "preStop runs")
    assert release.backlog(QUEUES, "warren-1") == ALL_THERE and release.pod_ids()["warren-1"] == held
    release.scale(3)
    release.wait(lambda: release.pod_ids().get("warren-1", held) != held, "the pod is replaced")

    apply(4)
    assert release.backlog(QUEUES, "warren-3") == ALL_THERE
    release.scale(0)
    release.wait_ready(0)
    apply(4)
    assert release.backlog(QUEUES) == ALL_THERE
    assert "FailedPreStopHook" not in release.kubectl("events")
