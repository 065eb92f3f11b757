//! Remembers which user declared each queue. Consecutive queues of one user share an entry, so most queues cost
//! no memory here.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use warren_types::QueueId;

/// The users who declared a virtual host's queues, each under the first id of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Declarers(BTreeMap<QueueId, Arc<str>>);

impl Declarers {
    pub(crate) fn from_runs(runs: Vec<(QueueId, String)>) -> Self {
        Self(runs.into_iter().map(|(first, user)| (first, user.into())).collect())
    }

    pub(crate) fn runs(&self) -> Vec<(QueueId, String)> {
        self.0.iter().map(|(first, user)| (*first, user.to_string())).collect()
    }

    /// Returns the user who declared an existing queue, or the empty string if none was recorded.
    pub(crate) fn of(&self, queue: QueueId) -> &str {
        self.0.range(..=queue).next_back().map_or("", |(_, user)| user)
    }

    /// Records a queue whose id is higher than all others.
    pub(crate) fn insert(&mut self, queue: QueueId, user: &str) {
        if self.of(queue) != user {
            self.0.insert(queue, user.into());
        }
    }

    /// Changes the user of an existing queue. `first_from` finds the first queue with at least an id.
    pub(crate) fn replace(
        &mut self,
        queue: QueueId,
        user: &str,
        first_from: impl Fn(QueueId) -> Option<QueueId>,
    ) {
        if let Some(next) = first_from(QueueId(queue.0.saturating_add(1)))
            && self.0.range((Bound::Excluded(queue), Bound::Included(next))).next().is_none()
        {
            self.0.insert(next, self.of(queue).into());
        }
        let start = self.0.range(..queue).next_back().map(|(start, _)| *start);
        if let Some(start) = start.filter(|start| first_from(*start) == Some(queue)) {
            self.0.remove(&start);
        }
        self.0.insert(queue, user.into());
    }

    /// Drops the run of a deleted queue if it is now empty. `first_from` finds the first queue with at least an id.
    pub(crate) fn remove(&mut self, queue: QueueId, first_from: impl FnOnce(QueueId) -> Option<QueueId>) {
        let Some((&start, _)) = self.0.range(..=queue).next_back() else { return };
        let next_run = self.0.range((Bound::Excluded(queue), Bound::Unbounded)).next();
        if first_from(start).is_none_or(|first| next_run.is_some_and(|(end, _)| first >= *end)) {
            self.0.remove(&start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_keep_their_users_while_others_are_deleted() {
        let users = ["", "ann", "ann", "bob", "", "ann", "ann"];
        for stride in 1..7 {
            let mut queues: BTreeMap<_, _> = (0..).map(QueueId).zip(users).collect();
            let mut declarers = Declarers::default();
            queues.iter().for_each(|(queue, user)| declarers.insert(*queue, user));
            assert_eq!(declarers.runs().len(), 4);
            for deleted in (1..=7).map(|step| QueueId(step * stride % 7)) {
                queues.remove(&deleted);
                declarers.remove(deleted, |start| queues.range(start..).next().map(|(id, _)| *id));
                assert!(queues.iter().all(|(queue, user)| declarers.of(*queue) == *user));
            }
            assert_eq!(declarers.runs(), []);
        }
    }

    #[test]
    fn replacing_the_user_of_a_queue_leaves_the_others_alone() {
        let users = ["", "ann", "ann", "ann", "bob", "", "ann"];
        for (deleted, replaced) in (0..7).flat_map(|a| (0..7).map(move |b| (QueueId(a), QueueId(b)))) {
            let mut queues: BTreeMap<_, _> = (0..).map(QueueId).zip(users).collect();
            let mut declarers = Declarers::default();
            queues.iter().for_each(|(queue, user)| declarers.insert(*queue, user));
            let first_from =
                |queues: &BTreeMap<QueueId, &str>, start| queues.range(start..).next().map(|(id, _)| *id);
            if deleted != replaced {
                queues.remove(&deleted);
                declarers.remove(deleted, |start| first_from(&queues, start));
            }
            queues.insert(replaced, "eve");
            declarers.replace(replaced, "eve", |start| first_from(&queues, start));
            queues.insert(QueueId(7), "ann");
            declarers.insert(QueueId(7), "ann");
            while let Some(first) = first_from(&queues, QueueId(0)) {
                assert!(queues.iter().all(|(queue, user)| declarers.of(*queue) == *user), "{declarers:?}");
                queues.remove(&first);
                declarers.remove(first, |start| first_from(&queues, start));
            }
            assert_eq!(declarers.runs(), []);
        }
    }
}
