"""Work queue, the publisher: one task for each argument."""

import sys

from client import connect
from rabbitmq_amqp_python_client import Message, OutcomeState, QuorumQueueSpecification

with connect() as connection:
    connection.management().declare_queue(QuorumQueueSpecification("task_queue"))
    publisher = connection.publisher("/queues/task_queue")
    for task in sys.argv[1:]:
        assert publisher.publish(Message(task.encode())).remote_state == OutcomeState.ACCEPTED
