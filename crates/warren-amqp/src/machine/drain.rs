//! Closes a connection at the broker's request. A graceful close, on shutdown or by an operator, first drains
//! the connection:
//!
//! 1. Deliveries stop. A worker's replies are still accepted while it acknowledges the deliveries that it holds.
//! 2. Gets, and publishes that the client would retry, are no longer accepted. The outstanding ones are answered.
//! 3. Reading stops until publishes without confirms are stored too, so that publishes on the client's next
//!    connection cannot overtake them.
//! 4. `connection.close` is sent. Later publishes are discarded, so the socket of a publisher that only writes is
//!    closed soon after (see `close`).

use std::time::Duration;

use bytes::BytesMut;
use warren_types::AmqpError;
use warren_types::connection::{Command, Severity, UNWRITTEN_MAX_BYTES};

use super::Machine;

/// How long a shutdown waits for the client to acknowledge its outstanding deliveries. This covers the round
/// trip of a client that acks once its own publish is confirmed, without letting a slow consumer delay the
/// shutdown.
const ACK_GRACE: Duration = Duration::from_millis(250);

/// How long a client that keeps acknowledging deliveries, or a get in flight, may delay the close.
const WORK_GRACE_MAX: Duration = Duration::from_secs(1);

/// A graceful close in progress.
#[derive(Debug)]
pub(super) struct Drain {
    error: AmqpError,
    is_shutdown: bool,
    /// The deadline for closing the connection even if confirms are outstanding. `None` once it has passed.
    deadline: Option<Duration>,
    /// Set while publishes are still accepted.
    working: Option<Working>,
    /// The deadline for the gets in flight. `None` before and after the wait for them.
    gets_until: Option<Duration>,
    /// The deadline for outstanding acks. `None` until the wait for them starts.
    acks_until: Option<Duration>,
    /// Whether the machine is waiting for [`warren_types::connection::Event::Drained`].
    pub(super) awaits_broker: bool,
    /// Whether confirms were sent during the drain.
    pub(super) has_confirmed: bool,
}

/// The progress of a client that is finishing its deliveries.
#[derive(Debug)]
struct Working {
    unacknowledged: usize,
    /// Each ack extends this deadline, up to `latest`.
    until: Duration,
    latest: Duration,
}

impl Drain {
    /// Returns the time by which [`Machine::continue_drain`] must be called.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.deadline
            .into_iter()
            .chain(self.gets_until)
            .chain(self.acks_until)
            .chain(self.working.as_ref().map(|working| working.until))
            .min()
    }
}

impl Machine {
    /// Handles a close request from the broker, draining the connection first if there is a grace period. A
    /// second request closes it immediately, because that request may be revoking the user's access.
    pub(super) fn on_close_request(
        &mut self,
        now: Duration,
        error: AmqpError,
        grace: Option<Duration>,
        is_shutdown: bool,
        out: &mut BytesMut,
    ) {
        match grace {
            _ if self.shutdown.is_closing() => {}
            Some(grace) if self.drain.is_none() && self.is_open => {
                let latest = now + WORK_GRACE_MAX.min(grace / 2);
                let working = Some(Working { unacknowledged: usize::MAX, until: now, latest });
                let deadline = Some(now + grace);
                let drain = Drain {
                    error,
                    is_shutdown,
                    deadline,
                    working,
                    gets_until: None,
                    acks_until: None,
                    awaits_broker: false,
                    has_confirmed: false,
                };
                self.drain = Some(Box::new(drain));
                self.continue_work(now);
            }
            Some(_) | None => self.close_now(error, out),
        }
    }

    /// Advances the drain, if one is in progress.
    pub(super) fn continue_drain(&mut self, now: Duration, out: &BytesMut) {
        if self.drain.is_none() || self.continue_work(now) {
            return;
        }
        // Process buffered input first, unless it is held up by an alarm or by a client that is not reading.
        let is_idle =
            self.has_capacity || self.is_blocked() || self.shared_bytes + out.len() >= UNWRITTEN_MAX_BYTES;
        // A blocked publish gets no confirm. `AwaitStored` waits for the earlier ones.
        let is_drained = self.connection.is_drained() || self.is_blocked();
        let Some(drain) = &mut self.drain else { return };
        drain.gets_until.take_if(|until| now >= *until || !self.connection.has_get_in_flight());
        if drain.deadline.take_if(|deadline| now >= *deadline).is_some() {
            (drain.awaits_broker, drain.acks_until) = (true, None);
            let text = "timed out waiting for confirms; the client's retries may create duplicates";
            return self
                .commands
                .extend([Command::Log(Severity::Warning, text.into()), Command::TakeConfirms]);
        }
        if drain.awaits_broker || !is_idle || !is_drained || drain.gets_until.is_some() {
            // An expired grace period must not keep waking the task.
            drain.acks_until = drain.acks_until.filter(|until| *until > now);
            return;
        }
        let awaits_acks =
            drain.is_shutdown && self.connection.channels().any(|channel| channel.unacknowledged > 0);
        if awaits_acks && now < *drain.acks_until.get_or_insert(now + ACK_GRACE) {
            return;
        }
        (drain.awaits_broker, drain.acks_until) = (true, None);
        self.commands.push_back(Command::AwaitStored);
    }

    /// Stops accepting publishes once the client has finished its deliveries or stalls. Returns whether it is still working.
    fn continue_work(&mut self, now: Duration) -> bool {
        let Some(drain) = &mut self.drain else { return false };
        let Some(working) = &mut drain.working else { return false };
        let unacknowledged = self.connection.channels().map(|channel| channel.unacknowledged).sum();
        if std::mem::replace(&mut working.unacknowledged, unacknowledged) > unacknowledged {
            working.until = working.latest.min(now + ACK_GRACE);
        }
        // The publishes of other clients are accepted until the close anyway.
        let would_retry =
            self.expects_confirms || self.connection.channels().any(|channel| channel.transactional);
        if unacknowledged == 0 || !would_retry || now >= working.until {
            (drain.working, drain.gets_until) = (None, Some(now + WORK_GRACE_MAX));
            self.connection.start_drain();
        }
        drain.working.is_some()
    }

    pub(super) fn finish_drain(&mut self, out: &mut BytesMut) {
        if let Some(drain) = self.drain.take() {
            self.shutdown.is_node_stopping = drain.is_shutdown;
            // A busy publisher may be behind with reading its confirms.
            self.shutdown.is_idle =
                drain.is_shutdown && !drain.has_confirmed && !self.connection.is_discarding();
            self.close_now(drain.error, out);
        }
    }
}
