//! The indexes of a shard's histories, and which of their pages the next checkpoint must write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_proto::history::{HistoryIndex, Page};
use warren_types::QueueId;

#[derive(Clone, Debug, Default)]
pub(super) struct Histories {
    indexes: BTreeMap<QueueId, HistoryIndex>,
    /// The pages that have changed or were removed since the last checkpoint.
    changed: BTreeSet<(QueueId, u64)>,
}

impl Histories {
    /// Adds a page of a checkpoint.
    pub(super) fn restore(&mut self, queue: QueueId, page: Page) {
        self.indexes.entry(queue).or_default().insert(Arc::new(page));
    }

    pub(super) fn get(&self, queue: QueueId) -> Option<&HistoryIndex> {
        self.indexes.get(&queue)
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = QueueId> {
        self.indexes.keys().copied()
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = (QueueId, &Arc<Page>)> {
        self.indexes.iter().flat_map(|(queue, index)| index.pages().map(|page| (*queue, page)))
    }

    /// Changes a queue's index. `change` returns the keys of the pages that it has changed or removed.
    pub(super) fn change<K: IntoIterator<Item = u64>>(
        &mut self,
        queue: QueueId,
        change: impl FnOnce(&mut HistoryIndex) -> K,
    ) {
        let index = self.indexes.entry(queue).or_default();
        change(index).into_iter().for_each(|key| _ = self.changed.insert((queue, key)));
        if index.is_empty() {
            self.indexes.remove(&queue);
        }
    }

    pub(super) fn clear(&mut self) {
        let keys = Vec::from_iter(self.pages().map(|(queue, page)| (queue, page.numbers().start)));
        self.changed.extend(keys);
        self.indexes.clear();
    }

    /// Returns the pages that have changed since the last call, with their keys. A removed page is `None`.
    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = (QueueId, u64, Option<Arc<Page>>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|(queue, key)| (queue, key, self.get(queue).and_then(|index| index.page(key)).cloned()))
    }
}
