"""Hello world, the consumer."""

from client import Handler, connect, run, text
from rabbitmq_amqp_python_client import QuorumQueueSpecification

with connect() as connection:
    connection.management().declare_queue(QuorumQueueSpecification("hello"))
    handler = Handler(lambda message: print(f"received {text(message)}", flush=True))
    run(connection.consumer("/queues/hello", handler))
