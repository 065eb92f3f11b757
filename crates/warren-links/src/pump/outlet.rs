//! The destination's side of the pump. It keeps each message until the destination has accepted it, and publishes it
//! again after a refusal or on a new connection. It does not know the source.

use std::future::pending;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use warren_types::Message;

use super::backoff::Backoff;
use super::destination::Destination;
use super::end::LinkEnd;
use super::ledger::InFlightTracker;
use super::rules::{Rules, Unroutable};
use super::stall::StallTracker;
use super::window::PREFETCH_BYTES;
use super::{AckMode, CHECK_INTERVAL};
use crate::client::{ClientError, Delivery, Event};
use crate::status::{Flow, Side, Status};

/// Maximum number of bytes buffered for the destination's socket.
const BACKLOG_MAX_BYTES: usize = 1 << 20;
/// The delay before the first repair of the destination. It prevents a busy loop if the repair does not help.
const REPAIR_DELAY: Duration = Duration::from_millis(500);

/// The state of a request to park returned messages.
enum Parking {
    Idle,
    Running(BoxFuture<'static, Result<(), String>>),
    Done(Result<(), String>),
}

/// A destination, and the messages that it has not accepted yet. Its methods fail only if it does not reconnect.
pub(super) struct Outlet<'a, E> {
    destination: Destination<'a, E>,
    mode: AckMode,
    status: &'a Status,
    pub(super) ledger: InFlightTracker,
    backoff: Backoff,
    pub(super) stalls: StallTracker,
    /// The number of publishes on this connection, which is also the confirm number of the last one.
    published: u64,
    /// Without confirms, a smaller backlog is the only sign of progress.
    backlog_before_wait: usize,
    /// The time of the next repair of the destination. It is set when the destination returns a message.
    repair_at: Option<Instant>,
    parking: Parking,
    /// Describes the last message that the destination returned.
    last_return: String,
    /// Whether the link is stopping, and only waits for outstanding confirms.
    pub(super) is_stopping: bool,
    /// Whether the source has taken its deliveries back, and will deliver them again.
    pub(super) is_source_lost: bool,
}

