//! Where one group's entries are in the log's files.

use std::collections::BTreeMap;
use std::ops::Range;

use super::format::RECORD_HEADER_BYTES;

/// The number of consecutive indexes in a page.
const PAGE_ENTRIES: u64 = u64::BITS as u64;

/// The location of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Location {
    pub(super) segment: u64,
    /// Offset of the record's header in the file.
    pub(super) offset: u64,
    /// Length of the payload in bytes.
    pub(super) length: u32,
}

impl Location {
    pub(super) fn bytes(&self) -> u64 {
        RECORD_HEADER_BYTES as u64 + u64::from(self.length)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Page {
    /// One bit for each slot that has a location. The other slots have the default value.
    known: u64,
    slots: [Location; PAGE_ENTRIES as usize],
}

impl Page {
    fn get(&self, slot: u64) -> Option<Location> {
        self.slots.get(usize::try_from(slot).ok()?).copied().filter(|_| self.known >> slot & 1 == 1)
    }

    fn replace(&mut self, slot: u64, location: Option<Location>) -> Option<Location> {
        let before = self.get(slot);
        *self.slots.get_mut(usize::try_from(slot).ok()?)? = location.unwrap_or_default();
        self.known = self.known & !(1 << slot) | u64::from(location.is_some()) << slot;
        before
    }
}

/// Maps log indexes to locations. The indexes are consecutive except during recovery, so pages need a third of the
/// memory of a tree with one key per entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Locations {
    /// The pages by their first index. None is empty.
    pages: BTreeMap<u64, Box<Page>>,
    /// The total size of the records.
    bytes: u64,
}

impl Locations {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn get(&self, index: u64) -> Option<Location> {
        self.pages.get(&page_start(index))?.get(index % PAGE_ENTRIES)
    }

    /// Returns the entry's previous location.
    pub(super) fn insert(&mut self, index: u64, location: Location) -> Option<Location> {
        let empty = || Box::new(Page { known: 0, slots: [Location::default(); _] });
        let page = self.pages.entry(page_start(index)).or_insert_with(empty);
        let previous = page.replace(index % PAGE_ENTRIES, Some(location));
        self.bytes = self.bytes + location.bytes() - previous.map_or(0, |previous| previous.bytes());
        previous
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, Location)> {
        self.range(0..u64::MAX)
    }

    pub(super) fn range(&self, indexes: Range<u64>) -> impl DoubleEndedIterator<Item = (u64, Location)> {
        self.pages.range(page_starts(&indexes)).flat_map(move |(start, page)| {
            slots(*start, &indexes).filter_map(move |slot| Some((start + slot, page.get(slot)?)))
        })
    }

    /// Removes the locations of a range of entries, and passes each to `removed`.
    pub(super) fn remove(&mut self, indexes: Range<u64>, mut removed: impl FnMut(Location)) {
        let emptied = self.pages.extract_if(page_starts(&indexes), |start, page| {
            for location in slots(*start, &indexes).filter_map(|slot| page.replace(slot, None)) {
                self.bytes -= location.bytes();
                removed(location);
            }
            page.known == 0
        });
        emptied.for_each(drop);
    }
}

fn page_start(index: u64) -> u64 {
    index - index % PAGE_ENTRIES
}

/// Returns the keys of the pages that may overlap a range.
fn page_starts(indexes: &Range<u64>) -> Range<u64> {
    page_start(indexes.start)..indexes.end.max(indexes.start)
}

/// Returns the slots of a page that lie in a range.
fn slots(start: u64, indexes: &Range<u64>) -> Range<u64> {
    indexes.start.saturating_sub(start)..indexes.end.saturating_sub(start).min(PAGE_ENTRIES)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn pages_behave_like_a_map(steps in prop::collection::vec((any::<bool>(), 0..300_u64, 0..300_u64), 1..30)) {
            let (mut locations, mut map) = (Locations::default(), BTreeMap::new());
            for (segment, (is_insert, from, to)) in (0..).zip(steps) {
                if is_insert {
                    for index in from..to {
                        let location = Location { segment, offset: index, length: 0 };
                        prop_assert_eq!(locations.insert(index, location), map.insert(index, location));
                    }
                } else {
                    let mut removed = Vec::new();
                    locations.remove(from..to, |location| removed.push(location));
                    let expected = map.extract_if(.., |index, _| (from..to).contains(index));
                    prop_assert_eq!(removed, Vec::from_iter(expected.map(|(_, location)| location)));
                }
                prop_assert_eq!(locations.get(from), map.get(&from).copied());
                prop_assert_eq!(locations.bytes(), map.values().map(Location::bytes).sum::<u64>());
                prop_assert!(locations.iter().rev().eq(map.clone().into_iter().rev()));
                let within = map.clone().into_iter().filter(|(index, _)| (to..from).contains(index));
                prop_assert!(locations.range(to..from).eq(within));
                prop_assert!(locations.pages.values().all(|page| page.known != 0));
            }
        }
    }

    #[test]
    fn consecutive_entries_take_under_25_bytes_each() {
        let mut locations = Locations::default();
        (1..10_000).for_each(|index| _ = locations.insert(index, Location::default()));
        assert!(locations.pages.len() * size_of::<Page>() < 25 * 10_000);
    }
}
