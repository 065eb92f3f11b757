//! Checks rates and retry delays.

use super::outcome::Tally;
use super::{Counter, Delivery, Ledger, Message, Release};
use crate::groups::Settings;

/// A delivery that is late by up to this much does not postpone the following ones.
const RATE_TOLERANCE_MS: u64 = 50;

impl Ledger {
    pub(super) fn check_delivery_rate(&self, settings: &Settings, tally: &mut Tally) {
        let Some(rate) = settings.delivery_rate else { return };
        let messages = self.messages.values().filter(|message| message.published.queue == settings.queue);
        let deliveries = messages.flat_map(|message| self.deliveries_of(message));
        self.check_rate(deliveries.map(|one| (self.earliest_send_ms(one), one)).collect(), rate, tally);
    }

    /// Checks the rate of a group, whose deliveries are sorted by sequence.
    pub(super) fn check_group_rate(
        &self,
        deliveries: &[&Delivery],
        concurrency: usize,
        rate: u64,
        tally: &mut Tally,
    ) {
        let mut previous: Option<&Message> = None;
        let bounds = deliveries.iter().map(|delivery| {
            let ahead = std::mem::replace(&mut previous, self.messages.get(&delivery.id));
            let ahead = ahead.filter(|ahead| concurrency == 1 && ahead.id != delivery.id);
            let unblocked_ms = ahead.map_or(0, |ahead| self.gone_from_ms(ahead).min(delivery.received_ms));
            (self.earliest_send_ms(delivery).max(unblocked_ms), *delivery)
        });
        self.check_rate(bounds.collect(), rate, tally);
    }

    /// Checks that no period certainly contains more deliveries than the rate allows. Each delivery comes with its
    /// earliest send time.
    fn check_rate(&self, mut deliveries: Vec<(u64, &Delivery)>, rate: u64, tally: &mut Tally) {
        // A deposed leader does not share its successor's rate.
        deliveries.retain(|(_, delivery)| self.is_undisturbed(delivery, 0));
        deliveries.sort_by_key(|(_, delivery)| delivery.received_ms);
        for (from_ms, _) in &deliveries {
            tally.add(Counter::RateLimited, true);
            let mut later = (0..).zip(deliveries.iter().filter(|(sent_ms, _)| sent_ms >= from_ms));
            let is_early = |count: u64, one: &Delivery| {
                one.received_ms + RATE_TOLERANCE_MS < from_ms + count * 1000 / rate
            };
            if let Some((count, (_, delivery))) = later.find(|(count, (_, one))| is_early(*count, one)) {
                return self.history.violation(format_args!(
                    "rate: {delivery} follows {count} deliveries since {from_ms} ms; the limit is {rate} per second"
                ));
            }
        }
    }

    /// Checks that a requeued message waits for its retry delay. A healthy node resends a requeue until it is
    /// committed, so the delay must also hold if the leader fails.
    pub(super) fn check_retries(&self, message: &Message, tally: &mut Tally) {
        let queue = message.published.queue;
        let Some(retry) = self.queues.get(queue).and_then(|settings| settings.retry) else { return };
        let (deliveries, mut attempts) = (self.deliveries_of(message), 0);
        for (requeued, next) in deliveries.clone().zip(deliveries.skip(1)) {
            if requeued.release != Some(Release::Requeue)
                || ![requeued, next].iter().all(|one| self.is_undisturbed(one, next.received_ms))
            {
                continue;
            }
            attempts += 1;
            let due_ms = requeued.released_ms + retry.min_delay_ms(attempts);
            let mut failovers = self.failovers.iter().filter(|failover| failover.queue == queue);
            tally.add(Counter::Retries, true);
            tally.add(
                Counter::RetriesAcrossFailovers,
                failovers.any(|failover| (requeued.released_ms..due_ms).contains(&failover.to_ms)),
            );
            // The leader may round the jitter down.
            if next.received_ms + 1 < due_ms {
                self.history
                    .violation(format_args!("retry: {next} is due at {due_ms} ms (attempt {attempts})"));
            }
        }
    }
}
