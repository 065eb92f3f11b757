"""Work queue, a worker: one credit at a time, and a second of work for each dot in the task."""

import time

from client import connect, run, text
from rabbitmq_amqp_python_client import MessagingHandler, QuorumQueueSpecification


class Worker(MessagingHandler):
    """Grants credit manually, because `AMQPMessagingHandler` always keeps ten credits open."""

    def __init__(self):
        super().__init__(prefetch=0, auto_accept=False)

    def on_message(self, event):
        task = text(event.message)
        print(f"received {task} delivery_count={event.message.delivery_count}", flush=True)
        time.sleep(task.count("."))
        self.accept(event.delivery)
        event.receiver.flow(1)
        print(f"done {task}", flush=True)


with connect() as connection:
    connection.management().declare_queue(QuorumQueueSpecification("task_queue"))
    run(connection.consumer("/queues/task_queue", Worker(), credit=1))
