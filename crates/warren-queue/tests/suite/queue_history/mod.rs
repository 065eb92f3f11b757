//! Queue history, apart from the behaviour that the queue model covers.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test code")]

mod copies;
mod deletion;
mod limits;
mod parking;
mod pins;
mod replay;
mod replayed_keys;
mod scale;

use warren_message::PropertiesBuilder;
use warren_message::scheduling::DELIVERY_TIME;
use warren_proto::history::HistoryStore;
use warren_proto::operate::history::{AppendReplayed, Appended, HistoryFilter, ReplayedMessage};
use warren_proto::session::SessionRequest;
use warren_queue::{ControlError, HistoryView, Input, PositionSet, stored_ranges};
use warren_types::history::{Cause, HistoryLimits};
use warren_types::{
    AMQPValue, FieldTable, Message, Position, PositionRange, QueueId, QueueSettings, UnixMillis,
};

use crate::kit::*;

const HOUR_MS: u64 = 3_600_000;
const LIMITS: HistoryLimits = HistoryLimits { ttl_ms: HOUR_MS, max_bytes: 1 << 20 };

fn with_history() -> QueueSettings {
    QueueSettings { history: Some(LIMITS), ..QueueSettings::default() }
}

fn harness_with(settings: QueueSettings) -> Harness {
    let mut harness = Harness::new();
    harness.configure(settings);
    harness.attach(1, 1, 1);
    harness
}

fn with_header(text: &str, name: &str, value: AMQPValue) -> Message {
    let mut headers = FieldTable::default();
    headers.insert(name.into(), value);
    let properties = PropertiesBuilder { headers: Some(headers), ..PropertiesBuilder::default() }.build();
    Message { properties, ..message(text) }
}

/// Returns a message to replay, which has arrived at the time `position`.
fn entry(position: u64, message: Message) -> ReplayedMessage {
    ReplayedMessage::new(Position(position), UnixMillis(position), message)
}

/// Offers a batch to its queue. Nothing is proposed yet.
fn append_batch(harness: &mut Harness, batch: AppendReplayed, ticket: u64) -> Result<Appended, ControlError> {
    let is_queued = |lane, position| harness.store.is_queued(lane, position);
    harness.leader.append_replayed(harness.now, &harness.directory, batch, &is_queued, ticket)
}

fn schedule(harness: &mut Harness, text: &str, delay_ms: u64) {
    let due = AMQPValue::LongLongInt((harness.now.0 + delay_ms).cast_signed());
    harness.publish_messages(1, vec![with_header(text, DELIVERY_TIME, due)]);
}

fn purge(harness: &mut Harness, queue: QueueId) {
    harness.request(1, SessionRequest::Purge { queue, user: "ops".into() }).unwrap();
}

/// Deletes [`Q`] from the catalogue. The leader is not notified.
fn undeclare(harness: &mut Harness) {
    let directory = &mut harness.directory;
    directory.queues.remove(&Q);
    directory.deleted.extend(directory.settings.remove(&Q).unwrap().history.map(|limits| (Q, limits)));
    directory.revision += 1;
}

fn delete(harness: &mut Harness) {
    undeclare(harness);
    harness.input(Input::QueueDeleted(Q));
}

/// Returns the body and the cause of each entry, oldest first.
fn entries(harness: &Harness, queue: QueueId) -> Vec<(String, Cause)> {
    let (view, mut entries) = (HistoryView::new(&harness.store, queue), Vec::new());
    for selected in view.select(&HistoryFilter::default(), 0) {
        for position in selected.range.iter() {
            let (lane, ranges) =
                stored_ranges(queue, &PositionSet::from_iter([PositionRange::one(position)])).remove(0);
            let stored = harness.store.archived_message(lane, ranges[0].first).unwrap();
            entries.push((text(&stored.message), selected.cause.clone()));
        }
    }
    entries
}

fn bodies(harness: &Harness, queue: QueueId) -> Vec<String> {
    entries(harness, queue).into_iter().map(|(body, _)| body).collect()
}

/// Returns the lanes of [`Q`] that the store has.
fn lanes(harness: &Harness) -> Vec<QueueId> {
    let all = harness.store.opening_state().queues.into_iter().map(|lane| lane.queue);
    all.filter(|lane| warren_proto::history::queue_of(*lane) == Q).collect()
}

/// Advances the time, and ticks often enough for a trim, the check that follows it, and a sweep.
fn wait_and_settle(harness: &mut Harness, ms: u64) {
    for ms in [ms, 0, 0, 5000] {
        harness.wait(ms);
    }
}
