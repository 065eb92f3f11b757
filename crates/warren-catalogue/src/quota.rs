//! The rules of `max-bytes` and `max-publish-rate`, for one virtual host on one node. Time is an input.
//!
//! In each round, a node gets the reports of all nodes and computes its own share.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use warren_proto::catalogue::VhostLimits;
use warren_proto::operate::QuotaUsage;
use warren_types::{NodeId, QueueHost, QueueId, ShardId, Slot};

/// The pause between two rounds.
pub const ROUND: Duration = Duration::from_millis(100);
/// A node saves unused credit for this many seconds, so that a late timer does not reduce throughput.
const BURST_S: f64 = 0.1;
/// The share of the rate from which publishers count as throttled. Rounds measure it with some jitter.
const THROTTLED_SHARE: f64 = 0.8;
/// Exempt publishes may raise the usage by the limit divided by this, but at least by the minimum.
const EXEMPT_DIVISOR: u64 = 10;
const EXEMPT_MIN_BYTES: u64 = 4 << 20;
/// The number of complete rounds after which a publish counts as measured. It has two of them to reach its host.
const REPORT_LAG_ROUNDS: usize = 3;
/// The unmeasured bytes that a node may always have, so that publishers do not stall just below the limit.
const UNMEASURED_MIN_BYTES: u64 = 1 << 20;
/// Bounds the overshoot of a large limit. It still lets a node publish more than 800 MB per second.
const UNMEASURED_MAX_BYTES: u64 = 256 << 20;

/// A publish's place in the line for credit. Publishes are admitted in the order of their tickets.
#[derive(Clone, Copy, Debug)]
pub struct Ticket(f64);

/// Whether an operator's copy may add bytes to the virtual host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// The bytes fit, and count as sent.
    Reserved,
    /// The next rounds must measure what this node has sent.
    Unknown,
    /// The bytes would exceed this value of `max-bytes`.
    Exceeds(u64),
}

/// A node's use of credit, as of its last report.
#[derive(Clone, Copy, Debug)]
struct CreditUse {
    at: Duration,
    total: f64,
    per_second: f64,
}

/// Decides when this node admits the publishes of a virtual host.
#[derive(Debug)]
pub struct QuotaMachine {
    node: NodeId,
    limits: VhostLimits,
    /// The last measurement of each shard, and of all slots of each node. A shard keeps it while it has no leader.
    stored: BTreeMap<QueueHost, u64>,
    used_bytes: u64,
    /// The queues that were empty and had a waiting consumer in the last round, if the limit was reached.
    waiting_queues: BTreeSet<QueueId>,
    /// The lowest usage since the limit was reached.
    least_used_while_full: Option<u64>,
    /// The bytes that this node has sent to hosts in the last complete rounds, the current one first.
    unmeasured: [u64; REPORT_LAG_ROUNDS],
    /// The number of nodes that share the free space, or `None` until a complete round has measured it.
    node_count: Option<u64>,
    /// The total number of messages that have a ticket.
    reserved: f64,
    /// The parts of `reserved` that need no credit because their tickets were cancelled, in ascending order.
    cancelled: VecDeque<Range<f64>>,
    /// The total credit, in messages. It stops growing one burst ahead of `reserved`, so its growth shows the demand.
    credit: f64,
    /// The credit that this node has earned at its share, which excludes grants at a change of the limit.
    earned: f64,
    credit_at: Duration,
    /// This node's share of the rate, in messages per second.
    share: f64,
    uses: BTreeMap<NodeId, CreditUse>,
    /// The messages by which the cluster has exceeded the rate while shares were out of date.
    excess: f64,
    round_at: Duration,
}

