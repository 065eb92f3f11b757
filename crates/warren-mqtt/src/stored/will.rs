//! Stores will messages. Each node appends the wills of its clients to a will log, and appends an end record
//! when a connection closes. A delayed will moves to its own queue, which uses the same record format.
//!
//! When a node fails, both the cluster and the reconnecting client's node may try to publish a will. Each
//! appends a lease record to the log, and the first one to do so holds the will until it appends the end
//! record, or until the lease expires. Only the end record shows that the will was published or cancelled.

use std::collections::BTreeMap;

use warren_message::{Properties, Property, PropertyValue, scalar_text, with_property};
use warren_types::table::integer;
use warren_types::{AMQPValue, Message, ShortStr, UnixMillis};

use super::{copy_with_header, empty_record, header, numbers, numbers_of, string_array, string_array_header};
use crate::convert::{PUBLISHED_AT, has_retain_flag};

const NUMBER: &str = "x-mqtt-will-number";
const USER: &str = "x-mqtt-will-user";
const ENDED: &str = "x-mqtt-will-ended";
/// The header that holds the client identifier, the delay in seconds and the message's `expiration`.
const DETAILS: &str = "x-mqtt-will-details";
/// The header of a lease record. It holds the will's number, the holder's token and the start time.
const LEASE: &str = "x-mqtt-will-lease";

/// How long a lease lasts, so that it expires if its holder crashes. This is longer than the time allowed for
/// publishing a will.
pub const LEASE_MS: u64 = 15_000;

/// A will, with the identity under which it is authorized and published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredWill {
    /// The user that the client logged in as.
    pub user: String,
    /// The client identifier. It is empty if an older release stored the will for an MQTT 3 client.
    pub client_id: String,
    /// The will delay, limited to the session expiry interval.
    pub delay_s: u32,
    /// The message.
    pub message: Message,
}

impl StoredWill {
    /// Whether the message is to be retained.
    #[must_use]
    pub fn is_retained(&self) -> bool {
        has_retain_flag(&self.message)
    }

    /// Returns the message to publish, with its expiry interval starting at `now`.
    #[must_use]
    pub fn message_at(&self, now: UnixMillis) -> Message {
        match header(&self.message, PUBLISHED_AT) {
            Some(_) => copy_with_header(
                &self.message,
                PUBLISHED_AT,
                Some(&AMQPValue::LongLongInt(now.0.cast_signed())),
            ),
            None => self.message.clone(),
        }
    }

    /// Returns the log record that stores this will under the given number.
    #[must_use]
    pub fn record(&self, number: u64) -> Message {
        let expiration = Properties::new(&self.message.properties).expiration().unwrap_or_default();
        let details = string_array(&[&self.client_id, &self.delay_s.to_string(), expiration]);
        // Remove the expiration, or the record would expire in the queue before the will is due.
        let properties = with_property(&self.message.properties, Property::Expiration, None);
        let record =
            copy_with_header(&Message { properties, ..self.message.clone() }, DETAILS, Some(&details));
        with_will_number(
            &copy_with_header(&record, USER, Some(&AMQPValue::LongString(self.user.as_str().into()))),
            number,
        )
    }

    fn from_record(record: &Message) -> Option<Self> {
        let user = scalar_text(&header(record, USER)?)?;
        let mut message = copy_with_header(
            &copy_with_header(&copy_with_header(record, USER, None), NUMBER, None),
            DETAILS,
            None,
        );
        let Some([client_id, delay_s, expiration]) = string_array_header(record, DETAILS) else {
            let client_id = Properties::new(&record.properties).app_id().unwrap_or_default().to_owned();
            return Some(Self { user, client_id, delay_s: 0, message: message.detached() });
        };
        if let Some(expiration) = ShortStr::try_from(expiration.as_str()).ok().filter(|text| !text.is_empty())
        {
            let value = Some(PropertyValue::Text(&expiration));
            message.properties = with_property(&message.properties, Property::Expiration, value);
        }
        Some(Self { user, client_id, delay_s: delay_s.parse().ok()?, message: message.detached() })
    }
}

fn with_will_number(record: &Message, number: u64) -> Message {
    copy_with_header(record, NUMBER, Some(&AMQPValue::LongLongInt(number.cast_signed())))
}

/// The record that marks a will as published or cancelled.
#[must_use]
pub fn end_record(number: u64) -> Message {
    with_will_number(&copy_with_header(&empty_record(), ENDED, Some(&AMQPValue::Boolean(true))), number)
}

/// Returns a record that requests the lease on a will. `token` must be unique.
#[must_use]
pub fn lease_record(number: u64, token: u64, now: UnixMillis) -> Message {
    copy_with_header(&empty_record(), LEASE, Some(&numbers(&[number, token, now.0])))
}

