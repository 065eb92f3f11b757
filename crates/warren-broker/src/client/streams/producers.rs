//! Keeps a named publisher's new messages from being dropped as duplicates of its predecessor's.
//!
//! A publisher that continues from the stream's sequence assigns the following ids to new messages, so earlier publishers
//! must no longer use them. Every publisher gets its own epoch, and reading the sequence fences the earlier epochs.
//! Publishers whose sequence is never read choose their own ids, and may run side by side.

use std::sync::Arc;

use warren_proto::stream::status_request::Extra;
use warren_types::chunk::{Chunk, OwnerKind};
use warren_types::{AmqpError, Message, QueueId, QueueSpec, ReplyCode, UnixMillis};

use super::used_ids::UsedIds;
use crate::clock;
use crate::random::random_u64;
use crate::streams::owner::StreamOwner;
use crate::streams::state::Streams;
use crate::streams::status::{confirm_leader, status};

/// The position that stands for no read. Any other position is a sequence plus one.
const NO_READ: u64 = 0;
/// The random part of an epoch. The other 44 bits hold the time in milliseconds.
const EPOCH_RANDOM_BITS: u32 = 20;

/// A producer's sequence, as a connection has read it.
pub(super) struct Sequence {
    pub(super) stream: QueueId,
    pub(super) reference: String,
    pub(super) value: u64,
}

impl Sequence {
    /// Reads a producer's sequence for a client. `own` is its connection's publisher of that name. Only a client
    /// that may write to the stream fences publishers.
    pub(super) async fn query(
        streams: &Arc<Streams>,
        spec: &Arc<QueueSpec>,
        reference: String,
        own: Option<OwnPublisher>,
        may_write: bool,
    ) -> Result<Self, AmqpError> {
        confirm_leader(streams, spec).await?;
        let owners = Owners::new(streams, spec, &reference);
        match &own {
            Some(own) if own.has_published => {}
            Some(own) => {
                own.owners.start_epoch().await?;
                own.owners.fence_earlier().await?;
            }
            // The newest publisher continues, because it may be the client's own, or the client may be monitoring it.
            None => {
                owners.newest.join().await?;
                if may_write {
                    owners.fence_earlier().await?;
                } else {
                    owners.fence.join().await?;
                }
            }
        }
        let value = read_sequence(streams, spec, &reference).await?;
        if own.is_none() {
            owners.record_read(value).await?;
        }
        Ok(Self { stream: spec.id, reference, value })
    }

    fn check(&self, current: u64) -> Result<(), AmqpError> {
        if self.value == current {
            return Ok(());
        }
        let text = format!("the sequence of producer {:?} changed after it was read", self.reference);
        Err(AmqpError::new(ReplyCode::InternalError, text))
    }
}

async fn read_sequence(streams: &Streams, spec: &QueueSpec, reference: &str) -> Result<u64, AmqpError> {
    let extra = Extra::Producer(reference.to_owned().into());
    Ok(status(streams, spec, Some(extra)).await?.found.unwrap_or(0))
}

/// A stream's records of a producer name. The positions of the first two are the last two sequences that connections
/// without such a publisher have read since the last declaration. One would not be enough: the Go client reads the
/// sequence itself, after its application has.
struct Owners {
    /// Has the earliest epoch whose messages the leader accepts, and the last read.
    fence: StreamOwner,
    /// Has the epoch of the newest publisher, and the read before the last.
    newest: StreamOwner,
    /// Have the reads that a declaration has found to be outdated, until its publisher publishes. The declaration may
    /// fail, and its client may then read the sequence again, so these are kept apart from the recent reads.
    outdated: [StreamOwner; 2],
}

/// Fences all publishers with this name, as a new publisher does, and returns the new epoch.
pub(crate) async fn fence_publishers(
    streams: &Arc<Streams>,
    spec: &Arc<QueueSpec>,
    name: &str,
) -> Result<u64, AmqpError> {
    let owners = Owners::new(streams, spec, name);
    owners.start_epoch().await?;
    owners.fence_earlier().await?;
    Ok(owners.newest.epoch())
}

impl Owners {
    fn new(streams: &Arc<Streams>, spec: &Arc<QueueSpec>, reference: &str) -> Self {
        let owner = |name: &[u8]| StreamOwner::new(streams, spec, OwnerKind::Producer, name);
        // No client's name starts with these bytes, because they are not valid UTF-8.
        let hidden = |prefix: u8| owner(&[&[prefix], reference.as_bytes()].concat());
        Self { fence: owner(reference.as_bytes()), newest: hidden(0xff), outdated: [0xfe, 0xfd].map(hidden) }
    }

    async fn start_epoch(&self) -> Result<(), AmqpError> {
        // The stream may have forgotten one of the two records.
        let last = self.fence.join_latest().await?.max(self.newest.join().await?);
        self.newest.raise_epoch(next_epoch(last, clock::now(), random_u64())).await
    }

    async fn fence_earlier(&self) -> Result<(), AmqpError> {
        if self.fence.join().await? < self.newest.epoch() {
            self.fence.raise_epoch(self.newest.epoch()).await?;
        }
        Ok(())
    }

    async fn record_read(&self, sequence: u64) -> Result<(), AmqpError> {
        let (last, read) = (self.fence.position().await?.0.unwrap_or(NO_READ), sequence.saturating_add(1));
        if last != read {
            self.newest.send_position(last).await;
            self.fence.commit_position(read).await?;
        }
        Ok(())
    }

