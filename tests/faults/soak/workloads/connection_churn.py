"""Short connections of every protocol. Each has a unique name or object, and half of them end abruptly."""

import random
import uuid

from kit.amqp10 import exchange_address
from kit.cluster import Node
from kit.stream_codec import NEXT

from ..clients import over_amqp, over_amqp10, over_mqtt, over_stomp, over_stream
from ..workload import Batches
from .amqp import Amqp

STREAM = "connection-churn-stream"


class ConnectionChurn(Amqp):
    name = "connection-churn"
    batches_per_s = 1

    def declare(self, node: Node) -> None:
        super().declare(node)
        with over_stream(self.deployment, node) as client:
            client.create(STREAM)

    def publish(self, node: Node, batches: Batches) -> None:
        for batch in batches:
            self._visit(node, uuid.uuid4().hex)
            super().publish(node, [batch])

    def _visit(self, node: Node, unique: str) -> None:
        with (
            over_amqp(self.deployment, node) as amqp,
            over_amqp10(self.deployment, node) as amqp10,
            over_mqtt(self.deployment, node, unique) as mqtt,
            over_stomp(self.deployment, node) as stomp,
            over_stream(self.deployment, node) as stream,
        ):
            amqp.consume(1, amqp.declare(1, exclusive=True).queue)
            amqp10.sender(exchange_address("amq.direct", unique))
            assert mqtt.subscribe(f"churn/{unique}", qos=1) == [1]
            stomp.subscribe(unique, f"/topic/churn.{unique}")
            stream.publisher(STREAM)
            stream.subscribe(STREAM, NEXT)
            if random.random() < 0.5:
                amqp.send(0, "connection.close", reply_code=200)
                amqp.expect("connection.close-ok")
                amqp10.connection.close()
                mqtt.disconnect()
                stomp.call("DISCONNECT")
                stream.close()
