"""Short cases for what random sequences rarely reach, or avoid because the brokers' states diverge.

Only the labelled steps may differ, and the list of accepted differences gives both brokers' results.
"""

from ..part import Steps
from .sequence import DECIMAL, TIMESTAMP, Fields, Sequence


def dead_letter_to(queue: str) -> Fields:
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


def requeue_order(s: Sequence) -> None:
    s.queue("q1", "quorum")
    for _ in range(2):
        s.publish("q1")
        s.add("basic.get", queue="q1")
    for _ in range(2):
        s.add("basic.nack", nth=-1, requeue=True, label="requeue the newest")
    s.add("basic.get", queue="q1", label="requeue order")


def requeue_priority(s: Sequence) -> None:
    s.queue("q1", "quorum")
    s.publish("q1")
    s.add("basic.get", queue="q1")
    s.add("basic.nack", nth=0, requeue=True)
    s.publish("q1", properties={"priority": 9})
    s.add("basic.get", queue="q1", label="requeue priority")


def requeue_of_gets(s: Sequence) -> None:
    s.queue("q1", "quorum")
    for tag in range(1, 11):
        s.publish("q1")
        s.add("basic.get", 3, queue="q1", no_ack=tag < 9)
    s.add("channel.close", 3, label="close with tags 9 and 10")
    s.add("basic.get", queue="q1", label="requeue of gets")


def requeue_to_full_queue(s: Sequence) -> None:
    s.queue("q1", "classic", {"x-max-length": 1})
    s.add("basic.qos", prefetch_count=1)
    s.consume("q1", 1)
    s.publish("q1")
    s.publish("q1")
    s.add("basic.nack", nth=0, requeue=True, label="requeue to a full queue")


def quorum_byte_limit(s: Sequence) -> None:
    s.queue("q1", "quorum", {"x-max-length-bytes": 8})
    s.publish("q1")
    s.publish("q1", label="quorum byte limit")


def quorum_reject_publish(s: Sequence) -> None:
    s.queue("q1", "quorum", {"x-max-length": 1, "x-overflow": "reject-publish"})
    s.add("confirm.select")
    s.publish("q1")
    s.publish("q1", label="quorum reject-publish")


def delivery_limit_of_dead_letter(s: Sequence) -> None:
    s.queue("q1", "quorum", dead_letter_to("dead"))
    s.queue("dead", "quorum", {"x-delivery-limit": 1})
    s.publish("q1")
    s.add("basic.get", queue="q1")
    s.add("basic.reject", nth=0)
    s.add("basic.get", queue="dead")
    s.add("basic.reject", nth=0, requeue=True, label="delivery limit of a dead letter")


def republished_death(s: Sequence) -> None:
    s.queue("q1", "classic", dead_letter_to("q1"))
    s.publish("q1")
    for name in ("basic.reject", "republish", "basic.reject"):
        s.add("basic.get", queue="q1")
        s.add(name, nth=0, **({"routing_key": "q1"} if name == "republish" else {}))
    s.add("basic.get", queue="q1", label="republished x-death")


def timestamp_binding(s: Sequence) -> None:
    s.queue("q1", "classic")
    s.add("queue.bind", queue="q1", exchange="amq.headers", arguments={"h": TIMESTAMP})
    s.publish("", exchange="amq.headers", properties={"headers": {"h": TIMESTAMP}}, label="timestamp binding")


def second_hash_binding(s: Sequence) -> None:
    s.queue("q1", "classic")
    s.add("exchange.declare", exchange="x1", type="x-consistent-hash")
    for name, weight in (("queue.bind", "2"), ("queue.bind", "1"), ("queue.unbind", "2")):
        s.add(name, queue="q1", exchange="x1", routing_key=weight)
    s.publish("key", exchange="x1", label="empty hash ring")


def history_through_exchange(s: Sequence) -> None:
    s.queue("q1", "classic")
    s.add("queue.bind", queue="q1", exchange="amq.fanout")
    s.add("exchange.declare", exchange="x1", type="x-recent-history")
    s.publish("", exchange="x1")
    s.publish("", exchange="x1")
    s.add("exchange.bind", source="x1", destination="amq.fanout")
    s.add("basic.get", queue="q1", label="history through an exchange")


def global_prefetch(s: Sequence) -> None:
    s.queue("q1", "classic")
    s.add("basic.qos", **{"prefetch_count": 2, "global": True})
    s.consume("q1", 1)
    for _ in range(4):
        s.publish("q1")
    s.add("basic.ack", nth=0)
    s.add("basic.nack", nth=0, requeue=True)


