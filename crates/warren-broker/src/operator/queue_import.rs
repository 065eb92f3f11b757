//! Appends saved messages to one queue, and stops at the first one that is not stored.
//!
//! Unlike a [replay](super::replay), an import is open to every user who may publish. So it applies a publish's checks and
//! its virtual host's limit, and it does not touch a stream's producers.

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use warren_catalogue::is_stream;
use warren_catalogue::quota::{ROUND, Space};
use warren_message::amqp10::{Sections, Value};
use warren_message::chunk::split_chunk;
use warren_message::{Properties, clear_cycle_markers};
use warren_types::{Message, MessageFormat, QueueSpec, SessionPublish};

use super::Operator;
use super::admin::{AdminError, Imported, ReplayMessage};
use super::clients::check_not_locked;
use super::replay::{CONFIRM_TIMEOUT, MALFORMED, failure_reason, is_rest_of_batch, rebuild_chunk};
use crate::access::Principal;
use crate::connections::registry::Outcome;
use crate::messages::saved::records;
use crate::messages::transfer::{MEASUREMENT_TIMEOUT, exceeds_max_bytes, random_round};
use crate::publishing::publisher::InternalPublisher;
use crate::queues::internal::check_not_internal;

/// The size of the properties that fit into a header frame of the default `frame_max`.
const PROPERTIES_MAX_BYTES: usize = 131_072 - 20;

impl Operator {
    /// Returns the maximum size of a message's body.
    #[must_use]
    pub fn max_message_size_bytes(&self) -> u64 {
        self.broker.config().max_message_size_bytes
    }

    /// Appends messages to a queue in order, whichever queue they were saved from. An error means that nothing was sent.
    /// The caller must have checked the user's write permission on the default exchange. A local operator has no `user`.
    pub fn import_messages<'a>(
        &'a self,
        user: Option<&'a Principal>,
        vhost: &'a str,
        queue: &'a str,
        messages: Vec<ReplayMessage>,
    ) -> BoxFuture<'a, Result<Imported, AdminError>> {
        Box::pin(async move {
            let spec = self.find(vhost, queue)?;
            check_not_locked(&spec)?;
            check_not_internal(vhost, queue)?;
            if let Err(error) = self.broker.check_admitting() {
                return Ok(Imported { stopped: Some(error.text), ..Imported::default() });
            }
            let user_id = user.filter(|user| !self.may_replay_any_user_id(user)).map(Principal::name);
            let (mut publishes, mut stopped) = (Vec::new(), None);
            for saved in messages {
                match self.prepare_import(&spec, saved, user_id) {
                    Ok(publish) => {
                        publishes.push(SessionPublish { needs_previous: !publishes.is_empty(), ..publish })
                    }
                    Err(reason) => {
                        stopped = Some(reason);
                        break;
                    }
                }
            }
            let (fitting, limit) = self.reserve_space(vhost, &publishes).await;
            if fitting < publishes.len() {
                publishes.truncate(fitting);
                stopped = limit;
            }
            let publishes = publishes.into_iter().map(|publish| vec![(spec.host, publish)]).collect();
            let outcomes =
                InternalPublisher::new(&self.broker.sessions).publish(publishes, CONFIRM_TIMEOUT).await;
            Ok(summarize(&outcomes, stopped))
        })
    }

    /// If `user_id` is set, the message may not have another.
    fn prepare_import(
        &self,
        spec: &QueueSpec,
        ReplayMessage { message, due_at, .. }: ReplayMessage,
        user_id: Option<&str>,
    ) -> Result<SessionPublish, String> {
        let mut publish = self.prepare_saved(spec, convert_chunk(spec, message)?, due_at)?;
        let message = &mut publish.message;
        Properties::new(&message.properties).expiration_ms().map_err(|error| error.text)?;
        if let Some(properties) = clear_cycle_markers(&message.properties) {
            message.properties = properties;
        }
        if let Some(user) = user_id {
            records(message).iter().try_for_each(|(_, record)| check_user_id(record, user))?;
            check_publishable(message)?;
        }
        Ok(SessionPublish { round: random_round(), ..publish })
    }

    /// Reserves space below the virtual host's `max-bytes` for as many messages as certainly fit. Returns their number,
    /// and why the import must stop after them, if it must.
    async fn reserve_space(&self, vhost: &str, publishes: &[SessionPublish]) -> (usize, Option<String>) {
        let Some(quota) = self.broker.quotas.get(vhost) else { return (publishes.len(), None) };
        let reserve = |publish: &SessionPublish| {
            quota.with(|machine, _| machine.reserve_space(publish.message.size() as u64))
        };
        let deadline = Instant::now() + MEASUREMENT_TIMEOUT;
        loop {
            match publishes.iter().map(reserve).enumerate().find(|(_, space)| *space != Space::Reserved) {
                None => return (publishes.len(), None),
                Some((index, Space::Exceeds(max))) => return (index, Some(exceeds_max_bytes(max))),
                Some((0, _)) if Instant::now() < deadline => tokio::time::sleep(ROUND).await,
                Some((0, _)) => {
                    return (0, Some("failed to measure the usage of vhost limit max-bytes".to_owned()));
                }
                Some((index, _)) => return (index, None),
            }
        }
    }
}

