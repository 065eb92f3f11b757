//! The log's in-memory index of each group's hard state and each entry's location. It does no I/O, and a
//! record has the same effect whether it is being written or replayed.

use std::collections::BTreeMap;

use bytes::Bytes;
use warren_types::{GroupId, LogIndex};

use super::format::{GroupHeader, Kind, RecordHeader};
use super::locations::{Location, Locations};

/// The state of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<Bytes>,
    pub(crate) purged: Option<Bytes>,
    /// The index of the first entry. The group's entries are `first..next`.
    pub(crate) first: u64,
    pub(crate) next: u64,
    /// The index after the last entry that has been copied to the end of the log.
    pub(super) copied_end: u64,
    pub(super) locations: Locations,
}

impl Group {
    fn is_untouched(&self) -> bool {
        self.first == 0 && self.next == 0 && self.purged.is_none()
    }

    /// Returns the first entry whose location is unknown.
    pub(super) fn missing(&self) -> Option<u64> {
        let mut expected = self.first;
        for (index, _) in self.locations.iter() {
            if index != expected {
                break;
            }
            expected += 1;
        }
        (expected < self.next).then_some(expected)
    }
}

/// The state of all groups, and the live entries of each segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct WalIndex {
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The live entries of each segment.
    pub(super) live: BTreeMap<u64, LiveStats>,
}

/// The number and total size of a segment's live entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LiveStats {
    pub(super) entries: u64,
    pub(super) bytes: u64,
}

impl WalIndex {
    /// Creates the index from the state in the oldest segment's header. Entries from earlier segments were
    /// either purged or appear later as [`Kind::Moved`] records.
    pub(super) fn restore(headers: Vec<GroupHeader>) -> Self {
        let groups = headers.into_iter().map(|header| {
            let GroupHeader { group, first, next, vote, committed, purged } = header;
            (
                group,
                Group {
                    vote,
                    committed,
                    purged,
                    first,
                    next,
                    copied_end: 0,
                    locations: Locations::default(),
                },
            )
        });
        Self { groups: groups.collect(), live: BTreeMap::new() }
    }

    pub(super) fn headers(&self) -> Vec<GroupHeader> {
        let header = |(id, group): (&GroupId, &Group)| GroupHeader {
            group: *id,
            first: group.first,
            next: group.next,
            vote: group.vote.clone(),
            committed: group.committed.clone(),
            purged: group.purged.clone(),
        };
        self.groups.iter().map(header).collect()
    }

    /// Applies the record at `location`. `payload` is used only for the kinds whose payload is
    /// small.
    pub(super) fn apply(&mut self, head: &RecordHeader, location: Location, payload: &Bytes) {
        if matches!(head.kind, Kind::Dropped | Kind::Next) {
            return;
        }
        let group = self.groups.entry(head.group).or_default();
        let live = &mut self.live;
        match head.kind {
            Kind::Entry => {
                if group.is_untouched() {
                    group.first = head.index;
                }
                group.locations.remove(head.index..u64::MAX, |old| remove_live(live, old));
                group.locations.insert(head.index, location);
                add_live(live, location);
                group.next = head.index.saturating_add(1);
            }
            Kind::Moved => {
                if (group.first..group.next).contains(&head.index) {
                    group.copied_end = group.copied_end.max(head.index + 1);
                    if let Some(old) = group.locations.insert(head.index, location) {
                        remove_live(live, old);
                    }
                    add_live(live, location);
                }
            }
            Kind::Vote => group.vote = Some(payload.clone()),
            Kind::Committed => group.committed = Some(payload.clone()),
            Kind::Truncate => {
                group.locations.remove(head.index..u64::MAX, |old| remove_live(live, old));
                group.next = group.next.min(head.index).max(group.first);
            }
            Kind::Purge => {
                group.locations.remove(0..head.index, |old| remove_live(live, old));
                group.first = group.first.max(head.index);
                group.next = group.next.max(group.first);
                group.purged = Some(payload.clone());
            }
            Kind::Forget => {
                let vote = group.vote.take();
                let gone = std::mem::replace(group, Group { vote, ..Group::default() });
                gone.locations.iter().for_each(|(_, old)| remove_live(live, old));
            }
            Kind::Dropped | Kind::Next => {}
        }
    }

    /// Returns the live entries of a segment.
    pub(super) fn live_entries(&self, segment: u64) -> Vec<(GroupId, u64)> {
        let mut live_entries = Vec::new();
        for (id, group) in &self.groups {
            let here = group.locations.iter().filter(|(_, location)| location.segment == segment);
            live_entries.extend(here.map(|(index, _)| (*id, index)));
        }
        live_entries
    }

    pub(super) fn is_needed(&self, segment: u64) -> bool {
        self.live.contains_key(&segment)
    }

    /// Returns the total size of all live entries, in bytes.
    pub(super) fn live_bytes(&self) -> u64 {
        self.live.values().map(|live| live.bytes).sum()
    }

    /// Returns each group's last entry in a segment before `segment`. Groups without such an entry are
    /// omitted.
    pub(super) fn last_before(&self, segment: u64) -> BTreeMap<GroupId, LogIndex> {
        let last = |(id, group): (&GroupId, &Group)| {
            let last = group.locations.iter().rev().find(|(_, location)| location.segment < segment);
            last.map(|(index, _)| (*id, LogIndex(index)))
        };
        self.groups.iter().filter_map(last).collect()
    }
}

fn add_live(live: &mut BTreeMap<u64, LiveStats>, location: Location) {
    let live = live.entry(location.segment).or_default();
    live.entries += 1;
    live.bytes += location.bytes();
}

fn remove_live(live: &mut BTreeMap<u64, LiveStats>, location: Location) {
    if let Some(found) = live.get_mut(&location.segment) {
        found.entries = found.entries.saturating_sub(1);
        found.bytes = found.bytes.saturating_sub(location.bytes());
        if found.entries == 0 {
            live.remove(&location.segment);
        }
    }
}
