"""Everyday use of the AMQP 1.0 clients that run as separate programs: rhea and Qpid Proton for C."""

import pytest
from kit.programs import Program

from . import amqp10_clients as clients


@pytest.fixture
def run(broker, client, name):
    """Runs a program with a new quorum queue and the ports of two nodes, and returns its output."""

    def run(*command):
        queue = name()
        client.declare(1, queue, durable=True, arguments={"x-queue-type": "quorum"})
        program = Program([*command, queue, broker.addresses[0][1], broker.addresses[-1][1]])
        try:
            return program.finish()
        finally:
            program.kill()
            print(*program.lines, sep="\n")

    return run


@pytest.mark.parametrize("scenario", ["messages", "outcomes", "drain", "rpc"])
def test_rhea(run, scenario):
    assert run(*clients.rhea("usage.js"), scenario) == ["passed"]


def test_rhea_keeps_its_session_after_attaching_to_a_missing_queue(run, own_broker):
    assert run(*clients.rhea("usage.js"), "missing-queue") == ["passed"]


def test_proton_c_publishes_redelivers_and_drains(run, tmp_path):
    assert run(*clients.proton_c("usage.c", tmp_path)) == [
        "accepted",
        "received delivery_count=0",
        "received delivery_count=1",
        "drained 8",
    ]
