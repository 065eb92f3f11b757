//! Takes over from a leader that has delivered messages before their commit (`docs/design/early-delivery.md`).
//!
//! That leader has left a *gap* in each such queue: positions that it had reserved and not stored. This one skips them,
//! and matches the publishes that home nodes resend with the deliveries that others claim. The gaps and the positions of
//! those publishes are stored in one lane, in case this leader fails too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use warren_message::scheduling::delivery_time;
use warren_proto::session::{EarlyClaim, LeaderFrame, Location};
use warren_proto::shard::{
    Gap, Op, OpeningState, PublishKey, Resends, ResentMessage, SettleReason, StoredMessage,
};
use warren_types::{Message, NodeId, Position, PositionRange, QueueId, SessionId, UnixMillis};

use super::HostLeader;
use super::used_settings::SHARD;
use crate::batcher::Batcher;
use crate::lane::LaneId;
use crate::queue::{SideChanges, UNCOMMITTED_MAX, before};
use crate::{LeaderConfig, Output, TakeoverBug};

const ENTRIES_PER_READ: u32 = 1024;
const READ_BYTES: u64 = 4 << 20;

/// A publish in one of its queues.
type Copy = (QueueId, PublishKey);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lane {
    #[default]
    Absent,
    Unread,
    Reading,
    Current,
}

#[derive(Debug, Default)]
pub(super) struct ResendTracker {
    /// The log index at which this leader started.
    opened_at: u64,
    lane: Lane,
    /// The last entry of earlier leaders.
    inherited_to: Position,
    gaps: BTreeMap<QueueId, Gap>,
    /// The number of resent publishes that each session has had admitted to a queue with a gap.
    counts: BTreeMap<(QueueId, SessionId), u64>,
    /// The resent publishes that may have been delivered: those that have yet to be proposed, and the others.
    admitted: BTreeSet<Copy>,
    proposed: BTreeMap<Copy, Position>,
    /// The unresolved claims, each with its session and the position of its delivery.
    claims: BTreeMap<Copy, (SessionId, Position)>,
    /// The nodes that have not attached to this leader. Any session that it does not know may be theirs.
    absent: BTreeSet<NodeId>,
    /// Since when every node has been attached, with nothing left to resend.
    quiet_since: Option<UnixMillis>,
}

impl ResendTracker {
    /// Takes the lane out of a replica's state, and skips the gaps in it.
    pub(super) fn open(
        config: &LeaderConfig,
        state: &mut OpeningState,
        nodes: &[NodeId],
        batcher: &mut Batcher,
    ) -> Self {
        let mut tracker =
            Self { opened_at: state.applied.0, absent: nodes.iter().copied().collect(), ..Self::default() };
        if let Some(lane) = state.queues.extract_if(.., |lane| lane.queue == LaneId::RESENDS.of(SHARD)).next()
        {
            (tracker.lane, tracker.inherited_to) = (Lane::Unread, before(lane.next_position));
        }
        let default_lanes =
            state.queues.iter_mut().filter(|lane| LaneId::split(lane.queue).1 == LaneId::DEFAULT);
        for lane in default_lanes.filter(|lane| lane.mark >= lane.next_position) {
            let positions = (lane.mark.0 - before(lane.next_position).0).min(UNCOMMITTED_MAX);
            tracker.add_gap(Gap { queue: lane.queue, opened_at: tracker.opened_at, positions });
            if !config.has_bug(TakeoverBug::ReusePositions) {
                batcher.skip(lane.queue, lane.mark);
                lane.next_position = lane.mark.next();
            }
        }
        if tracker.lane == Lane::Absent {
            tracker.rewrite(batcher);
        }
        tracker
    }

    pub(super) fn opened_at(&self) -> u64 {
        self.opened_at
    }

    /// Whether the entries of earlier leaders have yet to be read. The leader handles no other input until then.
    pub(super) fn is_loading(&self) -> bool {
        matches!(self.lane, Lane::Unread | Lane::Reading)
    }

    pub(super) fn is_unread(&self) -> bool {
        self.lane == Lane::Unread
    }

    pub(super) fn start_loading(&mut self, outputs: &mut Vec<Output>) {
        if self.is_unread() {
            self.lane = Lane::Reading;
            outputs.push(load(Position(0)));
        }
    }

