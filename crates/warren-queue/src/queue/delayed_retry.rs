//! Delayed retries of returned messages (`x-delayed-retry-type`). The messages keep their positions. Each due time is
//! stored with the record of the return, so a new leader continues the delay. A retry also waits for that record's
//! commit: a new leader would count several uncommitted attempts as one, and shorten the backoff.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::{DelayedRetry, Position, PositionRange, RetryScope, UnixMillis};

use super::policy::NO_EXPIRY;
use super::stored::RetryEntry;
use super::{Cache, Queue, ReturnMode};
use crate::scheduler::Status;

/// How long a returned message waits.
#[derive(Clone, Copy, Debug)]
pub(super) enum Delay {
    /// The consumer asked for this many milliseconds.
    Requested(u64),
    /// The queue's settings decide.
    Backoff { failed: bool },
}

/// A returned message that is waiting.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    /// The end of the delay. It is `None` until the end of the flush in which the message was returned.
    until: Option<UnixMillis>,
    /// Size of the body; 0 if it is unknown.
    size: u32,
    /// The end of the TTL, if it is known.
    expires: UnixMillis,
    /// The entry in which this leader has stored the delay; 0 if there is none.
    entry: Position,
}

/// A queue's returned messages that are waiting for a delayed retry.
#[derive(Debug, Default)]
pub(crate) struct DelayedRetries {
    messages: BTreeMap<Position, Waiting>,
    /// The total of the known body sizes.
    bytes: u64,
    /// Messages whose delay has started, ordered by the time at which it ends.
    due: BTreeSet<(UnixMillis, Position)>,
    /// Messages whose delay is over, ordered by the uncommitted entry for which they wait.
    overdue: BTreeSet<(Position, Position)>,
    /// Messages whose delay has not begun.
    unstarted: Vec<(Position, Delay)>,
    /// Withheld messages whose delay applies unless a home node claims them, with their sizes.
    deferred: Vec<(Position, Delay, u32)>,
}

impl DelayedRetries {
    pub(crate) fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn contains(&self, position: Position) -> bool {
        self.messages.contains_key(&position)
    }

    /// Returns when a message's delay ends.
    pub(crate) fn until(&self, position: Position) -> Option<UnixMillis> {
        self.messages.get(&position)?.until
    }

    pub(crate) fn positions(&self) -> impl Iterator<Item = Position> {
        self.messages.keys().copied()
    }

    pub(super) fn add(&mut self, position: Position, delay: Delay, size: u32, expires: UnixMillis) {
        self.messages.insert(position, Waiting { until: None, size, expires, entry: Position(0) });
        self.bytes += u64::from(size);
        self.unstarted.push((position, delay));
    }

    pub(super) fn learn_expiry(&mut self, position: Position, expires: UnixMillis, size: u32) {
        if let Some(waiting) = self.messages.get_mut(&position) {
            self.bytes = self.bytes.saturating_sub(waiting.size.into()) + u64::from(size);
            (waiting.expires, waiting.size) = (expires, size);
        }
    }

    /// Returns the earliest time at which a delay ends.
    pub(super) fn next_wake(&self) -> Option<UnixMillis> {
        self.due.first().map(|(until, _)| *until)
    }

    /// Removes the positions in this range, and returns those that were waiting.
    pub(super) fn take_range(&mut self, range: PositionRange) -> Vec<PositionRange> {
        if self.messages.is_empty() || range.count() == 0 {
            return Vec::new();
        }
        let found: Vec<Position> =
            self.messages.range(range.first..=range.last).map(|(position, _)| *position).collect();
        for position in &found {
            self.remove(*position);
        }
        PositionRange::collect(found)
    }

    fn start(&mut self, position: Position, until: UnixMillis) {
        let unknown = Waiting { until: None, size: 0, expires: NO_EXPIRY, entry: Position(0) };
        self.messages.entry(position).or_insert(unknown).until = Some(until);
        self.due.insert((until, position));
    }

    fn wait_for_commit(&mut self, position: Position, entry: Position) {
        self.messages.entry(position).and_modify(|waiting| waiting.entry = entry);
    }

    /// Returns the next message whose delay is over and committed.
    fn pop_due(&mut self, now: UnixMillis, committed_to: Position) -> Option<Position> {
        if self.overdue.first().is_some_and(|(entry, _)| *entry <= committed_to) {
            return self.overdue.pop_first().map(|(_, position)| position);
        }
        while self.next_wake().is_some_and(|until| until <= now) {
            let (_, position) = self.due.pop_first()?;
            let Some(waiting) = self.messages.get(&position).filter(|waiting| waiting.entry > committed_to)
            else {
                return Some(position);
            };
            self.overdue.insert((waiting.entry, position));
        }
        None
    }

