//! The table of queue arguments and policy keys.

use super::Merge::{First, Max, Min, MinFraction, MinOrNone, MinOrZero, Second};
use super::Origin::{Plugin, PluginOption, RabbitMq};
use super::QueueKind::{self, Classic, Quorum, Stream};
use super::Value::{
    self, Age, Anything, Boolean, GroupBy, Integer, NonEmptyText, Number, OneOf, QueueType, Rate, Size, Text,
    Ttl, Version,
};
use super::builder::{extension, original, policy_only, row};
use super::{Argument, QueueKinds};
use crate::Feature::{Parking, PlacementTags};
use crate::log_format::{DEDUPLICATION_POLICIES, GROUPS, RELEASE_0_3};

const ALL: QueueKinds = &QueueKind::ALL;
const QUEUES: QueueKinds = &[Classic, Quorum];
const CLASSIC: QueueKinds = &[Classic];
const QUORUM: QueueKinds = &[Quorum];
const STREAM: QueueKinds = &[Stream];

const COUNT: Value = Integer(0, i64::MAX);
const POSITIVE: Value = Integer(1, i64::MAX);
const OVERFLOW: Value = OneOf(&["drop-head", "reject-publish", "reject-publish-dlx"], "invalid_overflow");
const STRATEGY: Value = OneOf(&["at-most-once", "at-least-once"], "invalid_dlx_strategy");
const RETRY_TYPE: Value = OneOf(&["disabled", "all", "failed", "returned"], "invalid_delayed_retry_type");
const LOCATOR: Value = OneOf(
    &["client-local", "balanced", "random", "least-leaders", "min-masters"],
    "invalid_queue_locator_arg",
);
const ON_FAILURE: Value = OneOf(&["continue", "hold"], "expected continue or hold");
const SCOPE: Value = OneOf(&["window", "queue"], "invalid_deduplication_scope");
const PROMOTION: Value = OneOf(&["always", "when-synced"], "");

