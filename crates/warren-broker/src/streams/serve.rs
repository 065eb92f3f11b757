//! Answers the requests in `proto/stream.proto`, from other nodes and from this one.

use std::time::Duration;

use bytes::Bytes;
use warren_proto::shard::{REFERENCES_MAX, References};
use warren_proto::stream::status_request::Extra;
use warren_proto::stream::{
    ReadRequest, ReadResponse, Reference, Request, Response, SearchRequest, SearchResponse, Status,
    StatusRequest, StreamId,
};
use warren_proto::stream::{request, response};
use warren_raft::blocking;
use warren_store::Replica;
use warren_types::chunk::{Chunk, OwnerKind};
use warren_types::stream::ChunkFilter;
use warren_types::{Position, QueueHost, QueueId, ShardId, UnixMillis};

use super::chunks;
use super::state::Streams;

/// How long a read waits for new messages before it returns none.
pub(super) const READ_WAIT: Duration = Duration::from_secs(1);
/// The size of a read for another node.
const REMOTE_READ_BYTES: usize = 512 << 10;
/// The limits of one step of a search.
const SEARCH_BYTES: usize = 4 << 20;
const SEARCH_CHUNKS: usize = 16_384;

/// Handles a request. The response has no kind if this node cannot answer it.
pub(crate) async fn respond(streams: &Streams, request: Request) -> Response {
    let kind = match request.kind {
        Some(request::Kind::Read(request)) => read(streams, request).await.map(response::Kind::Read),
        Some(request::Kind::Status(request)) => status(streams, request).await.map(response::Kind::Status),
        Some(request::Kind::Search(request)) => search(streams, request).await.map(response::Kind::Search),
        Some(request::Kind::Group(request)) => {
            match request.stream.and_then(|id| streams.sessions.hosts.get(host(id))) {
                Some(host) => Some(response::Kind::Group(host.consumer_groups.respond(&request).await)),
                None => None,
            }
        }
        Some(request::Kind::Activity(filter)) => {
            Some(response::Kind::Activity(streams.local_stream_activity(&filter)))
        }
        None => None,
    };
    Response { kind }
}

fn host(stream: StreamId) -> QueueHost {
    QueueHost::Shard(ShardId(stream.shard))
}

/// Returns the stream's replica if this node hosts its shard, which means that it has applied every commit.
fn led_replica(streams: &Streams, stream: Option<StreamId>) -> Option<(Replica, QueueId)> {
    let stream = stream.filter(|stream| streams.sessions.hosts.get(host(*stream)).is_some())?;
    Some((streams.cluster.raft().replica(ShardId(stream.shard))?, QueueId(stream.queue)))
}

async fn read(streams: &Streams, request: ReadRequest) -> Option<ReadResponse> {
    let (replica, queue) = led_replica(streams, request.stream)?;
    let arrival = replica.watch_stream(queue, Position(request.offset).next());
    if tokio::time::timeout(READ_WAIT, arrival).await.is_err() {
        return Some(ReadResponse { next: request.offset, ..ReadResponse::default() });
    }
    let filter =
        request.filter.map(|filter| ChunkFilter { values: filter.values, unfiltered: filter.unfiltered });
    let options = chunks::ReadOptions { filter, accepts_files: false };
    chunks::read(&replica, queue, request.offset, REMOTE_READ_BYTES, &options).await.ok()?.into_response()
}

async fn search(streams: &Streams, request: SearchRequest) -> Option<SearchResponse> {
    let (replica, queue) = led_replica(streams, request.stream)?;
    let step = move || {
        let (loaded, is_end) =
            replica.load(queue, Position(request.offset), SEARCH_CHUNKS, SEARCH_BYTES).ok()?;
        let last = loaded.last().filter(|_| !is_end);
        let next = last.map(|last| last.position.0 - 1 + u64::from(last.message.records()));
        let mut found = SearchResponse { next, ..SearchResponse::default() };
        for chunk in loaded.iter().filter_map(|stored| Chunk::of(&stored.message)) {
            let Some((_, last_id)) = chunk.id_range().filter(|_| request.producer == chunk.producer) else {
                continue;
            };
            if last_id < request.first_id {
                continue;
            }
            for body in chunk.split(chunk.producer) {
                let entry = Chunk::parse(&body)?;
                found.ids.push(entry.id_range()?.0);
                found.crcs.push(entry.crc);
            }
            if last_id >= request.last_id {
                return Some(SearchResponse { next: None, ..found });
            }
        }
        Some(found)
    };
    blocking(step).await.ok()?
}

async fn status(streams: &Streams, request: StatusRequest) -> Option<Status> {
    let (replica, queue) = led_replica(streams, request.stream)?;
    let bounds = replica.stream_bounds(queue);
    let offset = |position: Position| position.0 - 1;
    let mut status = Status {
        first: offset(bounds.first),
        next: offset(bounds.next),
        last_chunk: offset(bounds.last),
        bytes: bounds.bytes,
        segments: bounds.segments as u64,
        ..Status::default()
    };
    match request.extra {
        Some(Extra::ChunkAtOffset(wanted)) if wanted < status.next => {
            let (found, _) =
                blocking(move || replica.load(queue, Position(wanted), 1, 0)).await.ok()?.ok()?;
            status.found = found.first().map(|stored| offset(stored.position));
        }
        Some(Extra::ChunkAtTimeMs(since)) => {
            let found = blocking(move || replica.seek_stream(queue, UnixMillis(since))).await.ok()?.ok()?;
            status.found = found.map(offset);
        }
        Some(ref extra @ (Extra::Producer(ref name) | Extra::StoredOffset(ref name))) => {
            let is_producer = matches!(extra, Extra::Producer(_));
            let may_be_forgotten = replica.with_references(queue, |producers, offsets| {
                let all = if is_producer { producers } else { offsets };
                status.found = all.get(name);
                all.may_have_forgotten(name)
            });
            if may_be_forgotten {
                warn_of_forgotten(
                    streams,
                    queue,
                    if is_producer { "producers" } else { "stored offsets" },
                    name,
                );
            }
        }
        Some(Extra::References(_)) => {
            (status.producers, status.stored_offsets) =
                replica.with_references(queue, |producers, offsets| (list(producers), list(offsets)));
        }
        Some(Extra::ChunkAtOffset(_)) | None => {}
    }
    Some(status)
}

/// The query is not refused, because names cannot be deleted. The stream would refuse every new name permanently.
fn warn_of_forgotten(streams: &Streams, queue: QueueId, kind: &str, name: &[u8]) {
    let Some(spec) = streams.cluster.catalogue().read().queue_by_id(queue).cloned() else { return };
    let Some(suppressed) = streams.eviction_warnings.pass() else { return };
    tracing::warn!(
        suppressed,
        vhost = ?spec.vhost,
        stream = ?spec.name,
        name = ?String::from_utf8_lossy(name),
        "unknown name may have been evicted: the stream has reached its limit of {REFERENCES_MAX} {kind}"
    );
}

fn list(references: &References) -> Vec<Reference> {
    let of_clients = references.iter().filter(|(name, _)| OwnerKind::of(name).is_none());
    of_clients.map(|(name, value)| Reference { name: Bytes::copy_from_slice(name), value }).collect()
}
