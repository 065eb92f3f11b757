"""The HTTP API, metrics, definitions and links."""

import itertools
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import quote

from kit.wait import eventually

from ...brokers.broker import require
from ...clients.channel import TIMEOUT_S, Table, body
from .row import FULL_ACCESS, OWN, Row, Trial, flat

# An import of more would exceed the kit's timeout on RabbitMQ.
IMPORTED_AT_ONCE = 1000


def queue_definitions(trial: Trial, names: range) -> list[Table]:
    common = {"vhost": trial.vhost, "durable": True, "auto_delete": False, "arguments": {}}
    return [{"name": f"q{number}", **common} for number in names]


def policy(number: int, length: int = 1000) -> Table:
    """The pattern of every other policy has no prefix, which is harder to index."""
    return {
        "pattern": f"q{number}$" if number % 2 else f"^q{number}$",
        "apply-to": "queues",
        "priority": 0,
        "definition": {"max-length": length},
    }


def add_queues(trial: Trial, count: int, has_policies: bool = False) -> None:
    for first in range(0, count, IMPORTED_AT_ONCE):
        some = range(first, min(count, first + IMPORTED_AT_ONCE))
        policies = [{"vhost": trial.vhost, "name": f"p{n}", **policy(n)} for n in some if has_policies]
        trial.api("POST", "/definitions", {"queues": queue_definitions(trial, some), "policies": policies})


def change_one_policy(trial: Trial) -> None:
    lengths = itertools.count(1)
    trial.repeat(ONE_POLICY, lambda: not trial.api("PUT", "/policies/VHOST/p0", policy(0, next(lengths))))
    applied = {"max-length": next(lengths) - 1}
    eventually(
        lambda: trial.get("/queues/VHOST/q0").get("effective_policy_definition") == applied, "it applies"
    )


def among_queues(trial: Trial, count: int) -> None:
    """Requests whose responses do not grow with the number of queues."""
    add_queues(trial, count)
    # A queue that has never had a message is much cheaper to count.
    channel = trial.channel()
    channel.publish([channel.message(f"q{number}", number) for number in range(count)])
    eventually(lambda: trial.get("/overview")["object_totals"]["queues"] == count, "the queues are counted")
    trial.repeat("overview", lambda: trial.get("/overview")["object_totals"]["queues"] == count)
    trial.repeat("vhosts", lambda: trial.vhost in [vhost["name"] for vhost in trial.get("/vhosts")])
    trial.repeat(
        "a page of queues", lambda: trial.get("/queues?page=1&page_size=100")["total_count"] == count
    )
    trial.repeat("one queue", lambda: trial.get("/queues/VHOST/q0")["name"] == "q0")
    trial.repeat("nodes", lambda: trial.get("/nodes")[0]["running"])
    trial.repeat("health check", lambda: trial.get("/health/checks/alarms")["status"] == "ok")
    trial.repeat("metrics", lambda: b"rabbitmq_queues " in trial.page(trial.node.metrics_port, "/metrics"))
    trial.repeat("the UI's page", lambda: b"<html" in trial.page(trial.node.http_port, "/"))
    change_one_policy(trial)
    if trial.is_warren:
        trial.repeat("warren publish", lambda: not trial.warren("publish q1 -p VHOST --body x"))
        require(channel.client.ready(1, "q1") > 1, "the command has published nothing")
        trial.repeat("the UI's verdict", lambda: trial.get("/warren/verdict"))


def listings(trial: Trial, count: int) -> None:
    """Each figure is per queue."""
    document = {
        "queues": queue_definitions(trial, range(count)),
        "exchanges": [queue | {"type": "topic"} for queue in queue_definitions(trial, range(count))],
        "bindings": [
            {
                "vhost": trial.vhost,
                "source": f"q{n}",
                "destination": f"q{n}",
                "destination_type": "queue",
                "routing_key": "#",
                "arguments": {},
            }
            for n in range(count)
        ],
    }
    for operation in ("import definitions", "import them again"):
        with trial.measure(operation, count):
            trial.api("POST", "/definitions", document)
    trial.repeat(
        "export definitions", lambda: len(trial.get("/definitions/VHOST")["bindings"]) == count, count
    )
    for kind in ("queues", "exchanges", "bindings"):
        trial.repeat(f"list {kind}", lambda: len(trial.get(f"/{kind}/VHOST")) >= count, count)
    last = b'queue="q%d"' % (count - 1)
    for name, path in ("per-object", "per-object"), ("detailed", "detailed?family=queue_coarse_metrics"):
        scrape = partial(trial.page, trial.node.metrics_port, f"/metrics/{path}")
        eventually(lambda: last in scrape(), "the queues have metrics", TIMEOUT_S, every_s=1)
        trial.repeat(f"{name} metrics", lambda: last in scrape(), count)
    if trial.is_warren:
        for action in ("diff", "apply"):
            trial.repeat(
                f"{action} definitions",
                lambda: trial.api("POST", f"/warren/{action}/definitions", document),
                count,
            )


def policy_per_queue(trial: Trial, count: int) -> None:
    def has_policies() -> bool:
        return sum(bool(queue.get("policy")) for queue in trial.get("/queues/VHOST")) == count

    add_queues(trial, count, has_policies=True)
    eventually(has_policies, "each queue has its policy", TIMEOUT_S, every_s=1)
    trial.repeat("list, per queue", has_policies, count)
    change_one_policy(trial)
    channel = trial.channel()
    trial.each("declare a queue", 20, lambda number: channel.queue(f"new{number}"))


