//! The encoding of the entries in a queue's side lanes (log format 7). Each entry is the body of a message. It starts
//! with a tag, and its numbers are unsigned LEB128. Bytes after the last known field are ignored.

use std::num::NonZeroU64;

use bytes::Bytes;
use warren_types::groups::{GroupOverrides, GroupState, Rate};
use warren_types::tally::Taken;
use warren_types::{Position, PositionRange, RequestId, SessionId, UnixMillis};

use crate::DeathReason;
use crate::scheduler::GroupControl;

const QUEUE_TAG: u8 = b'q';
const GROUP_TAG: u8 = b'g';
const RETRY_TAG: u8 = b'r';
const MIGRATION_TAG: u8 = b'm';
const TTL_TAG: u8 = b'l';
const REPLACED_TAG: u8 = b'x';
const KEY_TAG: u8 = b'k';
const TOMBSTONE_TAG: u8 = b't';
const INDEX_TAG: u8 = b'i';
const CLOCK_TAG: u8 = b'c';
const RETURN_TAG: u8 = b'n';
const RESERVED_TAG: u8 = b'v';
const EXPIRIES_TAG: u8 = b'e';
const PURGE_TAG: u8 = b'p';

/// The reasons of deaths, which are numbered from 1 in this order.
const DEATH_REASONS: [DeathReason; 4] =
    [DeathReason::Rejected, DeathReason::DeliveryLimit, DeathReason::Expired, DeathReason::MaxLength];

/// The state of the queue as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueEntry {
    pub(crate) is_paused: bool,
    /// The `x-group-by` that the index, the group entries and `depth` refer to; empty without groups.
    pub(crate) group_by: Bytes,
    /// The default lane's delivered mark when this grouping began. Any message up to it may have been delivered.
    pub(crate) floor: Position,
    /// Above `floor`, only this many messages at the front of each group may have been delivered.
    pub(crate) depth: u32,
    /// An exclusive upper bound on the values of `x-group-sequence` so far.
    pub(crate) sequence_limit: u64,
    /// A revision of the catalogue in which the queue had this `group_by`; 0 if it is unknown.
    pub(crate) revision: u64,
    /// Whether only reserved messages may have been delivered. The entries of release 0.2.0, which made no
    /// reservations, lack this flag.
    pub(crate) has_reservations: bool,
}

/// The retries of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RetryEntry {
    /// When the latest delay ends.
    pub(crate) until: UnixMillis,
    /// The number of returns that have lengthened the delay.
    pub(crate) attempts: u32,
}

/// The counts of the latest migration that has moved messages into the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MigrationEntry {
    pub(crate) migration: u64,
    /// The number of positions that the queue had assigned before the migration's first message.
    pub(crate) baseline: u64,
    pub(crate) dropped: u64,
    pub(crate) taken: Taken,
}

/// The returns of one message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReturnEntry {
    /// The session and sequence number of the last return.
    pub(crate) frame: (SessionId, u64),
    /// The last returns of other sessions, newest first.
    pub(crate) earlier_frames: Vec<(SessionId, u64)>,
    pub(crate) failures: u32,
    pub(crate) returns: u32,
    /// The reason and the size of a message that waits to be dead-lettered.
    pub(crate) death: Option<(DeathReason, u32)>,
    pub(crate) annotations: Bytes,
}

/// The result of a purge whose request may be resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PurgeEntry {
    pub(crate) request: (SessionId, RequestId),
    pub(crate) messages: u64,
    pub(crate) time: UnixMillis,
}

/// The part of a queue in which messages expire out of order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExpiriesEntry {
    pub(crate) range: PositionRange,
    /// The latest expiry time of the messages ahead of the range.
    pub(crate) latest: UnixMillis,
}

