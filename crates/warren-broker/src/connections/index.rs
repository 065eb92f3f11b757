//! Finds connections by name, user, virtual host or queue, so that a request about some does not visit all.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use warren_api::calls::{ConnectionInfo, ListConnections};
use warren_types::{ConnectionId, QueueId};

/// A property by which connections are found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Name(Box<str>),
    User(Box<str>),
    Vhost(Box<str>),
    /// A queue that the connection has consumed from.
    Queue(QueueId),
}

impl Key {
    /// Returns the keys that follow from a connection's details.
    pub(super) fn all_of(info: &ConnectionInfo) -> [Self; 3] {
        [
            Self::Name(info.name.as_str().into()),
            Self::User(info.user.as_str().into()),
            Self::Vhost(info.vhost.as_str().into()),
        ]
    }

    /// Returns the keys of a request's narrowest filter, or none if it has no filter.
    pub(super) fn narrowest(request: &ListConnections) -> Vec<Self> {
        let ListConnections { name, queues, user, vhost, .. } = request;
        match (name, user, vhost) {
            (Some(name), _, _) => vec![Self::Name(name.as_str().into())],
            _ if !queues.is_empty() => queues.iter().copied().map(Self::Queue).collect(),
            (None, Some(user), _) => vec![Self::User(user.as_str().into())],
            (None, None, Some(vhost)) => vec![Self::Vhost(vhost.as_str().into())],
            (None, None, None) => Vec::new(),
        }
    }
}

/// The keys of this node's connections.
#[derive(Debug, Default)]
pub(super) struct ConnectionIndex(Mutex<BTreeSet<(Key, ConnectionId)>>);

impl ConnectionIndex {
    pub(super) fn update(
        &self,
        id: ConnectionId,
        removed: impl IntoIterator<Item = Key>,
        added: impl IntoIterator<Item = Key>,
    ) {
        let mut entries = self.0.lock();
        for key in removed {
            entries.remove(&(key, id));
        }
        entries.extend(added.into_iter().map(|key| (key, id)));
    }

    /// Returns the connections that have any of the keys.
    pub(super) fn find(&self, keys: impl IntoIterator<Item = Key>) -> BTreeSet<ConnectionId> {
        let entries = self.0.lock();
        let with_key =
            |key: Key| entries.range((key.clone(), ConnectionId(0))..=(key, ConnectionId(u64::MAX)));
        keys.into_iter().flat_map(with_key).map(|(_, id)| *id).collect()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}
