//! The sizes of parked messages, and their encoding.

use warren_types::UnixMillis;
use warren_types::parking::{ParkCause, ParkCauses, Parked, ParkedAmount};

use crate::DecodeError;
use crate::convert::{Context, Wire};
use crate::generated::{operate, shard as wire};

/// The parked messages that may be evicted, of one queue or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evictable {
    /// The disk space that they take on one replica. The times have no meaning if it is 0.
    pub bytes: u64,
    /// When the oldest one was parked.
    pub oldest: UnixMillis,
    /// None was parked later than this.
    pub newest: UnixMillis,
}

impl Evictable {
    /// Combines two sets of messages.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        if self.bytes == 0 || other.bytes == 0 {
            return if self.bytes == 0 { other } else { self };
        }
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            oldest: self.oldest.min(other.oldest),
            newest: self.newest.max(other.newest),
        }
    }
}

impl operate::HostBytes {
    /// Returns the parked messages that may be evicted.
    #[must_use]
    pub fn evictable(&self) -> Evictable {
        let operate::Evictable { bytes, oldest_ms, newest_ms } = self.evictable.unwrap_or_default();
        Evictable { bytes, oldest: UnixMillis(oldest_ms), newest: UnixMillis(newest_ms) }
    }

    /// Sets the parked messages that may be evicted.
    #[must_use]
    pub fn with_evictable(self, Evictable { bytes, oldest, newest }: Evictable) -> Self {
        let evictable = operate::Evictable { bytes, oldest_ms: oldest.0, newest_ms: newest.0 };
        Self { evictable: (bytes > 0).then_some(evictable), ..self }
    }
}

wire_enums! {
    ParkCause <=> wire::ParkCause {
        DeliveryLimit as ParkedDeliveryLimit, AtLeastOnce as ParkedAtLeastOnce, Unroutable as ParkedUnroutable,
        Refused as ParkedRefused, Cycle as ParkedCycle, ShovelReturned as ParkedShovelReturned,
        ShovelFiltered as ParkedShovelFiltered
    }
}

impl Wire<u32> for ParkCauses {
    fn to_wire(&self) -> u32 {
        self.0
    }

    fn from_wire(wire: u32, _: Context) -> Result<Self, DecodeError> {
        Ok(Self(wire))
    }
}

impl Wire<Vec<wire::ParkedAmount>> for Parked {
    fn to_wire(&self) -> Vec<wire::ParkedAmount> {
        let encode = |(cause, ParkedAmount { messages, bytes }): (ParkCause, _)| wire::ParkedAmount {
            cause: cause.to_wire(),
            messages,
            bytes,
        };
        self.iter().map(encode).collect()
    }

    fn from_wire(wire: Vec<wire::ParkedAmount>, at: Context) -> Result<Self, DecodeError> {
        let decode = |wire::ParkedAmount { cause, messages, bytes }| {
            Ok((ParkCause::from_wire(cause, at)?, ParkedAmount { messages, bytes }))
        };
        wire.into_iter().map(decode).collect()
    }
}
