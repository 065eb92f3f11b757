//! Delayed retries of returned messages (`x-delayed-retry-type`). The messages keep their
//! positions. The delays are only in this leader's memory, so after a failover the messages are
//! ready immediately.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::{Position, PositionRange, RetryScope, UnixMillis};

use super::{Queue, ReturnMode};

/// The retry delay of a returned message.
#[derive(Clone, Copy, Debug)]
struct RetryDelay {
    /// The end of the delay. It is `None` until the end of the flush in which the message was
    /// returned.
    until: Option<UnixMillis>,
    ms: u64,
    /// Size of the body.
    size: u32,
}

/// A queue's returned messages that are waiting for a delayed retry.
#[derive(Debug, Default)]
pub(crate) struct DelayedRetries {
    messages: BTreeMap<Position, RetryDelay>,
    /// Messages whose delay has started, ordered by the time at which it ends.
    due: BTreeSet<(UnixMillis, Position)>,
    /// Messages whose delay has not begun.
    unstarted: Vec<Position>,
}

impl DelayedRetries {
    pub(crate) fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(crate) fn contains(&self, position: Position) -> bool {
        self.messages.contains_key(&position)
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        self.messages.keys().copied()
    }

    /// Removes all delayed messages and returns their positions.
    pub(super) fn take(&mut self) -> impl Iterator<Item = Position> + use<> {
        let all = std::mem::take(self);
        all.messages.into_keys()
    }

    pub(super) fn add(&mut self, position: Position, ms: u64, size: u32) {
        self.messages.insert(position, RetryDelay { until: None, ms, size });
        self.unstarted.push(position);
    }

    /// Returns the earliest time at which a delay ends.
    pub(super) fn next_wake(&self) -> Option<UnixMillis> {
        self.due.first().map(|(until, _)| *until)
    }

    /// Removes the positions in this range, which a home node has claimed.
    pub(super) fn take_range(&mut self, range: PositionRange) -> Vec<PositionRange> {
        if self.messages.is_empty() || range.count() == 0 {
            return Vec::new();
        }
        let found: Vec<Position> =
            self.messages.range(range.first..=range.last).map(|(position, _)| *position).collect();
        found.iter().for_each(|position| self.remove(*position));
        PositionRange::collect(found)
    }

    fn remove(&mut self, position: Position) {
        if let Some(RetryDelay { until: Some(until), .. }) = self.messages.remove(&position) {
            self.due.remove(&(until, position));
        }
    }

    fn start_delays(&mut self, now: UnixMillis) {
        for position in std::mem::take(&mut self.unstarted) {
            let Some(delay) = self.messages.get_mut(&position).filter(|delay| delay.until.is_none()) else {
                continue;
            };
            let until = UnixMillis(now.0.saturating_add(delay.ms));
            delay.until = Some(until);
            self.due.insert((until, position));
        }
    }

    fn pop_due(&mut self, now: UnixMillis) -> Option<(Position, u32)> {
        let (_, position) = self.due.first().copied().filter(|(until, _)| *until <= now)?;
        let size = self.messages.get(&position).map_or(0, |delay| delay.size);
        self.remove(position);
        Some((position, size))
    }
}

impl Queue {
    /// Returns the retry delay of a returned message in milliseconds, or `None` if it is ready immediately. A
    /// message that no client has received is never delayed.
    pub(super) fn retry_delay_ms(&self, position: Position, mode: ReturnMode) -> Option<u64> {
        let retry = self.settings.delayed_retry?;
        let is_delayed = match retry.scope {
            RetryScope::All => true,
            RetryScope::Failed => mode.failed,
            RetryScope::Returned => !mode.failed,
        };
        let failures = self.counts.get(&position).copied().unwrap_or_default().max(1);
        let ms = retry.min_ms.saturating_mul(failures.into()).min(retry.max_ms);
        (mode.seen && is_delayed).then_some(ms)
    }

    /// Starts the delays of messages returned in this flush, and requeues those whose delay is
    /// over.
    pub(crate) fn end_retry_delays(&mut self, now: UnixMillis) {
        if self.retries.messages.is_empty() {
            return;
        }
        self.retries.start_delays(now);
        while let Some((position, size)) = self.retries.pop_due(now) {
            let lane = self.lane_at(position);
            lane.head_expires_at = None;
            lane.returned.insert(position);
            if size == 0 {
                self.unknown_size.insert(position);
            }
            self.ready_bytes = self.ready_bytes.saturating_add(u64::from(size));
        }
    }
}
