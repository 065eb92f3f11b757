"""Clusters of Warren, RabbitMQ and NATS on loopback, behind one interface."""
