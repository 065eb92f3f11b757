//! Gives the broker access to the committed logs, so that it can ship them to a standby cluster.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use warren_catalogue::FrozenCatalogue;
use warren_proto::standby::{DiskMark, Probed};
use warren_rpc::{CallError, RpcError};
use warren_store::{LogEntry, StoreError};
use warren_types::{GroupId, LogIndex, NodeId};

use crate::apply::Machine;
use crate::context::Shared;
use crate::group::LEASE;
use crate::kind;
use crate::metadata::pending_commands;
use crate::soundness::incarnations::Mark;
use crate::soundness::witness::current_history;
use crate::standby_state::StandbyHandler;
use crate::types::{Kind, raft_index};

/// Consecutive entries of a group's log.
#[derive(Debug, Default)]
pub struct LogChunk {
    /// The last entry that was read.
    pub last: LogIndex,
    /// That entry's checksum, or 0 if none was read.
    pub checksum: u64,
    /// The entries' records or commands. Blank and membership entries have none.
    pub payloads: Vec<Bytes>,
}

/// A handle to this node's logs. Cheap to clone.
#[derive(Clone)]
pub struct StandbyAccess(pub(crate) Arc<Shared>);

impl std::fmt::Debug for StandbyAccess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StandbyAccess").finish_non_exhaustive()
    }
}

impl StandbyAccess {
    /// Sets the handler of the requests from [`Self::call`]. Only the first call has an effect.
    pub fn set_handler(&self, handler: Weak<dyn StandbyHandler>) {
        self.0.standby.handler.get_or_init(|| handler);
    }

    /// Sends a request to the handler on another node. `is_bulk` keeps a large response from delaying heartbeats.
    ///
    /// # Errors
    /// Returns [`RpcError`] if the request fails or times out.
    pub async fn call(
        &self,
        node: NodeId,
        request: Bytes,
        is_bulk: bool,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let (peers, group) = (&self.0.peers, GroupId::METADATA);
        match is_bulk {
            true => peers.call_bulk(node, group, kind::STANDBY, request, timeout).await,
            false => peers.call(node, group, kind::STANDBY, request, timeout).await,
        }
    }

    /// Returns the groups that this node leads with a valid lease, each with its last applied entry. Everything that
    /// was confirmed before the call is at or below that entry.
    #[must_use]
    pub fn led_groups(&self) -> Vec<(GroupId, LogIndex)> {
        let groups = self.0.groups.all().into_iter();
        let led = groups
            .filter(|group| group.leads_with_applied_log() && group.is_leader_active(group.vote(), LEASE));
        led.map(|group| (group.id, group.machine.progress().index())).collect()
    }

    /// Returns this node's catalogue and the last entry that it includes.
    #[must_use]
    pub fn freeze_catalogue(&self) -> Option<(LogIndex, FrozenCatalogue)> {
        match &self.0.groups.get(GroupId::METADATA)?.machine {
            Machine::Catalogue(machine) => Some(machine.freeze()),
            Machine::Shard(_) => None,
        }
    }

