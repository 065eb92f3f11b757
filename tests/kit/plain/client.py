"""The base class of the plain clients' threads."""

import abc
import threading
import time
import traceback
from collections.abc import Callable, Iterator

from .. import amqp

# Longer than any pause that a client of a healthy node may see.
TIMEOUT_S = 60.0
# The kit's client raises an AssertionError for an unexpected method, such as a nack or a close.
ERRORS = (OSError, AssertionError, amqp.ClosedByPeer)


# Returns a new logged-in connection on which channel 1 is open.
Connect = Callable[[], amqp.Client]


class Client(threading.Thread, abc.ABC):
    """Runs numbered steps. An exception ends the thread, and is kept in `error`."""

    def __init__(self, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self.stopping = threading.Event()
        self.error = ""

    @property
    @abc.abstractmethod
    def started(self) -> int:
        """The number of the latest step that has begun."""

    @property
    @abc.abstractmethod
    def completed(self) -> int:
        """The highest number of a completed step."""

    @abc.abstractmethod
    def work(self) -> None:
        """Returns soon after `stopping` is set."""

    def run(self) -> None:
        try:
            self.work()
        except ERRORS as error:
            self.error = f"at {time.strftime('%H:%M:%S')}: {error!r:.400}"
        except Exception:
            self.error = traceback.format_exc()


def receive(connection: amqp.Client, until_s: float) -> Iterator[amqp.Method]:
    """Yields the methods that arrive before that monotonic time."""
    while True:
        try:
            method = connection.recv(until_s - time.monotonic())
        except TimeoutError:
            return
        finally:
            # A read leaves its timeout on the socket, where it would apply to the next write.
            connection.socket.settimeout(TIMEOUT_S)
        yield method


def close(connection: amqp.Client) -> None:
    """Unlike `amqp.Client.close`, this also works over TLS."""
    connection.call(0, "connection.close", reply_code=200)
    connection.abort()


def bind_sink(connection: amqp.Client, exchange: str) -> None:
    """Makes every message routable in the publisher's own node.

    An unroutable message makes its node refresh the catalogue, which would hide a stale binding."""
    sink = connection.declare(1, exclusive=True, arguments={"x-max-length": 1}).queue
    connection.call(1, "queue.bind", queue=sink, exchange=exchange, routing_key="#")
