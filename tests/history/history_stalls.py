"""Repeats a test whose steps were too slow for a TTL or a timeout, because the machine stalled."""

import contextlib
import functools
import time
import warnings
from collections.abc import Callable, Iterator
from typing import Any

ATTEMPTS = 4


class Stalled(Exception):
    """The attempt proves nothing about the broker."""


@contextlib.contextmanager
def within(limit_ms: int) -> Iterator[None]:
    """Raises `Stalled` if the block takes this long. The block must not poll, so that a defect fails fast."""
    start = time.monotonic()
    try:
        yield
    finally:
        if (elapsed_ms := (time.monotonic() - start) * 1000) >= limit_ms:
            raise Stalled(f"the steps took {elapsed_ms:.0f} ms, but must take less than {limit_ms} ms")


def repeat_if_stalled(test: Callable[..., None]) -> Callable[..., None]:
    """Runs a test again in an empty virtual host. No other failure is retried."""

    @functools.wraps(test)
    def run(vhost: Any, **fixtures: Any) -> None:
        for _ in range(ATTEMPTS - 1):
            try:
                return test(vhost, **fixtures)
            except Stalled as stall:
                warnings.warn(f"repeating the test: {stall}", stacklevel=1)
            vhost.destroy()
            vhost.create().wait_for_catalogues()
            vhost.use(vhost.node)
        return test(vhost, **fixtures)

    return run
