//! Health checks of the cluster's membership and Raft groups.

use warren_api::{AffectedGroup, HealthCheck};
use warren_broker::admin::ShardInfo;

use super::{failed, passed, probe};
use crate::Management;
use crate::api::ApiRequest;
use crate::response::reply::Reply;

/// Passes if the cluster has its target number of members. Members that are down count too: this is the startup
/// probe of RabbitMQ's cluster operator, and a pod must be able to restart while another is down.
pub(crate) fn cluster_size(management: &Management) -> Reply {
    let target = management.target_cluster_size.max(1);
    probe(management, |admin| {
        let nodes = admin.nodes();
        if nodes.len() >= target {
            return passed();
        }
        let online = nodes.iter().filter(|node| node.running).count();
        Reply::check(&HealthCheck {
            online: Some(online as u64),
            target: Some(target as u64),
            ..HealthCheck::failed(&format!(
                "target cluster size not reached: {online} of {target} nodes are online"
            ))
        })
    })
}

impl ApiRequest<'_> {
    /// Fails if a Raft group would lose its quorum if this node stopped now.
    pub(crate) fn quorum_critical(&self) -> Reply {
        let nodes = self.admin.nodes();
        if nodes.len() == 1 {
            return Reply::check(&HealthCheck {
                reason: Some("single node cluster".into()),
                ..HealthCheck::ok()
            });
        }
        let this = nodes.iter().find(|node| node.this).map(|node| node.id);
        let sound = nodes.iter().filter(|node| !node.troubles.iter().any(|issue| issue.is_unsound()));
        let others_running: Vec<_> =
            sound.filter(|node| node.running && !node.this).map(|node| node.id).collect();
        let mut critical = self.admin.shards();
        critical.retain(|group| {
            let left = group
                .members
                .iter()
                .filter(|member| others_running.contains(member) && !group.halted.contains(member))
                .count();
            this.is_some_and(|this| group.members.contains(&this)) && left * 2 <= group.members.len()
        });
        fail_if_any(
            &critical,
            "There are groups that would lose their quorum if the target node is shut down",
        )
    }

    /// Passes if every shard has a leader.
    pub(crate) fn leaders(&self) -> Reply {
        // Check that the last known leader is running, because it may be down with no node able to replace
        // it.
        let nodes = self.admin.nodes();
        let is_running = |id| nodes.iter().any(|node| node.id == id && node.running);
        let mut leaderless = self.admin.current_shards();
        leaderless.retain(|group| group.shard.is_some() && !group.leader.is_some_and(is_running));
        fail_if_any(&leaderless, "There are groups without a leader")
    }

    /// Passes if the catalogue has been initialized.
    pub(crate) fn metadata_store(&self) -> Reply {
        if self.admin.vhosts().is_empty() { failed("the cluster has not formed yet") } else { passed() }
    }
}

fn fail_if_any(groups: &[ShardInfo], reason: &str) -> Reply {
    if groups.is_empty() {
        return passed();
    }
    let affected = groups.iter().map(|group| match group.shard {
        Some(shard) => AffectedGroup { name: format!("shard {shard}"), kind: "shard".into() },
        None => AffectedGroup { name: "metadata".into(), kind: "metadata".into() },
    });
    Reply::check(&HealthCheck { queues: Some(affected.collect()), ..HealthCheck::failed(reason) })
}
