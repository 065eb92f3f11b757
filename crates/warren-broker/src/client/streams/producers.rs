//! Keeps a named publisher's new messages from being dropped as duplicates of its predecessor's.
//!
//! A publisher that continues from the stream's sequence assigns the following ids to new messages, so earlier publishers
//! must no longer use them. Every publisher gets its own epoch, and reading the sequence fences the earlier epochs.
//! Publishers whose sequence is never read choose their own ids, and may run side by side.

use std::sync::Arc;

use futures_util::future::try_join;
use warren_proto::stream::status_request::Extra;
use warren_types::chunk::{Chunk, OwnerKind};
use warren_types::{AmqpError, Message, QueueId, QueueSpec, ReplyCode};

use super::sequence_reads::SequenceReads;
use super::used_ids::{UsedIds, Verdicts, fingerprint};
use crate::context::Broker;
use crate::streams::owner::StreamOwner;
use crate::streams::state::Streams;
use crate::streams::status::{confirm_leader, status};

/// A producer's sequence, as a connection has read it.
pub(super) struct Sequence {
    pub(super) stream: QueueId,
    pub(super) reference: String,
    pub(super) value: u64,
    /// The epoch of the newest publisher at that time.
    newest_epoch: u64,
    /// The result of a new check for the connection's publisher, if the sequence has changed since its declaration.
    used_ids: Option<UsedIds>,
}

impl Sequence {
    /// Reads a producer's sequence for a client. `own` is its connection's publisher of that name. Only a client
    /// that may write to the stream affects its publishers.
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
                }
            }
        }
        let value = read_sequence(streams, spec, &reference).await?;
        let mut used_ids = None;
        match own {
            None if may_write => SequenceReads::record(streams, spec, &reference, value).await?,
            // The new epoch has lifted any fence, but the application may have taken its ids from an earlier read.
            Some(own) if !own.has_published && own.declared_at != value => {
                let reads = SequenceReads::load(streams, spec, &reference).await?;
                let verdicts = owners.verdicts().await?;
                used_ids = Some(UsedIds::load(streams, spec, reads.outdated(value), value, verdicts).await?);
            }
            Some(_) | None => {}
        }
        Ok(Self { stream: spec.id, reference, value, newest_epoch: owners.newest.epoch(), used_ids })
    }

    /// Returns the sequence, or fails if it has changed since this read.
    async fn check(&self, streams: &Arc<Streams>, spec: &Arc<QueueSpec>) -> Result<u64, AmqpError> {
        if self.value == read_sequence(streams, spec, &self.reference).await? {
            return Ok(self.value);
        }
        // The application may keep its ids when it declares again.
        SequenceReads::record(streams, spec, &self.reference, self.value).await?;
        let text = format!("the sequence of producer {:?} changed after it was read", self.reference);
        Err(AmqpError::new(ReplyCode::InternalError, text))
    }
}

async fn read_sequence(streams: &Streams, spec: &QueueSpec, reference: &str) -> Result<u64, AmqpError> {
    let extra = Extra::Producer(reference.to_owned().into());
    Ok(status(streams, spec, Some(extra)).await?.found.unwrap_or(0))
}

/// A stream's records of the epochs of a producer name.
struct Owners {
    /// Has the earliest epoch whose messages the leader accepts, and [`Verdicts::refused`] or 0.
    fence: StreamOwner,
    /// Has the epoch of the newest publisher, and [`Verdicts::admitted`].
    newest: StreamOwner,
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
        Self {
            fence: StreamOwner::new(streams, spec, OwnerKind::Producer, reference.as_bytes()),
            newest: StreamOwner::beside_producer(streams, spec, 0xff, reference),
        }
    }

    async fn start_epoch(&self) -> Result<(), AmqpError> {
        // The stream may have forgotten one of the two records.
        let last = self.fence.join_latest().await?.max(self.newest.join().await?);
        self.newest.start_unique_epoch(last).await
    }

    async fn verdicts(&self) -> Result<Verdicts, AmqpError> {
        let ((admitted, _), (refused, _)) = try_join(self.newest.position(), self.fence.position()).await?;
        Ok(Verdicts { admitted, refused: refused.filter(|refused| *refused != 0) })
    }

    async fn fence_earlier(&self) -> Result<(), AmqpError> {
        if self.fence.join().await? < self.newest.epoch() {
            self.fence.raise_epoch(self.newest.epoch()).await?;
        }
        Ok(())
    }
}

/// A publisher of a connection.
pub(super) struct Producer {
    pub(super) spec: Arc<QueueSpec>,
    pub(super) reference: String,
    owners: Arc<Owners>,
    /// The sequence at the time of the declaration.
    declared_at: u64,
    /// Whether the connection read the sequence right before the declaration.
    has_read_first: bool,
    has_published: bool,
    was_refused: bool,
    /// The recorded read that counts as this publisher's, if any. The first confirm takes it.
    own_read: Option<SequenceReads>,
    used_ids: UsedIds,
}

