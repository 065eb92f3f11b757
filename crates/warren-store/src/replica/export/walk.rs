//! Turns a frozen replica into the operations of an export.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use warren_proto::history::{HistoryOp, HistoryStore as _};
use warren_proto::shard::{
    Enqueue, Import, ImportedFrame, ImportedReference, ImportedStream, Op, is_staging_queue,
    is_standby_session,
};
use warren_proto::standby::StreamEnd;
use warren_types::{Position, PositionRange, QueueId};

use super::messages::{self, EntryCache};
use super::output::Output;
use super::resume::{self, ExportBase, OP_ITEMS};
use crate::replica::segment_store::frames_of;
use crate::replica::snapshot::{FrozenReplica, StopReason};
use crate::segments::{Frame, Seek};
use crate::shard::{QueueMeta, ShardState, Stream, StreamMeta};

/// The size of one read from a segment.
const READ_BYTES: usize = 1 << 20;

pub(super) fn export(
    frozen: &FrozenReplica<'_>,
    base: Option<&ExportBase>,
    output: &mut Output<'_>,
) -> Result<(), StopReason> {
    let mut entries = EntryCache::new(frozen);
    let mut received = BTreeMap::new();
    if let Some(base) = base {
        output.reach_entry(base.bookmark.entry);
        for end in &base.bookmark.streams {
            let queue = QueueId(end.queue);
            if frozen.state.streams.get(&queue).is_some_and(|stream| stream.meta.opened_at == end.opened_at) {
                received.insert(queue, Position(end.position));
                output.reach_frame(*end);
            }
        }
        resume::reconcile(&frozen.state, base, output)?;
    } else {
        output.import(Import::Reset)?;
    }
    messages::export(frozen, base.map(|base| base.bookmark.entry), &mut entries, output)?;
    for (queue, held) in frozen.state.all_queues().filter(|(queue, _)| !is_staging_queue(*queue)) {
        let QueueMeta { next, mark, used } = held.meta;
        output.import(Import::Queue { queue, next: Position(next), mark: Position(mark), used })?;
    }
    export_histories(&frozen.state, output)?;
    for (queue, stream) in frozen.state.streams.iter().filter(|(queue, _)| !is_staging_queue(**queue)) {
        let first = stream.first().max(received.get(queue).copied().unwrap_or_default());
        export_frames(frozen, (*queue, stream), first, &mut entries, output)?;
        export_stream(*queue, stream, output)?;
    }
    for (session, last_seq) in frozen.state.sessions().filter(|(session, _)| !is_standby_session(*session)) {
        output.push(&Op::Enqueue(Enqueue { session, last_seq, messages: Vec::new() }))?;
        let sequences = frozen.state.refused_sequences(session);
        if !sequences.is_empty() {
            output.push(&Op::Refuse { session, learned: 0, sequences })?;
        }
    }
    Ok(())
}

fn export_histories(state: &ShardState, output: &mut Output<'_>) -> Result<(), StopReason> {
    for (queue, page) in state.history_pages() {
        output.push(&Op::History(HistoryOp::ImportPage { queue, page: Arc::clone(page) }))?;
    }
    for (lane, _) in state.full_queues() {
        let archived = state.archived(lane, PositionRange { first: Position(1), last: Position(u64::MAX) });
        for ranges in archived.chunks(OP_ITEMS) {
            output.push(&Op::History(HistoryOp::ImportArchived { lane, ranges: ranges.to_vec() }))?;
        }
    }
    Ok(())
}

fn export_frames(
    frozen: &FrozenReplica<'_>,
    (queue, stream): (QueueId, &Stream),
    mut next: Position,
    entries: &mut EntryCache<'_>,
    output: &mut Output<'_>,
) -> Result<(), StopReason> {
    let mut put = |frame: Frame| {
        let end = StreamEnd { queue: queue.0, position: frame.end().0, opened_at: stream.meta.opened_at };
        let Frame { key, message } = frame;
        let frame = ImportedFrame { queue, start: key.start, time: key.time, message };
        output.import(Import::Frame(Box::new(frame))).map(|()| output.reach_frame(end))
    };
    for segment in frozen.segments.of(queue) {
        while next < segment.end {
            let frames = segment.read(Seek::Position(next), usize::MAX, READ_BYTES)?;
            next = frames.last().map_or(segment.end, Frame::end);
            frames.into_iter().try_for_each(&mut put)?;
        }
    }
    for run in stream.logged.iter().filter(|run| run.end > next) {
        let messages = entries.messages(run.entry)?;
        frames_of(*run, messages).filter(|frame| frame.end() > next).try_for_each(&mut put)?;
    }
    Ok(())
}

fn export_stream(queue: QueueId, stream: &Stream, output: &mut Output<'_>) -> Result<(), StopReason> {
    let StreamMeta { opened_at: _, head, last, tail, time } = stream.meta;
    output.import(Import::Stream(Box::new(ImportedStream { queue, head, last, tail, time })))?;
    for (is_producer, references) in [(true, &stream.producers), (false, &stream.stored_offsets)] {
        // The oldest name comes first, so that both clusters later forget the same ones.
        for (name, value) in references.iter() {
            let reference =
                ImportedReference { queue, is_producer, name: Bytes::copy_from_slice(name), value };
            output.import(Import::Reference(Box::new(reference)))?;
        }
    }
    Ok(())
}
