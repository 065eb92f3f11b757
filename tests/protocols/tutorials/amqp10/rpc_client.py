"""RPC, the client: `rpc_client.py reply-queue|direct-reply-to NUMBER...`."""

import contextlib
import sys
import uuid

from client import connect, text
from rabbitmq_amqp_python_client import (
    AMQPMessagingHandler,
    ClassicQueueSpecification,
    ConsumerOptions,
    ConsumerSettleStrategy,
    Message,
)


class Replies(AMQPMessagingHandler):
    """Prints the replies, and ends the consumer's loop after the last one."""

    def on_amqp_message(self, event):
        if not event.delivery.settled:
            self.delivery_context.accept(event)
        print(f"fibonacci({pending.pop(event.message.correlation_id)}) = {text(event.message)}")
        if not pending:
            raise StopIteration


mode, *numbers = sys.argv[1:]
pending = {str(uuid.uuid4()): number for number in numbers}
with connect() as connection, connect() as request_connection:
    if mode == "direct-reply-to":
        options = ConsumerOptions(ConsumerSettleStrategy.DirectReplyTo)
        consumer = connection.consumer(None, Replies(), options)
    else:
        queue = ClassicQueueSpecification(
            f"client.gen-{uuid.uuid4()}", is_exclusive=True, is_auto_delete=True
        )
        connection.management().declare_queue(queue)
        consumer = connection.consumer(f"/queues/{queue.name}", Replies())
    # This round trip sends the consumer's credit: direct replies that arrive before it are dropped.
    connection.management().queue_info("rpc_queue")
    publisher = request_connection.publisher("/queues/rpc_queue")
    for request_id, number in pending.items():
        publisher.publish(Message(number.encode(), id=request_id, reply_to=consumer.address))
    with contextlib.suppress(StopIteration):
        consumer.run()
