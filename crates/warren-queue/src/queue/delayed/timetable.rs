//! The delayed messages whose due times are known, in due order. The earliest of them are kept in memory.
//!
//! The store has them in the order of their arrival, and decodes a whole record to read one. A *pass* therefore
//! chooses as many of the earliest messages as fit in memory, and reads them in the store's order.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::shard::StoredMessage;
use warren_types::spare::Fifo;
use warren_types::{Message, Position, PositionRange, UnixMillis};

use crate::lane::LaneId;
use crate::queue::size_of;
use crate::read::{Purpose, Read, detached};

/// A message's wake time and position.
pub(super) type Key = (UnixMillis, Position);

/// Maximum number of messages per read.
const READ_MAX_MESSAGES: usize = 4096;
/// The memory that due messages may take, however small the budget is.
const DUE_MIN_BYTES: u64 = 4 << 20;
/// A pass reads the messages that are due within this time.
const LOOKAHEAD_MS: u64 = 60_000;
/// With more unread messages than this, a pass would make the first of them late, and so starts `PASS_LEAD_MS` early.
const LONG_PASS_MESSAGES: usize = 512;
const PASS_LEAD_MS: u64 = 2000;

#[derive(Debug, Default)]
pub(super) struct Timetable {
    /// No message is in both `unread` and `loaded`.
    unread: BTreeSet<Key>,
    loaded: BTreeMap<Key, Message>,
    loaded_bytes: u64,
    /// The messages that the current pass has not requested yet, and those of the read in flight, by position.
    pass: Fifo<Key>,
    requested: Vec<Key>,
    /// The earliest time for a pass that no due message waits for.
    next_early_pass: UnixMillis,
}

impl Timetable {
    pub(super) fn len(&self) -> u64 {
        (self.unread.len() + self.loaded.len()) as u64
    }

    pub(super) fn loaded_bytes(&self) -> u64 {
        self.loaded_bytes
    }

    pub(super) fn first(&self) -> Option<Key> {
        self.unread.first().into_iter().chain(self.loaded.keys().next()).min().copied()
    }

    pub(super) fn insert(&mut self, key: Key) {
        if !self.loaded.contains_key(&key) {
            self.unread.insert(key);
        }
    }

    /// Removes an entry, and returns its message if that was in memory.
    pub(super) fn remove(&mut self, key: Key) -> Option<Message> {
        let Some(message) = self.loaded.remove(&key) else {
            self.unread.remove(&key);
            return None;
        };
        self.loaded_bytes -= size_of(&message);
        Some(message)
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(Position) -> bool) {
        self.unread.retain(|(_, position)| is_kept(*position));
        self.loaded.retain(|(_, position), _| is_kept(*position));
        self.loaded_bytes = self.loaded.values().map(size_of).sum();
    }

    pub(super) fn is_loaded(&self, key: Key) -> bool {
        self.loaded.contains_key(&key)
    }

    /// Returns when a pass may start ahead of its first message.
    pub(super) fn early_pass_at(&self) -> Option<UnixMillis> {
        let (first, _) = self.unread.first().filter(|_| self.unread.len() > LONG_PASS_MESSAGES)?;
        Some(UnixMillis(first.0.saturating_sub(PASS_LEAD_MS)).max(self.next_early_pass))
    }

    /// Starts the next read, if one is needed. `is_due` is set if the first message could leave now. `budget` is the memory
    /// for later ones, and `mean_bytes` the estimated size of each.
    pub(super) fn start_read(
        &mut self,
        now: UnixMillis,
        is_due: bool,
        (budget, mean_bytes): (u64, u64),
    ) -> Option<Read> {
        if !self.requested.is_empty() {
            return None;
        }
        while self.pass.pop_front_if(|key| !self.unread.contains(key)).is_some() {}
        if self.pass.is_empty() {
            self.plan_pass(now, is_due, budget, mean_bytes.max(1));
        }
        let lane = LaneId::at(self.pass.front()?.1);
        while self.requested.len() < READ_MAX_MESSAGES
            && let Some(key) = self.pass.pop_front_if(|(_, position)| LaneId::at(*position) == lane)
        {
            self.requested.push(key);
        }
        let ranges = PositionRange::collect(self.requested.iter().map(|(_, position)| *position));
        Some(Read::new(Purpose::Due, ranges, u32::try_from(READ_MAX_MESSAGES).unwrap_or(u32::MAX)))
    }

    fn plan_pass(&mut self, now: UnixMillis, is_due: bool, budget: u64, mean_bytes: u64) {
        // A pass that fills less of the budget would decode as many records for fewer messages.
        let free = if self.loaded_bytes <= budget / 3 { budget - self.loaded_bytes } else { 0 };
        let is_awaited = is_due && self.first().is_some_and(|key| !self.is_loaded(key));
        let is_early = free >= mean_bytes && self.early_pass_at().is_some_and(|at| at <= now);
        if !is_awaited && !is_early {
            return;
        }
        self.next_early_pass = UnixMillis(now.0.saturating_add(PASS_LEAD_MS / 2));
        let (last_loaded, horizon) = (self.loaded.keys().next_back(), now.0.saturating_add(LOOKAHEAD_MS));
        let (fitting, most) = (free / mean_bytes, (budget.max(DUE_MIN_BYTES) / mean_bytes).max(1));
        let is_wanted = |(index, key): &(u64, &Key)| {
            key.0 <= now || Some(*key) < last_loaded || (*index < fitting && key.0.0 <= horizon)
        };
        let mut pass = Vec::from_iter((0..most).zip(&self.unread).take_while(is_wanted).map(|(_, key)| *key));
        pass.sort_unstable_by_key(|(_, position)| *position);
        *self.pass = pass.into();
    }

    /// Accepts the result of the read in flight. `is_complete` is false if it has stopped at its size limit.
    pub(super) fn on_read(&mut self, messages: Vec<StoredMessage>, is_complete: bool, now: UnixMillis) {
        let mut messages = messages.into_iter().peekable();
        let mut requested = std::mem::take(&mut self.requested).into_iter();
        while (is_complete || messages.peek().is_some())
            && let Some(key @ (at, position)) = requested.next()
        {
            let stored =
                messages.next_if(|stored| LaneId::at(position).position(stored.position) == position);
            // A message that the store lacks has been settled.
            if self.unread.remove(&key)
                && let Some(StoredMessage { message, .. }) = stored
            {
                self.loaded_bytes += size_of(&message);
                self.loaded.insert(key, if at <= now { message } else { detached(message) });
            }
        }
        requested.rev().for_each(|key| self.pass.push_front(key));
    }

    /// Evicts the latest messages until the others fit. The earliest due message always stays.
    pub(super) fn shrink_to(&mut self, budget: u64, now: UnixMillis) {
        let mut evicted = None;
        while let Some(key) = self.loaded.keys().next_back().copied()
            && self.loaded_bytes > budget
            && (key.0 > now || (self.loaded_bytes > DUE_MIN_BYTES && self.loaded.len() > 1))
        {
            self.remove(key);
            self.unread.insert(key);
            evicted = Some(key);
        }
        // The estimate was too low, so the later messages of this pass would be evicted too.
        if let Some(evicted) = evicted {
            self.pass.retain(|key| *key < evicted);
        }
    }
}
