//! The unacknowledged deliveries of a sequential connection. A multiplexed protocol tracks its own, by
//! delivery tag.

use std::collections::{BTreeSet, HashMap};

use tokio::sync::oneshot;
use tokio::time::Instant;
use warren_types::connection::{ConsumerTimeouts, Event, SINGLE_CHANNEL};
use warren_types::holdings::{Holding, holdings};
use warren_types::request::{ReturnReason, Settlement};
use warren_types::{AckMode, DeliveryRef};

use crate::client::Client;
use crate::session::handle::SessionInput;

struct Entry {
    since: Instant,
    is_written: bool,
    is_set_aside: bool,
    ack_mode: AckMode,
}

#[derive(Default)]
pub(in crate::client) struct Unacked(HashMap<DeliveryRef, Entry>);

impl Unacked {
    pub(in crate::client) fn len(&self) -> usize {
        self.0.len()
    }

    pub(in crate::client) fn holdings(&self) -> Vec<Holding> {
        let now = Instant::now();
        let age_ms = |since| u64::try_from(now.duration_since(since).as_millis()).unwrap_or(u64::MAX);
        let manual = self.0.iter().filter(|(_, entry)| entry.ack_mode == AckMode::Manual);
        holdings(manual.map(|(source, entry)| (*source, age_ms(entry.since))))
    }

    pub(in crate::client) fn insert(
        &mut self,
        deliveries: impl Iterator<Item = DeliveryRef>,
        ack_mode: AckMode,
        is_written: bool,
    ) {
        let since = Instant::now();
        self.0.extend(
            deliveries.map(|delivery| (delivery, Entry { since, is_written, is_set_aside: false, ack_mode })),
        );
    }

    pub(in crate::client) fn remove(&mut self, deliveries: &[DeliveryRef]) {
        if !self.0.is_empty() {
            for delivery in deliveries {
                self.0.remove(delivery);
            }
        }
    }
}

impl Client {
    /// Records that deliveries were written to the socket or skipped. Each is paired with its size.
    /// Replenishes their credit and settles the ones that use automatic acknowledgement.
    pub fn record_written(&mut self, deliveries: &[(DeliveryRef, usize)]) {
        let mut settled = Vec::new();
        for (source, _) in deliveries {
            match self.unacked.0.get_mut(source) {
                Some(entry) if entry.ack_mode == AckMode::Automatic => settled.push(*source),
                Some(entry) => entry.is_written = true,
                None => {}
            }
        }
        self.unacked.remove(&settled);
        self.settle(Settlement::Ack, &settled);
        self.credit(deliveries.iter().copied());
    }

    /// Keeps a delivery unsettled that the client will not receive. It does not time out, and returns to its queue when
    /// the connection closes.
    pub fn set_aside(&mut self, delivery: DeliveryRef, bytes: usize) {
        if let Some(entry) = self.unacked.0.get_mut(&delivery) {
            entry.is_set_aside = true;
        }
        self.credit(std::iter::once((delivery, bytes)));
    }

    /// Acknowledges a delivery. The future resolves to `true` once the acknowledgement is durable, or to
    /// `false` if the node stops first. Unless the client `is_waiting`, the acknowledgement is batched like any other.
    pub fn settle_durably(
        &mut self,
        delivery: DeliveryRef,
        is_waiting: bool,
    ) -> impl Future<Output = bool> + Send + use<> {
        self.unacked.remove(&[delivery]);
        self.count_settled(SINGLE_CHANNEL, Settlement::Ack, &[delivery]);
        self.settle(Settlement::Ack, &[delivery]);
        let (sender, recorded) = oneshot::channel();
        self.send(
            delivery.host,
            if is_waiting { SessionInput::Recorded(sender) } else { SessionInput::RecordedLater(sender) },
        );
        async move { recorded.await.is_ok() }
    }

    /// Requeues deliveries that have exceeded the consumer timeout, and cancels their consumers.
    pub(in crate::client) fn requeue_overdue(
        &mut self,
        timeouts: &ConsumerTimeouts,
        events: &mut Vec<Event>,
    ) {
        let is_overdue = |source: &DeliveryRef, entry: &mut Entry| {
            let age_ms = u64::try_from(entry.since.elapsed().as_millis()).unwrap_or(u64::MAX);
            entry.ack_mode == AckMode::Manual
                && !entry.is_set_aside
                && timeouts.exceeded(source, age_ms).is_some()
        };
        let overdue: Vec<DeliveryRef> =
            self.unacked.0.extract_if(is_overdue).map(|(source, _)| source).collect();
        // Unsubscribe first, or the requeued messages would come straight back.
        for subscription in overdue.iter().filter_map(|source| source.subscription).collect::<BTreeSet<_>>() {
            self.unsubscribe(subscription);
            events.push(Event::ConsumerTimedOut(subscription));
        }
        self.return_deliveries(&overdue, ReturnReason::Requeued);
    }

    /// Requeues all unacknowledged deliveries, in queue order.
    pub(in crate::client) fn requeue_unacked(&mut self) {
        let mut all: Vec<(DeliveryRef, Entry)> = self.unacked.0.drain().collect();
        all.sort_by_key(|(source, _)| source.position);
        for (is_written, reason) in [(true, ReturnReason::Failed), (false, ReturnReason::NeverDelivered)] {
            let sources =
                all.iter().filter(|(_, entry)| entry.is_written == is_written).map(|(source, _)| *source);
            self.return_deliveries(&sources.collect::<Vec<_>>(), reason);
        }
    }
}
