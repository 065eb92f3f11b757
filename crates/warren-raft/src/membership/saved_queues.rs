//! Keeps transient queues for as long as their former host may have saved messages of them.
//!
//! Gossip does not outlast a restart of the other nodes. So before the queues of such a host move, the catalogue records that
//! as a global parameter. The revision is part of its name, so a late command cannot clear the record of a later move.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use warren_proto::catalogue::{Command, ParameterRecord};
use warren_types::{NodeId, QueueId};

use crate::context::Shared;
use crate::election::leader_claims;
use crate::metadata::client;

const PREFIX: &str = "internal_saved_queues_";
/// Maximum number of queues in a record, because the size of a parameter is limited.
const QUEUES_MAX: usize = 1000;
/// Timeout for a command. A stopping node waits for it.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// States that a node may have saved messages of queues that are now on other nodes.
struct MoveRecord {
    node: NodeId,
    revision: u64,
    /// Distinguishes the records of one move.
    part: u64,
    /// The auto-delete queues among them.
    queues: Vec<QueueId>,
}

impl MoveRecord {
    fn name(&self) -> String {
        format!("{PREFIX}{:x}_{:x}_{}", self.node.0, self.revision, self.part)
    }

    /// Returns a JSON array of numbers.
    fn encode(&self) -> String {
        let queues = self.queues.iter().map(|queue| queue.0);
        let numbers = [self.node.0, self.revision, self.part].into_iter().chain(queues);
        format!("[{}]", Vec::from_iter(numbers.map(|number| number.to_string())).join(","))
    }

    fn decode(value: &str) -> Option<Self> {
        let mut numbers = value.trim_matches(['[', ']']).split(',').map(|number| number.parse::<u64>().ok());
        let (node, revision, part) = (NodeId(numbers.next()??), numbers.next()??, numbers.next()??);
        let queues = numbers.map(|number| number.map(QueueId)).collect::<Option<Vec<_>>>()?;
        Some(Self { node, revision, part, queues })
    }
}

fn records(shared: &Shared) -> Vec<MoveRecord> {
    let catalogue = shared.catalogue.read();
    catalogue.global_parameters(PREFIX).filter_map(MoveRecord::decode).collect()
}

fn is_member(shared: &Shared, node: NodeId) -> bool {
    shared.catalogue.read().node(node).is_some()
}

/// Whether a member may have saved messages of transient queues. That is assumed if it is unreachable.
pub(crate) fn may_have_saved(shared: &Shared, node: NodeId) -> bool {
    if node == shared.options.node {
        return shared.has_saved_messages.load(Ordering::Acquire);
    }
    let recorded = shared.catalogue.read().node(node).map_or(0, |node| node.incarnation);
    let table = shared.peers.table();
    let known = table.get(&node).filter(|peer| {
        peer.is_connected() || (peer.incarnation >= recorded && leader_claims::has_exited(peer))
    });
    known.and_then(leader_claims::has_saved_messages).unwrap_or(true)
}

/// Whether the catalogue records that a node may have saved messages.
pub(crate) fn is_recorded(shared: &Shared, node: NodeId) -> bool {
    records(shared).iter().any(|record| record.node == node)
}

/// Returns the auto-delete queues that a member other than `host` may have saved messages of, or `None` if no such member
/// may have saved messages of any queue that has moved.
pub(super) fn saved_by_others(shared: &Shared, host: NodeId) -> Option<BTreeSet<QueueId>> {
    let mut records = records(shared);
    records.retain(|record| {
        record.node != host && is_member(shared, record.node) && may_have_saved(shared, record.node)
    });
    (!records.is_empty()).then(|| records.into_iter().flat_map(|record| record.queues).collect())
}

/// Returns the commands that must be committed before the queues of a node that may have saved messages move.
pub(super) fn record_commands(shared: &Shared, node: NodeId) -> Vec<Command> {
    let queues: Vec<QueueId> = {
        let catalogue = shared.catalogue.read();
        let hosted = catalogue.queues_of_node(node);
        hosted.filter(|spec| spec.auto_delete && spec.exclusive.is_none()).map(|spec| spec.id).collect()
    };
    let revision = shared.catalogue.current_revision();
    let mut chunks = queues.chunks(QUEUES_MAX);
    // The other transient queues need a record even if it lists none.
    let first = chunks.next().unwrap_or_default();
    let commands = std::iter::once(first).chain(chunks).zip(0_u64..).map(|(queues, part)| {
        let record = MoveRecord { node, revision, part, queues: queues.to_vec() };
        let (name, value) = (record.name(), record.encode());
        Command::SetParameter(ParameterRecord { vhost: None, component: String::new(), name, value })
    });
    commands.collect()
}

/// Records that this node may save messages of its queues. Returns false if that was not committed in time.
pub(crate) async fn record_own(shared: &Shared) -> bool {
    for command in record_commands(shared, shared.options.node) {
        // A standby refuses the command, and has no messages to save.
        if client::propose(shared, &command, PROPOSE_TIMEOUT).await.is_err() {
            return false;
        }
    }
    true
}

/// Clears the records of removed nodes, and this node's own if it has no saved messages. A peer's gossip may be older than
/// its record, so each member clears its own.
pub(crate) async fn clear_outdated(shared: &Shared) {
    for record in records(shared) {
        let has_returned = record.node == shared.options.node && !may_have_saved(shared, record.node);
        if has_returned || !is_member(shared, record.node) {
            let command =
                Command::ClearParameter { vhost: None, component: String::new(), name: record.name() };
            if client::propose(shared, &command, PROPOSE_TIMEOUT).await.is_err() {
                return;
            }
        }
    }
}
