//! Frees consumed messages on a node that is too low on disk to accept log entries.
//!
//! Such a node cannot learn from its log that messages were consumed, so it asks each shard's leader which
//! messages are still live. [`warren_store::shard::LiveSet`] explains why it may drop the others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use warren_rpc::CallError;

use super::live_set_codec::{decode, encode};
use crate::apply::Machine;
use crate::context::Shared;
use crate::election::node_health;
use crate::group::Group;
use crate::{blocking, kind};

const TIMEOUT: Duration = Duration::from_secs(2);

/// Removes the messages that the leaders have already settled from every replica that currently refuses
/// entries.
pub(crate) async fn run(shared: &Shared) {
    let paused = shared.groups.all().into_iter().filter(|group| node_health::refuses_entries(shared, group));
    futures_util::future::join_all(paused.map(|group| settle(shared, group))).await;
}

async fn settle(shared: &Shared, group: Arc<Group>) {
    let Machine::Shard(machine) = &group.machine else { return };
    let leader = shared.leader_of(group.id).filter(|leader| *leader != shared.options.node);
    let Some(leader) = leader else { return };
    let response = shared.peers.call(leader, group.id, kind::LIVE_SET, Bytes::new(), TIMEOUT).await;
    let decoded = response.map_err(|error| error.to_string());
    let live = match decoded.and_then(|bytes| decode(bytes).map_err(|error| error.to_string())) {
        Ok(live) => live,
        // The node's periodic retries cover this case.
        Err(error) => return tracing::debug!(group = %group.id, error, "failed to fetch the live set"),
    };
    let replica = machine.replica().clone();
    if let Ok(messages @ 1..) = blocking(move || replica.settle_ahead(&live)).await {
        tracing::info!(group = %group.id, messages, "freeing messages that were consumed on other nodes");
    }
}

/// Responds to [`kind::LIVE_SET`]. Any replica may respond, since applied entries are committed.
pub(crate) async fn respond(group: &Group) -> Result<Bytes, CallError> {
    let Machine::Shard(machine) = &group.machine else {
        return Err(CallError::NotUnderstood("the metadata group has no messages".to_owned()));
    };
    let replica = machine.replica().clone();
    blocking(move || encode(&replica.live_set())).await.map_err(|_| CallError::Stopping)
}
