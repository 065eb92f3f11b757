"""Connection setup and the consume loop, which all of the programs share."""

import contextlib
import os

from rabbitmq_amqp_python_client import AMQPMessagingHandler, Environment, OutcomeState

OUTCOMES = {OutcomeState.ACCEPTED: "accepted", OutcomeState.RELEASED: "released"}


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
    with contextlib.suppress(KeyboardInterrupt):
        print(ready, flush=True)
        consumer.run()
