//! Moves messages from one broker to another. All links share this loop. It consumes from the source,
//! publishes to the destination, and acks each message at the source once the destination has stored it. The
//! loop is independent of queues, definitions and nodes, and leaves those to [`Rules`].
//!
//! A source may drop a message that was delivered too often, so trouble at the destination must not return any:
//!
//! - The source stays connected and is always read (`intake`), with a prefetch that is bounded by bytes (`window`).
//! - The destination reconnects separately, and gets its unconfirmed messages again (`outlet`).
//! - If the source takes its deliveries back, the link consumes again only after the destination has accepted one.

mod backoff;
mod destination;
pub(crate) mod end;
mod intake;
mod ledger;
#[cfg(test)]
mod outage_tests;
mod outlet;
mod rules;
mod stall;
#[cfg(test)]
mod tests;
mod window;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::backoff::Backoff;
use self::destination::Destination;
pub(crate) use self::destination::Reopener;
pub(crate) use self::end::{End, LinkEnd, requeue_all};
use self::intake::Intake;
use self::outlet::Outlet;
pub(crate) use self::rules::{Control, Returned, Rules, Unroutable};
pub(crate) use self::window::{PREFETCH_BYTES, Window};
use crate::client::ClientError;
use crate::lease::Lease;
use crate::reconnect::AttemptOutcome;
pub(crate) use crate::status::Side;
use crate::status::Status;

/// The interval between calls of [`Rules::poll`], for links that need them.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval for links that do not need polling.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(3600);
/// The minimum polling interval, which applies however often the metadata changes.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The interval between calls of [`Rules::check_source`], and of [`Rules::repair_destination`] while it fails.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a stopping link waits for outstanding confirms, and for its final acks to be sent to the source.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping link continues to connect.
const OPENING_GRACE: Duration = Duration::from_secs(1);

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

    /// Opens the link's ends, or returns `None` if the link has to stop. The consumer may have started already, and
    /// dropping its connection would count as a failed delivery, so the attempt gets a moment to finish.
    pub(crate) async fn open<T>(&self, opening: impl Future<Output = T>) -> Option<T> {
        if self.stop.is_cancelled() {
            return None;
        }
        let mut opening = Box::pin(opening);
        match self.stop.run_until_cancelled(&mut opening).await {
            None => tokio::time::timeout(OPENING_GRACE, opening).await.ok(),
            opened => opened,
        }
    }
}

/// The two ends of a link, ready to move messages: the consumer is started, and the destination's channel is in confirm
/// mode if the ack mode needs that.
pub(crate) struct Ends<'a, E> {
    pub(crate) source: E,
    /// The window whose count the source's consumer has, or `None` if its prefetch is fixed. That suits only a source
    /// without a delivery limit, or one in this cluster.
    pub(crate) window: Option<Window>,
    pub(crate) destination: E,
    /// Without it, a failure of the destination ends the attempt, and requeues the source's deliveries.
    pub(crate) reopener: Option<Reopener<'a, E>>,
}

/// Why the loop ended, other than by a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    /// The link has completed its work.
    Finished,
    /// The link was asked to stop.
    Stopped,
}

type Failure = (Side, ClientError);

fn on_side(side: Side) -> impl Fn(ClientError) -> Failure {
    move |error| (side, error)
}

/// The state of the loop.
struct Pump<'a, R, E> {
    intake: Intake<E>,
    outlet: Outlet<'a, E>,
    mode: AckMode,
    rules: &'a mut R,
    status: &'a Status,
    /// The time of the next check of the source.
    check_at: Instant,
    /// Whether a message was delivered since the last check.
    has_delivered: bool,
}

