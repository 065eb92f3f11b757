"""A RabbitMQ 4.3 node on loopback ports, with its plugins and its command-line tools.

Stable distributions ship older versions, so the node runs in a Debian root directory, which `install` creates
in the cache. `python -m kit.rabbitmq DIRECTORY` keeps a node running between test runs.

RABBITMQ43_ROOT   use this root directory instead of the one in the cache
RABBITMQ43_DIR    attach to the node that runs in this directory
RABBITMQ43_PORTS  attach to any other local node, without its tools: amqp=5672,http=15672,...
"""

import contextlib
import ctypes
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from .cluster import free_port
from .http import http
from .wait import eventually

SERIES = "4.3"
DEBIAN_SUITE = "forky"
CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))
ROOT = Path(os.environ.get("RABBITMQ43_ROOT", CACHE / f"rabbitmq-{SERIES}"))
PORTS = ("amqp", "http", "metrics", "mqtt", "stomp", "stream", "epmd", "distribution")
PLUGINS = (
    "management", "prometheus", "mqtt", "stomp", "stream_management", "shovel_management",
    "shovel_prometheus", "federation_management", "federation_prometheus", "consistent_hash_exchange",
    "random_exchange", "recent_history_exchange", "event_exchange", "sharding", "jms_topic_exchange",
    "top", "tracing",
)  # fmt: skip
SETTINGS = """\
listeners.tcp.1 = 127.0.0.1:{amqp}
management.tcp.ip = 127.0.0.1
management.tcp.port = {http}
prometheus.tcp.ip = 127.0.0.1
prometheus.tcp.port = {metrics}
mqtt.listeners.tcp.1 = 127.0.0.1:{mqtt}
stomp.listeners.tcp.1 = 127.0.0.1:{stomp}
stream.listeners.tcp.1 = 127.0.0.1:{stream}
stream.advertised_host = 127.0.0.1
collect_statistics_interval = 1000
log.file.level = warning
deprecated_features.permit.transient_nonexcl_queues = true
deprecated_features.permit.global_qos = true
deprecated_features.permit.queue_master_locator = true
"""
# Idle schedulers must not spin: the nodes under test share the CPU.
ERLANG_FLAGS = "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"
# The mounts are private to the process, so nothing has to be unmounted afterwards.
ENTER_ROOT = (
    'mount --rbind /proc "$0/proc" && mount --rbind /dev "$0/dev" && mount --bind . "$0/mnt" && '
    'exec unshare --root "$0" --wd /mnt "$@"'
)
PR_SET_PDEATHSIG = 1


