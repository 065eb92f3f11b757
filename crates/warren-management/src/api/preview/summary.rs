//! Converts the effects of a change to a response whose size does not depend on the number of queues.

use std::cmp::Reverse;

use warren_api::{PolicyChange, Preview, PreviewGroup};
use warren_broker::admin::{Action, ChangedQueues, Effects, Loss, Risk};

use super::warnings::{describe_setting, warnings};

const GROUPS_MAX: usize = 100;
const NAMES_MAX: usize = 20;

pub(super) fn summarize(effects: &Effects) -> Preview {
    let mut groups: Vec<&ChangedQueues> = effects.preview.changes.iter().collect();
    groups.sort_by_key(|group| {
        (group.change.risks.is_empty(), group.change.action, Reverse(group.queues.len()))
    });
    let removed = |is_counted: fn(&Loss) -> bool| -> u64 {
        effects.losses.iter().filter(|loss| is_counted(loss)).filter_map(|loss| loss.count).sum()
    };
    let warnings = warnings(effects);
    Preview {
        queue_count: groups.iter().map(|group| group.queues.len() as u64).sum(),
        groups: groups.into_iter().take(GROUPS_MAX).map(describe_group).collect(),
        removes_data: !effects.losses.is_empty(),
        // An expiry is left out, because a client can still prevent it.
        messages_removed: removed(|loss| !matches!(loss.risk, Risk::History { .. } | Risk::Expiry { .. })),
        history_entries_removed: removed(|loss| matches!(loss.risk, Risk::History { .. })),
        losses: warnings.iter().take(effects.losses.len()).cloned().collect(),
        warnings,
        ..Preview::default()
    }
}

/// Returns the ids of the queues from which the change can remove data, whatever they hold now. Clients create and
/// delete temporary queues all the time, so those count as traffic.
pub(super) fn queues_at_risk(effects: &Effects) -> Vec<u64> {
    let groups = effects.preview.changes.iter().filter(|group| !group.change.risks.is_empty());
    let queues = groups.flat_map(|group| &group.queues);
    let lasting = queues.filter(|queue| !queue.auto_delete && queue.exclusive.is_none());
    let mut ids: Vec<u64> = lasting.map(|queue| queue.id.0).collect();
    ids.sort_unstable();
    ids
}

fn describe_group(group: &ChangedQueues) -> PreviewGroup {
    let ChangedQueues { vhost, change, queues } = group;
    let action = match change.action {
        Action::Create => "create",
        Action::Change => "change",
        Action::Delete => "delete",
        Action::LimitHistory => "limit_history",
    };
    let policies = change.policies.iter().cloned().map(|policy| PolicyChange {
        operator: policy.operator,
        before: policy.before,
        after: policy.after,
        reason: policy.reason,
    });
    PreviewGroup {
        vhost: vhost.to_string(),
        action: action.to_owned(),
        queue_count: queues.len() as u64,
        queues: queues.iter().take(NAMES_MAX).map(|queue| queue.name.to_string()).collect(),
        policies: policies.collect(),
        settings: change.settings.iter().map(describe_setting).collect(),
    }
}