/// Moves messages until the link has completed its work, is asked to stop, or has to connect to its source again.
/// Closes both ends.
pub(crate) async fn run<'a, R: Rules<E>, E: LinkEnd + 'a>(
    Ends { source, window, destination, reopener }: Ends<'a, E>,
    mode: AckMode,
    rules: &'a mut R,
    status: &'a Status,
    context: &mut LinkContext,
) -> AttemptOutcome {
    let since = Instant::now();
    // Without acks, only disconnecting keeps the source from sending its whole queue, and it returns nothing.
    let destination = Destination::new(destination, reopener.filter(|_| mode != AckMode::NoAck), status);
    let backoff = if context.starts_slowly { Backoff::slow_start() } else { Backoff::default() };
    let mut pump = Pump {
        intake: Intake::new(source, window, mode),
        outlet: Outlet::new(destination, mode, status, backoff),
        mode,
        rules,
        status,
        check_at: since + CHECK_INTERVAL,
        has_delivered: false,
    };
    let mut exit = pump.run(context).await;
    if !context.lease.is_valid() {
        return AttemptOutcome::Stopped;
    }
    // A request on another channel can fail while the consumer still has its deliveries.
    if matches!(
        exit,
        Ok(_) | Err((Side::Destination, _) | (_, ClientError::Cancelled | ClientError::Channel { .. }))
    ) {
        pump.requeue().await;
    }
    let Pump { intake, mut outlet, rules, .. } = pump;
    let mut source = intake.into_end();
    if exit == Ok(Exit::Finished) || (exit.is_ok() && context.is_deleted()) {
        source.end_subscription();
    }
    if matches!(exit, Err((Side::Source, _))) && !rules.is_source_temporary() {
        source.close().await;
        match await_acceptance(&mut outlet, rules, context).await {
            Ok(true) => {}
            Ok(false) => exit = Ok(Exit::Stopped),
            Err(error) => exit = Err((Side::Destination, error)),
        }
        outlet.close().await;
    } else {
        tokio::join!(source.close(), outlet.close());
    }
    match exit {
        Ok(Exit::Finished) => AttemptOutcome::Finished,
        Ok(Exit::Stopped) => AttemptOutcome::Stopped,
        Err((side, error)) => {
            context.starts_slowly |= side == Side::Destination;
            AttemptOutcome::failed(Some(since), side, &error)
        }
    }
}

/// Waits until the destination accepts messages, after the source has taken its deliveries back. Only a publish can show
/// that, so the oldest message is retried, and arrives twice. Returns false if the link has to stop.
async fn await_acceptance<'a, E: LinkEnd + 'a>(
    outlet: &mut Outlet<'a, E>,
    rules: &mut impl Rules<E>,
    context: &LinkContext,
) -> Result<bool, ClientError> {
    outlet.is_source_lost = true;
    while context.lease.is_valid() && !context.stop.is_cancelled() {
        outlet.process(rules)?;
        if outlet.may_publish() && outlet.ledger.unconfirmed() == 0 {
            return Ok(true);
        }
        outlet.report(false, rules.remaining(), None);
        if outlet.repair_due().is_some_and(|due| due <= Instant::now()) {
            outlet.repair(rules).await?;
        } else {
            context.stop.run_until_cancelled(outlet.wait()).await.transpose()?;
        }
    }
    Ok(false)
}