def global_prefetch_after_get(s: Sequence) -> None:
    s.queue("q1", "classic")
    s.publish("q1")
    s.publish("q1")
    s.add("basic.get", queue="q1")
    s.consume("q1", 1)
    s.add("basic.qos", **{"prefetch_count": 1, "global": True})
    s.add("basic.reject", nth=0, requeue=True, label="global prefetch after get")


def order_of_rejections(s: Sequence) -> None:
    s.queue("q1", "quorum", dead_letter_to("dead"))
    s.queue("dead", "classic")
    s.add("tx.select", 2)
    for _ in range(2):
        s.publish("q1")
        s.add("basic.get", 2, queue="q1")
    for _ in range(2):
        s.add("basic.reject", nth=-1)
    s.add("tx.commit", 2)
    s.add("basic.get", queue="dead", label="order of rejections")


def empty_topic_pattern(s: Sequence) -> None:
    s.add(
        "http",
        path="/topic-permissions/{vhost}/guest",
        body={"exchange": "amq.topic", "write": "", "read": ""},
    )
    s.publish("", exchange="amq.topic", label="empty topic pattern")


def rejecting_policy(s: Sequence) -> None:
    s.queue("q1", "classic")
    s.publish("q1")
    s.publish("q1")
    body = {"pattern": "q1", "definition": {"max-length": 1, "overflow": "reject-publish"}}
    s.add("http", path="/policies/{vhost}/p1", body=body, label="rejecting policy")


def signed_expiration(s: Sequence) -> None:
    s.queue("q1", "classic")
    s.publish("q1", properties={"expiration": "+3600000"})
    s.add("basic.get", queue="q1")


def cancelled_takeover(s: Sequence) -> None:
    s.queue("q1", "quorum", {"x-single-active-consumer": True})
    for priority in (0, 5):
        s.consume("q1", 1, arguments={"x-priority": priority})
        s.publish("q1")
    s.add("basic.cancel", nth=1, label="cancelled takeover")


def reject_after_policy(s: Sequence) -> None:
    """The reject must use the new policy. It is repeated, because a periodic refresh can hide a failure."""
    s.queue("dead", "classic")
    definition = {"dead-letter-exchange": "", "dead-letter-routing-key": "dead"}
    for queue in ("q1", "q2", "q3", "q4"):
        s.queue(queue, "classic")
        s.publish(queue)
        s.add("basic.get", queue=queue)
        s.add("http", path=f"/policies/{{vhost}}/{queue}", body={"pattern": queue, "definition": definition})
        s.add("basic.reject", nth=0)


def max_age_in_another_unit(s: Sequence) -> None:
    for age in ("1D", "24h", "86400s"):
        s.queue("q1", "stream", {"x-max-age": age})


def stream_decimal(s: Sequence) -> None:
    s.queue("q1", "stream")
    s.add("confirm.select")
    s.publish("q1", properties={"headers": {"h": DECIMAL}}, label="decimal in a stream")


def bind_reply_to(s: Sequence) -> None:
    s.add("queue.bind", queue="amq.rabbitmq.reply-to", exchange="amq.direct", label="bind reply-to")


def quorum_by_default(s: Sequence) -> None:
    s.add("http", path="/vhosts/{vhost}", body={"default_queue_type": "quorum"})
    for key, value in {"x-delivery-limit": 1, "x-max-priority": 5, "x-queue-mode": "lazy"}.items():
        request = {"queue": key, "durable": True, "arguments": {key: value}}
        s.add("probe", method="queue.declare", request=request, label=f"quorum by default {key}")


CASES = (
    requeue_order, requeue_priority, requeue_to_full_queue, quorum_byte_limit, quorum_reject_publish,
    delivery_limit_of_dead_letter, republished_death, timestamp_binding, second_hash_binding,
    history_through_exchange, global_prefetch, stream_decimal, bind_reply_to, quorum_by_default,
    global_prefetch_after_get, order_of_rejections, empty_topic_pattern, rejecting_policy,
    signed_expiration, requeue_of_gets, cancelled_takeover, reject_after_policy, max_age_in_another_unit,
)  # fmt: skip


def cases() -> dict[str, Steps]:
    found = {}
    for build in CASES:
        sequence = Sequence()
        build(sequence)
        found[f"known-{build.__name__}"] = sequence.steps
    return found
