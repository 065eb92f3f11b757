//! The `Enqueue` operation, which assigns positions to messages and skips a session's duplicate publishes.

use std::collections::BTreeMap;

use warren_proto::shard::{Enqueue, Import, Op, Record};
use warren_types::{LogIndex, Position, QueueId, UnixMillis};

use super::apply::ShardState;
use super::runs::Run;

/// The runs that are being built while a log entry is applied.
pub(super) struct OpenRuns {
    pub(super) entry: u64,
    time: UnixMillis,
    /// Whether any message in the entry is routed to several queues.
    pub(super) shared: bool,
    /// The next message's index in the entry, counting skipped messages.
    ordinal: u32,
    /// Runs that may still grow.
    pub(super) open: BTreeMap<QueueId, Run>,
}

impl OpenRuns {
    pub(super) fn of(index: LogIndex, record: &Record) -> Self {
        let shared = record.ops.iter().any(|op| match op {
            Op::Enqueue(enqueue) => enqueue.messages.iter().any(|message| message.queues.len() > 1),
            Op::Import(import) => matches!(import, Import::Message(imported) if imported.places.len() > 1),
            Op::Settle { .. }
            | Op::Return { .. }
            | Op::Reserve { .. }
            | Op::Purge { .. }
            | Op::DropQueue { .. }
            | Op::CloseSession { .. }
            | Op::Refuse { .. }
            | Op::Unreserve { .. }
            | Op::Skip { .. }
            | Op::MarkUsed { .. }
            | Op::History(_)
            | Op::OpenStream { .. }
            | Op::TrimStream { .. } => false,
        });
        Self { entry: index.0, time: record.time, shared, ordinal: 0, open: BTreeMap::new() }
    }

    /// Counts a message, and returns its index in the entry.
    pub(super) fn next_ordinal(&mut self) -> u32 {
        let ordinal = self.ordinal;
        self.ordinal = ordinal.saturating_add(1);
        ordinal
    }
}

impl ShardState {
    pub(super) fn enqueue(
        &mut self,
        enqueue: &Enqueue,
        open_runs: &mut OpenRuns,
        positions: &mut Vec<Position>,
    ) {
        let last_seq = self.sessions.get(&enqueue.session).copied().unwrap_or_default();
        for message in &enqueue.messages {
            let ordinal = open_runs.next_ordinal();
            for id in &message.queues {
                if message.seq <= last_seq {
                    // A run has no gaps, so this duplicate ends the queue's current run.
                    if let Some(run) = open_runs.open.remove(id) {
                        self.add_run(*id, run);
                    }
                    positions.push(Position(0));
                    continue;
                }
                if let Some(stream) = self.streams.get_mut(id) {
                    positions.push(stream.append(&message.message, open_runs.entry, ordinal, open_runs.time));
                    self.changed_streams.insert(*id);
                    continue;
                }
                let queue = self.queue_mut(*id);
                let position = queue.meta.next;
                queue.meta.next = position.saturating_add(1);
                let run = open_runs.open.entry(*id).or_insert_with(|| {
                    Run::new(position, open_runs.entry, ordinal, open_runs.shared, open_runs.time)
                });
                run.grow(message.message.body.len());
                positions.push(Position(position));
            }
        }
        self.advance_session(enqueue.session, enqueue.last_seq);
    }

    /// Ends all open runs.
    pub(super) fn close_runs(&mut self, open_runs: &mut OpenRuns) {
        while let Some((id, run)) = open_runs.open.pop_first() {
            self.add_run(id, run);
        }
    }

    pub(super) fn add_run(&mut self, id: QueueId, run: Run) {
        self.journal.add(&run);
        self.new_runs += 1;
        self.queue_mut(id).push(run);
    }
}
