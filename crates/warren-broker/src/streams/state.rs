//! The state that a node's stream clients share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use warren_proto::stream::{Consumer, Owner, Publisher};
use warren_rpc::Throttle;
use warren_types::{ConnectionId, QueueSpec, ShardId};

use crate::cluster::Cluster;
use crate::session::Sessions;

/// A node's stream connections, and the replicas that they read from.
pub struct Streams {
    pub(super) cluster: Arc<Cluster>,
    pub(super) sessions: Arc<Sessions>,
    pub(crate) connections: Mutex<BTreeMap<ConnectionId, Arc<Mutex<Listing>>>>,
    /// The number of messages that have been delivered.
    pub(crate) delivered: AtomicU64,
    /// For each shard with readers, whether this node's replica is too far behind to serve them.
    pub(super) is_lagging: Mutex<BTreeMap<ShardId, Weak<AtomicBool>>>,
    pub(super) eviction_warnings: Throttle,
}

impl Streams {
    pub(crate) fn new(cluster: Arc<Cluster>, sessions: Arc<Sessions>) -> Arc<Self> {
        let (connections, delivered, is_lagging, eviction_warnings) = Default::default();
        Arc::new(Self { cluster, sessions, connections, delivered, is_lagging, eviction_warnings })
    }
}

/// A connection's publishers and subscriptions, as operators see them.
#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) owner: Owner,
    pub(crate) publishers: BTreeMap<u8, Publisher>,
    pub(crate) consumers: BTreeMap<u8, ListedConsumer>,
}

/// A subscription, with what is needed to compute its lag.
pub(crate) struct ListedConsumer {
    pub(crate) consumer: Consumer,
    pub(crate) stream: Arc<QueueSpec>,
    /// The first offset that has been neither delivered nor skipped by the filter.
    pub(crate) next: u64,
}
