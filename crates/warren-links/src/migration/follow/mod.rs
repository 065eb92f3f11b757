//! Moves messages from the old broker's queue into the local queue of the same name. Messages that are
//! published locally are held back until all older messages have arrived.
//!
//! The link works in rounds. In each round, the local queue takes a snapshot of the messages that it is
//! holding back. The link then asks the old broker for its queue length. The snapshot is released when that
//! many messages have been stored locally, or when the old broker's queue is empty.

mod count;
mod intake;

use std::time::Duration;

use serde_json::Map;
use tokio::time::Instant;
use warren_broker::admin::{AdminError, Operator};
use warren_broker::{BacklogQueue, LinkedQueue};

use self::count::OldCount;
use super::counter::Counter;
use super::demand::{DeletionPolicy, Demand, FetchMode};
use super::dual::{DualReader, preserves_amqp10, requeues_in_place};
use super::old_queue::{self, CHECK_INTERVAL_MIN};
use super::transfer::Transfer;
use super::{MIGRATION_PARAMETER, Migration, Mode, QueueLink, RECONNECT_DELAY, wait_for_local_queue};
use crate::client::{ClientError, Connection, Login};
use crate::cluster::{Cluster, Identity};
use crate::pump::{LinkContext, Side, Window};
use crate::reconnect::{AttemptOutcome, Reconnect, wait_to_reconnect};
use crate::status::{Flow, Status};
use crate::uri::AmqpUri;

/// Maximum number of unacknowledged messages. A lost connection counts as a failed delivery for each of them,
/// and brokers drop messages that fail too often. The prefetch count is therefore reduced while the link
/// keeps failing.
const PREFETCH: u16 = 256;
const PREFETCH_MIN: u16 = 10;
/// How long a stopping link waits for its last messages to be stored.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between checks for a queue that is missing on the old broker. RabbitMQ logs an error for each
/// check.
const MISSING_QUEUE_POLL_INTERVAL: Duration = Duration::from_secs(4);
/// How long the link may receive nothing, while consumers here are waiting, before the status reports it.
const STARVED_AFTER: Duration = Duration::from_secs(5);
const STARVED: &str =
    "the old broker delivers only to its own consumers; move them, or run `warren migrate release QUEUE`";
const UNCOUNTED: &str = "the old broker's queue has no leader, or is slow to respond";

pub(super) async fn run(
    link: &QueueLink,
    uri: &AmqpUri,
    cluster: &Cluster,
    status: &Status,
    context: LinkContext,
) {
    let identity = Identity::of_migration(link.name(), &link.vhost);
    let mut reconnect = Reconnect::new(RECONNECT_DELAY);
    let mut failures = 0;
    loop {
        let started = Instant::now();
        let outcome = match connect_and_follow(link, uri, cluster, status, &context, &mut failures).await {
            Ok(()) => AttemptOutcome::Stopped,
            Err(_) if !context.lease.is_valid() => AttemptOutcome::Stopped,
            // A deleted queue is not a failure. The next attempt waits for it to be declared again.
            Err(LinkError::Local(AdminError::NotFound)) => {
                tokio::time::sleep(CHECK_INTERVAL_MIN).await;
                continue;
            }
            Err(LinkError::OldBroker(error)) if old_queue::is_missing(&error) => continue,
            Err(LinkError::OldBroker(error)) => AttemptOutcome::failed(Some(started), Side::Source, &error),
            Err(LinkError::Local(error)) => {
                AttemptOutcome::Failed { was_stable: false, reason: format!("destination: {error}") }
            }
            Err(LinkError::NotStored) => AttemptOutcome::Failed {
                was_stable: true,
                reason: "destination: the queue rejected a message".to_owned(),
            },
        };
        let AttemptOutcome::Failed { was_stable, reason } = outcome else { return };
        status.set_failed(&reason);
        reconnect.record_failure(was_stable, &identity, &reason);
        failures += 1;
        if !wait_to_reconnect(&mut reconnect, &context.stop).await {
            return;
        }
    }
}

/// Why a link failed.
enum LinkError {
    OldBroker(ClientError),
    Local(AdminError),
    /// A message was not stored. The old broker delivers it again after the link reconnects.
    NotStored,
}

impl From<ClientError> for LinkError {
    fn from(error: ClientError) -> Self {
        Self::OldBroker(error)
    }
}

impl From<AdminError> for LinkError {
    fn from(error: AdminError) -> Self {
        Self::Local(error)
    }
}

