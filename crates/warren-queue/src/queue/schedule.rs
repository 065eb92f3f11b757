//! The rule by which a queue chooses the message that a consumer gets next.

use warren_types::Position;

use super::Stream;
use super::groups::Groups;
use crate::scheduler::Status;

#[derive(Debug, Default)]
pub(crate) enum Schedule {
    /// The first message of the lane with the highest priority.
    #[default]
    InOrder,
    /// The first message of the group whose turn it is (`x-group-by`).
    Grouped(Box<Groups>),
    /// The message at the consumer's own offset.
    Stream(Box<Stream>),
}

impl Schedule {
    pub(crate) fn is_grouped(&self) -> bool {
        self.groups().is_some()
    }

    pub(crate) fn groups(&self) -> Option<&Groups> {
        if let Self::Grouped(groups) = self { Some(groups) } else { None }
    }

    pub(super) fn groups_mut(&mut self) -> Option<&mut Groups> {
        if let Self::Grouped(groups) = self { Some(groups) } else { None }
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.stream().is_some()
    }

    pub(crate) fn stream(&self) -> Option<&Stream> {
        if let Self::Stream(stream) = self { Some(stream) } else { None }
    }

    pub(crate) fn stream_mut(&mut self) -> Option<&mut Stream> {
        if let Self::Stream(stream) = self { Some(stream) } else { None }
    }

    /// Returns the stream's state, and creates it if the queue was not known to be a stream. A grouped queue has none.
    pub(super) fn make_stream(&mut self) -> Option<&mut Stream> {
        if matches!(self, Self::InOrder) {
            *self = Self::Stream(Box::default());
        }
        self.stream_mut()
    }

    /// Reports a message's new status to its group.
    #[inline]
    pub(super) fn report_status(&mut self, position: Position, status: Status) {
        if let Some(groups) = self.groups_mut() {
            groups.set_status(position, status);
        }
    }
}
