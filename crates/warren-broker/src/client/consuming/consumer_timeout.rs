//! The consumer timeout: how long a client may hold a delivery before it is requeued.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Sleep, sleep};
use warren_catalogue::Catalogue;
use warren_types::connection::{ConsumerTimeouts, Event};
use warren_types::table::integer;
use warren_types::{FieldTable, QueueId, QueueSpec};

use crate::client::{Client, Mode};
use crate::context::Broker;

/// The default interval between timeout checks. A short consumer timeout reduces the interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Schedules the timeout checks of a connection.
pub(in crate::client) struct TimeoutTimer {
    interval: Duration,
    /// The timer for the next check, or `None` while there is nothing to check.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Default for TimeoutTimer {
    fn default() -> Self {
        Self { interval: CHECK_INTERVAL, timer: None }
    }
}

impl TimeoutTimer {
    pub(in crate::client) fn arm(&mut self) {
        self.timer.get_or_insert_with(|| Box::pin(sleep(self.interval)));
    }

    /// Waits until a check is due. Cancel safe.
    pub(in crate::client) async fn next_check(&mut self) {
        match &mut self.timer {
            Some(timer) => timer.await,
            None => std::future::pending().await,
        }
        self.timer = None;
    }

    fn shorten(&mut self, timeout_ms: u64) {
        let interval = Duration::from_millis(timeout_ms / 2).max(CHECK_INTERVAL_MIN);
        if timeout_ms > 0 && interval < self.interval {
            (self.interval, self.timer) = (interval, None);
        }
    }
}

impl Client {
    /// Adds a queue to the timeout checks, and shortens the check interval if `timeout_ms` requires it.
    pub(in crate::client) fn watch_timeouts(&mut self, queue: QueueId, timeout_ms: u64) {
        self.caller.broker.clients.add_consumed_queue(self.caller.connection, queue);
        self.timeouts.shorten(timeout_ms);
        self.timeouts.arm();
    }

    pub(in crate::client) fn check_timeouts(&mut self, events: &mut Vec<Event>) {
        let mut timeouts =
            ConsumerTimeouts { by_consumer: self.timeout_overrides().collect(), ..Default::default() };
        let mut deleted = Vec::new();
        {
            // A policy may have changed a timeout since the consumer started.
            let (broker, catalogue) = (&self.caller.broker, self.caller.broker.catalogue().read());
            for queue in self.entry.consumed_queues.lock().iter().copied() {
                match catalogue.queue_by_id(queue).map(|spec| consumer_timeout_ms(broker, &catalogue, spec)) {
                    Some(0) => {}
                    Some(timeout_ms) => timeouts.by_queue.extend([(queue, timeout_ms)]),
                    None => deleted.push(queue),
                }
            }
        }
        if !deleted.is_empty() {
            self.caller.broker.clients.remove_consumed_queues(self.caller.connection, deleted);
        }
        self.timeouts.shorten(timeouts.by_queue.values().copied().min().unwrap_or_default());
        let has_deliveries = match self.mode {
            Mode::Sequential => {
                self.requeue_overdue(&timeouts, events);
                self.unacked.len() > 0
            }
            Mode::Multiplexed => {
                events.push(Event::CheckTimeouts(timeouts));
                !self.entry.consumed_queues.lock().is_empty()
            }
        };
        if has_deliveries {
            self.timeouts.arm();
        }
    }
}

/// Returns the queue's consumer timeout in milliseconds, or 0 if there is none. A consumer can override it.
pub(crate) fn consumer_timeout_ms(broker: &Broker, catalogue: &Catalogue, spec: &QueueSpec) -> u64 {
    broker.node_defaults().consumer_timeout_ms(&catalogue.effective_arguments(spec))
}

/// Returns the `x-consumer-timeout` argument of a consumer. Its type has been validated.
pub(crate) fn timeout_argument_ms(arguments: &FieldTable) -> Option<u64> {
    u64::try_from(arguments.inner().get("x-consumer-timeout").and_then(integer)?).ok()
}