    fn remove(&mut self, position: Position) -> Option<Waiting> {
        let waiting = self.messages.remove(&position)?;
        self.bytes = self.bytes.saturating_sub(waiting.size.into());
        if let Some(until) = waiting.until {
            self.due.remove(&(until, position));
            self.overdue.remove(&(waiting.entry, position));
        }
        Some(waiting)
    }
}

impl Queue {
    /// Returns the delay of a returned message, or `None` if it is ready immediately. A message that no client has
    /// received is never delayed.
    pub(super) fn retry_delay(&self, mode: ReturnMode) -> Option<Delay> {
        if let Some(ms) = mode.delay_ms {
            return Some(Delay::Requested(ms));
        }
        let is_delayed = match self.settings.delayed_retry?.scope {
            RetryScope::All => true,
            RetryScope::Failed => mode.failed,
            RetryScope::Returned => !mode.failed,
        };
        (mode.seen && is_delayed).then_some(Delay::Backoff { failed: mode.failed })
    }

    /// Keeps the delay of a returned message that is withheld, because another client may hold it by now.
    pub(super) fn defer_retry(&mut self, position: Position, mode: ReturnMode, size: u32) {
        if let Some(delay) = self.retry_delay(mode) {
            self.inventory.retries_mut().deferred.push((position, delay, size));
        }
    }

    /// Delays the returned messages that are still withheld when the claims are complete.
    pub(super) fn apply_deferred_retries(&mut self) {
        for (position, delay, size) in std::mem::take(&mut self.inventory.retries_mut().deferred) {
            if !self.inventory.take_withheld(PositionRange::one(position)).is_empty() {
                self.inventory.retries_mut().add(position, delay, size, NO_EXPIRY);
                self.inventory.record_unmeasured(PositionRange::one(position));
                self.schedule.report_status(position, Status::Delayed);
            }
        }
    }

    /// Starts the delays of messages returned in this flush, and requeues those whose delay is over.
    pub(crate) fn end_retry_delays(&mut self, now: UnixMillis) {
        if self.inventory.retries().messages.is_empty() || self.is_loading_stored_state() {
            return;
        }
        for (position, delay) in std::mem::take(&mut self.inventory.retries_mut().unstarted) {
            if self.inventory.retries().messages.get(&position).is_some_and(|waiting| waiting.until.is_none())
            {
                let retry = self.next_retry(position, delay, now);
                self.inventory.retries_mut().start(position, retry.until);
                let entry = self.stored.get_or_insert_default().set_retry(position, retry);
                self.inventory.retries_mut().wait_for_commit(position, entry);
            }
        }
        let committed_to = self.stored.as_ref().map_or(Position(0), |stored| stored.committed_to());
        while let Some(position) = self.inventory.retries_mut().pop_due(now, committed_to) {
            self.make_ready(position);
        }
    }

    /// Ends a message's delay early.
    pub(crate) fn end_retry_delay(&mut self, position: Position) {
        if let Some(stored) = self.stored.as_deref_mut().filter(|stored| !stored.is_loading()) {
            stored.set_retry(position, RetryEntry { until: UnixMillis(0), ..stored.retry(position) });
        }
        self.make_ready(position);
    }

    /// Continues the delays that an earlier leader stored, once all of them have been read.
    pub(super) fn restore_retries(&mut self, now: UnixMillis, cache: &mut Cache) {
        let Some(stored) = self.stored.as_deref().filter(|stored| !stored.is_loading()) else { return };
        for (position, retry) in stored.retries().collect::<Vec<_>>() {
            if self.status_of(position).is_none() {
                // A dead letter keeps its entries until it is settled.
                if self.inventory.dead_letters().reason(position).is_none() {
                    self.forget_retries(PositionRange::one(position));
                }
                continue;
            }
            // Size 0 leaves the byte count alone, so read the size first if the message is in memory.
            let size = self
                .lanes
                .at(position)
                .requeued
                .get(&position)
                .map_or(0, |ready| super::stored_size(&ready.message));
            if retry.until > now
                && (!self.inventory.take_withheld(PositionRange::one(position)).is_empty()
                    || self.take_ready(position, size, cache))
            {
                self.inventory.retries_mut().start(position, retry.until);
                self.inventory.record_unmeasured(PositionRange::one(position));
                self.schedule.report_status(position, Status::Delayed);
            }
        }
    }

