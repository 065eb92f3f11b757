//! Fuzzes the decoders of log records, snapshots, session frames and AMQP field tables.
#![allow(clippy::panic, clippy::expect_used, reason = "a panic reports a failure")]

use bytes::Bytes;
use warren_catalogue::Catalogue;
use warren_proto::catalogue::Command;
use warren_proto::history::{HistoryIndex, KeyedCopy, Page, ReplayReceipt};
use warren_proto::session::{Counts, HomeFrame, LeaderFrame};
use warren_proto::shard::{
    Import, ImportedFrame, ImportedMessage, ImportedPlace, ImportedReference, ImportedResume, ImportedStream,
    Op, Record, Resends, StreamPoint,
};
use warren_store::shard::ShardState;
use warren_types::history::{Cause, RemovalReason};
use warren_types::table::AMQPValue;
use warren_types::{
    FieldTable, LogIndex, Message, Position, PositionRange, QueueId, Term, UnixMillis, table,
};

use crate::mutate::Rng;

const CATALOGUE_LOG: &[u8] = include_bytes!("../../../../crates/warren-catalogue/tests/golden/v1-log.bin");
const CATALOGUE: &[u8] = include_bytes!("../../../../crates/warren-catalogue/tests/golden/v1-snapshot.bin");
const SHARD_LOG: &str = include_str!("../../../../crates/warren-store/tests/golden/shard-1.hex");

/// Returns seed tables with every kind of value.
#[must_use]
pub fn table_seeds() -> Vec<Vec<u8>> {
    let mut nested = FieldTable::default();
    let mut add = |name: &str, value| {
        nested.insert(name.to_owned().into(), value);
    };
    add("text", AMQPValue::LongString("a value".into()));
    add("truth", AMQPValue::Boolean(true));
    add("small", AMQPValue::ShortShortInt(-1));
    add("long", AMQPValue::LongLongInt(i64::MIN));
    add("double", AMQPValue::Double(0.5));
    add("time", AMQPValue::Timestamp(u64::MAX));
    add("void", AMQPValue::Void);
    add("octets", AMQPValue::ByteArray(vec![0, 255].into()));
    let list = vec![AMQPValue::FieldTable(nested.clone()), AMQPValue::Boolean(false)];
    let mut outer = nested.clone();
    outer.insert("list".to_owned().into(), AMQPValue::FieldArray(list.into()));
    [nested, outer].iter().map(encoded).collect()
}

fn encoded(value: &FieldTable) -> Vec<u8> {
    let mut out = Vec::new();
    table::encode(value, &mut out);
    out
}

/// Decodes a table with and without its length prefix.
pub fn table(bytes: &[u8], _: &mut Rng) {
    let _or_error = table::decode_unprefixed(bytes);
    let _or_error = table::decode_prefix(bytes);
    if let Ok(value) = table::decode(bytes) {
        let written = encoded(&value);
        // NaN is not equal to itself, so the encoded bytes are compared.
        let again = table::decode(&written).expect("an encoded value must decode");
        assert_eq!(encoded(&again), written);
    }
}

/// Returns the commands of a released version's metadata log as seed inputs.
#[must_use]
pub fn command_seeds() -> Vec<Vec<u8>> {
    let mut rest = CATALOGUE_LOG;
    let mut commands = Vec::new();
    while let Some((length, tail)) = rest.split_first_chunk::<4>() {
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        let Some((command, tail)) = tail.split_at_checked(length) else { break };
        commands.push(command.to_vec());
        rest = tail;
    }
    commands
}

/// Decodes a catalogue command, and applies it to a populated catalogue.
pub fn command(bytes: &[u8], _: &mut Rng) {
    let Ok(command) = Command::decode(bytes) else { return };
    let written = command.encode();
    let again = Command::decode(&written).expect("an encoded value must decode");
    assert_eq!(again.encode(), written);
    let mut catalogue = Catalogue::decode(CATALOGUE).expect("the released snapshot can be read");
    let _outcome = catalogue.apply(&command);
    let state = catalogue.encode();
    let again = Catalogue::decode(&state).expect("every state can be read back");
    assert_eq!(again.encode(), state);
}

/// Returns a released version's catalogue snapshot as the seed input.
#[must_use]
pub fn snapshot_seeds() -> Vec<Vec<u8>> {
    vec![CATALOGUE.to_vec()]
}

/// Decodes a catalogue snapshot.
pub fn snapshot(bytes: &[u8], _: &mut Rng) {
    let Ok(catalogue) = Catalogue::decode(bytes) else { return };
    let written = catalogue.encode();
    let again = Catalogue::decode(&written).expect("an encoded value must decode");
    assert_eq!(again.encode(), written);
}

/// Returns the records of a released version's shard log as seed inputs. They also seed the targets for
/// session frames.
#[must_use]
pub fn record_seeds() -> Vec<Vec<u8>> {
    let byte =
        |pair: &[u8]| std::str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok());
    SHARD_LOG.lines().map(|line| line.as_bytes().chunks(2).filter_map(byte).collect()).collect()
}

