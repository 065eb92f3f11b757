//! Writes the session log one batch at a time, and sends the packets that were waiting for their record to be
//! stored.

use std::time::Duration;

use bytes::BytesMut;

use super::{Action, Connection, Failure};
use crate::Reason;
use crate::stored::session_log::SessionLog;

/// How long a write is delayed for batching if no packet is waiting for it.
const LAZY_WRITE_DELAY: Duration = Duration::from_millis(100);
/// How long PUBRELs wait for the rest of a full window. Parts of a window that are logged separately would otherwise stay
/// separate, and each of them would keep waiting for the others' writes.
const WINDOW_WRITE_DELAY: Duration = Duration::from_millis(2);

/// A packet to send once its log record is stored.
#[derive(Clone, Copy, Debug)]
pub(super) enum Waiter {
    Pubrec(u16),
    Pubrel(u16),
    Pubcomp(u16),
}

#[derive(Debug, Default)]
pub(super) struct LogWriter {
    pub(super) state: SessionLog,
    /// The `x-expires` of the log's queue.
    pub(super) expires_ms: Option<u64>,
    /// The packets waiting for the next write. `in_flight` holds those waiting for the current write.
    next: Vec<Waiter>,
    in_flight: Option<Vec<Waiter>>,
    write_at: Option<Duration>,
    renewed_at: Duration,
}

impl LogWriter {
    pub(super) fn new(state: SessionLog, expires_ms: Option<u64>, now: Duration) -> Self {
        Self { state, expires_ms, renewed_at: now, ..Self::default() }
    }

    pub(super) fn after_write(&mut self, waiter: Waiter) {
        self.next.push(waiter);
    }

    pub(super) fn is_drained(&self) -> bool {
        self.in_flight.is_none() && !self.state.has_unwritten()
    }

    /// Returns when to renew the log's queue. The queue has no consumer, so it would otherwise expire while
    /// the client is still connected.
    fn renew_at(&self) -> Option<Duration> {
        self.expires_ms.map(|expires_ms| self.renewed_at + Duration::from_millis(expires_ms / 3))
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.write_at.into_iter().chain(self.renew_at()).min()
    }
}

impl Connection {
    /// The session's log, which is created on first use.
    pub(super) fn log_mut(&mut self) -> &mut LogWriter {
        let (expires_ms, now) = (self.session.expires_ms(), self.now.elapsed);
        let empty = || SessionLog::restore(&[], self.client.connected_at);
        self.log.get_or_insert_with(|| Box::new(LogWriter::new(empty(), expires_ms, now)))
    }

    pub(super) fn write_log(&mut self) -> bool {
        let is_ready = |log: &&mut Box<LogWriter>| log.in_flight.is_none() && log.state.has_unwritten();
        let Some(log) = self.log.as_mut().filter(is_ready) else { return false };
        let has_only_pubrels = || log.next.iter().all(|waiter| matches!(waiter, Waiter::Pubrel(_)));
        let delay = if self.closing.has_begun() {
            Duration::ZERO
        } else if log.next.is_empty() {
            LAZY_WRITE_DELAY
        } else if has_only_pubrels() && self.outbound.expects_pubrecs(self.client.in_flight_max) {
            WINDOW_WRITE_DELAY
        } else {
            Duration::ZERO
        };
        let latest = self.now.elapsed + delay;
        if *log.write_at.insert(log.write_at.map_or(latest, |at| at.min(latest))) > self.now.elapsed {
            return false;
        }
        (log.write_at, log.in_flight) = (None, Some(std::mem::take(&mut log.next)));
        self.actions
            .push_back(Action::WriteLog { write: log.state.take_write(), expires_ms: log.expires_ms });
        true
    }

    pub(super) fn renew_log(&mut self) {
        let now = self.now.elapsed;
        if let Some(log) = self.log.as_mut().filter(|log| log.renew_at().is_some_and(|at| at <= now)) {
            log.renewed_at = now;
            self.actions.push_back(Action::RenewLog);
        }
    }

    pub(super) fn on_logged(&mut self, result: &Result<(), Failure>, out: &mut BytesMut) {
        for waiter in self.log.as_mut().and_then(|log| log.in_flight.take()).unwrap_or_default() {
            match (waiter, result) {
                (Waiter::Pubrec(id), _) => self.on_qos2_stored(id, result.clone(), out),
                (Waiter::Pubcomp(id), Ok(())) => self.complete_inbound(id, out),
                (Waiter::Pubrel(id), Ok(())) => self.on_release_logged(id, out),
                // The log cannot be created because the virtual host is at its queue limit. Continue
                // delivering without it.
                (Waiter::Pubrel(id), Err(failure)) if failure.reason == Reason::QuotaExceeded => {
                    self.settle_before_release(id)
                }
                (Waiter::Pubrel(_) | Waiter::Pubcomp(_), Err(failure)) => self.fail(failure.clone(), out),
            }
        }
    }
}
