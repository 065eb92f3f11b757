"""Differences in AMQP 0-9-1. Most labels belong to steps in `amqp/known.py` and `amqp/arguments.py`."""

import re

from ..difference import ABSENT
from . import Accepted, Match

ANY, NONE = ".*", re.escape(ABSENT)
OK = r"[\w.]+-ok"
CRASH = "socket closed|.*connection.close 541 .*"
INVALID = "channel.close 406 PRECONDITION_FAILED - invalid arg .*"
OTHER_TYPE = f"{INVALID} of queue type .*"
INEQUIVALENT = "channel.close 406 PRECONDITION_FAILED - inequivalent arg .*"


def at(label: str, path: str, rabbitmq: str = ANY, warren: str = ANY) -> Match:
    return Match(rf"\d+ \[(?:{label})\]\.{path}", rabbitmq, warren)


def reply(label: str, rabbitmq: str, warren: str) -> Match:
    return at(label, "reply.0", rabbitmq, warren)


ACCEPTED = [
    Accepted(
        "Queues",
        "The consumer count of a quorum queue is the number of subscribed consumers. RabbitMQ also counts "
        "`basic.get` callers and cancelled consumers that hold a message.",
        "Both queue types count in the same way.",
        at(ANY, r"surplus consumers of quorum \w+", r"-?\d+", "0"),
    ),
    Accepted(
        "Queues",
        "A quorum queue's `x-max-length-bytes` counts only message bodies. RabbitMQ counts the properties "
        "too.",
        "Both queue types count in the same way, and Warren keeps every message that RabbitMQ would keep.",
        at("quorum byte limit", "ready in q1", "1", "2"),
    ).notable(),
    Accepted(
        "Queues",
        "A quorum queue with `reject-publish` stops exactly at its limit. RabbitMQ accepts at least one "
        "more message, and then rejects publishes until the queue has shrunk to 80% of the limit.",
        "The leader checks the limit for each message.",
        at("quorum reject-publish", "confirm 1/2.0", "basic.ack", "basic.nack"),
        at("quorum reject-publish", "ready in q1", "2", "1"),
    ).notable(),
    Accepted(
        "Queues",
        "A message that is requeued to a full queue (`x-max-length`) is offered to a waiting consumer "
        "first. RabbitMQ's classic queues drop the oldest message first.",
        "No message is dropped while a consumer can take it.",
        at("requeue to a full queue", ".*body", "m003", "m002"),
        at("requeue to a full queue", ".*redelivered", "false", "true"),
        at("requeue to a full queue", "ready in q1", "0", "1"),
    ),
    Accepted(
        "Queues",
        "If quorum is only the virtual host's default type, `x-queue-mode`, `x-queue-version` and "
        "`x-queue-master-locator` are ignored, and `x-max-priority` creates a classic queue. If "
        "quorum-only arguments are present too, the result is a quorum queue with its own priorities.",
        "Programs that were written for classic queues keep working when the default changes.",
        reply("quorum by default x-(max-priority|queue-mode)", OTHER_TYPE, OK),
    ).notable(),
    Accepted(
        "Exchanges",
        "A headers exchange matches timestamp values. RabbitMQ does not match equal timestamps.",
        "Equal values should match.",
        at("timestamp binding", "ready in q1", "0", "1"),
    ).notable(),
    Accepted(
        "Policies",
        "A policy that sets a length limit together with `reject-publish` keeps the messages of a longer "
        "queue. RabbitMQ's classic queues drop the oldest ones.",
        "`reject-publish` is chosen so that no confirmed message is dropped.",
        at("rejecting policy", "ready in q1", "1", "2"),
    ).notable(),
    Accepted(
        "Exchanges",
        "A recent history exchange replays its messages to a newly bound exchange in publishing order. "
        "RabbitMQ reverses them.",
        "Newly bound queues get them in publishing order on both brokers.",
        at("history through an exchange", "reply.0.body", "m002", "m001"),
    ).notable(),
    Accepted(
        "Publishing",
        "An `expiration` such as `+1000` is delivered as it was published. RabbitMQ rewrites it to `1000`.",
        "Properties are stored unchanged.",
        Match(".*[.-]expiration", when=lambda found: str(found.warren).replace("+", "") == found.rabbitmq),
    ),
    Accepted(
        "Publishing",
        "A topic permission pattern that is empty or `^$` permits no routing key. RabbitMQ permits the "
        "empty routing key.",
        "These patterns mean no access, as they do for other permissions.",
        at("empty topic pattern", "reply", NONE, ".*403 ACCESS_REFUSED.*"),
    ),
    Accepted(
        "Delivery",
        "A quorum queue requeues a message at its original position and priority. RabbitMQ delivers "
        "requeued messages first, in the order in which they were returned.",
        "Publishing order is preserved, as in classic queues.",
        at("requeue order", "reply.0.body", "m002", "m001"),
        at("requeue priority", "reply.0.body", "m001", "m002"),
        at("requeue priority", "reply.0.(redelivered|priority|headers.x-acquired-count)"),
    ).notable(),
    Accepted(
        "Delivery",
        "If one ack, nack, recover, commit or close affects several consumers, the next messages may go to "
        "other consumers than in RabbitMQ.",
        "Warren applies the whole operation before it delivers. AMQP does not specify the choice.",
    ),
    Accepted(
        "Delivery",
        "When the channel of a quorum queue's single active consumer closes during a takeover by priority, "
        "its messages are requeued. RabbitMQ can leave them unacknowledged.",
        "No consumer could settle those messages.",
    ),
    Accepted(
        "Delivery",
        "A message that waits for a global prefetch limit may be missing from its queue's ready count.",
        "The consumer's node enforces this limit, after the message has left the queue.",
        at("global prefetch after get", "ready in q1", "1", "0"),
    ),
    Accepted(
        "Dead letters",
        "A dead letter reports its failures in earlier queues in `x-delivery-count`, but they do not count "
        "towards the next queue's delivery limit or retry delay. In RabbitMQ they do.",
        "A dead letter queue would otherwise drop a poison message the first time that it is requeued.",
        at("delivery limit of a dead letter", "ready in dead", "0", "1"),
    ).notable(),
    Accepted(
        "Dead letters",
        "When a client republishes a message with its headers, cycle detection restarts: only later "
        "dead-lettering can form a cycle. The counts in `x-death` continue.",
        "Retry loops that read the count keep working.",
        at("republished x-death", "reply.0.headers.x-death.0.count", "l:1", "l:2"),
    ).notable(),
    Accepted(
        "Exchanges",
        "If the last queue leaves a hash ring while the exchange has bindings, they form a new ring.",
        "RabbitMQ drops every message until it restarts.",
        at("empty hash ring", "ready in q1", "0", "1"),
    ),
    Accepted(
        "Dead letters",
        "A dead letter is routed to the keys in `CC` again, but not to those in `BCC`. A dead-letter "
        "routing key removes `CC`.",
        "`BCC` is not stored, and a dead-letter routing key replaces all routing keys.",
        at(ANY, ".*headers.CC of a rerouted dead letter", ANY, NONE),
    ).notable(),
    Accepted(
        "Dead letters",
        "Messages that one nack or one transaction rejects are dead-lettered in the client's order. "
        "RabbitMQ may sort them by priority or by age.",
        "The order is the same as for separate rejections.",
        at("order of rejections", "reply.0.body", "m001", "m002"),
    ),
    Accepted(
        "Streams",
        "A stream returns AMQP 0-9-1 properties unchanged. RabbitMQ sets every `delivery_mode` other than "
        "2 to 1, and turns byte arrays into strings. It drops `cluster_id`, a very long `reply_to`, and "
        "tables and arrays in headers without the prefix `x-`. A decimal header closes its connection.",
        "RabbitMQ converts the message to AMQP 1.0 and back.",
        at(ANY, "stream consumer .*.delivery_mode", "1", f"0|3|{NONE}"),
        at(ANY, "stream consumer .*.cluster_id", NONE),
        at(ANY, "stream consumer .*.reply_to", NONE, ".* 255 bytes.*"),
        at(ANY, r"stream consumer .*.headers.\w+", NONE, r"[\[{].*"),
        Match(
            ".*stream consumer .*.headers.*",
            "S:.*",
            "x:.*",
            when=lambda found: found.rabbitmq[1:] == found.warren[1:],
        ),
        at("decimal in a stream", "reply", CRASH, NONE),
        at("decimal in a stream", "confirm 1/1", NONE, ".*basic.ack.*"),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "An unknown method, or a malformed table or content header, closes the connection with 501, 502 or "
        "503. RabbitMQ sends 541 or only closes the socket.",
        "RabbitMQ's response is the result of a crash.",
        reply("(frame|content) .*", CRASH, "connection.close 50[123] .*"),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "A client that sends `basic.deliver` or `basic.return` gets 503 at once. RabbitMQ waits for the "
        "content first.",
        "Only a server may send these methods.",
        reply("frame server_method_(deliver|return)", "connection.close 505 .*", "connection.close 503 .*"),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "A `basic.cancel-ok` for an unknown consumer is ignored. RabbitMQ closes the connection with 541.",
        "RabbitMQ's response is the result of a crash.",
        at("frame cancel_ok", "reply", CRASH, NONE),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "Binding `amq.rabbitmq.reply-to` fails with 403. RabbitMQ reports 404.",
        "The error names the cause.",
        reply("bind reply-to", "channel.close 404 .*", "channel.close 403 .*"),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "The error texts for `basic.credit`, and for `basic.get` on a quorum queue with a single active "
        "consumer, differ slightly. The reply codes are the same.",
        "Warren adds the method's number, and omits Erlang syntax.",
        reply("frame credit", *["connection.close 503 .*"] * 2),
        reply("basic.get", 'channel.close 405 .* by <<"quorum">> .*', "channel.close 405 .* by quorum .*"),
    ),
    Accepted(
        "Queues",
        "Classic queues support consumer timeouts and delayed retries. RabbitMQ refuses these arguments "
        "for them.",
        "Both queue types share one engine.",
        reply(
            "(declare|consume) classic x-(consumer-timeout|delayed-retry-.*)=.*",
            OTHER_TYPE,
            f"{OK}|{INVALID}",
        ),
    ),
    Accepted(
        "Queues",
        "An invalid value for an `x-delayed-retry-*` argument is refused. RabbitMQ ignores it.",
        "A typing error would disable the backoff without a warning.",
        reply(
            "declare quorum x-delayed-retry-(type=(?!'all'|'disabled')|(min|max)=(?![0-9]+])).*", OK, INVALID
        ),
    ).notable(),
    Accepted(
        "Queues",
        "An empty or `undefined` `x-queue-type` counts as absent when a queue is redeclared. RabbitMQ "
        "compares the text.",
        "Both brokers treat it as absent in the first declaration.",
        reply(r"redeclare \w+ x-queue-type=''", INEQUIVALENT, f"{OK}|{INEQUIVALENT}"),
    ),
    Accepted(
        "Exchanges",
        "Declaring an `x-jms-topic` exchange fails with 406.",
        "JMS topic selectors are not supported.",
        reply("exchange x-jms-topic ", OK, "channel.close 406 .*"),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "The error for an inequivalent `x-max-age` quotes the declared value. RabbitMQ converts it to "
        "milliseconds.",
        "The client can recognize its own value.",
        reply("redeclare stream .*", *[f"{INEQUIVALENT}'x-max-age'.*"] * 2),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "An `x-stream-offset` of the wrong type closes the channel with 406, and an `x-stream-filter` may "
        "contain values that are not strings. RabbitMQ closes the connection with 541.",
        "RabbitMQ's response is the result of a crash.",
        reply("consume stream x-stream-offset=.*", CRASH, INVALID),
        reply("consume stream x-stream-filter=.*", CRASH, OK),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "Redeclaring a queue with an argument changed to void, a decimal, a table or an array closes the "
        "channel with 406. RabbitMQ closes the connection with 541, or prints the value differently.",
        "RabbitMQ fails to format such values.",
        reply(r"redeclare .*=(None|Typed.tag=b'D'|[\[{]).*", f"{CRASH}|{INEQUIVALENT}", INEQUIVALENT),
    ),
    Accepted(
        "AMQP 0-9-1 errors",
        "Error texts quote a binding key in UTF-8. RabbitMQ encodes some keys twice.",
        "The client can recognize its own key.",
        Match(
            ".*bind..reply.0",
            when=lambda found: found.rabbitmq == str(found.warren).encode().decode("latin-1"),
        ),
    ),
    Accepted(
        "Delivery",
        "When a channel closes, the messages that it fetched from a quorum queue with `basic.get` keep "
        "their order. RabbitMQ requeues delivery tag 10 before 9.",
        "Publishing order is preserved.",
        at("requeue of gets", "reply.0.body", "m010", "m009"),
    ),
    Accepted(
        "Delivery",
        "If a consumer leaves while it waits to take over a quorum queue by priority, the single active "
        "consumer resumes at once. In RabbitMQ it stays paused.",
        "No takeover is pending any more.",
        at("cancelled takeover", "ready in q1", "1", "0"),
        at("cancelled takeover", "quorum consumer c1", NONE, ".*m004.*"),
    ),
]
