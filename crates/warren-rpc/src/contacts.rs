//! Records handshakes with nodes of a cluster that this node is not part of.
//!
//! Members keep dialing the address of a member that is down. A fresh node at that address learns from their
//! handshakes that a cluster exists, regardless of its seeds. A node that belongs to another cluster learns
//! that the cluster is split.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::Hello;

/// Maximum number of addresses recorded in each list. A single address is enough to join a cluster or report
/// a split.
const ADDRESSES_MAX: usize = 64;
/// How long a rejected handshake counts as evidence of a split cluster. Nodes contact their seeds more often
/// than this.
const FOREIGN_TTL: Duration = Duration::from_secs(75);

/// The nodes outside this node's cluster that it has been in contact with, by address.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    /// The addresses of cluster members that sent a handshake to this node while it belonged to no cluster.
    callers: Vec<String>,
    /// Members of another cluster, with the time of the last contact.
    foreign: BTreeMap<String, Instant>,
}

impl Contacts {
    /// Records a handshake, in either direction, between this node and the node at `address`.
    pub(crate) fn on_handshake(&mut self, ours: &Hello, theirs: &Hello, address: &str, now: Instant) {
        match (ours.cluster, theirs.cluster) {
            (Some(ours), Some(theirs)) if ours != theirs => self.on_foreign(address, now),
            (None, Some(_)) => {
                // Callers never expire, because a caller's cluster still exists while the caller is down.
                if self.callers.len() < ADDRESSES_MAX && !self.callers.contains(&theirs.address) {
                    self.callers.push(theirs.address.clone());
                }
            }
            (Some(_) | None, Some(_) | None) => {
                self.foreign.remove(address);
                self.callers.retain(|caller| *caller != theirs.address);
            }
        }
    }

    /// Records that the node at `address` belongs to another cluster.
    pub(crate) fn on_foreign(&mut self, address: &str, now: Instant) {
        self.foreign.retain(|_, seen| now.duration_since(*seen) < FOREIGN_TTL);
        if self.foreign.len() < ADDRESSES_MAX || self.foreign.contains_key(address) {
            self.foreign.insert(address.to_owned(), now);
        }
    }

    pub(crate) fn callers(&self) -> Vec<String> {
        self.callers.clone()
    }

    pub(crate) fn foreign(&self, now: Instant) -> Vec<String> {
        let recent = self.foreign.iter().filter(|(_, seen)| now.duration_since(**seen) < FOREIGN_TTL);
        recent.map(|(address, _)| address.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use warren_types::NodeId;

    use super::*;
    use crate::ClusterId;

    fn node(address: &str, cluster: Option<u64>) -> Hello {
        Hello {
            node: NodeId(1),
            incarnation: 1,
            cluster: cluster.map(ClusterId),
            address: address.to_owned(),
            name: String::new(),
            fresh: cluster.is_none(),
            sees: Vec::new(),
            zone: None,
        }
    }

    #[test]
    fn caller_is_forgotten_once_it_has_no_cluster() {
        let (mut contacts, blank, now) = (Contacts::default(), node("a:1", None), Instant::now());
        contacts.on_handshake(&blank, &node("b:1", Some(7)), "b:1", now);
        contacts.on_handshake(&blank, &node("b:1", Some(7)), "b:1", now);
        contacts.on_handshake(&blank, &node("c:1", None), "c:1", now);
        assert_eq!(contacts.callers(), ["b:1"]);
        contacts.on_handshake(&blank, &node("b:1", None), "b:1", now);
        assert!(contacts.callers().is_empty() && contacts.foreign(now).is_empty());
    }

    #[test]
    fn a_split_ends_when_the_other_node_joins_or_stays_silent() {
        let (mut contacts, ours, now) = (Contacts::default(), node("a:1", Some(7)), Instant::now());
        for address in ["b:1", "c:1"] {
            contacts.on_handshake(&ours, &node(address, Some(8)), address, now);
        }
        assert_eq!(contacts.foreign(now), ["b:1", "c:1"]);
        contacts.on_handshake(&ours, &node("b:1", Some(7)), "b:1", now);
        assert_eq!(contacts.foreign(now), ["c:1"]);
        assert!(contacts.foreign(now + FOREIGN_TTL).is_empty());
    }
}
