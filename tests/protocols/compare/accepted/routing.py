"""Accepted differences in policies and hash exchanges."""

from . import Accepted, Match

ACCEPTED = [
    Accepted(
        "Policies",
        "A policy may have a retry delay or `max-age` of 0, `queue-leader-locator: min-masters`, or an "
        "invalid `queue-master-locator` or `federation-upstream-pattern`. RabbitMQ refuses these values.",
        "Earlier releases of Warren accept them.",
        Match(r'delayed-retry-(min|max)=0|max-age="0s"|queue-leader-locator="min-masters"', "refused"),
        Match(r'(queue-master-locator|federation-upstream-pattern)="\?"', "refused"),
    ),
    Accepted(
        "Policies",
        "A policy may have `ha-*` keys, which RabbitMQ 4 refuses. They select queue types as in RabbitMQ 3.",
        "Definitions from RabbitMQ 3 can be imported.",
    ),
    Accepted(
        "Policies",
        "A policy from an earlier release keeps its [legacy reach](../reference/upgrading.md#legacy-reach) "
        "until it is set again.",
        "An upgrade must not delete messages.",
    ),
    Accepted(
        "Policies",
        r"Patterns match characters, not bytes, and `\d`, `\s` and `(?i)` cover Unicode. In permissions, so "
        r"do `\w` and `\b`, and `\Q…\E` is refused.",
        "Warren uses Rust's regular expressions, and translates PCRE's syntax only for policies.",
    ).notable(),
    Accepted(
        "Exchanges",
        "A [hash exchange](../reference/upgrading.md#legacy-hash-exchanges) from an earlier release "
        "keeps its algorithm.",
        "Moving a key to another queue would break the order of its messages.",
    ),
    Accepted(
        "Exchanges",
        "A queue that has left a hash ring, because one of its two bindings was removed, stays out after a "
        "restart. RabbitMQ then adds it again.",
        "A restart must not move keys.",
    ),
    Accepted(
        "Exchanges",
        "If the header in `hash-header` is a table, its entries are hashed in the order of their names. "
        "RabbitMQ uses the order in which the client sent them.",
        "A field table has no defined order.",
    ).notable(),
]
