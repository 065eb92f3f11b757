//! Moves messages from one broker to another. All links share this loop. It consumes from the source,
//! publishes to the destination, and acks each message at the source once the destination has stored it. The
//! loop is independent of queues, definitions and nodes, and leaves those to [`Rules`].

mod backoff;
mod end;
mod ledger;
#[cfg(test)]
mod poison_tests;
mod rules;
mod stall;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use warren_types::Message;

use self::backoff::Backoff;
pub(crate) use self::end::{End, LinkEnd};
use self::ledger::InFlightTracker;
pub(crate) use self::rules::{Control, Rules};
use self::stall::StallTracker;
use crate::client::{ClientError, Delivery, Event};
use crate::lease::Lease;
use crate::status::{Flow, Status};

/// The total size of in-flight messages at which the link stops reading from the source.
const IN_FLIGHT_MAX_BYTES: usize = 16 << 20;
/// Maximum number of bytes buffered for the destination's socket.
const BACKLOG_MAX_BYTES: usize = 1 << 20;
/// The interval between calls of [`Rules::poll`], for links that need them.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval for links that do not need polling.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(3600);
/// The minimum polling interval, which applies however often the metadata changes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The interval between calls of [`Rules::check_source`], and of [`Rules::repair_destination`] while it fails.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before the first repair of the destination. It prevents a busy loop if the repair does not help.
const REPAIR_DELAY: Duration = Duration::from_millis(500);
/// How long a stopping link waits for outstanding confirms, and for its final acks to be sent to the source.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// When a message is acknowledged at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckMode {
    /// The message is acknowledged once the destination has confirmed it.
    OnConfirm,
    /// The message is acknowledged once it has been written to the destination's socket.
    OnPublish,
    /// The message counts as acknowledged as soon as the source sends it.
    NoAck,
}

impl AckMode {
    /// Parses the value of `ack-mode`. The default is `on-confirm`.
    pub(crate) fn parse(name: Option<&str>) -> Self {
        match name {
            Some("on-publish") => Self::OnPublish,
            Some("no-ack") => Self::NoAck,
            Some(_) | None => Self::OnConfirm,
        }
    }
}

/// The cancellation tokens, metadata notifications and lease that control a running link.
#[derive(Debug)]
pub(crate) struct LinkContext {
    /// Cancelled when the link has to stop gracefully.
    pub(crate) stop: CancellationToken,
    /// Receives the revision of the cluster's metadata whenever it changes.
    pub(crate) changes: watch::Receiver<u64>,
    /// The lease that allows this node to run links.
    pub(crate) lease: Arc<Lease>,
    /// Cancelled if the link was deleted. This happens before `stop` is cancelled.
    pub(crate) deleted: CancellationToken,
    /// Whether the destination has failed before. A broker that refuses a message by closing the channel also drops the
    /// confirms of earlier ones. Without a slow start, the link would duplicate those on every attempt.
    pub(crate) starts_slowly: bool,
}

impl LinkContext {
    /// Whether the link is stopping because it was deleted, rather than because it is moving to another node.
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.is_cancelled()
    }
}

/// Why the loop ended.
#[derive(Debug)]
pub(crate) enum Exit {
    /// The link has completed its work.
    Finished,
    /// The link was asked to stop.
    Stopped,
    /// One end failed.
    Failed(Side, ClientError),
}

/// Identifies one end of a link in status and error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Destination,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Destination => "destination",
        }
    }
}

/// The state of the loop.
struct Pump<'a, R, E> {
    source: &'a mut E,
    destination: &'a mut E,
    mode: AckMode,
    rules: &'a mut R,
    status: &'a Status,
    lease: &'a Lease,
    ledger: InFlightTracker,
    backoff: Backoff,
    stalls: StallTracker,
    /// The confirm number of the last publish.
    published: u64,
    /// In `on-publish` mode, the tag of the last delivery that has not been written to the destination yet.
    unwritten: Option<u64>,
    /// The time of the next check of the source.
    check_at: Instant,
    /// Whether a message was delivered since the last check.
    has_delivered: bool,
    /// The time of the next repair of the destination. It is set when the destination returns a message.
    repair_at: Option<Instant>,
    is_stopping: bool,
}

