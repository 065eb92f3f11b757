"""Restarts three nodes in turn while the applications run behind HAProxy.

Each application has a publisher and a worker in each of two groups. At every restart, one group is
connected to the node that stops, and moves to the idle node. The other group stays on the third node.
"""

import contextlib
import itertools
import time
from dataclasses import dataclass

from kit.wait import eventually

from .clients import APPLICATIONS, QUEUES, ROLES, Client, created
from .haproxy import Connection, HAProxy

GROUPS = ("a", "b")
# The number of new jobs that show that a client works.
PROGRESS = 5


@dataclass(frozen=True)
class Restart:
    node: str
    leaders: dict[str, str]  # of each application's queue, before the stop
    exit_status: int
    process_ids: tuple[int, int]
    settled: float  # every client has completed later jobs before the stop
    began: float
    exited: float
    recovered: float  # the node is back, and every client works


@dataclass(frozen=True)
class Run:
    clients: list[Client]
    connections: list[Connection]
    restarts: list[Restart]
    ended: float  # later jobs and events are ignored


class Scenario:
    def __init__(self, broker, directory, restarts_stalled_clients=False):
        self.broker, self.directory = broker, directory
        self.restarts_stalled_clients = restarts_stalled_clients
        self.clients = [Client(*parts) for parts in itertools.product(APPLICATIONS, ROLES, GROUPS)]
        groups = {client.name: client.group for client in self.clients}
        self.proxy = HAProxy(directory, broker.nodes, groups, broker.has_http_check)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for client in self.clients:
            client.stop()
            (self.directory / f"{client.name}.log").write_text(client.output())
        self.proxy.kill()
        (self.directory / "haproxy.log").write_text("\n".join(self.proxy.program.lines))

    def start(self):
        """Starts the applications, and waits until all of them work."""
        first, second, _ = self.broker.nodes
        for node in self.broker.nodes:
            self.proxy.wait_until_up(node)
        self.broker.wait_until_balanced()
        self.proxy.route("a", first)
        self.proxy.route("b", second)
        for client in self.clients:
            client.start(self.proxy.ports[client.name])
        self.wait_for_progress()

    def restart_nodes(self):
        first, second, third = self.broker.nodes
        moves = [("a", first, third), ("b", second, first), ("a", third, second)]
        restarts = [self.restart(*move) for move in moves]
        ended = self.wait_for_progress()
        # Jobs can finish out of order. The checker reports any that never finish.
        with contextlib.suppress(AssertionError):
            eventually(lambda: not self.unfinished(ended), "the workers finish their jobs", 30, 0.25)
        for client in self.clients:
            client.stop()
        return Run(self.clients, self.proxy.connections(), restarts, ended)

    def restart(self, group, node, target):
        settled = self.wait_for_progress()
        leaders = {application: self.broker.leader_name(queue) for application, queue in QUEUES.items()}
        # The node stays in the rotation, so HAProxy has to detect the stop and redispatch connections.
        self.proxy.route(group, node, target)
        began, process_id = time.time(), node.process.pid
        exit_status = node.stop()
        exited = time.time()
        self.proxy.wait_until_down(node)
        self.proxy.route(group, target)
        node.start()
        node.wait_ready()
        self.proxy.wait_until_up(node)
        self.wait_for_progress()
        recovered = time.time()
        self.broker.wait_until_balanced()
        process_ids = process_id, node.process.pid
        return Restart(node.name, leaders, exit_status, process_ids, settled, began, exited, recovered)

    def wait_for_progress(self):
        """Waits until every client has completed jobs that are newer than the call, and returns its time."""
        since = time.time()

        def all_work():
            stalled = self.stalled(since)
            assert not stalled, f"stalled: {[client.name for client in stalled]}; see {self.directory}"
            return True

        if self.restarts_stalled_clients:
            # If both workers have stalled, the publishers only appear to have.
            for role in reversed(ROLES):
                with contextlib.suppress(AssertionError):
                    eventually(all_work, "every client works", 40, 0.25)
                for client in self.stalled(since):
                    if client.role == role:
                        print(f"restarting {client.name}, which has stalled", flush=True)
                        client.restart()
        eventually(all_work, "every client works", 120, 0.25)
        return since

    def stalled(self, since):
        done = {client: client.jobs_since("done", since) for client in self.clients}

        def completed(client):
            if client.role == "worker":
                return done[client]
            if client.application == "nestjs":
                return client.jobs_since("answered", since)
            workers = (one for one in self.clients if one.application == client.application)
            return [job for one in workers for job in done[one] if job.startswith(f"job-{client.group}-")]

        return [client for client in self.clients if len(completed(client)) < PROGRESS]

    def unfinished(self, before):
        """The jobs that a worker has received, but none has finished."""
        received, done = (
            {(name, event.job) for name in APPLICATIONS for event in self.events(name, kind)}
            for kind in ("received", "done")
        )
        return [job for _, job in received - done if created(job) < before]

    def events(self, application, *kinds):
        return [
            e for client in self.clients if client.application == application for e in client.events(*kinds)
        ]
