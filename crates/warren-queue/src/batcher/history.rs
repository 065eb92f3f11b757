//! The pending operations on histories.

use std::collections::{BTreeMap, VecDeque};

use warren_message::scheduling::message_key_text;
use warren_proto::history::{Archive, HistoryOp};
use warren_proto::shard::{Enqueue, EnqueuedMessage, Op};
use warren_types::history::{Cause, HistoryLimits, RemovalReason};
use warren_types::parking::ParkCause;
use warren_types::{Message, PositionRange, QueueId};

use super::INTERNAL_SESSION;
use crate::Output;
use crate::lane::{LaneId, stored_range};

/// The messages that leave their queues in one record, by lane.
#[derive(Debug, Default)]
pub(crate) struct Archives(BTreeMap<QueueId, PendingArchive>);

#[derive(Debug, Default)]
struct PendingArchive {
    archive: Archive,
    /// The indexes of the archive's causes.
    known: BTreeMap<Cause, u32>,
}

impl Archives {
    /// Adds ranges of a queue's positions. A range never spans lanes.
    pub(crate) fn add(
        &mut self,
        queue: QueueId,
        limits: Option<HistoryLimits>,
        described: Vec<(Cause, PositionRange)>,
    ) {
        for (cause, range) in described {
            let PendingArchive { archive, known } =
                self.0.entry(LaneId::at(range.first).of(queue)).or_default();
            archive.limits = limits;
            let index = *known.entry(cause).or_insert_with_key(|cause| {
                archive.causes.push(cause.clone());
                u32::try_from(archive.causes.len() - 1).unwrap_or(u32::MAX)
            });
            let range = stored_range(range);
            match archive.spans.last_mut() {
                Some((same, last)) if *same == index && last.last.next() == range.first => {
                    last.last = range.last
                }
                Some(_) | None => archive.spans.push((index, range)),
            }
        }
    }

    pub(super) fn set_limits(&mut self, queue: QueueId, limits: HistoryLimits) {
        self.0.entry(queue).or_default().archive.limits = Some(limits);
    }

    pub(super) fn has_queue(&self, queue: QueueId) -> bool {
        self.0.keys().any(|lane| LaneId::split(*lane).0 == queue)
    }

    /// Takes the operations. They must precede the settlements and purges of the same messages.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = Op> + use<> {
        self.take_as(HistoryOp::Archive)
    }

    pub(super) fn take_as(&mut self, kind: fn(Archive) -> HistoryOp) -> impl Iterator<Item = Op> + use<> {
        let op = move |(lane, pending): (QueueId, PendingArchive)| {
            Op::History(kind(Archive { lane, ..pending.archive }))
        };
        std::mem::take(&mut self.0).into_iter().map(op)
    }
}

/// Replayed messages and their receipt, which must share a record.
#[derive(Debug)]
pub(super) struct PendingReplay {
    pub(super) messages: Vec<EnqueuedMessage>,
    pub(super) ticket: Option<u64>,
    /// The destination, if the batch has message keys.
    pub(super) keyed_queue: Option<QueueId>,
}

/// Messages that are parked on arrival.
#[derive(Debug)]
pub(super) struct PendingPark {
    pub(super) queue: QueueId,
    pub(super) cause: ParkCause,
    pub(super) messages: Vec<Message>,
}

impl PendingPark {
    /// Returns the operations that store the messages and archive them at once. They must share a record.
    pub(super) fn into_ops(self, seq: u64) -> [Op; 2] {
        let lane = LaneId::PARKED.of(self.queue);
        let enqueued = |message| EnqueuedMessage { seq, queues: vec![lane], message };
        let messages = self.messages.into_iter().map(enqueued).collect();
        let causes = vec![Cause { parked: Some(self.cause), ..Cause::new(RemovalReason::Returned) }];
        let spans = vec![(0, stored_range(LaneId::PARKED.all()))];
        [
            Op::Enqueue(Enqueue { session: INTERNAL_SESSION, last_seq: seq, messages }),
            Op::History(HistoryOp::Archive(Archive { lane, causes, spans, limits: None })),
        ]
    }
}

#[derive(Debug, Default)]
pub(super) struct PendingHistory {
    pub(super) parks: Vec<PendingPark>,
    pub(super) archives: Archives,
    /// The operations on entries that exist already.
    pub(super) erasures: Vec<Op>,
    pub(super) reports: Vec<Output>,
    pub(super) replays: VecDeque<PendingReplay>,
}

impl PendingHistory {
    pub(super) fn is_empty(&self) -> bool {
        self.archives.0.is_empty() && !self.is_urgent()
    }

    pub(super) fn has_keyed_replay(&self, queue: QueueId) -> bool {
        self.replays.iter().any(|replay| replay.keyed_queue == Some(queue))
    }

    /// Whether a publish must wait for a replay, which would otherwise put an old value behind it.
    pub(super) fn holds_back(&self, publish: &EnqueuedMessage) -> bool {
        !self.replays.is_empty()
            && publish.queues.iter().any(|lane| self.has_keyed_replay(LaneId::split(*lane).0))
            && message_key_text(&publish.message).is_some()
    }

    /// An archive is as urgent as the settlement that it accompanies.
    pub(super) fn is_urgent(&self) -> bool {
        !(self.erasures.is_empty() && self.replays.is_empty() && self.parks.is_empty())
    }
}
