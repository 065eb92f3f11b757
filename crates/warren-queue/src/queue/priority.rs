//! Chooses a message's lane by its priority, when `shard` admits a publish.

use warren_message::Properties;
use warren_types::Message;

use super::Queue;
use crate::lane::LaneId;

/// The highest priority level of a quorum queue.
const LEVEL_MAX: u8 = 31;
/// The priority level of a message without a priority in a quorum queue.
const LEVEL_DEFAULT: u8 = 4;

impl Queue {
    /// Chooses the lane for a message migrated from another broker's queue. In a queue with `x-max-priority`,
    /// only the message's priority matters.
    pub(crate) fn lane_for_backlog(&self, message: &Message) -> LaneId {
        if !self.has_backlog_lanes() {
            return self.lane_for(message);
        }
        let level = match self.settings.is_quorum {
            true => Properties::new(&message.properties).priority().unwrap_or(LEVEL_DEFAULT).min(LEVEL_MAX),
            false => LEVEL_DEFAULT,
        };
        LaneId::backlog(level)
    }

    /// Whether the stored state decides the message's lane. It may show a held group that has outlasted its policy.
    #[inline]
    pub(super) fn awaits_lane(&self, message: &Message) -> bool {
        self.is_loading_stored_state() && self.settings.is_quorum && self.lane_for(message) != LaneId::DEFAULT
    }

    /// Chooses the lane for a message. The message's properties are parsed only if the queue has priorities.
    pub(crate) fn lane_for(&self, message: &Message) -> LaneId {
        if let Some(max) = self.settings.max_priority {
            return LaneId::high_priority(
                Properties::new(&message.properties).priority().unwrap_or_default().min(max),
            );
        }
        // A priority would let a message overtake others of its group.
        if !self.settings.is_quorum || self.schedule.is_grouped() {
            return LaneId::DEFAULT;
        }
        // The default priority maps to the default lane, because most messages have no priority.
        match Properties::new(&message.properties).priority().unwrap_or(LEVEL_DEFAULT).min(LEVEL_MAX) {
            level @ ..LEVEL_DEFAULT => LaneId::low_priority(level),
            level => LaneId::high_priority(level - LEVEL_DEFAULT),
        }
    }
}
