//! Counters in RabbitMQ's format: `X` is the total, and `X_details` has the recent rate per second.

use warren_api::{ChurnRates, MessageStats, Rate};
use warren_broker::admin::{Flow, QueueCounters, QueueInfo, Traffic};
use warren_types::rates::PERIOD_MS;

use crate::stats::{Totals, per_second};

/// The message counters of one or more queues: the totals, and their rates per `recent_ms`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MessageCounters {
    total: QueueCounters,
    recent: QueueCounters,
    recent_ms: u64,
}

impl MessageCounters {
    pub(super) fn of(queue: &QueueInfo) -> Self {
        let (recent, recent_ms) = queue.recent;
        Self { total: queue.total.unwrap_or_default(), recent, recent_ms }
    }

    pub(super) fn from_totals(totals: &Totals) -> Self {
        Self { total: totals.total, recent: totals.recent, recent_ms: PERIOD_MS }
    }

    pub(super) fn is_zero(&self) -> bool {
        self.total == QueueCounters::default()
    }

    pub(super) fn message_stats(&self) -> MessageStats {
        let read = |of: fn(&QueueCounters) -> u64| counter(of(&self.total), of(&self.recent), self.recent_ms);
        let mut stats = MessageStats::default();
        (stats.publish, stats.publish_details) = read(|tally| tally.publish);
        (stats.deliver, stats.deliver_details) = read(|tally| tally.deliver);
        (stats.deliver_no_ack, stats.deliver_no_ack_details) = read(|tally| tally.deliver_no_ack);
        (stats.get, stats.get_details) = read(|tally| tally.get);
        (stats.get_no_ack, stats.get_no_ack_details) = read(|tally| tally.get_no_ack);
        (stats.get_empty, stats.get_empty_details) = read(|tally| tally.get_empty);
        (stats.deliver_get, stats.deliver_get_details) = read(|tally| {
            [tally.deliver_no_ack, tally.get, tally.get_no_ack]
                .into_iter()
                .fold(tally.deliver, u64::saturating_add)
        });
        (stats.redeliver, stats.redeliver_details) = read(|tally| tally.redeliver);
        (stats.ack, stats.ack_details) = read(|tally| tally.ack);
        stats
    }
}

/// Adds the publisher-side counters. Their `publish` count replaces the queues' count, which includes a
/// message once per queue. Without `flow`, they are unknown.
pub(super) fn add_publisher_counters(stats: &mut MessageStats, flow: Option<&Flow>) {
    let read = |of: fn(&Traffic) -> u64| {
        flow.map_or((None, None), |flow| counter(of(&flow.total), of(&flow.recent), flow.recent_ms))
    };
    (stats.publish, stats.publish_details) = read(|traffic| traffic.publish);
    (stats.confirm, stats.confirm_details) = read(|traffic| traffic.confirm);
    (stats.return_unroutable, stats.return_unroutable_details) = read(|traffic| traffic.return_unroutable);
    (stats.drop_unroutable, stats.drop_unroutable_details) = read(|traffic| traffic.drop_unroutable);
    // The store does not count disk operations per message.
    (stats.disk_reads, stats.disk_reads_details) = read(|_| 0);
    (stats.disk_writes, stats.disk_writes_details) = read(|_| 0);
}

pub(super) fn churn(flow: &Flow) -> ChurnRates {
    let read =
        |of: fn(&Traffic) -> u64| (of(&flow.total), Rate::new(per_second(of(&flow.recent), flow.recent_ms)));
    let mut churn = ChurnRates::default();
    (churn.connection_created, churn.connection_created_details) = read(|flow| flow.connection_created);
    (churn.connection_closed, churn.connection_closed_details) = read(|flow| flow.connection_closed);
    (churn.channel_created, churn.channel_created_details) = read(|flow| flow.channel_created);
    (churn.channel_closed, churn.channel_closed_details) = read(|flow| flow.channel_closed);
    (churn.queue_declared, churn.queue_declared_details) = read(|flow| flow.queue_declared);
    (churn.queue_created, churn.queue_created_details) = read(|flow| flow.queue_created);
    (churn.queue_deleted, churn.queue_deleted_details) = read(|flow| flow.queue_deleted);
    churn
}

/// Returns a counter's total and rate, as the corresponding pair of [`MessageStats`] fields.
pub(super) fn counter(total: u64, recent: u64, recent_ms: u64) -> (Option<u64>, Option<Rate>) {
    (Some(total), Some(Rate::new(per_second(recent, recent_ms))))
}

#[cfg(test)]
mod tests;
