//! Records what the clients and the operator observe, and checks each listing of the history. [`outcome`] accounts for
//! every message at the end.
//!
//! An *order* is a published message. It is stored once as the original, and at most once more for each replay.

mod outcome;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use warren_broker::admin::{BrowsedMessage, HistoryEntry, HistoryFilter};
use warren_types::history::{REPLAYED_HEADER, Reasons, RemovalReason};
use warren_types::{QueueId, UnixMillis};

use super::{QUEUE, Settings};
use crate::observations::Observations;
use crate::rng::Rng;
use crate::trace::Trace;

/// The header with an order's number.
pub(super) const ORDER_HEADER: &str = "x-order";
/// The number of texts that the operator searches for. Each body has one of them.
pub(super) const CUSTOMERS: usize = 3;

/// A queue, and a message's number in it.
type Location = (QueueId, u64);

pub(crate) struct Ledger {
    history: Observations,
    trace: Trace,
    settings: Settings,
    orders: Vec<Order>,
    /// Every entry that has ever been listed.
    entries: BTreeMap<Location, Entry>,
    replays: Vec<Replay>,
    /// When the deletion of each queue began, and when its restoration ended.
    deletions: BTreeMap<QueueId, (u64, u64)>,
    /// The number of listed entries that have disappeared without an erasure.
    vanished: u64,
    counters: BTreeMap<String, u64>,
    pub(super) has_purged: bool,
    /// The number of the operator's requests that change something.
    pub(super) changes: usize,
    /// The number of entries that the nodes may have dropped because of disk pressure.
    pub(crate) allowed_drops: u64,
    /// Whether a clock has been wrong. A filter's times may then select entries that have not been listed.
    pub(crate) has_clock_skew: bool,
    pub(crate) is_finished: bool,
}

struct Order {
    body: Bytes,
    exchange: &'static str,
    published_ms: u64,
    confirmed_ms: Option<u64>,
    is_returned: bool,
    /// The acks and rejections that no entry accounts for yet.
    settlements: Vec<RemovalReason>,
}

/// A message in a queue or in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    order: usize,
    is_copy: bool,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    stored: Stored,
    reason: RemovalReason,
    removed_at: UnixMillis,
    /// The number of replays before the entry was erased or dropped.
    gone_after: Option<usize>,
}

/// The entries that a replay covers.
pub(super) enum Selection {
    Filter(HistoryFilter),
    /// The messages that this queue held when it was deleted.
    Deleted(QueueId),
}

struct Replay {
    to: QueueId,
    selection: Selection,
    /// False if the replay has ended at the destination's length limit.
    is_complete: bool,
    /// Whether a second command may have followed the first, after consumers had taken earlier copies.
    has_second_pass: bool,
}

pub(super) fn customer_tag(customer: usize) -> String {
    format!("customer-{customer};")
}

impl Ledger {
    pub(super) fn new(history: Observations, trace: Trace, settings: Settings) -> Self {
        Self {
            history,
            trace,
            settings,
            orders: Vec::new(),
            entries: BTreeMap::new(),
            replays: Vec::new(),
            deletions: BTreeMap::new(),
            vanished: 0,
            counters: BTreeMap::new(),
            has_purged: false,
            changes: 0,
            allowed_drops: 0,
            has_clock_skew: false,
            is_finished: false,
        }
    }

    /// Returns the number of publishes and changes so far. Faults are timed to interrupt them.
    pub(crate) fn activity(&self) -> usize {
        self.orders.len() + self.changes
    }

    pub(crate) fn counters(&self) -> BTreeMap<String, u64> {
        self.counters.clone()
    }

    pub(super) fn count(&mut self, counter: &str, amount: u64) {
        *self.counters.entry(counter.to_owned()).or_default() += amount;
    }

    /// Creates an order, and returns its number and its body.
    pub(super) fn publish(&mut self, exchange: &'static str, rng: &mut Rng) -> (usize, Bytes) {
        let order = self.orders.len();
        // The large bodies make the log overflow into body files.
        let padding = ".".repeat(rng.of([0, 50, 200, 3000]));
        let body = Bytes::from(format!("{order} {}{padding}", customer_tag(rng.index(CUSTOMERS))));
        self.trace.record(format_args!("order {order}: published"));
        self.orders.push(Order {
            body: body.clone(),
            exchange,
            published_ms: self.trace.now_ms(),
            confirmed_ms: None,
            is_returned: false,
            settlements: Vec::new(),
        });
        (order, body)
    }

