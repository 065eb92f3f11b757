//! Writes to a shard that this node leads while no host runs on it.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;
use warren_proto::shard::{
    AppliedRecord, Enqueue, EnqueuedMessage, Op, OpeningState, Record, STANDBY_CURSOR, STANDBY_SEAL,
    SettleReason,
};
use warren_proto::standby::{Item, Outcome, StreamEnd, StreamEnds};
use warren_raft::{Proposer, ShardLeadership};
use warren_standby::{flag_redelivered, items};
use warren_store::Replica;
use warren_types::{LogIndex, Message, Position, PositionRange, QueueId, SessionId};

use crate::clock;

/// The session that stores a batch. The same record closes it.
const STAGING_SESSION: SessionId = SessionId(0xffff_ffff_ffff_ff03);
/// The limits on the records in flight, well below those of [`Proposer`].
const WINDOW_RECORDS: u64 = 256;
const WINDOW_BYTES: usize = 16 << 20;
/// Maximum number of operations in a record that this writer builds.
const RECORD_OPS: usize = 4096;

pub(super) const NOT_LEADER: &str = "this node no longer leads the shard";

/// Returns the value of a reserved session, or 0 if the shard has none.
pub(super) fn stored_number(opening: &OpeningState, session: SessionId) -> u64 {
    opening.sessions.iter().find(|(id, _)| *id == session).map_or(0, |(_, number)| *number)
}

/// Returns the position after each stream's last message.
pub(super) fn stream_ends(opening: &OpeningState) -> StreamEnds {
    let streams = opening.streams.iter();
    let ends = streams.map(|stream| StreamEnd {
        queue: stream.queue.0,
        position: stream.tail.position.0,
        opened_at: 0,
    });
    StreamEnds { ends: ends.collect() }
}

/// Returns the operation that raises a reserved session to `number`.
fn raise(session: SessionId, number: u64) -> Op {
    Op::Enqueue(Enqueue { session, last_seq: number, messages: Vec::new() })
}

/// What the shard has applied since this writer started.
#[derive(Clone, Copy, Default)]
struct Applied {
    records: u64,
    index: LogIndex,
    /// The position of the last stored batch.
    staged: Position,
}

/// What this writer has proposed. Records are applied in order, or else the leadership ends.
struct Proposed {
    records: u64,
    cursor: u64,
}

/// A leader's handle to its shard. Its methods fail once the leadership has ended, and are cancel safe.
pub(super) struct ShardWriter {
    proposer: Proposer,
    replica: Replica,
    proposed: Mutex<Proposed>,
    applied: watch::Receiver<Applied>,
}

impl ShardWriter {
    /// Takes over a leadership. When `stop` is cancelled, the shard is closed and opened again.
    pub(super) fn start(leadership: ShardLeadership, stop: CancellationToken) -> Arc<Self> {
        let ShardLeadership { opening, applied: records, proposer, replica, .. } = leadership;
        let (sender, applied) = watch::channel(Applied { index: opening.applied, ..Applied::default() });
        tokio::spawn(stop.run_until_cancelled_owned(track(records, sender)));
        let proposed = Mutex::new(Proposed { records: 0, cursor: stored_number(&opening, STANDBY_CURSOR) });
        Arc::new(Self { proposer, replica, proposed, applied })
    }

    pub(super) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Whether the shard accepts no more items of `epoch`.
    pub(super) async fn is_closed(&self, epoch: u64) -> bool {
        self.proposed.lock().await.cursor >= items::closed(epoch)
    }

    /// Commits one record.
    pub(super) async fn commit(&self, ops: Vec<Op>) -> Result<(), String> {
        let mut proposed = self.proposed.lock().await;
        self.propose(&mut proposed, Record { time: clock::now(), ops }.encode())?;
        self.wait_for(proposed.records).await.map(drop)
    }

    /// Commits a seal, in one record with `ops`.
    pub(super) async fn seal(&self, seal: u64, mut ops: Vec<Op>) -> Result<(), String> {
        ops.push(raise(STANDBY_SEAL, seal));
        self.commit(ops).await
    }

    /// Stores a batch in the staging queue, removes others, and returns the new batch's position.
    pub(super) async fn stage(
        &self,
        queue: QueueId,
        message: Message,
        remove: Option<PositionRange>,
    ) -> Result<Position, String> {
        let messages = vec![EnqueuedMessage { seq: 1, queues: vec![queue], message }];
        let mut ops = vec![
            Op::Enqueue(Enqueue { session: STAGING_SESSION, last_seq: 1, messages }),
            Op::CloseSession { session: STAGING_SESSION },
        ];
        ops.extend(remove.map(|range| Op::Settle {
            queue,
            reason: SettleReason::Acked,
            ranges: vec![range],
        }));
        self.commit(ops).await?;
        Ok(self.applied.borrow().staged)
    }

    /// Commits those of the primary's records that the shard does not have yet. Unless `close` is undecided, the shard
    /// then accepts no more. Returns its last applied entry.
    pub(super) async fn write(
        &self,
        epoch: u64,
        items: Vec<Item>,
        close: Outcome,
    ) -> Result<LogIndex, String> {
        let mut proposed = self.proposed.lock().await;
        for item in items {
            if item.number > proposed.cursor {
                self.wait_for_capacity(&proposed).await?;
                self.propose(
                    &mut proposed,
                    Record::append_op(&item.payload, &raise(STANDBY_CURSOR, item.number)),
                )?;
                proposed.cursor = item.number;
            }
        }
        let closed = items::closed(epoch);
        if close != Outcome::Undecided && proposed.cursor < closed {
            self.wait_for(proposed.records).await?;
            let flags = if close == Outcome::Forced {
                flag_redelivered(&self.replica.opening_state())
            } else {
                Vec::new()
            };
            for ops in flags.chunks(RECORD_OPS) {
                self.wait_for_capacity(&proposed).await?;
                self.propose(&mut proposed, Record { time: clock::now(), ops: ops.to_vec() }.encode())?;
            }
            let record = Record { time: clock::now(), ops: vec![raise(STANDBY_CURSOR, closed)] };
            self.propose(&mut proposed, record.encode())?;
            proposed.cursor = closed;
        }
        Ok(self.wait_for(proposed.records).await?.index)
    }

    fn propose(&self, proposed: &mut Proposed, record: Bytes) -> Result<(), String> {
        self.applied.has_changed().map_err(|_| NOT_LEADER)?;
        self.proposer.propose_encoded(record).map_err(|_| NOT_LEADER)?;
        proposed.records += 1;
        Ok(())
    }

    async fn wait_for_capacity(&self, proposed: &Proposed) -> Result<(), String> {
        let in_flight = if self.proposer.in_flight_bytes() > WINDOW_BYTES { 0 } else { WINDOW_RECORDS };
        self.wait_for(proposed.records.saturating_sub(in_flight)).await.map(drop)
    }

    async fn wait_for(&self, records: u64) -> Result<Applied, String> {
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|applied| applied.records >= records).await;
        reached.map(|applied| *applied).map_err(|_| NOT_LEADER.to_owned())
    }
}

async fn track(mut records: mpsc::Receiver<Vec<AppliedRecord>>, applied: watch::Sender<Applied>) {
    while let Some(batch) = records.recv().await {
        applied.send_modify(|applied| {
            for AppliedRecord { index, record, positions, .. } in batch {
                (applied.records, applied.index) = (applied.records + 1, index);
                if matches!(record.ops.first(), Some(Op::Enqueue(enqueue)) if enqueue.session == STAGING_SESSION) {
                    applied.staged = positions.first().copied().unwrap_or_default();
                }
            }
        });
    }
}
