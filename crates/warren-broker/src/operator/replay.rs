//! Replays the messages that a former primary did not ship.
//!
//! Messages bypass routing, so that they keep their exchange and routing key and reach no
//! queue that already has them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use warren_catalogue::is_stream;
use warren_message::amqp10::Sections;
use warren_types::chunk::{Chunk, chunk_message};
use warren_types::{Feature, Message, MessageFormat, QueueSpec, SessionPublish, ShortStr, UnixMillis};

use super::Operator;
use super::admin::ReplayMessage;
use super::clients::{check_not_locked, checked_size};
use super::replay_producers::{SavedRange, StoredEntries};
use crate::clock;
use crate::connections::registry::Outcome;
use crate::messages::transfer::set_due_time;
use crate::publishing::publisher::InternalPublisher;
use crate::queues::internal::check_not_internal;

/// How long to wait for the confirms of one request. It covers a leader election.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(20);
const UNCONFIRMED: &str = "timed out waiting for a confirm; the message may still be stored";
const QUEUE_MISSING: &str = "the queue does not exist";
/// A position has 48 bits, and the store counts on from it.
const OFFSET_MAX: u64 = 1 << 48;
pub(super) const MALFORMED: &str = "the original message is malformed";

/// Appends saved messages to their queues. The caller must have checked that the user is an administrator.
impl Operator {
    /// Appends the messages in order, without routing them. Returns the index of each message that was not confirmed,
    /// with the cause.
    pub fn replay(&self, messages: Vec<ReplayMessage>) -> BoxFuture<'_, Vec<(usize, String)>> {
        Box::pin(async move {
            let (mut failed, mut indexes, mut publishes) = (Vec::new(), Vec::new(), Vec::new());
            let (mut prepared, mut ranges) = (Vec::new(), BTreeMap::new());
            for (index, saved) in messages.into_iter().enumerate() {
                let cut_offset = saved.cut_offset.min(OFFSET_MAX);
                match self.prepare_replay(saved) {
                    Ok((_, publish)) if is_rest_of_batch(&publish.message) => {}
                    Ok((spec, publish)) => {
                        let producer = producer_of(&publish.message).map(|(name, id)| {
                            let first =
                                SavedRange { spec: Arc::clone(&spec), cut_offset, first_id: id, last_id: id };
                            let range = ranges.entry((spec.id, name.clone())).or_insert(first);
                            (range.first_id, range.last_id) = (range.first_id.min(id), range.last_id.max(id));
                            (spec.id, name)
                        });
                        prepared.push((index, spec.host, publish, producer));
                    }
                    Err(reason) => failed.push((index, reason)),
                }
            }
            let connected = match ranges.is_empty() {
                true => Vec::new(),
                false => self.broker.streams.stream_activity().await.publishers,
            };
            let mut queries = Vec::new();
            for ((_, name), range) in &ranges {
                queries.push(StoredEntries::query(&self.broker.streams, name, range, &connected));
            }
            let stored = join_all(queries).await;
            let stored: BTreeMap<_, _> = ranges.into_keys().zip(stored).collect();
            for (index, host, mut publish, producer) in prepared {
                let stored = producer.and_then(|producer| stored.get(&producer));
                match stored.map(|stored| stored.as_ref().map(|stored| stored.admit(&mut publish.message))) {
                    Some(Err(error)) => failed.push((index, error.text.clone())),
                    Some(Ok(false)) => {}
                    Some(Ok(true)) | None => {
                        indexes.push(index);
                        publishes.push(vec![(host, publish)]);
                    }
                }
            }
            let outcomes =
                InternalPublisher::new(&self.broker.sessions).publish(publishes, CONFIRM_TIMEOUT).await;
            for (index, outcome) in indexes.into_iter().zip(outcomes) {
                failed.extend(failure_reason(outcome).map(|reason| (index, reason.to_owned())));
            }
            failed.sort();
            failed
        })
    }
}

