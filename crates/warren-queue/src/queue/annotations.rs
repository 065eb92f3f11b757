//! The annotations that consumers add to messages with the `modified` outcome. They are applied when a message is
//! delivered again or dead-lettered. `stored::returns` keeps them for the next leader.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use warren_message::amqp10::{annotate, decode, merge_annotations};
use warren_types::{Message, Position, PositionRange};

/// The maximum memory for one queue's annotations. Beyond it, messages are returned without new annotations.
const TOTAL_MAX_BYTES: usize = 64 << 20;
/// The memory overhead of one annotated message.
const ENTRY_BYTES: usize = 64;
/// The encoded map `{x-annotations-dropped: true}`.
pub(super) const DROPPED_MARK: &[u8] = b"\xc1\x19\x02\xa3\x15x-annotations-dropped\x41";

/// The added annotations of a queue's messages.
#[derive(Debug, Default)]
pub(crate) struct Annotations {
    by_position: BTreeMap<Position, Bytes>,
    bytes: usize,
    /// The messages that lack annotations because of a limit. An outcome has no response, so the message reports it.
    incomplete: BTreeSet<Position>,
}

impl Annotations {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_position.is_empty() && self.incomplete.is_empty()
    }

    /// Merges an encoded map into a message's annotations. If the result exceeds a limit, the message keeps those
    /// that it has, and is marked.
    pub(crate) fn add(&mut self, position: Position, added: &[u8]) {
        let known = self.by_position.get(&position).map_or(&[][..], |known| known);
        let fits = |merged: &Bytes| self.bytes + merged.len() <= TOTAL_MAX_BYTES;
        let Some(merged) = merge_annotations(known, added).ok().filter(fits) else {
            self.incomplete.insert(position);
            return;
        };
        self.bytes += merged.len() + ENTRY_BYTES;
        self.bytes -= self.by_position.insert(position, merged).map_or(0, |old| old.len() + ENTRY_BYTES);
    }

    /// Returns a message's annotations as they are stored, which is empty if it has none. The mark follows them as a
    /// second map, because it may not fit into the first. Earlier versions read only the first.
    pub(super) fn to_stored(&self, position: Position) -> Bytes {
        let added = self.get(position);
        if self.incomplete.contains(&position) { [&added, DROPPED_MARK].concat().into() } else { added }
    }

    fn get(&self, position: Position) -> Bytes {
        self.by_position.get(&position).cloned().unwrap_or_default()
    }

    /// Adds the annotations that an earlier leader stored. Those that were added since then take precedence.
    pub(super) fn restore(&mut self, position: Position, stored: &[u8]) {
        let mut rest = stored;
        if stored.ends_with(DROPPED_MARK) && decode(&mut rest).is_ok() && rest == DROPPED_MARK {
            self.incomplete.insert(position);
        }
        let newer = self.get(position);
        [stored, &newer].into_iter().filter(|map| !map.is_empty()).for_each(|map| self.add(position, map));
    }

    /// Applies the annotations of the message at this position, if it has any.
    pub(crate) fn apply(&self, position: Position, message: &mut Message) {
        if let Some(added) = self.by_position.get(&position) {
            annotate(message, added);
        }
        if self.incomplete.contains(&position) {
            annotate(message, DROPPED_MARK);
        }
    }

    /// Drops the annotations of the messages in `range` for which `is_gone` returns true.
    pub(crate) fn remove(&mut self, range: PositionRange, is_gone: impl Fn(Position) -> bool) {
        if !self.is_empty() && range.count() > 0 {
            self.incomplete
                .extract_if(range.first..=range.last, |position| is_gone(*position))
                .for_each(drop);
            let removed =
                self.by_position.extract_if(range.first..=range.last, |position, _| is_gone(*position));
            self.bytes -= removed.map(|(_, added)| added.len() + ENTRY_BYTES).sum::<usize>();
        }
    }
}