/// An entry in the state lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StateEntry {
    Queue(QueueEntry),
    Group(Bytes, GroupControl),
    Retry(Position, RetryEntry),
    Migration(MigrationEntry),
    /// The last delivery of a group, or of the queue.
    Clock(Option<Bytes>, UnixMillis),
    Return(Position, ReturnEntry),
    /// Messages that may have been delivered, in ascending order.
    Reserved(Vec<Position>),
    Expiries(ExpiriesEntry),
    /// The queue's TTL for the messages of a lane up to this position, and above the previous such entry.
    Ttl(Position, Option<u64>),
    /// A publisher replaced this message while it could not be removed. The flag is whether it has returned since, and
    /// keeps its place.
    Replaced(Position, bool),
    Purge(PurgeEntry),
}

/// The `x-message-key` of one message, with what is needed to remove that message without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyEntry {
    /// The hash of the key, as bytes, because `u128` would add padding.
    pub(crate) hash: [u8; 16],
    pub(crate) size: u32,
    /// When a scheduled message leaves its bucket.
    pub(crate) wake_at: UnixMillis,
}

impl StateEntry {
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::Queue(queue) => {
                let numbers =
                    [queue.is_paused.into(), queue.floor.0, queue.depth.into(), queue.sequence_limit];
                let mut out = vec![QUEUE_TAG];
                put_fields(&mut out, &numbers, &queue.group_by);
                if queue.revision > 0 || queue.has_reservations {
                    put_number(&mut out, queue.revision);
                }
                out.extend(queue.has_reservations.then_some(1));
                out.into()
            }
            Self::Group(key, GroupControl { state, overrides, redrive_level }) => {
                let state = match state {
                    GroupState::Running => 0,
                    GroupState::Paused => 1,
                    GroupState::Held => 2,
                };
                let numbers = [
                    state,
                    overrides.concurrency.map_or(0, |limit| u64::from(limit) + 1),
                    overrides.rate.map_or(0, |rate| rate.0.get()),
                    overrides.max_length.map_or(0, |limit| limit.saturating_add(1)),
                ];
                let mut out = vec![GROUP_TAG];
                put_fields(&mut out, &numbers, key);
                if *redrive_level > 0 {
                    put_number(&mut out, (*redrive_level).into());
                }
                out.into()
            }
            Self::Ttl(last, ttl_ms) => {
                encode(TTL_TAG, &[last.0, ttl_ms.map_or(0, |ms| ms.saturating_add(1))], &[])
            }
            Self::Replaced(position, is_kept) => encode(REPLACED_TAG, &[position.0, (*is_kept).into()], &[]),
            Self::Purge(PurgeEntry { request: (session, request), messages, time }) => {
                encode(PURGE_TAG, &[session.0, request.0, *messages, time.0], &[])
            }
            Self::Migration(MigrationEntry { migration, baseline, dropped, taken }) => encode(
                MIGRATION_TAG,
                &[*migration, *baseline, *dropped, taken.messages, taken.next_offset],
                &[],
            ),
            Self::Clock(key, time) => {
                encode(CLOCK_TAG, &[time.0, key.is_some().into()], key.as_deref().unwrap_or_default())
            }
            Self::Return(
                position,
                ReturnEntry { frame: (session, seq), earlier_frames, failures, returns, death, annotations },
            ) => {
                let reason =
                    (1..).zip(DEATH_REASONS).find(|(_, reason)| Some(*reason) == death.map(|death| death.0));
                let numbers = [
                    position.0,
                    session.0,
                    *seq,
                    (*failures).into(),
                    (*returns).into(),
                    reason.map_or(0, |(number, _)| number),
                ];
                let mut out = vec![RETURN_TAG];
                put_fields(&mut out, &numbers, annotations);
                death.iter().for_each(|(_, size)| put_number(&mut out, (*size).into()));
                for (session, seq) in earlier_frames {
                    put_number(&mut out, session.0);
                    put_number(&mut out, *seq);
                }
                out.into()
            }
            Self::Reserved(messages) => {
                let (mut out, mut last) = (vec![RESERVED_TAG], 0);
                for message in messages {
                    put_number(&mut out, message.0 - std::mem::replace(&mut last, message.0));
                }
                out.into()
            }
            Self::Expiries(ExpiriesEntry { range, latest }) => {
                encode(EXPIRIES_TAG, &[range.first.0, range.last.0, latest.0], &[])
            }
            Self::Retry(position, retry) => {
                encode(RETRY_TAG, &[position.0, retry.until.0, retry.attempts.into()], &[])
            }
        }
    }

    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let (tag, rest) = body.split_first()?;
        let mut fields = Reader(rest);
        Some(match *tag {
            QUEUE_TAG => Self::Queue(QueueEntry {
                is_paused: fields.number()? != 0,
                floor: Position(fields.number()?),
                depth: fields.small_number()?,
                sequence_limit: fields.number()?,
                group_by: Bytes::copy_from_slice(fields.bytes()?),
                revision: fields.number().unwrap_or_default(),
                has_reservations: fields.number() == Some(1),
            }),
            GROUP_TAG => {
                let state = match fields.number()? {
                    0 => GroupState::Running,
                    1 => GroupState::Paused,
                    _ => GroupState::Held,
                };
                let overrides = GroupOverrides {
                    concurrency: fields.number()?.checked_sub(1).map(u32::try_from).transpose().ok()?,
                    rate: NonZeroU64::new(fields.number()?).map(Rate),
                    max_length: fields.number()?.checked_sub(1),
                };
                let key = Bytes::copy_from_slice(fields.bytes()?);
                let redrive_level = fields.number().unwrap_or_default().try_into().ok()?;
                Self::Group(key, GroupControl { state, overrides, redrive_level })
            }
            CLOCK_TAG => {
                let (time, is_group, key) = (fields.number()?, fields.number()? != 0, fields.bytes()?);
                Self::Clock(is_group.then(|| Bytes::copy_from_slice(key)), UnixMillis(time))
            }
            RETURN_TAG => {
                let (message, frame) =
                    (Position(fields.number()?), (SessionId(fields.number()?), fields.number()?));
                let (failures, returns, reason) =
                    (fields.small_number()?, fields.small_number()?, fields.number()?);
                let annotations = Bytes::copy_from_slice(fields.bytes()?);
                let reason = (1..).zip(DEATH_REASONS).find(|(number, _)| *number == reason);
                let death = reason.map(|(_, reason)| (reason, fields.small_number().unwrap_or_default()));
                let earlier_frames =
                    std::iter::from_fn(|| Some((SessionId(fields.number()?), fields.number()?))).collect();
                Self::Return(
                    message,
                    ReturnEntry { frame, earlier_frames, failures, returns, death, annotations },
                )
            }
            PURGE_TAG => Self::Purge(PurgeEntry {
                request: (SessionId(fields.number()?), RequestId(fields.number()?)),
                messages: fields.number()?,
                time: UnixMillis(fields.number()?),
            }),
            RESERVED_TAG => {
                let (mut messages, mut last) = (Vec::new(), 0_u64);
                while !fields.0.is_empty() {
                    last = last.checked_add(fields.number()?)?;
                    messages.push(Position(last));
                }
                Self::Reserved(messages)
            }
            EXPIRIES_TAG => Self::Expiries(ExpiriesEntry {
                range: PositionRange { first: Position(fields.number()?), last: Position(fields.number()?) },
                latest: UnixMillis(fields.number()?),
            }),
            TTL_TAG => Self::Ttl(Position(fields.number()?), fields.number()?.checked_sub(1)),
            REPLACED_TAG => Self::Replaced(Position(fields.number()?), fields.number()? != 0),
            RETRY_TAG => Self::Retry(
                Position(fields.number()?),
                RetryEntry { until: UnixMillis(fields.number()?), attempts: fields.small_number()? },
            ),
            MIGRATION_TAG => Self::Migration(MigrationEntry {
                migration: fields.number()?,
                baseline: fields.number()?,
                dropped: fields.number()?,
                taken: Taken { messages: fields.number()?, next_offset: fields.number()? },
            }),
            _ => return None,
        })
    }
}