def among_connections(trial: Trial, count: int) -> None:
    """Each connection has a channel, and consumes from an exclusive queue."""

    def listed(kind: str) -> Any:
        found = trial.get(f"/vhosts/VHOST/{kind}" if kind != "consumers" else "/consumers/VHOST")
        return len(found) == count and found

    for number in range(count):
        channel = trial.channel(has_confirms=False)
        channel.client.consume(1, channel.client.declare(1, f"q{number}", exclusive=True).queue)
    for kind in ("connections", "channels", "consumers"):
        first = eventually(partial(listed, kind), f"all {kind} are listed", TIMEOUT_S, every_s=1)[0]
        trial.repeat(f"list {kind}, each", partial(listed, kind), count)
        if name := first.get("name"):
            trial.repeat(f"one {kind[:-1]}", lambda: trial.get(f"/{kind}/{quote(name, '')}")["name"] == name)
    trial.repeat("one exclusive queue", lambda: trial.get("/queues/VHOST/q0")["exclusive"])
    trial.repeat("a page of connections", lambda: trial.get("/connections?page=1&page_size=100")["items"])
    trial.repeat("overview", lambda: trial.get("/overview")["object_totals"]["connections"])


def writes(trial: Trial, count: int) -> None:
    def put_and_delete(
        kind: str,
        path: str,
        content: Table,
        number_of: int = count,
        between: Callable[[], None] = lambda: None,
    ) -> None:
        trial.each(f"put {kind}", number_of, lambda number: trial.api("PUT", path.format(number), content))
        require(trial.get(path.format(number_of - 1)), f"failed to put {kind}")
        between()
        trial.each(f"delete {kind}", number_of, lambda number: trial.api("DELETE", path.format(number)))

    def of_users() -> None:
        put_and_delete("permissions", "/permissions/VHOST/user{}", FULL_ACCESS)
        limit = "/user-limits/user{}/max-connections"
        trial.each("put a limit", count, lambda number: trial.api("PUT", limit.format(number), {"value": 9}))

    def of_queues() -> None:
        bindings = "/bindings/VHOST/e/amq.direct/q/q{}"
        trial.each(
            "bind", count, lambda number: trial.api("POST", bindings.format(number), {"routing_key": "k"})
        )
        message = {
            "routing_key": "q0",
            "properties": {},
            "payload": body(0).decode(),
            "payload_encoding": "string",
        }
        publish = partial(trial.api, "POST", "/exchanges/VHOST/amq.default/publish", message)
        trial.each("publish", count, lambda _: require(publish()["routed"], "the message was not routed"))
        get = partial(
            trial.api,
            "POST",
            "/queues/VHOST/q0/get",
            {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"},
        )
        trial.each("get a message", count, lambda _: require(get(), "a message is missing"))

    put_and_delete("a vhost", "/vhosts/VHOST-{}", {}, max(1, count // 10))
    put_and_delete("a user", "/users/user{}", {"password": "secret", "tags": ""}, between=of_users)
    put_and_delete("a queue", "/queues/VHOST/q{}", {"durable": True}, between=of_queues)
    put_and_delete("an exchange", "/exchanges/VHOST/e{}", {"type": "topic", "durable": True})
    put_and_delete("a policy", "/policies/VHOST/p{}", policy(0))
    put_and_delete("a parameter", "/global-parameters/p{}", {"value": 1})


def links(trial: Trial, count: int) -> None:
    """From another virtual host of the same node, so the figures include both ends."""
    upstream = trial.add_vhost(f"{trial.vhost}-upstream")
    here, there, uri = trial.channel(), trial.channel(vhost=upstream), trial.uri(upstream)
    for operation, source in ("shovel over AMQP", uri), ("shovel without a socket", f"amqp:///{upstream}"):
        there.fill(there.queue(here.queue(operation)), count)
        ends = {
            "src-uri": source,
            "src-queue": operation,
            "dest-uri": f"amqp:///{trial.vhost}",
            "dest-queue": operation,
        }
        with trial.measure(operation, count):
            trial.api("PUT", "/parameters/shovel/VHOST/bench", {"value": ends})
            here.expect(count, operation)
        trial.api("DELETE", "/parameters/shovel/VHOST/bench")
    there.fill(there.queue(here.queue("federated")), count)
    there.exchange("federated", "direct")
    here.bind(here.queue("copies"), here.exchange("federated", "direct"), "k")
    trial.api("PUT", "/parameters/federation-upstream/VHOST/bench", {"value": {"uri": uri}})
    trial.api(
        "PUT",
        "/policies/VHOST/federate",
        {"pattern": "^federated$", "definition": {"federation-upstream": "bench"}},
    )
    eventually(lambda: trial.get(f"/exchanges/{upstream}/federated/bindings/source"), "the link is bound")
    with trial.measure("federated exchange", count):
        there.publish([there.message("k", number, "federated") for number in range(count)])
        here.expect(count, "copies")
    with trial.measure("federated queue", count):
        require(len(set(here.drain("federated", count))) == count, "messages were lost")
    trial.api("DELETE", "/policies/VHOST/federate")


ONE_POLICY = "change one queue's policy"
ROWS = [
    Row("http-writes", 20, "objects of each kind", writes),
    Row("http-listings", 200, "queues, exchanges and bindings", listings),
    Row(
        "http-policy-per-queue",
        200,
        "queues with a policy each",
        policy_per_queue,
        targets=flat("list, per queue", ONE_POLICY),
    ),
    Row("links", 2000, "messages", links),
    Row(
        "http-among-queues",
        2000,
        "queues",
        among_queues,
        targets=flat("overview", "vhosts", "a page of queues", "warren publish", ONE_POLICY),
        layout=OWN,
    ),
    Row(
        "http-among-connections",
        500,
        "connections",
        among_connections,
        targets=flat("one connection", "one channel", "one exclusive queue"),
        layout=OWN,
    ),
]
