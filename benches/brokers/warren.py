"""Starts Warren."""

from contextlib import ExitStack
from pathlib import Path
from typing import Any

from kit.cluster import Cluster, free_port
from kit.http import http
from kit.wait import eventually

from ..meter import Disk
from .broker import TIMEOUT_S, Broker, Layout, require
from .relay import start_relay, verify_relay
from .tools import Tools


def start(stack: ExitStack, tools: Tools, directory: Path, layout: Layout, binary: Path) -> Broker:
    cluster, disk = (
        Cluster(binary, directory, size=layout.nodes, secured=layout.is_encrypted),
        Disk(directory),
    )
    routes = {free_port(): node.cluster_port for node in cluster.nodes if layout.round_trip_ms}
    if routes:
        start_relay(stack, tools, layout.round_trip_ms, routes)
    for node, port in zip(cluster.nodes, routes, strict=False):
        node.advertised = f"127.0.0.1:{port}"
    for node in cluster.nodes:
        node.options += layout.options
        if layout.has_slow_disk:
            node.variables |= Disk.variables(directory) | {"LD_PRELOAD": str(tools.faultdisk)}
        # The kit's nodes always listen for HTTP and metrics.
        for protocol in (one for one in layout.protocols if not hasattr(node, f"{one}_port")):
            setattr(node, f"{protocol}_port", port := free_port())
            node.options += [f"--{protocol.replace('_', '-')}-listen", f"127.0.0.1:{port}"]
        if layout.has_tls:
            node.options += ["--tls-cert", str(tools.certificate[0]), "--tls-key", str(tools.certificate[1])]
    stack.callback(cluster.destroy)
    wait_until_balanced(cluster.start())
    verify_relay(routes)
    if layout.connections_max:
        put(cluster.nodes[0], "/vhost-limits/%2F/max-connections", {"value": layout.connections_max})
    return Broker("warren", directory, cluster.nodes, disk, tools, cluster)


def wait_until_balanced(cluster: Any) -> None:
    def is_balanced() -> bool:
        shards = cluster.ask("/api/warren/shards")
        return all(shard["settled"] and shard["preferred"] in (None, shard["leader"]) for shard in shards)

    eventually(is_balanced, "every shard has its preferred leader", TIMEOUT_S, every_s=0.2)


def put(node: Any, path: str, body: object) -> None:
    status, response = http(node, "PUT", path, body)
    require(status < 300, f"failed to put {path}: {response}")