impl Operator {
    /// Checks a saved message and its queue, and builds the publish.
    fn prepare_replay(&self, saved: ReplayMessage) -> Result<(Arc<QueueSpec>, SessionPublish), String> {
        let ReplayMessage { vhost, queue, message, due_at, .. } = saved;
        self.broker.check_admitting().map_err(|error| error.text)?;
        let spec = self.find(&vhost, &queue).map_err(|_| QUEUE_MISSING)?;
        check_not_locked(&spec).map_err(|error| error.to_string())?;
        check_not_internal(&vhost, &queue).map_err(|error| error.to_string())?;
        let publish = self.prepare_saved(&spec, message, due_at)?;
        Ok((spec, publish))
    }

    /// Checks a saved message, and builds the publish that appends it to a queue.
    pub(super) fn prepare_saved(
        &self,
        spec: &QueueSpec,
        mut message: Message,
        due_at: Option<UnixMillis>,
    ) -> Result<SessionPublish, String> {
        warren_message::check(&message.properties).map_err(|_| "the message's properties are malformed")?;
        warren_message::Lineage::remove_forged(&mut message.properties);
        set_due_time(&mut message, due_at.filter(|due| *due > clock::now()));
        message.body = checked_size(&self.broker, message.body).map_err(|error| error.to_string())?;
        let message = check_format(spec, message)?;
        if message.format.is_stamped()
            && let Err(awaiting) = self.broker.catalogue().read().require(Feature::Interceptors)
        {
            return Err(format!("a message with a broker's timestamp cannot be loaded until {awaiting}"));
        }
        if self.broker.alarms.blocks(spec.host) {
            return Err("publishers are blocked by an alarm".to_owned());
        }
        Ok(SessionPublish { queues: vec![spec.id], message, is_move: true, ..SessionPublish::default() })
    }
}

/// Returns why a message may not be stored, or `None` if it is.
pub(super) fn failure_reason(outcome: Option<Outcome>) -> Option<&'static str> {
    match outcome {
        Some(Outcome::Stored) => None,
        Some(Outcome::Refused) => Some("the queue rejected the message; check its length limits"),
        Some(Outcome::QueueGone) => Some(QUEUE_MISSING),
        None => Some(UNCONFIRMED),
    }
}

/// Validates a message's body, because the file may have been edited.
fn check_format(spec: &QueueSpec, message: Message) -> Result<Message, String> {
    match message.format {
        format if format.has_plain_body() => Ok(message),
        MessageFormat::AMQP_10 => {
            Sections::parse(&message.body).map_err(|_| MALFORMED)?;
            Ok(message)
        }
        MessageFormat::CHUNK if !is_stream(&spec.arguments) => Err("the queue is not a stream".to_owned()),
        MessageFormat::CHUNK if is_rest_of_batch(&message) => Ok(message),
        MessageFormat::CHUNK => {
            // Names that are not UTF-8 are reserved for the broker.
            let producer = Chunk::of(&message).and_then(|chunk| str::from_utf8(chunk.producer).ok());
            rebuild_chunk(spec, &message, producer.unwrap_or_default())
        }
        MessageFormat(format) => Err(format!("unknown message format {format}")),
    }
}

/// Rebuilds a chunk of one entry for a stream, which recomputes its trailer.
pub(super) fn rebuild_chunk(spec: &QueueSpec, message: &Message, producer: &str) -> Result<Message, String> {
    let chunk = Chunk::of(message).filter(|chunk| chunk.entries == 1).ok_or(MALFORMED)?;
    let body = chunk.split(producer.as_bytes()).next();
    let body = body.filter(|body| Chunk::parse(body).is_some_and(|rebuilt| rebuilt.crc == chunk.crc));
    Ok(chunk_message(ShortStr::try_from(&*spec.name).unwrap_or_default(), body.ok_or(MALFORMED)?))
}

/// Returns whether the message is in a batch that is replayed whole with its first message.
pub(super) fn is_rest_of_batch(message: &Message) -> bool {
    message.format == MessageFormat::CHUNK && message.body.is_empty()
}

/// Returns the name and the publishing id of a named producer's entry.
fn producer_of(message: &Message) -> Option<(String, u64)> {
    let chunk = Chunk::of(message)?;
    Some((str::from_utf8(chunk.producer).ok()?.to_owned(), chunk.id_range()?.0))
}