impl QuotaMachine {
    /// Creates the state of `node`, without limits.
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            limits: VhostLimits::default(),
            stored: BTreeMap::new(),
            used_bytes: 0,
            waiting_queues: BTreeSet::new(),
            least_used_while_full: None,
            unmeasured: [0; REPORT_LAG_ROUNDS],
            node_count: None,
            reserved: 0.0,
            cancelled: VecDeque::new(),
            credit: 0.0,
            earned: 0.0,
            credit_at: Duration::ZERO,
            share: 0.0,
            uses: BTreeMap::new(),
            excess: 0.0,
            round_at: Duration::ZERO,
        }
    }

    /// The current limits.
    #[must_use]
    pub fn limits(&self) -> VhostLimits {
        self.limits
    }

    /// The bytes that count towards `max-bytes` across the cluster, as of the last round.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// Applies the limits. A new rate admits the publishes that are waiting for credit.
    pub fn set_limits(&mut self, now: Duration, limits: VhostLimits) {
        if std::mem::replace(&mut self.limits, limits).max_publish_rate != limits.max_publish_rate {
            (self.credit, self.credit_at) = (self.reserved + self.burst(), now);
            (self.share, self.excess) = (self.rate(), 0.0);
            self.uses.clear();
            self.cancelled.clear();
        }
        if limits.max_bytes.is_none() {
            self.stored.clear();
            (self.used_bytes, self.node_count) = (0, None);
        }
    }

    /// Returns the name and value of the limit that blocks publishers, if there is one.
    pub fn blocking_limit(&self) -> Option<(&'static str, u64)> {
        match (self.limits.max_bytes, self.limits.max_publish_rate) {
            (Some(max), _) if self.used_bytes >= max => Some(("max-bytes", max)),
            (_, Some(0)) => Some(("max-publish-rate", 0)),
            _ => None,
        }
    }

    /// Returns whether messages with these queues and sizes must wait. At `max-bytes`, an empty queue with a waiting consumer
    /// still accepts them, because workers could otherwise not reply, and would never drain the other queues.
    pub fn refuses(&self, copies: impl IntoIterator<Item = (QueueId, u64)>) -> bool {
        if self.blocking_limit().is_none() {
            return false;
        }
        // Consumers can keep a queue empty without freeing anything, for example by dead-lettering.
        let allowance = (self.limits.max_bytes.unwrap_or(0) / EXEMPT_DIVISOR).max(EXEMPT_MIN_BYTES);
        let ceiling = self.least_used_while_full.unwrap_or(self.used_bytes).saturating_add(allowance);
        let mut used = self.unmeasured.into_iter().fold(self.used_bytes, u64::saturating_add);
        let is_open = self.limits.max_publish_rate != Some(0) && self.has_share_left();
        !copies.into_iter().all(|(queue, bytes)| {
            used = used.saturating_add(bytes);
            is_open && used <= ceiling && self.waiting_queues.contains(&queue)
        })
    }

    /// Returns whether some queues are exempt from `max-bytes`.
    #[must_use]
    pub fn has_waiting_queues(&self) -> bool {
        !self.waiting_queues.is_empty()
    }

    /// Returns whether the cluster's publishers used nearly all of `max-publish-rate` in the last round.
    #[must_use]
    pub fn is_throttled(&self) -> bool {
        self.rate() > 0.0
            && self.uses.values().map(|used| used.per_second).sum::<f64>() >= self.rate() * THROTTLED_SHARE
    }

    /// Reserves credit for messages.
    pub fn reserve(&mut self, now: Duration, messages: u64) -> Ticket {
        self.earn(now);
        if self.rate() > 0.0 {
            self.reserved += messages as f64;
        }
        Ticket(self.reserved)
    }

    /// Cancels a ticket for `messages` that will not be routed, unless it has been admitted. Only later tickets
    /// advance, so that a client cannot speed up its publishes by cancelling others.
    pub fn cancel(&mut self, ticket: Ticket, messages: u64) {
        if ticket.0 > self.credit {
            let start = (ticket.0 - messages as f64).max(self.credit);
            let index = self.cancelled.partition_point(|other| other.start < start);
            self.cancelled.insert(index, start..ticket.0);
        }
    }

    /// Returns the estimated time until a ticket is admitted, or `None` if its publish may be routed now. A blocked
    /// publish is routed too, so that its client learns the reason.
    pub fn delay(&mut self, now: Duration, ticket: Ticket) -> Option<Duration> {
        self.earn(now);
        if ticket.0 > self.credit {
            return Some(Duration::try_from_secs_f64((ticket.0 - self.credit) / self.share).unwrap_or(ROUND));
        }
        (self.used_bytes < self.limits.max_bytes? && !self.has_share_left()).then_some(ROUND / 4)
    }

    /// Returns whether this node may send more bytes before a round has measured the earlier ones.
    fn has_share_left(&self) -> bool {
        let free = self.limits.max_bytes.unwrap_or(u64::MAX).saturating_sub(self.used_bytes);
        let unmeasured = self.unmeasured.into_iter().fold(0, u64::saturating_add);
        let share = self.node_count.map_or(0, |nodes| free / nodes);
        unmeasured < share.clamp(UNMEASURED_MIN_BYTES, UNMEASURED_MAX_BYTES)
    }

    /// Reserves space for bytes that must fit below `max-bytes`. Unlike a publish, they never overshoot it, and
    /// never wait for consumers to free space.
    pub fn reserve_space(&mut self, bytes: u64) -> Space {
        let Some(max) = self.limits.max_bytes else { return Space::Reserved };
        let needed = self.used_bytes.saturating_add(bytes);
        let unmeasured = self.unmeasured.into_iter().fold(0, u64::saturating_add);
        if needed > max {
            return Space::Exceeds(max);
        }
        if self.node_count.is_none() || needed.saturating_add(unmeasured) > max || !self.has_share_left() {
            return Space::Unknown;
        }
        self.record_sent(bytes);
        Space::Reserved
    }

    /// Records the bytes that this node has sent to hosts, counted once for each queue.
    pub fn record_sent(&mut self, bytes: u64) {
        let [current, ..] = &mut self.unmeasured;
        *current = current.saturating_add(bytes);
    }

    /// Adds the credit for the time since the last call, and returns the total for this node's report.
    pub fn earn(&mut self, now: Duration) -> f64 {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.credit_at, now)).as_secs_f64();
        let gain = (self.share * elapsed).min(self.reserved + self.burst() - self.credit).max(0.0);
        self.credit += gain;
        self.earned += gain;
        while let Some(skipped) = self.cancelled.pop_front_if(|range| range.start <= self.credit) {
            let credit = skipped.end + (self.credit - skipped.start);
            self.credit = credit.min(self.reserved + self.burst());
        }
        self.earned
    }

    /// Ends a round. Both lists include this node, and the reports must have been measured during the round. A reachable
    /// node that has not responded keeps its last report, and makes the round incomplete.
    pub fn end_round(&mut self, now: Duration, reachable: &[NodeId], reports: &[(NodeId, QuotaUsage)]) {
        self.update_bytes(reachable, reports);
        self.update_share(now, reachable, reports);
    }

    fn update_bytes(&mut self, reachable: &[NodeId], reports: &[(NodeId, QuotaUsage)]) {
        let mut measured = BTreeMap::<QueueHost, u64>::new();
        for (node, report) in reports {
            for stored in &report.hosts {
                if let Some(shard) = stored.shard {
                    // The old and the new leader may both report a shard.
                    let bytes = measured.entry(QueueHost::Shard(ShardId(shard))).or_default();
                    *bytes = stored.bytes.max(*bytes);
                } else {
                    let bytes = measured.entry(QueueHost::Node(*node, Slot::FIRST)).or_default();
                    *bytes = bytes.saturating_add(stored.bytes);
                }
            }
        }
        self.stored.extend(measured);
        let hosts = reports.iter().flat_map(|(_, report)| &report.hosts);
        self.waiting_queues = hosts.flat_map(|host| &host.waiting_queues).copied().map(QueueId).collect();
        self.stored.retain(|host, _| match host {
            QueueHost::Shard(_) => true,
            QueueHost::Node(node, _) => reachable.contains(node),
        });
        self.used_bytes = self.stored.values().copied().fold(0, u64::saturating_add);
        let least = self.least_used_while_full.unwrap_or(u64::MAX).min(self.used_bytes);
        self.least_used_while_full =
            self.limits.max_bytes.filter(|max| self.used_bytes >= *max).map(|_| least);
        // A silent node may have stored anything that this node has sent.
        if reachable.iter().all(|node| reports.iter().any(|(reporter, _)| reporter == node)) {
            let [current, previous, _] = self.unmeasured;
            self.unmeasured = [0, current, previous];
            self.node_count = Some(reachable.len().max(1) as u64);
        }
    }

    fn update_share(&mut self, now: Duration, reachable: &[NodeId], reports: &[(NodeId, QuotaUsage)]) {
        self.earn(now);
        self.uses.retain(|node, _| reachable.contains(node));
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.round_at, now)).as_secs_f64();
        for (node, report) in reports {
            // The total starts at 0 again when a node restarts.
            let per_second = self.uses.get(node).filter(|last| last.at < now).map_or(0.0, |last| {
                (report.credit - last.total).max(0.0) / now.saturating_sub(last.at).as_secs_f64()
            });
            let per_second = per_second.min(2.0 * self.rate());
            self.uses.insert(*node, CreditUse { at: now, total: report.credit, per_second });
        }
        let total: f64 = self.uses.values().map(|used| used.per_second).sum();
        self.excess = (self.excess + (total - self.rate()) * elapsed).max(0.0);
        // The excess is repaid over several rounds, because a faster correction would oscillate.
        let rate = (self.rate() - self.excess / (4.0 * elapsed).max(1.0)).max(self.rate() / 10.0);
        let others = self.uses.iter().filter(|(node, _)| **node != self.node);
        self.share = fair_share(rate, others.map(|(_, used)| used.per_second).collect());
    }

    fn rate(&self) -> f64 {
        self.limits.max_publish_rate.unwrap_or(0) as f64
    }

    fn burst(&self) -> f64 {
        (self.rate() * BURST_S).max(1.0)
    }
}

/// Returns a node's max-min fair share of `rate`: an equal part, plus a part of the shares that the others leave unused.
fn fair_share(rate: f64, mut others: Vec<f64>) -> f64 {
    others.sort_by(f64::total_cmp);
    let (mut left, mut nodes) = (rate, others.len() as f64 + 1.0);
    for used in others {
        left -= used.min(left / nodes);
        nodes -= 1.0;
    }
    left
}
