"""Connection setup and the consume loop, which all of the programs share."""

import contextlib
import os
import signal
import threading

from rabbitmq_amqp_python_client import AMQPMessagingHandler, Environment, OutcomeState

OUTCOMES = {OutcomeState.ACCEPTED: "accepted", OutcomeState.RELEASED: "released"}
POLL_INTERVAL_S = 0.1

interrupted = threading.Event()


def on_interrupt(*_):
    """Records Ctrl+C for `run`. A second Ctrl+C kills the program.

    Python's default handler raises KeyboardInterrupt wherever the program is. That is often in one of
    Proton's cffi callbacks or finalizers, which discard exceptions, so the program would keep running.
    """
    interrupted.set()
    signal.signal(signal.SIGINT, signal.SIG_DFL)


signal.signal(signal.SIGINT, on_interrupt)


@contextlib.contextmanager
def connect():
    with Environment(uri=f"amqp://guest:guest@127.0.0.1:{os.environ.get('AMQP_PORT', '5672')}/") as env:
        connection = env.connection()
        connection.dial()
        yield connection


class Handler(AMQPMessagingHandler):
    """Passes each message to a callback, then accepts it."""

    def __init__(self, callback):
        super().__init__()
        self.callback = callback

    def on_amqp_message(self, event):
        self.callback(event.message)
        self.delivery_context.accept(event)


def text(message):
    return bytes(message.body).decode()


def run(consumer, ready="waiting"):
    """Consumes until Ctrl+C."""
    # This is the loop of `consumer.run()`, which has no way to check a flag.
    container = consumer._receiver.container
    container.timeout = POLL_INTERVAL_S
    print(ready, flush=True)
    while not interrupted.is_set() and container.process():
        pass
