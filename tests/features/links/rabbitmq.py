"""A real RabbitMQ on loopback ports.

`./warren.sh test --all` unpacks Debian's package into its cache. RABBITMQ=AMQP_PORT,HTTP_PORT names a running
broker instead. It needs the plugins below, and the tests delete its queues.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote

import pytest
from kit.cluster import free_port
from kit.http import http
from kit.wait import eventually

from .sides import Side

ROOT = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren")) / "rabbitmq"
PLUGINS = "[rabbitmq_shovel_management, rabbitmq_federation_management, rabbitmq_consistent_hash_exchange]."
PR_SET_PDEATHSIG = 1


@contextlib.contextmanager
def running(directory: Path) -> Iterator[SimpleNamespace]:
    """Yields the broker in the shape of a cluster, or skips the test if there is none."""
    if given := os.environ.get("RABBITMQ"):
        yield as_cluster(*map(int, given.split(",")))
        return
    if not ROOT.is_dir():
        pytest.skip(f"no RabbitMQ in {ROOT}: `./warren.sh test --all` downloads it on Debian and Ubuntu")
    cluster = as_cluster(free_port(), free_port())
    node, log = cluster.nodes[0], directory / "output.log"
    environment = configure(directory, node)
    with contextlib.ExitStack() as cleanup:
        # Erlang would start epmd as a daemon, which would outlive the tests.
        for program in ("erlang/bin/epmd", "rabbitmq/bin/rabbitmq-server"):
            process = subprocess.Popen(
                [ROOT / "usr/lib" / program],
                cwd=directory,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=cleanup.enter_context(log.open("ab")),
                stderr=subprocess.STDOUT,
                preexec_fn=lambda: ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL),
            )
            cleanup.callback(process.wait)
            cleanup.callback(process.kill)

        def is_ready() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"RabbitMQ exited:\n{log.read_text()[-4000:]}")
            Side(cluster).connect().close()
            return http(node, "GET", "/shovels")[0] == 200

        # Erlang compiles its modules at boot, which takes well over a minute beside the other workers.
        eventually(is_ready, f"RabbitMQ is ready; see {log}", 200, every_s=0.25)
        yield cluster


def as_cluster(amqp_port: int, http_port: int) -> SimpleNamespace:
    node = SimpleNamespace(address=("127.0.0.1", amqp_port), amqp_port=amqp_port, http_port=http_port)
    return SimpleNamespace(nodes=[node], running=lambda: [node])


def configure(directory: Path, node: SimpleNamespace) -> dict[str, str]:
    """Writes the configuration files, and returns the environment that points to them."""
    (directory / "plugins").write_text(PLUGINS)
    (directory / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{node.amqp_port}\n"
        f"management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {node.http_port}\n"
        "collect_statistics_interval = 1000\n"
    )
    return {
        "PATH": f"{ROOT}/usr/lib/erlang/bin:{os.environ['PATH']}",
        "HOME": str(directory),
        "LANG": "C.UTF-8",
        "ERL_ROOTDIR": f"{ROOT}/usr/lib/erlang",
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(free_port()),
        "RABBITMQ_NODENAME": "rabbit@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        # Idle schedulers must not spin: the nodes under test share the CPU.
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+sbwt none +sbwtdcpu none +sbwtdio none "
        "-kernel inet_dist_use_interface {127,0,0,1}",
        # With this, the script replaces itself with Erlang, so one signal stops the broker.
        "RUNNING_UNDER_SYSTEMD": "true",
        "RABBITMQ_CONF_ENV_FILE": str(directory / "none.conf"),
        "RABBITMQ_ADVANCED_CONFIG_FILE": str(directory / "none.config"),
        "RABBITMQ_CONFIG_FILE": str(directory / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(directory / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(directory / "data"),
        "RABBITMQ_LOG_BASE": str(directory / "log"),
    }


def reset(side: Side) -> None:
    """Removes the connections and queues of earlier tests, because a migration moves the whole broker."""
    for connection in side.http("GET", "/connections")[1]:
        side.http("DELETE", f"/connections/{quote(connection['name'], '')}")
    for queue in side.http("GET", "/queues/%2F")[1]:
        side.http("DELETE", f"/queues/%2F/{quote(queue['name'], '')}")
