"""Assertions that several test modules share."""

import contextlib

import pytest
from kit.amqp10 import Failed


@contextlib.contextmanager
def fails(scope, condition, text=""):
    """The block must be interrupted by a detach, end or close with the error `amqp:CONDITION`."""
    with pytest.raises(Failed) as raised:
        yield
    assert (raised.value.scope, raised.value.condition) == (scope, f"amqp:{condition}"), raised.value
    assert text in (raised.value.description or "")


def assert_usable(session):
    """Proves that the session is alive. It has processed all earlier frames when this returns."""
    assert session.sender("/exchanges/amq.direct").detach().error is None


def bodies(deliveries):
    return [delivery.body for delivery in deliveries]
