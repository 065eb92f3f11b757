//! The names of the headers for message groups and scheduled messages, which every message format needs to know.

/// The header that numbers the deliveries of a group.
pub const GROUP_SEQUENCE: &str = "x-group-sequence";
/// The header with the name that a publisher gives a message.
pub const MESSAGE_KEY: &str = "x-message-key";
/// The header that selects an [`OnDuplicate`] action.
pub const ON_DUPLICATE: &str = "x-on-duplicate";
/// The header with the earliest time at which a message may be delivered.
pub const DELIVERY_TIME: &str = "x-opt-delivery-time";
