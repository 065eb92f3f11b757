"""Warren's and RabbitMQ's commands, against real nodes."""
