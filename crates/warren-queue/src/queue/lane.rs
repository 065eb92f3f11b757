//! One lane of a queue: its new and returned messages, in order, whether loaded or not.

use std::collections::{BTreeMap, VecDeque};

use warren_types::{Position, PositionRange, UnixMillis};

use super::deliver::Head;
use super::delivery_rate::RecentDeliveries;
use super::policy::NO_EXPIRY;
use super::priority::LaneOrder;
use super::{Cache, LoadRequest, Queue, Ready, before, size_of};
use crate::buffers::Arrivals;
use crate::lane::LaneId;
use crate::positions::PositionSet;

/// Maximum number of positions that the delivered mark reserves ahead of deliveries. After a failover, at
/// most this many messages are wrongly flagged as redelivered.
const MAX_RESERVE_AHEAD: u64 = 4096;

/// A lane of a queue. Its positions include the lane number in their top bits.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) id: LaneId,
    /// The position that the next message gets when it is applied or delivered early.
    pub(super) next: Position,
    /// The position that the next message gets once all proposed records are applied.
    pub(crate) predicted: Position,
    /// The committed delivered mark. Positions up to here may be delivered.
    pub(super) mark: Position,
    /// The delivered mark once all proposed records are applied.
    pub(super) mark_proposed: Position,
    /// The number of proposed records that lower the mark and are not applied yet.
    lowerings: u32,
    /// The last position that was predicted when a record last had the chance to change the mark.
    pub(super) tail_at_reservation: Position,
    pub(super) recent: RecentDeliveries,
    /// An upper bound on the positions that have ever been delivered.
    pub(super) delivered_to: Position,
    /// The position up to which every live message is tracked in memory, in one of the collections that the
    /// `queue` module lists.
    pub(super) loaded_to: Position,
    pub(super) window: VecDeque<Ready>,
    /// The newest messages, which may still be slices of their log records.
    pub(super) arrivals: Option<Arrivals>,
    pub(super) requeued: BTreeMap<Position, Ready>,
    pub(super) returned: PositionSet,
    /// The positions in `returned` that no client has received.
    pub(super) unseen: PositionSet,
    pub(super) loading: Option<LoadRequest>,
    /// The position up to which messages have been offered to consumers at least once.
    pub(super) examined_to: Position,
    /// The expiry time of the first message, if it was evicted from memory. The message need not be read back
    /// before then.
    pub(super) head_expires_at: Option<UnixMillis>,
    /// The latest expiry time of the messages in the lane.
    pub(super) latest_expiry: UnixMillis,
    /// The latest expiry time of the messages in `window`.
    pub(super) latest_loaded_expiry: UnixMillis,
}

impl Lane {
    /// Creates a lane whose next message gets the position `next`. Every live message up to
    /// `delivered_to` must be in one of the collections that the `queue` module lists.
    pub(crate) fn new(id: LaneId, next: Position, mark: Position, delivered_to: Position) -> Self {
        Self {
            id,
            next,
            predicted: next,
            mark,
            mark_proposed: mark,
            lowerings: 0,
            tail_at_reservation: before(next),
            recent: RecentDeliveries::default(),
            delivered_to,
            loaded_to: delivered_to,
            window: VecDeque::new(),
            arrivals: None,
            requeued: BTreeMap::new(),
            returned: PositionSet::new(),
            unseen: PositionSet::new(),
            loading: None,
            examined_to: before(next),
            head_expires_at: None,
            latest_expiry: NO_EXPIRY,
            latest_loaded_expiry: NO_EXPIRY,
        }
    }

    /// Creates a lane that has never held a message.
    pub(crate) fn empty(id: LaneId, uses_delivered_marks: bool) -> Self {
        let mark = if uses_delivered_marks { id.start() } else { Position(u64::MAX) };
        let nothing = UnixMillis(0);
        Self {
            latest_expiry: nothing,
            latest_loaded_expiry: nothing,
            ..Self::new(id, id.start().next(), mark, id.start())
        }
    }

