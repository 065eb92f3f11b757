"""Starts NATS with JetStream, and its defaults except for the sync before each confirm."""

import json
import os
import shutil
import urllib.request
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from kit.cluster import free_port

from ..meter import Disk
from .broker import Broker, Layout
from .process import Process
from .tools import Tools


def start(stack: ExitStack, tools: Tools, directory: Path, layout: Layout) -> Broker:
    if not (program := os.environ.get("NATS_SERVER") or shutil.which("nats-server")):
        raise RuntimeError("nats-server is missing: install version 2.10 or later, or set NATS_SERVER")
    nodes = [Process(f"n{number + 1}", directory) for number in range(layout.nodes)]
    routes = [f"nats://127.0.0.1:{node.cluster_port}" for node in nodes]
    syncs = {} if os.environ.get("NATS_SYNC") == "default" else {"sync_interval": "always"}
    for node in nodes:
        http_port = free_port()
        settings = {
            "server_name": node.name,
            "listen": f"127.0.0.1:{node.amqp_port}",
            "http": f"127.0.0.1:{http_port}",
            "jetstream": {"store_dir": node.name, **syncs},
        }
        # A server that names a cluster waits for others.
        if len(nodes) > 1:
            settings["cluster"] = {
                "name": "bench",
                "listen": f"127.0.0.1:{node.cluster_port}",
                "routes": routes,
            }
        (directory / f"{node.name}.conf").write_text(json.dumps(settings, indent=1))
        node.command = [program, "-c", f"{node.name}.conf"]
        node.is_ready = partial(is_ready, http_port, len(nodes))
        node.start()
        stack.callback(node.kill)
    for node in nodes:
        node.wait_ready()
    return Broker("nats", directory, nodes, Disk(directory), tools)


def is_ready(http_port: int, size: int) -> bool:
    """Whether the server is in contact with the leader of all servers' metadata."""

    def get(path: str) -> Any:
        with urllib.request.urlopen(f"http://127.0.0.1:{http_port}/{path}", timeout=2) as response:
            return json.load(response)

    cluster = get("jsz").get("meta_cluster", {})
    has_leader = size == 1 or (cluster.get("leader") and cluster.get("cluster_size") == size)
    return bool(has_leader and get("healthz")["status"] == "ok")
