//! The traffic of each virtual host and of the node. It is summed over the connections on request, so connections
//! share no counter for it.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use warren_api::calls::{ChannelCounts, SocketStats, VhostFlow};
use warren_raft::CatalogueHandle;
use warren_types::rates::{PERIOD_MS, RateWindow};

use super::meters::{Meter, Meters};
use crate::clock;

/// The traffic of one or more connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The message counters.
    pub messages: ChannelCounts,
    /// The socket counters, without rates.
    pub sockets: SocketStats,
    /// The number of publishes that await a confirm.
    pub unconfirmed: u64,
}

impl Usage {
    fn include(&mut self, other: &Self) {
        self.messages = self.messages.saturating_add(other.messages);
        self.sockets = self.sockets.saturating_add(other.sockets);
        self.unconfirmed += other.unconfirmed;
    }
}

#[derive(Debug, Default)]
pub(crate) struct VhostCounters {
    closed: Mutex<Usage>,
    messages: Mutex<RateWindow<{ ChannelCounts::COUNT }>>,
    bytes: Mutex<RateWindow<2>>,
}

pub(crate) type VhostMeter = Arc<Meter<VhostCounters>>;

/// The counters of connections that have closed.
#[derive(Debug, Default)]
pub(crate) struct ClosedUsage {
    pub(crate) vhosts: Meters<VhostCounters>,
    node: Mutex<Usage>,
}

impl ClosedUsage {
    pub(crate) fn add(&self, vhost: Option<&VhostMeter>, mut usage: Usage) {
        (usage.unconfirmed, usage.sockets.waiting) = (0, 0);
        self.node.lock().include(&usage);
        if let Some(vhost) = vhost {
            vhost.counters.closed.lock().include(&usage);
        }
    }

    /// Returns the node's totals, given the open connections.
    pub(crate) fn total(&self, open: impl Iterator<Item = Usage>) -> Usage {
        let mut total = *self.node.lock();
        open.for_each(|usage| total.include(&usage));
        total
    }

    /// Returns the meters of the virtual hosts that exist and have had a client.
    pub(crate) fn meters(&self, catalogue: &CatalogueHandle) -> Vec<VhostMeter> {
        self.vhosts.list(catalogue).into_iter().map(|(_, meter)| meter).collect()
    }
}

/// Takes a sample, and returns the totals and rates of each of `vhosts`, given the open connections.
pub(crate) fn vhost_flows<'a>(
    vhosts: &[VhostMeter],
    open: impl Iterator<Item = (&'a VhostMeter, Usage)>,
) -> Vec<VhostFlow> {
    let mut sums: HashMap<_, Usage> = HashMap::new();
    open.for_each(|(vhost, usage)| sums.entry(Arc::as_ptr(vhost)).or_default().include(&usage));
    let now = clock::now();
    let flows = vhosts.iter().map(|meter| {
        let mut total = sums.remove(&Arc::as_ptr(meter)).unwrap_or_default();
        total.include(&meter.counters.closed.lock());
        let (mut messages, mut bytes) = (meter.counters.messages.lock(), meter.counters.bytes.lock());
        messages.record(total.messages.to_array(), now);
        bytes.record([total.sockets.received, total.sockets.sent], now);
        let [recent_received, recent_sent] = bytes.rates(now);
        VhostFlow {
            vhost: meter.vhost.to_string(),
            total: total.messages,
            recent: ChannelCounts::from_array(messages.rates(now)),
            sockets: SocketStats { recent_received, recent_sent, recent_ms: PERIOD_MS, ..total.sockets },
        }
    });
    flows.collect()
}
