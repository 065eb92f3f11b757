//! Reads the messages that a fenced former primary stored after its standby's last cut. A fenced cluster runs no queue
//! hosts, so each shard's leader reads its replica directly. A held cluster has shipped nothing, so it exports all of its
//! messages in the same way.
//!
//! When in doubt, a message is included: replaying a duplicate is better than losing it.

use warren_catalogue::is_internal;
use warren_proto::operate::{OperatorRequest, Reply, UnshippedBatch, UnshippedCursor, UnshippedMessage};
use warren_proto::shard::holds_messages;
use warren_proto::standby::{Divergence, Role};
use warren_queue::QueueLane;
use warren_raft::blocking;
use warren_store::{Replica, StoreError};
use warren_types::{AmqpError, GroupId, Position, QueueHost, QueueId, ReplyCode, ShardId, UnixMillis};

use super::reverts;
use super::state::StandbyNode;
use crate::cluster::Cluster;
use crate::cluster::requests::AdminError;
use crate::messages::saved::{MESSAGE_OVERHEAD_BYTES, PAGE_BYTES, both_forms, split_entries, stored_form};
use crate::messages::scan::ScannedMessage;

/// The maximum number of reads and skipped lanes for one page, which keeps a request well within its timeout.
const PAGE_STEPS_MAX: usize = 20_000;
const READ_MESSAGES_MAX: usize = 2048;
/// A cut from before log format 10 has only a time for streams, and a message gets its time before it is committed.
const STREAM_MARGIN_MS: u64 = 1000;
/// The suffix of a cursor that selects all messages.
const IGNORES_CUT: &str = "-all";

/// One page of unshipped messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnshippedPage {
    /// A few MiB of messages. A page can be empty even if more pages follow.
    pub messages: Vec<UnshippedMessage>,
    /// The cursor of the next page, or `None` after the last one. It is opaque, and needs no escaping in a URL.
    pub next: Option<String>,
}

/// Returns the page at `cursor`, or the first page.
pub(crate) async fn page(standby: &StandbyNode, cursor: Option<&str>) -> Result<UnshippedPage, AdminError> {
    let cluster: &Cluster = &standby.broker;
    let refuse = |text: String| AdminError::from(AmqpError::new(ReplyCode::PreconditionFailed, text));
    let (role, shards) = {
        let catalogue = cluster.catalogue().read();
        (catalogue.role(), catalogue.shard_count())
    };
    if !cluster.is_read_only() {
        let role = role.as_str();
        return Err(refuse(format!(
            "only a fenced cluster has unshipped messages, and only a held one exports all messages; \
             this cluster's role is {role}"
        )));
    }
    let Some(cut) = divergence(cluster) else {
        return Err(refuse("this cluster does not know yet which messages the new primary has".to_owned()));
    };
    let cursor = match cursor {
        Some(text) => parse_cursor(text),
        // The cursor carries the result, so that all pages make the same selection.
        None => {
            let is_reverted = reverts::is_reverted(standby, &cut).await.map_err(AdminError::Unavailable)?;
            if is_reverted {
                tracing::warn!(
                    "this cluster's disks were reverted to before the cut; all of its messages count as unshipped"
                );
            }
            Some(start_of(1, is_reverted))
        }
    };
    let cursor = cursor.filter(|cursor| (1..=shards).contains(&cursor.shard.0));
    let cursor = cursor.ok_or_else(|| refuse("invalid cursor for unshipped messages".to_owned()))?;
    let (host, request) = (QueueHost::Shard(cursor.shard), OperatorRequest::Unshipped(cursor));
    let reply = cluster.ask_host(host, &request, || handle_request(cluster, cursor)).await?;
    let Reply::Unshipped(UnshippedBatch { messages, next }) = reply else {
        return Err(AdminError::Unavailable(format!(
            "unexpected response from the leader of shard {}",
            cursor.shard
        )));
    };
    let next =
        next.or_else(|| (cursor.shard.0 < shards).then(|| start_of(cursor.shard.0 + 1, cursor.ignores_cut)));
    Ok(UnshippedPage { messages, next: next.map(format_cursor) })
}

/// Reads a batch on the shard's leader. Any other node responds with [`Reply::NotServed`].
pub(crate) async fn handle_request(cluster: &Cluster, cursor: UnshippedCursor) -> Reply {
    read_as_leader(cluster, cursor).await.map_or(Reply::NotServed, Reply::Unshipped)
}

async fn read_as_leader(cluster: &Cluster, cursor: UnshippedCursor) -> Option<UnshippedBatch> {
    let group = GroupId::from(cursor.shard);
    cluster.raft().standby().led_groups().iter().find(|(led, _)| *led == group)?;
    let cut = divergence(cluster).map(|cut| if cursor.ignores_cut { Divergence::default() } else { cut })?;
    let reader = Reader { replica: cluster.raft().replica(cursor.shard)?, divergence: cut };
    let shared = cluster.catalogue().clone();
    let names = move |queue| {
        let catalogue = shared.read();
        let spec = catalogue.queue_by_id(queue).filter(|spec| !is_internal(&spec.name))?;
        Some((spec.vhost.to_string(), spec.name.to_string()))
    };
    let batch = blocking(move || reader.read(cursor, names)).await.ok()?;
    let batch =
        batch.inspect_err(|error| tracing::warn!(%error, "failed to read unshipped messages")).ok()?;
    // A rejoin may have started to replace the data during the read.
    divergence(cluster).map(|_| batch)
}

