//! Heartbeats (0-9-1 §4.2.7), as RabbitMQ implements them. The caller ticks every half interval and reports
//! whether there was traffic.

/// The result of a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beat {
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
    half: bool,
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
            half: false,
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
    pub fn tick(&mut self, read_any: bool, wrote_any: bool) -> Beat {
        if self.interval_s == 0 {
            return Beat::Nothing;
        }
        self.read_in_interval |= read_any;
        self.half = !self.half;
        if !self.half && !self.paused {
            self.silent_intervals = if self.read_in_interval { 0 } else { self.silent_intervals + 1 };
            self.read_in_interval = false;
            if self.silent_intervals >= 2 {
                self.silent_intervals = 2;
                return Beat::Dead;
            }
        }
        // The first heartbeat is sent regardless of other traffic.
        if std::mem::replace(&mut self.started, true) && wrote_any { Beat::Nothing } else { Beat::Send }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_peer_is_dead_after_two_whole_intervals() {
        let mut heartbeat = Heartbeat::new(10);
        let beats: Vec<Beat> = (0..4).map(|_| heartbeat.tick(false, false)).collect();
        assert_eq!(beats, [Beat::Send, Beat::Send, Beat::Send, Beat::Dead]);
    }

    #[test]
    fn any_byte_in_an_interval_keeps_the_peer_alive() {
        let mut heartbeat = Heartbeat::new(10);
        for tick in 0..100 {
            assert_ne!(heartbeat.tick(tick % 4 == 0, true), Beat::Dead, "tick {tick}");
        }
        let rest: Vec<Beat> = (0..4).map(|_| heartbeat.tick(false, true)).collect();
        assert_eq!(rest.last(), Some(&Beat::Dead));
    }

    #[test]
    fn the_first_heartbeat_is_sent_even_though_something_was_written() {
        let mut heartbeat = Heartbeat::new(10);
        assert_eq!(heartbeat.tick(true, true), Beat::Send);
        assert_eq!(heartbeat.tick(true, true), Beat::Nothing);
        assert_eq!(heartbeat.tick(true, false), Beat::Send);
    }

    #[test]
    fn a_paused_connection_is_never_dead() {
        let mut heartbeat = Heartbeat::new(10);
        heartbeat.pause_reading(true);
        assert!((0..50).all(|_| heartbeat.tick(false, true) != Beat::Dead));
        heartbeat.pause_reading(false);
        assert!((0..4).any(|_| heartbeat.tick(false, true) == Beat::Dead));
    }

    #[test]
    fn an_interval_of_zero_turns_heartbeats_off() {
        let mut heartbeat = Heartbeat::new(0);
        assert_eq!(heartbeat.tick_ms(), None);
        assert!((0..10).all(|_| heartbeat.tick(false, false) == Beat::Nothing));
    }
}
