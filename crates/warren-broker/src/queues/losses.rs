//! Counts and logs the messages that the broker parks, or drops because of a built-in rule, as opposed to a configured
//! limit. Every drop is counted, and logging is rate-limited per queue.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::warn;
use warren_api::calls::Traffic;
use warren_catalogue::holding_exchange;
use warren_queue::DeadLetterFailure;
use warren_rpc::Throttle;
use warren_types::history::{Erasure, Pressure};
use warren_types::parking::ParkCause;
use warren_types::{QueueId, QueueSpec};

use crate::connections::traffic::Counters;

/// Maximum number of (queue, reason) pairs whose log lines are throttled separately. All throttles are reset
/// when the limit is exceeded.
const THROTTLES_MAX: usize = 1024;

/// The reason why a message was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum DropReason {
    /// Dead-lettering would form a cycle, because the destination queue has already dead-lettered the message
    /// since a client last published it.
    Cycle,
    /// The dead letter was not routed to any queue.
    Unroutable,
    /// A destination queue rejected the dead letter.
    Refused,
    /// The message reached the delivery limit, and its queue neither dead-letters nor parks it.
    Undeliverable,
    /// An entry of a history had to go before it reached the queue's limits.
    History(Pressure),
    /// A parked message was evicted.
    Evicted(Pressure),
    /// A parked message exceeded a limit that a user has set.
    ParkedLimit,
}

impl From<DeadLetterFailure> for DropReason {
    fn from(failure: DeadLetterFailure) -> Self {
        match failure {
            DeadLetterFailure::Unroutable => Self::Unroutable,
            DeadLetterFailure::Refused => Self::Refused,
            DeadLetterFailure::Cycle => Self::Cycle,
        }
    }
}

/// A kind of log line that has its own rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Line {
    Dropped(DropReason),
    Parked(ParkCause),
}

impl From<DropReason> for Line {
    fn from(reason: DropReason) -> Self {
        Self::Dropped(reason)
    }
}

impl DropReason {
    fn cause(self) -> &'static str {
        match self {
            Self::Cycle => ParkCause::Cycle.description(),
            Self::Unroutable => ParkCause::Unroutable.description(),
            Self::Refused => ParkCause::Refused.description(),
            Self::Undeliverable => "it reached the delivery limit, and the queue has no dead-letter exchange",
            Self::History(Pressure::Disk) | Self::Evicted(Pressure::Disk) => "a node is low on disk space",
            Self::History(Pressure::VhostLimit) | Self::Evicted(Pressure::VhostLimit) => {
                "the virtual host has reached max-bytes"
            }
            Self::Evicted(Pressure::IndexSize) => "their index needs more memory than a node allows",
            Self::ParkedLimit => "they exceed parked-ttl or parked-max-bytes",
            Self::History(Pressure::IndexSize) => {
                "their index needs more memory than history-max-bytes or a node allows"
            }
        }
    }

    fn count(self, messages: u64) -> Traffic {
        let none = Traffic::default();
        match self {
            Self::Cycle => Traffic { drop_cycle: messages, ..none },
            Self::Unroutable => Traffic { drop_dead_unroutable: messages, ..none },
            Self::Refused => Traffic { drop_dead_refused: messages, ..none },
            Self::Undeliverable => Traffic { drop_undeliverable: messages, ..none },
            Self::History(Pressure::Disk) => Traffic { drop_history_disk: messages, ..none },
            Self::History(Pressure::VhostLimit) => Traffic { drop_history_max_bytes: messages, ..none },
            Self::History(Pressure::IndexSize) => Traffic { drop_history_index_size: messages, ..none },
            Self::Evicted(Pressure::Disk) => Traffic { evict_parked_disk: messages, ..none },
            Self::Evicted(Pressure::VhostLimit) => Traffic { evict_parked_max_bytes: messages, ..none },
            Self::Evicted(Pressure::IndexSize) => Traffic { evict_parked_index_size: messages, ..none },
            Self::ParkedLimit => Traffic { drop_parked_limit: messages, ..none },
        }
    }
}

/// Counts and logs a node's dropped messages.
#[derive(Debug)]
pub(crate) struct DropReporter {
    counters: Arc<Counters>,
    throttles: Mutex<HashMap<(QueueId, Line), Throttle>>,
}

impl DropReporter {
    pub(crate) fn new(counters: Arc<Counters>) -> Self {
        Self { counters, throttles: Mutex::default() }
    }

