"""Publisher confirms: in AMQP 1.0, the confirm is the outcome of the delivery."""

import uuid

from client import OUTCOMES, Handler, connect, run, text
from rabbitmq_amqp_python_client import ClassicQueueSpecification, Message

queue = f"client.gen-{uuid.uuid4()}"
with connect() as connection:
    connection.management().declare_queue(ClassicQueueSpecification(queue, is_auto_delete=True))
    handler = Handler(lambda message: print(f"received {text(message)}", flush=True))
    consumer = connection.consumer(f"/queues/{queue}", handler)
    delivery = connection.publisher(f"/queues/{queue}").publish(Message(b"hello"))
    print(OUTCOMES[delivery.remote_state], flush=True)
    run(consumer)
