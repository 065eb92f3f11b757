//! Loads a queue's messages from the log, body files or the message store.

use std::collections::BTreeMap;

use warren_proto::shard::StoredMessage;
use warren_types::{Message, Position, PositionRange, QueueId, UnixMillis};

use super::{Replica, body};
use crate::StoreError;
use crate::bodies::{BodyReader, FiledEntry};
use crate::db::keys::KeySpace;
use crate::shard::{PlannedRead, Wanted};

/// Maximum number of times `load` retries when a concurrent checkpoint moves the messages it is about to
/// read.
const LOAD_RETRIES_MAX: usize = 5;

/// The amount after which `load` reads no more from body files. A queue can have a small share of many large entries.
const FILE_READ_BYTES_MAX: usize = 32 << 20;

/// The smallest size assumed for the buffer of a log entry. A follower receives many small entries in one buffer.
const LOG_BUFFER_BYTES_MIN: usize = 32 << 10;

impl Replica {
    /// Loads the queued messages after position `after`, in order, and returns them with a flag that is true if
    /// the read reached the end of the queue. Loads at most `max_messages` messages and `max_bytes` bytes,
    /// but the first message may exceed `max_bytes`. Blocks on disk reads.
    ///
    /// A stream's chunk is returned whole and counts as one message. It may therefore start at or before `after`.
    ///
    /// # Errors
    /// Returns [`StoreError::CorruptEntry`], [`StoreError::CorruptState`] or [`StoreError::MissingMessage`]
    /// if the replica is corrupt, or [`StoreError::Disk`] if a read fails. All of these are fatal for the
    /// store, unless it tolerates corruption ([`crate::Failure::tolerate_corruption`]).
    pub fn load(
        &self,
        queue: QueueId,
        after: Position,
        max_messages: usize,
        max_bytes: usize,
    ) -> Result<(Vec<StoredMessage>, bool), StoreError> {
        self.load_wanted(queue, Wanted::QueuedAfter(after), max_messages, max_bytes)
    }

    /// Like [`Self::load`], for the messages in ascending `ranges` of a lane that has no segments. The flag is true if it
    /// has loaded all.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::load`].
    pub fn load_ranges(
        &self,
        lane: QueueId,
        ranges: &[PositionRange],
        max_messages: usize,
        max_bytes: usize,
    ) -> Result<(Vec<StoredMessage>, bool), StoreError> {
        self.load_wanted(lane, Wanted::Queued(ranges), max_messages, max_bytes)
    }

    /// Like [`Self::load`], for the archived messages in ascending `ranges`. The flag is true if it has loaded all.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::load`].
    pub fn load_archived(
        &self,
        lane: QueueId,
        ranges: &[PositionRange],
        max_messages: usize,
        max_bytes: usize,
    ) -> Result<(Vec<StoredMessage>, bool), StoreError> {
        self.load_wanted(lane, Wanted::Archived(ranges), max_messages, max_bytes)
    }

    fn load_wanted(
        &self,
        queue: QueueId,
        wanted: Wanted<'_>,
        max_messages: usize,
        max_bytes: usize,
    ) -> Result<(Vec<StoredMessage>, bool), StoreError> {
        let is_missing = |loaded: &Result<_, _>| matches!(loaded, Err(StoreError::MissingMessage { .. }));
        let load = || self.load_as_planned(queue, wanted, max_messages, max_bytes);
        let mut loaded = load();
        for _ in 0..LOAD_RETRIES_MAX {
            if !is_missing(&loaded) {
                break;
            }
            loaded = load();
        }
        if is_missing(&loaded) {
            // Block checkpoints for the last attempt, so that a message that is still missing must be lost.
            let _no_checkpoint = self.0.checkpoint.lock();
            loaded = load();
        }
        self.0.log.failure().record_read_result(loaded)
    }

