//! The node's dead-letter publisher, which sends dead-lettered messages to the queues bound to their source
//! queue's dead-letter exchange. The host's task submits the messages, and is notified once every destination
//! has confirmed. Only then is a message removed from the source queue's store.
//!
//! Dead letters are published through `session`, like any other message. Memory is bounded by the number of
//! dead letters that each queue may have in flight.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture as _, FutureExt as _};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use warren_catalogue::{Catalogue, QueueKind, holding_exchange, is_hidden};
use warren_message::{Death, Lineage, dead_letter};
use warren_queue::{DeadLetterFailure, PositionSet};
use warren_types::history::MessageOrigin;
use warren_types::{QueueHost, QueueId, QueueSpec, SessionPublish, ShortStr};

use super::delay::{MessageVariants, route_due};
use super::publisher::InternalPublisher;
use super::routing::route_message;
use crate::clock;
use crate::connections::registry::Outcome;
use crate::mailbox::Mailbox;
use crate::queues::dead_letter_job::DeadLetterJob;
use crate::queues::losses::{DropReason, DropReporter};
use crate::session::Sessions;

/// Maximum number of jobs per iteration.
const BATCH_MAX: usize = 128;

/// Delay between attempts to refresh the catalogue.
const REFRESH_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Initial retry backoff for a dead letter that no destination accepted and that its queue retains. The
/// backoff doubles with each retry.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_secs(1);
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(15);

struct Outstanding {
    /// The host and queues of each publish.
    sent: Vec<(QueueHost, Vec<QueueId>)>,
    job: DeadLetterJob,
}

/// The destinations of a dead letter.
#[derive(Default)]
struct Destinations {
    /// The rewritten message for each host with a destination. With at-least-once dead-lettering there is one per
    /// queue, because a host's rejection does not name the queue.
    targets: Vec<(QueueHost, SessionPublish)>,
    /// Number of destinations that were skipped to avoid a cycle.
    cycles: u64,
}

/// Runs the dead-letter publisher until the node stops.
pub(crate) async fn run(
    sessions: Arc<Sessions>,
    losses: Arc<DropReporter>,
    jobs: Arc<Mailbox<DeadLetterJob>>,
    running: CancellationToken,
) {
    let mut task = DeadLetterPublisher {
        publisher: InternalPublisher::new(&sessions),
        sessions,
        outstanding: HashMap::new(),
        retained: Vec::new(),
        unknown: Vec::new(),
        waiting_sources: HashSet::new(),
        partly_stored: BTreeMap::new(),
        losses,
    };
    let (mut taken, mut refresh) = (Vec::new(), pin!(Fuse::terminated()));
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            Some(completed) = task.publisher.completed() => {
                completed.into_iter().for_each(|(number, outcomes)| task.on_completed(number, outcomes));
            }
            refreshed = refresh.as_mut() => task.on_refreshed(refreshed),
            _ = jobs.recv_many(&mut taken, BATCH_MAX) => task.publish(&mut taken),
        }
        if refresh.is_terminated() && !task.unknown.is_empty() {
            let unknown = std::mem::take(&mut task.unknown);
            refresh.set(refresh_catalogue(Arc::clone(&task.sessions), unknown).fuse());
        }
        task.schedule_retries(&jobs, &running);
    }
}

/// Refreshes the catalogue, retrying until it succeeds, and then returns the dead letters. Their source
/// queues keep the messages in the meantime.
async fn refresh_catalogue(sessions: Arc<Sessions>, mut unknown: Vec<DeadLetterJob>) -> Vec<DeadLetterJob> {
    while let Err(error) = sessions.cluster.linearize_miss().await {
        debug!(%error, "failed to refresh the catalogue for dead letters; retrying");
        tokio::time::sleep(REFRESH_RETRY_DELAY).await;
    }
    unknown.iter_mut().for_each(|job| job.is_catalogue_fresh = true);
    unknown
}

