//! Heartbeats (0-9-1 §4.2.7), as RabbitMQ implements them. The caller ticks every half interval and reports
//! whether there was traffic.

/// The result of a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatAction {
    /// No action is needed.
    Nothing,
    /// Send a heartbeat.
    Send,
    /// Nothing was read for two full intervals. Close the socket without notifying the client.
    Dead,
}

/// The state of a connection's incoming and outgoing heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    interval_s: u16,
    started: bool,
    /// Whether the next tick completes a full interval.
    mid_interval: bool,
    read_in_interval: bool,
    silent_intervals: u8,
    paused: bool,
}

impl Heartbeat {
    /// Creates the heartbeat state for the negotiated interval in seconds. An interval of 0 disables
    /// heartbeats.
    #[must_use]
    pub fn new(interval_s: u16) -> Self {
        Self {
            interval_s,
            started: false,
            mid_interval: false,
            read_in_interval: false,
            silent_intervals: 0,
            paused: false,
        }
    }

    /// Returns the time between ticks in milliseconds, which is half the interval, or `None` if heartbeats
    /// are disabled.
    #[must_use]
    pub fn tick_ms(&self) -> Option<u64> {
        (self.interval_s != 0).then(|| u64::from(self.interval_s) * 500)
    }

    /// Pauses or resumes the check for client heartbeats. A blocked connection is not read from, so silence
    /// does not mean that the client is gone.
    pub fn pause_reading(&mut self, paused: bool) {
        self.paused = paused;
        self.silent_intervals = 0;
        self.read_in_interval = false;
    }

    /// Advances by half an interval. `read_any` and `wrote_any` cover the time since the previous tick.
    pub fn tick(&mut self, read_any: bool, wrote_any: bool) -> HeartbeatAction {
        if self.interval_s == 0 {
            return HeartbeatAction::Nothing;
        }
        self.read_in_interval |= read_any;
        self.mid_interval = !self.mid_interval;
        if !self.mid_interval && !self.paused {
            self.silent_intervals = if self.read_in_interval { 0 } else { self.silent_intervals + 1 };
            self.read_in_interval = false;
            if self.silent_intervals >= 2 {
                self.silent_intervals = 2;
                return HeartbeatAction::Dead;
            }
        }
        // The first heartbeat is sent regardless of other traffic.
        if std::mem::replace(&mut self.started, true) && wrote_any {
            HeartbeatAction::Nothing
        } else {
            HeartbeatAction::Send
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_peer_times_out_after_two_intervals() {
        let mut heartbeat = Heartbeat::new(10);
        let beats: Vec<HeartbeatAction> = (0..4).map(|_| heartbeat.tick(false, false)).collect();
        assert_eq!(
            beats,
            [HeartbeatAction::Send, HeartbeatAction::Send, HeartbeatAction::Send, HeartbeatAction::Dead]
        );
    }

    #[test]
    fn any_byte_in_an_interval_keeps_the_peer_alive() {
        let mut heartbeat = Heartbeat::new(10);
        for tick in 0..100 {
            assert_ne!(heartbeat.tick(tick % 4 == 0, true), HeartbeatAction::Dead, "tick {tick}");
        }
        let rest: Vec<HeartbeatAction> = (0..4).map(|_| heartbeat.tick(false, true)).collect();
        assert_eq!(rest.last(), Some(&HeartbeatAction::Dead));
    }

    #[test]
    fn the_first_heartbeat_is_sent_even_though_something_was_written() {
        let mut heartbeat = Heartbeat::new(10);
        assert_eq!(heartbeat.tick(true, true), HeartbeatAction::Send);
        assert_eq!(heartbeat.tick(true, true), HeartbeatAction::Nothing);
        assert_eq!(heartbeat.tick(true, false), HeartbeatAction::Send);
    }

    #[test]
    fn paused_connection_never_times_out() {
        let mut heartbeat = Heartbeat::new(10);
        heartbeat.pause_reading(true);
        assert!((0..50).all(|_| heartbeat.tick(false, true) != HeartbeatAction::Dead));
        heartbeat.pause_reading(false);
        assert!((0..4).any(|_| heartbeat.tick(false, true) == HeartbeatAction::Dead));
    }

    #[test]
    fn an_interval_of_zero_turns_heartbeats_off() {
        let mut heartbeat = Heartbeat::new(0);
        assert_eq!(heartbeat.tick_ms(), None);
        assert!((0..10).all(|_| heartbeat.tick(false, false) == HeartbeatAction::Nothing));
    }
}
