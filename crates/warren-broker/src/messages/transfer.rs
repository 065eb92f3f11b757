//! Moves messages between queues for operators. Each message is republished, and the original is removed once
//! the copy is stored. A failure in between may leave a duplicate, but never loses the message. A full
//! destination refuses the copy, so a move pushes nothing out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_api::calls::{Move, MoveTo, Moved};
use warren_catalogue::quota::{ROUND, Space};
use warren_message::scheduling::{DELIVERY_TIME, delivery_time};
use warren_message::{Lineage, restore_dead_lettered, with_header};
use warren_proto::shard::StoredMessage;
use warren_types::history::{Cause, RemovalReason};
use warren_types::{AMQPValue, Message, QueueHost, QueueId, SessionPublish, ShortStr, UnixMillis};

use super::scan::{ScannedMessage, WorkLimit};
use super::selector::Selector;
use crate::cluster::Cluster;
use crate::connections::registry::Outcome;
use crate::limits::quota::{Quota, Quotas};
use crate::publishing::dead_letter::removes_lineage;
use crate::publishing::delay::MessageVariants;
use crate::publishing::publisher::InternalPublisher;
use crate::publishing::routing::route_message;
use crate::random::random_u64;
use crate::session::Sessions;

/// The maximum work that one request may do.
const WORK_LIMIT: WorkLimit = WorkLimit { messages: 20_000, bytes: 128 << 20, time: Duration::from_secs(5) };
/// The number of messages that are moved per batch.
const BATCH_MESSAGES: u32 = 256;
/// How long to wait for the confirms of one batch. Messages that are not confirmed in time count as rejected
/// and stay in the source queue.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(20);
/// How long one batch waits for the usage of a virtual host with `max-bytes` to be measured.
pub(crate) const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Moves messages. The move completes even if the caller stops waiting.
pub(crate) async fn move_messages(
    sessions: &Arc<Sessions>,
    quotas: &Arc<Quotas>,
    request: Move,
) -> Option<Moved> {
    sessions.cluster.spawn_serving(run(Arc::clone(sessions), Arc::clone(quotas), request))?.await.ok()?
}

/// Returns the error of a move that `max-bytes` has stopped at its first message. A move that has made progress reports
/// it instead, and the caller's next request gets the error.
pub(crate) fn limit_error(moved: &Moved) -> Option<String> {
    let max = moved.reached_max_bytes.filter(|_| moved.moved == 0)?;
    Some(exceeds_max_bytes(max))
}

pub(crate) fn exceeds_max_bytes(max: u64) -> String {
    format!("the next message would exceed vhost limit max-bytes ({max})")
}

/// Moves as many of the requested messages as the work limit allows. Returns `None` if this node does not
/// serve the queue.
async fn run(sessions: Arc<Sessions>, quotas: Arc<Quotas>, moving: Move) -> Option<Moved> {
    let vhost = sessions.cluster.catalogue().read().queue_by_id(moving.queue)?.vhost.clone();
    let selector = Selector::begin(&sessions, moving.selection(), WORK_LIMIT).await?;
    let moved = Moved { until: selector.until, ..Moved::default() };
    let (quota, full) = (quotas.get(&vhost), BTreeSet::new());
    let mut transfer = Transfer {
        sessions: &sessions,
        vhost: &vhost,
        quota,
        moving: &moving,
        selector,
        moved,
        stayed: 0,
        full,
    };
    while transfer.has_work() {
        let next = transfer.selector.next();
        if transfer.move_batch().await.is_none() {
            // The next leader continues, and the caller must not lose these counts.
            let moved = Moved { next, ..transfer.moved };
            return (moved.moved + moved.refused + moved.unconfirmed > 0).then_some(moved);
        }
    }
    Some(transfer.finish().await)
}

/// The state of one request.
struct Transfer<'a> {
    sessions: &'a Arc<Sessions>,
    vhost: &'a str,
    quota: Option<Arc<Quota>>,
    moving: &'a Move,
    selector: Selector,
    /// The result so far. Its `next` is the first message that did not fit below `max-bytes`.
    moved: Moved,
    /// The number of waiting messages that were examined and remain in the queue.
    stayed: u64,
    /// The destinations that have refused a message. They get no later one, which would overtake it.
    full: BTreeSet<QueueId>,
}

