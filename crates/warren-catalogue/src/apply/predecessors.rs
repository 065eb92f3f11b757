//! Keeps the cut of a promotion until the former primary has rejoined, whatever happens to the pairing meanwhile. The cut
//! is in the succession while that cluster is the peer, and in the list of predecessors otherwise.

use warren_proto::standby::change::Kind;
use warren_proto::standby::{Divergence, Offer, Pairing, Predecessor, Role};
use warren_types::ShardId;

use crate::state::Catalogue;

impl Catalogue {
    /// Returns `new` with the predecessors that remain after a change.
    pub(super) fn keep_cuts(&self, old: &Pairing, mut new: Pairing, own: u64, kind: &Kind) -> Pairing {
        if !self.keeps_cuts() {
            // Logs before format 10 were applied without these fields.
            let announced = new.succession.as_mut().and_then(|succession| succession.divergence.as_mut());
            for divergence in announced.into_iter().chain(new.divergence.as_mut()) {
                (divergence.streams, divergence.epoch) = (None, 0);
                (divergence.cursors, divergence.marks) = (Vec::new(), Vec::new());
            }
            return new;
        }
        // A cluster that discards its data no longer has what its own cuts describe. It inherits its primary's.
        if !matches!(kind, Kind::Follow(_)) || new.succession.is_some() {
            let inherited = std::mem::replace(&mut new.predecessors, old.predecessors.clone());
            for former in inherited.into_iter().chain(awaited(old, own)) {
                new.predecessors.retain(|other| other.cluster() != former.cluster());
                new.predecessors.push(former);
            }
        }
        let peer = new.peer.as_ref().map(|peer| peer.cluster);
        new.predecessors.retain(|former| former.cluster() != own && Some(former.cluster()) != peer);
        new
    }

    /// Returns the predecessors of this standby's primary. The standby has their cuts too.
    pub(super) fn inherited_predecessors(&self) -> Vec<Predecessor> {
        let primary = self.source.as_ref().and_then(|source| source.pairing.as_ref());
        primary.filter(|_| self.keeps_cuts()).map(|pairing| pairing.predecessors.clone()).unwrap_or_default()
    }

    /// Returns the cuts that a restored copy of this cluster keeps. The copy has another identity, so it fences a former
    /// primary only when an operator rejoins that cluster.
    pub(crate) fn restored_predecessors(&self) -> Vec<Predecessor> {
        let (Some(pairing), Some(cluster), true) = (&self.pairing, &self.cluster, self.keeps_cuts()) else {
            return Vec::new();
        };
        pairing.predecessors.iter().cloned().chain(awaited(pairing, cluster.id)).collect()
    }

    /// Makes all of the former primaries' messages in a shard count as unshipped, because its restored copy may be older
    /// than their cuts.
    pub fn forget_cuts_of(&mut self, shard: ShardId) {
        let predecessors = self.pairing.iter_mut().flat_map(|pairing| &mut pairing.predecessors);
        for cut in predecessors.filter_map(|former| former.divergence.as_mut()) {
            if let Some(index) = cut.indexes.get_mut(shard.0 as usize) {
                *index = 0;
            }
        }
    }

    /// Returns the former primary that has made an offer to rejoin, if its cut is known.
    pub(super) fn rejoining(&self, old: &Pairing, own: u64, offer: &Offer) -> Option<Predecessor> {
        let mut all = awaited(old, own).into_iter().chain(old.predecessors.iter().cloned());
        all.find(|former| former.has_made(offer)).filter(|_| self.keeps_cuts())
    }
}

/// Returns the peer if it is a former primary that does not follow yet.
fn awaited(pairing: &Pairing, own: u64) -> Option<Predecessor> {
    let cut = pairing.succession.as_ref().filter(|_| pairing.role() == Role::Primary)?.divergence.clone()?;
    // A promotion before log format 10 did not record the epoch.
    let epoch = if cut.epoch == 0 { pairing.epoch.saturating_sub(1) } else { cut.epoch };
    Some(Predecessor {
        peer: Some(pairing.peer.clone()?),
        divergence: Some(Divergence { epoch, ..cut }),
        successor: own,
    })
}