/// Removes the producer's name from a stream client's message, or converts the message for a queue that is not a stream.
fn convert_chunk(spec: &QueueSpec, message: Message) -> Result<Message, String> {
    if message.format != MessageFormat::CHUNK {
        return Ok(message);
    }
    let mut records = split_chunk(&message, 0, 2);
    // One line would stand for several, so neither deleting lines nor counting them would work.
    if records.len() > 1 || is_rest_of_batch(&message) {
        return Err(
            "the message belongs to a sub-entry batch, which only `warren standby replay` loads".to_owned()
        );
    }
    if !is_stream(&spec.arguments) {
        let unreadable = "the message is a batch that cannot be unpacked, so only a stream can store it";
        return Ok(records.pop().ok_or(unreadable)?.1);
    }
    rebuild_chunk(spec, &message, "")
}

/// Refuses what no publisher could have sent, and other consumers would therefore trust or fail on.
fn check_publishable(message: &Message) -> Result<(), String> {
    let cause = if message.properties.len() > PROPERTIES_MAX_BYTES {
        "the message's properties are larger than a frame"
    } else if message.exchange.bytes().starts_with(b"amq.mqtt.") {
        "the message has an exchange that only the broker uses"
    } else {
        return Ok(());
    };
    Err(format!("{cause}; importing it needs the impersonator or administrator tag"))
}

/// Checks the property, and the field of an AMQP 1.0 message, which an edited line can set separately.
fn check_user_id(message: &Message, user: &str) -> Result<(), String> {
    let mut field = None;
    if message.format == MessageFormat::AMQP_10 {
        let properties = Sections::parse(&message.body).and_then(|sections| sections.decode_properties());
        field = match properties.map_err(|_| MALFORMED)?.user_id {
            Value::Null => None,
            Value::Binary(id) => Some(id),
            _ => return Err(MALFORMED.to_owned()),
        };
    }
    let property = Properties::new(&message.properties).user_id_bytes();
    match [property, field.as_deref()].into_iter().flatten().find(|id| *id != user.as_bytes()) {
        Some(other) => Err(format!(
            "the message has the user_id '{}', but the user is '{user}'; importing it needs the impersonator or \
             administrator tag",
            String::from_utf8_lossy(other)
        )),
        None => Ok(()),
    }
}

/// `stopped` is why no further message was sent.
fn summarize(outcomes: &[Option<Outcome>], stopped: Option<String>) -> Imported {
    let count = outcomes.iter().take_while(|outcome| **outcome == Some(Outcome::Stored)).count();
    let rest = outcomes.get(count..).unwrap_or_default();
    // A leader of release 0.4.0 can store a message after one that it has refused.
    let last_uncertain = rest.iter().rposition(|outcome| matches!(outcome, None | Some(Outcome::Stored)));
    Imported {
        count,
        stopped: rest.first().and_then(|outcome| failure_reason(*outcome)).map(str::to_owned).or(stopped),
        uncertain: last_uncertain.map_or(0, |index| index + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_names_the_first_gap_and_the_messages_that_may_follow_it() {
        let (stored, refused) = (Some(Outcome::Stored), Some(Outcome::Refused));
        for (outcomes, count, cause, uncertain) in [
            (vec![stored, stored], 2, "invalid", 0),
            (vec![stored, refused, refused], 1, "the queue rejected", 0),
            (vec![stored, refused, stored, refused], 1, "the queue rejected", 2),
            (vec![None, None], 0, "timed out", 2),
        ] {
            let result = summarize(&outcomes, Some("invalid".to_owned()));
            assert_eq!((result.count, result.uncertain), (count, uncertain), "{outcomes:?}");
            assert!(result.stopped.unwrap().starts_with(cause), "{outcomes:?}");
        }
    }
}