impl Transfer<'_> {
    fn has_work(&self) -> bool {
        self.selector.has_work()
            && self.moved.next.is_none()
            && !self.has_reached_limit()
            && self.moving.step.is_none_or(|step| self.moved.moved < step)
    }

    /// Dead letters have several destinations, so one that is full does not end their return.
    fn has_reached_limit(&self) -> bool {
        self.moved.full > 0 && self.moving.to != MoveTo::Origin
    }

    async fn move_batch(&mut self) -> Option<()> {
        let Move { copy, to, user, numbers, .. } = self.moving;
        let batch = match *copy {
            true => self.selector.read(BATCH_MESSAGES).await?,
            false => self.selector.withdraw(BATCH_MESSAGES).await?,
        };
        self.stayed += batch.unselected;
        self.moved.held += if numbers.is_empty() { 0 } else { batch.held };
        let (mut messages, mut sent, mut staying) = (Vec::new(), Vec::new(), Vec::new());
        for found in batch.messages {
            let (number, stored) = (found.number, keep_due_time(found));
            let publishes = route(&self.sessions.cluster, self.vhost, to, stored.message);
            let queues =
                Vec::from_iter(publishes.iter().flat_map(|(_, publish)| publish.queues.iter().copied()));
            if queues.is_empty() || queues.iter().any(|queue| self.full.contains(queue)) {
                self.moved.full += u64::from(!queues.is_empty());
                staying.push(stored.position);
            } else {
                sent.push((number, stored.position, queues, publishes.len() > 1));
                messages.push(publishes);
            }
        }
        let (outcomes, reached_max_bytes) =
            send(self.sessions, self.quota.clone(), messages, self.moving).await;
        let unsent = sent.split_off(outcomes.len().min(sent.len()));
        self.moved.reached_max_bytes = reached_max_bytes;
        (self.moved.next, self.moved.left) =
            (unsent.first().map(|(number, ..)| *number), unsent.len() as u64);
        let mut stored = Vec::new();
        for ((_, position, queues, is_split), outcome) in sent.into_iter().zip(outcomes) {
            if outcome == Some(Outcome::Stored) {
                stored.push(position);
                continue;
            }
            if outcome == Some(Outcome::Refused) {
                self.moved.full += 1;
                self.full.extend(queues);
            }
            self.moved.unconfirmed += u64::from(outcome.is_none() || is_split);
            staying.push(position);
        }
        let count = stored.len() as u64;
        self.moved.refused += staying.len() as u64;
        self.stayed += staying.len() as u64 + if *copy { count } else { 0 };
        if !*copy {
            staying.extend(unsent.iter().map(|(_, position, ..)| *position));
            let (inspector, cause) = (self.selector.inspector(), Cause::by_user(RemovalReason::Moved, user));
            if inspector.restore(staying).await.is_none() || inspector.remove(stored, cause).await.is_none() {
                self.moved.unconfirmed += count;
                return None;
            }
        }
        self.moved.moved += count;
        Some(())
    }

    async fn finish(self) -> Moved {
        let mut moved = self.moved;
        let counts = self.selector.inspector().parts().await.map(|(_, counts)| counts).unwrap_or_default();
        moved.delayed_left = counts.delayed;
        moved.next = moved.next.or_else(|| self.selector.next());
        match (self.selector.numbers_left(), moved.next) {
            (Some(numbers), Some(_)) => moved.left += numbers,
            // The remaining positions are beyond the last message.
            (Some(numbers), None) => moved.held += numbers,
            (None, Some(_)) => {
                let movable = counts.ready + if self.moving.include_delayed { counts.delayed } else { 0 };
                moved.left = movable.saturating_sub(self.stayed);
            }
            (None, None) => {}
        }
        Moved { next: moved.next.filter(|_| !self.has_reached_limit()), ..moved }
    }
}

/// The publishes that one message has been routed to.
type Publishes = Vec<(QueueHost, SessionPublish)>;

/// Publishes messages in order, and stops at the first one that would take the virtual host beyond `max-bytes`. Returns
/// the outcomes of those that were sent, and the limit if it was reached.
async fn send(
    sessions: &Arc<Sessions>,
    quota: Option<Arc<Quota>>,
    mut messages: Vec<Publishes>,
    moving: &Move,
) -> (Vec<Option<Outcome>>, Option<u64>) {
    let mut outcomes = Vec::new();
    let deadline = Instant::now() + MEASUREMENT_TIMEOUT;
    loop {
        let space = |publishes: &Publishes| match (&quota, growth_bytes(publishes, moving)) {
            (None, _) | (_, 0) => Space::Reserved,
            (Some(quota), bytes) => quota.with(|machine, _| machine.reserve_space(bytes)),
        };
        let misfit = messages.iter().map(space).enumerate().find(|(_, space)| *space != Space::Reserved);
        let rest = messages.split_off(misfit.map_or(messages.len(), |(index, _)| index));
        outcomes.extend(InternalPublisher::new(sessions).publish(messages, CONFIRM_TIMEOUT).await);
        messages = rest;
        match misfit {
            Some((_, Space::Exceeds(max))) => return (outcomes, Some(max)),
            Some(_) if Instant::now() < deadline => tokio::time::sleep(ROUND).await,
            // The usage is unknown, for example because a node does not respond, so the rest counts as refused.
            Some(_) | None => {
                outcomes.resize(outcomes.len() + messages.len(), None);
                return (outcomes, None);
            }
        }
    }
}

