"""Starts RabbitMQ from the kit's root directory, with its defaults and only the plugins that a case needs."""

import json
import secrets
import shutil
import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from kit import rabbitmq
from kit.cluster import free_port

from ..meter import Disk
from .broker import Broker, Layout
from .process import Process
from .relay import start_relay, verify_relay
from .tools import Tools

# The cluster's directory, as the nodes see it.
INSIDE = Path("/mnt")
SETTINGS = """\
listeners.tcp.1 = 127.0.0.1:{amqp}
disk_free_limit.absolute = 50MB
log.file.level = warning
deprecated_features.permit.transient_nonexcl_queues = true
cluster_formation.peer_discovery_backend = classic_config
"""
# Each protocol's plugin and settings.
PROTOCOLS = {
    "stomp": ("rabbitmq_stomp", "stomp.listeners.tcp.1 = 127.0.0.1:{port}\n"),
    "stream": (
        "rabbitmq_stream",
        "stream.listeners.tcp.1 = 127.0.0.1:{port}\nstream.advertised_host = 127.0.0.1\n",
    ),
    "mqtt": ("rabbitmq_mqtt", "mqtt.listeners.tcp.1 = 127.0.0.1:{port}\n"),
    "mqtts": ("rabbitmq_mqtt", "mqtt.listeners.ssl.1 = 127.0.0.1:{port}\nmqtt.listeners.tcp = none\n"),
    "amqps": ("", "listeners.ssl.1 = 127.0.0.1:{port}\n"),
    "web_mqtt": ("rabbitmq_web_mqtt", "web_mqtt.tcp.ip = 127.0.0.1\nweb_mqtt.tcp.port = {port}\n"),
    "web_stomp": ("rabbitmq_web_stomp", "web_stomp.tcp.ip = 127.0.0.1\nweb_stomp.tcp.port = {port}\n"),
    "http": ("rabbitmq_management", "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {port}\n"),
    "metrics": ("rabbitmq_prometheus", "prometheus.tcp.ip = 127.0.0.1\nprometheus.tcp.port = {port}\n"),
}
TLS_SETTINGS = """\
ssl_options.verify = verify_none
ssl_options.certfile = /mnt/certificate
ssl_options.keyfile = /mnt/key
"""


def start(stack: ExitStack, tools: Tools, directory: Path, layout: Layout) -> Broker:
    rabbitmq.install()
    nodes, epmd = [Process(f"n{n + 1}", directory) for n in range(layout.nodes)], Process("epmd", directory)
    disk, routes = Disk(directory), {free_port(): node.cluster_port for node in nodes if layout.round_trip_ms}
    # Nodes that start together would each create another cookie.
    (directory / ".erlang.cookie").write_text(secrets.token_hex(20))
    (directory / ".erlang.cookie").chmod(0o600)
    if layout.has_tls:
        shutil.copy(tools.certificate[0], directory / "certificate")
        shutil.copy(tools.certificate[1], directory / "key")
    if routes:
        start_relay(stack, tools, layout.round_trip_ms, routes)
    preloaded = preload(tools, directory, layout, routes)
    for node in nodes:
        configure(node, nodes, layout, epmd.amqp_port)
        node.command = rabbitmq.in_root("env", *preloaded, "rabbitmq-server")
    # Erlang would start epmd as a daemon, which would outlive the benchmark.
    epmd.command, epmd.variables = rabbitmq.in_root("epmd"), nodes[0].variables
    for node in (epmd, *nodes):
        node.start()
        stack.callback(node.kill)
    for node in nodes:
        node.wait_ready()
    control(nodes[0], "await_online_nodes", str(len(nodes)))
    verify_relay(routes)
    if layout.connections_max:
        control(nodes[0], "set_vhost_limits", json.dumps({"max-connections": layout.connections_max}))
    return Broker("rabbitmq", directory, nodes, disk, tools)


def configure(node: Process, nodes: list[Process], layout: Layout, epmd_port: int) -> None:
    settings = SETTINGS.format(amqp=node.amqp_port)
    for number, member in enumerate(nodes):
        settings += f"cluster_formation.classic_config.nodes.{number + 1} = {member.name}@localhost\n"
    for protocol in layout.protocols:
        setattr(node, f"{protocol}_port", port := free_port())
        settings += PROTOCOLS[protocol][1].format(port=port)
    if layout.has_tls:
        settings += TLS_SETTINGS
    # The default, a classic queue, is not replicated.
    if "mqtt" in layout.protocols and len(nodes) > 1:
        settings += "mqtt.durable_queue_type = quorum\n"
    (node.directory / f"{node.name}.conf").write_text(settings)
    plugins = [*(PROTOCOLS[one][0] for one in layout.protocols), *layout.plugins]
    (node.directory / "plugins").write_text(f"[{', '.join(filter(None, plugins))}].")
    ports = {"amqp": node.amqp_port, "http": 0, "epmd": epmd_port, "distribution": node.cluster_port}
    node.variables = rabbitmq.RabbitMQ(ports, node.directory).environment() | {
        "RABBITMQ_NODENAME": f"{node.name}@localhost",
        "RABBITMQ_CONFIG_FILE": str(INSIDE / f"{node.name}.conf"),
        # The kit limits the schedulers, which a benchmark must not.
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
    }
    node.is_ready = partial(has_started, node)


def preload(tools: Tools, directory: Path, layout: Layout, routes: dict[int, int]) -> list[str]:
    """The assignments that delay the nodes' syncs and send their connections through the relay."""
    libraries = ([tools.faultdisk] if layout.has_slow_disk else []) + ([tools.redirect] if routes else [])
    for library in libraries:
        shutil.copy(library, directory)
    variables = Disk.variables(INSIDE) | {
        "LD_PRELOAD": " ".join(str(INSIDE / library.name) for library in libraries),
        "REDIRECT_PORTS": "".join(f" {target}={port} " for port, target in routes.items()),
    }
    return [f"{name}={value}" for name, value in variables.items()]


def has_started(node: Process) -> bool:
    return "completed with" in node.log_path.read_text()


def control(node: Process, *arguments: str, tool: str = "rabbitmqctl") -> str:
    command = rabbitmq.in_root(tool, "-q", *arguments)
    return subprocess.check_output(command, cwd=node.directory, env=node.variables, text=True)