impl KeyEntry {
    pub(crate) fn encode(&self, message: Position) -> Bytes {
        encode(KEY_TAG, &[message.0, self.size.into(), self.wake_at.0], &self.hash)
    }

    /// Returns the position of the message, and its entry.
    pub(crate) fn decode(body: &[u8]) -> Option<(Position, Self)> {
        let mut fields = Reader(body.strip_prefix(&[KEY_TAG])?);
        let (message, size, wake_at) = (fields.number()?, fields.small_number()?, fields.number()?);
        let hash = fields.bytes()?.try_into().ok()?;
        Some((Position(message), Self { hash, size, wake_at: UnixMillis(wake_at) }))
    }
}

/// Encodes an entry that cancels the earlier [`KeyEntry`]s of these messages.
pub(crate) fn encode_tombstone(messages: PositionRange) -> Bytes {
    encode(TOMBSTONE_TAG, &[messages.first.0, messages.last.0], &[])
}

pub(crate) fn decode_tombstone(body: &[u8]) -> Option<PositionRange> {
    let mut fields = Reader(body.strip_prefix(&[TOMBSTONE_TAG])?);
    let (first, last) = (Position(fields.number()?), Position(fields.number()?));
    (first <= last).then_some(PositionRange { first, last })
}

/// A message in the group index: its position, body size and group key.
pub(crate) type IndexedMessage<'a> = (Position, u32, &'a [u8]);

