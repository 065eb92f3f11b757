//! Tracks the deliveries that a home node has received before their commit (`docs/design/early-delivery.md`).
//!
//! If their records are lost, the publishes are resent and get new positions. The home node therefore claims them by
//! publish, and repeats their settlements and returns for the positions that the next leader reports.

use std::collections::{BTreeMap, VecDeque};

use warren_proto::session::{Delivery, EarlyClaim, HomeFrame, Uncommitted};
use warren_proto::shard::PublishKey;
use warren_types::{Position, PositionRange, QueueId};

use crate::positions::PositionSet;

#[derive(Debug, Default)]
pub(super) struct EarlyDeliveries {
    /// Those of the current stream, each with the number of applied publishes from which it is committed.
    recent: VecDeque<(u64, EarlyClaim)>,
    /// Those of earlier streams that no leader has located.
    claims: BTreeMap<(QueueId, Position), Claim>,
    /// The new positions of the deliveries that clients still hold under their old ones.
    moved: BTreeMap<(QueueId, Position), Position>,
}

#[derive(Debug)]
struct Claim {
    key: PublishKey,
    /// The frame that has settled or returned the delivery, without its ranges.
    outcome: Option<HomeFrame>,
}

impl EarlyDeliveries {
    pub(super) fn on_delivered(&mut self, queue: QueueId, deliveries: &[Delivery], uncommitted: Uncommitted) {
        let Uncommitted { keys, admitted, applied } = uncommitted;
        while self.recent.pop_front_if(|(committed_at, _)| *committed_at <= applied).is_some() {}
        let last = deliveries.iter().skip(deliveries.len().saturating_sub(keys.len()));
        let claim = |(delivery, key): (&Delivery, _)| {
            (admitted, EarlyClaim { queue, position: delivery.position, key })
        };
        self.recent.extend(last.zip(keys).map(claim));
    }

    /// Ends a stream, and returns the claims for the next one. `unsettled` has the frames that are not recorded.
    pub(super) fn claims(
        &mut self,
        unsettled: &mut VecDeque<HomeFrame>,
        is_held: impl Fn(QueueId, Position) -> bool,
    ) -> Vec<EarlyClaim> {
        for (_, EarlyClaim { queue, position, key }) in std::mem::take(&mut self.recent) {
            self.claims.insert((queue, position), Claim { key, outcome: None });
        }
        unsettled.iter_mut().for_each(|frame| self.note_outcome(frame));
        self.claims.retain(|(queue, position), claim| match &claim.outcome {
            Some(HomeFrame::Return { delivered, .. }) => *delivered,
            Some(_) => true,
            // A settlement is recorded only after its message.
            None => is_held(*queue, *position),
        });
        let claim = |(&(queue, position), claim): (_, &Claim)| EarlyClaim { queue, position, key: claim.key };
        self.claims.iter().map(claim).collect()
    }

    /// Takes note of a new settlement or return. Adds the new positions of moved deliveries to it, and returns them.
    #[inline]
    pub(super) fn on_settled(&mut self, frame: &mut HomeFrame) -> Vec<(QueueId, Position)> {
        if self.claims.is_empty() && self.moved.is_empty() {
            return Vec::new();
        }
        self.note_outcome(frame);
        let Some((_, queue, ranges)) = parts(frame) else { return Vec::new() };
        let mut moved = Vec::new();
        for range in ranges.iter().filter(|range| range.count() > 0) {
            let taken = self.moved.extract_if((queue, range.first)..=(queue, range.last), |_, _| true);
            moved.extend(taken.map(|(_, to)| (queue, to)));
        }
        if !moved.is_empty() {
            let added = moved.iter().map(|(_, to)| PositionRange::one(*to));
            *ranges = PositionSet::from_iter(ranges.iter().copied().chain(added)).ranges().collect();
        }
        moved
    }

    /// Ends a claim. If the client has settled or returned a delivery that has moved, returns the frame that repeats
    /// this under the number `seq`.
    pub(super) fn locate(
        &mut self,
        (queue, position): (QueueId, Position),
        moved_to: Option<Position>,
        seq: u64,
    ) -> Option<HomeFrame> {
        let (claim, to) = self.claims.remove(&(queue, position)).zip(moved_to)?;
        let Some(mut frame) = claim.outcome else {
            self.moved.insert((queue, position), to);
            return None;
        };
        let (number, _, ranges) = parts(&mut frame)?;
        (*number, *ranges) = (seq, vec![PositionRange::one(to)]);
        Some(frame)
    }

    /// Returns the position that a client knows for the new position of each moved delivery.
    pub(super) fn into_former_positions(self) -> BTreeMap<(QueueId, Position), Position> {
        self.moved.into_iter().map(|((queue, position), to)| ((queue, to), position)).collect()
    }

    fn note_outcome(&mut self, frame: &mut HomeFrame) {
        let Some((_, queue, ranges)) = parts(frame) else { return };
        let taken = std::mem::take(ranges);
        for range in taken.iter().filter(|range| range.count() > 0) {
            for (_, claim) in self.claims.range_mut((queue, range.first)..=(queue, range.last)) {
                claim.outcome = Some(frame.clone());
            }
        }
        if let Some((_, _, ranges)) = parts(frame) {
            *ranges = taken;
        }
    }
}

/// Returns the sequence number, the queue and the ranges of a settlement or a return.
pub(super) fn parts(frame: &mut HomeFrame) -> Option<(&mut u64, QueueId, &mut Vec<PositionRange>)> {
    let (HomeFrame::Settle { seq, queue, ranges, .. }
    | HomeFrame::Return { seq, queue, ranges, .. }
    | HomeFrame::Modify { seq, queue, ranges, .. }) = frame
    else {
        return None;
    };
    Some((seq, *queue, ranges))
}