/// Returns what the new primary has of this cluster's data, if this cluster is fenced or held.
fn divergence(cluster: &Cluster) -> Option<Divergence> {
    let catalogue = cluster.catalogue().read();
    if catalogue.role() == Role::Held {
        return Some(Divergence::default());
    }
    catalogue.pairing().filter(|_| catalogue.role() == Role::Fenced)?.divergence.clone()
}

struct Reader {
    replica: Replica,
    divergence: Divergence,
}

impl Reader {
    /// Reads the lanes in order of id. `names` returns a queue's virtual host and name, unless the queue was deleted or
    /// is a journal. Blocks.
    fn read(
        &self,
        mut cursor: UnshippedCursor,
        names: impl Fn(QueueId) -> Option<(String, String)>,
    ) -> Result<UnshippedBatch, StoreError> {
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for _ in 0..PAGE_STEPS_MAX {
            let Some(stored) = self.replica.next_queue(cursor.lane) else {
                return Ok(UnshippedBatch { messages, next: None });
            };
            let after = if stored == cursor.lane { cursor.after } else { Position(0) };
            let lane = QueueLane { stored, last: Position(0), is_stream: self.replica.is_stream(stored) };
            let mut unfinished = None;
            if holds_messages(stored)
                && let Some((vhost, queue)) = names(lane.queue())
                && let Some(shipped) = self.last_shipped(lane)?
            {
                let mut after = after.max(shipped);
                let (loaded, is_end) =
                    self.replica.load(stored, after, READ_MESSAGES_MAX, PAGE_BYTES - bytes)?;
                let mut is_end = is_end || loaded.is_empty();
                for entry in loaded.into_iter().flat_map(split_entries) {
                    if bytes >= PAGE_BYTES {
                        is_end = false;
                        break;
                    }
                    if entry.position <= after {
                        continue;
                    }
                    after = Position(entry.position.0 + u64::from(entry.message.records()) - 1);
                    for (message, original) in both_forms(stored_form(ScannedMessage::new(lane, entry))) {
                        bytes += message.message.size() + vhost.len() + queue.len() + MESSAGE_OVERHEAD_BYTES;
                        bytes += original.as_ref().map_or(0, |original| original.message.size());
                        let (vhost, queue) = (vhost.clone(), queue.clone());
                        messages.push(UnshippedMessage {
                            vhost,
                            queue,
                            message,
                            original,
                            cut_offset: shipped.0,
                        });
                    }
                }
                unfinished = (!is_end).then_some(after);
            }
            (cursor.lane, cursor.after) = match (unfinished, stored.0.checked_add(1)) {
                (Some(last), _) => (stored, last),
                (None, Some(next)) => (QueueId(next), Position(0)),
                (None, None) => return Ok(UnshippedBatch { messages, next: None }),
            };
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(UnshippedBatch { messages, next: Some(cursor) })
    }

    /// Returns the position after which the lane's unshipped messages start, if it has any.
    fn last_shipped(&self, lane: QueueLane) -> Result<Option<Position>, StoreError> {
        let shipped = self.divergence.index_of(self.replica.shard());
        if shipped.0 == 0 || lane.queue().0 > self.divergence.last_queue {
            return Ok(Some(Position(0)));
        }
        let mut first = self.replica.first_position_after(lane.stored, shipped);
        if first.is_none() && lane.is_stream {
            let since = UnixMillis(self.divergence.cut_ms.saturating_sub(STREAM_MARGIN_MS));
            first = match &self.divergence.streams {
                Some(ends) => ends.of(lane.stored).or_else(|| self.replica.stream_head(lane.stored)),
                None => self.replica.seek_stream(lane.stored, since)?,
            };
        }
        Ok(first.map(|first| Position(first.0.saturating_sub(1))))
    }
}

fn start_of(shard: u32, ignores_cut: bool) -> UnshippedCursor {
    UnshippedCursor { shard: ShardId(shard), lane: QueueId(0), after: Position(0), ignores_cut }
}

fn format_cursor(cursor: UnshippedCursor) -> String {
    let suffix = if cursor.ignores_cut { IGNORES_CUT } else { "" };
    format!("{}-{}-{}{suffix}", cursor.shard.0, cursor.lane.0, cursor.after.0)
}

fn parse_cursor(text: &str) -> Option<UnshippedCursor> {
    let stripped = text.strip_suffix(IGNORES_CUT);
    let (shard, rest) = stripped.unwrap_or(text).split_once('-')?;
    let (lane, after) = rest.split_once('-')?;
    // A position has 48 bits, and the store counts on from it.
    let after = after.parse().ok().filter(|after| *after < 1_u64 << 48)?;
    Some(UnshippedCursor {
        shard: ShardId(shard.parse().ok()?),
        lane: QueueId(lane.parse().ok()?),
        after: Position(after),
        ignores_cut: stripped.is_some(),
    })
}
