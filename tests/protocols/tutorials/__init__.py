"""RabbitMQ's tutorials."""
