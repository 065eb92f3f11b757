"""Compares the CPU time per message of an internal user with that of external users, in alternating runs.

WARREN_BIN=target/release/warren ~/.cache/warren/venv/bin/python benches/auth.py [ROUNDS]
"""

import json
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from kit.auth_server import AuthServer  # type: ignore[import-not-found]
from kit.certificates import Authority  # type: ignore[import-not-found]
from kit.cluster import Cluster, Node, find_binary  # type: ignore[import-not-found]
from kit.tokens import FULL_ACCESS, Provider  # type: ignore[import-not-found]

CHAIN = """
auth_backends.1 = internal
auth_backends.2 = oauth2
auth_backends.3 = cache
auth_cache.cached_backend = http
"""
# A topic exchange needs the most checks: one for the exchange, and one for each routing key.
LOAD = "--exchange topic --queues 16 --durable --persistent --seconds 4 --warmup 1 --quiet --output json"


def cpu_us_per_message(binary: Path, node: Node, credentials: str) -> float:
    uri = f"amqp://{credentials}@127.0.0.1:{node.amqp_port}"
    command = [str(binary), "bench", "run", "--uris", uri, "--pids", str(node.process.pid), *LOAD.split()]
    report = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    return float(report["broker"]["cpu_us_per_message"])


def main() -> None:
    rounds, binary = int(sys.argv[1]) if len(sys.argv) > 1 else 5, find_binary()
    with (
        tempfile.TemporaryDirectory() as directory,
        AuthServer() as service,
        Provider(Authority(Path(directory))) as provider,
    ):
        cluster, settings = Cluster(binary, Path(directory), size=1), Path(directory) / "rabbitmq.conf"
        settings.write_text(CHAIN + service.settings() + provider.settings())
        [node] = cluster.nodes
        node.options += ["--config", str(settings)]
        users = {
            "internal": "guest:guest",
            "OAuth 2.0": f"token:{provider.token(*FULL_ACCESS, lifetime_s=3600)}",
            "HTTP, cached": f"{service.add_user('bench')}:secret",
        }
        results: dict[str, list[float]] = {name: [] for name in users}
        with cluster:
            for _ in range(rounds):
                for name, credentials in users.items():
                    results[name].append(cpu_us_per_message(binary, node, credentials))
    for name, costs in results.items():
        print(f"{name:13} median {statistics.median(costs):.2f} us, {min(costs):.2f} to {max(costs):.2f}")


if __name__ == "__main__":
    main()