/// Moves messages until the link has completed its work, one end fails, or `stop` is cancelled. Both ends must
/// be ready: the consumer is started, and the destination's channel is in confirm mode if `mode` needs that.
pub(crate) async fn run<R: Rules<E>, E: LinkEnd>(
    (source, destination): (&mut E, &mut E),
    mode: AckMode,
    rules: &mut R,
    status: &Status,
    context: &mut LinkContext,
) -> Exit {
    let mut pump = Pump {
        source,
        destination,
        mode,
        rules,
        status,
        lease: &context.lease,
        ledger: InFlightTracker::default(),
        backoff: if context.starts_slowly { Backoff::slow_start() } else { Backoff::default() },
        stalls: StallTracker::default(),
        published: 0,
        unwritten: None,
        check_at: Instant::now() + CHECK_INTERVAL,
        has_delivered: false,
        repair_at: None,
        is_stopping: false,
    };
    match pump.run(&context.stop, &mut context.changes).await {
        Ok(exit) => {
            pump.requeue().await;
            exit
        }
        Err((side, error)) => {
            if side == Side::Destination {
                pump.requeue().await;
                context.starts_slowly = true;
            }
            Exit::Failed(side, error)
        }
    }
}

type Failure = (Side, ClientError);

fn on_side(side: Side) -> impl Fn(ClientError) -> Failure {
    move |error| (side, error)
}