/// Returns a record with every step of an import, followed by a released version's records, as the seed log.
#[must_use]
pub fn import_seeds() -> Vec<Vec<u8>> {
    let (queue, time) = (QueueId(3), UnixMillis(7));
    let message = Message { body: Bytes::from_static(b"body"), ..Message::default() };
    let place = |queue, position| ImportedPlace {
        queue: QueueId(queue),
        position: Position(position),
        delivery_count: 1,
    };
    let stored =
        |places| Import::Message(Box::new(ImportedMessage { places, time, message: message.clone() }));
    let start = StreamPoint { position: Position(5), messages: 4, bytes: 16 };
    let tail = start.after(&message);
    let steps = [
        Import::Reset,
        stored(vec![place(1, 2), place(2, 1)]),
        Import::Resume(Box::new(ImportedResume { kept: [QueueId(1)].into(), emptied: [QueueId(2)].into() })),
        Import::Counts(vec![place(1, 2)]),
        stored(vec![place(1, 4)]),
        Import::Queue { queue: QueueId(1), next: Position(6), mark: Position(2), used: true },
        Import::Frame(Box::new(ImportedFrame { queue, start, time, message: message.clone() })),
        Import::Stream(Box::new(ImportedStream { queue, head: start, last: start, tail, time })),
        Import::Reference(Box::new(ImportedReference {
            queue,
            is_producer: true,
            name: "name".into(),
            value: 1,
        })),
    ];
    let record = Record { time, ops: steps.into_iter().map(Op::Import).collect() }.encode();
    let length = u32::try_from(record.len()).unwrap_or(u32::MAX).to_be_bytes();
    vec![[&length[..], &record, &log_seeds().concat()].concat()]
}

/// Decodes a shard record, and an entry of the lane of resent publishes.
pub fn record(bytes: &[u8], _: &mut Rng) {
    if let Ok(resends) = Resends::decode(bytes) {
        assert_eq!(Resends::decode(&resends.encode()), Ok(resends));
    }
    let Ok(record) = Record::decode(Bytes::copy_from_slice(bytes)) else { return };
    let written = record.encode();
    let again = Record::decode(written.clone()).expect("an encoded value must decode");
    assert_eq!(again.encode(), written);
}

/// Returns a released version's shard log, encoded as length-prefixed records, as the seed input.
#[must_use]
pub fn log_seeds() -> Vec<Vec<u8>> {
    let framed = |record: Vec<u8>| {
        let length = u32::try_from(record.len()).unwrap_or(u32::MAX);
        [length.to_be_bytes().as_slice(), &record].concat()
    };
    vec![record_seeds().into_iter().flat_map(framed).collect()]
}

/// Applies the decodable records of a shard log to two replicas, which must reach the same state.
pub fn log(bytes: &[u8], _: &mut Rng) {
    let replay = || {
        let mut state = ShardState::new();
        let mut rest = bytes;
        let mut index = 0;
        while let Some((length, tail)) = rest.split_first_chunk::<4>() {
            let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
            let Some((record, tail)) = tail.split_at_checked(length) else { break };
            rest = tail;
            let Ok(record) = Record::decode(Bytes::copy_from_slice(record)) else { break };
            index += 1;
            if state.apply(LogIndex(index), Term(1), &record).is_err() {
                break;
            }
        }
        state.fingerprint()
    };
    assert_eq!(replay(), replay());
}

/// Decodes a frame from a home node to a leader.
pub fn home_frame(bytes: &[u8], _: &mut Rng) {
    let Ok((mut frame, envelope)) = HomeFrame::decode(Bytes::copy_from_slice(bytes)) else { return };
    let _fits =
        envelope.restore(frame.bodies_mut(), envelope.ids().map(|_| Bytes::from_static(b"x")).collect());
    let written = frame.encode(&envelope);
    let (again, envelope) = HomeFrame::decode(written.clone()).expect("an encoded value must decode");
    assert_eq!(again.encode(&envelope), written);
}

/// Decodes a frame from a leader to a home node, and the counters that a leader passes to the next one.
pub fn leader_frame(bytes: &[u8], _: &mut Rng) {
    if let Ok(list) = Counts::decode_list(Bytes::copy_from_slice(bytes)) {
        assert_eq!(Counts::decode_list(Counts::encode_list(&list)).ok(), Some(list));
    }
    let Ok((mut frame, envelope)) = LeaderFrame::decode(Bytes::copy_from_slice(bytes)) else { return };
    let _fits =
        envelope.restore(frame.bodies_mut(), envelope.ids().map(|_| Bytes::from_static(b"x")).collect());
    let written = frame.encode(&envelope);
    let (again, envelope) = LeaderFrame::decode(written.clone()).expect("an encoded value must decode");
    assert_eq!(again.encode(&envelope), written);
}