    /// Removes the stored retries of messages that have left the queue. Returns true if there were any.
    pub(crate) fn forget_retries(&mut self, range: PositionRange) -> bool {
        let stored = self.stored.as_deref_mut().filter(|stored| !stored.is_loading());
        stored.is_some_and(|stored| stored.remove_retries(range, |_| true))
    }

    pub(crate) fn is_loading_stored_state(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.is_loading())
    }

    fn next_retry(&self, position: Position, delay: Delay, now: UnixMillis) -> RetryEntry {
        let before = self.stored.as_ref().map(|stored| stored.retry(position)).unwrap_or_default();
        if before.until > now {
            // The home node has repeated a return that an earlier leader recorded.
            return before;
        }
        let (attempts, ms) = match (delay, self.settings.delayed_retry) {
            (Delay::Requested(ms), _) => (before.attempts, ms),
            (Delay::Backoff { .. }, None) => (before.attempts, 0),
            (Delay::Backoff { failed }, Some(retry)) => {
                let counts = failed || retry.multiplier_permille.is_some();
                let failures = self.redeliveries.failures(position);
                let attempts = before.attempts.saturating_add(counts.into()).max(failures);
                (attempts, backoff_ms(retry, attempts.max(1), position.0 ^ now.0.rotate_left(32)))
            }
        };
        RetryEntry { until: UnixMillis(now.0.saturating_add(ms)), attempts }
    }

    /// Makes a ready message wait for the rest of an earlier delay.
    pub(super) fn resume_retry(
        &mut self,
        position: Position,
        (size, expires): (u32, UnixMillis),
        until: UnixMillis,
        cache: &mut Cache,
    ) {
        if self.take_ready(position, size, cache) {
            self.inventory.retries_mut().add(position, Delay::Requested(0), size, expires);
            self.inventory.retries_mut().start(position, until);
            self.schedule.report_status(position, Status::Delayed);
        }
    }

    pub(super) fn make_ready(&mut self, position: Position) {
        let Some(Waiting { size, expires, .. }) = self.inventory.retries_mut().remove(position) else {
            return;
        };
        let indexed = || Some(self.schedule.groups()?.scheduler().entry(position)?.size);
        let size = if size == 0 { indexed().unwrap_or_default() } else { size };
        self.lanes.at(position).add_returned(PositionRange::one(position));
        self.inventory.enter_ready(position, size);
        self.deadlines.track_expiry(expires, position, size.into());
        self.schedule.report_status(position, Status::Ready);
    }
}

/// Returns the delay after attempt number `attempts`, counted from 1. `seed` decides the jitter.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the conversion saturates")]
fn backoff_ms(retry: DelayedRetry, attempts: u32, seed: u64) -> u64 {
    let full = match retry.multiplier_permille {
        Some(permille) => {
            let factor = (f64::from(permille) / 1000.0).powi(i32::try_from(attempts - 1).unwrap_or(i32::MAX));
            (retry.min_ms as f64 * factor) as u64
        }
        None => retry.min_ms.saturating_mul(attempts.into()),
    };
    let full = full.min(retry.max_ms);
    let spread = u128::from(full) * u128::from(retry.jitter_permille.min(1000)) / 1000;
    full - ((spread * u128::from(mix(seed))) >> 64) as u64
}

/// Scrambles a number with the finalizer of SplitMix64, since this crate has no source of randomness.
fn mix(seed: u64) -> u64 {
    let mixed = (seed ^ seed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retry(multiplier_permille: Option<u32>, jitter_permille: u32) -> DelayedRetry {
        DelayedRetry {
            scope: RetryScope::All,
            min_ms: 100,
            max_ms: 1000,
            multiplier_permille,
            jitter_permille,
        }
    }

    #[test]
    fn the_delay_grows_linearly_or_exponentially_up_to_the_maximum() {
        let delays = |multiplier| {
            [1, 2, 3, 4, 5, u32::MAX].map(|attempt| backoff_ms(retry(multiplier, 0), attempt, 7))
        };
        assert_eq!(delays(None), [100, 200, 300, 400, 500, 1000]);
        assert_eq!(delays(Some(2000)), [100, 200, 400, 800, 1000, 1000]);
        assert_eq!(delays(Some(1000)), [100; 6]);
    }

    #[test]
    fn jitter_spreads_the_delays_of_neighbouring_messages() {
        let delays: BTreeSet<u64> =
            (0..1000).map(|seed| backoff_ms(retry(Some(2000), 500), 4, seed)).collect();
        assert!(delays.len() > 300 && delays.iter().all(|delay| (400..=800).contains(delay)), "{delays:?}");
    }
}
