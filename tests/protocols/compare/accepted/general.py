"""Differences that no case observes, such as missing features and behaviour during failures."""

from . import Accepted

ACCEPTED = [
    Accepted(
        "Not supported",
        "Encryption at rest",
        "Use an encrypted volume.",
    ).notable(),
    Accepted(
        "Not supported",
        "Deduplicating exchanges",
        "[Queues can deduplicate](../applications/deduplication.md) instead.",
    ).notable(),
    Accepted(
        "Not supported",
        "JMS topic selectors: the `rabbitmq_jms_topic_exchange` plugin and its exchange type `x-jms-topic`",
        "The JMS client sends selectors as Erlang terms, which Warren does not evaluate.",
    ).notable(),
    Accepted(
        "Not supported",
        "The `rabbitmq_top` plugin",
        "It lists Erlang processes and ETS tables.",
    ).notable(),
    Accepted(
        "Not supported",
        "The `rabbitmq_tracing` plugin",
        "Warren does not write traced messages to files on the node.",
    ).notable(),
    Accepted(
        "Queues",
        "`classic` and `quorum` queues share one engine, which replicates every durable queue. The type "
        "determines which arguments are accepted and which headers redelivered messages carry.",
        "Every durable queue survives the loss of a node.",
    ).notable(),
    Accepted(
        "Queues",
        "A durable queue stores all its messages on disk, regardless of their `delivery_mode`.",
        "A confirm has the same meaning for every message.",
    ).notable(),
    Accepted(
        "Queues",
        "Redeclaring a queue resets the `x-expires` timer for every queue type.",
        "A client that declares a queue is about to use it.",
    ).notable(),
    Accepted(
        "Queues",
        "A message expires on time wherever it is in the queue, not only at the head.",
        "A message with a long TTL does not delay the dead letters behind it.",
    ).notable(),
    Accepted(
        "Queues",
        "A priority queue delivers the highest priority in a burst first, even to a waiting consumer.",
        "The messages of a burst are committed together.",
    ).notable(),
    Accepted(
        "Queues",
        "Stream retention removes individual messages or chunks, not whole segments.",
        "A limit applies exactly, regardless of the segment size.",
    ),
    Accepted(
        "Delivery",
        "After a leader change, messages that were never delivered may be [flagged "
        "`redelivered`](../applications/guarantees.md#the-redelivered-flag).",
        "The leader records deliveries ahead in batches, which saves a disk write per delivery.",
    ).notable(),
    Accepted(
        "Delivery",
        "When a consumer's node stops responding, its unacknowledged messages are requeued after 3 s; "
        "RabbitMQ waits 60 s. If you use a single message as a lock, hold it for less than that or add "
        "[fencing](../applications/message-groups.md#fencing).",
        "Processing resumes quickly after a node failure.",
    ).notable(),
    Accepted(
        "Dead letters",
        "With the `at-least-once` strategy, a message that is unroutable or would form a cycle is retried, "
        "also without `reject-publish`. With that, it counts towards the queue length.",
        "The strategy promises not to lose a dead letter.",
    ).notable(),
    Accepted(
        "Dead letters",
        "The copy that `reject-publish-dlx` makes is sent at most once. A dead letter may be published twice "
        "if the leader failed while its copy was in flight. Expired messages may be dead-lettered twice "
        "if a leader was paused.",
        "The source queue and the target queue may be in different shards.",
    ).notable(),
    Accepted(
        "Dead letters",
        "A durable queue parks a message that it can neither deliver nor dead-letter. A transient one drops "
        "it, which is logged and counted "
        "(`warren_dead_letters_dropped_circle_total`, `..._unroutable_total`, "
        "`..._refused_total`, `warren_messages_dropped_undeliverable_total`).",
        "An operator can detect the loss.",
    ),
    Accepted(
        "Publishing",
        "A publish that is routed to queues in several shards is atomic only within each shard.",
        "Each shard has its own Raft log.",
    ).notable(),
    Accepted(
        "Publishing",
        "A delayed message (`x-delayed-message`) goes to the queues that were bound when it was "
        "published. Once confirmed, it is enqueued even if a queue with `reject-publish` has filled up. "
        "It is routed when it is due only if it reached no queue.",
        "The message is stored and replicated in its target queues while it waits.",
    ).notable(),
    Accepted(
        "Publishing",
        "A published message with a future `x-opt-delivery-time` is "
        "[scheduled](../applications/message-groups.md#scheduled-messages) on every queue type. "
        "RabbitMQ 4.3 delivers it at once.",
        "Scheduling is a Warren feature that uses the same annotation.",
    ).notable(),
    Accepted(
        "Publishing",
        "A resource alarm blocks only the publishers that depend on the affected node "
        '([operating.md](../reference/operating.md#unhealthy-nodes)). Set `alarm_scope = "cluster"` '
        "to block all publishers, as RabbitMQ does.",
        "One unhealthy node does not stop the cluster.",
    ).notable(),
    Accepted(
        "Reported version",
        "Warren reports version 4.3.5 to clients, and some clients adapt to it. From 4.0 on, kombu stops "
        "using a global prefetch, so Celery's due tasks wait behind tasks with an ETA. Set "
        '`announced_version = "3.13.7"` to avoid that. The HTTP API always reports 4.3.5.',
        "Clients select features by the version.",
    ).notable(),
    Accepted(
        "HTTP API",
        "Historical samples come from the queried node, and are reset when it restarts.",
        "Samples are kept in memory.",
    ).notable(),
    Accepted(
        "HTTP API",
        "A node's memory is reported in a single category.",
        "RabbitMQ's categories describe the Erlang VM.",
    ),
    Accepted(
        "HTTP API",
        "A definitions import that would change a `protected` user is refused.",
        "An import must not bypass the protection.",
    ),
    Accepted(
        "STOMP",
        "`/queue/q` uses an existing queue even if it was declared with other arguments. RabbitMQ closes "
        "the connection.",
        "STOMP clients can use queues that other clients declared.",
    ).notable(),
    Accepted(
        "STOMP",
        "A message that a queue rejects gets an ERROR with its `receipt-id`. RabbitMQ closes the connection.",
        "The client can identify the rejected message.",
    ).notable(),
    Accepted(
        "STOMP",
        "The receipts for COMMIT and DISCONNECT wait until all messages sent before them are stored.",
        "A receipt means that the messages are safe.",
    ).notable(),
    Accepted(
        "STOMP",
        "BEGIN for an open transaction is an error. RabbitMQ discards the transaction's content.",
        "Messages are not discarded silently.",
    ).notable(),
    Accepted(
        "STOMP",
        "Any `%HH` in a destination is decoded, not only `%2F`.",
        "A destination can name any queue or exchange.",
    ).notable(),
    Accepted(
        "STOMP",
        "A malformed frame gets an ERROR before the connection closes. RabbitMQ closes it silently.",
        "The client learns the cause.",
    ),
    Accepted(
        "STOMP",
        "The consumer timeout cancels the consumer but keeps the connection open.",
        "The connection's other subscriptions continue.",
    ).notable(),
    Accepted(
        "STOMP",
        "An idle WebSocket client is pinged instead of closed after 60 s. Bodies that are not UTF-8 are "
        "sent in binary messages.",
        "Idle subscribers stay connected, and WebSocket text messages must be UTF-8.",
    ),
    Accepted(
        "Streams",
        "The stream protocol's metadata gives the [address of the queried node](../applications/streams.md) "
        "for the leader and for every replica. RabbitMQ gives each member's own address.",
        "Every node serves every stream, so a plain TCP load balancer is enough.",
    ),
]