    /// Returns the recorded reads, the recent ones first.
    async fn reads(&self) -> Result<Vec<u64>, AmqpError> {
        let mut reads = Vec::new();
        for record in [&self.fence, &self.newest].into_iter().chain(&self.outdated) {
            let read = record.position().await?.0.and_then(|position| position.checked_sub(1));
            let read = read.filter(|read| !reads.contains(read));
            reads.extend(read);
        }
        Ok(reads)
    }

    /// Stores outdated reads. Earlier publishers can no longer erase them.
    async fn record_outdated(&self, outdated: &[u64]) -> Result<(), AmqpError> {
        // A single read is written to both records.
        for (record, read) in self.outdated.iter().zip(outdated.iter().cycle()) {
            record.claim().await?;
            record.commit_position(read.saturating_add(1)).await?;
        }
        Ok(())
    }

    /// Replaces the recorded reads with the outdated ones.
    async fn keep_only(&self, outdated: &[u64]) -> Result<(), AmqpError> {
        self.record_outdated(outdated).await?;
        self.newest.send_position(NO_READ).await;
        self.fence.commit_position(NO_READ).await
    }

    /// Erases the reads that [`Self::keep_only`] has stored. If this fails, the next publisher is checked against them.
    async fn erase_outdated(self: Arc<Self>) {
        for record in self.outdated.iter().filter(|record| record.epoch() > 0) {
            record.send_position(NO_READ).await;
        }
    }
}

/// Publishers that start concurrently read the same `last`, and neither could fence the other with an equal epoch. The
/// time ranks a reconnected client above its abandoned attempt. Fencing does not depend on a correct clock.
fn next_epoch(last: u64, now: UnixMillis, random: u64) -> u64 {
    last.max(now.0 << EPOCH_RANDOM_BITS).saturating_add(1 + random % (1 << EPOCH_RANDOM_BITS))
}

/// A publisher of a connection.
pub(super) struct Producer {
    pub(super) spec: Arc<QueueSpec>,
    pub(super) reference: String,
    owners: Arc<Owners>,
    has_published: bool,
    used_ids: UsedIds,
}

/// What a query needs to know about its connection's publisher.
pub(super) struct OwnPublisher {
    owners: Arc<Owners>,
    has_published: bool,
}

impl Producer {
    /// `read` is the sequence that the connection's previous request has read.
    pub(super) async fn declare(
        streams: &Arc<Streams>,
        spec: Arc<QueueSpec>,
        reference: String,
        read: Option<Sequence>,
    ) -> Result<Self, AmqpError> {
        let (owners, mut used_ids) = (Arc::new(Owners::new(streams, &spec, &reference)), UsedIds::None);
        if !reference.is_empty() {
            let read = read.filter(|read| {
                read.stream == spec.id && read.reference == reference && owners.fence.is_supported()
            });
            // If the record of this read is gone, another publisher was declared since. Once that one has published,
            // this declaration must fail without fencing it.
            if let Some(read) = &read
                && let Err(changed) = read.check(read_sequence(streams, &spec, &reference).await?)
                && owners.reads().await?.is_empty()
            {
                // The application may keep its ids when it declares again.
                owners.record_outdated(&[read.value]).await?;
                return Err(changed);
            }
            owners.start_epoch().await?;
            let mut reads = owners.reads().await?;
            if let Some(erased) = read.as_ref().filter(|read| !reads.contains(&read.value)) {
                reads.insert(0, erased.value);
            }
            let was_read = !reads.is_empty();
            if was_read {
                owners.fence_earlier().await?;
            }
            let sequence = read_sequence(streams, &spec, &reference).await?;
            reads.retain(|read| *read < sequence);
            if was_read {
                owners.keep_only(&reads).await?;
            }
            // The Go client reads the sequence first. A batch that arrived since then has used up its next ids.
            if let Some(read) = read {
                read.check(sequence)?;
            }
            used_ids = UsedIds::load(streams, &spec, reads, sequence).await?;
        }
        Ok(Self { spec, reference, owners, has_published: false, used_ids })
    }

    pub(super) fn is_named(&self, stream: &str, reference: &[u8]) -> bool {
        self.reference.as_bytes() == reference && *self.spec.name == *stream
    }

    pub(super) fn for_query(&self) -> OwnPublisher {
        OwnPublisher { owners: Arc::clone(&self.owners), has_published: self.has_published }
    }
}

/// Attaches the epoch of its publisher to a chunk that has a producer's name.
///
/// # Errors
/// Returns 406 if the stream would drop the chunk's messages although they are new.
pub(super) fn admit<'a>(
    mut producers: impl Iterator<Item = &'a mut Producer>,
    message: &mut Message,
) -> Result<(), AmqpError> {
    if let Some(chunk) = Chunk::of(message).filter(|chunk| !chunk.producer.is_empty())
        && let Some(producer) =
            producers.find(|one| one.is_named(message.routing_key.as_str(), chunk.producer))
    {
        if producer.used_ids.refuses(&chunk) {
            let text = "the publishing ids were used after the producer's sequence was read";
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
        }
        if !std::mem::replace(&mut producer.has_published, true) {
            tokio::spawn(Arc::clone(&producer.owners).erase_outdated());
        }
        message.set_epoch(producer.owners.newest.epoch());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_attempt_gets_a_higher_epoch() {
        let now = UnixMillis(1_800_000_000_000);
        let abandoned = next_epoch(7, now, u64::MAX);
        assert!(next_epoch(7, UnixMillis(now.0 + 1), 0) > abandoned);
        assert!(next_epoch(abandoned, UnixMillis(0), 0) > abandoned, "a slow clock still advances the epoch");
        assert_ne!(next_epoch(7, now, 1), next_epoch(7, now, 2));
    }
}
