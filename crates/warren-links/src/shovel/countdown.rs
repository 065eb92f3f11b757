//! Counts towards `src-delete-after` and `src-delete-after-duration`. The count is stored in the catalogue, so it
//! survives a restart of the shovel and a move to another node.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;
use warren_broker::admin::AdminError;
use warren_types::{Feature, Message};

use super::Shovel;
use super::cursor::stable_body;
use super::definition::DeleteAfter;
use crate::cluster::Cluster;
use crate::records::{self, Id};

/// Maximum number of message hashes to keep for recognising redeliveries after a connection failure has lost
/// their acks.
const IN_DOUBT_MAX: usize = 2 * u16::MAX as usize;
/// The minimum interval between writes to the catalogue. After a crash, the messages of that time are not counted.
const SAVE_INTERVAL: Duration = Duration::from_millis(250);

/// The part of a countdown that is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Count {
    /// The number of messages left to move.
    remaining: Option<u64>,
    /// The offsets at which a shovel from a stream starts and finishes. Its position is stored separately, and decides
    /// what remains.
    offsets: Option<(u64, u64)>,
    /// When the shovel finishes, in milliseconds since the epoch.
    deadline_ms: Option<u64>,
}

/// The work that a shovel has left.
#[derive(Debug, Default)]
pub(super) struct Countdown {
    count: watch::Sender<Count>,
    /// A copy of the count's field, which is read for every message.
    remaining: Option<u64>,
    until: Option<Instant>,
    /// Hashes of the messages counted on this connection. A failure may undo some of their acks.
    counted: VecDeque<u64>,
    /// Hashes of the messages counted on the previous connection, whose acks may have been lost.
    in_doubt: VecDeque<u64>,
}

impl Countdown {
    /// Continues from a stored count. `now_ms` is the time since the epoch.
    fn new(mut count: Count, duration_s: Option<u64>, now_ms: u64) -> Self {
        let deadline_ms = duration_s.map(|seconds| now_ms.saturating_add(seconds.saturating_mul(1000)));
        count.deadline_ms = count.deadline_ms.or(deadline_ms);
        let left = count.deadline_ms.map(|deadline| Duration::from_millis(deadline.saturating_sub(now_ms)));
        let until = left.and_then(|left| Instant::now().checked_add(left));
        Self { count: watch::Sender::new(count), remaining: count.remaining, until, ..Self::default() }
    }

    /// Sets the number of messages to move, unless an earlier connection has already set it.
    pub(super) fn initialize(&mut self, definition: DeleteAfter, ready: u64) {
        let first = match definition {
            DeleteAfter::Never => None,
            DeleteAfter::Messages(count) => Some(count),
            DeleteAfter::QueueLength => Some(ready),
        };
        self.set_remaining(self.remaining.or(first));
        self.in_doubt = std::mem::take(&mut self.counted);
    }

    /// Derives the count from the offset at which a shovel continues to read every message of a stream.
    pub(super) fn align(&mut self, next_offset: u64) {
        let Some(remaining) = self.remaining else { return };
        // An offset before the start belongs to a stream that has replaced the first one.
        let known = self.count.borrow().offsets.filter(|(start, _)| *start <= next_offset);
        let (start, end) = known.unwrap_or((next_offset, next_offset.saturating_add(remaining)));
        self.count.send_modify(|count| count.offsets = Some((start, end)));
        self.set_remaining(Some(end.saturating_sub(next_offset)));
        self.in_doubt.clear();
    }

    pub(super) fn remaining(&self) -> Option<u64> {
        self.remaining
    }

    /// When the shovel finishes, whatever it has moved.
    pub(super) fn until(&self) -> Option<Instant> {
        self.until
    }

    fn set_remaining(&mut self, remaining: Option<u64>) {
        self.remaining = remaining;
        self.count.send_modify(|count| count.remaining = remaining);
    }

    /// Counts a message that has left the source.
    pub(super) fn moved(&mut self, message: &Message) {
        let Some(remaining) = self.remaining else { return };
        self.set_remaining(Some(remaining.saturating_sub(1)));
        self.counted.push_back(hash(message));
        if self.counted.len() > IN_DOUBT_MAX {
            self.counted.pop_front();
        }
    }

