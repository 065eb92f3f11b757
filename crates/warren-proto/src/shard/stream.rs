//! The parts of a stream's replicated state that both its leader and its replicas keep.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_types::chunk::OwnerKind;
use warren_types::{Message, Position, QueueId};

/// The number of producers, and of stored offsets, that a stream remembers. Replicas must agree on it.
pub const REFERENCES_MAX: usize = 65_536;

/// A place in a stream, with the totals of everything before it. The difference between two points therefore gives
/// the size of a range without reading it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamPoint {
    /// The position.
    pub position: Position,
    /// The number of earlier messages. Positions can have gaps, so it does not follow from the position.
    pub messages: u64,
    /// The total size of the earlier bodies.
    pub bytes: u64,
}

impl StreamPoint {
    /// Returns the point that follows a chunk or a message that starts here.
    #[must_use]
    pub fn after(self, message: &Message) -> Self {
        let records = u64::from(message.records());
        Self {
            position: Position(self.position.0.saturating_add(records)),
            messages: self.messages.saturating_add(records),
            bytes: self.bytes.saturating_add(message.body.len() as u64),
        }
    }
}

/// The state of one stream in an [`OpeningState`](super::OpeningState).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamState {
    /// The stream.
    pub queue: QueueId,
    /// The start of the oldest message. The queue may have older ones from before it was stored as a stream.
    pub head: StreamPoint,
    /// The first position of the newest chunk or message.
    pub last: Position,
    /// The end of the newest message.
    pub tail: StreamPoint,
    /// Each producer's last publishing id.
    pub producers: References,
}

/// Numbers that clients keep in a stream under a name. Beyond [`REFERENCES_MAX`] names, the one that was written
/// longest ago is forgotten. Each kind of owner has a limit of its own, so it cannot displace other names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    /// Each name's value and its age.
    values: BTreeMap<Arc<[u8]>, (u64, u64)>,
    by_age: BTreeMap<(Option<OwnerKind>, u64), Arc<[u8]>>,
    counts: BTreeMap<Option<OwnerKind>, usize>,
}

impl References {
    /// Returns the value of a name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<u64> {
        self.values.get(name).map(|(value, _)| *value)
    }

    /// Whether a client's name has no value, but may have had one that was forgotten.
    #[must_use]
    pub fn may_have_forgotten(&self, name: &[u8]) -> bool {
        OwnerKind::of(name).is_none()
            && self.get(name).is_none()
            && self.counts.get(&None) == Some(&REFERENCES_MAX)
    }

    /// Sets the value of a name.
    pub fn set(&mut self, name: &[u8], value: u64) {
        let kind = OwnerKind::of(name);
        let of_kind = (kind, 0)..=(kind, u64::MAX);
        let age = self.by_age.range(of_kind.clone()).next_back().map_or(0, |((_, newest), _)| newest + 1);
        let known = self.values.get(name).and_then(|(_, age)| self.by_age.remove(&(kind, *age)));
        let name = known.unwrap_or_else(|| Arc::from(name));
        self.by_age.insert((kind, age), Arc::clone(&name));
        if self.values.insert(name, (value, age)).is_some() {
            return;
        }
        let count = self.counts.entry(kind).or_default();
        if *count < REFERENCES_MAX {
            *count += 1;
        } else if let Some((_, oldest)) = self.by_age.extract_if(of_kind, |_, _| true).next() {
            self.values.remove(&oldest);
        }
    }

    /// Sets the value of a name, unless it is higher already.
    pub fn raise(&mut self, name: &[u8], value: u64) {
        self.set(name, self.get(name).map_or(value, |known| known.max(value)));
    }

    /// Iterates over the names and their values, by kind and then from the one that was written longest ago.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], u64)> {
        self.by_age.values().map(|name| (&**name, self.get(name).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_that_was_written_longest_ago_is_forgotten() {
        let mut references = References::default();
        let shovel = OwnerKind::Shovel.reference(b"idle");
        references.set(&shovel, 7);
        (0..REFERENCES_MAX).for_each(|number| references.set(&number.to_be_bytes(), 1));
        references.set(&0_usize.to_be_bytes(), 2);
        references.set(b"new", 3);
        let value = |number: usize| references.get(&number.to_be_bytes());
        assert_eq!((value(0), value(1), value(2)), (Some(2), None, Some(1)));
        assert_eq!((references.iter().len(), references.get(&shovel)), (REFERENCES_MAX + 1, Some(7)));
    }
}
