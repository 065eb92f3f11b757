"""Runs the examples in docs/applications/message-groups.md verbatim, with real Celery and pika."""

import re
import shlex
import sys

import pytest
from kit.cluster import ROOT
from kit.http import http
from kit.programs import Program
from kit.wait import eventually

PAGE = (ROOT / "docs/applications/message-groups.md").read_text()


def example(start):
    """The code block that starts with this text."""
    [block] = re.findall(rf"^```\w+\n({re.escape(start)}.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
    return block


def url(node):
    return f"amqp://guest:guest@127.0.0.1:{node.amqp_port}/"


@pytest.fixture
def python(broker, tmp_path):
    """Starts Python with the examples as modules, and removes what they leave in the broker."""
    for module in "tasks.py", "tenants.py":
        (tmp_path / module).write_text(example(f"# {module}\n"))
    programs = []

    def start(node, *arguments):
        variables = {"BROKER_URL": url(node), "PYTHONPATH": str(tmp_path), "PYTHONWARNINGS": "ignore"}
        programs.append(Program([sys.executable, *arguments], variables))
        return programs[-1]

    yield start
    for program in programs:
        program.kill()
    for path in "/queues/%2F/jobs", "/queues/%2F/celery", "/policies/%2F/task-rate":
        http(broker.cluster.nodes[0], "DELETE", path)


def test_pika_serves_a_small_tenant_promptly_behind_a_flood(broker, python):
    output = python(broker.cluster.nodes[1], "-m", "tenants").finish()
    assert output == ["the small tenant's job was delivery 2"]
    assert f"`{output[0]}`" in PAGE


def test_celery_gets_a_cluster_wide_rate_per_task_type_from_one_policy(broker, python):
    nodes, rate, count = broker.cluster.nodes, 5, 12
    _, *arguments = shlex.split(example("warren policies set task-rate").replace("\\\n", " "))
    status, output = nodes[0].ask(*arguments)
    assert status == 0, output
    command = ["-m", "celery", "-A", "tasks", "worker", "--pool", "solo", "-l", "info", "--without-mingle"]
    workers = [python(node, *command, "-n", node.name) for node in nodes]
    for worker in workers:
        worker.expect(r".* ready\.")

    caller = f"""
import time, tasks
print(time.time())
for task in tasks.send_email, tasks.send_sms:
    for number in range({count}):
        task.delay(number)
"""
    start = float(python(nodes[0], "-c", caller).finish()[0])

    def times(task):
        lines = "\n".join(line for worker in workers for line in worker.lines)
        return sorted(map(float, re.findall(rf"{task} to \d+ at ([\d.]+)$", lines, re.MULTILINE)))

    eventually(lambda: len(times("email")) == len(times("SMS")) == count, "every task has run")
    assert all(worker.count(r".* to \d+ at .*") for worker in workers), "every worker took part"
    for task in "email", "SMS":
        # The tolerance covers the broker's clock, which counts whole milliseconds.
        assert all(at - start >= number / rate - 0.01 for number, at in enumerate(times(task))), task
    assert times("SMS")[0] < times("email")[-1], "the types do not wait for each other"
