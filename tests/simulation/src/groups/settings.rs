//! The random settings of a run's queues, as arguments and as policies.

use warren_broker::admin::PolicyInfo;
use warren_types::queue_arguments::QueueKind;

use super::DEAD_LETTER_QUEUE;
use crate::amqp::Value;
use crate::queue_settings::policy;
use crate::rng::Rng;

/// The headers that can hold a group key. A message has an independent key in each, or none.
pub(super) const GROUP_HEADERS: [&str; 2] = ["tenant", "account"];

/// How a queue groups its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grouping {
    /// An index into [`GROUP_HEADERS`].
    pub(super) header: usize,
    pub(super) concurrency: usize,
}

impl Grouping {
    fn random(header: usize, rng: &mut Rng) -> Self {
        Self { header, concurrency: rng.of([1, 1, 1, 1, 3, 3, 0]) }
    }

    fn arguments(self) -> [(&'static str, Value); 2] {
        let source = if self.header == 0 { "header:tenant" } else { "header:account" };
        [("x-group-by", Value::Text(source)), ("x-group-concurrency", Value::Number(self.concurrency as u64))]
    }
}

/// The delay of requeued messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Retry {
    min_ms: u64,
    max_ms: u64,
    multiplier: Option<u64>,
    jitter_percent: u64,
}

impl Retry {
    /// Returns the shortest delay that is allowed after a message's `attempt`th return.
    pub(super) fn min_delay_ms(self, attempt: u32) -> u64 {
        let factor = self.multiplier.unwrap_or(1).saturating_pow(attempt.saturating_sub(1));
        self.min_ms.saturating_mul(factor).min(self.max_ms) * (100 - self.jitter_percent) / 100
    }
}

/// The settings of a durable queue, and the shape of its traffic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) queue: usize,
    is_quorum: bool,
    /// The grouping at the start. If it changes later, it is set by a policy.
    pub(crate) grouping: Option<Grouping>,
    /// The grouping that a policy sets during the faults.
    pub(crate) regrouping: Option<Grouping>,
    /// Deliveries per second for each group.
    pub(super) group_rate: Option<u64>,
    /// Deliveries per second for the whole queue.
    pub(super) delivery_rate: Option<u64>,
    pub(super) retry: Option<Retry>,
    pub(super) has_message_keys: bool,
    has_dead_letter_exchange: bool,
    /// The number of distinct group keys.
    pub(super) groups: u64,
    /// The number of messages that are published before the consumers start.
    pub(crate) backlog: u64,
}

impl Settings {
    pub(super) fn random_queues(rng: &mut Rng) -> Vec<Self> {
        // A leader stores its group index only when a queue has more than about 1,024 messages.
        if rng.chance_permille(150) {
            let (backlog, groups) = (rng.range(1550, 2300), rng.of([150, 600]));
            let settings = Self::random(0, rng);
            return vec![Self { backlog, groups, group_rate: None, delivery_rate: None, ..settings }];
        }
        (0..rng.of([1, 1, 2])).map(|queue| Self::random(queue, rng)).collect()
    }

    fn random(queue: usize, rng: &mut Rng) -> Self {
        let regrouping = rng.chance_permille(300).then(|| Grouping::random(1, rng));
        let is_grouped = regrouping.is_none() || rng.chance_permille(500);
        let retry = rng.chance_permille(350).then(|| {
            let (min_ms, max_ms) = rng.of([(60, 500), (300, 1200), (1500, 2000)]);
            Retry { min_ms, max_ms, multiplier: rng.of([None, Some(2)]), jitter_percent: rng.of([0, 25]) }
        });
        Self {
            queue,
            is_quorum: rng.chance_permille(500),
            grouping: is_grouped.then(|| Grouping::random(0, rng)),
            regrouping,
            group_rate: (regrouping.is_none() && rng.chance_permille(250)).then(|| rng.of([10, 25])),
            delivery_rate: rng.chance_permille(200).then(|| rng.of([25, 50])),
            retry,
            has_message_keys: rng.chance_permille(600),
            has_dead_letter_exchange: rng.chance_permille(400),
            groups: rng.of([2, 4, 9]),
            backlog: 0,
        }
    }

    /// Whether the queue can deliver a message that it has not stored yet, which it does only without groups or keys.
    pub(super) fn may_deliver_early(&self) -> bool {
        !self.is_quorum && self.grouping.is_none() && !self.has_message_keys
    }

    pub(crate) fn name(&self) -> String {
        format!("jobs{}", self.queue)
    }

    /// Returns the arguments that the queue is declared with.
    pub(super) fn arguments(&self) -> Vec<(&'static str, Value)> {
        let mut arguments = Vec::new();
        if self.is_quorum {
            arguments.push(("x-queue-type", Value::Text("quorum")));
            // Clients cannot tell when a message reaches the limit, because they miss some deliveries.
            arguments.push(("x-delivery-limit", Value::Number(1_000_000)));
        }
        if let Some(grouping) = self.grouping.filter(|_| self.regrouping.is_none()) {
            arguments.extend(grouping.arguments());
        }
        arguments.extend(self.group_rate.map(|rate| ("x-group-rate", Value::Number(rate))));
        arguments.extend(self.delivery_rate.map(|rate| ("x-delivery-rate", Value::Number(rate))));
        arguments.extend(self.has_message_keys.then_some(("x-message-keys", Value::True)));
        if let Some(Retry { min_ms, max_ms, multiplier, jitter_percent }) = self.retry {
            arguments.push(("x-delayed-retry-type", Value::Text("all")));
            arguments.push(("x-delayed-retry-min", Value::Number(min_ms)));
            arguments.push(("x-delayed-retry-max", Value::Number(max_ms)));
            arguments.extend(multiplier.map(|factor| ("x-delayed-retry-multiplier", Value::Number(factor))));
            if jitter_percent > 0 {
                arguments.push(("x-delayed-retry-jitter", Value::Double(jitter_percent as f64 / 100.0)));
            }
        }
        if self.has_dead_letter_exchange {
            arguments.push(("x-dead-letter-exchange", Value::Text("")));
            arguments.push(("x-dead-letter-routing-key", Value::Text(DEAD_LETTER_QUEUE)));
            if self.is_quorum {
                arguments.push(("x-dead-letter-strategy", Value::Text("at-least-once")));
                arguments.push(("x-overflow", Value::Text("reject-publish")));
            }
        }
        arguments
    }

    /// Returns the policy that gives the queue this grouping. The later of a queue's two policies has the higher
    /// priority.
    pub(crate) fn policy(&self, grouping: Grouping) -> PolicyInfo {
        let queue_type = if self.is_quorum { QueueKind::Quorum } else { QueueKind::Classic };
        policy(&self.name(), queue_type, grouping.header as i64, &grouping.arguments())
    }
}
