"""Changes a hash exchange's bindings at random, and observes the queue of each message."""

import random
import uuid
from typing import Any

from kit import amqp10
from kit.amqp import Client, Typed
from kit.amqp10_codec import Timestamp, ULong, message

from ..brokers import Broker
from ..part import Steps

EXCHANGES: list[tuple[str, dict[str, str]]] = [
    ("x-modulus-hash", {}),
    ("x-consistent-hash", {}),
    ("x-consistent-hash", {"hash-header": "h"}),
    *(
        ("x-consistent-hash", {"hash-property": name})
        for name in ("message_id", "correlation_id", "timestamp")
    ),
]
QUEUES = ["q10", "q2", "Q", "ü", "a", "q1"]
# An exchange that is a destination, and leads to the queue of the same name.
RELAY = "relay"


def generate(seed: int) -> Steps:
    rng = random.Random(seed)
    steps: Steps = [("declare", *EXCHANGES[seed % len(EXCHANGES)])]
    bound: list[tuple[str, str]] = []
    scale = rng.choice([1, 1, 300])
    for _ in range(4):
        for _ in range(4):
            bound.append((rng.choice([*QUEUES, RELAY]), str(rng.randint(1, 3) * scale)))
            steps.append(("bind", *bound[-1]))
        removal = rng.choice([("unbind", *rng.choice(bound)), ("recreate", rng.choice(QUEUES))])
        # Only Warren refills an empty ring.
        if any(name != removal[1] for name, _ in bound[-4:]):
            steps.append(removal)
        for _ in range(30):
            headers = {"h": field(rng), "CC": [text(rng)], "BCC": [text(rng), text(rng)]}
            properties = {
                "message_id": text(rng),
                "correlation_id": text(rng),
                "timestamp": rng.getrandbits(32),
            }
            steps.append(("publish", text(rng), some(rng, properties) | {"headers": some(rng, headers)}))
        for _ in range(8):
            time = Timestamp(rng.getrandbits(41))
            ids = [
                text(rng),
                rng.randbytes(5),
                ULong(rng.getrandbits(64)),
                uuid.UUID(int=rng.getrandbits(128)),
            ]
            fields = {"message_id": rng.choice(ids), "correlation_id": rng.choice(ids), "creation_time": time}
            steps.append(
                ("transfer", some(rng, fields | {"application": {"h": rng.choice([*ids, time, True])}}))
            )
    return steps


def some(rng: random.Random, entries: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in entries.items() if rng.random() < 0.85}


def text(rng: random.Random) -> str:
    return "".join(rng.choices("abcxyz019.-é", k=rng.randrange(30)))


def field(rng: random.Random, depth: int = 0) -> Any:
    if depth < 2 and rng.random() < 0.4:
        values = [field(rng, depth + 1) for _ in range(rng.randrange(3))]
        return rng.choice([values, dict(zip("ab", values, strict=False))])
    number = rng.choice([1, -1]) * rng.getrandbits(rng.choice([4, 28, 62]))
    typed = [(b"x", rng.randbytes(9)), (b"T", rng.getrandbits(31)), (b"D", (2, 314)), (b"f", 0.1), (b"b", -7)]
    return rng.choice(
        [text(rng), number, number, rng.random(), True, False, None, *(Typed(*one) for one in typed)]
    )


def observe(broker: Broker, vhost: str, client: Client, steps: Steps) -> Any:
    if not steps or steps[0][0] != "declare":
        return {}
    client.call(1, "exchange.declare", exchange="x", type=steps[0][1], arguments=steps[0][2])
    client.call(1, "exchange.declare", exchange=RELAY, type="fanout")
    for queue in (*QUEUES, RELAY):
        client.declare(1, queue, exclusive=True)
    client.call(1, "queue.bind", queue=RELAY, exchange=RELAY)
    seen: dict[str, str] = {}

    def collect(queue: str) -> None:
        seen.update({body.decode(): queue for body in client.get_all(1, queue)})

    with amqp10.Connection(broker.address) as connection:
        sender = connection.login(vhost=vhost).session().sender(amqp10.exchange_address("x", "key"))
        for number, step in enumerate(steps):
            match step:
                case ("bind" | "unbind" as verb, name, weight) if name == RELAY:
                    client.call(1, f"exchange.{verb}", destination=name, source="x", routing_key=weight)
                case ("bind" | "unbind" as verb, name, weight):
                    client.call(1, f"queue.{verb}", queue=name, exchange="x", routing_key=weight)
                case ("recreate", name):
                    collect(name)
                    client.call(1, "queue.delete", queue=name)
                    client.declare(1, name, exclusive=True)
                case ("publish", key, properties):
                    client.publish_confirmed(1, "x", key, str(number).encode(), **properties)
                case ("transfer", fields):
                    # RabbitMQ fails to convert some of these messages to AMQP 0-9-1, so only count them.
                    for queue in (*QUEUES, RELAY):
                        collect(queue)
                    sender.publish(message(b"", **fields))
                    for queue in (*QUEUES, RELAY):
                        if client.call(1, "queue.purge", queue=queue).message_count:
                            seen[str(number)] = queue
    for queue in (*QUEUES, RELAY):
        collect(queue)
    return seen
