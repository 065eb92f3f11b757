"""Runs typical loads against an instrumented binary, to collect the profile for compile.sh.

The compiler optimizes code that never ran for size, so every hot path needs a load. The saturating loads have
a message limit, because they would otherwise outweigh the paths that a single message takes.
"""

import argparse
import math
import re
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from kit import stomp
from kit.cluster import Cluster, free_port

from benches.clients import mqtt, window

DURABLE = "run --queue-type quorum --persistent"
SIZE = re.compile(r"(--messages|--seconds|--count) (\d+)")
AMQP_LOADS = [
    f"{DURABLE} --confirm-window 1 --messages 20000",
    f"{DURABLE} --confirm-window 1 --messages 20000 --producers 30",
    f"{DURABLE} --rate 100 --seconds 5",
    f"{DURABLE} --rate 1000 --seconds 5",
    f"{DURABLE} --messages 50000",
    f"{DURABLE} --messages 50000 --queues 16 --producers 4 --consumers 16",
    f"{DURABLE} --messages 500 --size 102400 --confirm-window 100 --prefetch 50",
    f"{DURABLE} --messages 50000 --protocol amqp10",
    f"{DURABLE} --messages 20000 --keys 1000 --argument x-group-by=header:key",
    f"{DURABLE} --messages 50000 --publish-only",
    f"{DURABLE} --consume-only --multi-ack 10",
    *(
        f"{DURABLE} --messages 10000 --size 100 --exchange {kind} --queues 4 --consumers 4"
        for kind in ("direct", "topic", "headers", "fanout")
    ),
    "run --messages 50000 --size 100 --no-confirms --ack auto --prefetch 0",
    "declare --queue-type quorum --pipeline 1 --count 5000",
    "connections --count 500 --hold 1",
]
STREAM_LOADS = ["stream --messages 100000 --keep", "stream --replay", "stream --rate 1000 --seconds 2"]


def bench(cluster: Cluster, loads: list[str], scheme: str, ports: list[int], scale: float) -> None:
    uris = ",".join(f"{scheme}://guest:guest@127.0.0.1:{port}" for port in ports)
    for load in loads:
        scaled = SIZE.sub(lambda size: f"{size[1]} {math.ceil(int(size[2]) * scale)}", load)
        command = [cluster.binary, "bench", *scaled.split(), "--quiet", "--uris", uris]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def load_mqtt(port: int) -> None:
    for is_persistent in (False, True):
        window.drive(mqtt.load(port, 100, 20, 100, is_persistent), lambda: 0, seconds=2)


def load_stomp(port: int, scale: float) -> None:
    client = stomp.Client.tcp(port).login()
    client.subscribe("1", "/queue/train", ack="client-individual")
    for _ in range(math.ceil(100 * scale)):
        for _ in range(100):
            client.send("SEND", b"x" * 100, destination="/queue/train", persistent="true")
        for _ in range(100):
            client.send("ACK", id=client.expect("MESSAGE")["ack"])
    client.abort()


def train(cluster: Cluster, scale: float) -> None:
    mqtt_port, stomp_port = free_port(), free_port()
    listeners = f"--mqtt-listen 127.0.0.1:{mqtt_port} --stomp-listen 127.0.0.1:{stomp_port}"
    cluster.nodes[0].options = listeners.split()
    stream_ports = [free_port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes, stream_ports, strict=True):
        node.options += ["--stream-listen", f"127.0.0.1:{port}"]
    with cluster:
        bench(cluster, AMQP_LOADS, "amqp", [node.amqp_port for node in cluster.nodes], scale)
        bench(cluster, STREAM_LOADS, "rabbitmq-stream", stream_ports, scale)
        load_mqtt(mqtt_port)
        load_stomp(stomp_port, scale)
        # A process writes its profile only when it exits normally.
        for node in cluster.nodes:
            if status := node.stop():
                sys.exit(f"{node.name} exited with status {status}:\n{node.log_tail()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the loads [default: 1]")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        train(Cluster(options.program.resolve(), directory), options.scale)


if __name__ == "__main__":
    main()
