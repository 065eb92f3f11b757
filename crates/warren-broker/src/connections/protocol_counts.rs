//! Per-protocol traffic counters. AMQP 0-9-1 has no counters of its own. Its traffic is the node's total
//! minus that of the other protocols.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use warren_api::calls::Traffic;

use super::sizes::Sizes;
use super::traffic::Counters;

/// The traffic of one protocol's clients on this node since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtocolMetrics {
    /// The protocol's name in RabbitMQ's metrics, such as `stomp12`.
    pub protocol: &'static str,
    /// The histogram of published message sizes.
    pub published: Sizes,
    /// The remaining traffic counters.
    pub done: Traffic,
    /// The number of connections that have published.
    pub publishers: u64,
}

/// The traffic counters of each protocol, keyed by the protocol's name in metrics.
#[derive(Debug, Default)]
pub(crate) struct ProtocolCounters(Mutex<BTreeMap<&'static str, Arc<Counters>>>);

impl ProtocolCounters {
    /// Returns a protocol's counters. The first call creates them, after which they appear in the metrics.
    pub(crate) fn of(&self, protocol: &'static str) -> Arc<Counters> {
        Arc::clone(self.0.lock().entry(protocol).or_default())
    }

    /// Samples all counters. `publishers` returns the number of a protocol's connections that have published.
    pub(crate) fn snapshot(&self, publishers: impl Fn(&'static str) -> u64) -> Vec<ProtocolMetrics> {
        let counters = self.0.lock();
        let snapshot = |(protocol, counters): (&&'static str, &Arc<Counters>)| ProtocolMetrics {
            protocol,
            published: counters.published().snapshot(),
            done: counters.total(),
            publishers: publishers(protocol),
        };
        counters.iter().map(snapshot).collect()
    }
}
