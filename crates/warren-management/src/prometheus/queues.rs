//! The metrics of the queues that this node leads, summed or for each queue.

use warren_broker::admin::{
    DeathsByReason, Detail, NodeMetrics, QueueCounters, QueueInfo, Totals, TotalsByType,
};

use super::global::{
    DELIVERED_AUTO_ACK, DELIVERED_MANUAL_ACK, FETCHED_AUTO_ACK, FETCHED_MANUAL_ACK, GET_EMPTY,
};
use super::selection::Selection;
use super::{CONSUMERS_HELP, Page, escape_label, message_age};
use crate::queue_type::queue_type;

type Counter = (&'static str, &'static str, fn(QueueCounters) -> u64);

const DELIVERY_COUNTERS: [Counter; 7] = [
    ("get_ack", FETCHED_MANUAL_ACK, |counters| counters.get),
    ("get", FETCHED_AUTO_ACK, |counters| counters.get_no_ack),
    ("messages_delivered_ack", DELIVERED_MANUAL_ACK, |counters| counters.deliver),
    ("messages_delivered", DELIVERED_AUTO_ACK, |counters| counters.deliver_no_ack),
    ("messages_redelivered", "Messages redelivered.", |counters| counters.redeliver),
    ("messages_acked", "Messages acknowledged by consumers.", |counters| counters.ack),
    ("get_empty", GET_EMPTY, |counters| counters.get_empty),
];

const DUPLICATES: &str = "queue_messages_deduplicated_total";
const DUPLICATES_HELP: &str = "Messages that deduplication confirmed and dropped.";

const LOADED: [&str; 2] = ["queue_messages_ram", "queue_messages_ready_ram"];
const LOADED_HELP: &str = "Messages cached in memory.";
const LOADED_BYTES: [&str; 2] = ["queue_messages_ram_bytes", "queue_process_memory_bytes"];
const LOADED_BYTES_HELP: &str = "Body bytes of the messages cached in memory.";
const PERSISTENT_HELP: &str = "Messages stored on disk.";
const CAPACITY_HELP: &str = "The fraction of time in which consumers could accept a message.";

/// Writes the queue metrics, summed over the queues that this node leads.
pub(super) fn write_totals(page: &mut Page, figures: &NodeMetrics, consumers: u64) {
    let Totals {
        ready,
        unacked,
        delayed,
        retrying,
        ready_bytes,
        unacked_bytes,
        counted,
        loaded,
        loaded_bytes,
        capacity,
        ..
    } = figures.totals.all();
    let help = "Messages published to queues.";
    page.single("rabbitmq_queue_messages_published_total", help, counted.publish);
    page.single(&format!("warren_{DUPLICATES}"), DUPLICATES_HELP, counted.duplicate);
    page.dual_prefix_gauge(
        "queue_messages",
        "Messages in queues that this node leads.",
        ready + unacked + retrying,
    );
    page.dual_prefix_gauge("queue_messages_ready", "Messages ready for delivery.", ready);
    page.dual_prefix_gauge("queue_messages_unacked", "Messages delivered but not yet acknowledged.", unacked);
    page.gauge("warren_queue_messages_delayed", "Delayed messages that are not due yet.", delayed);
    page.dual_prefix_gauge("queue_messages_ready_bytes", "Body bytes of ready messages.", ready_bytes);
    page.dual_prefix_gauge(
        "queue_messages_unacked_bytes",
        "Body bytes of unacknowledged messages.",
        unacked_bytes,
    );
    let bytes = ready_bytes.saturating_add(unacked_bytes);
    page.gauge("rabbitmq_queue_messages_bytes", "Body bytes of ready and unacknowledged messages.", bytes);
    page.gauge("rabbitmq_queue_consumers", CONSUMERS_HELP, consumers);
    for name in LOADED {
        page.gauge(&format!("rabbitmq_{name}"), LOADED_HELP, loaded);
    }
    for name in LOADED_BYTES {
        page.gauge(&format!("rabbitmq_{name}"), LOADED_BYTES_HELP, loaded_bytes);
    }
    let persistent = (ready + unacked + retrying)
        .saturating_sub(figures.transient.ready + figures.transient.unacked + figures.transient.retrying);
    page.gauge("rabbitmq_queue_messages_persistent", PERSISTENT_HELP, persistent);
    page.single("rabbitmq_queue_consumer_utilisation", CAPACITY_HELP, fraction(capacity));
    for (name, help, of) in DELIVERY_COUNTERS {
        page.single(&format!("rabbitmq_queue_{name}_total"), help, of(counted));
    }
}

/// Writes the counters of messages that left their queues without being consumed.
pub(super) fn write_dead_letters(page: &mut Page, totals: &TotalsByType) {
    let labels =
        |kind, strategy| format!("queue_type=\"rabbit_{kind}_queue\",dead_letter_strategy=\"{strategy}\"");
    let types = [("classic", totals.classic.deaths), ("quorum", totals.quorum.deaths)];
    type Getter = fn(DeathsByReason) -> u64;
    let reasons: [(&str, &str, Getter); 4] = [
        ("rejected", "a consumer rejected them", |deaths| deaths.rejected),
        ("expired", "they expired", |deaths| deaths.expired),
        ("maxlen", "of a length limit", |deaths| deaths.max_length),
        ("delivery_limit", "of a delivery limit", |deaths| deaths.delivery_limit),
    ];
    for (name, cause, of) in reasons {
        let rows = types.into_iter().flat_map(|(kind, deaths)| {
            [
                (labels(kind, "disabled"), of(deaths.disabled)),
                (labels(kind, "at_most_once"), of(deaths.at_most_once)),
                (labels(kind, "at_least_once"), of(deaths.at_least_once)),
            ]
        });
        let help = format!("Messages dead-lettered or dropped because {cause}.");
        page.rows(&format!("rabbitmq_global_messages_dead_lettered_{name}_total"), &help, rows);
    }
    let rows = types.into_iter().map(|(kind, deaths)| (labels(kind, "at_least_once"), deaths.confirmed));
    let help = "At-least-once dead letters that their destination queues have stored.";
    page.rows("rabbitmq_global_messages_dead_lettered_confirmed_total", help, rows);
}

