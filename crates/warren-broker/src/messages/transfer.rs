//! Moves messages between queues for operators. Each message is republished, and the original is removed once
//! the copy is stored. A failure in between may leave a duplicate, but never loses the message.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_api::calls::{Move, MoveTo, Moved};
use warren_catalogue::quota::{ROUND, Space};
use warren_message::scheduling::{DELIVERY_TIME, delivery_time};
use warren_message::{Lineage, Matcher, restore_dead_lettered, with_header};
use warren_proto::shard::StoredMessage;
use warren_queue::MessageStatus;
use warren_types::history::{Cause, RemovalReason};
use warren_types::{AMQPValue, Message, Position, QueueHost, SessionPublish, ShortStr};

use super::scan::{Inspector, MessageSource as _, Scan, ScannedMessage, WorkLimit, search};
use crate::clock;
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
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(20);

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
    Some(format!("the next message would exceed vhost limit max-bytes ({max})"))
}

/// Moves as many of the requested messages as the work limit allows. Returns `None` if this node does not
/// serve the queue.
async fn run(sessions: Arc<Sessions>, quotas: Arc<Quotas>, moving: Move) -> Option<Moved> {
    let vhost = sessions.cluster.catalogue().read().queue_by_id(moving.queue)?.vhost.clone();
    let inspector = Inspector::new(&sessions, moving.queue)?;
    let mut wanted: BTreeSet<u64> = moving.numbers.iter().copied().collect();
    let moves_all = wanted.is_empty();
    // A request that continues a move repeats the positions that are done.
    wanted.retain(|number| *number >= moving.from);
    let from = wanted.first().copied().unwrap_or(moving.from);
    let mut scan = Scan::begin(inspector, from, WORK_LIMIT).await?;
    let until = moving.until.unwrap_or_else(clock::now);
    let mut moved = Moved { until, ..Moved::default() };
    // Number of ready messages that were scanned and remain in the queue.
    let mut stayed = 0;
    // The first message that did not fit below `max-bytes`.
    let mut stopped_at = None;
    while !scan.is_exhausted() && stopped_at.is_none() {
        let mut limit = BATCH_MESSAGES;
        if !moves_all {
            let Some(first) = wanted.first().copied() else { break };
            scan.skip_to(first);
            // Read only as far as the requested messages, because those in between are wasted work.
            let near = wanted.range(first..first.saturating_add(BATCH_MESSAGES.into())).next_back();
            limit = near.map_or(1, |last| u32::try_from(last - first + 1).unwrap_or(BATCH_MESSAGES));
        }
        let mut read = scan.read(limit).await?;
        if read.is_empty() {
            break;
        }
        if !moves_all {
            let passed = scan.next().unwrap_or(u64::MAX);
            read.retain(|found| wanted.contains(&found.number));
            let gone = wanted.range(..passed).count() - read.len();
            moved.held += gone as u64;
            wanted = wanted.split_off(&passed);
        }
        let came_before = |found: &ScannedMessage| found.stored.time <= until;
        let all: Vec<Position> = read.iter().map(|found| found.stored.position).collect();
        read.retain(came_before);
        let chosen = search(read, Matcher::text(&moving.search, moving.ignore_case)).await;
        let batch = Batch::take(&scan.inspector, all, chosen, &moving).await?;
        let routed = |found: &ScannedMessage| {
            route(&sessions.cluster, &vhost, &moving.to, found.stored.message.clone())
        };
        let messages = batch.messages.iter().map(routed).collect();
        let (outcomes, reached_max_bytes) = send(&sessions, quotas.get(&vhost), messages, &moving).await;
        moved.reached_max_bytes = reached_max_bytes;
        let mut positions = Vec::from_iter(batch.messages.iter().map(|found| found.stored.position));
        let unsent = positions.split_off(outcomes.len().min(positions.len()));
        stopped_at = batch.messages.get(outcomes.len()).map(|found| found.number);
        moved.left = unsent.len() as u64;
        let mut outcomes = outcomes.into_iter();
        let (stored_positions, refused): (Vec<_>, Vec<_>) =
            positions.into_iter().partition(|_| outcomes.next().flatten() == Some(Outcome::Stored));
        (moved.moved, moved.refused) =
            (moved.moved + stored_positions.len() as u64, moved.refused + refused.len() as u64);
        stayed += batch.unselected + refused.len() as u64;
        if moves_all {
            stayed += if moving.copy { stored_positions.len() as u64 } else { 0 };
        } else {
            moved.held += batch.held;
        }
        if !moving.copy {
            scan.inspector.restore([refused, unsent].concat()).await?;
            scan.inspector
                .remove(stored_positions, Cause::by_user(RemovalReason::Moved, &moving.user))
                .await?;
        }
    }
    let (_, counts) = scan.inspector.parts().await?;
    moved.delayed_left = counts.delayed;
    if moves_all {
        moved.next = stopped_at.or(scan.next());
        let movable = counts.ready + if moving.include_delayed { counts.delayed } else { 0 };
        moved.left = if moved.next.is_some() { movable.saturating_sub(stayed) } else { 0 };
    } else if stopped_at.is_some() {
        moved.next = stopped_at;
        moved.left += wanted.len() as u64;
    } else if scan.next().is_none() {
        // The remaining positions are beyond the last message.
        moved.held += wanted.len() as u64;
    } else {
        moved.next = wanted.first().copied();
        moved.left = wanted.len() as u64;
    }
    Some(moved)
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

/// A batch of messages that is being moved.
struct Batch {
    messages: Vec<ScannedMessage>,
    /// The number of selected messages that are not ready and cannot be moved.
    held: u64,
    /// The number of ready messages that were not selected.
    unselected: u64,
}

impl Batch {
    /// Withholds the selected ready messages from consumers. If they are only copied, the messages stay available
    /// in the queue.
    async fn take(
        inspector: &Inspector,
        all: Vec<Position>,
        mut chosen: Vec<ScannedMessage>,
        moving: &Move,
    ) -> Option<Self> {
        let statuses = inspector.statuses(all.clone()).await?;
        let statuses = all.into_iter().zip(statuses);
        let ready: BTreeSet<Position> = statuses
            .filter(|(_, place)| match place {
                Some(MessageStatus::Ready { .. }) => true,
                Some(MessageStatus::Delayed) => moving.include_delayed,
                Some(MessageStatus::Unacked { .. }) | None => false,
            })
            .map(|(position, _)| position)
            .collect();
        let asked = chosen.len() as u64;
        chosen.retain(|found| ready.contains(&found.stored.position));
        let unselected = (ready.len() - chosen.len()) as u64;
        if !moving.copy && !chosen.is_empty() {
            let messages = chosen.iter().map(|found| found.stored.clone()).collect();
            let withdrawn = BTreeSet::from_iter(inspector.withdraw(messages, moving.include_delayed).await?);
            chosen.retain(|found| withdrawn.contains(&found.stored.position));
        }
        let held = asked - chosen.len() as u64;
        let with_due_time = |found: ScannedMessage| ScannedMessage {
            number: found.number,
            due_at: None,
            stored: keep_due_time(found),
        };
        Some(Self { messages: chosen.into_iter().map(with_due_time).collect(), held, unselected })
    }
}

/// Gives a message from a delayed exchange a delivery time, because its `x-delay` does not act again.
pub(super) fn keep_due_time(ScannedMessage { mut stored, due_at, .. }: ScannedMessage) -> StoredMessage {
    if let Some(due_at) = due_at.filter(|due_at| delivery_time(&stored.message) != Some(*due_at)) {
        let time = AMQPValue::LongLongInt(i64::try_from(due_at.0).unwrap_or(i64::MAX));
        stored.message.properties = with_header(&stored.message.properties, DELIVERY_TIME, Some(&time));
    }
    stored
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
    // Set a random deduplication round, so that a queue that has seen the message before does not drop
    // the copy as a duplicate. Dead-letter rounds are small numbers, so setting the top bit avoids
    // collisions.
    let round = u32::try_from(random_u64() >> 33).unwrap_or_default() | 1 << 31;
    for (_, publish) in &mut publishes {
        publish.round = round;
        publish.is_redrive = origin_id.is_some_and(|origin| publish.queues == [origin]);
    }
    publishes
}
