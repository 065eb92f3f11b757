//! The deliveries that a client has not acknowledged, by packet identifier.

use std::collections::BTreeMap;

/// How far a delivery's handshake has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waiting for PUBACK.
    SentQos1,
    /// Waiting for PUBREC.
    SentQos2,
    /// PUBREC has arrived. PUBREL is sent once the PUBREC has been recorded durably.
    Received,
    /// Waiting for PUBCOMP.
    Released,
}

/// The deliveries in flight to one client. `D` identifies a delivery in its queue.
#[derive(Debug)]
pub(crate) struct Window<D> {
    open: BTreeMap<u16, (Stage, D)>,
}

impl<D> Default for Window<D> {
    fn default() -> Self {
        Self { open: BTreeMap::new() }
    }
}

impl<D: Copy> Window<D> {
    /// Adds a delivery and returns its packet identifier, or `None` if all identifiers are in use. The
    /// identifier is derived from the message's position in its queue, unless that identifier is taken. A
    /// redelivery therefore reuses the identifier that the client knows, even on another node.
    pub(crate) fn open(&mut self, position: u64, stage: Stage, delivery: D) -> Option<u16> {
        let wanted = u16::try_from(position % u64::from(u16::MAX)).unwrap_or_default() + 1;
        let id = self.first_free(wanted, u16::MAX).or_else(|| self.first_free(1, wanted))?;
        self.set(id, stage, delivery);
        Some(id)
    }

    fn first_free(&self, first: u16, last: u16) -> Option<u16> {
        let mut next = first;
        for taken in self.open.range(first..=last).map(|(id, _)| *id) {
            if taken != next {
                break;
            }
            next = next.checked_add(1)?;
        }
        (next <= last).then_some(next)
    }

    pub(crate) fn get(&self, id: u16) -> Option<(Stage, D)> {
        self.open.get(&id).copied()
    }

    pub(crate) fn set(&mut self, id: u16, stage: Stage, delivery: D) {
        self.open.insert(id, (stage, delivery));
    }

    pub(crate) fn remove(&mut self, id: u16) {
        self.open.remove(&id);
    }

    /// Returns the packet identifier and stage of the first delivery that matches. Runs in time linear in the
    /// size of the window.
    pub(crate) fn find(&self, is_wanted: impl Fn(&D) -> bool) -> Option<(u16, Stage)> {
        self.open.iter().find(|(_, (_, delivery))| is_wanted(delivery)).map(|(id, (stage, _))| (*id, *stage))
    }

    pub(crate) fn stages(&self) -> impl Iterator<Item = Stage> {
        self.open.values().map(|(stage, _)| *stage)
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_id_is_derived_from_queue_position() {
        let mut window = Window::default();
        assert_eq!(window.open(7, Stage::SentQos1, 'a'), Some(8));
        assert_eq!(window.open(7 + 65_535, Stage::SentQos1, 'b'), Some(9), "the next free one");
        assert_eq!(window.open(65_534, Stage::SentQos1, 'c'), Some(65_535));
        assert_eq!(window.open(65_534, Stage::SentQos1, 'd'), Some(1), "wraps around");
        window.remove(8);
        assert_eq!(window.open(7, Stage::SentQos1, 'a'), Some(8));
    }

    #[test]
    fn a_full_window_refuses_a_delivery() {
        let mut window = Window::default();
        for position in 0..65_535 {
            assert!(window.open(position, Stage::SentQos1, ()).is_some(), "{position}");
        }
        assert_eq!(window.open(5, Stage::SentQos1, ()), None);
        window.remove(3);
        assert_eq!(window.open(5, Stage::SentQos1, ()), Some(3));
    }
}