    /// Records dropped messages. `exchange` is the queue's dead-letter exchange.
    pub(crate) fn dropped(&self, loss: DropReason, spec: &QueueSpec, exchange: Option<&str>, messages: u64) {
        self.counters.add(loss.count(messages));
        if let Some(suppressed) = self.pass(spec.id, loss) {
            let (queue, vhost) = (&*spec.name, &*spec.vhost);
            warn!(queue, vhost, exchange, messages, suppressed, "dropped a message: {}", loss.cause());
        }
    }

    /// Records a message of a holding queue that still matches nothing when it is due.
    pub(crate) fn unroutable_when_due(&self, spec: &QueueSpec) {
        self.counters.add(Traffic { drop_delayed_unroutable: 1, ..Traffic::default() });
        if let Some(suppressed) = self.pass(spec.id, DropReason::Unroutable) {
            let (exchange, vhost) = (holding_exchange(&spec.name), &*spec.vhost);
            warn!(exchange, vhost, suppressed, "dropped a delayed message: it is due, and matches no queue");
        }
    }

    /// Records entries of a history that were dropped early.
    pub(crate) fn dropped_history(&self, spec: &QueueSpec, entries: u64, pressure: Pressure) {
        let loss = DropReason::History(pressure);
        self.counters.add(loss.count(entries));
        if let Some(suppressed) = self.pass(spec.id, loss) {
            let (queue, vhost) = (&*spec.name, &*spec.vhost);
            warn!(queue, vhost, entries, suppressed, "dropped history entries early: {}", loss.cause());
        }
    }

    /// Records parked messages.
    pub(crate) fn parked(&self, spec: &QueueSpec, cause: ParkCause, messages: u64) {
        self.counters.add(Traffic { parked: messages, ..Traffic::default() });
        if let Some(suppressed) = self.pass(spec.id, Line::Parked(cause)) {
            let (queue, vhost) = (&*spec.name, &*spec.vhost);
            warn!(queue, vhost, messages, suppressed, "parked a message: {}", cause.description());
        }
    }

    /// Records erased entries of a history.
    pub(crate) fn erased(&self, spec: &QueueSpec, cause: Erasure, messages: u64) {
        let loss = match cause {
            Erasure::Evicted(pressure) => DropReason::Evicted(pressure),
            Erasure::ParkedLimits => DropReason::ParkedLimit,
            // `dropped_history` counts the entries that pressure has removed early.
            Erasure::HistoryPressure(_)
            | Erasure::Requested
            | Erasure::Forwarded
            | Erasure::HistoryLimits
            | Erasure::QueueDeleted => return,
        };
        self.counters.add(loss.count(messages));
        if loss != DropReason::ParkedLimit
            && let Some(suppressed) = self.pass(spec.id, loss)
        {
            let (queue, vhost) = (&*spec.name, &*spec.vhost);
            warn!(queue, vhost, messages, suppressed, "evicted parked messages: {}", loss.cause());
        }
    }

    /// Logs that a dead letter could not be delivered, and that its queue retains it for a retry instead of
    /// dropping it.
    pub(crate) fn retained(&self, loss: DropReason, spec: &QueueSpec, exchange: Option<&str>) {
        if let Some(suppressed) = self.pass(spec.id, loss) {
            let (queue, vhost) = (&*spec.name, &*spec.vhost);
            warn!(
                queue,
                vhost,
                exchange,
                suppressed,
                "retaining a dead letter in its queue: {}",
                loss.cause()
            );
        }
    }

    /// Applies the log rate limit. If the loss should be logged, returns the number of log lines suppressed
    /// since the last one.
    fn pass(&self, queue: QueueId, line: impl Into<Line>) -> Option<u64> {
        let key = (queue, line.into());
        let mut throttles = self.throttles.lock();
        if throttles.len() >= THROTTLES_MAX && !throttles.contains_key(&key) {
            throttles.clear();
        }
        throttles.entry(key).or_default().pass()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_and_rule_is_throttled_separately() {
        let losses = DropReporter::new(Arc::default());
        assert_eq!(losses.pass(QueueId(1), DropReason::Cycle), Some(0));
        assert_eq!(losses.pass(QueueId(1), DropReason::Cycle), None);
        assert_eq!(losses.pass(QueueId(1), DropReason::Refused), Some(0));
        assert_eq!(losses.pass(QueueId(2), DropReason::Cycle), Some(0));
        for queue in 0..3 * THROTTLES_MAX as u64 {
            losses.pass(QueueId(queue), DropReason::Unroutable);
            assert!(losses.throttles.lock().len() <= THROTTLES_MAX);
        }
    }
}