    pub(super) fn confirmed(&mut self, order: usize) {
        self.trace.record(format_args!("order {order}: confirmed"));
        self.count("Confirms", 1);
        if let Some(order) = self.orders.get_mut(order) {
            order.confirmed_ms = Some(self.trace.now_ms());
        }
    }

    pub(super) fn returned(&mut self, body: &[u8]) {
        let Some(number) = self.identify(body) else { return };
        let Some(order) = self.orders.get_mut(number) else { return };
        order.is_returned = true;
        let published_ms = order.published_ms;
        if !self.overlaps_deletion(published_ms, self.trace.now_ms()) {
            self.violation(format_args!("unroutable: order {number} was returned while its queue existed"));
        }
    }

    pub(super) fn delivered(&mut self, body: &[u8]) -> Option<usize> {
        self.count("Deliveries", 1);
        self.identify(body)
    }

    pub(super) fn settled(&mut self, order: usize, reason: RemovalReason) {
        self.trace.record(format_args!("order {order}: {reason:?}"));
        if let Some(order) = self.orders.get_mut(order) {
            order.settlements.push(reason);
        }
    }

    pub(super) fn begin_deletion(&mut self, queue: QueueId) {
        self.trace.record(format_args!("deleting {QUEUE}, {queue:?}"));
        self.deletions.insert(queue, (self.trace.now_ms(), u64::MAX));
    }

    pub(super) fn undeleted(&mut self, deleted: QueueId, restored: QueueId, is_complete: bool) {
        self.deletions.entry(deleted).and_modify(|(_, to_ms)| *to_ms = self.trace.now_ms());
        self.count("HistoryUndeletes", 1);
        self.replayed(restored, Selection::Deleted(deleted), is_complete, false);
    }

    pub(super) fn replayed(
        &mut self,
        to: QueueId,
        selection: Selection,
        is_complete: bool,
        has_second_pass: bool,
    ) {
        self.replays.push(Replay { to, selection, is_complete, has_second_pass });
    }

    pub(super) fn erased(&mut self, filter: &HistoryFilter) {
        let present = self.entries.iter().filter(|(_, entry)| entry.gone_after.is_none());
        let erased =
            Vec::from_iter(present.filter(|(_, entry)| self.matches(filter, entry)).map(|(at, _)| *at));
        self.count("HistoryErased", erased.len() as u64);
        for location in erased {
            self.entries.entry(location).and_modify(|entry| entry.gone_after = Some(self.replays.len()));
        }
    }

    /// Checks a listing of the whole history against the earlier ones.
    pub(super) fn listed(&mut self, listing: &[HistoryEntry]) {
        let mut listed = BTreeSet::new();
        for found in listing {
            let location = (found.queue, found.message.number);
            if !listed.insert(location) {
                self.violation(format_args!("duplicate: the history lists {location:?} twice"));
            }
            let Some(stored) = self.inspect(&found.message) else { continue };
            let (reason, removed_at) = (found.cause.reason, found.removed_at);
            let entry = Entry { stored, reason, removed_at, gone_after: None };
            let host = found.cause.actor.connection.as_ref().map(|connection| &connection.host);
            if !found.cause.actor.consumer.is_empty() && host.is_none_or(|host| host.is_empty()) {
                self.violation(format_args!("actor: {location:?} names a consumer without its host"));
            }
            match self.entries.get(&location) {
                None => self.add_entry(location, entry, found.cause.deliveries),
                Some(known) if known.gone_after.is_some() => {
                    self.violation(format_args!("erased: {location:?} is listed again: {known:?}"));
                }
                Some(known)
                    if (known.stored, known.reason, known.removed_at) != (stored, reason, removed_at) =>
                {
                    self.violation(format_args!("altered: {location:?} was {known:?}, and is {entry:?}"));
                }
                Some(_) => {}
            }
        }
        let mut vanished = Vec::new();
        for (location, entry) in &mut self.entries {
            if entry.gone_after.is_none() && !listed.contains(location) {
                entry.gone_after = Some(self.replays.len());
                vanished.push((*location, entry.stored.order));
            }
        }
        self.vanished += vanished.len() as u64;
        self.count("HistoryVanished", vanished.len() as u64);
        if let Some((location, order)) = vanished.first().filter(|_| self.vanished > self.allowed_drops) {
            self.violation(format_args!(
                "lost: {} entries have left the history, such as order {order} at {location:?}; {} drops were reported",
                self.vanished, self.allowed_drops
            ));
        }
    }