/// Returns a seed input that encodes a live set at log index 1,000, with two ranges in one queue and an
/// unbounded range in another.
#[must_use]
pub fn live_set_seeds() -> Vec<Vec<u8>> {
    vec![[1000, 2, 1, 2, 2, 5, 8, 8, 2, 1, 3, u64::MAX].map(u64::to_le_bytes).concat()]
}

/// Decodes a live set sent by a leader. Checks that it survives a round trip, and that `settle_ahead` is
/// idempotent.
pub fn live_set(bytes: &[u8], _: &mut Rng) {
    let Some((live, encoded)) = warren_raft::reencode_live_set(Bytes::copy_from_slice(bytes)) else { return };
    assert_eq!(warren_raft::reencode_live_set(encoded).map(|(again, _)| again).as_ref(), Some(&live));
    let mut state = ShardState::new();
    for (index, record) in (1..).zip(record_seeds()) {
        let record = Record::decode(record.into()).expect("the released log can be decoded");
        state.apply(LogIndex(index), Term(1), &record).expect("the released log can be applied");
    }
    state.settle_ahead(&live);
    assert_eq!(state.settle_ahead(&live), 0);
}

/// Returns two seed inputs: a deduplication key with the scope `queue`, and one with the scope `window`.
#[must_use]
pub fn key_record_seeds() -> Vec<Vec<u8>> {
    vec![
        [&b"q"[..], &7_u64.to_be_bytes(), &u64::MAX.to_be_bytes(), b"srefresh"].concat(),
        b"srefresh".to_vec(),
    ]
}

/// Decodes a stored deduplication key. Checks that only a complete record is accepted, and that it encodes to
/// the same bytes.
pub fn key_record(bytes: &[u8], _: &mut Rng) {
    let is_record = bytes.starts_with(b"q") && bytes.len() >= 17;
    assert_eq!(warren_queue::reencode_key_record(bytes).as_deref(), is_record.then_some(bytes));
}

/// One entry of each kind in a queue's side lanes.
#[must_use]
pub fn side_entry_seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 5] = [
        b"q\x01\xac\x02\x01\x05\x0brouting-key",
        b"g\x02\x01\x00\x0a\x01a",
        b"r\x07\x08\x02\x00",
        b"k\x02\x03\x04\x100123456789abcdef",
        b"i\x05\x01\x02ab\x02\x80\x01\x00",
    ];
    seeds.map(<[u8]>::to_vec).into()
}

/// Decodes an entry of a side lane. Checks that its encoding decodes to the same entry.
pub fn side_entry(bytes: &[u8], _: &mut Rng) {
    if let Some(encoded) = warren_queue::reencode_side_entry(bytes) {
        assert_eq!(warren_queue::reencode_side_entry(&encoded), Some(encoded));
    }
}

/// A page of a history's index, and a receipt for replayed messages.
#[must_use]
pub fn history_seeds() -> Vec<Vec<u8>> {
    let (mut index, range) =
        (HistoryIndex::default(), PositionRange { first: Position(5), last: Position(900) });
    for (reason, time) in RemovalReason::ALL.into_iter().zip((0..11).rev()) {
        let parked = (time % 4 == 0).then_some(warren_types::parking::ParkCause::Cycle);
        index.push(
            UnixMillis(time),
            QueueId(time % 2),
            &Cause { parked, ..Cause::by_user(reason, "ops") },
            range,
        );
    }
    let receipt = ReplayReceipt {
        source: QueueId(3),
        received_at: UnixMillis(2),
        expires_at: UnixMillis(9),
        ranges: vec![range],
        superseded: vec![range],
        keyed: vec![KeyedCopy { position: Position(8), original: Position(5), arrived_at: UnixMillis(1) }],
        selection: 4,
        copies: vec![warren_proto::history::CopyRun {
            origin: warren_types::history::MessageOrigin { queue: QueueId(3), position: Position(5) },
            position: Position(8),
            count: 896,
        }],
    };
    index.pages().map(|page| page.encode()).chain([receipt.encode().into()]).collect()
}

/// Decodes a page and a receipt. Checks that their encodings decode to the same values, and that the page can grow.
pub fn history(bytes: &[u8], _: &mut Rng) {
    if let Ok(receipt) = ReplayReceipt::decode(bytes) {
        assert_eq!(ReplayReceipt::decode(&receipt.encode()), Ok(receipt));
    }
    let Ok(page) = Page::decode(bytes) else { return };
    assert_eq!(Page::decode(&page.encode()).as_ref(), Ok(&page));
    let (mut index, cause) = (HistoryIndex::default(), Cause::new(RemovalReason::Purged));
    index.insert(page.into());
    index.push(UnixMillis(7), QueueId(1), &cause, PositionRange::one(Position(3)));
    let last = index
        .pages()
        .flat_map(|page| page.spans())
        .last()
        .map(|span| (span.time, span.range.first, span.cause));
    assert_eq!(last, Some((UnixMillis(7), Position(3), &cause)));
}
