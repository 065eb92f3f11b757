"""Runs the applications in `programs/`.

A publisher sends a job every `INTERVAL_MS`, and never resends one. A job is named `job-GROUP-DUE`, and a
worker finishes it at that Unix time in milliseconds. So the workers always hold jobs, and those with a
prefetch limit leave a backlog, whatever the machine's speed.

Each program prints its events as `event JSON`:

sent, failed     the library accepted a job, or reported an error for it. A NestJS request can do both
received, done   a worker's library received a job, with or without the flag; the handler finished it
answered         a NestJS client received the response
error            the library logged a warning or an error
"""

import contextlib
import itertools
import json
import re
import shutil
import socket
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from kit.programs import Program
from kit.relay import Relay

from . import haproxy, health

PROGRAMS = Path(__file__).resolve().parent / "programs"
NODE_MODULES = haproxy.CACHE / "nestjs/node_modules"
INTERVAL_MS, JOB_MS = 100, 1500
RESTART_DELAY_S = 1
JOB = re.compile(rb"job-\w-\d{13}")
EVENT = re.compile(r'event (\{"kind".*)')
ROLES = ("publisher", "worker")
QUEUES = {"celery": "celery", "symfony": "messages", "nestjs": "nestjs", "aio-pika": "aio-pika"}
APPLICATIONS = tuple(QUEUES)


def command(application, role, group):
    match application, role:
        case "celery", "publisher":
            return [sys.executable, PROGRAMS / "celery_app.py"]
        case "celery", "worker":
            # The default concurrency depends on the machine, and the default name is not unique on one host.
            options = ["--concurrency", "2", "--hostname", f"{group}@localhost"]
            return [sys.executable, "-m", "celery", "--app", "celery_app", "worker", *options]
        case "symfony", _:
            return ["php", PROGRAMS / "symfony_app.php", role]
        case "nestjs", _:
            return ["node", PROGRAMS / "nestjs/app.js", role]
        case "aio-pika", _:
            return [sys.executable, PROGRAMS / "aio_pika_app.py", role]


def missing_tool():
    """The name of a tool that is not installed, if any."""
    has_symfony = (
        "require 'Symfony/Component/Messenger/Bridge/Amqp/autoload.php';"
        "require 'Symfony/Component/EventDispatcher/autoload.php'; new AMQPConnection();"
    )
    checks = {
        "HAProxy": [haproxy.BINARY or "haproxy", "-v"],
        "Prometheus": [health.PROMETHEUS or "prometheus", "--version"],
        "Symfony Messenger with PHP's amqp extension": ["php", "-r", has_symfony],
        "NestJS": ["node", "-e", "require.resolve(process.argv[1])", NODE_MODULES / "@nestjs/microservices"],
    }
    for tool, check in checks.items():
        if not shutil.which(check[0]) or subprocess.run(check, capture_output=True, check=False).returncode:
            return tool
    return None


def created(job):
    return (int(job.rpartition("-")[2]) - JOB_MS) / 1000


@dataclass(frozen=True)
class Event:
    client: str
    kind: str
    time: float
    job: str = ""
    redelivered: bool = False
    detail: str = ""


class Tap(Relay):
    """Records what HAProxy sends to a worker. A worker also holds the jobs that it has not read yet."""

    def __init__(self, target):
        self.streams = {}  # by the source port that HAProxy logs
        super().__init__(target)

    def copy(self, source, destination):
        try:
            is_from_haproxy, port = source.getpeername() == self.target, source.getsockname()[1]
        except OSError:
            is_from_haproxy = False
        if not is_from_haproxy:
            super().copy(source, destination)
            return
        stream = self.streams.setdefault(port, bytearray())
        with contextlib.suppress(OSError):
            destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                stream += data
                with contextlib.suppress(OSError):
                    destination.sendall(data)
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)

    def jobs(self, source_port):
        return {job.decode() for job in JOB.findall(bytes(self.streams.get(source_port, b"")))}


class Client:
    """A publisher or a worker. It is restarted when it exits, as by systemd or Supervisor."""

    def __init__(self, application, role, group):
        self.application, self.role, self.group = application, role, group
        self.name = f"{application}-{role}-{group}"
        self.tap = None
        self._runs, self._events = [], []
        self._parsed = {}  # the number of lines, by run
        self._stopping, self._lock = threading.Event(), threading.Lock()

    def start(self, port):
        if self.role == "worker":
            self.tap = Tap(("127.0.0.1", port))
            port = self.tap.port
        environment = {
            "BROKER_URL": f"amqp://guest:guest@127.0.0.1:{port}",
            "GROUP": self.group,
            "INTERVAL_MS": str(INTERVAL_MS),
            "JOB_MS": str(JOB_MS),
            "NODE_PATH": str(NODE_MODULES),
            "PYTHONPATH": str(PROGRAMS),
        }
        threading.Thread(target=self._supervise, args=[environment], daemon=True).start()

    def _supervise(self, environment):
        while True:
            with self._lock:
                if self._stopping.is_set():
                    return
                run = Program(command(self.application, self.role, self.group), environment)
                self._runs.append(run)
            status = run.process.wait()
            if not self._stopping.is_set():
                self._events.append(Event(self.name, "exit", time.time(), detail=f"status {status}"))
            self._stopping.wait(RESTART_DELAY_S)

    def restart(self):
        self._runs[-1].kill()

    def stop(self):
        with self._lock:
            was_stopped = self._stopping.is_set()
            self._stopping.set()
        for run in self._runs:
            run.kill()
        if self.tap and not was_stopped:
            self.tap.close()

    def events(self, *kinds):
        self._parse()
        return [event for event in self._events if event.kind in kinds]

    def jobs_since(self, kind, since):
        """The jobs of these events that were created after `since`. It reads only the latest events."""
        self._parse()
        latest = itertools.takewhile(lambda event: event.time > since, reversed(self._events))
        return [event.job for event in latest if event.kind == kind and created(event.job) > since]

    def _parse(self):
        for run in self._runs:
            lines = run.lines[self._parsed.setdefault(run, 0) :]
            self._parsed[run] += len(lines)
            # A library's output on the same pipe may lack its final newline.
            for found in filter(None, map(EVENT.search, lines)):
                self._events.append(Event(self.name, **json.loads(found[1])))

    def output(self):
        return "".join(f"{line}\n" for run in self._runs for line in run.lines)