    /// Checks the messages that the queues hold, and returns them.
    pub(super) fn browsed(&self, messages: &[(QueueId, BrowsedMessage)]) -> BTreeMap<Location, Stored> {
        let mut queued = BTreeMap::new();
        for (queue, message) in messages {
            let location = (*queue, message.number);
            if let Some(entry) = self.entries.get(&location) {
                self.violation(format_args!("duplicate: {location:?} is back in its queue: {entry:?}"));
            }
            queued.extend(self.inspect(message).map(|stored| (location, stored)));
        }
        queued
    }

    fn add_entry(&mut self, location: Location, entry: Entry, deliveries: u32) {
        self.trace.record(format_args!("listed {location:?}: {entry:?}"));
        let is_plausible = match entry.reason {
            RemovalReason::Acked | RemovalReason::Rejected => {
                self.orders.get_mut(entry.stored.order).is_some_and(|order| {
                    let index = order.settlements.iter().position(|reason| *reason == entry.reason);
                    index.map(|index| order.settlements.remove(index)).is_some() && deliveries > 0
                })
            }
            RemovalReason::Expired => self.settings.message_ttl_ms.is_some(),
            RemovalReason::MaxLength => self.settings.max_length.is_some(),
            RemovalReason::DeliveryLimit => self.settings.is_quorum && deliveries > 1,
            RemovalReason::Purged => self.has_purged,
            RemovalReason::QueueDeleted => self.deletions.contains_key(&location.0),
            RemovalReason::Deleted
            | RemovalReason::Moved
            | RemovalReason::Replaced
            | RemovalReason::Returned => false,
        };
        if !is_plausible {
            self.violation(format_args!("reason: nothing explains {entry:?} after {deliveries} deliveries"));
        }
        self.count(&format!("Archived{:?}", entry.reason), 1);
        self.entries.insert(location, entry);
    }

    /// Identifies a stored message, and checks that it is unaltered.
    fn inspect(&self, browsed: &BrowsedMessage) -> Option<Stored> {
        let message = &browsed.message;
        let order = self.identify(&message.body)?;
        let header = [ORDER_HEADER.as_bytes(), b"l", &(order as u64).to_be_bytes()].concat();
        let route = (message.exchange.as_str(), message.routing_key.as_str());
        if route != (self.orders.get(order)?.exchange, QUEUE) || !contains(&message.properties, &header) {
            self.violation(format_args!("altered: order {order} has {route:?} and {:?}", message.properties));
        }
        Some(Stored { order, is_copy: contains(&message.properties, REPLAYED_HEADER.as_bytes()) })
    }

    fn identify(&self, body: &[u8]) -> Option<usize> {
        let text = String::from_utf8_lossy(body);
        let number = text.split(' ').next().and_then(|word| word.parse::<usize>().ok());
        let number = number.filter(|number| self.orders.get(*number).is_some_and(|order| order.body == body));
        if number.is_none() {
            self.violation(format_args!("altered: no order has the body {text:.60}"));
        }
        number
    }

    fn matches(&self, filter: &HistoryFilter, entry: &Entry) -> bool {
        filter.since.is_none_or(|since| since <= entry.removed_at)
            && filter.until.is_none_or(|until| entry.removed_at <= until)
            && filter.reasons.intersects(Reasons::only(entry.reason))
            && self.orders.get(entry.stored.order).is_some_and(|order| contains(&order.body, &filter.search))
    }

    fn overlaps_deletion(&self, from_ms: u64, to_ms: u64) -> bool {
        self.deletions.values().any(|(begin_ms, end_ms)| from_ms <= *end_ms && *begin_ms <= to_ms)
    }

    fn violation(&self, text: fmt::Arguments<'_>) {
        self.history.violation(text);
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    part.is_empty() || bytes.windows(part.len()).any(|window| window == part)
}