fn resubmit(sessions: &Arc<Sessions>, job: DeadLetterJob, jobs: &Mailbox<DeadLetterJob>) {
    // Skip the retry if the message was purged, or if the queue has a new leader, which publishes the message
    // itself.
    let is_purged =
        job.retention_token.as_ref().is_some_and(|retention_token| retention_token.strong_count() == 0);
    if job.done.is_closed() || is_purged {
        return;
    }
    let catalogue = sessions.cluster.catalogue().read();
    let Some(spec) = catalogue.queue_by_id(job.letter.queue).cloned() else {
        return job.end(Some(DeadLetterFailure::Unroutable));
    };
    let settings = catalogue.queue_settings(&spec);
    let DeadLetterJob { mut letter, done, retention_token, attempts, mut stored_in, .. } = job;
    letter.settings = Arc::new(settings);
    // Drop deleted queues from the set, since queue IDs are never reused.
    stored_in.retain(|queue| catalogue.queue_by_id(*queue).is_some());
    let attempts = attempts.saturating_add(1);
    let _stopping = jobs.push(DeadLetterJob {
        spec,
        letter,
        done,
        retention_token,
        is_catalogue_fresh: false,
        attempts,
        stored_in,
    });
}

struct DeadLetterPublisher {
    sessions: Arc<Sessions>,
    publisher: InternalPublisher,
    outstanding: HashMap<u64, Outstanding>,
    /// Dead letters that are waiting to be retried.
    retained: Vec<DeadLetterJob>,
    /// Dead letters that have no destination in this node's catalogue, which may be stale, and the later ones of their
    /// source queues.
    unknown: Vec<DeadLetterJob>,
    /// The queues whose dead letters wait for a refresh. Later ones must not overtake them if the catalogue catches up.
    waiting_sources: HashSet<QueueId>,
    /// The parked at-least-once dead letters that some destinations have, by source and destination. A retry skips those.
    partly_stored: BTreeMap<QueueId, BTreeMap<QueueId, PositionSet>>,
    losses: Arc<DropReporter>,
}

impl DeadLetterPublisher {
    /// Retries failed dead letters after a backoff. Each retry uses the source queue's current settings.
    fn schedule_retries(&mut self, jobs: &Arc<Mailbox<DeadLetterJob>>, running: &CancellationToken) {
        let mut waits: BTreeMap<Duration, Vec<DeadLetterJob>> = BTreeMap::new();
        for job in std::mem::take(&mut self.retained) {
            let wait = BACKOFF_MIN.saturating_mul(1 << job.attempts.min(10)).min(BACKOFF_MAX);
            waits.entry(wait).or_default().push(job);
        }
        for (wait, retained) in waits {
            let (sessions, jobs) = (Arc::clone(&self.sessions), Arc::clone(jobs));
            let again = async move {
                tokio::time::sleep(wait).await;
                retained.into_iter().for_each(|job| resubmit(&sessions, job, &jobs));
            };
            self.sessions.cluster.spawn_serving(running.clone().run_until_cancelled_owned(again));
        }
    }

    /// Retries a dead letter that has not reached a destination if its queue retains it. Otherwise its queue parks or
    /// drops it.
    fn give_up(&mut self, job: DeadLetterJob, failure: DeadLetterFailure) {
        if failure == DeadLetterFailure::Unroutable && holding_exchange(&job.spec.name).is_some() {
            // This is a client's publish that was routed late, and not a dead letter.
            self.losses.unroutable_when_due(&job.spec);
            return job.end(None);
        }
        let settings = &job.letter.settings;
        if settings.keeps_dead_letters {
            self.losses.retained(failure.into(), &job.spec, settings.dead_letter_exchange.as_deref());
            return self.retained.push(job);
        }
        // A refused publish has no position. Its publisher has got a nack.
        if !settings.parks || job.letter.position.0 == 0 {
            self.record_drop(&job, failure.into(), 1);
        } else if settings.retries_dead_letters && !job.stored_in.is_empty() {
            self.remember_destinations(&job);
        }
        job.end(Some(failure));
    }

    fn remember_destinations(&mut self, job: &DeadLetterJob) {
        if !self.partly_stored.contains_key(&job.letter.queue) {
            let catalogue = self.sessions.cluster.catalogue().read();
            self.partly_stored.retain(|source, _| catalogue.current_or_deleted_queue(*source).is_some());
        }
        let destinations = self.partly_stored.entry(job.letter.queue).or_default();
        for queue in &job.stored_in {
            destinations.entry(*queue).or_default().insert(job.letter.position);
        }
    }

