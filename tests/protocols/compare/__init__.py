"""Differential tests against RabbitMQ 4.3; see README.md."""