impl<R: Rules<E>, E: LinkEnd> Pump<'_, R, E> {
    async fn run(
        &mut self,
        stop: &CancellationToken,
        changes: &mut watch::Receiver<u64>,
    ) -> Result<Exit, Failure> {
        let mut poll_at = Instant::now();
        let mut drain_deadline = None;
        loop {
            // If this process was paused, the lease may have expired, and another node may be running the
            // link.
            if !self.lease.is_valid() {
                return Ok(Exit::Stopped);
            }
            self.process_confirms()?;
            self.retry_refused();
            self.process_deliveries()?;
            self.settle();
            let now = Instant::now();
            self.report(now);
            let is_idle = self.ledger.unconfirmed() == 0 && self.unwritten.is_none();
            if self.rules.remaining() == Some(0) && is_idle {
                self.flush().await?;
                return Ok(Exit::Finished);
            }
            if let Some(deadline) = drain_deadline
                && (self.ledger.outstanding() == 0 && self.unwritten.is_none() || deadline <= now)
            {
                self.flush().await?;
                return Ok(Exit::Stopped);
            }
            if (poll_at <= now || is_idle && self.rules.is_paused()) && !self.is_stopping {
                let polled =
                    self.status.track_request(Side::Source, self.rules.poll(self.source, is_idle)).await;
                if polled.map_err(on_side(Side::Source))? == Control::Finished {
                    return Ok(Exit::Finished);
                }
                poll_at = Instant::now()
                    + if self.rules.needs_polling() { POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
                continue;
            }
            if self.check_ends(now).await? {
                continue;
            }
            let timers =
                [self.backoff.until(), self.stalls.deadline(now), self.check_due(), self.repair_due()];
            let wake_at =
                drain_deadline.unwrap_or_else(|| timers.into_iter().flatten().fold(poll_at, Ord::min));
            let (reads, follows_metadata) = (self.has_capacity(), self.rules.needs_polling());
            let Self { source, destination, .. } = self;
            let backlog = destination.backlog();
            tokio::select! {
                moved = source.wait(reads) => moved.map_err(on_side(Side::Source))?,
                moved = destination.wait(true) => moved.map_err(on_side(Side::Destination))?,
                () = tokio::time::sleep_until(wake_at) => {}
                Ok(()) = changes.changed(), if drain_deadline.is_none() && follows_metadata => {
                    poll_at = poll_at.min(Instant::now() + POLL_INTERVAL_MIN);
                }
                () = stop.cancelled(), if drain_deadline.is_none() => {
                    self.is_stopping = true;
                    drain_deadline = Some(Instant::now() + DRAIN_TIMEOUT);
                }
            }
            if self.mode != AckMode::OnConfirm && self.destination.backlog() < backlog {
                self.stalls.record_progress();
            }
        }
    }

    /// Whether the link can accept another delivery.
    fn has_capacity(&self) -> bool {
        let is_below_limit =
            self.rules.remaining().is_none_or(|remaining| (self.ledger.unconfirmed() as u64) < remaining);
        self.may_publish()
            && is_below_limit
            && !self.rules.is_paused()
            && self.ledger.refused() == 0
            && self.ledger.bytes() < IN_FLIGHT_MAX_BYTES
            && self.destination.backlog() < BACKLOG_MAX_BYTES
            && self.backoff.allows(self.ledger.outstanding())
    }

    fn may_publish(&self) -> bool {
        !self.is_stopping && self.stalls.alarm.is_none()
    }

    /// Returns when the next check of the source is due, or `None` while the source is not being read. A
    /// request would buffer every delivery that arrives before its response.
    fn check_due(&self) -> Option<Instant> {
        self.has_capacity().then_some(self.check_at)
    }

    /// Returns when the next repair of the destination is due. There is none while the link may not publish,
    /// because a blocked connection would not respond to a request.
    fn repair_due(&self) -> Option<Instant> {
        self.repair_at.filter(|_| self.may_publish())
    }

    /// Checks the source or repairs the destination if either is due, and returns whether it did.
    async fn check_ends(&mut self, now: Instant) -> Result<bool, Failure> {
        if self.repair_due().is_some_and(|due| due <= now) {
            let repairing = self.rules.repair_destination(self.destination);
            let is_repaired = self.status.track_request(Side::Destination, repairing).await;
            if is_repaired.map_err(on_side(Side::Destination))? {
                self.backoff.retry_now();
                self.repair_at = None;
            } else {
                self.repair_at = (self.ledger.unconfirmed() > 0).then(|| Instant::now() + CHECK_INTERVAL);
            }
            return Ok(true);
        }
        if self.check_due().is_some_and(|due| due <= now) {
            let is_quiet = !std::mem::take(&mut self.has_delivered);
            let checked =
                self.status.track_request(Side::Source, self.rules.check_source(self.source, is_quiet)).await;
            self.stalls.source =
                checked.map_err(on_side(Side::Source))?.map(|cause| format!("source: {cause}"));
            self.check_at = Instant::now() + CHECK_INTERVAL;
            return Ok(true);
        }
        Ok(false)
    }

    fn process_deliveries(&mut self) -> Result<(), Failure> {
        while self.has_capacity() {
            let Some(event) = self.source.take().map_err(on_side(Side::Source))? else { break };
            match event {
                Event::Delivered(delivery) => self.forward(&delivery),
                Event::ChannelClosed { error, .. } => return Err((Side::Source, error)),
                Event::Cancelled { .. } => return Err((Side::Source, ClientError::Cancelled)),
                Event::Confirmed { .. }
                | Event::Refused { .. }
                | Event::Returned { .. }
                | Event::Blocked(_)
                | Event::Unblocked => {}
            }
        }
        Ok(())
    }

    fn forward(&mut self, delivery: &Delivery) {
        self.has_delivered = true;
        let tag = delivery.tag;
        let Some(message) = self.rules.forward(delivery) else {
            match self.mode {
                AckMode::OnConfirm => self.ledger.mark_skipped(tag),
                AckMode::OnPublish => self.unwritten = Some(tag),
                AckMode::NoAck => {}
            }
            return;
        };
        self.published = self.destination.publish(&message);
        self.status.count_forwarded(message.size());
        match self.mode {
            AckMode::OnConfirm => self.ledger.published(tag, self.published, message),
            AckMode::OnPublish => {
                self.unwritten = Some(tag);
                self.rules.stored(&message);
            }
            AckMode::NoAck => self.rules.stored(&message),
        }
    }

    fn process_confirms(&mut self) -> Result<(), Failure> {
        while let Some(event) = self.destination.take().map_err(on_side(Side::Destination))? {
            match event {
                Event::Confirmed { number, multiple, .. } => self.on_confirm(number, multiple),
                Event::Refused { number, multiple, .. } => {
                    self.ledger.on_nack(number, multiple);
                    self.backoff.refused(number, self.published);
                    self.stalls.record_progress();
                    self.stalls.is_refusing |= self.ledger.refused() > 0;
                    self.stalls.refusal = format!("destination: {}", self.destination.refusal());
                }
                Event::Returned { text, message, .. } => self.on_return(&text, &message),
                Event::Blocked(reason) => {
                    self.stalls.alarm =
                        Some(format!("destination: the broker has blocked publishers: {reason}"));
                }
                Event::Unblocked => {
                    self.stalls.alarm = None;
                    self.stalls.record_progress();
                }
                Event::ChannelClosed { error, .. } => return Err((Side::Destination, error)),
                Event::Delivered(_) | Event::Cancelled { .. } => {}
            }
        }
        Ok(())
    }

    fn on_confirm(&mut self, number: u64, multiple: bool) {
        let refused_before = self.ledger.refused();
        let rules = &mut *self.rules;
        let stored = self.ledger.on_ack(number, multiple, |message| rules.stored(message));
        if self.ledger.refused() > refused_before {
            self.backoff.refused(number, self.published);
        }
        self.backoff.stored(stored, number);
        self.stalls.record_progress();
        self.stalls.is_refusing = self.ledger.refused() > 0;
    }

    fn on_return(&mut self, text: &str, message: &Message) {
        let is_kept = self.rules.retries_unroutable() && self.mode == AckMode::OnConfirm;
        if is_kept {
            self.ledger.mark_returned(message);
            let Message { exchange, routing_key, .. } = message;
            self.stalls.refusal = format!(
                "destination: no queue receives messages for exchange '{exchange}' with routing key \
                 '{routing_key}': {text}"
            );
        } else {
            self.status.count_unroutable();
        }
        if self.rules.retries_unroutable() {
            // Without confirms, every message that is published before the repair is lost.
            let delay = if is_kept { REPAIR_DELAY } else { Duration::ZERO };
            self.repair_at.get_or_insert_with(|| Instant::now() + delay);
        }
    }

    /// Publishes refused messages again, oldest first, as far as the backoff allows.
    fn retry_refused(&mut self) {
        while self.may_publish() && self.backoff.allows(self.ledger.outstanding()) {
            let Some(message) = self.ledger.next_refused() else { break };
            self.published = self.destination.publish(message);
            self.ledger.mark_republished(self.published);
        }
    }

    /// Acks the messages that the destination has accepted.
    fn settle(&mut self) {
        while let Some(ack) = self.ledger.settle() {
            self.source.ack(ack.tag, ack.multiple);
        }
        if self.destination.backlog() == 0
            && let Some(tag) = self.unwritten.take()
        {
            self.source.ack(tag, true);
        }
    }

    fn report(&mut self, now: Instant) {
        let is_waiting = self.ledger.outstanding() > 0 || self.destination.backlog() > 0;
        self.stalls.set_waiting(is_waiting, now);
        let stuck =
            |end: &E, side: Side| end.stuck_message().map(|cause| format!("{}: {cause}", side.name()));
        let (unsendable, unreadable) =
            (stuck(self.destination, Side::Destination), stuck(self.source, Side::Source));
        let reason = unsendable.as_deref().or(self.stalls.reason(now)).or(unreadable.as_deref());
        let flow = match (reason, self.has_capacity()) {
            (Some(_), _) => Flow::Blocked,
            (None, true) => Flow::Running,
            (None, false) => Flow::Waiting,
        };
        self.status.set_flow(flow, self.ledger.refused(), self.rules.remaining(), reason);
    }

    /// Sends the last acks.
    async fn flush(&mut self) -> Result<(), Failure> {
        let flushing = async {
            while self.source.backlog() > 0 {
                self.source.wait(false).await?;
            }
            Ok(())
        };
        let flushed = tokio::time::timeout(DRAIN_TIMEOUT, flushing).await;
        flushed.unwrap_or(Err(ClientError::TimedOut(DRAIN_TIMEOUT.as_secs()))).map_err(on_side(Side::Source))
    }

    /// Returns all unacknowledged messages to the source before the link disconnects. Closing the
    /// connection would count as a failed delivery, and a quorum queue drops a message after 20 of those.
    async fn requeue(&mut self) {
        if self.mode == AckMode::NoAck || !self.lease.is_valid() {
            return;
        }
        self.settle();
        let requeueing = self.source.requeue();
        // If this fails, closing the connection requeues them.
        drop(tokio::time::timeout(DRAIN_TIMEOUT, requeueing).await);
    }
}
