"""A publisher or consumer with RabbitMQ's client. See test_amqp10_node_failure.py for the output.

The client recovers from a `close` frame but not from a lost socket, so this program implements failover.
"""

import contextlib
import itertools
import sys

from rabbitmq_amqp_python_client import AMQPMessagingHandler, Environment, Message, OutcomeState
from rabbitmq_amqp_python_client.qpid.proton import ConnectionException

role, queue, *ports = sys.argv[1:]
numbers = itertools.count()


class Handler(AMQPMessagingHandler):
    def on_amqp_message(self, event):
        print("received", bytes(event.message.body).decode(), flush=True)
        self.delivery_context.accept(event)


def publish(connection, port):
    publisher = connection.publisher(f"/queues/{queue}")
    print("attached", port, flush=True)
    for number in numbers:
        if publisher.publish(Message(str(number).encode())).remote_state == OutcomeState.ACCEPTED:
            print("accepted", number, flush=True)


def consume(connection, port):
    connection.consumer(f"/queues/{queue}", Handler())
    print("attached", port, flush=True)
    # `Consumer.run` neither returns nor raises when the socket is lost.
    connection._conn.wait(lambda: False, timeout=None)


for port in ports:
    with contextlib.suppress(ConnectionException):
        connection = Environment(uri=f"amqp://guest:guest@127.0.0.1:{port}/").connection()
        connection.dial()
        (publish if role == "publish" else consume)(connection, port)
