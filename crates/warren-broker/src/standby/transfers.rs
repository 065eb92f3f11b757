//! The snapshots of shards that a standby is copying from this node.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use warren_proto::standby::{Cursor, Transfer};
use warren_store::{Export, ExportBase, Replica};
use warren_types::{LogIndex, NodeId, ShardId};

use crate::random::random_u64;

/// Idle time after which a snapshot is released. An open one keeps deleted messages on disk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Transfers(Mutex<BTreeMap<ShardId, OpenTransfer>>);

struct OpenTransfer {
    id: u64,
    export: Export,
    /// The number of the next part.
    part: u64,
    /// The last part and the cursor after it, in case the response was lost.
    last: (Vec<Bytes>, Cursor),
    used: Instant,
}

impl Transfers {
    /// Returns the next records of a shard's snapshot, and the cursor after them. If the cursor's snapshot is not
    /// open, a new one continues from its bookmark. Blocks the calling thread.
    pub(super) fn next(
        &self,
        node: NodeId,
        replica: &Replica,
        cursor: Cursor,
        budget: usize,
    ) -> Result<(Vec<Bytes>, Cursor), String> {
        let (shard, wanted) = (replica.shard(), cursor.transfer);
        let open = self.0.lock().remove(&shard);
        let continues = |open: &OpenTransfer| {
            wanted.is_some_and(|wanted| {
                wanted.id == open.id && matches!(open.part.checked_sub(wanted.part), Some(0 | 1))
            })
        };
        let (mut open, is_repeated) = match open.filter(continues) {
            Some(open) => {
                let is_repeated = wanted.is_some_and(|wanted| wanted.part < open.part);
                (open, is_repeated)
            }
            // The next request goes to the leader.
            None if cursor.bookmark.is_some() && replica.applied().0.0 < cursor.index => {
                return Ok((Vec::new(), Cursor { transfer: None, ..cursor }));
            }
            None => {
                let base =
                    cursor.bookmark.map(|bookmark| ExportBase { applied: LogIndex(cursor.index), bookmark });
                let export = replica.export_from(base).map_err(|error| error.to_string())?;
                let last = Default::default();
                (OpenTransfer { id: random_u64(), export, part: 0, last, used: Instant::now() }, false)
            }
        };
        if !is_repeated {
            open.read_part(node, budget)?;
        }
        let response = open.last.clone();
        open.used = Instant::now();
        // A snapshot that fits into one response is as cheap to take again.
        if !response.1.is_complete || open.part > 1 {
            self.0.lock().insert(shard, open);
        }
        Ok(response)
    }

    /// Releases a shard's snapshot, because the standby has all of it.
    pub(super) fn release(&self, shard: ShardId) {
        let released = self.0.lock().remove(&shard);
        drop(released);
    }

    /// Releases all snapshots, because this cluster has no standby.
    pub(super) fn release_all(&self) {
        self.0.lock().clear();
    }

    /// Releases the snapshots that the standby has abandoned.
    pub(super) fn release_idle(&self) {
        self.0.lock().retain(|_, open| open.used.elapsed() < IDLE_TIMEOUT);
    }
}

impl OpenTransfer {
    fn read_part(&mut self, node: NodeId, budget: usize) -> Result<(), String> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        let is_complete = loop {
            let Some(record) = self.export.next() else { break true };
            let record = record.map_err(|error| error.to_string())?;
            bytes += record.len();
            records.push(record);
            if bytes >= budget {
                break false;
            }
        };
        self.part += 1;
        let transfer = (!is_complete).then_some(Transfer { node: node.0, id: self.id, part: self.part });
        let (index, bookmark) = (self.export.applied().0, Some(self.export.bookmark()));
        self.last = (records, Cursor { is_complete, index, transfer, bookmark, ..Cursor::default() });
        Ok(())
    }
}
