//! The index of a virtual host's queues by name.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use warren_types::QueueSpec;

use crate::lookup::Lookup;
use crate::paged_map::PagedMap;

/// Queues by name. An entry is one pointer in each map, because the name is read from the queue's record.
#[derive(Clone, Debug)]
pub(crate) struct QueueNames {
    ordered: PagedMap<Named, ()>,
    /// Speeds up lookups. A draft has none, because it is slow to copy.
    hashed: Option<Lookup<Named, ()>>,
}

impl Default for QueueNames {
    fn default() -> Self {
        Self::with_capacity(0)
    }
}

impl QueueNames {
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self { ordered: PagedMap::default(), hashed: Some(Lookup::with_capacity(capacity)) }
    }

    /// Returns a copy that is cheap to make, but slower to search.
    pub(crate) fn for_draft(&self) -> Self {
        Self { ordered: self.ordered.clone(), hashed: None }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Arc<QueueSpec>> {
        match &self.hashed {
            Some(hashed) => hashed.get_key(name).map(|named| &named.0),
            None => self.starting_at(name).next().filter(|spec| *spec.name == *name),
        }
    }

    /// Returns the queues whose names are not below `first`, in order.
    pub(crate) fn starting_at(&self, first: &str) -> impl Iterator<Item = &Arc<QueueSpec>> + use<'_> {
        let first = first.to_owned();
        self.ordered.iter_from(move |named| *named.0.name < *first).map(|(named, ())| &named.0)
    }

    /// Adds a queue, unless its name is taken.
    pub(crate) fn insert(&mut self, spec: Arc<QueueSpec>) {
        if let Some(hashed) = &mut self.hashed {
            hashed.or_default(Named(Arc::clone(&spec)));
        }
        self.ordered.insert(Named(spec), ());
    }

    pub(crate) fn remove(&mut self, spec: &Arc<QueueSpec>) {
        if let Some(hashed) = &mut self.hashed {
            hashed.remove(&*spec.name);
        }
        self.ordered.remove(&Named(Arc::clone(spec)));
    }

    /// Whether both maps have the same `count` queues.
    pub(crate) fn is_consistent(&self, count: usize) -> bool {
        self.ordered.len() == count
            && self.ordered.keys().all(|named| self.get(&named.0.name) == Some(&named.0))
    }
}

/// A queue that is compared and hashed by its name.
#[derive(Clone, Debug)]
struct Named(Arc<QueueSpec>);

impl Borrow<str> for Named {
    fn borrow(&self) -> &str {
        &self.0.name
    }
}

impl Hash for Named {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.name.hash(state);
    }
}

impl PartialEq for Named {
    fn eq(&self, other: &Self) -> bool {
        self.0.name == other.0.name
    }
}

impl Eq for Named {}

impl PartialOrd for Named {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Named {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.name.cmp(&other.0.name)
    }
}
