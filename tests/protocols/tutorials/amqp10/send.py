"""Hello world, the publisher."""

from client import connect
from rabbitmq_amqp_python_client import Message, OutcomeState, QuorumQueueSpecification

with connect() as connection:
    connection.management().declare_queue(QuorumQueueSpecification("hello"))
    outcome = connection.publisher("/queues/hello").publish(Message(b"Hello World!"))
    assert outcome.remote_state == OutcomeState.ACCEPTED
