"""Loopback ports for the servers of tests. The workers of one run have disjoint ranges."""

import contextlib
import itertools
import os
import random
import socket


def _own_ports():
    # The default range lies below the one that the kernel uses for outgoing connections.
    first, last = map(int, os.environ.get("WARREN_TEST_PORTS", "20000-32000").split("-"))
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ports = list(range(first + worker % workers, last, workers))
    # A random order makes it unlikely that two separate runs choose the same port at the same time.
    random.SystemRandom().shuffle(ports)
    return ports


_PORTS = _own_ports()
# A port is reused only after all others, because a stopped node keeps its ports.
_turns = itertools.cycle(_PORTS)


def free_port():
    """A loopback port that no socket is bound to."""
    for port in itertools.islice(_turns, len(_PORTS)):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise OSError(f"all {len(_PORTS)} ports of this process are in use: widen WARREN_TEST_PORTS")
