//! The history: an entry for each stored message that is removed, the limits on those entries, and their replay.
//!
//! No other rule reads this state, so the model also asserts that a history never changes what clients see.

use warren_queue::{DeathReason, RECEIPT_GRACE_MS};
use warren_types::Overflow;
use warren_types::history::RemovalReason;
use warren_types::parking::ParkCause;

use super::{Choices, Message, Model, Reason, State};
use crate::case::{
    Entry, LeaderChange, Observation, Property, REPLAY_BATCH, Remover, Response, START_MS, find,
};

/// The part of a message's state that only the history needs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Trace {
    stage: Stage,
    /// The due time, unless the message has been ready.
    due: Option<u64>,
    /// The receiver of the last delivery.
    holder: Option<Remover>,
    /// Whether the leader may not know the holder, or the number of deliveries.
    may_lack_holder: bool,
    may_lack_deliveries: bool,
    pub(super) is_dead_lettered: bool,
    /// Whether the destination has refused the dead letter, and whether the queue had kept it for a retry.
    pub(super) is_refused: bool,
    pub(super) was_pending: bool,
    pub(super) is_replayed: bool,
}

/// The queue skips a replay of `source` while it has this.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Receipt {
    source: usize,
    received_at: u64,
    ttl_ms: u64,
    /// Whether the entry was left out for a newer message with its key.
    is_superseded: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Stage {
    /// The message was never stored, or its entry is gone.
    #[default]
    Absent,
    Stored,
    /// The message was removed by the operation with the number `step`.
    Archived {
        step: usize,
        entry: Entry,
    },
}

impl Trace {
    pub(super) fn on_stored(&mut self, due: Option<u64>) {
        (self.stage, self.due) = (Stage::Stored, due);
    }

    pub(super) fn on_delivered(&mut self, consumer: Option<usize>, has_history: bool) {
        self.holder = Some(consumer.map_or(Remover::Get, Remover::Consumer));
        self.may_lack_holder = !has_history;
        self.may_lack_deliveries |= !has_history;
    }

    pub(super) fn on_put_back(&mut self) {
        (self.is_dead_lettered, self.is_refused, self.was_pending) = (false, false, false);
    }

    pub(super) fn erase(&mut self) {
        self.stage = Stage::Absent;
    }

    fn archived(&self) -> Option<(usize, Entry)> {
        if let Stage::Archived { step, entry } = self.stage { Some((step, entry)) } else { None }
    }
}

impl Message {
    pub(super) fn is_in_history(&self) -> bool {
        self.trace.archived().is_some()
    }

    fn is_parked(&self) -> bool {
        self.trace.archived().is_some_and(|(_, entry)| entry.parked.is_some())
    }
}

impl Model {
    /// Allows the loss of the details that a leader keeps in memory.
    pub(super) fn lose_details(&mut self) {
        for message in self.messages.iter_mut().filter(|m| m.deliveries > 0 && m.trace.stage == Stage::Stored)
        {
            (message.trace.may_lack_holder, message.trace.may_lack_deliveries) = (true, true);
        }
    }

