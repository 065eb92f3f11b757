//! The state that a node's stream clients share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use warren_catalogue::{Catalogue, STREAMS_FORMAT};
use warren_proto::stream::{Consumer, Owner, Publisher};
use warren_types::{AmqpError, ConnectionId, QueueSpec, ReplyCode, ShardId};

/// A node's stream connections, and the replicas that they read from.
#[derive(Default)]
pub(crate) struct Streams {
    pub(crate) connections: Mutex<BTreeMap<ConnectionId, Arc<Mutex<Listing>>>>,
    /// The number of messages that have been delivered.
    pub(crate) delivered: AtomicU64,
    /// For each shard with readers, whether this node's replica is too far behind to serve them.
    pub(super) is_lagging: Mutex<BTreeMap<ShardId, Weak<AtomicBool>>>,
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

/// Checks that every node can store chunks. An older one would give a whole chunk a single position.
///
/// # Errors
/// Returns 541 with the name of a node that runs an older release.
pub(crate) fn check_upgraded(catalogue: &Catalogue) -> Result<(), AmqpError> {
    // A member that has not started yet has not reported its format.
    let Some(old) = catalogue.nodes().find(|node| node.incarnation > 0 && node.log_format < STREAMS_FORMAT)
    else {
        return Ok(());
    };
    let text = format!("node '{}' must be upgraded before clients can use the stream protocol", old.name);
    Err(AmqpError::new(ReplyCode::InternalError, text))
}