    /// Notes a publish that was first sent to the leader that had opened at `sent_to`, and is now admitted to `queues`.
    pub(super) fn on_resent(&mut self, key: PublishKey, sent_to: u64, queues: &[QueueId], message: &Message) {
        for (id, lane) in queues.iter().copied().map(LaneId::split) {
            let Some(gap) = self.gaps.get(&id).filter(|gap| lane.is_ready() && sent_to < gap.opened_at)
            else {
                continue;
            };
            // Early deliveries are in order, so only a session's first publishes can be among them. A scheduled one
            // may have had no position, because it was not due then.
            let count = self.counts.entry((id, key.session)).or_default();
            if *count < gap.positions {
                *count += u64::from(delivery_time(message).is_none());
                self.admitted.insert((id, key));
            }
        }
    }

    /// Returns whether a publish that is being proposed may have been delivered, and if so remembers its position.
    #[inline]
    pub(super) fn on_proposed(&mut self, queue: QueueId, key: PublishKey, position: Position) -> bool {
        let is_resent = !self.admitted.is_empty() && self.admitted.remove(&(queue, key));
        self.proposed.extend(is_resent.then_some(((queue, key), position)));
        is_resent
    }

    /// Drops the claims of a session that has lost them, or is about to repeat them.
    pub(super) fn drop_claims(&mut self, session: SessionId) {
        self.claims.retain(|_, (of, _)| *of != session);
    }

    fn add_gap(&mut self, gap: Gap) {
        let known = self.gaps.entry(gap.queue).or_insert(Gap { positions: 0, ..gap });
        known.opened_at = known.opened_at.max(gap.opened_at);
        known.positions = known.positions.saturating_add(gap.positions);
    }

    /// Replaces the entries of earlier leaders with one.
    fn rewrite(&mut self, batcher: &mut Batcher) {
        let (lane, changes) = (LaneId::RESENDS.of(SHARD), batcher.side_changes());
        if !self.gaps.is_empty() {
            let message = |(&(queue, key), &position)| ResentMessage { queue, key, position };
            let messages = self.proposed.iter().map(message).collect();
            changes
                .entries
                .push((lane, Resends { gaps: self.gaps.values().copied().collect(), messages }.encode()));
        }
        if self.inherited_to > Position(0) {
            let ranges = vec![PositionRange { first: Position(1), last: self.inherited_to }];
            changes.removals.push(Op::Settle { queue: lane, reason: SettleReason::Dropped, ranges });
        }
        if self.lane != Lane::Absent || !self.gaps.is_empty() {
            self.lane = Lane::Current;
        }
    }
}

impl HostLeader {
    /// Accepts the entries of earlier leaders.
    pub(super) fn on_resends_loaded(
        &mut self,
        entries: &[StoredMessage],
        is_end: bool,
        outputs: &mut Vec<Output>,
    ) {
        for Resends { gaps, messages } in
            entries.iter().filter_map(|entry| Resends::decode(&entry.message.body).ok())
        {
            // After a restore or a promotion, a gap can be from another log.
            let opened_at = self.resends.opened_at;
            gaps.into_iter()
                .filter(|gap| gap.opened_at <= opened_at)
                .for_each(|gap| self.resends.add_gap(gap));
            // They are all under the delivered mark, so the others are settled.
            let is_withheld = |message: &ResentMessage| {
                self.queues
                    .get(&message.queue)
                    .is_some_and(|queue| queue.inventory.withheld().contains(message.position))
            };
            let live = messages.into_iter().filter(is_withheld);
            self.resends
                .proposed
                .extend(live.map(|message| ((message.queue, message.key), message.position)));
        }
        match entries.last().filter(|_| !is_end) {
            Some(last) => outputs.push(load(last.position)),
            None => self.resends.rewrite(&mut self.batcher),
        }
    }

    /// Adds the operations that let the next leader find these messages of the record.
    pub(super) fn record_resent(&mut self, messages: Vec<ResentMessage>, ops: &mut Vec<Op>) {
        if !messages.is_empty() {
            let entries = vec![(LaneId::RESENDS.of(SHARD), Resends { gaps: Vec::new(), messages }.encode())];
            self.batcher.append_side_changes(SideChanges { entries, removals: Vec::new() }, ops);
        }
    }

    /// Replaces the claims of a session that has attached.
    pub(super) fn claim_early(
        &mut self,
        node: NodeId,
        session: SessionId,
        claims: &[EarlyClaim],
        outputs: &mut Vec<Output>,
    ) {
        self.resends.absent.remove(&node);
        self.resends.quiet_since = None;
        self.resends.drop_claims(session);
        if !self.config.has_bug(TakeoverBug::IgnoreEarlyClaims) {
            self.resends
                .claims
                .extend(claims.iter().map(|claim| ((claim.queue, claim.key), (session, claim.position))));
        }
        self.resolve_claims(QueueId(0), QueueId(u64::MAX), outputs);
    }

