//! A connection's timers for the handshake, incoming and outgoing heartbeats, and shutdown.

use std::time::Duration;

use bytes::BytesMut;
use warren_types::connection::{Command, Severity};

use super::Machine;
use crate::connection::HeartbeatAction;

#[derive(Debug, Default)]
pub(super) struct Timers {
    handshake: Duration,
    heartbeat: Option<Duration>,
    /// When to next check the deliveries that are waiting for the channel-wide prefetch.
    pub(super) waiting_deliveries: Option<Duration>,
    /// Whether anything was read since the last heartbeat check.
    has_read: bool,
    /// Whether anything was written since the last heartbeat check.
    has_written: bool,
    /// Whether the next write contains only a heartbeat.
    writes_heartbeat: bool,
}

impl Timers {
    pub(super) fn new(handshake: Duration) -> Self {
        Self { handshake, ..Self::default() }
    }
}

impl Machine {
    /// Records that data was read from the socket.
    pub fn handle_read(&mut self) {
        self.timers.has_read = true;
        (self.shutdown.is_idle, self.shutdown.idle_deadline) = (false, None);
    }

    /// Records that data was written to the socket.
    pub fn handle_write(&mut self) {
        // A heartbeat does not count as traffic, or it would suppress the next heartbeat.
        self.timers.has_written = !std::mem::take(&mut self.timers.writes_heartbeat);
    }

    /// Returns the time at which [`Self::handle_timeout`] should next be called.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        let drain = self.drain.as_ref().and_then(|drain| drain.deadline());
        let others = [drain, self.timers.waiting_deliveries, self.shutdown.holds_output_until];
        others.into_iter().flatten().chain(self.liveness_deadline()).min()
    }

    /// Handles all expired deadlines. It is safe to call this early.
    pub fn handle_timeout(&mut self, now: Duration, out: &mut BytesMut) {
        self.shutdown.holds_output_until.take_if(|until| *until <= now);
        if self.timers.waiting_deliveries.take_if(|at| *at <= now).is_some() {
            self.requeue_waiting(now);
        }
        if self.liveness_deadline().is_none_or(|at| at > now) {
            return;
        }
        if self.shutdown.ending.is_some() {
            self.finish();
        } else if self.shutdown.disconnect_deadline.is_some() {
            self.finish_disconnected();
        } else if self.is_open {
            self.check_heartbeat(now, out);
        } else {
            self.commands.push_back(Command::Log(Severity::Info, "handshake timed out".into()));
            self.finish();
        }
    }

    fn liveness_deadline(&self) -> Option<Duration> {
        let regular = if self.is_open { self.timers.heartbeat } else { Some(self.timers.handshake) };
        let ending = self.shutdown.idle_deadline.into_iter().chain(self.shutdown.ending).min();
        ending.or(self.shutdown.disconnect_deadline).or(regular)
    }

    pub(super) fn schedule_heartbeat(&mut self, now: Duration) {
        self.timers.heartbeat = self.connection.heartbeat_tick_ms().map(|ms| now + Duration::from_millis(ms));
    }

    fn check_heartbeat(&mut self, now: Duration, out: &mut BytesMut) {
        self.schedule_heartbeat(now);
        // While the server is not reading, it cannot tell whether the client is sending.
        let has_read = std::mem::take(&mut self.timers.has_read) || !self.wants_input();
        let has_written = std::mem::take(&mut self.timers.has_written);
        let was_empty = out.is_empty();
        match self.connection.heartbeat(has_read, has_written, out) {
            HeartbeatAction::Nothing => {}
            HeartbeatAction::Send => self.timers.writes_heartbeat = was_empty,
            HeartbeatAction::Dead => {
                let text = format!(
                    "missed heartbeats from client, timeout: {}s",
                    self.connection.limits().heartbeat_s
                );
                self.commands.push_back(Command::Log(Severity::Info, text.into()));
                self.finish();
            }
        }
    }
}