    /// Makes a lane that has never had a message skip the positions up to `last`. Returns whether it did.
    pub(crate) fn start_after(&mut self, last: Position) -> bool {
        let is_unused = self.predicted == self.id.start().next();
        if is_unused {
            let Self { latest_expiry, latest_loaded_expiry, .. } = *self;
            *self =
                Self { latest_expiry, latest_loaded_expiry, ..Self::new(self.id, last.next(), last, last) };
        }
        is_unused
    }

    /// The highest position that is applied or has been delivered early.
    pub(crate) fn tail(&self) -> Position {
        before(self.next)
    }

    /// The state of the first ready message.
    pub(super) fn head(&self) -> Head {
        let returned = self.returned.first();
        let back = self.requeued.first_key_value().map(|(position, _)| *position);
        let window = self.window.front().map(|ready| ready.position);
        // Returned messages are all lower than the window, since they were delivered before.
        match (returned, back, window) {
            (Some(returned), Some(back), _) if back < returned => Head::InRequeued,
            (Some(_), _, _) => Head::NotLoaded,
            (None, Some(_), _) => Head::InRequeued,
            (None, None, Some(window)) if window > self.mark => Head::AwaitsMark,
            (None, None, Some(_)) => Head::InWindow,
            (None, None, None) if self.loaded_to < self.tail() => Head::NotLoaded,
            (None, None, None) => Head::Empty,
        }
    }

    /// Returns the position of the first ready message, or a lower bound if it is not known yet.
    pub(crate) fn first_ready(&self) -> Position {
        let returned = self.returned.first();
        let read = (self.loaded_to < self.tail()).then(|| self.loaded_to.next());
        let known = [returned, self.first_loaded(), read].into_iter().flatten().min();
        known.unwrap_or_else(|| self.tail())
    }

    /// Returns the number of ready messages. This is an overestimate if messages that are not in memory have
    /// expired or been dropped.
    pub(crate) fn ready(&self) -> u64 {
        let unread = self.tail().0.saturating_sub(self.loaded_to.0);
        (self.window.len() + self.requeued.len()) as u64 + self.returned.count() + unread
    }

    /// The first ready message, if it is in memory.
    pub(super) fn peek(&self) -> Option<&Ready> {
        match self.head() {
            Head::InWindow | Head::AwaitsMark => self.window.front(),
            Head::InRequeued => self.requeued.first_key_value().map(|(_, ready)| ready),
            Head::NotLoaded | Head::Empty => None,
        }
    }

    /// Whether the first ready message is known to have expired. A new message is offered to waiting
    /// consumers first, even with a time to live of 0.
    pub(super) fn head_has_expired(&self, now: UnixMillis) -> bool {
        self.peek().is_some_and(|ready| ready.expires <= now && ready.position <= self.examined_to)
    }

    /// Whether the first ready message must be read to expire it, or to learn when it expires.
    pub(super) fn unloaded_head_may_have_expired(&self, now: UnixMillis) -> bool {
        matches!(self.head(), Head::NotLoaded) && self.head_expires_at.is_none_or(|until| until <= now)
    }

    /// Takes the first ready message, if it is in memory.
    pub(super) fn pop(&mut self) -> Option<Ready> {
        let ready = match self.head() {
            Head::InWindow | Head::AwaitsMark => self.window.pop_front(),
            Head::InRequeued => self.requeued.pop_first().map(|(_, ready)| ready),
            Head::NotLoaded | Head::Empty => return None,
        };
        // The stored expiry time belonged to the message just removed.
        self.head_expires_at = None;
        ready
    }

    /// The position after which messages have been neither delivered nor removed.
    pub(super) fn served(&self) -> Position {
        match self.window.front() {
            Some(first) => self.delivered_to.max(before(first.position)),
            None => self.delivered_to.max(self.loaded_to.min(before(self.predicted))),
        }
    }

