//! Sends a snapshot of a replica to a follower that needs entries that were already purged. The snapshot is
//! sent in chunks, and the follower acknowledges each one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use openraft::alias;
use openraft::errors::{NetworkError, StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use warren_rpc::{Peers, RpcError as TransportError};
use warren_store::{SnapshotReader, SnapshotWriter, StoreError};
use warren_types::{GroupId, NodeId};

use crate::blocking;
use crate::kind;
use crate::replication::wire::{self, Malformed, Reader};
use crate::storage::snapshot_rate::RateLimiter;
use crate::storage::{held_entries_request, held_ranges};
use crate::types::{SnapshotMeta, Types, Vote};

/// Maximum size of a chunk.
const CHUNK_BYTES: usize = 1 << 20;
/// Timeouts for the follower to acknowledge a chunk. The timeout for the last chunk includes installing the
/// snapshot.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
const LAST_CHUNK_TIMEOUT: Duration = Duration::from_secs(600);

/// The content of a snapshot. The variant depends on what the snapshot is used for.
pub(crate) enum SnapshotData {
    /// No content. A checkpoint needs only the snapshot's metadata.
    Empty,
    /// An encoded catalogue, held in memory. It is boxed because each of the 4,096 slots in openraft's command queue
    /// has room for this type.
    InMemory(Box<Bytes>),
    /// A shard snapshot that is about to be sent.
    Outgoing(Box<SnapshotReader>),
    /// A shard snapshot that has been fully received but not installed yet.
    Incoming(Box<SnapshotWriter>),
}

/// A self-contained chunk of a snapshot.
struct Chunk {
    transfer: u64,
    number: u32,
    last: bool,
    vote: Vote,
    meta: SnapshotMeta,
    data: Bytes,
}

impl Chunk {
    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.data.len() + 256);
        out.extend_from_slice(&self.transfer.to_le_bytes());
        out.extend_from_slice(&self.number.to_le_bytes());
        out.push(u8::from(self.last));
        wire::put_vote(&self.vote, &mut out);
        wire::put_snapshot_meta(&self.meta, &mut out);
        out.extend_from_slice(&self.data);
        out.into()
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes, "snapshot chunk");
        let (transfer, number, last) = (reader.u64()?, reader.u32()?, reader.flag()?);
        let (vote, meta) = (reader.vote()?, wire::snapshot_meta(&mut reader)?);
        Ok(Self { transfer, number, last, vote, meta, data: reader.rest() })
    }
}

/// Returns the term of the leader that has sent a chunk.
pub(crate) fn sender_term(chunk: Bytes) -> Result<u64, Malformed> {
    Ok(Chunk::decode(chunk)?.vote.leader_id.term)
}

/// Sends a snapshot, as fast as `rate_limiter` allows, and waits until it is installed.
pub(crate) async fn send(
    peers: &Peers,
    target: NodeId,
    group: GroupId,
    vote: &Vote,
    snapshot: alias::SnapshotOf<Types, SnapshotData>,
    rate_limiter: &RateLimiter,
) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
    let meta = snapshot.meta;
    let mut source = Source::new(snapshot.snapshot).map_err(network_error)?;
    if let Source::Shard(held) = &mut source
        && let Some(reader) = held.take()
    {
        *held = Some(omit_what_is_held(peers, target, group, reader).await?);
    }
    let mut random = [0; 8];
    getrandom::fill(&mut random).map_err(network_error)?;
    let transfer = u64::from_le_bytes(random);
    tracing::info!(%group, node = %peers.name_of(target), meta = %meta, "sending a snapshot");
    let mut number = 0;
    let mut next = source.next().await.map_err(network_error)?;
    loop {
        let data = next.take().unwrap_or_default();
        // Snapshots of the metadata group are not rate limited, because the cluster itself depends on that
        // group.
        if group != GroupId::METADATA {
            rate_limiter.acquire(data.len()).await;
        }
        next = source.next().await.map_err(network_error)?;
        let last = next.is_none();
        let chunk = Chunk { transfer, number, last, vote: *vote, meta: meta.clone(), data };
        let timeout = if last { LAST_CHUNK_TIMEOUT } else { CHUNK_TIMEOUT };
        let response = peers.call(target, group, kind::SNAPSHOT, chunk.encode(), timeout).await;
        let theirs = wire::decode_vote(response.map_err(transport_error)?).map_err(network_error)?;
        // A higher vote means that this node is no longer the leader.
        if last || theirs > *vote {
            return Ok(SnapshotResponse::new(theirs));
        }
        number += 1;
    }
}

/// Leaves the messages that the follower has out of a snapshot.
async fn omit_what_is_held(
    peers: &Peers,
    target: NodeId,
    group: GroupId,
    reader: Box<SnapshotReader>,
) -> Result<Box<SnapshotReader>, StreamingError<Types>> {
    let (live, mut reader) = blocking(move || (reader.live_set(), reader)).await.map_err(network_error)?;
    let held = held_entries_request::ask(peers, target, group, &live.unwrap_or_default()).await;
    reader.omit_entries(&held.map_err(transport_error)?);
    reader.omit(held_ranges::ask(peers, target, group).await.map_err(transport_error)?);
    Ok(reader)
}

