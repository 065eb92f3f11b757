"""Stream consumers that withhold credit for longer than a client may leave its deliveries unread."""

import time

from kit.cluster import Cluster
from kit.stream import Connection, speak_streams


def test_consumers_without_credit_stay_connected(binary, tmp_path):
    with speak_streams(Cluster(binary, tmp_path, 1)) as cluster:
        client = Connection(("127.0.0.1", cluster.nodes[0].stream_port)).login()
        sent = client.publisher(client.create("s")).store(b"x" * 900_000)
        # Together they read ahead more than the node's limit for unread deliveries.
        subscriptions = [client.subscribe("s", credit=0) for _ in range(100)]
        time.sleep(40)
        for subscription in subscriptions:
            subscription.credit()
            assert subscription.take(1) == sent