impl<'a, E: LinkEnd + 'a> Outlet<'a, E> {
    pub(super) fn new(
        destination: Destination<'a, E>,
        mode: AckMode,
        status: &'a Status,
        backoff: Backoff,
    ) -> Self {
        Self {
            destination,
            mode,
            status,
            ledger: InFlightTracker::default(),
            backoff,
            stalls: StallTracker::default(),
            published: 0,
            backlog_before_wait: 0,
            repair_at: None,
            parking: Parking::Idle,
            last_return: String::new(),
            is_stopping: false,
            is_source_lost: false,
        }
    }

    /// Whether the destination is connected and not blocked, and the link is not stopping.
    pub(super) fn may_publish(&self) -> bool {
        !self.is_stopping && self.stalls.alarm.is_none() && self.destination.end().is_some()
    }

    /// Whether a new message may be published.
    pub(super) fn has_capacity(&self) -> bool {
        self.ledger.refused() == 0 && self.ledger.bytes() < PREFETCH_BYTES && self.may_send()
    }

    /// Whether a confirm or the result of parking is outstanding.
    pub(super) fn is_waiting(&self) -> bool {
        self.ledger.outstanding() + self.ledger.unparked() > 0
    }

    fn may_send(&self) -> bool {
        self.may_publish()
            && self.backlog() < BACKLOG_MAX_BYTES
            && self.backoff.allows(self.ledger.outstanding())
    }

    fn backlog(&self) -> usize {
        self.destination.end().map_or(0, E::backlog)
    }

    /// Publishes the message of a delivery. The caller has checked [`Self::has_capacity`].
    pub(super) fn publish(&mut self, delivery: Delivery, message: Message, rules: &mut impl Rules<E>) {
        let Some(end) = self.destination.end_mut() else { return };
        end.publish(&message);
        self.published += 1;
        self.status.count_forwarded(message.size());
        if self.mode == AckMode::NoAck {
            return rules.stored(&message);
        }
        let delivered = (rules.unroutable() == Unroutable::Park).then_some(delivery.message);
        self.ledger.published(delivery.tag, self.published, message, delivered);
    }

    /// Handles the destination's responses, and publishes refused messages again, oldest first.
    pub(super) fn process(&mut self, rules: &mut impl Rules<E>) -> Result<(), ClientError> {
        if self.mode != AckMode::OnConfirm && self.backlog() < std::mem::take(&mut self.backlog_before_wait) {
            self.stalls.record_progress();
        }
        if let Err(error) = self.process_events(rules) {
            self.on_failure(error)?;
        }
        self.park(rules);
        if self.mode == AckMode::OnPublish && self.ledger.outstanding() > 0 && self.backlog() == 0 {
            self.on_confirm(self.published, true, rules);
        }
        if self.is_source_lost {
            self.ledger.keep_oldest_refused();
        }
        while self.may_send()
            && let (Some(message), Some(end)) = (self.ledger.next_refused(), self.destination.end_mut())
        {
            end.publish(message);
            self.published += 1;
            self.ledger.mark_republished(self.published);
        }
        Ok(())
    }

    fn process_events(&mut self, rules: &mut impl Rules<E>) -> Result<(), ClientError> {
        while let Some(end) = self.destination.end_mut()
            && let Some(event) = end.take()?
        {
            match event {
                Event::Confirmed { number, multiple, .. } => self.on_confirm(number, multiple, rules),
                Event::Refused { number, multiple, .. } => {
                    self.stalls.refusal = format!("destination: {}", end.refusal());
                    self.ledger.on_nack(number, multiple);
                    self.backoff.refused(number, self.published);
                    self.stalls.record_progress();
                    self.stalls.is_refusing |= self.ledger.refused() > 0;
                }
                Event::Returned { text, message, .. } => self.on_return(&text, &message, rules),
                Event::Blocked(reason) => {
                    self.stalls.alarm =
                        Some(format!("destination: the broker has blocked publishers: {reason}"));
                }
                Event::Unblocked => {
                    self.stalls.alarm = None;
                    self.stalls.record_progress();
                }
                Event::ChannelClosed { error, .. } => return Err(error),
                Event::Delivered(_) | Event::Cancelled { .. } => {}
            }
        }
        Ok(())
    }

    fn on_confirm(&mut self, number: u64, multiple: bool, rules: &mut impl Rules<E>) {
        let refused_before = self.ledger.refused();
        let stored = self.ledger.on_ack(number, multiple, |message| {
            // A message that the source delivers again is counted then.
            if !self.is_source_lost {
                rules.stored(message);
            }
        });
        if self.ledger.refused() > refused_before {
            self.backoff.refused(number, self.published);
        }
        self.backoff.stored(stored, number);
        self.stalls.record_progress();
        self.stalls.is_refusing = self.ledger.refused() > 0;
    }

    fn on_return(&mut self, text: &str, message: &Message, rules: &impl Rules<E>) {
        let unroutable = rules.unroutable();
        let is_kept = unroutable != Unroutable::Drop && self.mode == AckMode::OnConfirm;
        if is_kept {
            self.ledger.mark_returned(message);
            let Message { exchange, routing_key, .. } = message;
            self.last_return = format!(
                "destination: no queue receives messages for exchange '{exchange}' with routing key \
                 '{routing_key}': {text}"
            );
        } else {
            self.status.count_unroutable();
        }
        if unroutable == Unroutable::Retry {
            self.stalls.refusal.clone_from(&self.last_return);
            // Without confirms, every message that is published before the repair is lost.
            let delay = if is_kept { REPAIR_DELAY } else { Duration::ZERO };
            self.repair_at.get_or_insert_with(|| Instant::now() + delay);
        }
    }

    /// Applies the result of the last request to park, and starts the next one.
    fn park(&mut self, rules: &mut impl Rules<E>) {
        match std::mem::replace(&mut self.parking, Parking::Idle) {
            Parking::Idle => {}
            running @ Parking::Running(_) => {
                self.parking = running;
                return;
            }
            Parking::Done(Ok(())) => {
                let parked = self.ledger.on_parked(|message| {
                    self.status.count_unroutable();
                    if !self.is_source_lost {
                        rules.parked(message);
                    }
                });
                self.backoff.stored(parked, self.published);
                self.stalls.is_refusing = self.ledger.refused() > 0;
            }
            Parking::Done(Err(cause)) => {
                self.ledger.on_parking_failure();
                self.backoff.refused(self.published, self.published);
                self.stalls.refusal = format!("{}; failed to park them: {cause}", self.last_return);
                self.stalls.is_refusing = true;
            }
        }
        let returned = self.ledger.start_parking();
        if !returned.is_empty() {
            self.parking = Parking::Running(rules.park(returned));
        }
    }

    /// Starts to reconnect. Every unconfirmed message is published again on the new connection.
    fn on_failure(&mut self, error: ClientError) -> Result<(), ClientError> {
        self.stalls.refusal = self.destination.reconnect(error)?;
        self.ledger.on_disconnect();
        (self.published, self.repair_at, self.backoff) = (0, None, Backoff::slow_start());
        (self.stalls.alarm, self.stalls.is_refusing) = (None, self.ledger.refused() > 0);
        self.stalls.record_progress();
        Ok(())
    }

    /// Returns after any progress, or when a retry, a repair or a report is due. This method is cancel safe.
    pub(super) async fn wait(&mut self) -> Result<(), ClientError> {
        let timers = [self.backoff.until(), self.stalls.deadline(Instant::now()), self.repair_due()];
        if self.ledger.refused() > 0 && self.may_send() {
            // The backoff has ended since the last call of `process`.
            return Ok(());
        }
        self.backlog_before_wait = self.backlog();
        let timer = async {
            match timers.into_iter().flatten().min() {
                Some(due) => tokio::time::sleep_until(due).await,
                None => pending().await,
            }
        };
        let parking = async {
            let Parking::Running(request) = &mut self.parking else { return pending().await };
            self.parking = Parking::Done(request.await);
        };
        let waited = tokio::select! {
            waited = self.destination.wait() => waited,
            () = parking => Ok(()),
            () = timer => Ok(()),
        };
        waited.or_else(|error| self.on_failure(error))
    }

    /// Returns when the next repair of the destination is due. There is none while the link may not publish,
    /// because a blocked connection would not respond to a request.
    pub(super) fn repair_due(&self) -> Option<Instant> {
        self.repair_at.filter(|_| self.may_publish())
    }

    pub(super) async fn repair(&mut self, rules: &mut impl Rules<E>) -> Result<(), ClientError> {
        let Some(end) = self.destination.end_mut() else { return Ok(()) };
        match self.status.track_request(Side::Destination, rules.repair_destination(end)).await {
            Ok(true) => {
                self.backoff.retry_now();
                self.repair_at = None;
            }
            Ok(false) => {
                self.repair_at = (self.ledger.unconfirmed() > 0).then(|| Instant::now() + CHECK_INTERVAL);
            }
            Err(error) => return self.on_failure(error),
        }
        Ok(())
    }

    /// Updates the status of a connected destination. `unreadable` describes a message at which the source is stuck.
    pub(super) fn report(&mut self, has_capacity: bool, remaining: Option<u64>, unreadable: Option<String>) {
        let (Some(end), now) = (self.destination.end(), Instant::now()) else { return };
        self.stalls.set_waiting(self.is_waiting() || end.backlog() > 0, now);
        let unsendable = end.stuck_message().map(|cause| format!("destination: {cause}"));
        let unreadable = unreadable.map(|cause| format!("source: {cause}"));
        let reason = unsendable.as_deref().or(self.stalls.reason(now)).or(unreadable.as_deref());
        let flow = match (reason, has_capacity) {
            (Some(_), _) => Flow::Blocked,
            (None, true) => Flow::Running,
            (None, false) => Flow::Waiting,
        };
        self.status.set_flow(flow, self.ledger.refused(), remaining, reason);
    }

    pub(super) async fn close(self) {
        self.destination.close().await;
    }
}