/// Returns the will number in a lease record, and the time at which the lease expires.
#[must_use]
pub fn lease_expiry(record: &Message) -> Option<(u64, UnixMillis)> {
    numbers_of(record, LEASE).map(|[number, _, at]| (number, UnixMillis(at.saturating_add(LEASE_MS))))
}

/// Returns the will number in an end record.
#[must_use]
pub fn ended_number(record: &Message) -> Option<u64> {
    header(record, ENDED).and_then(|_| number_of(record))
}

fn number_of(record: &Message) -> Option<u64> {
    header(record, NUMBER).as_ref().and_then(integer).map(i64::cast_unsigned)
}

/// The state of a will log, built from its records.
#[derive(Debug, Default)]
pub struct WillLog {
    wills: BTreeMap<u64, StoredWill>,
    by_client: BTreeMap<String, Vec<u64>>,
    /// The token of the lease holder and the start time of the lease, by will number.
    leases: BTreeMap<u64, (u64, UnixMillis)>,
}

impl WillLog {
    /// Applies the next record.
    pub fn apply(&mut self, record: &Message) {
        if let Some([number, token, at]) = numbers_of(record, LEASE) {
            if !self.is_leased(number, UnixMillis(at)) {
                self.leases.insert(number, (token, UnixMillis(at)));
            }
            return;
        }
        let Some(number) = number_of(record) else { return };
        self.leases.remove(&number);
        if let Some(will) = self.wills.remove(&number)
            && let Some(numbers) = self.by_client.get_mut(&will.client_id)
        {
            numbers.retain(|known| *known != number);
            if numbers.is_empty() {
                self.by_client.remove(&will.client_id);
            }
        }
        if let Some(will) = StoredWill::from_record(record).filter(|_| header(record, ENDED).is_none()) {
            if !will.client_id.is_empty() {
                self.by_client.entry(will.client_id.clone()).or_default().push(number);
            }
            self.wills.insert(number, will);
        }
    }

    /// Returns the will with the given number, unless it has been published or cancelled.
    #[must_use]
    pub fn get(&self, number: u64) -> Option<&StoredWill> {
        self.wills.get(&number)
    }

    /// Returns the numbers of all pending wills.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.wills.keys().copied()
    }

    /// Returns the numbers of a client's pending wills.
    #[must_use]
    pub fn numbers_of(&self, client_id: &str) -> &[u64] {
        self.by_client.get(client_id).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the will has an unexpired lease.
    #[must_use]
    pub fn is_leased(&self, number: u64, now: UnixMillis) -> bool {
        self.leases.get(&number).is_some_and(|(_, since)| now.0 < since.0.saturating_add(LEASE_MS))
    }

    /// Whether the lease was granted to this token.
    #[must_use]
    pub fn is_held_by(&self, number: u64, token: u64) -> bool {
        self.leases.get(&number).is_some_and(|(holder, _)| *holder == token)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::topic::Sparkplug;
    use crate::{Outbound, Qos, Received, Sender, Version};

    fn will() -> StoredWill {
        let properties = crate::Properties { message_expiry_s: Some(1), ..Default::default() };
        let (topic, payload) = ("status".into(), Bytes::from_static(b"offline"));
        let outbound = Outbound {
            topic: &topic,
            qos: Qos::AtLeastOnce,
            retain: true,
            properties: Some(&properties),
            payload: &payload,
        };
        let message = Sender::new(None, ShortStr::default(), Sparkplug::Off).message(outbound, UnixMillis(0));
        StoredWill { user: "ann".into(), client_id: "device".into(), delay_s: 6, message: message.unwrap() }
    }

    #[test]
    fn a_will_does_not_expire_before_it_is_published() {
        let record = will().record(7);
        assert_eq!(Properties::new(&record.properties).expiration(), None);
        let mut log = WillLog::default();
        log.apply(&record);
        assert_eq!((log.get(7), log.numbers_of("device")), (Some(&will()), &[7][..]));
        let now = UnixMillis(60_000);
        let received = Received::new(&log.get(7).unwrap().message_at(now), Version::V5, Sparkplug::Off, now);
        assert_eq!((received.is_expired, received.properties.message_expiry_s), (false, Some(1)));
        log.apply(&end_record(7));
        assert_eq!((log.get(7), log.numbers_of("device")), (None, &[][..]));
    }

    #[test]
    fn the_first_lease_wins_until_it_expires() {
        let mut log = WillLog::default();
        log.apply(&will().record(7));
        log.apply(&lease_record(7, 1, UnixMillis(1000)));
        log.apply(&lease_record(7, 2, UnixMillis(999 + LEASE_MS)));
        assert!(log.is_held_by(7, 1) && !log.is_held_by(7, 2));
        log.apply(&lease_record(7, 3, UnixMillis(1000 + LEASE_MS)));
        assert!(log.is_held_by(7, 3));
    }
}
