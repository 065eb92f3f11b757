"""Publish/subscribe, routing and topics, a subscriber: `receive_logs.py EXCHANGE_TYPE BINDING_KEY...`."""

import sys
import uuid

from client import Handler, connect, run, text
from rabbitmq_amqp_python_client import (
    ClassicQueueSpecification,
    ExchangeSpecification,
    ExchangeToQueueBindingSpecification,
    ExchangeType,
)

kind, *keys = sys.argv[1:]
# AMQP 1.0 has no server-named queues: RabbitMQ's clients generate the name.
exchange, queue = f"logs_{kind}", f"client.gen-{uuid.uuid4()}"
with connect() as connection:
    management = connection.management()
    management.declare_exchange(ExchangeSpecification(exchange, exchange_type=ExchangeType[kind]))
    management.declare_queue(ClassicQueueSpecification(queue, is_exclusive=True, is_auto_delete=True))
    for key in keys:
        management.bind(ExchangeToQueueBindingSpecification(exchange, queue, key))
    handler = Handler(lambda message: print(f"received {text(message)}", flush=True))
    run(connection.consumer(f"/queues/{queue}", handler), f"waiting on {queue}")
