//! When the clients of MQTT sessions were last connected.

use warren_types::{QueueId, UnixMillis};

use crate::generated::catalogue as pb;

/// The queues of MQTT sessions whose clients were connected at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenQueues {
    /// The queues.
    pub queues: Vec<QueueId>,
    /// The time.
    pub time: UnixMillis,
}

wire_structs! {
    SeenQueues <=> pb::SeenQueues { queues, time as time_ms }
}
