apiVersion: v2
name: warren
description: A RabbitMQ-compatible message broker with Raft-replicated queues
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
keywords: [amqp, rabbitmq, message-broker, queue]
