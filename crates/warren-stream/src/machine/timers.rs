//! The deadlines of a connection. Time during which the server is not reading never counts against the client.

use std::time::Duration;

use bytes::BytesMut;

use super::{Machine, Stage};
use crate::frame::{Writer, key};

/// How long a client may take to respond to ConsumerUpdate. Its group has no active consumer in the meantime.
const CONSUMER_UPDATE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the server reads after a stall before it concludes that the response to ConsumerUpdate is missing.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The end of the current handshake step, refusal delay or close handshake.
    pub(super) stage: Option<Duration>,
    /// When to stop processing the input of a disconnected client.
    pub(super) disconnect: Option<Duration>,
    /// When DeletePublisher stops waiting for confirms.
    pub(super) delete_publisher: Option<Duration>,
    heartbeat: Option<Duration>,
    pub(super) last_read: Duration,
    last_write: Duration,
    /// The last time at which the client's frames were waiting for the broker.
    pub(super) last_stall: Duration,
}

impl Timers {
    pub(super) fn new(handshake_timeout: Duration) -> Self {
        Self { stage: Some(handshake_timeout), ..Self::default() }
    }

    /// An interval of 0 disables heartbeats.
    pub(super) fn start_heartbeats(&mut self, now: Duration, interval_s: u32) {
        self.heartbeat = (interval_s > 0).then(|| Duration::from_secs(interval_s.into()));
        (self.last_read, self.last_write) = (now, now);
    }

    fn next_heartbeat(&self) -> Option<Duration> {
        self.heartbeat.map(|interval| self.last_write + interval / 2)
    }

    /// Returns when a silent client is considered dead. RabbitMQ allows two to three intervals.
    fn peer_timeout(&self) -> Option<Duration> {
        self.heartbeat.map(|interval| self.last_read + interval * 5 / 2)
    }
}

impl Machine {
    /// Returns the time at which [`Self::handle_timeout`] should next be called.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        let timers = &self.timers;
        let deadlines = [
            timers.stage,
            timers.disconnect,
            timers.delete_publisher.filter(|until| *until > self.now),
            timers.next_heartbeat(),
            timers.peer_timeout(),
            self.consumer_update_deadline(),
            self.drain.map(|drain| drain.deadline),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Handles all expired deadlines. It is safe to call this early.
    pub fn handle_timeout(&mut self, now: Duration, out: &mut BytesMut) {
        self.now = now;
        if !self.wants_input || self.is_input_closed {
            self.timers.last_read = now;
        }
        if self.awaits_broker {
            self.timers.last_stall = now;
        }
        let has_passed = |deadline: Option<Duration>| deadline.is_some_and(|deadline| now >= deadline);
        if has_passed(self.timers.stage) {
            match self.stage {
                Stage::Handshake(_) => self.abort("handshake timed out"),
                Stage::Refusing(to, code) => {
                    Writer::response(to, code, out);
                    self.finish();
                }
                Stage::Open | Stage::Closing | Stage::Finished => self.finish(),
            }
        } else if has_passed(self.timers.disconnect) {
            self.finish();
        } else if has_passed(self.timers.peer_timeout()) {
            self.abort("missed heartbeats from client");
        } else if has_passed(self.consumer_update_deadline()) {
            self.abort("timed out waiting for the response to ConsumerUpdate");
        } else if has_passed(self.timers.next_heartbeat()) {
            // Any other output serves as a heartbeat.
            if out.is_empty() {
                Writer::new(key::HEARTBEAT, out);
            }
            self.timers.last_write = now;
        }
    }

    /// Records that data was read from the socket.
    pub fn handle_read(&mut self, now: Duration) {
        self.timers.last_read = now;
    }

    /// Records that data was written to the socket.
    pub fn handle_write(&mut self, now: Duration) {
        self.timers.last_write = now;
    }

    fn consumer_update_deadline(&self) -> Option<Duration> {
        let sent = self.subscriptions.oldest_update()?;
        Some((sent + CONSUMER_UPDATE_TIMEOUT).max(self.timers.last_stall + CATCH_UP_TIME))
    }
}
