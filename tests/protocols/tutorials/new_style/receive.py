"""Hello world, the receiving side: automatic acknowledgement, until Ctrl+C."""

import os

import pika
from interrupt import stop_on_interrupt


def on_message(channel, method, properties, body):
    print(f"received {body.decode()}", flush=True)


connection = pika.BlockingConnection(
    pika.ConnectionParameters(host="127.0.0.1", port=int(os.environ.get("AMQP_PORT", "5672")))
)
channel = connection.channel()
channel.queue_declare(queue="hello")
channel.basic_consume(queue="hello", on_message_callback=on_message, auto_ack=True)
stop_on_interrupt(connection, channel)
print("waiting", flush=True)
channel.start_consuming()
connection.close()