    /// Returns the delivered mark that allows `capacity` deliveries without waiting, or `None` if the proposed
    /// mark is high enough. `reserve_ahead` is the minimum number of extra positions to reserve if the queue has consumers or is polled.
    /// `piggyback` means that a record is being proposed anyway.
    pub(super) fn next_reservation(
        &mut self,
        now: UnixMillis,
        capacity: u64,
        reserve_ahead: Option<u64>,
        piggyback: bool,
    ) -> Option<Position> {
        let (tail, served) = (before(self.predicted), self.served());
        let chunk = self.reserve_size(now, reserve_ahead);
        // If no extra record is needed, raise the mark while some of the reserve is left, because the next credit
        // arrives before the next mark is committed. The fastest queues use up their reserve sooner.
        let share = if chunk < MAX_RESERVE_AHEAD { 4 } else { 2 };
        let early = if piggyback { chunk / share } else { 0 };
        let needed = Position(served.0.saturating_add(capacity.max(1)).saturating_add(early)).min(tail);
        if needed <= self.mark_proposed {
            return None;
        }
        let mark = Position(served.0.saturating_add(capacity).saturating_add(chunk)).min(tail);
        (mark > self.mark_proposed).then_some(mark)
    }

    /// Returns the number of positions to reserve beyond the consumers' capacity.
    pub(super) fn reserve_size(&mut self, now: UnixMillis, reserve_ahead: Option<u64>) -> u64 {
        reserve_ahead.map_or(0, |least| self.recent.count(now).min(MAX_RESERVE_AHEAD).max(least))
    }

    /// The lowest position that is in memory.
    pub(crate) fn first_loaded(&self) -> Option<Position> {
        let back = self.requeued.first_key_value().map(|(position, _)| *position);
        let window = self.window.front().map(|ready| ready.position);
        match (back, window) {
            (Some(back), Some(window)) => Some(back.min(window)),
            (first, None) | (None, first) => first,
        }
    }

    /// Total size of the lane's messages in memory, in bytes.
    pub(crate) fn loaded_bytes(&self) -> u64 {
        let loaded = self.window.iter().chain(self.requeued.values());
        loaded.map(|ready| size_of(&ready.message)).sum()
    }

    /// Evicts all loaded messages from memory.
    pub(super) fn unload(&mut self, cache: &mut Cache) {
        self.head_expires_at = match self.head() {
            Head::InWindow | Head::AwaitsMark => self.window.front().map(|ready| ready.expires),
            Head::InRequeued => self.requeued.first_key_value().map(|(_, ready)| ready.expires),
            Head::NotLoaded | Head::Empty => self.head_expires_at,
        };
        if let Some(first) = self.window.front() {
            self.loaded_to = before(first.position);
        }
        for ready in std::mem::take(&mut self.window) {
            cache.remove(size_of(&ready.message));
        }
        for (position, ready) in std::mem::take(&mut self.requeued) {
            cache.remove(size_of(&ready.message));
            self.returned.insert(position);
            if !ready.redelivered {
                self.unseen.insert(position);
            }
        }
    }

    /// Makes messages ready again that are not in memory.
    pub(super) fn add_returned(&mut self, range: PositionRange) {
        self.head_expires_at = None;
        self.returned.insert_range(range);
    }

    /// Removes all ready messages.
    pub(super) fn purge(&mut self, cache: &mut Cache) {
        cache.remove(self.loaded_bytes());
        (self.window, self.requeued, self.returned, self.unseen, self.head_expires_at) = Default::default();
        self.loaded_to = self.loaded_to.max(self.tail());
    }

    /// Takes a ready message of a grouped queue, if it is in memory.
    pub(super) fn take_requeued(&mut self, position: Position) -> Option<Ready> {
        if self.head_expires_at.is_some() && position <= self.first_ready() {
            self.head_expires_at = None;
        }
        self.requeued.remove(&position)
    }

    /// Lets a grouped queue deliver the messages up to `position` in any order, by treating them as returned. Every
    /// earlier message must be tracked in memory already. `is_ready` is whether there is a ready message at `position`.
    pub(super) fn open_up_to(&mut self, position: Position, is_ready: bool) {
        while let Some(ready) = self.window.pop_front() {
            self.requeued.insert(ready.position, ready);
        }
        if is_ready && position > self.loaded_to {
            self.returned.insert(position);
            self.unseen.insert(position);
        }
        self.loaded_to = self.loaded_to.max(position);
        self.delivered_to = self.loaded_to;
    }