    /// Adds a redelivered message back to the remaining count if it was already counted, because it will be
    /// counted again.
    pub(super) fn redelivered(&mut self, message: &Message) {
        let Some(remaining) = self.remaining else { return };
        let redelivered = hash(message);
        // Messages whose acks were lost are among the last that were counted.
        if let Some(index) = self.in_doubt.iter().rposition(|known| *known == redelivered) {
            self.in_doubt.remove(index);
            self.set_remaining(Some(remaining.saturating_add(1)));
        }
    }
}

fn hash(message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    stable_body(message).hash(&mut hasher);
    hasher.finish()
}

/// A shovel's record in the catalogue.
#[derive(Serialize, Deserialize)]
struct Record {
    /// A hash of the shovel's generation, source and limits. Any change starts a new count.
    task: String,
    count: Count,
}

/// Writes a countdown to the catalogue.
pub(super) struct CountdownStore<'a> {
    cluster: &'a Cluster,
    link: &'a Id,
    task: String,
    count: watch::Receiver<Count>,
    saved: Count,
}

impl<'a> CountdownStore<'a> {
    pub(super) fn load(shovel: &'a Shovel, cluster: &'a Cluster) -> (Self, Countdown) {
        let (link, definition) = (&shovel.id, &shovel.definition);
        let places: Vec<String> = definition.source_uris.iter().map(ToString::to_string).collect();
        let limits =
            (definition.delete_after.messages(), definition.delete_after == DeleteAfter::QueueLength);
        let source = (places, definition.source.name(), &definition.stream_offset, &definition.filter);
        let task = json!([shovel.generation, source, limits, definition.delete_after_s]).to_string();
        let task = Id::of(&[&task]).to_string();
        let stored = cluster.admin.global_parameter(&records::count(link, &json!(null)).name);
        let record = stored.and_then(|text| serde_json::from_str::<Record>(&text).ok());
        let saved =
            record.filter(|record| record.task == task).map(|record| record.count).unwrap_or_default();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let countdown =
            Countdown::new(saved, definition.delete_after_s, now.as_millis().try_into().unwrap_or(u64::MAX));
        (Self { cluster, link, task, count: countdown.count.subscribe(), saved }, countdown)
    }

    /// Stores the count whenever it changes.
    pub(super) async fn save_continuously(&mut self) -> Infallible {
        loop {
            if let Err(error) = self.save().await {
                tracing::debug!(%error, "failed to store a shovel's count; retrying");
            }
            tokio::time::sleep(SAVE_INTERVAL).await;
            let saved = self.saved;
            if self.count.wait_for(|count| *count != saved).await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Does nothing before log format 12, because an older node would move messages without counting them.
    pub(super) async fn save(&mut self) -> Result<(), AdminError> {
        let count = *self.count.borrow();
        if count != self.saved && self.cluster.supports(Feature::ShovelQueues) {
            let record = Record { task: self.task.clone(), count };
            self.cluster.admin.set_parameter(records::count(self.link, &json!(record))).await?;
            self.saved = count;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restart(countdown: &Countdown, duration_s: Option<u64>, now_ms: u64) -> Countdown {
        Countdown::new(*countdown.count.borrow(), duration_s, now_ms)
    }

    #[tokio::test(start_paused = true)]
    async fn the_count_and_the_deadline_continue_after_a_restart() {
        let mut first = Countdown::new(Count::default(), Some(60), 1_000);
        first.initialize(DeleteAfter::QueueLength, 10);
        first.moved(&Message::default());
        let mut second = restart(&first, Some(60), 41_000);
        second.initialize(DeleteAfter::QueueLength, 500);
        assert_eq!(second.remaining(), Some(9));
        assert_eq!(second.until(), Some(Instant::now() + Duration::from_secs(20)));
    }

    #[test]
    fn a_stream_ends_at_the_same_offset_whether_its_position_or_its_count_was_stored_last() {
        let mut first = Countdown::default();
        first.initialize(DeleteAfter::Messages(10), 0);
        first.align(100);
        (0..5).for_each(|_| first.moved(&Message::default()));
        for (next_offset, remaining) in [(102, 8), (105, 5), (109, 1), (200, 0), (0, 5)] {
            let mut second = restart(&first, None, 0);
            second.align(next_offset);
            assert_eq!(second.remaining(), Some(remaining));
        }
    }
}
