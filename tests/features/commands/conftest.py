"""RabbitMQ's programs as links to the one program, run beside a node as scripts run them."""

import os
import shlex
import subprocess
from dataclasses import dataclass

import pytest
from kit import cluster as clusters

TOOLS = (
    "rabbitmqctl",
    "rabbitmq-diagnostics",
    "rabbitmq-plugins",
    "rabbitmq-queues",
    "rabbitmq-streams",
    "rabbitmq-upgrade",
)


@dataclass
class Done:
    """How a command ended."""

    status: int
    out: str
    err: str


class Shell:
    """Runs commands on a node's machine: its data directory is known, a password is not."""

    def __init__(self, binary, folder):
        self.binary, self.folder = binary, folder
        for tool in TOOLS:
            (folder / tool).symlink_to(binary)

    def __call__(self, line, node=None, stdin="", variables=None, **options):
        """`line` is split as a shell does; its first word is `warren` or one of RabbitMQ's programs."""
        first, *rest = shlex.split(line)
        program = self.binary if first == "warren" else self.folder / first
        kept = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
        if node is not None:
            kept["WARREN_DATA_DIR"] = str(node.data_path)
        done = subprocess.run(
            [str(program), *rest],
            input=stdin,
            env={**kept, **(variables or {})},
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=100,
            check=False,
            **options,
        )
        return Done(done.returncode, done.stdout, done.stderr)


@pytest.fixture(scope="package")
def shell(binary, tmp_path_factory):
    return Shell(binary, tmp_path_factory.mktemp("bin"))


@pytest.fixture(scope="package")
def cluster_of_one(binary, tmp_path_factory):
    with clusters.Cluster(binary, tmp_path_factory.mktemp("one"), size=1) as made:
        yield made


@pytest.fixture
def node(cluster_of_one):
    """A node that tests share and leave as they found it."""
    return cluster_of_one.nodes[0]


@pytest.fixture
def run(shell, node):
    """Runs a command beside that node."""
    return lambda line, **options: shell(line, node, **options)