class RabbitMQ:
    """A running node. Like a Warren node, it has `address` and `http_port`, which the kit's clients use."""

    name = "rabbitmq"
    node_name = "rabbit@localhost"

    def __init__(self, ports: dict[str, int], directory: Path | None) -> None:
        self.ports, self.directory = ports, directory
        self.amqp_port, self.http_port = ports["amqp"], ports["http"]
        self.metrics_port, self.mqtt_port, self.stomp_port, self.stream_port = (
            ports.get(name, 0) for name in ("metrics", "mqtt", "stomp", "stream")
        )
        self.address = "127.0.0.1", self.amqp_port

    def version(self) -> str:
        return str(http(self, "GET", "/overview")[1]["rabbitmq_version"])

    def tool(self, program: str, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a tool such as `rabbitmqctl`. Name files relative to `directory`."""
        if self.directory is None:
            raise RuntimeError(f"failed to run {program}: use RABBITMQ43_DIR instead of RABBITMQ43_PORTS")
        return subprocess.run(
            in_root(program, *arguments),
            cwd=self.directory,
            env=self.environment(),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )

    def environment(self) -> dict[str, str]:
        return {
            "PATH": "/usr/lib/rabbitmq/bin:/usr/bin:/bin",
            "HOME": "/mnt",
            "LANG": "C.UTF-8",
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(self.ports["epmd"]),
            "RABBITMQ_NODENAME": self.node_name,
            "RABBITMQ_DIST_PORT": str(self.ports["distribution"]),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG_FLAGS,
            "RABBITMQ_CTL_ERL_ARGS": ERLANG_FLAGS,
            # With this, the script replaces itself with Erlang, so one signal stops the broker.
            "RUNNING_UNDER_SYSTEMD": "true",
            "RABBITMQ_CONF_ENV_FILE": "/mnt/none.conf",
            "RABBITMQ_ADVANCED_CONFIG_FILE": "/mnt/advanced.config",
            "RABBITMQ_CONFIG_FILE": "/mnt/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": "/mnt/plugins",
            "RABBITMQ_MNESIA_BASE": "/mnt/data",
            "RABBITMQ_LOG_BASE": "/mnt/log",
        }


@contextlib.contextmanager
def running(directory: Path, settings: str = "") -> Iterator[RabbitMQ]:
    """Starts a node with these additional lines in `rabbitmq.conf`, or attaches to the one in a variable."""
    if node := attached():
        yield node
        return
    install()
    node = RabbitMQ({name: free_port() for name in PORTS}, directory)
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "ports.json").write_text(json.dumps(node.ports))
    (directory / "plugins").write_text(f"[{', '.join(f'rabbitmq_{name}' for name in PLUGINS)}].")
    (directory / "rabbitmq.conf").write_text(SETTINGS.format(**node.ports) + settings)
    (directory / "advanced.config").write_text('[{rabbitmq_tracing, [{directory, "/mnt/traces"}]}].')
    log = directory / "output.log"
    with contextlib.ExitStack() as cleanup:
        output = cleanup.enter_context(log.open("wb"))
        # Erlang would start epmd as a daemon, which would outlive the tests.
        for program in ("epmd", "rabbitmq-server"):
            process = subprocess.Popen(
                in_root(program),
                cwd=directory,
                env=node.environment(),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                preexec_fn=lambda: ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL),
            )
            cleanup.callback(process.wait)
            cleanup.callback(process.kill)

        def is_ready() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"RabbitMQ exited:\n{log.read_text()[-4000:]}")
            return "completed with" in log.read_text()

        eventually(is_ready, f"RabbitMQ is ready; see {log}", 300, every_s=0.25)
        yield node


def attached() -> RabbitMQ | None:
    if directory := os.environ.get("RABBITMQ43_DIR"):
        return RabbitMQ(json.loads(Path(directory, "ports.json").read_text()), Path(directory))
    if ports := os.environ.get("RABBITMQ43_PORTS"):
        pairs = (pair.split("=") for pair in ports.split(","))
        return RabbitMQ({name: int(port) for name, port in pairs}, None)
    return None


def is_installed() -> bool:
    return any(ROOT.glob(f"usr/lib/rabbitmq/lib/rabbitmq_server-{SERIES}.*"))


def is_available() -> bool:
    """Whether `running` works without a download."""
    return attached() is not None or is_installed()


def install() -> None:
    """Creates the root directory if it is missing. This needs `mmdebstrap`, root or sudo, and 500 MB."""
    if not ROOT.exists():
        print(f"installing RabbitMQ {SERIES} in {ROOT}", file=sys.stderr)
        partial = f"{ROOT}.partial"
        ROOT.parent.mkdir(parents=True, exist_ok=True)
        # The download uses this machine's proxy and mirror settings.
        keys = ["Acquire::http", "Acquire::Check-Valid-Until", "Acquire::Check-Date"]
        settings = subprocess.check_output(["apt-config", "dump", "--no-empty", *keys], text=True)
        for command in (
            ["rm", "-rf", "--one-file-system", partial],
            ["unshare", "--mount", "mmdebstrap", "--variant=essential", "--include=rabbitmq-server",
             *(f"--aptopt={setting}" for setting in settings.splitlines()),
             "--customize-hook=upload /etc/hosts /etc/hosts", DEBIAN_SUITE, partial],
            ["mv", partial, str(ROOT)],
        ):  # fmt: skip
            subprocess.run(["sudo", *command] if os.geteuid() else command, check=True)
    if not is_installed():
        raise RuntimeError(f"{ROOT} has no RabbitMQ {SERIES}: set RABBITMQ43_ROOT to a root that has it")


def in_root(*command: str) -> list[str]:
    privileges = ["--map-root-user"] if os.geteuid() else []
    return ["unshare", *privileges, "--mount", "sh", "-c", ENTER_ROOT, str(ROOT.resolve()), *command]


if __name__ == "__main__":
    with running(Path(sys.argv[1])) as started, contextlib.suppress(KeyboardInterrupt):
        print(f"RabbitMQ {started.version()} is ready: {started.ports}", flush=True)
        signal.pause()
