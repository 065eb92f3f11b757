"""AMQP 1.0 at the frame level."""