/// Encodes a block of the group index. The positions must ascend.
pub(crate) fn encode_index<'a>(messages: impl Iterator<Item = IndexedMessage<'a>>) -> Bytes {
    let (mut out, mut last) = (vec![INDEX_TAG], 0);
    for (position, size, key) in messages {
        put_fields(&mut out, &[position.0 - last, size.into()], key);
        last = position.0;
    }
    out.into()
}

pub(crate) fn decode_index(body: &[u8]) -> Option<Vec<IndexedMessage<'_>>> {
    let mut fields = Reader(body.strip_prefix(&[INDEX_TAG])?);
    let (mut messages, mut last) = (Vec::new(), 0_u64);
    while !fields.0.is_empty() {
        last = last.checked_add(fields.number()?)?;
        messages.push((Position(last), fields.small_number()?, fields.bytes()?));
    }
    Some(messages)
}

/// Decodes an entry of any side lane and encodes it again, for the fuzzer. Returns `None` if it is malformed.
#[doc(hidden)]
#[must_use]
pub fn reencode_side_entry(body: &[u8]) -> Option<Bytes> {
    let key = || KeyEntry::decode(body).map(|(message, entry)| entry.encode(message));
    let index = || decode_index(body).map(|messages| encode_index(messages.into_iter()));
    let tombstone = || decode_tombstone(body).map(encode_tombstone);
    StateEntry::decode(body).map(|entry| entry.encode()).or_else(key).or_else(tombstone).or_else(index)
}

fn encode(tag: u8, numbers: &[u64], bytes: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(24 + bytes.len());
    out.push(tag);
    put_fields(&mut out, numbers, bytes);
    out.into()
}

/// Appends the numbers, and then the bytes with their length.
fn put_fields(out: &mut Vec<u8>, numbers: &[u64], bytes: &[u8]) {
    for number in numbers.iter().copied().chain([bytes.len() as u64]) {
        put_number(out, number);
    }
    out.extend_from_slice(bytes);
}

fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn small_number(&mut self) -> Option<u32> {
        self.number()?.try_into().ok()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_entries_have_a_fixed_encoding() {
        let queue = QueueEntry {
            is_paused: true,
            group_by: "routing-key".into(),
            floor: Position(300),
            depth: 1,
            sequence_limit: 5,
            revision: 0,
            has_reservations: false,
        };
        let overrides = GroupOverrides { concurrency: Some(0), rate: None, max_length: Some(9) };
        let returned = ReturnEntry {
            frame: (SessionId(2), 3),
            earlier_frames: Vec::new(),
            failures: 4,
            returns: 5,
            death: None,
            annotations: "a".into(),
        };
        let expiries = ExpiriesEntry { range: PositionRange::one(Position(1)), latest: UnixMillis(2) };
        for (entry, encoded) in [
            (
                StateEntry::Queue(QueueEntry { revision: 9, ..queue.clone() }),
                &b"q\x01\xac\x02\x01\x05\x0brouting-key\x09"[..],
            ),
            (
                StateEntry::Queue(QueueEntry { has_reservations: true, ..queue.clone() }),
                b"q\x01\xac\x02\x01\x05\x0brouting-key\x00\x01",
            ),
            (StateEntry::Clock(Some("a".into()), UnixMillis(8)), b"c\x08\x01\x01a"),
            (StateEntry::Reserved(vec![Position(5), Position(7)]), b"v\x05\x02"),
            (
                StateEntry::Return(
                    Position(1),
                    ReturnEntry { death: Some((DeathReason::Expired, 9)), ..returned.clone() },
                ),
                b"n\x01\x02\x03\x04\x05\x03\x01a\x09",
            ),
            (
                StateEntry::Return(
                    Position(1),
                    ReturnEntry { earlier_frames: vec![(SessionId(6), 7)], ..returned.clone() },
                ),
                b"n\x01\x02\x03\x04\x05\x00\x01a\x06\x07",
            ),
            (
                StateEntry::Purge(PurgeEntry {
                    request: (SessionId(1), RequestId(2)),
                    messages: 3,
                    time: UnixMillis(4),
                }),
                b"p\x01\x02\x03\x04\x00",
            ),
            (StateEntry::Return(Position(1), returned), b"n\x01\x02\x03\x04\x05\x00\x01a"),
            (StateEntry::Expiries(expiries), b"e\x01\x01\x02\x00"),
            (StateEntry::Ttl(Position(7), Some(0)), b"l\x07\x01\x00"),
            (StateEntry::Replaced(Position(7), true), b"x\x07\x01\x00"),
            (StateEntry::Queue(queue), &b"q\x01\xac\x02\x01\x05\x0brouting-key"[..]),
            (
                StateEntry::Group(
                    "a".into(),
                    GroupControl { state: GroupState::Held, overrides, redrive_level: 0 },
                ),
                b"g\x02\x01\x00\x0a\x01a",
            ),
            (
                StateEntry::Retry(Position(7), RetryEntry { until: UnixMillis(8), attempts: 2 }),
                b"r\x07\x08\x02\x00",
            ),
        ] {
            assert_eq!(entry.encode(), encoded);
            assert_eq!(StateEntry::decode(encoded), Some(entry));
        }
    }

    #[test]
    fn keys_and_index_blocks_have_a_fixed_encoding() {
        let key = KeyEntry { hash: *b"0123456789abcdef", size: 3, wake_at: UnixMillis(4) };
        let encoded = b"k\x02\x03\x04\x100123456789abcdef";
        assert_eq!(
            (&key.encode(Position(2))[..], KeyEntry::decode(encoded)),
            (&encoded[..], Some((Position(2), key)))
        );

        let settled = PositionRange { first: Position(2), last: Position(3) };
        assert_eq!(encode_tombstone(settled), b"t\x02\x03\x00"[..]);
        assert_eq!(decode_tombstone(b"t\x02\x03\x00"), Some(settled));

        let messages: Vec<IndexedMessage<'_>> = vec![(Position(5), 1, b"ab"), (Position(7), 128, b"")];
        let encoded = b"i\x05\x01\x02ab\x02\x80\x01\x00";
        assert_eq!(encode_index(messages.iter().copied()), encoded[..]);
        assert_eq!(decode_index(encoded), Some(messages));
        assert_eq!(decode_index(&encoded[..8]), None);
    }
}