/// Returns the bytes that a message adds to its virtual host. A move adds them only if it reaches several queues.
fn growth_bytes(publishes: &Publishes, moving: &Move) -> u64 {
    let sizes =
        publishes.iter().flat_map(|(_, publish)| publish.queues.iter().map(|_| publish.message.size()));
    sizes.skip(usize::from(!moving.copy)).sum::<usize>() as u64
}

/// Returns a scanned message after [`set_due_time`].
pub(super) fn keep_due_time(ScannedMessage { mut stored, due_at, .. }: ScannedMessage) -> StoredMessage {
    set_due_time(&mut stored.message, due_at);
    stored
}

/// Gives a message from a delayed exchange a delivery time, because its `x-delay` does not act again.
pub(crate) fn set_due_time(message: &mut Message, due_at: Option<UnixMillis>) {
    if let Some(due_at) = due_at.filter(|due_at| delivery_time(message) != Some(*due_at)) {
        let time = AMQPValue::LongLongInt(i64::try_from(due_at.0).unwrap_or(i64::MAX));
        message.properties = with_header(&message.properties, DELIVERY_TIME, Some(&time));
    }
}

/// Returns a random deduplication round, so that a queue that has seen a message before does not drop its copy as a
/// duplicate. Dead-letter rounds are small numbers, so setting the top bit avoids collisions.
pub(crate) fn random_round() -> u32 {
    u32::try_from(random_u64() >> 33).unwrap_or_default() | 1 << 31
}

/// Builds the publishes for one message. Returns an empty list if the message is unroutable.
fn route(cluster: &Cluster, vhost: &str, to: &MoveTo, mut message: Message) -> Publishes {
    let lineage = Lineage { failures: 0, ..Lineage::take(&mut message.properties) };
    let catalogue = &*cluster.catalogue().read();
    let origin = restore_dead_lettered(&message)
        .and_then(|(queue, revived)| Some((catalogue.queue(vhost, &queue)?, revived)));
    let origin_id = origin.as_ref().map(|(spec, _)| spec.id);
    let mut publishes = match to {
        MoveTo::Exchange { name, routing_key } => {
            let (Ok(exchange), Ok(key)) =
                (ShortStr::try_from(name.as_str()), ShortStr::try_from(routing_key.as_str()))
            else {
                return Vec::new();
            };
            let message = Message { exchange, routing_key: key, ..message };
            let keys = [routing_key.as_str()];
            let set =
                route_message(catalogue, vhost, name, &keys, &message, Some(cluster)).unwrap_or_default();
            if set.is_empty()
                || set
                    .iter()
                    .any(|(_, queue)| crate::queues::internal::is_internal_target(catalogue, &keys, queue))
            {
                return Vec::new();
            }
            let (traced, plain): (Vec<_>, Vec<_>) =
                set.iter().chain(set.histories()).partition(|(_, queue)| {
                    lineage.origin.is_some()
                        && catalogue.queue_by_id(*queue).is_some_and(|spec| removes_lineage(spec))
                });
            let mut publishes = MessageVariants::new(message.clone(), set.delays()).publishes(plain, &set);
            if !traced.is_empty() {
                let mut message = message.clone();
                lineage.put(&mut message.properties);
                publishes.extend(MessageVariants::new(message, set.delays()).publishes(traced, &set));
            }
            publishes
        }
        MoveTo::Origin => origin
            .map(|(spec, mut message)| {
                // The name may belong to a stream by now.
                if removes_lineage(spec) {
                    lineage.put(&mut message.properties);
                }
                let queues = vec![spec.id];
                (spec.host, SessionPublish { queues, message, ..SessionPublish::default() })
            })
            .into_iter()
            .collect(),
    };
    let round = random_round();
    for (_, publish) in &mut publishes {
        (publish.round, publish.is_move) = (round, true);
        publish.is_redrive = origin_id.is_some_and(|origin| publish.queues == [origin]);
    }
    publishes
}
