//! Consumer capacity: the fraction of time in which a queue's consumers could accept more. Near 1 they keep
//! up; near 0 the queue waits for them. Also the other statistics that appear only in listings.

use warren_message::Properties;
use warren_proto::session::Detail;
use warren_types::UnixMillis;

use super::Queue;

/// The time over which the past fades.
const FADES_MS: u64 = 5_000;

/// The share of the last seconds in which the queue could have delivered, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capacity {
    share: u32,
    /// Whether it can deliver now, and since when this has not been counted.
    can: bool,
    since: UnixMillis,
}

impl Capacity {
    fn at(self, now: UnixMillis) -> u32 {
        let passed = now.0.saturating_sub(self.since.0).min(FADES_MS);
        let now = if self.can { 1000 } else { 0 };
        let mean = (u64::from(self.share) * (FADES_MS - passed) + now * passed) / FADES_MS;
        u32::try_from(mean).unwrap_or_default()
    }

    fn note(&mut self, can: bool, now: UnixMillis) {
        if can != self.can {
            *self = Self { share: self.at(now), can, since: now };
        }
    }
}

impl Queue {
    /// Call this whenever consumers or messages are added or removed.
    pub(crate) fn note_capacity(&mut self, now: UnixMillis) {
        let can = self.consumers.has_room();
        self.capacity.note(can, now);
    }

    pub(super) fn detail(&self, now: UnixMillis) -> Detail {
        let loaded: u64 = self.lanes().map(|lane| (lane.window.len() + lane.back.len()) as u64).sum();
        let head = self.head_lane().peek();
        Detail {
            loaded,
            // Estimated from the mean size of the ready messages, because summing them would be slow.
            loaded_bytes: self.likely_body() / self.ready().max(1) * loaded,
            capacity: self.capacity.at(now),
            head_timestamp: head.and_then(|ready| Properties::new(&ready.message.properties).timestamp()),
            active_at: self.meter.active_at().0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_follows_what_was_lately() {
        let mut capacity = Capacity::default();
        let at = |seconds: u64| UnixMillis(1_000_000 + seconds * 1000);
        capacity.note(true, at(0));
        assert_eq!(capacity.at(at(0)), 0);
        assert_eq!(capacity.at(at(1)), 200);
        assert_eq!(capacity.at(at(60)), 1000);
        capacity.note(false, at(60));
        assert_eq!(capacity.at(at(61)), 800);
        assert_eq!(capacity.at(at(70)), 0);
    }
}
