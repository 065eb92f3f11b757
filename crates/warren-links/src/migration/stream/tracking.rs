//! Decides which of the old broker's stored offsets and producer sequences to store here. This module performs no I/O.
//!
//! A value that is too low causes duplicates. One that is too high makes a consumer skip messages, or makes the stream
//! drop a producer's new messages, so the lower value is chosen when in doubt.

use super::{References, Tracking};

/// Mirrors one stream's [`Tracking`].
pub(super) struct Mirror {
    /// The old broker's values.
    pub(super) old: Tracking,
    /// The value that was last chosen for each name.
    chosen: Tracking,
}

impl Mirror {
    pub(super) fn new(old: Tracking) -> Self {
        Self { old, chosen: Tracking::default() }
    }

    /// Returns the offsets to store. `local` has the current ones. The local stream is an exact copy below the offset
    /// `exact_until`, and `is_complete` is whether that part has all of the old broker's messages.
    pub(super) fn offsets(&mut self, local: &References, exact_until: u64, is_complete: bool) -> References {
        let mut changes = References::new();
        let Some(last) = exact_until.checked_sub(1) else { return changes };
        for (name, old) in &self.old.offsets {
            // Some applications store the next offset to read, which lies just beyond the end.
            let wanted = if is_complete && *old == exact_until { *old } else { last.min(*old) };
            let (previous, current) =
                (self.chosen.offsets.insert(name.clone(), wanted), local.get(name).copied());
            // A consumer that has moved here owns its offset, unless it has got further on the old broker.
            let may_replace = current == previous || current < Some(wanted);
            if previous != Some(wanted) && may_replace {
                changes.insert(name.clone(), wanted);
            }
        }
        changes
    }

    /// Returns the sequences to raise. `local` has the current ones, and `is_shared` is whether any client has published
    /// to the local stream. A producer that has published here continues from its own sequence.
    pub(super) fn sequences(&mut self, local: &References, is_shared: bool) -> References {
        let mut changes = References::new();
        for (name, old) in &self.old.sequences {
            let current = local.get(name);
            if !is_shared || current.is_none() || current == self.chosen.sequences.get(name) {
                self.chosen.sequences.insert(name.clone(), *old);
                changes.extend((current < Some(old)).then(|| (name.clone(), *old)));
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(value: Option<u64>) -> References {
        value.map(|value| ("c".to_owned(), value)).into_iter().collect()
    }

    fn mirror(old: u64) -> Mirror {
        Mirror::new(Tracking { offsets: one(Some(old)), sequences: one(Some(old)) })
    }

    #[test]
    fn an_offset_never_points_past_the_exact_copy() {
        for (old, exact_until, is_complete, expected) in [
            (5, 0, false, None),
            (5, 3, false, Some(2)),
            (5, 9, false, Some(5)),
            (9, 9, false, Some(8)),
            (9, 9, true, Some(9)),
            (50, 9, true, Some(8)),
        ] {
            let changes = mirror(old).offsets(&one(None), exact_until, is_complete);
            assert_eq!(changes, one(expected), "{old} {exact_until} {is_complete}");
        }
    }

    #[test]
    fn a_consumer_that_has_moved_keeps_its_own_offset() {
        let mut running = mirror(0);
        for (step, old, local, expected) in [
            ("the first copy", 5, None, Some(5)),
            ("a rewind on the old broker", 3, Some(5), Some(3)),
            ("a rewind here", 3, Some(1), None),
            ("progress here", 4, Some(20), None),
            ("more progress on the old broker", 30, Some(20), Some(30)),
        ] {
            running.old.offsets = one(Some(old));
            assert_eq!(running.offsets(&one(local), 100, true), one(expected), "{step}");
        }
        assert_eq!(mirror(5).offsets(&one(Some(20)), 100, true), one(None), "a restart");
    }

    #[test]
    fn a_producer_that_has_moved_keeps_its_own_sequence() {
        let mut running = mirror(0);
        for (step, old, local, is_shared, expected) in [
            ("a restart", 5, Some(2), false, Some(5)),
            ("no change", 5, Some(5), false, None),
            ("another producer has moved", 9, Some(5), true, Some(9)),
            ("this producer has moved", 50, Some(10), true, None),
        ] {
            running.old.sequences = one(Some(old));
            assert_eq!(running.sequences(&one(local), is_shared), one(expected), "{step}");
        }
        assert_eq!(mirror(0).sequences(&one(None), true), one(Some(0)), "a new name");
    }
}