    /// Reads about `max_bytes` of the applied entries after `after` and up to `up_to`. Returns `None` if the first of
    /// them has been purged.
    ///
    /// # Errors
    /// Returns the reason if this node has no replica of the group, or the log cannot be read.
    pub async fn read_log(
        &self,
        group: GroupId,
        after: LogIndex,
        up_to: LogIndex,
        max_bytes: usize,
    ) -> Result<Option<LogChunk>, String> {
        let group =
            self.0.groups.get(group).ok_or_else(|| format!("this node has no replica of group {group}"))?;
        let mut chunk = LogChunk { last: after, ..LogChunk::default() };
        let Some(last) =
            raft_index(up_to.min(group.machine.progress().index())).filter(|last| *last >= after.0)
        else {
            return Ok(Some(chunk));
        };
        let entries = match group.log.read(after.0, last + 1, max_bytes).await {
            Ok(entries) => entries,
            Err(StoreError::NoEntry { .. }) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        chunk.checksum = entries.last().map_or(0, checksum);
        for entry in entries {
            chunk.last = entry.index;
            match Kind::from_number(entry.kind) {
                Some(Kind::Record | Kind::Command) => chunk.payloads.push(entry.payload),
                Some(Kind::Commands) => {
                    let commands =
                        pending_commands::decode(&entry.payload).map_err(|error| error.to_string())?;
                    chunk
                        .payloads
                        .extend(commands.iter().map(|(_, encoded)| entry.payload.slice_ref(encoded)));
                }
                Some(Kind::Blank | Kind::Membership) => {}
                None => return Err(format!("log entry {} has an unknown kind", entry.index)),
            }
        }
        Ok(Some(chunk))
    }

    /// Returns the end of this node's log of a group, and the checksum of one entry.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::read_log`].
    pub async fn probe(&self, group: GroupId, index: LogIndex) -> Result<Probed, String> {
        let group =
            self.0.groups.get(group).ok_or_else(|| format!("this node has no replica of group {group}"))?;
        let mut probed = Probed { last_index: group.log.last_index().0, ..Probed::default() };
        if let Some(at) = raft_index(index).filter(|_| index.0 <= probed.last_index) {
            match group.log.read(at, at + 1, usize::MAX).await {
                Ok(entries) => probed.checksum = entries.first().map_or(0, checksum),
                Err(StoreError::NoEntry { .. }) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(probed)
    }

    /// Returns the marks for a response to the standby: first how much this node has durably written, and then what its
    /// peers have last reported of themselves.
    #[must_use]
    pub fn disk_marks(&self) -> Vec<DiskMark> {
        let own = current_history(&self.0).latest();
        self.0.standby.sent_batches.fetch_max(own.batches, Ordering::Relaxed);
        let witnessed = self.0.soundness.state.borrow().stored.witnessed.clone();
        let convert = |(node, mark): (NodeId, Mark)| DiskMark {
            node: node.0,
            incarnation: mark.incarnation,
            batches: mark.batches,
        };
        [(self.0.options.node, own)].into_iter().chain(witnessed).map(convert).collect()
    }

    /// Returns whether this node's disk was reverted to before its mark, although its peers have not noticed that.
    #[must_use]
    pub fn has_lost_mark(&self, marks: &[DiskMark]) -> bool {
        let Some(own) = marks.iter().find(|mark| mark.node == self.0.options.node.0) else { return false };
        let mut history = current_history(&self.0);
        // A revert to a memory snapshot continues the run, which soon passes the mark again. But the node that sent the
        // marks does not remember sending them.
        if marks.first() == Some(own) {
            history.advance(self.0.standby.sent_batches.load(Ordering::Relaxed));
        }
        history.has_lost_unnoticed(Mark { incarnation: own.incarnation, batches: own.batches })
    }

    /// Records the last entry of each group that the standby has. Later ones are retained while the log has space.
    pub fn set_shipped(&self, epoch: u64, indexes: Vec<u64>) {
        *self.0.standby.shipped.lock() = (epoch, indexes);
    }
}

/// Distinguishes an entry from another one at the same index. The term is not enough, because a reverted leader reuses it.
/// Both ends of the payload are, because a record includes its time. Standbys store the result, so it must not change.
fn checksum(entry: &LogEntry) -> u64 {
    const SAMPLE_BYTES: usize = 256;
    const FNV_PRIME: u64 = 0x100_0000_01b3;
    let bytes = entry.payload.iter();
    let sample = bytes.clone().take(SAMPLE_BYTES).chain(bytes.rev().take(SAMPLE_BYTES));
    let words =
        [entry.term.0, entry.payload.len() as u64].into_iter().chain(sample.map(|byte| u64::from(*byte)));
    words.fold(0_u64, |hash, word| (hash ^ word).wrapping_mul(FNV_PRIME)).max(1)
}

/// Responds to [`kind::STANDBY`].
pub(crate) async fn handle(shared: &Shared, request: Bytes) -> Result<Bytes, CallError> {
    let handler = shared.standby.handler.get().and_then(Weak::upgrade).ok_or(CallError::Stopping)?;
    handler.handle(request).await
}