/// Connects to the old broker, and moves messages until the link stops or fails. `failures` counts the
/// connections that have failed since the last message was stored.
async fn connect_and_follow(
    link: &QueueLink,
    uri: &AmqpUri,
    cluster: &Cluster,
    status: &Status,
    context: &LinkContext,
    failures: &mut u32,
) -> Result<(), LinkError> {
    let local = BacklogQueue::new(cluster.local.broker(), &link.vhost, &link.queue, link.migration);
    let prefetch = (PREFETCH >> (*failures).min(8)).max(PREFETCH_MIN);
    let window = Window::new(prefetch);
    let connecting = async {
        let definition = wait_for_local_queue(&local, status).await;
        status.set_starting();
        let login = Login { keeps_amqp10: true, ..Login::from_uri(uri, &link.vhost, &link.name()) };
        let mut old_broker = cluster.dial(uri, &login).await?;
        wait_for_old_queue(&mut old_broker, &local, &link.queue, status).await?;
        let channel = old_broker.open_channel().await?;
        old_broker.prefetch(channel, window.count()).await?;
        Ok::<_, LinkError>((definition, old_broker, channel))
    };
    let Some(connected) = context.stop.run_until_cancelled(connecting).await else { return Ok(()) };
    let (definition, old_broker, channel) = connected?;
    let spec = &definition.spec;
    let settings = &local.unsuspended_settings(spec);
    let reads_both = !old_broker.keeps_amqp10()
        && preserves_amqp10(&old_broker.version, &spec.name, spec.auto_delete, settings);
    let requeues = settings.delivery_limit.is_some() && requeues_in_place(&old_broker.version, settings);
    let identity = Identity::of_migration(link.name(), &link.vhost);
    let dual = DualReader::new(
        cluster,
        &link.uri,
        identity,
        &link.queue,
        settings.is_quorum && !old_broker.is_warren,
    )?;
    let mut follower = Follower {
        admin: cluster.admin.as_ref(),
        status,
        local,
        definition,
        mode: link.mode,
        revision: None,
        old_broker,
        channel,
        prefetch,
        window,
        dual,
        reads_both,
        wants_batch: false,
        counter: Counter::default(),
        unused_reply_to: String::new(),
        is_consuming: false,
        is_attached_for_count: false,
        reported: None,
        transfer: Transfer::default(),
        snapshot: 0,
        release_at: None,
        waiting_since: None,
        next_round: Instant::now(),
        interval: CHECK_INTERVAL_MIN,
    };
    let result = Box::pin(follower.run(context)).await;
    if follower.transfer.stored > 0 {
        *failures = 0;
    }
    if context.lease.is_valid() {
        if result.is_ok() {
            // Messages that are stored but not acknowledged would arrive twice.
            let _timed_out = tokio::time::timeout(STOP_TIMEOUT, follower.flush()).await;
        }
        follower.dual.detach().await;
        if requeues && !matches!(result, Err(LinkError::OldBroker(_))) {
            follower.old_broker.requeue_and_close().await;
        } else {
            follower.old_broker.close().await;
        }
    }
    result
}

