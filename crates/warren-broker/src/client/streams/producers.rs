//! Decides when a named publisher starts a new epoch.
//!
//! A publisher that continues from the stream's sequence assigns the following ids to new messages, so earlier publishers
//! must no longer use them. Publishers that never read the sequence choose their own ids, and share an epoch.

use std::sync::Arc;

use warren_proto::stream::status_request::Extra;
use warren_types::chunk::{Chunk, OwnerKind};
use warren_types::{AmqpError, Message, QueueId, QueueSpec, ReplyCode};

use crate::streams::owner::StreamOwner;
use crate::streams::state::Streams;
use crate::streams::status::status;

/// A producer's sequence, as a connection has read it.
pub(super) struct Sequence {
    pub(super) stream: QueueId,
    pub(super) reference: String,
    pub(super) value: u64,
}

impl Sequence {
    pub(super) async fn read(streams: &Streams, spec: &QueueSpec, name: &str) -> Result<Self, AmqpError> {
        let found = status(streams, spec, Some(Extra::Producer(name.to_owned().into()))).await?.found;
        Ok(Self { stream: spec.id, reference: name.to_owned(), value: found.unwrap_or(0) })
    }
}

/// A publisher of a connection.
#[derive(Clone)]
pub(super) struct Producer {
    pub(super) spec: Arc<QueueSpec>,
    pub(super) reference: String,
    /// Its position is the last epoch in which a connection without such a publisher has read the sequence.
    owner: Arc<StreamOwner>,
    has_published: bool,
}

impl Producer {
    pub(super) async fn declare(
        streams: &Arc<Streams>,
        spec: Arc<QueueSpec>,
        reference: String,
        read: Option<Sequence>,
    ) -> Result<Self, AmqpError> {
        let owner = Arc::new(StreamOwner::new(streams, &spec, OwnerKind::Producer, &reference));
        if !reference.is_empty() && Some(owner.join().await?) == owner.position().await?.0 {
            owner.claim().await?;
            // The Go client reads the sequence first. A batch that arrived since then has used up its next ids.
            if let Some(read) = read.filter(|read| read.stream == spec.id && read.reference == reference)
                && Sequence::read(streams, &spec, &reference).await?.value != read.value
            {
                let text = format!("the sequence of producer {reference:?} changed after it was read");
                return Err(AmqpError::new(ReplyCode::InternalError, text));
            }
        }
        Ok(Self { spec, reference, owner, has_published: false })
    }

    pub(super) fn is_named(&self, stream: &str, reference: &[u8]) -> bool {
        self.reference.as_bytes() == reference && *self.spec.name == *stream
    }
}

/// Prepares for a client to read a producer's sequence. `own` is its connection's publisher of that name.
pub(super) async fn before_query(
    streams: &Arc<Streams>,
    spec: &Arc<QueueSpec>,
    reference: &str,
    own: Option<Producer>,
) -> Result<(), AmqpError> {
    match own {
        Some(own) if own.has_published => Ok(()),
        Some(own) => own.owner.claim().await,
        // The client may only be monitoring, so the epoch lasts until the next publisher is declared.
        None => {
            let owner = StreamOwner::new(streams, spec, OwnerKind::Producer, reference);
            owner.commit_position(owner.join().await?).await
        }
    }
}

/// Attaches the epoch of its publisher to a chunk that has a producer's name.
pub(super) fn set_epoch<'a>(mut producers: impl Iterator<Item = &'a mut Producer>, message: &mut Message) {
    if let Some(chunk) = Chunk::of(message).filter(|chunk| !chunk.producer.is_empty())
        && let Some(producer) =
            producers.find(|one| one.is_named(message.routing_key.as_str(), chunk.producer))
    {
        producer.has_published = true;
        message.set_epoch(producer.owner.epoch());
    }
}