type QueueValue = fn(&QueueInfo) -> Option<u64>;

pub(super) fn write_per_queue(page: &mut Page, prefix: &str, selection: &Selection, queues: &[QueueInfo]) {
    let label = |queue: &QueueInfo| {
        format!("vhost=\"{}\",queue=\"{}\"", escape_label(&queue.spec.vhost), escape_label(&queue.spec.name))
    };
    let mut write = |name: &str, help: &str, of: QueueValue| {
        let rows = queues.iter().filter_map(|queue| Some((label(queue), of(queue)?)));
        page.rows(&format!("{prefix}_{name}"), help, rows);
    };
    if selection.has("queue_coarse_metrics") {
        write("queue_messages_ready", "Messages ready for delivery.", |queue| queue.ready);
        let unacked = "Messages delivered but not yet acknowledged.";
        write("queue_messages_unacked", unacked, |queue| queue.unacked);
        write("queue_messages", "Ready, unacknowledged and retrying messages.", QueueInfo::messages);
    }
    if selection.has_any(&["queue_consumer_count", "queue_metrics"]) {
        write("queue_consumers", "Consumers of the queue.", |queue| queue.consumers.map(u64::from));
    }
    if selection.has_any(&["queue_metrics", "channel_queue_exchange_metrics"]) {
        let help = "Messages published to the queue.";
        write("queue_messages_published_total", help, |queue| Some(counted_here(queue)?.publish));
    }
    if selection.has("queue_metrics") {
        let ready = "Body bytes of ready messages.";
        write("queue_messages_ready_bytes", ready, |queue| queue.ready_bytes);
        let unacked = "Body bytes of unacknowledged messages.";
        write("queue_messages_unacked_bytes", unacked, |queue| queue.unacked_bytes);
        write("queue_messages_bytes", "Body bytes of ready and unacknowledged messages.", |queue| {
            Some(queue.ready_bytes? + queue.unacked_bytes?)
        });
        for name in LOADED {
            write(name, LOADED_HELP, |queue| Some(queue.detail?.loaded));
        }
        for name in LOADED_BYTES {
            write(name, LOADED_BYTES_HELP, |queue| Some(queue.detail?.loaded_bytes));
        }
        write("queue_messages_persistent", PERSISTENT_HELP, |queue| {
            Some(queue.messages()? * u64::from(queue.spec.durable))
        });
        write("queue_messages_persistent_bytes", "Body bytes of the messages stored on disk.", |queue| {
            Some((queue.ready_bytes? + queue.unacked_bytes?) * u64::from(queue.spec.durable))
        });
        let head = "The timestamp property of the oldest message. Absent if there is none.";
        write("queue_head_message_timestamp", head, |queue| queue.detail?.head_timestamp);
        for name in ["capacity", "utilisation"] {
            let rows = queues.iter().filter_map(|queue| {
                let Detail { capacity, .. } = queue.detail?;
                Some((format!("{{{}}}", label(queue)), fraction(capacity.into())))
            });
            page.formatted_gauge(&format!("{prefix}_queue_consumer_{name}"), CAPACITY_HELP, rows);
        }
        let own_prefix = prefix.replace("rabbitmq", "warren");
        message_age::write_per_queue(page, &own_prefix, queues, label);
        let shards = queues.iter().filter_map(|queue| Some((label(queue), queue.shard()?.0.into())));
        page.rows(
            &format!("{own_prefix}_queue_shard"),
            "The number of the shard that stores the queue.",
            shards,
        );
        // Most queues do not deduplicate, and need no series for it.
        let duplicates = |queue| Some(counted_here(queue)?.duplicate).filter(|count| *count > 0);
        let rows = queues.iter().filter_map(|queue| Some((label(queue), duplicates(queue)?)));
        page.rows(&format!("{own_prefix}_{DUPLICATES}"), DUPLICATES_HELP, rows);
    }
    // Dashboards join each of these families with the info metric.
    if selection.has_any(&["queue_metrics", "queue_coarse_metrics", "queue_consumer_count"]) {
        let rows = queues.iter().map(|queue| {
            let kind = format!("rabbit_{}_queue", queue_type(&queue.spec));
            (format!("{},queue_type=\"{}\",membership=\"leader\"", label(queue), escape_label(&kind)), 1)
        });
        page.rows(&format!("{prefix}_queue_info"), "1 for each queue.", rows);
    }
    if selection.has("queue_delivery_metrics") {
        for (name, help, of) in DELIVERY_COUNTERS {
            page.rows(
                &format!("{prefix}_queue_{name}_total"),
                help,
                queues.iter().filter_map(|queue| Some((label(queue), of(counted_here(queue)?)))),
            );
        }
    }
}

/// Returns the current leader's part of a queue's counters. Series are per node, so a sum of rates would otherwise
/// count the rest twice when a shard returns to a node.
fn counted_here(queue: &QueueInfo) -> Option<QueueCounters> {
    Some(queue.total?.since(queue.inherited))
}

fn fraction(thousandths: u64) -> String {
    (thousandths as f64 / 1000.0).to_string()
}