    /// Moves what [`Self::remember_destinations`] has recorded into the job that retries the dead letter.
    fn recall_destinations(&mut self, job: &mut DeadLetterJob) {
        let Some(destinations) = self.partly_stored.get_mut(&job.letter.queue) else { return };
        destinations.retain(|queue, positions| {
            job.stored_in.extend(positions.remove(job.letter.position).then_some(*queue));
            !positions.is_empty()
        });
    }

    fn record_drop(&self, job: &DeadLetterJob, loss: DropReason, messages: u64) {
        let exchange = job.letter.settings.dead_letter_exchange.as_deref();
        self.losses.dropped(loss, &job.spec, exchange, messages);
    }

    /// Sends the dead letters that have waited for the refresh, and then those that arrived during it.
    fn on_refreshed(&mut self, mut jobs: Vec<DeadLetterJob>) {
        self.waiting_sources.clear();
        jobs.append(&mut self.unknown);
        self.publish(&mut jobs);
    }

    fn await_refresh(&mut self, job: DeadLetterJob) {
        self.waiting_sources.insert(job.letter.queue);
        self.unknown.push(DeadLetterJob { is_catalogue_fresh: false, ..job });
    }

    /// Routes and sends dead letters.
    fn publish(&mut self, jobs: &mut Vec<DeadLetterJob>) {
        let mut undeliverable = Vec::new();
        {
            let sessions = Arc::clone(&self.sessions);
            let catalogue = sessions.cluster.catalogue().read();
            let time = clock::now().0 / 1000;
            for mut job in jobs.drain(..) {
                self.recall_destinations(&mut job);
                if self.waiting_sources.contains(&job.letter.queue) {
                    self.await_refresh(job);
                    continue;
                }
                let targets = match route(&catalogue, &job, time) {
                    Some(Destinations { targets, cycles }) if !targets.is_empty() => {
                        // Count the loss only on the first attempt.
                        if cycles > 0 && job.attempts == 0 {
                            self.record_drop(&job, DropReason::Cycle, cycles);
                        }
                        targets
                    }
                    None if !job.is_catalogue_fresh => {
                        self.await_refresh(job);
                        continue;
                    }
                    None if job.stored_in.is_empty() => {
                        undeliverable.push((job, DeadLetterFailure::Unroutable));
                        continue;
                    }
                    Some(Destinations { cycles: 1.., .. }) if job.stored_in.is_empty() => {
                        undeliverable.push((job, DeadLetterFailure::Cycle));
                        continue;
                    }
                    // Either all destinations have the message, or none are left and some queues got it
                    // earlier. RabbitMQ also treats the latter as success.
                    Some(_) | None => {
                        job.end_stored(&catalogue);
                        continue;
                    }
                };
                let sent = targets.iter().map(|(host, publish)| (*host, publish.queues.clone())).collect();
                self.outstanding.insert(self.publisher.next_number(), Outstanding { sent, job });
                self.publisher.add(targets);
            }
        }
        undeliverable.into_iter().for_each(|(job, loss)| self.give_up(job, loss));
        self.publisher.send_in_background();
    }

    fn on_completed(&mut self, number: u64, mut outcomes: Vec<Outcome>) {
        let Some(Outstanding { sent, mut job }) = self.outstanding.remove(&number) else { return };
        for ((host, queues), outcome) in sent.iter().zip(&mut outcomes) {
            match outcome {
                Outcome::Stored => job.stored_in.extend(queues),
                // A node that has left the cluster rejects everything, but the queue may have moved to another node.
                Outcome::Refused if has_moved(&self.sessions, *host, queues) => *outcome = Outcome::QueueGone,
                Outcome::Refused | Outcome::QueueGone => {}
            }
        }
        match outcomes.into_iter().max() {
            // Another queue may now have the same name, so route again after refreshing the catalogue.
            Some(Outcome::QueueGone) => self.await_refresh(job),
            Some(Outcome::Refused) | None => self.give_up(job, DeadLetterFailure::Refused),
            Some(Outcome::Stored) => job.end_stored(&self.sessions.cluster.catalogue().read()),
        }
    }
}

