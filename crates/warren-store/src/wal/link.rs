//! Lets closed segments outlive the log as body files.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;

use warren_types::GroupId;

use super::Wal;

impl Wal {
    /// Returns the segment and the bytes of each of these entries that is in a closed segment.
    pub(crate) fn closed_entries(
        &self,
        group: GroupId,
        indexes: Range<u64>,
    ) -> BTreeMap<u64, (u64, Range<u64>)> {
        let shared = self.shared.lock();
        let newest = shared.segments.keys().next_back().copied();
        let found = shared.groups.groups.get(&group).filter(|_| !indexes.is_empty());
        let locations = found.map(|found| found.locations.range(indexes)).into_iter().flatten();
        locations
            .filter(|(_, at)| Some(at.segment) < newest)
            .map(|(index, at)| (index, (at.segment, at.offset..at.offset + at.bytes())))
            .collect()
    }

    /// Gives a closed segment a second name. See [`super::LogDir::link`].
    pub(crate) fn link(&self, segment: u64, to: &Path) -> io::Result<()> {
        // The reference keeps the file from being reused if the log removes it now.
        let _reading = self.shared.lock().segments.get(&segment).cloned().ok_or(io::ErrorKind::NotFound)?;
        self.dir.link(segment, to)
    }

    pub(crate) fn has_segment(&self, segment: u64) -> bool {
        self.shared.lock().segments.contains_key(&segment)
    }
}
