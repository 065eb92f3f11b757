//! Tracks why a connected link makes no progress.

use std::time::Duration;

use tokio::time::Instant;

/// How long the destination may be unresponsive before the link reports a stall. It is longer than a leader
/// election.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(10);

/// The conditions that are stalling a link. Several can apply at once.
#[derive(Debug, Default)]
pub(super) struct StallTracker {
    /// The reason for the destination's resource alarm. It is set between `connection.blocked` and
    /// `connection.unblocked`.
    pub(super) alarm: Option<String>,
    /// The problem that the last check of the source found, if any.
    pub(super) source: Option<String>,
    /// Why the destination last refused a message.
    pub(super) refusal: String,
    /// Whether any message that the destination rejected is still waiting to be stored.
    pub(super) is_refusing: bool,
    /// When the link started waiting for the destination without any progress.
    waiting_since: Option<Instant>,
}

impl StallTracker {
    /// Records that the destination has responded or read data.
    pub(super) fn record_progress(&mut self) {
        self.waiting_since = None;
    }

    /// Records whether the link has messages that the destination has yet to read or confirm.
    pub(super) fn set_waiting(&mut self, is_waiting: bool, now: Instant) {
        self.waiting_since = is_waiting.then(|| self.waiting_since.unwrap_or(now));
    }

    /// Returns the time at which [`Self::reason`] will change if the link makes no progress.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.waiting_since.map(|since| since + UNRESPONSIVE_AFTER).filter(|deadline| *deadline > now)
    }

    /// The most specific cause, if the link is stalled.
    pub(super) fn reason(&self, now: Instant) -> Option<&str> {
        let is_unresponsive = self.waiting_since.is_some_and(|since| since + UNRESPONSIVE_AFTER <= now);
        let unresponsive =
            is_unresponsive.then_some("destination: no message has been accepted for at least 10 s");
        let refusal = self.is_refusing.then_some(self.refusal.as_str());
        self.alarm.as_deref().or(unresponsive).or(refusal).or(self.source.as_deref())
    }
}
