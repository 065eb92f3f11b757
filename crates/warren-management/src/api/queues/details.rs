//! The memory, storage and consumer statistics of a queue. Erlang-specific statistics are reported as 0.

use warren_api::{DeliveryWait, GarbageCollection, Queue, Rate};
use warren_broker::admin::{DeliveryWaits, Detail, QueueInfo};
use warren_types::dates::DateFormat;

use crate::stats::age_ms;

/// The time without traffic after which a queue or a channel is reported as idle.
const IDLE_AFTER_MS: u64 = 5000;

/// Fills in the statistics, unless the queue's leader did not respond.
pub(crate) fn add(described: &mut Queue, queue: &QueueInfo) {
    let (Some(detail), Some(ready), Some(messages)) = (queue.detail, queue.ready, queue.messages()) else {
        return;
    };
    let Detail {
        loaded,
        loaded_bytes,
        capacity,
        head_timestamp,
        active_at,
        oldest_ready_at,
        groups,
        ungrouped,
        dead_letters,
        retrying,
        held_groups,
        held,
        parked,
        evicted,
        waits,
        ..
    } = detail;
    let ready_bytes = queue.ready_bytes.unwrap_or_default();
    let bytes = ready_bytes.saturating_add(queue.unacked_bytes.unwrap_or_default());
    // Every message of a durable queue is stored, whatever its delivery mode.
    let (persistent, persistent_bytes) = if queue.spec.durable { (messages, bytes) } else { (0, 0) };
    described.memory = Some(loaded_bytes);
    described.messages_ram = Some(loaded);
    described.messages_ready_ram = Some(loaded);
    described.messages_unacknowledged_ram = Some(0);
    described.messages_persistent = Some(persistent);
    described.messages_paged_out = Some(ready.saturating_sub(loaded));
    described.message_bytes_ram = Some(loaded_bytes);
    described.message_bytes_persistent = Some(persistent_bytes);
    described.message_bytes_paged_out = Some(ready_bytes.saturating_sub(loaded_bytes));
    described.consumer_capacity = Some(f64::from(capacity) / 1000.0);
    described.consumer_utilisation = described.consumer_capacity;
    described.head_message_timestamp = Some(head_timestamp);
    described.oldest_message_age_ms = age_ms(oldest_ready_at);
    let DeliveryWaits { deliveries, p50_ms, p90_ms, p95_ms, p99_ms, max_ms, .. } = waits;
    described.delivery_wait =
        (deliveries > 0).then_some(DeliveryWait { deliveries, p50_ms, p90_ms, p95_ms, p99_ms, max_ms });
    let is_grouped = queue.group_by.is_some() || held_groups > 0;
    described.groups = is_grouped.then_some(groups);
    described.groups_held = is_grouped.then_some(held_groups);
    described.messages_held = is_grouped.then_some(held);
    described.messages_ungrouped = is_grouped.then_some(ungrouped);
    described.messages_scheduled = queue.delayed.map(|delayed| delayed.saturating_sub(retrying));
    described.messages_parked = Some(parked.total().messages);
    described.parked = (!parked.is_empty()).then(|| crate::stats::parked::by_cause(&parked));
    described.messages_evicted = (evicted > 0).then_some(evicted);
    described.reductions = Some(0);
    described.reductions_details = Some(Rate::default());
    described.garbage_collection = Some(GarbageCollection::default());
    described.idle_since = idle_since(active_at);
    described.messages_dlx = (described.kind == "quorum").then_some(dead_letters);
}

/// Formats the time of the last activity, unless it is recent or 0.
pub(crate) fn idle_since(active_at: u64) -> Option<String> {
    (age_ms(active_at)? > IDLE_AFTER_MS).then(|| DateFormat::IdleSince.format_ms(active_at))
}