/// All queue arguments and policy keys, in the order in which a declaration's arguments are checked.
#[rustfmt::skip]
pub static ARGUMENTS: &[Argument] = &[
    original("x-expires", Ttl(1), QUEUES)
        .policy("queue expiry", Min).operator(Min)
        .effect("The queue is deleted after it has been unused for this many milliseconds. A policy that sets or \
                 changes the value restarts the timer"),
    original("x-message-ttl", Ttl(0), QUEUES)
        .policy("message TTL", Min).operator(Min)
        .effect("Messages expire after this many milliseconds. If a message's `expiration` is lower, that applies"),
    original("x-dead-letter-exchange", Text, QUEUES)
        .policy("dead letter exchange name", First)
        .effect("Exchange that receives [dead letters](#dead-lettering)"),
    original("x-dead-letter-routing-key", Text, QUEUES).requires("x-dead-letter-exchange")
        .policy("dead letter routing key", First)
        .effect("Replaces the routing key of dead letters"),
    original("x-dead-letter-strategy", STRATEGY, QUORUM)
        .policy("dead letter strategy", First)
        .effect("`at-most-once` (default) or `at-least-once`, which retries a dead letter until its queues \
                 take it"),
    original("x-max-length", COUNT, QUEUES)
        .policy("maximum length", Min).operator(Min)
        .effect("Maximum number of ready messages"),
    original("x-max-length-bytes", COUNT, ALL)
        .policy("maximum length in bytes", Min).wins_on(Stream).operator(Min)
        .effect("Maximum total body size of the ready messages. A stream discards its oldest messages"),
    original("x-max-in-memory-length", COUNT, QUORUM)
        .policy("maximum length in memory", Min).operator(Min),
    original("x-max-in-memory-bytes", COUNT, QUORUM)
        .policy("maximum length in memory in bytes", Min).operator(Min),
    original("x-max-priority", Integer(0, 255), CLASSIC)
        .effect("Highest priority, up to 255. The default priority is 0"),
    original("x-overflow", OVERFLOW, QUEUES)
        .policy("overflow value", First).wins_on(Quorum).operator(First)
        .effect("Behaviour at a length limit: `drop-head` (default) drops the oldest message, and `reject-publish` \
                 nacks the new one. On classic queues, `reject-publish-dlx` also dead-letters it"),
    row(RabbitMq, "x-queue-mode", OneOf(&["default", "lazy"], ""), CLASSIC).unchecked()
        .policy("queue mode", First),
    original("x-queue-version", Version, CLASSIC)
        .policy("queue version", First).stored(Integer(1, 2)).reach(ALL).operator(First),
    original("x-single-active-consumer", Boolean, QUEUES)
        .effect("If `true`, one consumer at a time receives messages, and another takes over when it leaves"),
    original("x-queue-type", QueueType, ALL)
        .effect("The queue's [type](#types)"),
    original("x-max-age", Age, STREAM)
        .policy("max age", Second)
        .effect("Retention period, such as `7D`. The units are `Y`, `M`, `D`, `h`, `m` and `s`"),
    original("x-stream-max-segment-size-bytes", Size(0, 3_000_000_000, "Exceeded max value"), STREAM)
        .policy("segment size", Second),
    original("x-stream-filter-size-bytes", Size(16, 255, "Invalid value"), STREAM)
        .policy("filter size. Valid range is 16-255", Second).reach(ALL),
    original("x-initial-cluster-size", POSITIVE, STREAM)
        .policy("cluster size", Second).stored(COUNT)
        .effect("The [number of replicas](../changes/replicas.md), if that is more than the cluster's"),
    original("x-quorum-initial-group-size", POSITIVE, QUORUM)
        .effect("The [number of replicas](../changes/replicas.md), if that is more than the cluster's"),
    row(RabbitMq, "x-delivery-limit", Integer(i64::MIN, i64::MAX), QUORUM).unchecked()
        .policy("delivery limit", MinOrNone).operator(MinOrNone)
        .effect("Maximum number of redeliveries after [failures](#retries); -1 disables the limit"),
    row(RabbitMq, "x-queue-master-locator", Text, CLASSIC).unchecked().no_header()
        .policy("master locator", First).legacy_reach(ALL).operator(First).no_legacy_operator(),
    original("x-queue-leader-locator", LOCATOR, ALL)
        .policy("queue leader locator value", Second),
    // Replicas belong to shards, which are spread across the nodes' zones.
    row(RabbitMq, "x-member-placement-tag", NonEmptyText("invalid_member_placement_tag_arg"), QUORUM)
        .policy("member-placement-tag value", Second).reach(ALL).legacy_reach(ALL).operator(First)
        .key_needs(PlacementTags.log_format()),
    original("x-consumer-disconnected-timeout", COUNT, QUORUM)
        .policy("consumer disconnected timeout", Min).reach(ALL),
    original("x-consumer-timeout", COUNT, QUEUES).extended_to(Classic)
        .policy("consumer timeout", Min).reach(ALL)
        .effect("A delivery that stays unacknowledged for this many milliseconds is requeued; 0 disables the timeout"),

    row(Plugin, "x-message-deduplication", Boolean, QUEUES)
        .policy("boolean", Second).keeps_prefix().reach(ALL).key_needs(DEDUPLICATION_POLICIES)
        .effect("If `true`, the queue [drops duplicates](deduplication.md)"),
    row(PluginOption, "x-deduplication-header", Text, QUEUES),
    row(PluginOption, "x-deduplication-scope", SCOPE, QUEUES)
        .policy("deduplication scope", First).key_needs(DEDUPLICATION_POLICIES),
    row(PluginOption, "x-default-deduplication-scope", SCOPE, QUEUES).no_header(),
    // The leader keeps the keys in memory.
    row(PluginOption, "x-cache-size", Integer(1, 1_000_000), QUEUES)
        .policy("cache size", First).keeps_prefix().reach(ALL).key_needs(DEDUPLICATION_POLICIES),
    row(PluginOption, "x-cache-ttl", Ttl(1), QUEUES)
        .policy("cache TTL", First).keeps_prefix().reach(ALL).key_needs(DEDUPLICATION_POLICIES),
    policy_only("x-cache-persistence", "cache persistence", OneOf(&["disk", "memory"], ""), ALL)
        .key_needs(DEDUPLICATION_POLICIES),

    extension("x-group-by", GroupBy, QUEUES, GROUPS).conflicts_with("x-max-priority")
        .policy("group key source", First)
        .effect("Source of a message's [group key](message-groups.md#groups): `routing-key`, `header:NAME` or \
                 `property:NAME`"),
    extension("x-group-concurrency", Integer(0, u32::MAX as i64), QUEUES, GROUPS).requires("x-group-by")
        .policy("group concurrency", MinOrZero).operator(MinOrZero)
        .effect("Maximum number of unacknowledged messages per group. The default of 1 keeps strict order; 0 is \
                 unlimited"),
    extension("x-group-rate", Rate, QUEUES, GROUPS).requires("x-group-by")
        .policy("group rate", MinFraction).operator(MinFraction)
        .effect("Maximum deliveries per second for each group"),
    extension("x-group-max-length", COUNT, QUEUES, GROUPS).requires("x-group-by")
        .policy("maximum group length", Min).operator(Min)
        .effect("Maximum number of ready messages per group"),
    extension("x-group-on-failure", ON_FAILURE, QUEUES, GROUPS).requires("x-group-by")
        .policy("group failure mode", First)
        .effect("What a group does after a message fails: `continue`, or `hold` until an operator resumes it"),
    extension("x-delivery-rate", Rate, QUEUES, GROUPS)
        .policy("delivery rate", MinFraction).operator(MinFraction)
        .effect("Maximum [deliveries per second](message-groups.md#rate-limits) for the whole queue"),
    extension("x-message-keys", Boolean, QUEUES, GROUPS).conflicts_with("x-message-deduplication")
        .policy("message keys flag", First)
        .effect("If `true`, publishers can [replace and cancel](message-groups.md#message-keys) waiting messages"),
    extension("x-delayed-retry-multiplier", Number(1.0, 1000.0), QUEUES, GROUPS).requires("x-delayed-retry-min")
        .policy("delayed retry multiplier", MinFraction).operator(First)
        .effect("Factor by which the [retry delay](message-groups.md#retries) grows with each attempt, from 1 to 1000"),
    extension("x-delayed-retry-jitter", Number(0.0, 1.0), QUEUES, GROUPS).requires("x-delayed-retry-min")
        .policy("delayed retry jitter", MinFraction).operator(First)
        .effect("Maximum fraction by which a retry delay is randomly shortened, from 0 to 1"),
    extension("x-history-ttl", Ttl(0), QUEUES, RELEASE_0_3)
        .policy("history TTL", Min).operator(Min)
        .effect("Milliseconds for which a durable queue keeps a removed message in its [history](../reference/history.md); 0 keeps \
                 none"),
    extension("x-history-max-bytes", POSITIVE, QUEUES, RELEASE_0_3)
        .policy("maximum history size", Min).operator(Min)
        .effect("Maximum total body size of the history. The default is 1 GiB"),
    extension("x-parked-ttl", Ttl(0), QUEUES, Parking.log_format())
        .policy("TTL of parked messages", Min).operator(Min)
        .effect("Milliseconds after which a [parked](#dead-lettering) message is erased. By default it never is"),
    extension("x-parked-max-bytes", POSITIVE, QUEUES, Parking.log_format())
        .policy("maximum size of parked messages", Min).operator(Min)
        .effect("Maximum total body size of the parked messages. By default there is no limit"),

    row(RabbitMq, "x-delayed-retry-type", RETRY_TYPE, QUEUES).extended_to(Classic)
        .policy("delayed retry type", Second).reach(ALL).legacy_reach(QUORUM).operator(First)
        .effect("The redeliveries that are [delayed](#retries): `failed`, `returned`, `all` or `disabled`"),
    row(RabbitMq, "x-delayed-retry-min", COUNT, QUEUES).extended_to(Classic)
        .policy("delayed retry minimum", Min).reach(ALL).legacy_reach(QUORUM).operator(Max)
        .effect("Delay before the first retry, in milliseconds"),
    row(RabbitMq, "x-delayed-retry-max", COUNT, QUEUES).extended_to(Classic)
        .policy("delayed retry maximum", Min).reach(ALL).legacy_reach(QUORUM).operator(Min)
        .effect("Maximum retry delay, in milliseconds"),

    policy_only("alternate-exchange", "alternate exchange name", Text, ALL)
        .effect("Exchange that receives unroutable messages"),
    policy_only("target-group-size", "target group size", POSITIVE, QUORUM).operator(Max)
        .effect("The [number of replicas](../changes/replicas.md), if that is more than the cluster's"),
    policy_only("federation-upstream", "upstream", Text, ALL),
    policy_only("federation-upstream-set", "upstream set", Text, ALL),
    policy_only("federation-upstream-pattern", "upstream pattern", Text, ALL),
    // RabbitMQ 3's keys for mirroring are accepted so that its definitions can be imported.
    policy_only("ha-mode", "mirroring mode", OneOf(&["all", "exactly", "nodes"], ""), CLASSIC).legacy_reach(ALL),
    policy_only("ha-params", "mirroring parameter", Anything, CLASSIC).legacy_reach(ALL),
    policy_only("ha-sync-mode", "synchronisation mode", OneOf(&["manual", "automatic"], ""), CLASSIC)
        .legacy_reach(ALL),
    policy_only("ha-sync-batch-size", "synchronisation batch size", POSITIVE, ALL),
    policy_only("ha-promote-on-shutdown", "promotion", PROMOTION, CLASSIC).legacy_reach(ALL),
    policy_only("ha-promote-on-failure", "promotion", PROMOTION, CLASSIC).legacy_reach(ALL),
];
