//! RabbitMQ's stream protocol, without I/O.
