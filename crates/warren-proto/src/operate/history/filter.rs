//! The conditions that select entries of a history.

use bytes::Bytes;
use prost::Message as _;
use warren_types::history::{Cause, Reasons};
use warren_types::parking::ParkCauses;
use warren_types::{QueueId, UnixMillis};

use super::pinned::ReplayPin;
use crate::DecodeError;
use crate::convert::{Context, Wire};
use crate::generated::operate as wire;

/// Selects entries of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryFilter {
    /// The earliest time of removal.
    pub since: Option<UnixMillis>,
    /// The latest time of removal.
    pub until: Option<UnixMillis>,
    /// The reasons.
    pub reasons: Reasons,
    /// A text that the message contains; empty for all messages.
    pub search: Bytes,
    /// Whether `search` ignores case.
    pub ignore_case: bool,
    /// The entry's number.
    pub entry: Option<u64>,
    /// The [ID](Cause::operation_id) of a purge or a deletion.
    pub operation: Option<u64>,
    /// The user that removed the message.
    pub user: Option<String>,
    /// The consumer's tag.
    pub consumer: Option<String>,
    /// Either name of the connection.
    pub connection: Option<String>,
    /// The client's IP address.
    pub host: Option<String>,
    /// Selects only the messages that are parked for one of these causes. It needs log format 12.
    pub parked: Option<ParkCauses>,
}

impl Default for HistoryFilter {
    fn default() -> Self {
        Self {
            since: None,
            until: None,
            reasons: Reasons::ALL,
            search: Bytes::new(),
            ignore_case: false,
            entry: None,
            operation: None,
            user: None,
            consumer: None,
            connection: None,
            host: None,
            parked: None,
        }
    }
}

impl HistoryFilter {
    /// Returns whether a removal from `queue` meets every condition except `entry` and `search`.
    #[must_use]
    pub fn matches(&self, queue: QueueId, time: UnixMillis, cause: &Cause) -> bool {
        let (name, client_name, host) = match cause.actor.connection.as_deref() {
            Some(connection) => (&*connection.name, &*connection.client_name, &*connection.host),
            None => ("", "", ""),
        };
        let is =
            |wanted: &Option<String>, name| wanted.as_ref().is_none_or(|wanted| is_shown_as(name, wanted));
        self.since.is_none_or(|since| since <= time)
            && self.until.is_none_or(|until| time <= until)
            && self.reasons.intersects(Reasons::only(cause.reason))
            && self.operation.is_none_or(|id| cause.operation_id(queue, time) == Some(id))
            && is(&self.user, &cause.actor.user)
            && is(&self.consumer, &cause.actor.consumer)
            && (is(&self.connection, name) || is(&self.connection, client_name))
            && is(&self.host, host)
            && self.parked.is_none_or(|causes| cause.parked.is_some_and(|cause| causes.contains(cause)))
    }

    /// Returns the [ID](ReplayPin::id) of a replay with this filter. All replays of one operation share it.
    #[must_use]
    pub fn pin_id(&self, destination: QueueId) -> u64 {
        let operation = Self { operation: self.operation, ..Self::default() };
        let filter: wire::HistoryFilter = if self.operation.is_some() { &operation } else { self }.to_wire();
        // FNV-1a. Receipts store the result, so it must not change between releases.
        let bytes = filter.encode_to_vec().into_iter().chain(destination.0.to_be_bytes());
        let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        1 + hash % ReplayPin::ID_MAX
    }
}

/// Listings show an empty name as `-`, and an unprintable character as U+FFFD. Those forms match too.
fn is_shown_as(name: &str, wanted: &str) -> bool {
    let mut characters = name.chars();
    let is_next =
        |shown| characters.next().is_some_and(|own| shown == own || shown == char::REPLACEMENT_CHARACTER);
    (name.is_empty() && wanted == "-") || (wanted.chars().all(is_next) && characters.next().is_none())
}

wire_structs! {
    HistoryFilter <=> wire::HistoryFilter {
        since as since_ms, until as until_ms, reasons, search, entry, operation, user, consumer, connection, host,
        ignore_case, parked
    }
}

impl Wire<u32> for Reasons {
    fn to_wire(&self) -> u32 {
        self.0
    }

    fn from_wire(wire: u32, _: Context) -> Result<Self, DecodeError> {
        Ok(Self(wire))
    }
}