    /// Treats the loaded messages up to `position` as returned, so that this one can leave before the others.
    pub(super) fn serve_out_of_order(&mut self, position: Position) {
        while let Some(ready) = self.window.pop_front_if(|ready| ready.position <= position) {
            self.requeued.insert(ready.position, ready);
        }
        self.delivered_to = self.delivered_to.max(position);
    }

    /// Records that a ready message below the delivered mark has never been delivered.
    pub(super) fn mark_undelivered(&mut self, position: Position) {
        match self.requeued.get_mut(&position) {
            Some(ready) => ready.redelivered = ready.delivery_count > 0,
            None => drop(self.unseen.insert(position)),
        }
    }

    /// Records that the delivered mark `up_to` is committed.
    fn reserved(&mut self, up_to: Position) {
        if self.lowerings == 0 {
            self.mark = self.mark.max(up_to);
            self.mark_proposed = self.mark_proposed.max(up_to);
        }
    }

    /// Lowers the mark at once. The records in flight no longer raise it, because the one being built will undo that.
    pub(super) fn lower_mark(&mut self, to: Position) {
        (self.mark, self.mark_proposed) = (self.mark.min(to), to);
        self.lowerings += 1;
    }

    /// Whether no record in flight changes the mark.
    pub(super) fn is_mark_committed(&self) -> bool {
        self.mark == self.mark_proposed && self.lowerings == 0
    }

    /// Removes the returned positions in this range.
    pub(super) fn take_returned(&mut self, range: PositionRange) -> Vec<PositionRange> {
        let found = self.returned.take_range(range);
        for found in &found {
            self.unseen.take_range(*found);
        }
        found
    }
}

/// The lanes that hold a queue's ready messages.
#[derive(Debug)]
pub(crate) struct Lanes {
    /// In a priority queue, it holds the messages of the default priority.
    default_lane: Lane,
    /// The lanes of the other priorities that have been used.
    others: BTreeMap<LaneId, Lane>,
    order: LaneOrder,
    uses_delivered_marks: bool,
    waits_for_mark: bool,
}

impl Lanes {
    pub(super) fn new(uses_delivered_marks: bool) -> Self {
        let default_lane = Lane::empty(LaneId::DEFAULT, uses_delivered_marks);
        let (others, order) = Default::default();
        Self { default_lane, others, order, uses_delivered_marks, waits_for_mark: false }
    }

    pub(crate) fn order(&self) -> &LaneOrder {
        &self.order
    }

    pub(crate) fn order_mut(&mut self) -> &mut LaneOrder {
        &mut self.order
    }

    /// Whether deliveries need a committed delivered mark.
    pub(crate) fn uses_delivered_marks(&self) -> bool {
        self.uses_delivered_marks
    }

    /// Whether the first ready message is waiting for the delivered mark to be committed.
    pub(crate) fn waits_for_mark(&self) -> bool {
        self.waits_for_mark
    }

    pub(crate) fn set_waits_for_mark(&mut self, waits: bool) {
        self.waits_for_mark = waits;
    }

    pub(super) fn default_lane(&self) -> &Lane {
        &self.default_lane
    }

    /// Returns the lane, creating it if it does not exist.
    pub(crate) fn get_mut(&mut self, id: LaneId) -> &mut Lane {
        if id == LaneId::DEFAULT {
            return &mut self.default_lane;
        }
        self.others.entry(id).or_insert_with(|| Lane::empty(id, self.uses_delivered_marks))
    }

    /// Returns the lane, if it exists.
    pub(crate) fn get(&self, id: LaneId) -> Option<&Lane> {
        if id == LaneId::DEFAULT { Some(&self.default_lane) } else { self.others.get(&id) }
    }