/// What a query needs to know about its connection's publisher.
pub(super) struct OwnPublisher {
    owners: Arc<Owners>,
    declared_at: u64,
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
        let owners = Arc::new(Owners::new(streams, &spec, &reference));
        let (mut reads, mut verdicts, mut declared_at) = (SequenceReads::default(), Verdicts::default(), 0);
        let read = read.filter(|read| read.stream == spec.id && read.reference == reference);
        let has_read_first = read.is_some();
        if !reference.is_empty() {
            // A publisher that was declared after the read may be this client's retry. If it has published, this
            // declaration must fail without fencing it.
            if let Some(read) = &read
                && owners.newest.join().await? != read.newest_epoch
            {
                read.check(streams, &spec).await?;
            }
            owners.start_epoch().await?;
            reads = SequenceReads::load(streams, &spec, &reference).await?;
            verdicts = owners.verdicts().await?;
            if has_read_first || reads.count() > 0 || verdicts.refused.is_some() {
                owners.fence_earlier().await?;
            }
            declared_at = match read {
                // The Go client reads the sequence first. A batch that arrived since then has used up its next ids.
                Some(read) => read.check(streams, &spec).await?,
                None => read_sequence(streams, &spec, &reference).await?,
            };
        }
        let used_ids =
            UsedIds::load(streams, &spec, reads.outdated(declared_at), declared_at, verdicts).await?;
        Ok(Self {
            spec,
            reference,
            owners,
            declared_at,
            has_read_first,
            has_published: false,
            own_read: Some(if reads.count() == 1 { reads } else { SequenceReads::default() }),
            was_refused: false,
            used_ids,
        })
    }

    pub(super) fn is_named(&self, stream: &str, reference: &[u8]) -> bool {
        self.reference.as_bytes() == reference && *self.spec.name == *stream
    }

    pub(super) fn for_query(&self) -> OwnPublisher {
        OwnPublisher {
            owners: Arc::clone(&self.owners),
            declared_at: self.declared_at,
            has_published: self.has_published,
        }
    }

    /// Records the verdict on the first chunk that is admitted, and on the first that is refused.
    fn on_chunk(&mut self, broker: &Broker, chunk: &Chunk<'_>, is_refused: bool) {
        if std::mem::replace(if is_refused { &mut self.was_refused } else { &mut self.has_published }, true) {
            return;
        }
        let (owners, fingerprint) = (Arc::clone(&self.owners), fingerprint(chunk));
        broker.spawn_serving(async move {
            let record = if is_refused { &owners.fence } else { &owners.newest };
            record.send_position(fingerprint).await
        });
        // A restart may have lost the timer of the previous publisher.
        if is_refused {
            self.release_reads(broker, SequenceReads::default());
        }
    }

    /// Releases the reads at the first confirm, which shows that this publisher was not fenced.
    pub(super) fn on_confirm(&mut self, broker: &Broker) {
        let Some(own_read) = self.own_read.take().filter(|_| !self.reference.is_empty()) else { return };
        self.release_reads(broker, own_read);
        if self.was_refused {
            let owners = Arc::clone(&self.owners);
            broker.spawn_serving(async move { owners.fence.send_position(0).await });
        }
    }

    /// Erases `own_read`, and lets the other reads expire.
    fn release_reads(&self, broker: &Broker, own_read: SequenceReads) {
        let (streams, spec, name) =
            (Arc::clone(&broker.streams), Arc::clone(&self.spec), self.reference.clone());
        broker.spawn_serving(async move {
            own_read.erase().await;
            SequenceReads::expire(&streams, &spec, &name).await;
        });
    }

    /// Applies a read of the connection, if it concerns this publisher.
    pub(super) fn on_read(&mut self, read: &mut Sequence) {
        if !self.has_published && self.spec.id == read.stream && self.reference == read.reference {
            // If this is its first read, the recorded one may be another client's.
            if !self.has_read_first
                && let Some(own_read) = &mut self.own_read
            {
                *own_read = SequenceReads::default();
            }
            if let Some(used_ids) = read.used_ids.take() {
                self.used_ids.update(used_ids, read.value);
            }
        }
    }
}

/// Attaches the epoch of its publisher to a chunk that has a producer's name.
///
/// # Errors
/// Returns 406 if the stream would drop the chunk's messages although they are new.
pub(super) fn admit<'a>(
    broker: &Broker,
    mut producers: impl Iterator<Item = &'a mut Producer>,
    message: &mut Message,
) -> Result<(), AmqpError> {
    if let Some(chunk) = Chunk::of(message).filter(|chunk| !chunk.producer.is_empty())
        && let Some(producer) =
            producers.find(|one| one.is_named(message.routing_key.as_str(), chunk.producer))
    {
        let is_refused = producer.used_ids.refuses(&chunk);
        producer.on_chunk(broker, &chunk, is_refused);
        if is_refused {
            let text = "the publishing ids were used after the producer's sequence was read";
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
        }
        message.set_epoch(producer.owners.newest.epoch());
    }
    Ok(())
}
