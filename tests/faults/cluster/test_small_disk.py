"""Old messages must not keep much more log on the disk than their own size."""

import pika
import pytest
from kit.cluster import Cluster
from kit.private_disk import use_private_disk
from kit.wait import eventually


# Smaller amounts leave the log before the alarm is raised.
@pytest.mark.parametrize("old, small_per_large", [(bytes(2**21), 0), (b"old", 3)], ids=["large", "many"])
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
                channel.basic_publish("", "forgotten", bytes(12 * 2**10))
        assert "is low on disk" in node.log_path.read_text()
        assert channel.basic_get("forgotten", auto_ack=True)[2] == old
        assert channel.queue_declare("forgotten", passive=True).method.message_count == 300 * small_per_large


def test_old_messages_do_not_keep_the_log_while_the_disk_has_space(binary, tmp_path):
    cluster = Cluster(binary, tmp_path, 3)
    for node in cluster.nodes:
        node.variables["WARREN_SHARDS"] = "1"
    old = [b"old %d" % number for number in range(400)]
    parameters = pika.ConnectionParameters("127.0.0.1", node.amqp_port)
    with cluster:
        with pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for queue in "forgotten", "busy":
                channel.queue_declare(queue, durable=True)
            for body in old:
                channel.basic_publish("", "forgotten", body, pika.BasicProperties(delivery_mode=2))
            for _ in range(200):
                channel.basic_publish("", "busy", bytes(2**20))
                channel.queue_purge("busy")
        for member in cluster.nodes:
            log = member.data_path / "store" / "log"
            # The log's limit is at least 256 MiB, and a segment has 16 MiB.
            eventually(lambda log=log: len(list(log.glob("*.log"))) <= 6, f"{member}'s log shrinks", 90)
        for member in cluster.nodes:
            member.kill()
        cluster.start()
        with pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            assert [channel.basic_get("forgotten", auto_ack=True)[2] for _ in old] == old
