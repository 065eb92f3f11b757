//! The steps that every restore shares: it turns restored shards and a catalogue into a cluster of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;

use warren_catalogue::{Catalogue, UndeclaredQueue};
use warren_proto::catalogue::{Command, NodeRecord};
use warren_proto::shard::{OpeningState, Record, holds_messages, is_staging_queue};
use warren_proto::standby::Role;
use warren_raft::RestoreSession;
use warren_rpc::ClusterId;
use warren_standby::flag_redelivered;
use warren_store::{Store, StoreOptions};
use warren_types::{GroupId, QueueId, ShardId, UnixMillis};

use super::target::Target;
use crate::interfaces::held_links::HeldLinks;
use crate::node::identity;
use crate::random::random;
use crate::standby::offline;

/// The node's placeholder name until it starts and reports its own.
const PLACEHOLDER_NAME: &str = "restored";
/// The bits of a stored queue's id that name the declared queue. The next bit marks a stream's publish ids, and the
/// others are the lane.
const OWNER_BITS: u32 = 47;

pub(super) type Failure = Box<dyn Error>;

/// Returns the declared queue that a stored queue belongs to.
pub(super) fn owner(stored: QueueId) -> QueueId {
    QueueId(stored.0 & ((1 << OWNER_BITS) - 1))
}

/// Returns whether a stored queue has clients' messages.
pub(super) fn has_client_messages(stored: QueueId) -> bool {
    holds_messages(stored) && stored.0 & (1 << OWNER_BITS) == 0
}

/// A restore in progress. The session comes first, so that the store is closed before the target is cleaned up.
pub(super) struct NewCluster {
    pub(super) session: RestoreSession,
    node: NodeRecord,
    target: Target,
    is_held: bool,
}

/// The content of the new cluster.
pub(super) struct Restored {
    pub(super) catalogue: Catalogue,
    /// The number of messages in each shard.
    pub(super) messages: BTreeMap<ShardId, u64>,
    pub(super) undeclared: Vec<UndeclaredQueue>,
    /// The time of the last cut, if the data is a standby's.
    pub(super) cut: Option<UnixMillis>,
    /// A description of each link that waits for its release.
    pub(super) held_links: Vec<String>,
}

impl NewCluster {
    pub(super) fn begin(directory: &Path, is_held: bool) -> Result<Self, Failure> {
        let target = Target::create(directory)
            .map_err(|error| format!("cannot use the data directory {}: {error}", directory.display()))?;
        let (id, name) = (identity::generate()?, PLACEHOLDER_NAME.to_owned());
        let node = NodeRecord { id, name, address: String::new(), zone: None };
        let store = Store::open(&target.store(), StoreOptions::default())?;
        Ok(Self { session: RestoreSession::new(store, node.clone()), node, target, is_held })
    }

    /// Completes the restore. `shards` is the highest restored shard, and `outdated` has the groups that may lack
    /// committed entries.
    pub(super) fn finish(
        self,
        mut catalogue: Catalogue,
        shards: u32,
        outdated: &BTreeSet<GroupId>,
    ) -> Result<Restored, Failure> {
        let is_standby = catalogue.role() == Role::Standby;
        let cut =
            is_standby.then(|| offline::promote(&self.session, &mut catalogue, outdated)).transpose()?;
        let last_followed = catalogue.pairing().map_or(0, |pairing| pairing.last_followed);
        let cluster = ClusterId(u64::from_be_bytes(random().map_err(|error| error.to_string())?).max(1));
        let mut catalogue = catalogue.into_single_node(&self.node, cluster.0)?;
        let (shards, declared) = (shards.max(catalogue.shard_count()), QueueId(catalogue.highest_queue_id()));
        let (mut messages, mut undeclared, mut highest) = (BTreeMap::new(), BTreeMap::new(), declared);
        for shard in (1..=shards).map(ShardId) {
            let state = self.session.replica(shard)?.opening_state();
            // A standby's shard also depends on the staged batches and on the catalogue.
            let may_be_behind =
                outdated.contains(&GroupId::from(shard)) || (is_standby && !outdated.is_empty());
            if may_be_behind && !offline::is_promoted(&state, last_followed) {
                catalogue.forget_cuts_of(shard);
            }
            if is_standby || outdated.contains(&GroupId::from(shard)) {
                let record = Record { ops: flag_redelivered(&state), ..Record::default() };
                self.session.append(shard, vec![record.encode()])?;
            }
            for (stored, count, is_stream) in contents(&state).filter(|(id, ..)| !is_staging_queue(*id)) {
                let id = owner(stored);
                highest = highest.max(id);
                let is_deleted = id <= declared && catalogue.queue_by_id(id).is_none();
                if count == 0 || is_deleted || !has_client_messages(stored) {
                    continue;
                }
                *messages.entry(shard).or_default() += count;
                if id > declared {
                    undeclared.insert(id, UndeclaredQueue { id, shard, is_stream });
                }
            }
        }
        let undeclared: Vec<UndeclaredQueue> = undeclared.into_values().collect();
        catalogue.catch_up_with_shards(self.node.id, shards, &undeclared, highest)?;
        let (hold, held_links) = HeldLinks::select(catalogue.parameters());
        if let Some(record) = hold.record() {
            catalogue.apply(&Command::SetParameter(record))?;
        }
        if self.is_held {
            catalogue.hold();
        }
        self.session.finish(&catalogue, cluster)?;
        self.target.commit(self.node.id)?;
        Ok(Restored { catalogue, messages, undeclared, cut, held_links })
    }
}

/// Returns each stored queue with its number of messages, and whether it is a stream. The streams come last.
fn contents(state: &OpeningState) -> impl Iterator<Item = (QueueId, u64, bool)> {
    let queues = state.queues.iter().map(|queue| (queue.queue, queue.live, false));
    let streams = state.streams.iter();
    queues.chain(streams.map(|one| (one.queue, one.tail.messages.saturating_sub(one.head.messages), true)))
}