    /// Ends an operation: adds the entries of the messages that it has removed, and applies the limits.
    pub(super) fn update_history(&mut self, change: Option<LeaderChange>, actual: &Observation) {
        self.step += 1;
        for id in 0..self.messages.len() {
            if let (State::Removed(reason), Stage::Stored) =
                (self.messages[id].state, self.messages[id].trace.stage)
            {
                let entry = self.entry(&self.messages[id], reason, change, actual.history.get(&id));
                let is_kept = self.settings.history.is_some() || entry.parked.is_some();
                let archived = is_kept.then_some(Stage::Archived { step: self.step, entry });
                self.messages[id].trace.stage = archived.unwrap_or_default();
            }
        }
        self.history_limits = self.settings.history.or(self.history_limits);
        let (ttl_ms, max_bytes) =
            self.history_limits.map_or((0, 0), |limits| (limits.ttl_ms, limits.max_bytes));
        if self.settings.history.is_none() {
            self.lose_details();
        }
        // Receipts expire in the order of their creation. A raised TTL extends them, and so does a lost policy.
        let current_ms = self.settings.history.map_or(90 * 86_400_000, |limits| limits.ttl_ms);
        let expires_at = |it: &Receipt| it.received_at + it.ttl_ms.max(current_ms) + RECEIPT_GRACE_MS;
        let expired = self.receipts.iter().take_while(|it| expires_at(it) <= self.now).count();
        self.receipts.drain(..expired);
        let mut entries = Vec::from_iter(self.messages.iter().enumerate().filter_map(|(id, message)| {
            let (step, entry) = message.trace.archived()?;
            Some(((step, actual.history.contains_key(&id), message.size()), id, entry))
        }));
        // The oldest entries go first. The leader chooses the order of those that one operation has added.
        entries.sort_by_key(|(order, ..)| *order);
        let (parked, entries): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|(.., entry)| entry.parked.is_some());
        self.limit_parked(parked.into_iter().map(|(_, id, entry)| (id, entry)).collect());
        let mut bytes = self.bytes(|m| m.is_in_history() && !m.is_parked());
        for ((_, _, size), id, entry) in entries {
            if bytes > max_bytes || START_MS + entry.removed_at + ttl_ms <= self.now {
                self.messages[id].trace.erase();
                bytes -= size;
            } else {
                self.expected.history.insert(id, entry);
            }
        }
    }

    /// Applies a user's limits to the parked messages, which come oldest first. No other limit applies to them.
    fn limit_parked(&mut self, mut parked: Vec<(usize, Entry)>) {
        let limits = self.settings.parked_limits;
        let has_expired =
            |entry: &Entry| limits.ttl_ms.is_some_and(|ms| START_MS + entry.removed_at + ms <= self.now);
        parked.sort_by_key(|(_, entry)| (!has_expired(entry), !entry.parked.unwrap().is_evictable()));
        let mut bytes = self.bytes(Message::is_parked);
        for (id, entry) in parked {
            if has_expired(&entry) || limits.max_bytes.is_some_and(|max| bytes > max) {
                self.messages[id].trace.erase();
                bytes -= self.messages[id].size();
            } else {
                self.expected.history.insert(id, entry);
            }
        }
    }

    /// Whether a client, an operator or a setting has asked for a removal.
    fn is_requested(&self, reason: Reason, trace: &Trace) -> bool {
        match reason {
            // A consumer's choice, or a nack to the publisher.
            Reason::Acked | Reason::Refused => true,
            // An operator's command.
            Reason::Purged | Reason::Deleted | Reason::Moved => true,
            // The publisher has supplied the key, and a setting acts on it.
            Reason::Duplicate | Reason::Superseded => true,
            // A dead letter exchange asks to forward the message, and not to drop it.
            Reason::Died(_) if trace.is_dead_lettered => !trace.is_refused,
            Reason::Died(DeathReason::Rejected | DeathReason::Expired | DeathReason::MaxLength) => true,
            // The limit asks only to stop the deliveries.
            Reason::Died(DeathReason::DeliveryLimit) => false,
        }
    }

    fn park_cause(&self, reason: Reason, trace: &Trace, actual: Option<&Entry>) -> Option<ParkCause> {
        if !self.is_durable || self.is_requested(reason, trace) {
            return None;
        }
        // A leader that has started since the change of settings knows only the new ones.
        let is_at_least_once = (trace.is_dead_lettered && self.settings.is_at_least_once())
            || (trace.was_pending && actual.is_none_or(|entry| entry.parked == Some(ParkCause::AtLeastOnce)));
        Some(match reason {
            _ if is_at_least_once => ParkCause::AtLeastOnce,
            Reason::Died(DeathReason::DeliveryLimit) => ParkCause::DeliveryLimit,
            _ => ParkCause::Refused,
        })
    }

    fn entry(
        &self,
        message: &Message,
        reason: Reason,
        change: Option<LeaderChange>,
        actual: Option<&Entry>,
    ) -> Entry {
        let trace = &message.trace;
        let parked = self.park_cause(reason, trace, actual);
        // A new leader gets a consumer's name from its home node, but may record an ack during the takeover without it.
        let is_claimed = reason == Reason::Acked
            && change.is_none()
            && matches!(trace.holder, Some(Remover::Consumer(id)) if self.consumers[id].is_subscribed);
        let is_lost = trace.may_lack_holder && !is_claimed && actual.is_some_and(|entry| entry.by.is_none());
        let holder = trace.holder.filter(|_| !is_lost);
        let (failures, _) = message.failure_bounds();
        // The store counts each failure that is followed by a requeue.
        let (reason, by, fewest) = match reason {
            Reason::Acked => (RemovalReason::Acked, holder, failures.max(1)),
            Reason::Died(DeathReason::Rejected) => {
                (RemovalReason::Rejected, holder, failures.saturating_sub(1))
            }
            Reason::Died(DeathReason::DeliveryLimit) => {
                (RemovalReason::DeliveryLimit, holder, failures.saturating_sub(1))
            }
            Reason::Died(DeathReason::Expired) => (RemovalReason::Expired, None, failures),
            Reason::Died(DeathReason::MaxLength) => (RemovalReason::MaxLength, None, failures),
            Reason::Duplicate | Reason::Superseded => (RemovalReason::Replaced, None, failures),
            Reason::Purged => (RemovalReason::Purged, Some(Remover::Operator), failures),
            Reason::Deleted => (RemovalReason::Deleted, Some(Remover::Operator), failures),
            Reason::Moved => (RemovalReason::Moved, Some(Remover::Operator), failures),
            Reason::Refused => panic!("a refused message is never stored"),
        };
        let deliveries = match actual.filter(|_| trace.may_lack_deliveries) {
            Some(entry) => entry.deliveries.clamp(fewest, message.deliveries + message.failures_error),
            None => message.deliveries,
        };
        let is_dead_lettered =
            trace.is_dead_lettered && matches!(message.state, State::Removed(Reason::Died(_)));
        Entry { reason, removed_at: self.now - START_MS, deliveries, by, is_dead_lettered, parked }
    }

    /// Appends copies of the entries from `first` on, up to the first one that does not fit.
    pub(super) fn replay(&mut self, first: usize, change: Option<LeaderChange>, choices: &mut Choices) {
        let actual = find!(choices.actual.responses, Response::Replayed { appended, .. } => appended);
        let was_superseded =
            find!(choices.actual.responses, Response::Replayed { superseded, .. } => superseded) == Some(1);
        let (mut appended, mut skipped, mut superseded) = (0, 0, 0);
        let ttl_ms = self.history_limits.map_or(0, |limits| limits.ttl_ms);
        let (was_within_limits, drops) = (self.first_over_limit().is_none(), self.drops());
        let mut batch = self.select(Message::is_in_history);
        batch.retain(|id| *id >= first);
        // A batch ends with its first message that has a key.
        let has_key =
            |id: &usize| find!(self.messages[*id].properties, Property::Key(key, _) => key).is_some();
        batch.truncate(
            batch.iter().position(has_key).map_or(REPLAY_BATCH, |index| REPLAY_BATCH.min(index + 1)),
        );
        for source in batch {
            if let Some(receipt) = self.receipts.iter().find(|receipt| receipt.source == source) {
                *if receipt.is_superseded { &mut superseded } else { &mut skipped } += 1;
                continue;
            }
            let receipt = Receipt { source, received_at: self.now, ttl_ms, is_superseded: false };
            if self.is_superseded(source).unwrap_or(was_superseded) {
                superseded += 1;
                self.receipts.push(Receipt { is_superseded: true, ..receipt });
                continue;
            }
            if self.settings.max_length_bytes.is_some_and(|max| self.messages[source].size() > max) {
                continue;
            }
            let (id, due) =
                (self.messages.len(), self.messages[source].trace.due.filter(|due| *due > self.now));
            self.messages.push(self.copy_of(source, change));
            // The leader may count on consumers to take the earlier messages of the batch.
            let may_pass = appended > 0 && self.subscribed().count() > 0 && Some(appended) < actual;
            let is_full = match self.settings.overflow {
                Overflow::DropHead => due.is_none() && self.is_full_for(id, false, &[], Message::is_queued),
                _ => self.is_full_for(id, due.is_some(), &[], Message::is_waiting),
            };
            if is_full && !may_pass {
                self.messages.pop();
                break;
            }
            appended += 1;
            self.receipts.push(receipt);
            self.messages[id].trace.on_stored(due);
            match due {
                Some(due) => self.messages[id].state = State::Scheduled(due),
                None => self.enqueue(id, choices),
            }
            self.messages[id].is_new &=
                change != Some(LeaderChange::CrashWithRecordInFlight { is_committed: true });
        }
        self.respond(Response::Replayed { appended, skipped, superseded });
        self.run(choices);
        // No observation has this response, so a replay that displaces a message or overfills the queue is a difference.
        if self.drops() > drops || (was_within_limits && self.first_over_limit().is_some()) {
            self.respond(Response::Refused);
        }
    }

    /// Whether the queue has a newer message with an entry's key. Returns `None` if it has one whose age the leader may
    /// not know.
    fn is_superseded(&self, source: usize) -> Option<bool> {
        let (entry, key) = (&self.messages[source], self.copy_of(source, None).key);
        let same_key =
            self.select(|m| key.is_some() && m.key == key && !matches!(m.state, State::Removed(_)));
        let is_newer = |m: &Message| {
            !m.trace.is_replayed
                && !m.is_dead_letter()
                && entry.trace.due.is_none()
                && m.arrival > entry.arrival
        };
        if same_key.iter().any(|id| is_newer(&self.messages[*id])) {
            Some(true)
        } else {
            same_key.is_empty().then_some(false)
        }
    }

    /// Returns a new message with the same content. It has no effect on other messages with its key.
    fn copy_of(&self, source: usize, change: Option<LeaderChange>) -> Message {
        let properties = self.messages[source].properties.clone();
        Message {
            state: State::Removed(Reason::Refused),
            key: find!(properties, Property::Key(key, _) => key).filter(|_| self.settings.has_message_keys),
            may_be_flagged: change.is_some(),
            trace: Trace { is_replayed: true, ..Trace::default() },
            properties,
            ..Message::default()
        }
    }

    fn drops(&self) -> u64 {
        self.expected.deaths[DeathReason::MaxLength as usize]
    }
}
