//! The `Import` operation, which rebuilds the state of another cluster's shard.

use warren_proto::shard::{
    Import, ImportedMessage, ImportedPlace, ImportedResume, is_side_lane, is_staging_queue,
    is_standby_session,
};
use warren_types::{QueueId, SessionId};

use super::apply::ShardState;
use super::enqueue::OpenRuns;
use super::runs::Run;
use super::stream::StreamMeta;

impl ShardState {
    #[cold]
    pub(super) fn import(&mut self, import: &Import, open_runs: &mut OpenRuns) {
        // The other steps may drop a queue or move its next position, which ends its run.
        if !matches!(import, Import::Message(_)) {
            self.close_runs(open_runs);
        }
        match import {
            Import::Reset => self.reset(),
            Import::ResetUsage => self.reset_usage(),
            Import::Resume(resume) => self.resume(resume),
            Import::Counts(places) => places.iter().for_each(|place| self.set_count(place)),
            Import::Message(imported) => self.import_message(imported, open_runs),
            Import::Queue { queue, next, mark, used } => {
                let meta = &mut self.queue_mut(*queue).meta;
                meta.next = meta.next.max(next.0);
                // The source may have lowered its mark since an interrupted import. Before log format 11, it never did.
                meta.mark = mark.0;
                meta.used |= *used;
            }
            Import::Frame(frame) => {
                let (entry, ordinal) = (open_runs.entry, open_runs.next_ordinal());
                self.open_stream(frame.queue).import(frame, entry, ordinal);
            }
            Import::Stream(bounds) => {
                let meta = &mut self.open_stream(bounds.queue).meta;
                if bounds.tail.position >= meta.tail.position {
                    let (head, last, tail, time) = (bounds.head, bounds.last, bounds.tail, bounds.time);
                    *meta = StreamMeta { opened_at: meta.opened_at, head, last, tail, time };
                }
            }
            Import::Reference(reference) => {
                let stream = self.open_stream(reference.queue);
                let references =
                    if reference.is_producer { &mut stream.producers } else { &mut stream.stored_offsets };
                references.set(&reference.name, reference.value);
                stream.has_changed_references = true;
            }
        }
    }

    fn reset(&mut self) {
        self.clear_histories();
        self.empty_queues.retain(|id, _| is_staging_queue(*id));
        let queues = self.queues.keys().chain(self.streams.keys()).copied();
        for id in queues.filter(|id| !is_staging_queue(*id)).collect::<Vec<QueueId>>() {
            self.drop_queue(id);
        }
        // One change deletes them all, because RocksDB slows down with a range tombstone for each queue.
        self.dropped_queues.retain(|id| is_staging_queue(*id));
        self.is_reset = true;
        self.close_imported_sessions();
    }

    fn resume(&mut self, resume: &ImportedResume) {
        self.clear_histories();
        let is_replaced = |id: &QueueId| !is_staging_queue(*id) && !resume.kept.contains(id);
        // Only the metadata of these queues is on disk. Overwriting it saves a range tombstone for each.
        self.empty_queues.retain(|id, _| !(is_replaced(id) && resume.emptied.contains(id)));
        let all = self.queues.keys().chain(self.empty_queues.keys()).chain(self.streams.keys()).copied();
        for id in all.filter(is_replaced).collect::<Vec<QueueId>>() {
            self.drop_queue(id);
        }
        for id in &resume.emptied {
            let changed = &mut self.queue_mut(*id).changed;
            // The old metadata must be deleted if the queue is dropped before it is overwritten.
            changed.saved_next = changed.saved_next.max(1);
        }
        self.close_imported_sessions();
    }

    fn set_count(&mut self, place: &ImportedPlace) {
        let position = place.position.0;
        let holder = self.queues.get(&place.queue).filter(|queue| queue.entry_of(position).is_some());
        if let Some(run) = holder.and_then(|queue| queue.runs.next_from(position))
            && place.delivery_count > 0
        {
            let queue = self.queue_mut(place.queue);
            queue.touch(&run);
            queue.counts.insert(position, place.delivery_count);
        }
    }

    fn close_imported_sessions(&mut self) {
        let sessions = self.sessions.keys().copied().filter(|session| !is_standby_session(*session));
        for session in sessions.collect::<Vec<SessionId>>() {
            self.close_session(session);
        }
    }

    fn reset_usage(&mut self) {
        // The flag of a side lane has another meaning.
        let used = self.all_queues().filter(|(id, queue)| queue.meta.used && !is_side_lane(*id));
        for id in used.map(|(id, _)| id).collect::<Vec<QueueId>>() {
            self.queue_mut(id).meta.used = false;
        }
    }

    fn import_message(&mut self, imported: &ImportedMessage, open_runs: &mut OpenRuns) {
        let (entry, ordinal, shared) = (open_runs.entry, open_runs.next_ordinal(), open_runs.shared);
        for place in &imported.places {
            let (id, position) = (place.queue, place.position.0);
            let is_accepted = position >= self.next_position(id).0 && !self.streams.contains_key(&id);
            // A run has one time and no gaps, and it covers every message that lists its queue.
            let continues =
                |run: &Run| is_accepted && run.last() + 1 == position && run.time == imported.time;
            if !open_runs.open.get(&id).is_none_or(continues)
                && let Some(run) = open_runs.open.remove(&id)
            {
                self.add_run(id, run);
            }
            if !is_accepted {
                continue;
            }
            let queue = self.queue_mut(id);
            queue.meta.next = position.saturating_add(1);
            if place.delivery_count > 0 {
                queue.counts.insert(position, place.delivery_count);
            }
            let start = || Run::new(position, entry, ordinal, shared, imported.time);
            open_runs.open.entry(id).or_insert_with(start).grow(imported.message.body.len());
        }
    }
}
