"""Three nodes of Warren or RabbitMQ, with the operations that a rolling restart needs."""

import contextlib
import secrets
import subprocess

from kit import rabbitmq
from kit.cluster import Cluster
from kit.ports import free_port
from kit.wait import eventually


class Warren(Cluster):
    has_http_check = True

    def wait_until_balanced(self):
        def is_balanced():
            shards = [one for node in self.nodes for one in node.http("/api/warren/shards") if one["shard"]]
            return all(one["leader"] == one["preferred"] for one in shards)

        eventually(is_balanced, "every shard has its preferred leader", 120, every_s=0.5)

    def leader_name(self, queue):
        return self.leader_of(queue).name


class RabbitMQNode(rabbitmq.RabbitMQ):
    def __init__(self, name, directory, epmd_port):
        ports = {"amqp": free_port(), "http": 0, "distribution": free_port(), "epmd": epmd_port}
        super().__init__(ports, directory / name)
        self.name, self.node_name = name, f"{name}@localhost"
        self.process = None

    def configure(self, nodes, cookie):
        settings = [
            f"listeners.tcp.1 = 127.0.0.1:{self.amqp_port}",
            "cluster_formation.peer_discovery_backend = classic_config",
            *(f"cluster_formation.classic_config.nodes.{node.name} = {node.node_name}" for node in nodes),
        ]
        self.directory.mkdir(parents=True)
        (self.directory / "rabbitmq.conf").write_text("\n".join(settings) + "\n")
        (self.directory / "plugins").write_text("[].")
        (self.directory / ".erlang.cookie").write_text(cookie)
        (self.directory / ".erlang.cookie").chmod(0o400)

    def spawn(self, program):
        with (self.directory / f"{program}.log").open("wb") as log:
            return subprocess.Popen(
                rabbitmq.in_root(program),
                cwd=self.directory,
                env=self.environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def start(self):
        self.process = self.spawn("rabbitmq-server")

    def wait_ready(self):
        log = self.directory / "rabbitmq-server.log"
        eventually(lambda: "completed with" in log.read_text(), f"RabbitMQ is ready; see {log}", 300, 0.25)

    def stop(self):
        self.process.terminate()
        return self.process.wait(timeout=120)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class RabbitMQ:
    """RabbitMQ 4.3 with its default settings, so the queues are classic and have one replica."""

    # Its health checks need a plugin and credentials, so HAProxy checks the AMQP port.
    has_http_check = False

    def __init__(self, directory):
        epmd_port = free_port()
        self.nodes = [RabbitMQNode(name, directory, epmd_port) for name in ("n1", "n2", "n3")]

    def __enter__(self):
        rabbitmq.install()
        cookie = secrets.token_hex()
        for node in self.nodes:
            node.configure(self.nodes, cookie)
        with contextlib.ExitStack() as cleanup:
            # Erlang would start epmd as a daemon, which would outlive the run.
            epmd = self.nodes[0].spawn("epmd")
            cleanup.callback(epmd.wait)
            cleanup.callback(epmd.kill)
            for node in self.nodes:
                cleanup.callback(node.kill)
                node.start()
            for node in self.nodes:
                node.wait_ready()
            members = self.nodes[0].tool("rabbitmqctl", "eval", "rabbit_nodes:list_running().").stdout
            assert all(node.node_name in members for node in self.nodes), members
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_):
        self._cleanup.close()

    def wait_until_balanced(self):
        """Classic queues never move."""

    def leader_name(self, _queue):
        return None
