//! Finds the queues that may differ between two catalogues, and sorts them into classes whose members change in the
//! same way. Merging a queue's settings is slow, so the comparison does it for one queue of each class.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_types::{FieldTable, QueueSpec};

use crate::effective_policy::may_keep_history;
use crate::names::{is_hidden, is_internal};
use crate::policy::{Policies, Policy};
use crate::state::Catalogue;

/// What happens to a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// The queue is deleted.
    Delete,
    /// The queue's settings or policies change.
    Change,
    /// The queue was deleted earlier and can be restored, and the limits of its history change.
    LimitHistory,
    /// The queue is new.
    Create,
}

/// A queue with its record in each catalogue. A deleted queue has a record while it can be restored.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) action: Action,
    pub(super) queue: &'a Arc<QueueSpec>,
    pub(super) before: Option<&'a Arc<QueueSpec>>,
    pub(super) after: Option<&'a Arc<QueueSpec>>,
}

/// The candidates of one virtual host.
pub(super) struct Candidates<'a> {
    pub(super) vhost: &'a Arc<str>,
    pub(super) classes: Vec<Vec<Candidate<'a>>>,
    /// The policies that are new, changed or deleted.
    changed: BTreeSet<PolicyName<'a>>,
}

/// Whether a policy is an operator policy, and its name.
type PolicyName<'a> = (bool, &'a str);

/// Everything that a queue's settings depend on, before and after the change.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    action: Action,
    /// The versions of policies whose pattern matches.
    matches: Vec<*const Policy>,
    is_internal: bool,
    records: [Option<Record>; 2],
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    /// Queues with equal arguments usually share a table. Others only end up in separate classes.
    arguments: *const FieldTable,
    may_keep_history: bool,
    awaits_backlog: Option<bool>,
}

impl<'a> Candidates<'a> {
    pub(super) fn by_vhost(before: &'a Catalogue, after: &'a Catalogue) -> impl Iterator<Item = Self> {
        let mut deleted = BTreeMap::<&str, Vec<Candidate<'a>>>::new();
        for queue in before.deleted_queues().map(|deleted| &deleted.spec) {
            let after = after.current_or_deleted_queue(queue.id);
            let candidate = Candidate { action: Action::LimitHistory, queue, before: Some(queue), after };
            deleted.entry(&queue.vhost).or_default().push(candidate);
        }
        // An upgrade enables arguments that had no effect.
        let has_same_features =
            before.nodes == after.nodes && before.peer_log_format() == after.peer_log_format();
        let vhosts: BTreeSet<&Arc<str>> = before.vhosts.keys().chain(after.vhosts.keys()).collect();
        vhosts.into_iter().map(move |vhost| {
            let queues =
                live_queues(before, after, vhost).chain(deleted.remove(&**vhost).unwrap_or_default());
            Self::classify(before, after, vhost, has_same_features, queues)
        })
    }

    fn classify(
        before: &'a Catalogue,
        after: &'a Catalogue,
        vhost: &'a Arc<str>,
        has_same_features: bool,
        queues: impl Iterator<Item = Candidate<'a>>,
    ) -> Self {
        let versions =
            [before, after].map(|catalogue| catalogue.vhosts.get(vhost).map(|vhost| &*vhost.policies));
        let changed = changed_policies(versions);
        let mut classes = BTreeMap::<Class, Vec<Candidate<'a>>>::new();
        for candidate in queues.filter(|candidate| !is_hidden(&candidate.queue.name)) {
            let name = &candidate.queue.name;
            let records = [(before, candidate.before), (after, candidate.after)].map(|(catalogue, queue)| {
                queue.map(|queue| Record {
                    arguments: Arc::as_ptr(&queue.arguments),
                    may_keep_history: may_keep_history(queue),
                    awaits_backlog: catalogue.awaits_backlog(queue),
                })
            });
            let [old, new] = &records;
            let is_untouched = has_same_features && candidate.action != Action::Delete && old == new;
            if is_untouched && changed.is_empty() {
                continue;
            }
            let mut policies =
                Vec::from_iter(versions.into_iter().flatten().flat_map(|all| all.all_candidates(name)));
            let is_changed_match =
                |policy: &&Arc<Policy>| changed.contains(&name_of(policy)) && policy.matches_name(name);
            if is_untouched && !policies.iter().any(is_changed_match) {
                continue;
            }
            policies.retain(|policy| policy.matches_name(name));
            let matches = policies.into_iter().map(Arc::as_ptr).collect();
            let class = Class { action: candidate.action, matches, is_internal: is_internal(name), records };
            classes.entry(class).or_default().push(candidate);
        }
        Self { vhost, classes: classes.into_values().collect(), changed }
    }

    /// Returns whether a policy is new, changed or deleted.
    pub(super) fn has_changed(&self, operator: bool, name: &str) -> bool {
        self.changed.contains(&(operator, name))
    }
}

/// Returns a virtual host's queues that exist in either catalogue.
fn live_queues<'a>(
    before: &'a Catalogue,
    after: &'a Catalogue,
    vhost: &'a str,
) -> impl Iterator<Item = Candidate<'a>> {
    let old = before.queues(vhost).map(|queue| {
        let action = if after.queue_by_id(queue.id).is_some() { Action::Change } else { Action::Delete };
        Candidate { action, queue, before: Some(queue), after: after.current_or_deleted_queue(queue.id) }
    });
    let new = after.queues(vhost).filter(|queue| before.queue_by_id(queue.id).is_none());
    old.chain(new.map(|queue| Candidate { action: Action::Create, queue, before: None, after: Some(queue) }))
}

/// Returns the policies in which two versions of a virtual host differ.
fn changed_policies(versions: [Option<&Policies>; 2]) -> BTreeSet<PolicyName<'_>> {
    let [old, new] = versions;
    if old.map(std::ptr::from_ref) == new.map(std::ptr::from_ref) {
        return BTreeSet::new();
    }
    let differs = |(operator, name): &PolicyName<'_>| {
        old.and_then(|old| old.get(*operator, name)) != new.and_then(|new| new.get(*operator, name))
    };
    let all = versions
        .into_iter()
        .flatten()
        .flat_map(|all| all.by_kind(false).values().chain(all.by_kind(true).values()));
    all.map(|policy| name_of(policy)).filter(differs).collect()
}

fn name_of(policy: &Policy) -> PolicyName<'_> {
    (policy.record.operator, &policy.record.name)
}
