//! Decides when the queues have drained, and runs the final checks.

use std::collections::BTreeMap;

use super::{Counter, Failover, Ledger, Message, NEVER};

/// The number of messages above which a leader stores its group index.
const INDEXED_BACKLOG: usize = 1024;
/// How long the last scheduled message may take to become ready.
const SCHEDULING_DELAY_MS: u64 = 100;

/// Collects the counters of the final checks, which only read the ledger.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<Counter, u64>);

impl Tally {
    pub(super) fn add(&mut self, counter: Counter, has_happened: bool) {
        *self.0.entry(counter).or_default() += u64::from(has_happened);
    }
}

impl Ledger {
    /// Describes why the queues have not drained yet. Returns `None` once they have.
    pub(crate) fn find_undrained(&self) -> Option<String> {
        // A message that should have been cancelled can appear only after its delivery time.
        let due_ms = self.messages.values().map(Message::due_ms).max().unwrap_or_default();
        let Some((_, ready)) = self.depth.filter(|(asked_ms, _)| *asked_ms > due_ms + SCHEDULING_DELAY_MS)
        else {
            return Some("stuck: the queues do not report their depth".to_owned());
        };
        let is_owed = |message: &&Message| self.is_stored(message) && self.gone_from_ms(message) == NEVER;
        let owed: Vec<String> =
            self.messages.values().filter(is_owed).take(5).map(|message| message.id.to_string()).collect();
        if ready > 0 {
            return Some(format!("stuck: {ready} messages are ready; unsettled: {}", owed.join(" ")));
        }
        (!owed.is_empty()).then(|| format!("lost: no message is ready; unsettled: {}", owed.join(" ")))
    }

    /// Runs the checks that need the whole history.
    pub(crate) fn check_outcome(&mut self) {
        let mut tally = Tally::default();
        for settings in self.queues.iter() {
            self.check_groups(settings, &mut tally);
            self.check_delivery_rate(settings, &mut tally);
        }
        for message in self.messages.values() {
            self.check_redeliveries(message, &mut tally);
            self.check_retries(message, &mut tally);
            self.check_key(message, &mut tally);
            tally.add(Counter::Scheduled, message.published.delay_ms > 0 && !message.deliveries.is_empty());
        }
        self.failovers.iter().for_each(|failover| self.count_failover(failover, &mut tally));
        tally.0.into_iter().for_each(|(counter, count)| self.count(counter, count));
    }

    /// Checks that only one delivery of a message is not flagged, and that healthy consumers never share it.
    fn check_redeliveries(&self, message: &Message, tally: &mut Tally) {
        let deliveries = self.deliveries_of(message);
        if let Some(second) = deliveries.clone().filter(|delivery| !delivery.is_flagged).nth(1) {
            self.history.violation(format_args!("redelivered: {second} is repeated, but not flagged"));
        }
        for (earlier, later) in deliveries.clone().zip(deliveries.skip(1)) {
            let is_shared = earlier.released_ms > later.received_ms;
            tally.add(Counter::Redeliveries, true);
            tally.add(Counter::UndoneAcks, message.settled_ms < later.received_ms);
            tally.add(Counter::Forfeits, is_shared);
            if is_shared && [earlier, later].iter().all(|one| self.is_undisturbed(one, later.received_ms)) {
                self.history.violation(format_args!("held twice: {earlier} and {later}"));
            }
        }
    }

    fn count_failover(&self, failover: &Failover, tally: &mut Tally) {
        let Failover { queue, from_ms, to_ms } = *failover;
        let messages = self.messages.values().filter(|message| message.published.queue == queue);
        let mut deliveries = messages.clone().flat_map(|message| self.deliveries_of(message));
        let is_waiting = |message: &&Message| {
            message.confirmed_ms < from_ms && self.is_stored(message) && self.gone_from_ms(message) > to_ms
        };
        tally.add(Counter::Failovers, true);
        tally.add(
            Counter::FailoversInFlight,
            deliveries.any(|delivery| (delivery.received_ms..delivery.released_ms).contains(&from_ms)),
        );
        tally.add(Counter::FailoversWithBacklog, messages.filter(is_waiting).count() > INDEXED_BACKLOG);
    }
}