    /// Returns the lane that contains `position`, creating it if necessary.
    pub(crate) fn at(&mut self, position: Position) -> &mut Lane {
        self.get_mut(LaneId::at(position))
    }

    /// All lanes, in the order in which they are served.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lane> {
        let above = self.others.range(..LaneId::FIRST_LOW_PRIORITY).rev().map(|(_, lane)| lane);
        let below = self.others.range(LaneId::FIRST_LOW_PRIORITY..).rev().map(|(_, lane)| lane);
        let default = Some(&self.default_lane);
        let (middle, last) = if self.order.is_mixed() { (None, default) } else { (default, None) };
        above.chain(middle).chain(below).chain(last)
    }

    /// Visits all lanes, in the order in which they are served.
    pub(super) fn visit_in_order(&mut self, mut visit: impl FnMut(&mut Lane)) {
        self.others.range_mut(..LaneId::FIRST_LOW_PRIORITY).rev().for_each(|(_, lane)| visit(lane));
        let below = self.others.range_mut(LaneId::FIRST_LOW_PRIORITY..).rev().map(|(_, lane)| lane);
        let default = Some(&mut self.default_lane);
        let (middle, last) = if self.order.is_mixed() { (None, default) } else { (default, None) };
        middle.into_iter().chain(below).chain(last).for_each(visit);
    }

    /// All lanes, in no particular order.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Lane> {
        std::iter::once(&mut self.default_lane).chain(self.others.values_mut())
    }

    /// Returns the first non-empty lane in delivery order, and the state of its first message.
    pub(super) fn head(&self) -> (LaneId, Head) {
        if self.others.is_empty() {
            return (LaneId::DEFAULT, self.default_lane.head());
        }
        let heads = self.iter().map(|lane| (lane.id, lane.head()));
        let mut filled = heads.filter(|(_, head)| !matches!(head, Head::Empty));
        filled.next().unwrap_or((LaneId::DEFAULT, Head::Empty))
    }

    /// Returns the lane that holds the next message to deliver.
    pub(super) fn head_lane(&self) -> &Lane {
        let (id, _) = self.head();
        self.get(id).unwrap_or(&self.default_lane)
    }
}

impl Queue {
    /// Returns all lanes that may have messages in the log, except the default lane.
    pub(crate) fn stored_lanes(&self) -> Vec<LaneId> {
        let buckets = self.inventory.scheduled().into_iter().flat_map(|delayed| delayed.lanes());
        let keys = self.window.iter().map(|_| LaneId::KEYS);
        let side = [LaneId::STATE, LaneId::GROUP_INDEX, LaneId::MESSAGE_KEYS]
            .into_iter()
            .filter(|_| self.has_side_lanes());
        let settings = self.settings.ttl_mark().is_used().then_some(LaneId::SETTINGS);
        let others = self.lanes.others.keys().copied();
        others
            .chain(buckets)
            .chain(keys)
            .chain(side)
            .chain(settings)
            .chain(self.lanes.order.mark().is_used().then_some(LaneId::ORDER))
            .chain(self.usage.deletion().lanes())
            .collect()
    }

    /// Records that a lane's delivered mark is committed.
    pub(crate) fn reserved(&mut self, lane: LaneId, up_to: Position) {
        self.lanes.get_mut(lane).reserved(up_to);
    }

    /// Records that the lowering of a lane's delivered mark is committed.
    pub(crate) fn unreserved(&mut self, lane: LaneId, after: Position) {
        let lane = self.lanes.get_mut(lane);
        lane.lowerings = lane.lowerings.saturating_sub(1);
        lane.reserved(after);
    }

    /// Records that every ready message has been offered to consumers once.
    pub(crate) fn mark_examined(&mut self) {
        for lane in self.lanes.iter_mut() {
            lane.examined_to = lane.tail();
        }
    }

    /// Whether any message has yet to be offered to consumers.
    pub(crate) fn has_unexamined(&self) -> bool {
        !self.schedule.is_stream() && self.lanes.iter().any(|lane| lane.examined_to < lane.tail())
    }
}