    /// Lets the claims take a queue's resent publishes before it can deliver them.
    #[inline]
    pub(super) fn withhold_resent(&mut self, id: QueueId, outputs: &mut Vec<Output>) {
        if self.resends.proposed.is_empty()
            || !self.queues.get_mut(&id).is_some_and(|queue| queue.withhold_resent(&mut self.cache))
        {
            return;
        }
        self.resolve_claims(id, id, outputs);
        if let Some(queue) = self.queues.get_mut(&id).filter(|_| !self.phase.is_taking_over()) {
            queue.release_withheld();
        }
    }

    /// Whether messages that clients have received are about to enter a queue again. A count or a purge must include them.
    pub(super) fn awaits_resends(&self, id: QueueId) -> bool {
        let is_arriving = |key: PublishKey| {
            let session = self.sessions.get(&key.session);
            self.phase.is_taking_over()
                || session.is_some_and(|session| session.key.is_some() && session.applied_seq < Some(key.seq))
        };
        self.resends.claims.range(copies_in(id, id)).any(|((_, key), _)| is_arriving(*key))
            || self.queues.get(&id).is_some_and(|queue| queue.is_relocating())
    }

    /// Resolves the claims whose publishes were stored elsewhere or never will be, and drops the lane once no node can
    /// need it.
    pub(super) fn maintain_resends(&mut self, now: UnixMillis, outputs: &mut Vec<Output>) {
        self.resolve_claims(QueueId(0), QueueId(u64::MAX), outputs);
        if self.resends.lane != Lane::Current {
            return;
        }
        let is_quiet = self.resends.absent.is_empty()
            && self.resends.claims.is_empty()
            && self.sessions.iter().all(|(_, session)| {
                session.node.is_none() || (session.key.is_some() && !session.has_resends())
            });
        let since = &mut self.resends.quiet_since;
        *since = is_quiet.then(|| since.unwrap_or(now));
        // A home node may still be waiting for the response to its claim.
        if since.is_some_and(|since| now.0.saturating_sub(since.0) >= self.config.claim_limit_ms)
            && !self.queues.values().any(|queue| queue.has_pending_resent())
        {
            self.batcher.drop_lane(LaneId::RESENDS.of(SHARD));
            self.resends = ResendTracker { opened_at: self.resends.opened_at, ..ResendTracker::default() };
        }
    }

    fn resolve_claims(&mut self, first: QueueId, last: QueueId, outputs: &mut Vec<Output>) {
        let claims = self.resends.claims.range(copies_in(first, last));
        let mut located: BTreeMap<(SessionId, QueueId), Vec<Location>> = BTreeMap::new();
        for (copy @ (id, key), (session, position)) in
            Vec::from_iter(claims.map(|(copy, claim)| (*copy, *claim)))
        {
            let stored_at = self.resends.proposed.get(&copy).copied();
            let must_wait = match stored_at {
                Some(to) => self.queues.get(&id).is_some_and(|queue| queue.is_pending_resent(to)),
                None => self.may_be_resent(key),
            };
            if must_wait {
                continue;
            }
            let moved_to = stored_at.filter(|to| {
                self.queues
                    .get_mut(&id)
                    .is_some_and(|queue| queue.move_claim(session, position, *to, &mut self.cache))
            });
            self.resends.claims.remove(&copy);
            located.entry((session, id)).or_default().push(Location { position, moved_to });
        }
        for ((session, id), deliveries) in located {
            let has_moved = deliveries.iter().any(|delivery| delivery.moved_to.is_some());
            if let Some(queue) = self.queues.get_mut(&id).filter(|_| has_moved) {
                queue.await_relocation(session);
                self.worklist.mark_changed(id);
            }
            self.sessions.send(session, LeaderFrame::Located { queue: id, deliveries }, outputs);
        }
    }

    fn may_be_resent(&self, key: PublishKey) -> bool {
        match self.sessions.get(&key.session) {
            Some(session) if session.applied_seq >= Some(key.seq) => false,
            Some(session) if session.node.is_some() => true,
            Some(_) | None => !self.resends.absent.is_empty(),
        }
    }
}

fn copies_in(first: QueueId, last: QueueId) -> RangeInclusive<Copy> {
    (first, PublishKey::default())..=(last, PublishKey { session: SessionId(u64::MAX), seq: u64::MAX })
}

fn load(after: Position) -> Output {
    Output::Load {
        queue: LaneId::RESENDS.of(SHARD),
        after,
        max_messages: ENTRIES_PER_READ,
        max_bytes: READ_BYTES,
    }
}