    /// Plans a read and executes it. A message can be missing because a checkpoint moved it in between, or
    /// because a snapshot is being installed.
    fn load_as_planned(
        &self,
        queue: QueueId,
        wanted: Wanted<'_>,
        max_messages: usize,
        max_bytes: usize,
    ) -> Result<(Vec<StoredMessage>, bool), StoreError> {
        let ((reads, mut end), filed, space, is_stream) = {
            let locked = self.locked();
            let is_stream = locked.state.streams.contains_key(&queue);
            let plan = locked.state.plan(queue, wanted, max_messages, locked.written);
            // The locations must be as old as the plan, because a compaction drops the messages settled before it.
            let locate =
                |read: &PlannedRead| read.moved.then(|| locked.bodies.find(read.run.entry)).flatten();
            let filed: Vec<_> = plan.0.iter().map(locate).collect();
            (plan, filed, locked.space, is_stream)
        };
        if let Wanted::QueuedAfter(after) = wanted
            && is_stream
        {
            if reads.is_empty() {
                return self.load_stream(queue, after, max_messages, max_bytes);
            }
            end = false;
        }
        let mut loaded = LoadedMessages { messages: Vec::new(), bytes: 0, max_bytes };
        let mut reader = BodyReader::new(self.0.log.group());
        reader.prefetch(&Vec::from_iter(limit(&filed, max_bytes.min(FILE_READ_BYTES_MAX)).flatten()));
        for (read, filed) in reads.iter().zip(limit(&filed, FILE_READ_BYTES_MAX)) {
            let missing = match self.load_run(queue, read, space, filed, &mut reader, &mut loaded) {
                Ok(missing) => missing,
                // The entry was moved and purged since the plan was made.
                Err(StoreError::NoEntry { .. }) => read.messages.first().map(|(position, _)| *position),
                Err(error) => return Err(error),
            };
            if let Some(position) = missing {
                return Err(StoreError::MissingMessage { shard: self.0.shard, queue, position });
            }
            if loaded.is_full() {
                break;
            }
        }
        let planned = reads.iter().map(|read| read.messages.len()).sum::<usize>();
        end &= loaded.messages.len() == planned;
        Ok((loaded.messages, end))
    }

    /// Loads the planned messages of one run. Returns the position of the first message that is no longer at
    /// its planned location, if any.
    fn load_run(
        &self,
        queue: QueueId,
        read: &PlannedRead,
        space: KeySpace,
        filed: Option<&FiledEntry>,
        reader: &mut BodyReader,
        loaded: &mut LoadedMessages,
    ) -> Result<Option<u64>, StoreError> {
        let before = loaded.messages.len();
        if read.moved && filed.is_none() {
            let counts: BTreeMap<u64, u32> = read.messages.iter().copied().collect();
            let positions = read.messages.iter().map(|(position, _)| *position);
            body::read_moved(&self.0.rocks, space, queue, positions, |position, message| {
                loaded.take(
                    position,
                    counts.get(&position).copied().unwrap_or_default(),
                    read.run.time,
                    message,
                )
            })?;
        } else {
            let messages = match filed {
                Some(entry) => self.0.decoded_filed(reader, entry)?,
                None => self.0.decoded(read.run.entry)?,
            };
            let mut wanted = read.messages.iter().peekable();
            for (position, ordinal) in body::ordinals(&read.run, queue, &messages) {
                let Some((_, count)) = wanted.next_if(|(wanted, _)| *wanted == position) else {
                    continue;
                };
                let Some(message) = messages.get(ordinal) else {
                    break;
                };
                if !loaded.take(position, *count, read.run.time, message.message.clone()) {
                    break;
                }
            }
            let buffer_bytes = match filed {
                Some(entry) => entry.span.length as usize,
                None => {
                    messages.iter().map(|one| one.message.size()).sum::<usize>().max(LOG_BUFFER_BYTES_MIN)
                }
            };
            detach_small_share(loaded.messages.get_mut(before..).unwrap_or_default(), buffer_bytes);
        }
        let found = loaded.messages.len() - before;
        if found == read.messages.len() || loaded.is_full() {
            return Ok(None);
        }
        let got = loaded.messages.get(before..).unwrap_or_default();
        let mut got = got.iter().map(|message| message.position.0).peekable();
        for (position, _) in &read.messages {
            if got.next_if_eq(position).is_none() {
                return Ok(Some(*position));
            }
        }
        Ok(None)
    }
}

/// Copies messages that are less than half of their buffer, because each of them would keep all of it in memory.
pub(crate) fn detach_small_share(messages: &mut [StoredMessage], buffer_bytes: usize) {
    if messages.iter().map(|stored| stored.message.size()).sum::<usize>() * 2 < buffer_bytes {
        for stored in messages {
            stored.message = stored.message.detached();
        }
    }
}

/// Yields the planned locations until those in body files add up to `max_bytes`.
fn limit(filed: &[Option<FiledEntry>], max_bytes: usize) -> impl Iterator<Item = Option<&FiledEntry>> {
    let mut bytes = 0;
    filed.iter().map(Option::as_ref).take_while(move |entry| {
        let fits = bytes < max_bytes;
        bytes += entry.map_or(0, |entry| entry.span.length as usize);
        fits
    })
}

/// Messages gathered by one `load`.
struct LoadedMessages {
    messages: Vec<StoredMessage>,
    bytes: usize,
    max_bytes: usize,
}

impl LoadedMessages {
    /// Adds a message, or returns false if it would exceed the limit. The first message always fits.
    fn take(&mut self, position: u64, delivery_count: u32, time: UnixMillis, message: Message) -> bool {
        let size = message.size();
        self.bytes = self.bytes.saturating_add(size);
        if self.is_full() && !self.messages.is_empty() {
            return false;
        }
        self.messages.push(StoredMessage { position: Position(position), delivery_count, time, message });
        !self.is_full()
    }

    fn is_full(&self) -> bool {
        self.bytes > self.max_bytes
    }
}
