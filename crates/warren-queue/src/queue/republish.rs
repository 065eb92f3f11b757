//! Turns a message that a stopping node has saved into a publish to its queue.
//!
//! The publish is marked as a backlog, like a migrated message. It is therefore delivered before the messages that have
//! arrived meanwhile, and neither a length limit nor deduplication refuses it.

use warren_message::scheduling::delivery_time;
use warren_message::{Properties, Property, PropertyValue, with_header, with_property};
use warren_proto::shard::ImportedMessage;
use warren_types::{
    AMQPValue, MIGRATION_REDELIVERED_HEADER, Message, QueueSettings, SessionPublish, ShortStr, UnixMillis,
};

use super::backlog::DELIVERY_COUNT_HEADER;
use super::delayed::Delayed;
use crate::lane::LaneId;

/// Returns when a saved message is due, or `None` if it was not scheduled at the time of the save.
#[must_use]
pub fn saved_due_time(saved: &ImportedMessage) -> Option<UnixMillis> {
    let lane = LaneId::split(saved.places.first()?.queue).1;
    lane.is_bucket().then(|| Delayed::due_at(saved.time, &saved.message))
}

/// Returns the publish that restores a saved message, or `None` if it has expired and needs no dead-lettering. Its delay and
/// its own TTL are reduced by the time that has passed. The queue's TTL starts again, unless it has run out.
#[must_use]
pub fn republish(
    saved: ImportedMessage,
    settings: &QueueSettings,
    now: UnixMillis,
) -> Option<SessionPublish> {
    let due = saved_due_time(&saved);
    let ImportedMessage { places, time, mut message } = saved;
    let place = places.first()?;
    let enqueued_at = due.unwrap_or(time);
    let delay_ms = due.map_or(0, |due| due.0.saturating_sub(now.0));
    let delay_ms = u32::try_from(delay_ms).unwrap_or(u32::MAX);
    if delay_ms == 0 {
        reduce_ttl(&mut message, settings, now.0.saturating_sub(enqueued_at.0))?;
    } else if delivery_time(&message) != Some(enqueued_at) {
        set_header(&mut message, "x-delay", -i64::from(delay_ms));
    }
    if place.delivery_count > 0 {
        let header = if settings.max_priority.is_some() {
            MIGRATION_REDELIVERED_HEADER
        } else {
            DELIVERY_COUNT_HEADER
        };
        let earlier = Properties::new(&message.properties).integer_header(header).unwrap_or_default();
        set_header(&mut message, header, earlier.max(place.delivery_count.into()));
    }
    let queues = vec![LaneId::split(place.queue).0];
    Some(SessionPublish { queues, message, delay_ms, is_backlog: true, ..SessionPublish::default() })
}

fn reduce_ttl(message: &mut Message, settings: &QueueSettings, age_ms: u64) -> Option<()> {
    let own = Properties::new(&message.properties).expiration_ms().ok().flatten();
    let has_expired = own.into_iter().chain(settings.message_ttl_ms).any(|ttl_ms| ttl_ms < age_ms);
    let remaining = match has_expired {
        true => Some(settings.dead_letter_exchange.as_ref().map(|_| 0)?),
        false => own.map(|ttl_ms| ttl_ms - age_ms),
    };
    if let Some(text) = remaining.and_then(|ms| ShortStr::try_from(ms.to_string().as_str()).ok()) {
        message.properties =
            with_property(&message.properties, Property::Expiration, Some(PropertyValue::Text(&text)));
    }
    Some(())
}

fn set_header(message: &mut Message, name: &str, value: i64) {
    message.properties = with_header(&message.properties, name, Some(&AMQPValue::LongLongInt(value)));
}

#[cfg(test)]
mod tests {
    use warren_message::PropertiesBuilder;
    use warren_proto::shard::ImportedPlace;
    use warren_types::{Position, QueueId};

    use super::*;

    const SAVED_AT: u64 = 1_000_000;

    fn plain() -> Message {
        Message { properties: PropertiesBuilder::default().build(), ..Message::default() }
    }

    fn after(
        age_ms: u64,
        lane: LaneId,
        message: &Message,
        settings: &QueueSettings,
    ) -> Option<SessionPublish> {
        let places =
            vec![ImportedPlace { queue: lane.of(QueueId(7)), position: Position(1), delivery_count: 0 }];
        let saved = ImportedMessage { places, time: UnixMillis(SAVED_AT), message: message.clone() };
        republish(saved, settings, UnixMillis(SAVED_AT + age_ms))
    }

    #[test]
    fn a_plain_message_returns_unchanged_as_a_backlog() {
        let expected = SessionPublish {
            queues: vec![QueueId(7)],
            message: plain(),
            is_backlog: true,
            ..SessionPublish::default()
        };
        assert_eq!(
            after(5000, LaneId::high_priority(3), &plain(), &QueueSettings::default()),
            Some(expected)
        );
    }

    #[test]
    fn the_time_on_disk_counts_towards_a_ttl() {
        let ttl = ShortStr::try_from("5000").unwrap();
        let properties =
            with_property(&plain().properties, Property::Expiration, Some(PropertyValue::Text(&ttl)));
        let (expiring, none) = (Message { properties, ..plain() }, QueueSettings::default());
        let limited = QueueSettings { message_ttl_ms: Some(1000), ..QueueSettings::default() };
        let forwarding = QueueSettings { dead_letter_exchange: Some("dlx".into()), ..limited.clone() };
        let remaining = |age_ms, message, settings| {
            let publish = after(age_ms, LaneId::DEFAULT, message, settings)?;
            Some(Properties::new(&publish.message.properties).expiration_ms().unwrap())
        };
        assert_eq!(remaining(2000, &expiring, &none), Some(Some(3000)));
        assert_eq!(remaining(5001, &expiring, &none), None);
        assert_eq!(remaining(1001, &expiring, &limited), None);
        assert_eq!(remaining(1001, &expiring, &forwarding), Some(Some(0)));
    }

    #[test]
    fn a_delayed_message_keeps_its_due_time() {
        let (mut delayed, settings) = (plain(), QueueSettings::default());
        set_header(&mut delayed, "x-delay", -5000);
        let publish = after(2000, LaneId::bucket(1), &delayed, &settings).unwrap();
        assert_eq!(publish.delay_ms, 3000);
        assert_eq!(
            Delayed::due_at(UnixMillis(SAVED_AT + 2000), &publish.message),
            UnixMillis(SAVED_AT + 5000)
        );
        assert_eq!(after(6000, LaneId::bucket(1), &delayed, &settings).unwrap().delay_ms, 0);
    }
}
