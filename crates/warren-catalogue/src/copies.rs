//! The numbers of copies: the cluster's, a shard's, and the one that a queue asks for.

use warren_proto::catalogue::{OlderPolicy, OlderRequests, PlacementRecord, PolicyRecord, QueueCopies};
use warren_types::{FieldTable, QueueId, QueueSpec, ShardId};

use crate::arguments::integer;
use crate::kinds::QueueKind;
use crate::state::Catalogue;

/// Maximum number of copies of a shard.
pub const COPIES_MAX: u32 = 9;

const QUORUM_POLICY_KEY: &str = "target-group-size";
const STREAM_POLICY_KEY: &str = "initial-cluster-size";

/// The number of copies that a queue asks for. It is 0 if the queue does not ask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyRequest {
    /// The number that is in effect.
    pub granted: u32,
    /// The part of it that a policy or `x-quorum-target-group-size` demands, so that no command can lower it.
    pub target: u32,
    /// The number that takes effect when an operator approves the requests that predate the upgrade.
    pub waiting: u32,
}

fn number(table: &FieldTable, key: &str) -> u32 {
    let value = table.inner().get(key).and_then(integer).unwrap_or_default();
    u32::try_from(value.clamp(0, COPIES_MAX.into())).unwrap_or_default()
}

fn policy_request(policy: &PolicyRecord) -> OlderPolicy {
    let copies =
        number(&policy.definition, QUORUM_POLICY_KEY).max(number(&policy.definition, STREAM_POLICY_KEY));
    OlderPolicy { vhost: policy.vhost.clone(), name: policy.name.clone(), operator: policy.operator, copies }
}

impl Catalogue {
    /// Returns the number of copies that every shard should have.
    #[must_use]
    pub fn copies(&self) -> u32 {
        self.cluster.as_ref().map_or(1, |cluster| cluster.copies.unwrap_or(cluster.replication))
    }

    /// Returns the number of copies that a shard should have: the cluster's, or more if its queues ask for them.
    #[must_use]
    pub fn shard_copies(&self, shard: ShardId) -> u32 {
        let raised = self.placement().map_or(&[][..], |placement| &placement.copies);
        let found =
            raised.binary_search_by_key(&shard, |one| one.shard).ok().and_then(|index| raised.get(index));
        found.map_or(0, |one| one.copies).max(self.copies())
    }

    /// Returns the metadata leader's last record, once the cluster has formed.
    #[must_use]
    pub fn placement(&self) -> Option<&PlacementRecord> {
        self.cluster.as_ref().map(|cluster| &cluster.placement)
    }

    /// Returns an operator's number of copies for a queue, if there is one.
    #[must_use]
    pub fn queue_copies(&self, queue: QueueId) -> Option<&QueueCopies> {
        self.queue_copies.get(&queue)
    }

    /// Whether requests for copies that predate the upgrade may be waiting for an operator's approval.
    #[must_use]
    pub fn has_older_requests(&self) -> bool {
        self.older_requests.is_some()
    }

    /// Returns the number of copies that a queue asks for.
    #[must_use]
    pub fn copy_request(&self, queue: &QueueSpec) -> CopyRequest {
        let set = self.queue_copies(queue.id).map(|set| set.copies);
        let mut request = CopyRequest { granted: set.unwrap_or_default(), ..CopyRequest::default() };
        let argument = |key| number(&queue.arguments, key);
        let (initial, target, policy_key) = match QueueKind::of(&queue.arguments) {
            QueueKind::Classic => return request,
            QueueKind::Quorum => (
                argument("x-quorum-initial-group-size"),
                argument("x-quorum-target-group-size"),
                QUORUM_POLICY_KEY,
            ),
            QueueKind::Stream => (argument("x-initial-cluster-size"), 0, STREAM_POLICY_KEY),
        };
        let mut add = |copies: u32, is_target: bool, is_older: bool| {
            if is_older {
                request.waiting = request.waiting.max(copies);
            } else if is_target || set.is_none() {
                request.granted = request.granted.max(copies);
                request.target = request.target.max(if is_target { copies } else { 0 });
            }
        };
        let older = self.older_requests.as_ref();
        let is_older_queue = older.is_some_and(|older| queue.id <= older.last_queue);
        add(if set.is_some() { 0 } else { initial }, false, is_older_queue);
        add(target, true, is_older_queue);
        let effective = self.queue_policy(queue);
        if effective.definition.contains_key(policy_key) {
            for (operator, name) in [(false, effective.policy), (true, effective.operator_policy)] {
                let Some(policy) = name.and_then(|name| self.policy(&queue.vhost, operator, name)) else {
                    continue;
                };
                let is_older = older.is_some_and(|older| older.policies.contains(&policy_request(policy)));
                add(number(&policy.definition, policy_key), policy_key == QUORUM_POLICY_KEY, is_older);
            }
        }
        request
    }

    /// Makes the existing requests wait, because honouring them could copy any amount of data in mid-upgrade.
    pub(crate) fn mark_older_requests(&mut self) {
        let policies =
            self.vhosts().flat_map(|vhost| self.policies(vhost, false).chain(self.policies(vhost, true)));
        let policies: Vec<OlderPolicy> =
            policies.map(policy_request).filter(|policy| policy.copies > 0).collect();
        let has_any = self.last_queue_id > 0 || !policies.is_empty();
        self.older_requests =
            has_any.then_some(OlderRequests { last_queue: QueueId(self.last_queue_id), policies });
    }
}
