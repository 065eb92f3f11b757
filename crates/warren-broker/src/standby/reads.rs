//! Reads this node's logs and snapshots for the standby.

use std::sync::Arc;

use bytes::Bytes;
use warren_proto::catalogue::Command;
use warren_proto::standby::change::Kind as Change;
use warren_proto::standby::{Cursor, Item, Read, Reads};
use warren_raft::blocking;
use warren_standby::cut;
use warren_types::{GroupId, LogIndex};

use super::state::StandbyNode;

/// Maximum size of one read of a log, and of one part of the catalogue.
const READ_BYTES: usize = 1 << 20;

/// Advances the cursors as far as the budget allows. Logs come before snapshots, because they expire.
pub(super) async fn respond(standby: &StandbyNode, request: Reads) -> Result<Reads, String> {
    request.reads.iter().try_for_each(|read| check_generation(standby, read))?;
    let budget = usize::try_from(request.budget_bytes).unwrap_or(usize::MAX);
    let mut reader = Reader { standby, budget, items: Vec::new() };
    let (mut logs, mut snapshots): (Vec<Read>, Vec<Read>) = request
        .reads
        .into_iter()
        .partition(|read| read.cursor.as_ref().is_some_and(|cursor| cursor.is_complete));
    for read in &mut logs {
        read.cursor = Some(reader.read_log(read).await?);
    }
    reader.budget = reader.budget.max(budget / 2);
    snapshots.sort_by_key(|read| read.cursor.as_ref().and_then(|cursor| cursor.transfer).is_none());
    for read in &mut snapshots {
        if reader.budget > 0 {
            let mut cursor = reader.read_snapshot(read).await?;
            cursor.checksum = match read.cursor.as_ref().filter(|before| before.index == cursor.index) {
                Some(before) => before.checksum,
                None => {
                    let logs = standby.broker.raft().standby();
                    logs.probe(GroupId(read.group), LogIndex(cursor.index)).await?.checksum
                }
            };
            read.cursor = Some(cursor);
        }
    }
    logs.extend(snapshots);
    Ok(Reads { reads: logs, items: reader.items, budget_bytes: 0 })
}

/// Refuses a read while this node and the one that has planned it disagree about a shard's recovery.
fn check_generation(standby: &StandbyNode, read: &Read) -> Result<(), String> {
    let Some(shard) = GroupId(read.group).shard() else { return Ok(()) };
    let recorded = standby.broker.catalogue().read().shard_generation(shard);
    let is_outdated =
        standby.broker.raft().latest_term(shard).is_some_and(|term| term < recorded.first_term());
    if is_outdated || read.cursor.as_ref().is_some_and(|cursor| cursor.generation != recorded.0) {
        return Err(format!("shard {shard} is being recovered"));
    }
    Ok(())
}

fn has_private_key(command: &[u8]) -> bool {
    matches!(Command::decode(command), Ok(Command::Standby(change)) if matches!(change.kind, Some(Change::Identify(_))))
}

struct Reader<'a> {
    standby: &'a StandbyNode,
    budget: usize,
    items: Vec<Item>,
}

impl Reader<'_> {
    /// Returns the new cursor, which asks for a snapshot if the entries have been purged.
    async fn read_log(&mut self, read: &Read) -> Result<Cursor, String> {
        let (logs, group) = (self.standby.broker.raft().standby(), GroupId(read.group));
        group.shard().into_iter().for_each(|shard| self.standby.state.transfers.release(shard));
        let mut cursor = read.cursor.clone().unwrap_or_default();
        let mut after = LogIndex(cursor.index);
        loop {
            // The late entries are few, and a cut is not complete without them.
            let is_late = after.0 >= read.up_to;
            let up_to = LogIndex(if is_late { read.late } else { read.up_to });
            if after >= up_to || (!is_late && self.budget == 0) {
                return Ok(cursor);
            }
            let Some(chunk) = logs.read_log(group, after, up_to, READ_BYTES).await? else {
                tracing::warn!(%group, "the standby needs log entries that were purged; it will copy a snapshot");
                return Ok(cut::after_purge(cursor));
            };
            if chunk.last == after {
                return if is_late {
                    Err(format!("the leader of group {group} has changed"))
                } else {
                    Ok(cursor)
                };
            }
            after = chunk.last;
            if !is_late {
                (cursor.index, cursor.checksum) = (after.0, chunk.checksum);
            }
            let is_shipped = |payload: &Bytes| read.group != 0 || !has_private_key(payload);
            for payload in chunk.payloads.into_iter().filter(is_shipped) {
                self.push(Item { group: read.group, payload, is_late, ..Item::default() });
            }
        }
    }

    async fn read_snapshot(&mut self, read: &Read) -> Result<Cursor, String> {
        let Some(shard) = GroupId(read.group).shard() else {
            let (index, catalogue) =
                self.standby.broker.raft().standby().freeze_catalogue().ok_or("the node is stopping")?;
            let encoded =
                blocking(move || catalogue.encode_without_key()).await.map_err(|error| error.to_string())?;
            let mut encoded = Bytes::from(encoded);
            while !encoded.is_empty() {
                let payload = encoded.split_to(encoded.len().min(READ_BYTES));
                self.push(Item {
                    payload,
                    is_catalogue: true,
                    has_more: !encoded.is_empty(),
                    ..Item::default()
                });
            }
            return Ok(Cursor { is_complete: true, index: index.0, ..Cursor::default() });
        };
        let replica = self.standby.broker.raft().replica(shard);
        let cursor = read.cursor.clone().unwrap_or_default();
        let Some(replica) = replica else { return Ok(Cursor { transfer: None, ..cursor }) };
        let (transfers, node, budget) =
            (Arc::clone(&self.standby.state.transfers), self.standby.broker.node(), self.budget);
        let next = blocking(move || transfers.next(node, &replica, cursor, budget)).await;
        let (records, cursor) = next.map_err(|error| error.to_string())??;
        for payload in records {
            self.push(Item { group: read.group, payload, ..Item::default() });
        }
        Ok(cursor)
    }

    fn push(&mut self, item: Item) {
        // Late items are read again with every request, so they must not take the budget of a group that is behind.
        if !item.is_late {
            self.budget = self.budget.saturating_sub(item.payload.len());
        }
        self.items.push(item);
    }
}
