//! Checks each group's sequence, order and concurrency limit.
//!
//! A requeued message keeps its place, so a group with concurrency N only ever delivers its first N unsettled
//! messages. That remains true when a silent node forfeits its deliveries, so the checks of order and concurrency
//! make no exceptions for faults.

use std::collections::{BTreeMap, BTreeSet};

use super::outcome::Tally;
use super::{Counter, Delivery, Ledger, Message};
use crate::groups::{Grouping, Settings};

/// The largest sequence that a client with floating-point numbers can compare.
const MAX_SEQUENCE: u64 = 1 << 53;

/// The messages with one group key, and those of their deliveries to which the grouping certainly applied.
#[derive(Default)]
struct Group<'a> {
    messages: Vec<&'a Message>,
    /// Sorted by sequence.
    deliveries: Vec<&'a Delivery>,
}

impl Ledger {
    pub(super) fn check_groups(&self, settings: &Settings, tally: &mut Tally) {
        let change = self.regrouping_ms.get(&settings.queue);
        if let Some(grouping) = settings.grouping {
            let applies = |one: &Delivery| change.is_none_or(|(from_ms, _)| one.received_ms < *from_ms);
            self.check_grouping(settings, grouping, applies, tally);
        }
        if let (Some(grouping), Some((_, to_ms))) = (settings.regrouping, change) {
            let applies = |one: &Delivery| self.earliest_send_ms(one) > *to_ms;
            self.check_grouping(settings, grouping, applies, tally);
        }
    }

    fn check_grouping(
        &self,
        settings: &Settings,
        grouping: Grouping,
        applies: impl Fn(&Delivery) -> bool,
        tally: &mut Tally,
    ) {
        let mut groups: BTreeMap<Option<u64>, Group<'_>> = BTreeMap::new();
        for message in self.messages.values().filter(|message| message.published.queue == settings.queue) {
            let group = groups.entry(message.group(grouping)).or_default();
            group.messages.push(message);
            for delivery in self.deliveries_of(message).filter(|delivery| applies(delivery)) {
                tally.add(Counter::Regrouped, settings.regrouping == Some(grouping));
                if delivery.sequence.is_some_and(|sequence| sequence < MAX_SEQUENCE) {
                    group.deliveries.push(delivery);
                } else {
                    self.history.violation(format_args!("sequence: {delivery} has no valid sequence"));
                }
            }
        }
        for (key, mut group) in groups {
            group.deliveries.sort_by_key(|delivery| delivery.sequence);
            let concurrency = if key.is_some() { grouping.concurrency } else { 0 };
            self.check_sequence(&group.deliveries);
            if concurrency > 0 {
                self.check_concurrency(&group, concurrency, tally);
            }
            if concurrency == 1 {
                self.check_strict_order(&group.deliveries, tally);
            }
            if let Some(rate) = settings.group_rate {
                self.check_group_rate(&group.deliveries, concurrency, rate, tally);
            }
        }
    }

    /// Checks that sequences are unique and rise in real time, and that repeated deliveries are flagged.
    fn check_sequence(&self, deliveries: &[&Delivery]) {
        for (lower, higher) in deliveries.iter().zip(deliveries.iter().skip(1)) {
            if lower.sequence == higher.sequence {
                self.history.violation(format_args!("sequence: {lower} and {higher} have the same sequence"));
            }
        }
        let (mut delivered, mut by_session) = (BTreeSet::new(), BTreeMap::new());
        let mut last_sent: Option<(u64, &Delivery)> = None;
        for delivery in deliveries {
            if !delivered.insert(delivery.id) && !delivery.is_flagged {
                self.history.violation(format_args!("redelivered: {delivery} is repeated, but not flagged"));
            }
            let on_connection =
                by_session.insert(delivery.session, *delivery).map(|one| (one.received_ms, one));
            for (after_ms, lower) in on_connection.into_iter().chain(last_sent) {
                if delivery.received_ms < after_ms {
                    self.history.violation(format_args!("sequence: {lower} was sent after {delivery}"));
                }
            }
            // A deposed leader may still send lower sequences. That is why they serve as fencing tokens.
            let sent_ms = self.earliest_send_ms(delivery);
            if self.is_undisturbed(delivery, 0) && last_sent.is_none_or(|(last_ms, _)| last_ms < sent_ms) {
                last_sent = Some((sent_ms, delivery));
            }
        }
    }

    /// Checks that no delivery has `concurrency` unsettled messages ahead of it. A message is ahead if it was
    /// delivered earlier, or if it certainly entered the group earlier.
    fn check_concurrency(&self, group: &Group<'_>, concurrency: usize, tally: &mut Tally) {
        let stored = group.messages.iter().filter(|message| self.is_stored(message));
        let stored: Vec<_> = stored.map(|message| (*message, self.gone_from_ms(message))).collect();
        let mut delivered = BTreeSet::new();
        for delivery in &group.deliveries {
            let Some(message) = self.messages.get(&delivery.id) else { continue };
            // Later messages may have taken the slot of a message whose ack was then undone.
            let has_slot = self.gone_from_ms(message) > delivery.received_ms;
            let ahead = stored.iter().filter(|(other, gone_ms)| {
                *gone_ms > delivery.received_ms
                    && other.id != message.id
                    && (other.is_ahead_of(message) || (has_slot && delivered.contains(&other.id)))
            });
            let ahead: Vec<_> = ahead.map(|(other, _)| other.id).take(concurrency).collect();
            tally.add(Counter::AtConcurrencyLimit, concurrency > 1 && ahead.len() + 1 == concurrency);
            if ahead.len() == concurrency {
                let check =
                    if ahead.iter().all(|id| delivered.contains(id)) { "concurrency" } else { "skipped" };
                let ahead = Vec::from_iter(ahead.iter().map(ToString::to_string)).join(" ");
                self.history.violation(format_args!("{check}: {delivery} is behind unsettled {ahead}"));
            }
            delivered.insert(delivery.id);
        }
    }

    /// Checks that a group never returns to an earlier message.
    fn check_strict_order(&self, deliveries: &[&Delivery], tally: &mut Tally) {
        let mut passed = BTreeSet::new();
        for (previous, delivery) in deliveries.iter().zip(deliveries.iter().skip(1)) {
            tally.add(Counter::Ordered, true);
            if previous.id == delivery.id {
                continue;
            }
            passed.insert(previous.id);
            let pair = self.messages.get(&delivery.id).zip(self.messages.get(&previous.id));
            if passed.contains(&delivery.id) || pair.is_some_and(|(this, other)| this.is_ahead_of(other)) {
                self.history.violation(format_args!("order: {delivery} follows {previous}"));
            }
        }
    }
}

impl Message {
    /// Returns the message's group key.
    pub(super) fn group(&self, grouping: Grouping) -> Option<u64> {
        self.published.groups.get(grouping.header).copied().flatten()
    }

    /// Whether this message certainly entered the queue before the other one. A scheduled message enters at an
    /// unknown time after it is due.
    pub(super) fn is_ahead_of(&self, other: &Self) -> bool {
        self.published.delay_ms == 0 && (self.precedes(other) || self.confirmed_ms < other.due_ms())
    }
}
