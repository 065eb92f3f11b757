"""Warren's commands, and RabbitMQ's."""

import tempfile

from ...brokers.broker import require
from ...case import SYNCS, TENFOLD, TIME, WARREN, Target
from ...clients.channel import body, require_all
from .management import add_queues
from .row import Row, Trial


def publish_and_consume(trial: Trial, count: int) -> None:
    channel, lines = trial.channel(), b"".join(body(number) + b"\n" for number in range(count))
    channel.queue("q")
    consume = f"consume q -p VHOST --lines --prefetch 1000 --count {count}"
    trial.command("publish --lines", lambda: not trial.warren("publish q -p VHOST --lines", lines), count)
    with tempfile.TemporaryFile() as file:
        trial.command("consume to a file", lambda: not trial.warren(consume, stdout=file), count)
        file.seek(0)
        require_all(file, count)
    channel.expect(0, "q")
    channel.fill("q", count)
    trial.command("consume to a pipe", lambda: trial.warren(consume) == lines.decode(), count)
    channel.expect(0, "q")


def export_and_import(trial: Trial, count: int) -> None:
    channel = trial.channel()
    channel.fill(channel.queue("q"), count)
    channel.queue("copy")
    with tempfile.TemporaryDirectory() as directory:
        export, load = (f"queues {verb} {directory}/file -p VHOST" for verb in ("export q", "import copy"))
        trial.command("queues export", lambda: trial.warren(export) is not None, count)
        trial.command("queues import", lambda: trial.warren(load) is not None, count)
    channel.expect(count, "q")
    require_all(channel.drain("copy", count), count)


def inspect_messages(trial: Trial, count: int) -> None:
    channel, last = trial.channel(), body(count - 1).decode()
    channel.fill(channel.queue("q"), count)
    channel.queue("other")
    trial.repeat("browse a page", lambda: trial.get("/warren/queues/VHOST/q/messages")["messages"])
    route = {"vhost": trial.vhost, "exchange": "", "routing_key": "q", "headers": {}}
    trial.repeat("test a route", lambda: trial.api("POST", "/warren/route", route)["queues"] == ["q"])
    trial.command(
        "browse --search", lambda: last[:20] in trial.warren(f"browse q -p VHOST --search {last}"), count
    )
    trial.command("find", lambda: trial.json(f"find {last} -p VHOST")["searched"] == count, count)
    trial.command("queues alter", lambda: trial.json("queues alter q -p VHOST --type quorum"))
    require(trial.get("/queues/VHOST/q")["type"] == "quorum", "the queue was not converted")
    trial.command("move", lambda: trial.json("move q -p VHOST --to other"), count)
    require_all(channel.drain("other", count), count)


def overviews(trial: Trial, count: int) -> None:
    add_queues(trial, count)
    for line in ("status", "timeline", "nodes list", "shards list", "users list"):
        trial.repeat(line, lambda: trial.warren(f"{line} --output json"))
    # It exits with 1 if it finds a problem, such as the default password.
    trial.repeat("doctor", lambda: trial.warren("doctor", status_max=1))
    trial.repeat("check ready", lambda: trial.warren("check ready") is not None)
    trial.repeat("queues explain", lambda: trial.json("queues explain q0 -p VHOST"))
    trial.command("queues list, per queue", lambda: len(trial.json("queues list -p VHOST")) == count, count)
    export = "definitions export -p VHOST"
    trial.command("definitions export, per queue", lambda: len(trial.json(export)["queues"]) == count, count)


def rabbitmq_tools(trial: Trial, count: int) -> None:
    def run(line: str, expected: str = "", objects: int = 0) -> None:
        name = " ".join(line.split()[:2]) + (", each" if objects else "")
        trial.command(name, lambda: expected in trial.tool(line), objects or 1)

    add_queues(trial, count)
    for _ in range(count // 10):
        trial.connect()
    run("rabbitmqctl list_queues -p VHOST name messages", f"q{count - 1}\t0", count)
    run("rabbitmqctl list_connections vhost", trial.vhost, count // 10)
    run("rabbitmqctl status", "Uptime")
    run('rabbitmqctl set_policy -p VHOST p ^q0$ {"max-length":1}')
    require(trial.get("/policies/VHOST/p"), "the policy is missing")
    run("rabbitmq-diagnostics check_running")


# The larger size, because the time includes the command's start.
TARGETS = [
    Target(f"consume to a file{TENFOLD}: {TIME}", at_most=10),
    Target(f"publish --lines{TENFOLD}: {SYNCS}", at_most=0.1),
]
# A million messages per minute.
EXPORT_TARGETS = [Target(f"queues {verb}{TENFOLD}: {TIME}", at_most=60) for verb in ("export", "import")]
ROWS = [
    Row("cli-publish-consume", 2000, "lines", publish_and_consume, WARREN, TARGETS),
    Row("cli-export-import", 5000, "messages in a queue", export_and_import, WARREN, EXPORT_TARGETS),
    Row("cli-messages", 2000, "messages in a queue", inspect_messages, WARREN),
    Row("cli-overviews", 500, "queues", overviews, WARREN),
    Row("cli-rabbitmqctl", 100, "queues, and a tenth as many connections", rabbitmq_tools),
]
