"""Clusters of real `warren server` processes on free loopback ports, with data in a directory of the test's.

Nodes are started from the main thread: they ask the kernel to be killed with the thread that started them,
so that an interrupted run leaves nothing behind.
"""

import base64
import contextlib
import ctypes
import json
import os
import resource
import secrets
import shutil
import signal
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

from .ports import free_port as free_port
from .wait import eventually

ROOT = Path(__file__).resolve().parents[2]
READY_TIMEOUT_S = 90.0  # first start of a debug build on a busy two-core machine
_ALIVE = []  # clusters whose logs a failing test shows


def find_binary():
    """The broker to test: $WARREN_BIN, else what cargo built last in the dev or release profile."""
    if given := os.environ.get("WARREN_BIN"):
        return Path(given)
    homes = [os.environ.get("CARGO_TARGET_DIR"), Path.home() / ".cache/warren/target", ROOT / "target"]
    built = [
        Path(home, profile, "warren") for home in filter(None, homes) for profile in ("debug", "release")
    ]
    return max(filter(Path.exists, built), key=lambda path: path.stat().st_mtime, default=None)


def _die_with_parent(files_max=None):
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)
    if files_max:
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))


class Node:
    """One process, its ports and its data directory."""

    host = "127.0.0.1"
    ready_timeout_s = READY_TIMEOUT_S

    def __init__(self, cluster, name, directory, seeds=None, options=(), ports=None):
        """`seeds`: the cluster addresses of a formed cluster that it is to join; none for a first member."""
        self.cluster, self.name, self.directory = cluster, name, directory
        self.seeds, self.options = seeds, list(options)
        ports = ports or [free_port() for _ in range(4)]
        self.amqp_port, self.cluster_port, self.http_port, self.metrics_port = ports
        self.log_path = directory / f"{name}.log"
        self.cluster_host = self.host
        self.advertised = None  # the address that other nodes dial, if not the listener's
        self.process = None
        self.paused = False
        self.secret_path = None  # instead of the cluster's
        self.files_max = None  # the limit of open files, if not this process's own
        self.wrapper = []  # a command that becomes the node's
        # Only the tests of cluster formation spend time on the wait for an existing cluster.
        self.variables = {"WARREN_BOOTSTRAP_WAIT_MS": "0"}

    def __repr__(self):
        return f"<{self.name} amqp={self.amqp_port} http={self.http_port}>"

    @property
    def address(self):
        return self.host, self.amqp_port

    @property
    def cluster_address(self):
        return self.advertised or f"{self.cluster_host}:{self.cluster_port}"

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def start(self):
        """Starts the process; does not wait until it is ready."""
        assert not self.running, f"{self.name} runs already"
        if self.cluster not in _ALIVE:
            _ALIVE.append(self.cluster)
        command = [
            *self.wrapper, str(self.cluster.binary), "server",
            "--data-dir", str(self.data_path),
            "--node-name", self.name,
            "--amqp-listen", f"{self.host}:{self.amqp_port}",
            "--cluster-listen", f"{self.cluster_host}:{self.cluster_port}",
            "--cluster-advertise", self.cluster_address,
            "--http-listen", f"{self.host}:{self.http_port}",
            "--metrics-listen", f"{self.host}:{self.metrics_port}",
        ]  # fmt: skip
        if self.cluster.secret_path:
            command += ["--cluster-secret-file", str(self.secret_path or self.cluster.secret_path)]
        command += self.options
        if self.seeds is not None:
            command += ["--seeds", ",".join(self.seeds), "--expect", "1"]
        elif len(self.cluster.nodes) > 1:
            seeds = ",".join(n.cluster_address for n in self.cluster.nodes)
            command += ["--seeds", seeds, "--expect", str(len(self.cluster.nodes))]
        with open(self.log_path, "ab") as log:
            log.write(f"--- start {time.strftime('%H:%M:%S')} {' '.join(command)}\n".encode())
            log.flush()
            self.process = subprocess.Popen(
                command,
                env=os.environ | self.variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=self._before_exec,
            )
        self.paused = False

    def _before_exec(self):
        _die_with_parent(self.files_max)

    @property
    def data_path(self):
        return self.directory / f"{self.name}-data"

    def wipe(self):
        """Takes its data; it must not run."""
        assert not self.running
        shutil.rmtree(self.data_path)

    def ask(self, *arguments, timeout_s=120.0):
        """Runs one of the operator's commands against this node: its exit status, and what it printed."""
        command = [str(self.cluster.binary), *arguments, "--node", f"http://{self.host}:{self.http_port}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=timeout_s, check=False)
        return done.returncode, done.stdout + done.stderr

    def kill(self):
        """`kill -9`."""
        self.process.kill()
        self.process.wait()

    def stop(self, timeout_s=60.0):
        """SIGTERM; returns the exit status."""
        self.resume()
        self.process.terminate()
        return self.process.wait(timeout=timeout_s)

    def restart(self, *options):
        """Starts it again, with these options and without those of the last time."""
        self.stop()
        self.options = list(options)
        self.start()
        self.wait_ready()

    def pause(self):
        """SIGSTOP: the node is silent, its sockets stay open."""
        self.process.send_signal(signal.SIGSTOP)
        self.paused = True
        # The signal takes each thread when it next runs: until then it may still answer.
        tasks = Path(f"/proc/{self.process.pid}/task")

        def has_stopped():
            try:
                states = [
                    (task / "stat").read_text().rsplit(")", 1)[1].split()[0] for task in tasks.iterdir()
                ]
            except (FileNotFoundError, ProcessLookupError):
                return False  # a thread has exited
            return set(states) == {"T"}

        eventually(has_stopped, f"{self.name} has stopped", every_s=0.001)

    def resume(self):
        if self.paused and self.running:
            self.process.send_signal(signal.SIGCONT)
        self.paused = False

    def http(self, path, timeout_s=5.0, login=True):
        """The JSON answer of this node's HTTP API, as guest."""
        request = urllib.request.Request(f"http://{self.host}:{self.http_port}{path}")
        if login:
            request.add_header("Authorization", "Basic " + base64.b64encode(b"guest:guest").decode())
        with urllib.request.urlopen(request, timeout=timeout_s) as answer:
            return json.load(answer)

    def is_ready(self):
        """Whether it is in contact with a majority, and serves clients unless its role forbids that."""
        return self._passes("/api/health/checks/ready-to-serve-clients")

    def _passes(self, path):
        try:
            with urllib.request.urlopen(f"http://{self.host}:{self.http_port}{path}", timeout=2.0) as answer:
                return answer.status == 200
        except urllib.error.HTTPError as refusal:
            with refusal, contextlib.suppress(OSError):
                return b'"this cluster is ' in refusal.read() and self._passes("/health/ready")
            return False
        except (OSError, urllib.error.URLError):
            return False

    def wait_ready(self, timeout_s=None):
        def probe():
            if not self.running:
                raise RuntimeError(f"{self.name} ended with status {self.process.poll()}:\n{self.log_tail()}")
            return self.is_ready()

        eventually(
            probe, f"{self.name} is ready to serve clients", timeout_s or self.ready_timeout_s, every_s=0.1
        )

    def log_tail(self, lines=40):
        try:
            return "\n".join(self.log_path.read_text(errors="replace").splitlines()[-lines:])
        except OSError:
            return ""

    def resident_bytes(self):
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) * 1024
        return 0

    def cpu_seconds(self):
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Cluster:
    """`size` nodes that know each other. Use as a context manager, or call `start` and `destroy`.

    They prove themselves with a secret and encrypt; with `secured=False` they do neither, which works on
    loopback."""

    def __init__(self, binary, directory, size=3, secured=True):
        self.binary, self.directory = Path(binary), Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.secret_path = None
        if secured:
            self.secret_path = self.directory / "cluster.secret"
            self.secret_path.write_text(secrets.token_urlsafe(32) + "\n")
        self.nodes = []
        self.nodes = [Node(self, f"n{i + 1}", self.directory) for i in range(size)]

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.destroy()

    def without_locality(self):
        """Keeps traffic from moving leaders, and returns the cluster. Call it before the nodes start.

        Whether an unthrottled load is heavy enough to move a leader depends on the machine's speed."""
        for node in self.nodes:
            node.variables["WARREN_LEADER_LOCALITY"] = "false"
        return self

    def start(self):
        for node in self.nodes:
            node.start()
        self.wait_ready()
        return self

    def wait_ready(self):
        for node in self.running():
            node.wait_ready()

    def add_node(self, name=None, options=()):
        """Starts a fresh node that joins the cluster; does not wait until it is ready."""
        seeds = [n.cluster_address for n in self.running()]
        node = Node(self, name or f"n{len(self.nodes) + 1}", self.directory, seeds, options)
        self.nodes.append(node)
        node.start()
        return node

    def shards(self):
        """The shards as any running node sees them, without the metadata group."""
        return [shard for shard in self.ask("/api/warren/shards") if shard["shard"] is not None]

    def ask(self, path, nodes=None):
        """The answer of the HTTP API of any of these nodes, or else of any running node."""
        last = None
        for node in nodes or self.running():
            try:
                return node.http(path)
            except (OSError, urllib.error.URLError) as error:
                last = error
        raise last or OSError("no node runs")

    def destroy(self):
        """Ends what still runs, without waiting for it to drain."""
        for node in self.nodes:
            if node.running:
                node.kill()
        if self in _ALIVE:
            _ALIVE.remove(self)

    def running(self):
        return [n for n in self.nodes if n.running and not n.paused]

    def node(self, name):
        return next(n for n in self.nodes if n.name == name)

    def addresses(self):
        return [n.address for n in self.nodes]

    def queue(self, name, vhost="/"):
        """What the HTTP API of any running node says of a queue."""
        return self.ask(f"/api/queues/{urllib.parse.quote(vhost, '')}/{urllib.parse.quote(name, '')}")

    def leader_of(self, queue, timeout_s=60.0):
        """The running node that leads the queue now."""

        def probe():
            leader = self.queue(queue).get("leader")
            return next((n for n in self.running() if n.name == leader), None)

        return eventually(probe, f"a running node leads queue '{queue}'", timeout_s, every_s=0.1)

    def stable_leader_of(self, queue):
        """The queue's leader, once that node has no shard left to return to a node that was restarted."""

        def probe():
            shards = [
                one for node in self.running() for one in node.http("/api/warren/shards") if one["shard"]
            ]
            unsettled = {one["shard"] for one in shards if one["leader"] != one["preferred"]}
            deputies = {one["leader"] for one in shards if one["shard"] in unsettled}
            leader = self.leader_of(queue)
            return None if leader.name in deputies else leader

        return eventually(probe, f"queue '{queue}' has its preferred leader", 60, every_s=0.2)


def live_nodes():
    return [node for cluster in _ALIVE for node in cluster.nodes if node.running]


def failure_report():
    """The ends of the logs of all clusters that are alive, for a failing test."""
    for cluster in _ALIVE:
        for node in cluster.nodes:
            state = (
                "runs"
                if node.running
                else f"ended ({node.process.poll() if node.process else 'never started'})"
            )
            yield f"log of {node.name} ({state})", node.log_tail(60)
