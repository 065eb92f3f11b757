"""What clients of each protocol see, with RabbitMQ as the reference."""
