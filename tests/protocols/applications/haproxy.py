"""A real HAProxy with the configuration in `docs/production/deployment-tools.md`."""

import csv
import os
import re
import shutil
import socket
from dataclasses import dataclass
from pathlib import Path

from kit.cluster import ROOT
from kit.ports import free_port
from kit.programs import Program
from kit.wait import eventually

CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))
BINARY = shutil.which("haproxy", path=f"{CACHE}/haproxy/usr/sbin:{os.environ['PATH']}:/usr/sbin")
# The documented configuration inherits these settings. A busy node must not fail its health checks.
PREAMBLE = """\
global
    maxconn 200
    nbthread 1
    log stdout format raw daemon
    stats socket ipv4@127.0.0.1:{port} level admin
defaults
    log global
    log-format "connection %f %cp %s %Ts %ms %Tt %ts %rc"
    timeout check 60s
"""


@dataclass(frozen=True)
class Connection:
    """A connection that has ended, from HAProxy's log."""

    client: str
    source_port: int
    node: str
    opened: float
    closed: float
    is_refused: bool

    @classmethod
    def parse(cls, line):
        client, port, node, seconds, milliseconds, duration_ms, state = line.split()[1:8]
        opened = int(seconds) + int(milliseconds) / 1000
        closed = opened + int(duration_ms) / 1000
        return cls(client, int(port), node, opened, closed, state == "SC")


def documented(section):
    """The lines of the `frontend` or `backend` section in the docs."""
    page = (ROOT / "docs/production/deployment-tools.md").read_text().partition("\n## HAProxy\n")[2]
    return re.search(rf"^{section} \w+\n((?: +.+\n)+)", page, re.MULTILINE)[1].splitlines()


def frontend(client, port, group):
    options = [line for line in documented("frontend") if line.split()[0] not in ("bind", "default_backend")]
    return [f"frontend {client}", f"    bind 127.0.0.1:{port}", f"    default_backend {group}", *options]


def backend(group, nodes, has_http_check):
    lines = documented("backend")
    options = [line for line in lines if line.split()[0] != "server"]
    server_options = next(line for line in lines if line not in options).split(maxsplit=3)[3]
    if not has_http_check:
        options, server_options = [line for line in options if "httpchk" not in line], "check"
    servers = [
        f"    server {node.name} 127.0.0.1:{node.amqp_port} "
        + server_options.replace("15672", str(node.http_port))
        for node in nodes
    ]
    return [f"backend {group}", *options, *servers]


class HAProxy:
    """Each client has its own frontend, so that the log identifies it. Each group of clients has its own
    backend, so that the test can choose the group's nodes."""

    def __init__(self, directory, nodes, groups, has_http_check):
        """`groups` maps the name of each client to its group."""
        self.nodes, self.admin_port = nodes, free_port()
        self.ports = {client: free_port() for client in groups}
        lines = PREAMBLE.format(port=self.admin_port).splitlines()
        for client, group in groups.items():
            lines += frontend(client, self.ports[client], group)
        for group in sorted(set(groups.values())):
            lines += backend(group, nodes, has_http_check)
        path = directory / "haproxy.cfg"
        path.write_text("\n".join(lines) + "\n")
        self.program = Program([BINARY, "-db", "-f", path])

    def command(self, text):
        assert self.program.process.poll() is None, "HAProxy exited:\n" + "\n".join(self.program.lines)
        with socket.create_connection(("127.0.0.1", self.admin_port), timeout=60) as admin:
            admin.sendall(f"{text}\n".encode())
            with admin.makefile() as response:
                return response.read().strip()

    def statistics(self, name):
        """The rows of a server, or of `FRONTEND`."""
        return [
            row for row in csv.DictReader(self.command("show stat").splitlines()) if row["svname"] == name
        ]

    def route(self, group, *nodes):
        """Sends the group's new connections only to these nodes. Open connections are not affected."""
        for node in sorted(self.nodes, key=lambda node: node not in nodes):
            error = self.command(f"set weight {group}/{node.name} {int(node in nodes)}")
            assert not error, error

    def wait_until_up(self, node):
        def is_up():
            rows = self.statistics(node.name)
            return all("DOWN" not in row["status"] and row["check_status"].endswith("OK") for row in rows)

        eventually(is_up, f"HAProxy reports {node.name} as up", 120, every_s=0.25)

    def wait_until_down(self, node):
        def is_down():
            return all(row["status"] == "DOWN" for row in self.statistics(node.name))

        eventually(is_down, f"HAProxy reports {node.name} as down", 120, every_s=0.25)

    def connections(self):
        """All connections so far. Call it after the clients have exited."""

        def logged():
            lines = [line for line in self.program.lines if line.startswith("connection ")]
            return len(lines) == sum(int(row["stot"]) for row in self.statistics("FRONTEND")) and lines

        return [*map(Connection.parse, eventually(logged, "HAProxy has logged every connection", 60))]

    def kill(self):
        self.program.kill()
