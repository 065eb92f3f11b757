//! Claims that the leader could not grant, because the message is settled or another session holds it.
//!
//! A message is redelivered while its client's node is unreachable, so two clients can hold it. A later leader cannot
//! tell which of their claims is stale. It grants the first, and keeps the other here until that client settles.

use warren_types::{Position, PositionRange, SessionId, SubscriptionId};

use super::ConsumerKey;
use crate::PositionSet;

/// A client that holds deliveries which the queue does not assign to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claimant {
    pub(super) session: SessionId,
    pub(super) subscription: Option<SubscriptionId>,
    /// Whether another session held the messages. If not, they only count towards the consumer's prefetch.
    pub(super) is_contender: bool,
}

impl Claimant {
    pub(super) fn consumer(self) -> Option<ConsumerKey> {
        self.subscription.map(|subscription| (self.session, subscription))
    }
}

#[derive(Debug, Default)]
pub(super) struct UngrantedClaims {
    claims: Vec<(Claimant, PositionSet)>,
}

impl UngrantedClaims {
    pub(super) fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    pub(super) fn add(&mut self, claimant: Claimant, range: PositionRange) {
        if let Some((_, positions)) = self.claims.iter_mut().rfind(|(of, _)| *of == claimant) {
            positions.insert_range(range);
        } else {
            self.claims.push((claimant, PositionSet::from_iter([range])));
        }
    }

    /// Removes a session's claims in these ranges, and returns them.
    pub(super) fn take(
        &mut self,
        session: SessionId,
        ranges: &[PositionRange],
    ) -> Vec<(Claimant, PositionRange)> {
        let mut taken = Vec::new();
        for (claimant, positions) in self.claims.iter_mut().filter(|(of, _)| of.session == session) {
            for range in ranges {
                taken.extend(positions.take_range(*range).into_iter().map(|found| (*claimant, found)));
            }
        }
        self.claims.retain(|(_, positions)| !positions.is_empty());
        taken
    }

    /// Removes the first competing claim to a message, and returns its client.
    pub(super) fn take_contender(&mut self, position: Position) -> Option<Claimant> {
        let &(claimant, _) =
            self.claims.iter().find(|(of, positions)| of.is_contender && positions.contains(position))?;
        self.take(claimant.session, &[PositionRange::one(position)]);
        Some(claimant)
    }

    /// Iterates over the consumers and their numbers of claimed messages. A consumer may occur twice.
    pub(super) fn counts(&self) -> impl Iterator<Item = (ConsumerKey, u32)> {
        self.claims.iter().filter_map(|(claimant, positions)| {
            Some((claimant.consumer()?, u32::try_from(positions.count()).unwrap_or(u32::MAX)))
        })
    }
}
