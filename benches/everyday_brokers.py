"""The clusters of benches/everyday.py: Warren with a cluster secret, and RabbitMQ with its default queues."""

import base64
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from cluster_load import TIMEOUT_S, progress
from everyday_meter import Disk, Meter, accepted_connections
from kit.certificates import Authority  # type: ignore[import-not-found]
from kit.cluster import Cluster, free_port  # type: ignore[import-not-found]
from kit.wait import eventually  # type: ignore[import-not-found]

BENCHES = Path(__file__).resolve().parent
# Below the range of the kit's ports.
RABBITMQ_FIRST_PORT = int(os.environ.get("RABBITMQ_FIRST_PORT", "16672"))
# Relative to the AMQP ports. rabbitmq.sh determines the first.
CLUSTER_OFFSET, RELAY_OFFSET, MQTTS_OFFSET = 101, 111, 121
# Starts the nodes, prints their process IDs, and stops them when its input is closed.
RABBITMQ_SCRIPT = """
work=$2 BROKER_NICE=0
fail() { echo "$*" >&2; tail -n 20 "$work"/rabbitmq/*/out.log >&2; exit 1; }
. "$1"
trap rabbitmq_stop EXIT
trap '' PIPE
rabbitmq_install || exit
rabbitmq_start "$3" </dev/null >&2
[ -z "$4" ] || rabbitmqctl 1 set_vhost_limits "$4" </dev/null >&2 || fail "failed to set the limit"
echo "${rabbitmq_pids[@]}"
# Keeps bash from reporting the nodes that are killed.
exec 2>/dev/null
read -r _
"""


@dataclass(frozen=True)
class Contender:
    """A build of Warren, or RabbitMQ if it has no binary."""

    name: str
    binary: Path | None = None
    # Distinguishes the saved results of different builds.
    digest: str = ""


@dataclass(frozen=True)
class Layout:
    nodes: int = 3
    # The delay between nodes.
    round_trip_ms: float = 0
    has_mqtts: bool = False
    connections_max: int | None = None


@dataclass
class Broker:
    """A running cluster."""

    amqp_ports: list[int]
    meter: Meter
    # The kit's cluster, if this is Warren.
    warren: Any = None
    client_options: list[str] = field(default_factory=list)


class Tools:
    """The programs and libraries that the benchmark compiles."""

    def __init__(self, directory: Path) -> None:
        self.client = directory / "goclient"
        self.faultdisk, self.redirect = directory / "faultdisk.so", directory / "redirect.so"
        go = {"GOPATH": "/usr/share/gocode"} | os.environ | {"GO111MODULE": "off"}
        subprocess.run(["go", "build", "-o", self.client], cwd=BENCHES / "goclient", env=go, check=True)
        sources = {self.faultdisk: "../tests/faults/chaos/faultdisk.c", self.redirect: "redirect.c"}
        for library, source in sources.items():
            subprocess.run(
                ["cc", "-shared", "-fPIC", "-O1", "-o", library, BENCHES / source, "-ldl"], check=True
            )


@contextmanager
def start_broker(tools: Tools, contender: Contender, layout: Layout) -> Iterator[Broker]:
    progress(f"starting {contender.name} on {layout.nodes} node(s)")
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="everyday-"))).resolve()
        if contender.binary:
            yield start_warren(stack, tools, directory, layout, contender.binary)
        else:
            yield start_rabbitmq(stack, tools, directory, layout)


def start_warren(stack: ExitStack, tools: Tools, directory: Path, layout: Layout, binary: Path) -> Broker:
    cluster, disk = Cluster(binary, directory, size=layout.nodes, secured=True), Disk(directory)
    stack.callback(cluster.destroy)
    for node in cluster.nodes:
        node.variables |= disk.variables | {"LD_PRELOAD": str(tools.faultdisk)}
    routes: dict[int, int] = {}
    client_options: list[str] = []
    if layout.round_trip_ms:
        routes = {free_port(): node.cluster_port for node in cluster.nodes}
        start_relay(stack, tools, layout, routes)
        for node, port in zip(cluster.nodes, routes, strict=True):
            node.advertised = f"127.0.0.1:{port}"
    if layout.has_mqtts:
        ports = [free_port() for _ in cluster.nodes]
        certificate, key, client_options = issue_certificate(directory, ports)
        for node, port in zip(cluster.nodes, ports, strict=True):
            node.options += [
                "--mqtts-listen",
                f"127.0.0.1:{port}",
                "--tls-cert",
                certificate,
                "--tls-key",
                key,
            ]

    def is_balanced() -> bool:
        return all(shard["settled"] and shard["leader"] == shard["preferred"] for shard in cluster.shards())

    cluster.start()
    eventually(is_balanced, "every shard has its preferred leader", TIMEOUT_S, every_s=0.2)
    verify_relay(routes)
    if layout.connections_max:
        set_limit(cluster, "max-connections", layout.connections_max)
    nodes = cluster.nodes
    meter = Meter([node.process.pid for node in nodes], [node.cluster_port for node in nodes], disk)
    return Broker([node.amqp_port for node in nodes], meter, cluster, client_options)