fn transport_error(error: TransportError) -> StreamingError<Types> {
    match &error {
        TransportError::NotConnected(_) | TransportError::Remote { .. } => {
            StreamingError::Unreachable(Unreachable::from_string(error))
        }
        TransportError::Broken { .. } | TransportError::TimedOut(_) => network_error(error),
    }
}

fn network_error(error: impl ToString) -> StreamingError<Types> {
    StreamingError::Network(NetworkError::from_string(error))
}

/// The source of an outgoing snapshot's chunks.
enum Source {
    InMemory(Bytes),
    Shard(Option<Box<SnapshotReader>>),
}

impl Source {
    fn new(data: SnapshotData) -> Result<Self, Malformed> {
        match data {
            SnapshotData::InMemory(bytes) => Ok(Self::InMemory(*bytes)),
            SnapshotData::Outgoing(reader) => Ok(Self::Shard(Some(reader))),
            SnapshotData::Empty | SnapshotData::Incoming(_) => Err(Malformed("snapshot to send")),
        }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        match self {
            Self::InMemory(bytes) if bytes.is_empty() => Ok(None),
            Self::InMemory(bytes) => Ok(Some(bytes.split_to(CHUNK_BYTES.min(bytes.len())))),
            Self::Shard(held) => {
                let Some(mut reader) = held.take() else { return Ok(None) };
                let read = blocking(move || (reader.next().transpose(), reader)).await;
                let (chunk, reader) = read.map_err(|_| StoreError::ShutDown)?;
                *held = Some(reader);
                chunk
            }
        }
    }
}

/// The snapshots that are being received, one per group. A new transfer replaces the previous one.
#[derive(Default)]
pub(crate) struct Incoming(Mutex<BTreeMap<GroupId, Transfer>>);

struct Transfer {
    id: u64,
    next: u32,
    received_bytes: u64,
    content: Content,
}

enum Content {
    InMemory(Vec<u8>),
    Shard(Box<SnapshotWriter>),
}

/// The result of accepting a chunk.
pub(crate) enum ChunkOutcome {
    /// More chunks follow.
    More { received_bytes: u64 },
    /// The last chunk has arrived, so the snapshot can be installed.
    Complete { vote: Vote, meta: SnapshotMeta, data: SnapshotData },
}

/// The reason why a chunk was rejected. The sender then restarts the transfer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChunkError {
    #[error("{0}")]
    Malformed(#[from] Malformed),
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("snapshot chunk out of order")]
    OutOfOrder,
    #[error("the catalogue snapshot is too large")]
    TooLarge,
}

/// Maximum size of an incoming catalogue snapshot.
const CATALOGUE_BYTES_MAX: usize = 2 << 30;

impl Incoming {
    /// Discards the group's partial snapshot.
    pub(crate) fn discard(&self, group: GroupId) {
        let begun = self.0.lock().remove(&group);
        drop(begun);
    }

    /// Processes one chunk. For the first chunk, `begin` is called to create the shard's writer. Blocks on
    /// disk I/O.
    pub(crate) fn take(
        &self,
        group: GroupId,
        bytes: Bytes,
        begin: impl FnOnce() -> Result<Option<SnapshotWriter>, StoreError>,
    ) -> Result<ChunkOutcome, ChunkError> {
        let chunk = Chunk::decode(bytes)?;
        let transfer = if chunk.number == 0 {
            self.0.lock().remove(&group);
            let content = match begin()? {
                None => Content::InMemory(Vec::new()),
                Some(writer) => Content::Shard(Box::new(writer)),
            };
            Some(Transfer { id: chunk.transfer, next: 0, received_bytes: 0, content })
        } else {
            self.0.lock().remove(&group)
        };
        let fits = |transfer: &Transfer| transfer.id == chunk.transfer && transfer.next == chunk.number;
        let mut transfer = transfer.filter(fits).ok_or(ChunkError::OutOfOrder)?;
        transfer.received_bytes += chunk.data.len() as u64;
        match &mut transfer.content {
            Content::InMemory(whole) if whole.len() + chunk.data.len() > CATALOGUE_BYTES_MAX => {
                return Err(ChunkError::TooLarge);
            }
            Content::InMemory(whole) => whole.extend_from_slice(&chunk.data),
            Content::Shard(shard) => shard.push(chunk.data)?,
        }
        if !chunk.last {
            transfer.next += 1;
            let received_bytes = transfer.received_bytes;
            self.0.lock().insert(group, transfer);
            return Ok(ChunkOutcome::More { received_bytes });
        }
        let data = match transfer.content {
            Content::InMemory(whole) => SnapshotData::InMemory(Box::new(whole.into())),
            Content::Shard(shard) => SnapshotData::Incoming(shard),
        };
        Ok(ChunkOutcome::Complete { vote: chunk.vote, meta: chunk.meta, data })
    }
}
