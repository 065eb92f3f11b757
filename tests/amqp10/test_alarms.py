"""Memory alarms. Against RabbitMQ, set `RABBITMQCTL` to the command that runs its rabbitmqctl."""

import os
import shlex
import subprocess

import pytest
from checks import assert_usable
from kit.amqp10 import message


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
        watermark = "0.00001" if raised else "0.6"
        if external:
            command = [*shlex.split(os.environ["RABBITMQCTL"]), "set_vm_memory_high_watermark", watermark]
            subprocess.run(command, check=True, capture_output=True)
        else:
            nodes[-1].stop()
            nodes[-1].variables["WARREN_MEMORY_HIGH_WATERMARK"] = watermark
            nodes[-1].start()

    yield change
    if state["raised"]:
        change(False)


def test_an_alarm_closes_the_window_for_publishers_only(session, queue, connect, nodes, set_alarm):
    """Statement 15."""
    session.connection.timeout_s = 60
    sent = queue.fill(2)
    sender, receiver = session.sender(queue.address), queue.receiver()
    set_alarm(True)
    session.wait(lambda received: received.kind == "flow" and received.incoming_window == 0)
    receiver.flow(10)
    assert receiver.take(2) == sent
    assert session.remote_window == 0
    late = connect(nodes[0]).session()
    assert_usable(late)
    assert late.remote_window == 0
    # A transfer that was in flight when the window closed is not a violation.
    in_flight = sender.start_delivery()
    sender.transfer(message(b"in flight"), **in_flight)
    set_alarm(False)
    sender.store(message(b"after"))
    assert sender.outcome(in_flight["delivery_id"]).kind == "accepted"
    assert receiver.take(2) == [b"in flight", b"after"]
    late.sender(queue.address).store(message())
