//! The deadlines of a connection: the login, incomplete frames, and heart-beats in both directions.

use std::time::Duration;

use crate::heart_beat::HeartBeat;

/// How long a client may take to send a small frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum rate at which a client must send a large frame.
const MIN_BYTES_PER_SECOND: u64 = 1024;

/// The times of the last activity on the socket.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    pub(super) last_read: Duration,
    pub(super) last_write: Duration,
    /// When the current incomplete frame began, and how many of its bytes have arrived.
    frame: Option<(Duration, usize)>,
}

/// The action that the deadlines currently require.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeadlineAction {
    Nothing,
    /// The server must send a heart-beat.
    HeartBeat,
    /// The connection must close, for this reason.
    TimedOut(&'static str),
}

impl Deadlines {
    /// Records the size of the incomplete frame, if there is one.
    pub(super) fn track_partial_frame(&mut self, now: Duration, incomplete: Option<usize>) {
        self.frame = incomplete.map(|bytes| (self.frame.map_or(now, |(since, _)| since), bytes));
    }

    /// Restarts the client's deadlines. Time during which the server was not reading must not count against
    /// the client.
    pub(super) fn restart(&mut self, now: Duration) {
        self.last_read = now;
        self.frame = self.frame.map(|(_, bytes)| (now, bytes));
    }

    /// Returns the time at which a silent client is considered dead. RabbitMQ allows two to three intervals.
    fn peer_timeout_at(&self, HeartBeat { receive_interval_ms: every, .. }: HeartBeat) -> Option<Duration> {
        (every > 0).then(|| self.last_read + Duration::from_millis(every * 5 / 2))
    }

    /// Returns when to send the next heart-beat, which is early enough for it to arrive in time on a slow
    /// network.
    fn next_heart_beat_at(&self, HeartBeat { send_interval_ms: every, .. }: HeartBeat) -> Option<Duration> {
        (every > 0).then(|| self.last_write + Duration::from_millis(every / 2))
    }

    fn frame_deadline(&self) -> Option<Duration> {
        let (since, bytes) = self.frame?;
        Some(since + FRAME_TIMEOUT + Duration::from_secs(bytes as u64 / MIN_BYTES_PER_SECOND))
    }

    /// Returns the earliest deadline.
    pub(super) fn next(&self, heart_beat: HeartBeat) -> Option<Duration> {
        [self.peer_timeout_at(heart_beat), self.next_heart_beat_at(heart_beat), self.frame_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn due(&self, now: Duration, heart_beat: HeartBeat) -> DeadlineAction {
        let has_passed = |deadline: Option<Duration>| deadline.is_some_and(|deadline| now >= deadline);
        if has_passed(self.peer_timeout_at(heart_beat)) {
            DeadlineAction::TimedOut("missed heart-beats from client")
        } else if has_passed(self.frame_deadline()) {
            DeadlineAction::TimedOut("timed out waiting for the rest of a frame")
        } else if has_passed(self.next_heart_beat_at(heart_beat)) {
            DeadlineAction::HeartBeat
        } else {
            DeadlineAction::Nothing
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEATS: HeartBeat = HeartBeat { send_interval_ms: 10_000, receive_interval_ms: 20_000 };
    const NONE: HeartBeat = HeartBeat { send_interval_ms: 0, receive_interval_ms: 0 };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn heart_beats_are_sent_and_expected() {
        let mut deadlines = Deadlines::default();
        assert_eq!(deadlines.due(at(5), BEATS), DeadlineAction::HeartBeat);
        deadlines.last_write = at(5);
        assert_eq!(deadlines.due(at(5), BEATS), DeadlineAction::Nothing);
        assert_eq!(deadlines.due(at(50), BEATS), DeadlineAction::TimedOut("missed heart-beats from client"));
        deadlines.restart(at(50));
        assert_eq!(deadlines.due(at(50), BEATS), DeadlineAction::HeartBeat);
    }

    #[test]
    fn an_incomplete_frame_times_out_unless_it_grows() {
        let mut deadlines = Deadlines::default();
        deadlines.track_partial_frame(at(0), Some(10));
        assert!(matches!(deadlines.due(at(31), NONE), DeadlineAction::TimedOut(_)));
        deadlines.track_partial_frame(at(31), Some(10 << 10));
        assert_eq!(deadlines.due(at(31), NONE), DeadlineAction::Nothing);
        deadlines.track_partial_frame(at(31), None);
        assert_eq!(deadlines.next(NONE), None);
    }
}
