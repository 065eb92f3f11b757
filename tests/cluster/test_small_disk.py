"""A node whose disk is smaller than its log may grow."""

import pika
import pytest
from kit.cluster import Cluster
from kit.private_disk import use_private_disk


@pytest.mark.parametrize(
    "old, small_per_large", [(b"old", 0), (bytes(2**21), 0), (b"old", 3)], ids=["small", "large", "many"]
)
def test_old_messages_do_not_keep_the_disk_alarm_raised(binary, tmp_path, old, small_per_large):
    cluster = Cluster(binary, tmp_path, 1)
    [node] = cluster.nodes
    node.variables["WARREN_SHARDS"] = "1"
    use_private_disk(node, 300)
    parameters = pika.ConnectionParameters("127.0.0.1", node.amqp_port, blocked_connection_timeout=30)
    with cluster, pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in "forgotten", "busy":
            channel.queue_declare(queue, durable=True)
        channel.basic_publish("", "forgotten", old)
        for _ in range(300):
            channel.basic_publish("", "busy", bytes(2**20))
            channel.queue_purge("busy")
            for _ in range(small_per_large):
                channel.basic_publish("", "forgotten", b"new")
        assert "is low on disk" in node.log_path.read_text()
        assert channel.basic_get("forgotten", auto_ack=True)[2] == old
        assert channel.queue_declare("forgotten", passive=True).method.message_count == 300 * small_per_large
