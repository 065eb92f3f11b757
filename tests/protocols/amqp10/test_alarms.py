"""Memory alarms. Against RabbitMQ, set `RABBITMQCTL` to the command that runs its rabbitmqctl."""

import os
import shlex
import subprocess

import pytest
from kit.amqp10 import message
from kit.http import http
from kit.wait import eventually

from .checks import assert_usable


@pytest.fixture
def nodes(request, external):
    return external or request.getfixturevalue("disturbed").nodes


@pytest.fixture
def set_alarm(nodes, external):
    """Raises or clears a memory alarm on the last node. It is cleared after the test."""
    if external and "RABBITMQCTL" not in os.environ:
        pytest.skip("RABBITMQCTL is not set")
    state = {"raised": False}

    def change(raised):
        state["raised"] = raised
        if external:
            watermark = "0.00001" if raised else "0.6"
            command = [*shlex.split(os.environ["RABBITMQCTL"]), "set_vm_memory_high_watermark", watermark]
            subprocess.run(command, check=True, capture_output=True)
        else:
            nodes[-1].stop()
            nodes[-1].variables["WARREN_MEMORY_HIGH_WATERMARK"] = "1MB" if raised else "0.6"
            nodes[-1].start()

    yield change
    if state["raised"]:
        change(False)


def assert_overrun_ends_the_session(session):
    link = session.sender("/exchanges/amq.direct/unbound")
    link.transfer(b"\0", more=True, **link.start_delivery())
    eventually(lambda: assert_usable(session) or session.remote_window <= 0, "the window is closed")
    for _ in range(900):
        link.transfer(b"\0", more=True)
    assert session.ended().condition == "amqp:session:window-violation"


def test_an_alarm_closes_the_window_for_publishers_only(session, declare, connect, nodes, set_alarm):
    """Statement 15. RabbitMQ closes every window at once, and Warren when the connection next publishes."""
    session.connection.timeout_s = 60
    source, target = declare(), declare()
    sent = source.fill(2)
    sender, receiver = session.sender(target.address), source.receiver()
    flooding = connect(nodes[0]).session()
    set_alarm(True)
    eventually(lambda: http(nodes[0], "GET", "/health/checks/alarms")[0] == 503, "the alarm is raised")
    # Transfers that are in flight when the window closes are not a violation.
    in_flight = [sender.start_delivery() for _ in range(3)]
    for fields in in_flight:
        sender.transfer(message(b"in flight"), **fields)
    session.wait(lambda received: received.kind == "flow" and received.incoming_window == 0)
    receiver.flow(10)
    assert receiver.take(2) == sent
    assert session.remote_window <= 0
    assert_usable(connect(nodes[0]).session())
    assert_overrun_ends_the_session(flooding)
    set_alarm(False)
    sender.store(message(b"after"))
    assert {sender.outcome(fields["delivery_id"]).kind for fields in in_flight} == {"accepted"}
    assert target.receiver(4).take(4) == [b"in flight"] * 3 + [b"after"]
