"""Token renewal with pika while a node fails."""

import pika
from kit.tokens import FULL_ACCESS
from kit.wait import eventually

from .http_api_broker import external_cluster


def test_pika_renews_its_token_after_the_queues_leader_is_killed(binary, tmp_path):
    with external_cluster(binary, tmp_path, size=3, is_clocked=True) as site:
        cluster = site.nodes[0].cluster

        def connect(node, *scopes, **options):
            credentials = pika.PlainCredentials("", site.provider.token(*scopes, **options))
            parameters = pika.ConnectionParameters(*node.address, credentials=credentials, heartbeat=0)
            return pika.BlockingConnection(parameters)

        with connect(site.nodes[0], *FULL_ACCESS) as setup:
            setup.channel().queue_declare("orders", durable=True, arguments={"x-queue-type": "quorum"})
        leader = cluster.leader_of("orders")
        survivor = next(node for node in site.nodes if node is not leader)
        with connect(survivor, "write:*/*", lifetime_s=300) as connection:
            leader.kill()
            connection.update_secret(site.provider.token(*FULL_ACCESS, lifetime_s=3600), "renewal")
            channel = connection.channel()
            channel.confirm_delivery()
            site.clock.advance(301)
            channel.basic_publish("", "orders", b"after the first token expired", mandatory=True)
            body = eventually(lambda: channel.basic_get("orders", auto_ack=True)[2], "the message arrives")
            assert body == b"after the first token expired"
