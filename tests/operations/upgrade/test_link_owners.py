"""The links of external users during an upgrade."""

from kit.auth_server import AuthServer
from kit.cluster import Cluster
from kit.http import http
from kit.wait import eventually

from .test_hold import upgrade


def define(node, tag):
    value = {"src-uri": "amqp://", "src-queue": tag, "dest-uri": "amqp://", "dest-queue": f"{tag}-out"}
    return http(node, "PUT", f"/parameters/shovel/%2F/{tag}", {"value": value}, user=f"{tag}:secret")


def forwards(node, tag):
    message = {"properties": {}, "routing_key": tag, "payload": "x", "payload_encoding": "string"}
    http(node, "POST", "/exchanges/%2F/amq.default/publish", message, user=f"{tag}:secret")
    return http(node, "GET", f"/queues/%2F/{tag}-out")[1].get("messages")


def test_stored_links_keep_running_and_policymakers_wait_for_the_format(binary, release_0_2, tmp_path):
    with AuthServer() as service:
        for tag in ("administrator", "policymaker"):
            service.add_user(tag, tags=tag)
        conf, cluster = tmp_path / "rabbitmq.conf", Cluster(release_0_2, tmp_path, 1)
        conf.write_text(f"auth_backends.1 = internal\nauth_backends.2 = http\n{service.settings()}")
        [node] = cluster.nodes
        node.options += ["--config", str(conf), "--shards", "1"]
        with cluster:
            assert define(node, "administrator")[0] == 201
            upgrade(node, binary, "hold")
            # The link no longer depends on an internal administrator.
            assert http(node, "DELETE", "/permissions/%2F/guest")[0] == 204
            node.restart(*node.options)
            eventually(lambda: forwards(node, "administrator"), "the stored shovel runs", timeout_s=60)

            # The previous release would run this link as an administrator.
            status, response = define(node, "policymaker")
            assert status == 400 and "upgrade is finalized" in response["reason"]
            upgrade(node, binary, "finalize")
            eventually(lambda: define(node, "policymaker")[0] < 300, "the shovel is accepted")
            eventually(lambda: forwards(node, "policymaker"), "the new shovel runs")
