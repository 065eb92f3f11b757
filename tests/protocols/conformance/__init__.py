"""AMQP 0-9-1 and RabbitMQ's extensions on the wire."""
