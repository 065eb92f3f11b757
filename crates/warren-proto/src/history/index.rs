//! The index of one queue's history: when and why each archived message was removed.
//!
//! A stored message is archived exactly if its position appears in a span. It has two spans only if it was parked and has
//! become an ordinary entry, and then the second one counts. A store therefore saves only the pages. They are not
//! identical on all replicas, because one that has freed messages ahead of its log has no spans for them.
//!
//! The pages form *sections*: one for each cause of parking, and one for the other entries. Each section loses its
//! entries oldest first, so a parked message keeps no page of another section alive. All sections share one sequence of
//! entry numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_types::history::{Cause, HistoryLimits, RemovalReason};
use warren_types::parking::ParkCause;
use warren_types::{PositionRange, QueueId, UnixMillis};

use super::{Page, Span};

/// The pages of one queue's history. Each method that changes pages returns their keys, for the next checkpoint.
#[derive(Clone, Debug, Default)]
pub struct HistoryIndex {
    /// The pages by the start of their numbers.
    pages: BTreeMap<u64, Arc<Page>>,
    /// Includes every lane that has a span.
    lanes: BTreeSet<QueueId>,
    /// The sections that have pages.
    sections: BTreeMap<Option<ParkCause>, Section>,
}

#[derive(Clone, Debug, Default)]
struct Section {
    keys: BTreeSet<u64>,
    memory: u64,
}

impl HistoryIndex {
    /// Returns the pages of all sections, in the order of their creation.
    pub fn pages(&self) -> impl Iterator<Item = &Arc<Page>> {
        self.pages.values()
    }

    /// Returns the pages of the messages that are parked for a cause, or of the other entries, oldest first.
    pub fn section(&self, parked: Option<ParkCause>) -> impl DoubleEndedIterator<Item = &Arc<Page>> {
        let keys = self.sections.get(&parked).into_iter().flat_map(|section| &section.keys);
        keys.filter_map(|key| self.pages.get(key))
    }

    /// Returns the causes for which messages may be parked.
    pub fn park_causes(&self) -> impl Iterator<Item = ParkCause> {
        self.sections.keys().copied().flatten()
    }

    /// Returns the page whose numbers start at `key`.
    #[must_use]
    pub fn page(&self, key: u64) -> Option<&Arc<Page>> {
        self.pages.get(&key)
    }

    /// Returns the lanes that may have archived messages.
    pub fn lanes(&self) -> impl Iterator<Item = QueueId> {
        self.lanes.iter().copied()
    }

    /// Returns the approximate size of the pages in memory, in bytes.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.sections.values().map(|section| section.memory).sum()
    }

    /// Like [`Self::memory`], for one section.
    #[must_use]
    pub fn memory_of(&self, parked: Option<ParkCause>) -> u64 {
        self.sections.get(&parked).map_or(0, |section| section.memory)
    }

    /// Returns whether there is no page.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// Returns the limits that the history had last. They stay in force if the queue loses its policy.
    #[must_use]
    pub fn limits(&self) -> Option<HistoryLimits> {
        self.section(None).next_back()?.limits
    }

    /// Records the limits, unless the index has only parked messages.
    pub fn set_limits(&mut self, limits: HistoryLimits) -> Option<u64> {
        let key = *self.sections.get(&None)?.keys.last()?;
        Arc::make_mut(self.pages.get_mut(&key).filter(|last| last.limits != Some(limits))?).limits =
            Some(limits);
        Some(key)
    }

    /// Returns the latest time of a removal in a section.
    #[must_use]
    pub fn newest(&self, parked: Option<ParkCause>) -> Option<UnixMillis> {
        self.section(parked).next_back().map(|last| *last.times().end())
    }

    /// Records the removal of messages that are stored and not archived yet.
    pub fn push(&mut self, time: UnixMillis, lane: QueueId, cause: &Cause, range: PositionRange) -> u64 {
        let last_pages = self.sections.values().filter_map(|section| self.pages.get(section.keys.last()?));
        let next_number = last_pages.map(|last| last.numbers().end).max().unwrap_or_default();
        let last = self.section(cause.parked).next_back();
        let limits = last.and_then(|last| last.limits);
        let key = last.filter(|last| !last.is_full()).map_or(next_number, |last| last.numbers().start);
        let section = self.sections.entry(cause.parked).or_default();
        section.memory = section.memory.saturating_sub(self.pages.get(&key).map_or(0, |page| page.memory()));
        let page = Arc::make_mut(self.pages.entry(key).or_insert_with(|| Arc::new(Page::new(key))));
        page.limits = limits;
        page.push(next_number, time, lane, cause, range);
        section.memory += page.memory();
        section.keys.insert(key);
        self.lanes.insert(lane);
        key
    }

    /// Adds a page that was stored or imported.
    pub fn insert(&mut self, page: Arc<Page>) -> u64 {
        let key = page.numbers().start;
        self.remove(key);
        let section = self.sections.entry(page.park_cause()).or_default();
        section.memory += page.memory();
        section.keys.insert(key);
        self.lanes.extend(page.lanes());
        self.pages.insert(key, page);
        key
    }

    /// Removes the oldest pages of each section, up to the first one with a span that still has an archived message. The
    /// spans of the queue's deletion stay until their lanes are dropped, so that restoring the queue can tell what is lost.
    pub fn prune(&mut self, has_archived: impl Fn(&Span<'_>) -> bool) -> Vec<u64> {
        let stays = |span: Span<'_>| span.cause.reason == RemovalReason::QueueDeleted || has_archived(&span);
        let obsolete =
            |parked: &Option<ParkCause>| self.section(*parked).take_while(|page| !page.spans().any(stays));
        let removed =
            Vec::from_iter(self.sections.keys().flat_map(obsolete).map(|page| page.numbers().start));
        removed.iter().for_each(|key| self.remove(*key));
        removed
    }

    fn remove(&mut self, key: u64) {
        let Some(page) = self.pages.remove(&key) else { return };
        let Some(section) = self.sections.get_mut(&page.park_cause()) else { return };
        section.memory = section.memory.saturating_sub(page.memory());
        section.keys.remove(&key);
        if section.keys.is_empty() {
            self.sections.remove(&page.park_cause());
        }
    }

    /// Hides the spans of a lane that was dropped.
    pub fn drop_lane(&mut self, lane: QueueId) -> Vec<u64> {
        if !self.lanes.remove(&lane) {
            return Vec::new();
        }
        let pages = self.pages.iter_mut().filter(|(_, page)| page.lanes().any(|other| other == lane));
        pages
            .map(|(key, page)| {
                Arc::make_mut(page).drop_lane(lane);
                *key
            })
            .collect()
    }
}
