"""RPC, the server: computes Fibonacci numbers and replies through a publisher without a fixed target."""

from client import Handler, connect, run, text
from rabbitmq_amqp_python_client import Message, QuorumQueueSpecification


def fibonacci(n):
    current, following = 0, 1
    for _ in range(n):
        current, following = following, current + following
    return current


def respond(request):
    result = str(fibonacci(int(text(request))))
    replies.publish(Message(result.encode(), address=request.reply_to, correlation_id=request.id))


# `publish` runs its connection's event loop, so a handler has to publish on a second connection.
with connect() as connection, connect() as reply_connection:
    connection.management().declare_queue(QuorumQueueSpecification("rpc_queue"))
    connection.management().purge_queue("rpc_queue")
    replies = reply_connection.publisher()
    run(connection.consumer("/queues/rpc_queue", Handler(respond)))
