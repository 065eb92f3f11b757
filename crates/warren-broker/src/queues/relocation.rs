//! The requests with which a node moves its transient queues, or receives another node's.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use warren_proto::shard::Record;
use warren_queue::ExportedLane;
use warren_types::QueueId;

/// How long the receiving node waits for the next part, while its own transient queues pause.
pub(crate) const ADOPTION_TIMEOUT: Duration = Duration::from_secs(3);

/// A part of the moving queues, and the sender that is notified when the host has taken it.
pub(crate) type Part = (Record, oneshot::Sender<()>);

/// A request to the host of transient queues.
pub(crate) enum Relocation {
    /// Stop deliveries, and report whether all of them are settled.
    StopDeliveries(oneshot::Sender<bool>),
    /// Start no more dead letters, and report whether those in flight have finished.
    StopDeadLetters(oneshot::Sender<bool>),
    /// End the host, and return each queue with its number of messages.
    Export(oneshot::Sender<BTreeMap<QueueId, (u64, Vec<ExportedLane>)>>),
    /// Pause, report that, and take queues until the channel closes.
    Adopt(oneshot::Sender<()>, mpsc::Receiver<Part>),
}