impl<'a, R: Rules<E>, E: LinkEnd + 'a> Pump<'a, R, E> {
    async fn run(&mut self, context: &mut LinkContext) -> Result<Exit, Failure> {
        let LinkContext { stop, changes, lease, .. } = context;
        let mut poll_at = Instant::now();
        let (mut drain_deadline, mut exit) = (None, None);
        loop {
            // If this process was paused, the lease may have expired, and another node may be running the
            // link.
            if !lease.is_valid() {
                return Ok(Exit::Stopped);
            }
            if drain_deadline.is_none() && (exit.is_some() || stop.is_cancelled()) {
                self.outlet.is_stopping = true;
                drain_deadline = Some(Instant::now() + DRAIN_TIMEOUT);
            }
            self.outlet.process(self.rules).map_err(on_side(Side::Destination))?;
            self.process_deliveries().map_err(on_side(Side::Source))?;
            self.settle();
            let (has_capacity, now) = (self.has_capacity(), Instant::now());
            self.outlet.report(has_capacity, self.rules.remaining(), self.intake.end.stuck_message());
            let is_drained = self.outlet.ledger.unconfirmed() == 0;
            if self.rules.remaining() == Some(0) && is_drained {
                self.flush().await?;
                return Ok(Exit::Finished);
            }
            if drain_deadline.is_some_and(|deadline| !self.outlet.is_waiting() || deadline <= now) {
                self.flush().await?;
                return Ok(exit.unwrap_or(Exit::Stopped));
            }
            if !self.outlet.is_stopping {
                if poll_at <= now || is_drained && self.rules.is_paused() {
                    let is_idle = is_drained && self.intake.is_empty();
                    let polling = self.rules.poll(&mut self.intake.end, is_idle);
                    let polled = self.status.track_request(Side::Source, polling).await;
                    if polled.map_err(on_side(Side::Source))? == Control::Finished {
                        // A message whose confirm is outstanding would be requeued, and arrive twice.
                        exit = Some(Exit::Finished);
                    }
                    poll_at = Instant::now()
                        + if self.rules.needs_polling() { POLL_INTERVAL } else { IDLE_POLL_INTERVAL };
                    continue;
                }
                if self.check_ends(now, stop).await? {
                    continue;
                }
                self.intake.resize(self.outlet.ledger.unsettled(), false);
            }
            let wake_at =
                drain_deadline.unwrap_or_else(|| self.check_due().map_or(poll_at, |due| due.min(poll_at)));
            let follows_metadata = self.rules.needs_polling();
            tokio::select! {
                moved = self.intake.wait(has_capacity) => moved.map_err(on_side(Side::Source))?,
                moved = self.outlet.wait() => moved.map_err(on_side(Side::Destination))?,
                () = tokio::time::sleep_until(wake_at) => {}
                Ok(()) = changes.changed(), if drain_deadline.is_none() && follows_metadata => {
                    poll_at = poll_at.min(Instant::now() + POLL_INTERVAL_MIN);
                }
                () = stop.cancelled(), if drain_deadline.is_none() => {}
            }
        }
    }

    /// Whether the link can forward another delivery.
    fn has_capacity(&self) -> bool {
        let unconfirmed = self.outlet.ledger.unconfirmed();
        self.rules.remaining().is_none_or(|remaining| (unconfirmed as u64) < remaining)
            && self.intake.admits(unconfirmed)
            && !self.rules.is_paused()
            && self.outlet.has_capacity()
    }

    /// Returns when the next check of the source is due, or `None` while the link forwards nothing. A request would
    /// buffer every delivery that arrives before its response.
    fn check_due(&self) -> Option<Instant> {
        self.has_capacity().then_some(self.check_at)
    }

    /// Makes a request to one of the ends if any is due, and returns whether it did.
    async fn check_ends(&mut self, now: Instant, stop: &CancellationToken) -> Result<bool, Failure> {
        if self.outlet.repair_due().is_some_and(|due| due <= now) {
            // A node that shuts down does not wait for the request's timeout, and would drop the source's connection.
            let repairing = stop.run_until_cancelled(self.outlet.repair(self.rules));
            let repaired = self.intake.read_during(repairing).await;
            repaired.transpose().map_err(on_side(Side::Destination))?;
        } else if self.check_due().is_some_and(|due| due <= now) {
            let is_quiet = !std::mem::take(&mut self.has_delivered);
            let checking = self.rules.check_source(&mut self.intake.end, is_quiet);
            let checked = self.status.track_request(Side::Source, checking).await;
            self.outlet.stalls.source =
                checked.map_err(on_side(Side::Source))?.map(|cause| format!("source: {cause}"));
            self.check_at = Instant::now() + CHECK_INTERVAL;
        } else if self.intake.starts_backlog_check(now) {
            let has_backlog = self.status.track_request(Side::Source, self.intake.end.has_backlog()).await;
            self.intake.resize(self.outlet.ledger.unsettled(), has_backlog.map_err(on_side(Side::Source))?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn process_deliveries(&mut self) -> Result<(), ClientError> {
        while self.has_capacity()
            && let Some(delivery) = self.intake.next()?
        {
            self.has_delivered = true;
            match self.rules.forward(&delivery) {
                Some(message) => self.outlet.publish(delivery, message, self.rules),
                None if self.mode == AckMode::NoAck => {}
                None => self.outlet.ledger.mark_skipped(delivery.tag),
            }
        }
        self.intake.fill()
    }

    /// Acks the messages that the destination has accepted.
    fn settle(&mut self) {
        while let Some(ack) = self.outlet.ledger.settle() {
            self.intake.end.ack(ack.tag, ack.multiple);
        }
    }

    /// Sends the last acks.
    async fn flush(&mut self) -> Result<(), Failure> {
        let flushing = async {
            while self.intake.end.backlog() > 0 {
                self.intake.end.wait(false).await?;
            }
            Ok(())
        };
        let flushed = tokio::time::timeout(DRAIN_TIMEOUT, flushing).await;
        flushed.unwrap_or(Err(ClientError::TimedOut(DRAIN_TIMEOUT.as_secs()))).map_err(on_side(Side::Source))
    }

    /// Acks the messages that the destination has accepted, and returns the others.
    async fn requeue(&mut self) {
        if self.mode != AckMode::NoAck {
            self.settle();
            requeue_all(&mut self.intake.end).await;
        }
    }
}