def set_limit(cluster: Cluster, name: str, value: int) -> None:
    """Sets a limit of Warren's default virtual host."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{cluster.nodes[0].http_port}/api/vhost-limits/%2F/{name}",
        json.dumps({"value": value}).encode(),
        {"Authorization": f"Basic {base64.b64encode(b'guest:guest').decode()}"},
        method="PUT",
    )
    request.add_header("Content-Type", "application/json")
    urllib.request.urlopen(request, timeout=TIMEOUT_S).close()


def start_rabbitmq(stack: ExitStack, tools: Tools, directory: Path, layout: Layout) -> Broker:
    def ports(offset: int) -> list[int]:
        return [RABBITMQ_FIRST_PORT + offset + node for node in range(layout.nodes)]

    # Only this directory is visible inside RABBITMQ_ROOT.
    shared = directory / "rabbitmq"
    shared.mkdir()
    disk, cluster_ports = Disk(shared), ports(CLUSTER_OFFSET)
    variables = disk.variables | {
        "LD_PRELOAD": " ".join(str(shutil.copy(one, shared)) for one in (tools.faultdisk, tools.redirect)),
        "RABBITMQ_FIRST_PORT": str(RABBITMQ_FIRST_PORT),
        "RABBITMQ_PEER_DISCOVERY": "1",
    }
    settings = ["deprecated_features.permit.transient_nonexcl_queues = true", "log.file.level = warning"]
    routes: dict[int, int] = {}
    client_options: list[str] = []
    if layout.round_trip_ms:
        routes = dict(zip(ports(RELAY_OFFSET), cluster_ports, strict=True))
        start_relay(stack, tools, layout, routes)
        variables["REDIRECT_PORTS"] = (
            f"{cluster_ports[0]} {cluster_ports[-1]} {RELAY_OFFSET - CLUSTER_OFFSET}"
        )
    if layout.has_mqtts:
        certificate, key, client_options = issue_certificate(shared, ports(MQTTS_OFFSET))
        settings += [f"ssl_options.certfile = {certificate}", f"ssl_options.keyfile = {key}"]
        settings.append("ssl_options.verify = verify_none")
        variables["RABBITMQ_FIRST_MQTTS_PORT"] = str(ports(MQTTS_OFFSET)[0])
    limits = json.dumps({"max-connections": layout.connections_max}) if layout.connections_max else ""
    arguments = [str(BENCHES / "rabbitmq.sh"), str(directory), str(layout.nodes), limits]
    script = subprocess.Popen(
        ["bash", "-c", RABBITMQ_SCRIPT, "rabbitmq", *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=os.environ | variables | {"RABBITMQ_SETTINGS": "\n".join(settings)},
        # Ctrl-C must not interrupt the script's cleanup.
        start_new_session=True,
    )
    stack.enter_context(script)
    assert script.stdout
    pids = [int(pid) for pid in script.stdout.readline().split()]
    if len(pids) != layout.nodes:
        raise RuntimeError("failed to start RabbitMQ")
    meter = Meter(pids, cluster_ports, disk)

    # A graceful shutdown with thousands of queues takes long, and the data is deleted anyway.
    @stack.callback
    def kill_nodes() -> None:
        for pid in meter.running:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    verify_relay(routes)
    return Broker(ports(0), meter, None, client_options)


def start_relay(stack: ExitStack, tools: Tools, layout: Layout, routes: dict[int, int]) -> None:
    """Forwards each port to a node's port, with half of the round trip in each direction."""
    arguments = [f"127.0.0.1:{port}=127.0.0.1:{target}" for port, target in routes.items()]
    command = [str(tools.client), "relay", f"{layout.round_trip_ms / 2}ms", *arguments]
    relay = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    if not (relay.stdout and relay.stdout.readline()):
        raise RuntimeError("failed to start the relay")


def verify_relay(routes: dict[int, int]) -> None:
    def is_used() -> bool:
        return 0 < len(accepted_connections(list(routes))) == len(accepted_connections(list(routes.values())))

    if routes:
        eventually(is_used, "all connections between nodes go through the relay")


def issue_certificate(directory: Path, mqtts_ports: list[int]) -> tuple[str, str, list[str]]:
    """Returns the nodes' certificate and key, and the options with which the client reaches them."""
    authority = Authority(directory)
    certificate, key = authority.issue("server", "/CN=localhost")
    return str(certificate), str(key), [f"-ca={authority.path}", f"-mqtts={addresses(mqtts_ports)}"]


def addresses(ports: list[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)