/// Returns whether any of the queues is no longer on `host`.
fn has_moved(sessions: &Arc<Sessions>, host: QueueHost, queues: &[QueueId]) -> bool {
    let catalogue = sessions.cluster.catalogue().read();
    queues.iter().any(|queue| catalogue.queue_by_id(*queue).is_none_or(|spec| spec.host != host))
}

/// Returns the destinations of a dead letter, or `None` if the exchange does not exist or no queue is bound.
/// The target list is empty if every destination already has the message or would create a dead-letter cycle.
fn route(catalogue: &Catalogue, job: &DeadLetterJob, time: u64) -> Option<Destinations> {
    let DeadLetterJob { spec, letter, .. } = job;
    if let Some(exchange) = holding_exchange(&spec.name) {
        let mut targets = route_due(catalogue, &spec.vhost, exchange, &letter.message);
        targets.first()?;
        targets.retain(|(_, publish)| !publish.queues.iter().any(|queue| job.stored_in.contains(queue)));
        return Some(Destinations { targets, cycles: 0 });
    }
    let settings = &letter.settings;
    let name = settings.dead_letter_exchange.as_deref()?;
    // An overlong name cannot match any exchange.
    let exchange = ShortStr::try_from(name).ok()?;
    let key = settings.dead_letter_routing_key.as_deref().and_then(|key| ShortStr::try_from(key).ok());
    let death = Death {
        queue: &spec.name,
        reason: letter.reason.as_str(),
        time,
        exchange: &exchange,
        routing_key: key.as_ref(),
    };
    let mut message = letter.message.clone();
    let earlier = Lineage::take(&mut message.properties);
    let failures = earlier.failures.saturating_add(letter.failures);
    let dead = dead_letter(&message, &death);
    let key = dead.message.routing_key.to_string_lossy();
    let mut keys: Vec<&str> = vec![&*key];
    keys.extend(dead.extra_keys.iter().map(String::as_str));
    let set = route_message(catalogue, &spec.vhost, name, &keys, &dead.message, None)
        .inspect_err(|missing| debug!(queue = %spec.name, %missing, "dead-letter exchange not found"))
        .ok()?;
    let is_public =
        |(_, queue): &(_, QueueId)| !crate::queues::internal::is_internal_target(catalogue, &keys, *queue);
    let mut targeted = set.iter().filter(is_public).chain(set.histories()).peekable();
    targeted.peek()?;
    let mut counted = dead.message.clone();
    // A refused publish has no position, and gets no entry in the history.
    let has_entry = settings.history.is_some() && letter.position.0 > 0;
    let own = has_entry.then_some(MessageOrigin { queue: letter.queue, position: letter.position });
    let origin = earlier.origin.or(own);
    Lineage { failures, origin }.put(&mut counted.properties);
    let for_queues = MessageVariants::new(counted, set.delays());
    let for_streams = MessageVariants::new(dead.message.clone(), set.delays());
    let Destinations { mut targets, mut cycles } = Destinations::default();
    for (host, queue) in targeted.filter(|(_, queue)| !job.stored_in.contains(queue)) {
        let target = catalogue.queue_by_id(queue);
        if target.is_some_and(|target| dead.would_cycle(&target.name)) {
            cycles += 1;
            continue;
        }
        let round = target.map_or(0, |target| dead.death_count(&target.name));
        let copies =
            if target.is_some_and(|target| removes_lineage(target)) { &for_queues } else { &for_streams };
        let publish = SessionPublish { round, ..copies.publish(vec![queue], set.is_delayed(queue)) };
        let alike = |known: QueueHost, other: &SessionPublish| {
            known == host
                && (other.delay_ms, other.round) == (publish.delay_ms, publish.round)
                && other.message.properties == publish.message.properties
        };
        let together = match settings.is_at_least_once() {
            true => None,
            false => targets.iter_mut().find(|(known, other)| alike(*known, other)),
        };
        match together {
            Some((_, other)) => other.queues.push(queue),
            None => targets.push((host, publish)),
        }
    }
    Some(Destinations { targets, cycles })
}

/// Returns whether a queue removes a message's [`Lineage`] on delivery. A stream delivers its messages as they are stored,
/// and so does the queue of a recent history exchange.
pub(crate) fn removes_lineage(queue: &QueueSpec) -> bool {
    QueueKind::of(&queue.arguments) != QueueKind::Stream && !is_hidden(&queue.name)
}
