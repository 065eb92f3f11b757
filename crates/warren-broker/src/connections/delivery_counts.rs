//! Deliveries and acknowledgements by protocol and queue type. The consumer's node counts them, because a queue's
//! leader does not know the protocol.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use warren_api::calls::ChannelCounts;
use warren_catalogue::QueueKind;

/// The name of AMQP 0-9-1 in metrics.
pub(crate) const AMQP_091: &str = "amqp091";

/// The consumers of one protocol on this node, and their traffic since the node started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerMetrics {
    /// The protocol's name in metrics.
    pub protocol: &'static str,
    /// The current number of consumers.
    pub consumers: u64,
    /// The counters for each value of `x-queue-type`.
    pub by_queue_type: [(&'static str, ChannelCounts); 3],
}

/// The counters of every protocol that has had a client.
#[derive(Debug, Default)]
pub(crate) struct DeliveriesByProtocol(Mutex<BTreeMap<&'static str, Arc<DeliveryCounters>>>);

impl DeliveriesByProtocol {
    /// Returns a protocol's counters. The first call creates them, after which they appear in the metrics.
    pub(crate) fn of(&self, protocol: &'static str) -> Arc<DeliveryCounters> {
        Arc::clone(self.0.lock().entry(protocol).or_default())
    }

    /// Samples all counters, given each protocol's number of consumers. AMQP 0-9-1 is always included.
    pub(crate) fn snapshot(&self, consumers: &BTreeMap<&str, u64>) -> Vec<ConsumerMetrics> {
        let mut protocols = self.0.lock();
        protocols.entry(AMQP_091).or_default();
        let metrics = protocols.iter().map(|(&protocol, counters)| ConsumerMetrics {
            protocol,
            consumers: consumers.get(protocol).copied().unwrap_or_default(),
            by_queue_type: QueueKind::ALL.map(|kind| (kind.as_str(), counters.total(kind))),
        });
        metrics.collect()
    }
}

/// The counters of one protocol. A connection updates them once per batch.
#[derive(Debug, Default)]
pub(crate) struct DeliveryCounters {
    classic: Row,
    quorum: Row,
    stream: Row,
}

type Row = [AtomicU64; 7];

impl DeliveryCounters {
    pub(crate) fn add(&self, kind: QueueKind, mut counts: ChannelCounts) {
        for (counter, count) in self.row(kind).iter().zip(consumer_fields(&mut counts)) {
            if *count > 0 {
                counter.fetch_add(*count, Ordering::Relaxed);
            }
        }
    }

    fn total(&self, kind: QueueKind) -> ChannelCounts {
        let mut total = ChannelCounts::default();
        for (counter, count) in self.row(kind).iter().zip(consumer_fields(&mut total)) {
            *count = counter.load(Ordering::Relaxed);
        }
        total
    }

    fn row(&self, kind: QueueKind) -> &Row {
        match kind {
            QueueKind::Classic => &self.classic,
            QueueKind::Quorum => &self.quorum,
            QueueKind::Stream => &self.stream,
        }
    }
}

fn consumer_fields(counts: &mut ChannelCounts) -> [&mut u64; 7] {
    let ChannelCounts { deliver, deliver_no_ack, get, get_no_ack, get_empty, redeliver, ack, .. } = counts;
    [deliver, deliver_no_ack, get, get_no_ack, get_empty, redeliver, ack]
}
