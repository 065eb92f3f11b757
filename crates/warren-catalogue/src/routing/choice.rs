//! Exchanges that ignore binding keys and pick one destination at random (`x-random`, `x-local-random`).

use super::{Target, Targets};
use crate::binding_key::BindingKey;

#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    ref_counts: Targets,
    /// The distinct destinations, sorted.
    list: Vec<Target>,
}

impl Choice {
    pub(super) fn insert(&mut self, key: &BindingKey) {
        if self.ref_counts.add(&key.target)
            && let Err(index) = self.list.binary_search(&key.target)
        {
            self.list.insert(index, key.target.clone());
        }
    }

    pub(super) fn remove(&mut self, key: &BindingKey) {
        if self.ref_counts.remove(&key.target)
            && let Ok(index) = self.list.binary_search(&key.target)
        {
            self.list.remove(index);
        }
    }

    /// The destination at `number` modulo the number of destinations.
    pub(super) fn pick(&self, number: u64) -> Option<&Target> {
        self.list.get(index_of(number, self.list.len())?)
    }

    /// Like [`Self::pick`], but only among the destinations that `wanted` accepts.
    pub(super) fn pick_where(&self, number: u64, wanted: impl Fn(&Target) -> bool) -> Option<&Target> {
        let wanted: Vec<&Target> = self.list.iter().filter(|target| wanted(target)).collect();
        wanted.get(index_of(number, wanted.len())?).copied()
    }
}

fn index_of(number: u64, count: usize) -> Option<usize> {
    let count = u64::try_from(count).ok().filter(|count| *count > 0)?;
    usize::try_from(number % count).ok()
}
