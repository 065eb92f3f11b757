//! Accounts for the original and the copies of every order at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::QueueId;
use warren_types::history::RemovalReason;

use super::{Entry, Ledger, Location, Replay, Selection, Stored};

/// The discrepancies of a run.
#[derive(Default)]
struct Findings {
    certain: Vec<String>,
    /// The discrepancies that a dropped entry would explain, by order.
    excusable: BTreeMap<usize, String>,
}

impl Ledger {
    /// Compares the `queued` messages, and the entries that have ever been listed, with the publishes and the replays.
    pub(in crate::queue_history) fn find_problems(
        &mut self,
        queued: &BTreeMap<Location, Stored>,
    ) -> Vec<String> {
        let mut stored = queued.clone();
        stored.extend(self.entries.iter().map(|(location, entry)| (*location, entry.stored)));
        let mut findings = Findings::default();
        self.check_originals(&stored, &mut findings);
        if let Some(lost) =
            self.counters.get("HistoryLost").filter(|lost| **lost > 0 && self.allowed_drops == 0)
        {
            findings
                .certain
                .push(format!("replay: {lost} pinned entries were reported as lost, but none was dropped"));
        }
        let mut ordered = 0;
        // With a wrong clock, the selection of a replay is unknown.
        if !self.has_clock_skew {
            let destinations = self.replays.iter().map(|replay| replay.to);
            for queue in BTreeSet::from_iter(destinations.chain(stored.keys().map(|(queue, _)| *queue))) {
                ordered += self.check_copies(queue, &stored, &mut findings);
            }
        }
        self.counters.insert("HistoryOrdered".to_owned(), ordered);
        self.counters.insert("HistoryStillQueued".to_owned(), queued.len() as u64);
        let may_have_erased_unlisted = self.has_clock_skew && self.counters.contains_key("HistoryErased");
        if findings.excusable.len() as u64 > self.allowed_drops && !may_have_erased_unlisted {
            findings.certain.extend(findings.excusable.into_values());
        }
        findings.certain
    }

    fn check_originals(&self, stored: &BTreeMap<Location, Stored>, findings: &mut Findings) {
        let mut originals = BTreeMap::new();
        for (location, Stored { order, .. }) in stored.iter().filter(|(_, stored)| !stored.is_copy) {
            if let Some(other) = originals.insert(*order, location) {
                findings
                    .certain
                    .push(format!("duplicate: order {order} is at {other:?} and at {location:?}"));
            }
        }
        for (number, order) in self.orders.iter().enumerate() {
            let is_owed =
                order.confirmed_ms.is_some_and(|ms| !self.overlaps_deletion(order.published_ms, ms));
            if is_owed && !order.is_returned && !originals.contains_key(&number) {
                let text = format!("lost: order {number} is in neither its queue nor the history");
                findings.excusable.insert(number, text);
            }
        }
    }

    /// Checks the copies that a queue has received. Returns the number of those whose order could be checked.
    fn check_copies(
        &self,
        queue: QueueId,
        stored: &BTreeMap<Location, Stored>,
        findings: &mut Findings,
    ) -> u64 {
        let in_queue = stored.range((queue, 0)..=(queue, u64::MAX)).map(|(_, stored)| stored);
        let received = Vec::from_iter(in_queue.filter(|stored| stored.is_copy).map(|stored| stored.order));
        // An entry may be left out, because the copy of another replay is still queued.
        let (mut expected, mut required) = (Vec::new(), BTreeSet::new());
        let (mut entries, mut copies) = (BTreeSet::new(), BTreeSet::new());
        let replays = || self.replays.iter().enumerate().filter(|(_, replay)| replay.to == queue);
        for (index, replay) in replays() {
            let start = expected.len();
            for (location, entry) in &self.entries {
                if entry.gone_after.is_none_or(|count| index < count) && self.selects(replay, location, entry)
                {
                    let order = entry.stored.order;
                    expected.push(order);
                    required.extend(replay.is_complete.then_some(order));
                    entries.insert((order, location));
                    // An undelete returns all messages, and any other replay one copy of each order.
                    copies.insert((
                        order,
                        index,
                        matches!(replay.selection, Selection::Deleted(_)).then_some(location),
                    ));
                }
            }
            // The second command appends the entries that the first has left out, because an earlier replay had copied them.
            if replay.has_second_pass {
                let (earlier, own) = expected.split_at(start);
                let left_out = Vec::from_iter(own.iter().copied().filter(|order| earlier.contains(order)));
                expected.extend(left_out);
            }
        }
        let mut is_exact = replays().all(|(_, replay)| replay.is_complete);
        for order in BTreeSet::from_iter(received.iter().chain(&expected)) {
            let count = received.iter().filter(|one| *one == order).count();
            let min = usize::from(required.contains(order));
            let max = entries.iter().filter(|one| one.0 == *order).count();
            let max = max.min(copies.iter().filter(|one| one.0 == *order).count());
            if !(min..=max).contains(&count) {
                let text =
                    format!("replay: {queue:?} has {count} copies of order {order}, expected {min} to {max}");
                findings.excusable.insert(*order, text);
                is_exact = false;
            }
        }
        let mut candidates = expected.iter();
        if is_exact && !received.iter().all(|order| candidates.any(|candidate| candidate == order)) {
            findings
                .certain
                .push(format!("order: {queue:?} has the copies {received:?}, expected some of {expected:?}"));
        }
        if is_exact { received.len() as u64 } else { 0 }
    }

    fn selects(&self, replay: &Replay, location: &Location, entry: &Entry) -> bool {
        match &replay.selection {
            Selection::Filter(filter) => self.matches(filter, entry),
            Selection::Deleted(queue) => location.0 == *queue && entry.reason == RemovalReason::QueueDeleted,
        }
    }
}
