//! The handshake timeout, heartbeats in both directions (§2.4.5), and the deadlines of sessions and of the close.

use std::time::Duration;

use bytes::BytesMut;

use super::Machine;
use crate::error::RESOURCE_LIMIT_EXCEEDED;
use crate::{Error, frame};

#[derive(Debug, Default)]
pub(super) struct Timers {
    last_read: Duration,
    last_write: Duration,
    /// The longest time that the server may stay silent, which is half of the client's idle timeout.
    heartbeat_interval: Option<Duration>,
}

impl Timers {
    pub(super) fn start(&mut self, now: Duration, client_idle_timeout: Option<Duration>) {
        let heartbeat_interval = client_idle_timeout.map(|timeout| timeout / 2);
        *self = Self { last_read: now, last_write: now, heartbeat_interval };
    }

    fn next_heartbeat(&self) -> Option<Duration> {
        self.heartbeat_interval.map(|interval| self.last_write + interval)
    }
}

impl Machine {
    /// Records that data was read from the socket.
    pub fn handle_read(&mut self, now: Duration) {
        self.timers.last_read = now;
    }

    /// Records that data was written to the socket.
    pub fn handle_write(&mut self, now: Duration) {
        self.timers.last_write = now;
    }

    /// Returns the time at which [`Self::handle_timeout`] should next be called.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        let jobs = self.waiting.keys().filter_map(|channel| self.sessions.get(channel)?.job_deadline());
        // A session whose deadline has passed resumes as soon as the connection handles frames again.
        let deadlines = jobs
            .chain(self.closing.deadlines())
            .chain(self.deletions_deadline())
            .filter(|at| *at > self.context.now);
        deadlines.chain(self.timers.next_heartbeat()).chain(self.liveness_deadline()).min()
    }

    /// Handles all expired deadlines. It is safe to call this early.
    pub fn handle_timeout(&mut self, now: Duration, out: &mut BytesMut) {
        (self.context.now, self.may_resume) = (now, true);
        if self.timers.next_heartbeat().is_some_and(|at| at <= now) {
            self.timers.last_write = now;
            if out.is_empty() {
                frame::encode_heartbeat(out);
            }
        }
        if self.liveness_deadline().is_none_or(|at| at > now) {
            return;
        }
        if self.handshake.is_some() {
            self.finish_because("handshake timed out");
        } else if self.wants_input() {
            let text = "no frame received from client within idle timeout threshold";
            self.fail(Error::new(RESOURCE_LIMIT_EXCEEDED, text));
        } else {
            // While the server is not reading, it cannot tell whether the client is sending.
            self.timers.last_read = now;
        }
    }

    fn liveness_deadline(&self) -> Option<Duration> {
        let settings = &self.context.settings;
        match (&self.handshake, settings.heartbeat_s) {
            _ if self.closing.discards_input() => None,
            (Some(_), _) => Some(settings.handshake_timeout),
            (None, 0) => None,
            (None, seconds) => Some(self.timers.last_read + 2 * Duration::from_secs(seconds.into())),
        }
    }
}
