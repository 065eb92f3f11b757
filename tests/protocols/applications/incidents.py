"""Checks the history of a run's jobs, and attributes each incident to a stopped node's client, or to none."""

from collections import Counter, defaultdict
from dataclasses import dataclass

from kit import checker
from kit.ledger import Delivery, History

from .clients import APPLICATIONS, created

KINDS = {
    "error": "a library logged a warning or an error",
    "exit": "a process exited",
    "disconnect": "a connection ended",
    "failed": "a publish or a request failed",
    "lost": "the library accepted a job, and no worker finished it",
    "unanswered": "a worker finished a request, and the client got neither a response nor an error",
    "duplicate": "a job was finished again",
    "flag": "a job that a stopped worker held was delivered with the redelivered flag",
    "false flag": "a delivery had the flag, although no stopped worker held the job",
}


@dataclass(frozen=True)
class Incident:
    kind: str
    subject: str  # a job, or a client
    detail: str
    node: str | None  # the stopped node whose clients it affected, or None if no restart explains it


class Application:
    """The jobs and incidents of one application."""

    def __init__(self, run, application):
        self.run, self.application = run, application
        self.clients = {client.name: client for client in run.clients if client.application == application}
        self.connections = [one for one in run.connections if one.client in self.clients]
        self.sent, self.failed, self.received, self.done, self.answered = map(
            self._by_job, ("sent", "failed", "received", "done", "answered")
        )
        self.jobs = sorted(self.sent.keys() | self.failed.keys())
        # A job's index in this list is its number in the history.
        self._names = sorted({*self.jobs, *self.received, *self.done})
        self.history = self._history()
        self._held = {restart.node: self._held_jobs(restart) for restart in run.restarts}
        self.incidents = [*self._client_incidents(), *self._job_incidents()]

    def events(self, *kinds):
        events = (event for client in self.clients.values() for event in client.events(*kinds))
        return sorted(events, key=lambda event: event.time)

    def _by_job(self, kind):
        events = defaultdict(list)
        for event in self.events(kind):
            if created(event.job) < self.run.ended:
                events[event.job].append(event)
        return dict(events)

    def _history(self):
        """A job is confirmed if its library reported no failure, and acked each time a worker finishes it."""
        history, queue, jobs = History(), self.application, set(self.jobs)
        for number, job in enumerate(self._names):
            message = 0, number
            if job in jobs:
                # A worker can receive a job before its publisher prints the event, so its time is unknown.
                history.published[message] = (0.0, queue, 0)
                if job not in self.failed:
                    history.confirmed[message] = self.sent[job][0].time
            for event in self.received.get(job, []):
                history.deliveries.append(
                    Delivery(event.time, message, queue, event.client, 0, event.redelivered)
                )
            history.acks += [(event.time, message, 0) for event in self.done.get(job, [])]
        return history

    def jobs_that_break(self, rule):
        return [self._names[violation.message[1]] for violation in rule(self.history)]

    def stopped_connections(self, restart):
        return [
            one
            for one in self.connections
            if one.node == restart.node and one.opened <= restart.exited and one.closed >= restart.began
        ]

    def stopped_clients(self, restart):
        return {one.client for one in self.stopped_connections(restart)}

    def held(self, restart):
        """The jobs that the node had sent to its workers, and that they may not have acknowledged."""
        return self._held[restart.node]

    def _held_jobs(self, restart):
        jobs = set()
        for one in self.stopped_connections(restart):
            if tap := self.clients[one.client].tap:
                jobs |= tap.jobs(one.source_port)
        return {job for job in jobs if job not in self.done or self.done[job][0].time >= restart.settled}

    def is_published_during(self, restart, job):
        """Whether one of the node's clients published the job while it may have been disconnected."""
        publisher = (self.sent.get(job) or self.failed[job])[0].client
        return (
            publisher in self.stopped_clients(restart)
            and restart.settled <= created(job) <= restart.recovered
        )

    def _node(self, explains):
        return next((restart.node for restart in self.run.restarts if explains(restart)), None)

    def _client_incidents(self):
        def node_of(client, time):
            return self._node(
                lambda one: client in self.stopped_clients(one) and one.began <= time <= one.recovered
            )

        for event in self.events("error", "exit", "failed"):
            # On a busy machine, a library may time out while all programs start.
            if self.run.restarts[0].settled <= event.time < self.run.ended:
                # A NestJS worker that fails to send a response sends an error instead.
                node = node_of(event.client, event.time) or self._node(
                    lambda one: event.job in self.held(one)
                )
                yield Incident(event.kind, event.client, event.detail, node)
        for one in self.connections:
            if self.run.restarts[0].began <= one.closed < self.run.ended:
                yield Incident("disconnect", one.client, one.node, node_of(one.client, one.closed))

    def _job_incidents(self):
        def node_of(job):
            holder = self._node(lambda restart: job in self.held(restart))
            return holder or self._node(lambda restart: self.is_published_during(restart, job))

        for job in self.jobs_that_break(checker.unacked):
            yield Incident("lost", job, "", node_of(job))
        for job in self.jobs_that_break(checker.acked_twice):
            if job in self.jobs:
                yield Incident("duplicate", job, self.done[job][-1].client, node_of(job))
        for job in self.jobs:
            needs_response = self.application == "nestjs" and job in self.done and job not in self.failed
            if needs_response and job not in self.answered:
                yield Incident("unanswered", job, self.done[job][0].client, node_of(job))
            for event in self.received.get(job, []):
                if event.redelivered:
                    # A publisher's restart never justifies a flag.
                    stop = self._node(lambda one: job in self.held(one) and one.began <= event.time)
                    yield Incident("flag" if stop else "false flag", job, event.client, stop)

    def counts(self, of_stopped_clients):
        return Counter(one.kind for one in self.incidents if bool(one.node) == of_stopped_clients)


def table(run):
    """The incidents of all applications, as Markdown."""
    rows = [["application", "jobs", "clients", *KINDS], ["---"] * (3 + len(KINDS))]
    for application in APPLICATIONS:
        found = Application(run, application)
        for clients, of_stopped_clients in ("stopped node", True), ("other nodes", False):
            counts = found.counts(of_stopped_clients)
            rows.append([application, len(found.jobs), clients, *(counts[kind] for kind in KINDS)])
    return "\n".join(f"| {' | '.join(map(str, row))} |" for row in rows)


def details(run):
    """The restarts and all incidents, one per line."""
    incidents = [f"{name}: {one}" for name in APPLICATIONS for one in Application(run, name).incidents]
    return "".join(f"{line}\n" for line in [*run.restarts, *incidents])