/// Waits until the queue exists on the old broker. Until then there are no older messages, so the local queue
/// holds nothing back.
///
/// If the old broker deleted the queue because its consumers moved to this cluster, the link declares it
/// again. Otherwise messages from publishers that have not moved yet would be unroutable.
async fn wait_for_old_queue(
    old_broker: &mut Connection,
    local: &BacklogQueue,
    name: &str,
    status: &Status,
) -> Result<(), LinkError> {
    let (mut snapshot, mut interval, mut refusal) = (0, CHECK_INTERVAL_MIN, None);
    while old_queue::check(old_broker, name).await?.is_none() {
        status.set_running(Map::new());
        let next_check = Instant::now() + MISSING_QUEUE_POLL_INTERVAL;
        let mut may_declare = true;
        while Instant::now() < next_check {
            let queue = local.definition().ok_or(AdminError::NotFound)?;
            let state = local.release(snapshot).await?;
            snapshot = state.snapshot;
            status.set_tally(state.tally);
            if may_declare && state.is_used && old_queue::deletion_policy(&queue) != DeletionPolicy::Never {
                match old_queue::declare(old_broker, local, &queue).await {
                    Ok(()) => return Ok(()),
                    Err(error @ ClientError::Channel { .. }) => {
                        refusal = Some(format!("failed to declare the queue on the old broker: {error}"));
                        may_declare = false;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            let reason = refusal.as_deref().unwrap_or("the queue does not exist on the old broker");
            status.set_flow(Flow::Running, 0, Some(0), Some(reason));
            interval = next_interval(interval, state.holds, &queue);
            old_queue::idle(old_broker, interval).await?;
        }
    }
    Ok(())
}

/// Returns the delay until the next round. It is short while messages are held back or being polled for, and
/// backs off exponentially otherwise.
fn next_interval(last: Duration, is_busy: bool, queue: &LinkedQueue) -> Duration {
    if is_busy { CHECK_INTERVAL_MIN } else { (last * 2).min(old_queue::check_interval(queue)) }
}

struct Follower<'a> {
    admin: &'a Operator,
    status: &'a Status,
    local: BacklogQueue,
    definition: LinkedQueue,
    mode: Mode,
    /// The catalogue revision at which `definition` and `mode` were read.
    revision: Option<u64>,
    old_broker: Connection,
    channel: u16,
    prefetch: u16,
    window: Window,
    dual: DualReader<'a>,
    /// Whether messages are read through `dual`, instead of an AMQP 0-9-1 consumer.
    reads_both: bool,
    /// Whether `dual` should fetch more messages as soon as none are in flight.
    wants_batch: bool,
    counter: Counter,
    /// The last `reply-to` of an AMQP 1.0 message that named no queue on either broker.
    unused_reply_to: String,
    is_consuming: bool,
    /// Whether `dual` stays attached until the link is idle, so that it need not reconnect for each count.
    is_attached_for_count: bool,
    /// The values last reported in the status: the mode, and whether the link is the last consumer of an
    /// auto-delete queue.
    reported: Option<(Mode, bool)>,
    transfer: Transfer,
    /// The snapshot taken in the last round. It is released when the number of stored messages reaches
    /// `release_at`.
    snapshot: u64,
    release_at: Option<u64>,
    /// When consumers here began to wait for the old broker's messages, and how many had been received by then.
    waiting_since: Option<(Instant, u64)>,
    next_round: Instant,
    interval: Duration,
}

impl Follower<'_> {
    async fn run(&mut self, context: &LinkContext) -> Result<(), LinkError> {
        while !context.stop.is_cancelled() {
            let is_batch_due =
                (self.wants_batch || self.dual.has_message()) && self.transfer.in_flight() == 0;
            if is_batch_due || Instant::now() >= self.next_round {
                self.run_round().await?;
            }
            self.receive()?;
            self.send().await?;
            let results = tokio::select! {
                biased;
                () = context.stop.cancelled() => return Ok(()),
                results = self.local.results() => results,
                waited = self.old_broker.wait(true) => waited.map(|()| Vec::new())?,
                waited = self.dual.wait() => waited.map(|()| Vec::new())?,
                () = tokio::time::sleep_until(self.next_round) => Vec::new(),
            };
            self.acknowledge(&results).await?;
            self.resize(false);
        }
        Ok(())
    }

    /// Reads the queue's definition and the mode again if the catalogue has changed.
    fn refresh(&mut self) -> Result<(), LinkError> {
        let revision = self.admin.revision();
        if self.revision.replace(revision) == Some(revision) {
            return Ok(());
        }
        // A queue that was declared again has new counts.
        let same_queue = self.local.definition().filter(|queue| queue.spec.id == self.definition.spec.id);
        self.definition = same_queue.ok_or(AdminError::NotFound)?;
        let current =
            self.local.global_parameter(MIGRATION_PARAMETER).and_then(|record| Migration::parse(&record));
        self.mode = current.map_or(self.mode, |migration| migration.mode);
        Ok(())
    }

    /// Runs one round. It releases held messages once all older messages have been stored, and adjusts the
    /// intake from the old broker.
    async fn run_round(&mut self) -> Result<(), LinkError> {
        self.refresh()?;
        let is_due = self.release_at.is_some_and(|count| self.transfer.stored >= count);
        let releasing = self.local.release(if is_due { self.snapshot } else { 0 });
        let released = old_queue::with_heartbeats(&mut self.old_broker, releasing).await?;
        self.wants_batch = false;
        // A message in transit on the other connection would be missing from the count below.
        let may_release = released.as_ref().is_ok_and(|state| state.ready > 0);
        if (self.dual.has_message() && self.transfer.in_flight() == 0)
            || (may_release && self.dual.may_hold_message())
        {
            self.fetch().await?;
        }
        // `holds` describes only the next message, so it misses the local ones that wait behind moved messages.
        let may_hold = released.as_ref().is_ok_and(|state| state.holds || state.waiting > 0);
        let has_local = released.as_ref().is_ok_and(|state| state.holds || state.ready > state.waiting);
        let needs_proof = self.mode == Mode::Drain || (may_hold && has_local);
        let OldCount { info: mut old_broker, is_known } = self.count(needs_proof).await?;
        old_broker.messages = old_broker.messages.saturating_add(self.dual.held());
        let left = is_known.then_some(old_broker.messages);
        // The message count in the response excludes deliveries that arrived before it.
        self.receive()?;
        self.send().await?;
        let state = match released {
            // The link stays connected. Disconnecting would delete an auto-delete queue on the old broker, and
            // would count as a failed delivery of every message in flight.
            Err(AdminError::Unavailable(cause)) => {
                let reason = format!("destination: {cause}");
                self.report(self.reported.is_some_and(|(_, is_last)| is_last), left, Some(&reason));
                self.next_round = Instant::now() + old_queue::check_interval(&self.definition);
                return Ok(());
            }
            released => released?,
        };
        self.status.set_tally(state.tally);
        if state.snapshot != self.snapshot {
            (self.snapshot, self.release_at) = (state.snapshot, None);
        }
        if let Some(left) = left {
            let release_at = *self.release_at.get_or_insert(self.transfer.received + u64::from(left));
            if left == 0 && self.transfer.in_flight() == 0 {
                self.release_at = Some(release_at.min(self.transfer.stored));
            }
        }
        // The old broker's consumers may still requeue older messages, and no client here is waiting yet.
        let awaits_move = self.mode == Mode::Follow
            && !state.is_used
            && old_broker.consumers > u32::from(self.is_consuming);
        if awaits_move {
            self.release_at = None;
        }
        let demand = Demand {
            mode: self.mode,
            deletion_policy: old_queue::deletion_policy(&self.definition),
            is_used: state.is_used,
            waiting: state.waiting,
            is_blocked: self.local.is_blocked(),
            is_consuming: self.is_consuming,
            consumers: old_broker.consumers,
        };
        let is_starved = self
            .is_starved(state.holds && state.is_used && old_broker.messages > 0 && old_broker.consumers > 1);
        let reason = demand.is_blocked.then_some("a resource alarm on this cluster blocks the link");
        let reason = reason.or((is_starved || self.dual.is_yielding).then_some(STARVED));
        self.report(demand.is_last_consumer(), left, reason.or((!is_known).then_some(UNCOUNTED)));
        if self.reads_both {
            match self.drive_dual(demand, old_broker.messages).await {
                // A broker that does not speak AMQP 1.0 has no such messages.
                Err(LinkError::OldBroker(error))
                    if error == ClientError::from(warren_amqp10::client::Failure::Header) =>
                {
                    self.reads_both = false
                }
                driven => driven?,
            }
        } else {
            self.set_consuming(demand.fetch_mode() == FetchMode::Consume).await?;
            self.resize(self.is_consuming && old_broker.messages > 0);
        }
        let polls = demand.fetch_mode() == FetchMode::Poll && old_broker.messages > 0;
        if polls {
            self.poll(old_broker.messages).await?;
        }
        self.interval = next_interval(
            self.interval,
            (state.holds && !awaits_move) || polls || self.wants_batch,
            &self.definition,
        );
        self.is_attached_for_count &=
            state.holds || self.interval < old_queue::check_interval(&self.definition);
        self.next_round = Instant::now() + self.interval;
        Ok(())
    }

    /// Returns whether consumers here have been waiting for a while, and the link has received nothing since.
    fn is_starved(&mut self, is_waiting: bool) -> bool {
        let received = self.transfer.received;
        let unchanged = self.waiting_since.filter(|(_, before)| *before == received);
        self.waiting_since = is_waiting.then(|| unchanged.unwrap_or_else(|| (Instant::now(), received)));
        self.waiting_since.is_some_and(|(since, _)| since.elapsed() >= STARVED_AFTER)
    }

    /// Updates the status. `left` is the length of the old broker's queue, and `stall` the cause of a stall.
    fn report(&mut self, is_last_consumer: bool, left: Option<u32>, stall: Option<&str>) {
        let current = Some((self.mode, is_last_consumer));
        if std::mem::replace(&mut self.reported, current) != current {
            self.status.set_running(Map::from_iter([
                ("mode".to_owned(), self.mode.name().into()),
                ("last_consumer".to_owned(), is_last_consumer.into()),
            ]));
        }
        let flow = if stall.is_some() { Flow::Blocked } else { Flow::Running };
        self.status.set_flow(flow, self.transfer.in_flight(), left.map(u64::from), stall);
    }
}
