"""Runs the listings of docs/start/getting-started.md as they are printed there."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from kit.balancer import Balancer
from kit.cluster import ROOT
from kit.programs import Program
from kit.wait import eventually

CACHE = Path(os.environ.get("WARREN_CACHE", Path.home() / ".cache/warren"))
GOPATH = "/usr/share/gocode"
PAGE = (ROOT / "docs/start/getting-started.md").read_text()
LISTING = re.compile(r"^```(?:python|js|go)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
PROGRAMS = ("work", "pubsub", "routing", "rpc", "reliable")
LANGUAGES = ("py", "mjs", "go")

# The first test also compiles the Go programs.
pytestmark = pytest.mark.limit(600)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    if not (shutil.which("go") and Path(GOPATH, "src/github.com/rabbitmq/amqp091-go").is_dir()):
        pytest.skip(f"go, or amqp091-go in {GOPATH}, is missing: ./warren.sh test installs them")
    if not (shutil.which("node") and (CACHE / "amqplib/node_modules").is_dir()):
        pytest.skip("node or amqplib is missing: ./warren.sh test installs them")
    folder = tmp_path_factory.mktemp("getting-started")
    for listing in LISTING.findall(PAGE):
        (folder / listing.split()[1]).write_text(listing)
    tested = {f"{name}.{language}" for name in ("broker", *PROGRAMS) for language in LANGUAGES}
    assert set(os.listdir(folder)) == tested
    (folder / "node_modules").symlink_to(CACHE / "amqplib/node_modules")
    go = dict(os.environ, GO111MODULE="off", GOPATH=GOPATH, GOCACHE=str(CACHE / "go-build"))
    for name in PROGRAMS:
        subprocess.run(["go", "build", "-o", name, "broker.go", f"{name}.go"], cwd=folder, env=go, check=True)
    return folder


@pytest.fixture
def start(broker, folder):
    """Starts a program. By default all use the first node, so that a publisher sees every new binding."""
    started = []

    def start(language, name, *arguments, addresses=broker.addresses[:1]):
        source = folder / f"{name}.{language}"
        command = {"py": [sys.executable, "-u", source], "mjs": ["node", source], "go": [folder / name]}
        urls = ",".join(f"amqp://{host}:{port}" for host, port in addresses)
        started.append(Program([*command[language], *arguments], {"BROKER_URLS": urls}))
        return started[-1]

    yield start
    for program in started:
        program.kill()


def waiting(program):
    program.expect("waiting")
    return program


def received(program):
    return [line.removeprefix("received ") for line in program.lines if line.startswith("received ")]


def test_workers_share_the_tasks(start, client):
    workers = [waiting(start(language, "work")) for language in LANGUAGES]
    eventually(
        lambda: client.call(1, "queue.declare", queue="task_queue", passive=True).consumer_count == 3,
        "all workers have subscribed",
    )
    sent = []

    def every_worker_has_acknowledged_a_task():
        for language in LANGUAGES:
            tasks = [str(len(sent) + number) for number in range(4)]
            sent.extend(tasks)
            start(language, "work", *tasks).finish()
        # With a prefetch count of 1, a second delivery proves that the first was acknowledged.
        return all(len(received(worker)) > 1 for worker in workers)

    eventually(every_worker_has_acknowledged_a_task, "every worker has acknowledged a task", timeout_s=120)
    eventually(
        lambda: sorted(task for worker in workers for task in received(worker)) == sorted(sent),
        "each task has reached one worker",
    )


def test_every_subscriber_receives_every_message(start):
    subscribers = [waiting(start(language, "pubsub")) for language in LANGUAGES]
    for language in LANGUAGES:
        start(language, "pubsub", language).finish()
    for subscriber in subscribers:
        subscriber.expect("received .*", 3)
        assert received(subscriber) == list(LANGUAGES)


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_subscriber_receives_only_the_keys_that_match_its_pattern(start, language):
    errors, shop = (waiting(start(language, "routing", pattern)) for pattern in ("*.error", "shop.#"))
    start(language, "routing", "shop.info", "started").finish()
    start(language, "routing", "shop.error", "failed").finish()
    for subscriber in errors, shop:
        subscriber.expect("received failed")
    assert (received(errors), received(shop)) == (["failed"], ["started", "failed"])


@pytest.mark.parametrize(("server", "caller"), [("py", "mjs"), ("mjs", "go"), ("go", "py")])
def test_a_request_gets_its_response(start, server, caller):
    waiting(start(server, "rpc"))
    assert start(caller, "rpc", "hello").finish() == ["received HELLO"]


class FailingNode(Balancer):
    """Forwards to a node until a client sends `body`. It loses that message, and then accepts no client."""

    def __init__(self, port, body):
        super().__init__([port])
        self.body, self.traffic, self.has_failed = body, b"", False

    def _send(self, target, data):
        self.traffic += data
        if self.body in self.traffic:
            self.has_failed, self.backend_ports = True, []
            raise ConnectionResetError
        target.sendall(data)


@pytest.mark.parametrize("language", LANGUAGES)
def test_an_unconfirmed_task_is_resent_through_another_node(start, broker, client, language):
    tasks = ["task-1", "task-2", "task-3"]
    with FailingNode(broker.addresses[0][1], b"task-2") as failing:
        addresses = [("127.0.0.1", failing.port), broker.addresses[-1]]
        publisher = start(language, "reliable", *tasks, addresses=addresses)
        publisher.finish()
    assert failing.has_failed
    assert publisher.count("retrying: .*") > 0
    assert [body.decode() for body in client.get_all(1, "task_queue")] == tasks
