//! Reads, replays and erases the history, as the broker does for an operator.

use std::collections::BTreeMap;

use warren_message::scheduling::{DELIVERY_TIME, message_key};
use warren_message::{mark_replayed, with_header};
use warren_proto::history::HistoryStore;
use warren_proto::operate::history::{AppendReplayed, Appended, HistoryFilter, ReplayedMessage, SelectionId};
use warren_proto::shard::StoredMessage;
use warren_queue::{ControlError, HistoryView, Input, PositionSet, QueueLane, stored_ranges};
use warren_types::history::Actor;
use warren_types::{AMQPValue, Message, Position, PositionRange, UnixMillis};

use super::Cluster;
use super::observe::number;
use crate::case::{Entry, LeaderChange, REPLAY_BATCH, Remover, Response, START_MS};
use crate::kit::Q;

pub(super) struct Archived {
    pub(super) entry: Entry,
    position: Position,
    arrived_at: UnixMillis,
    due: Option<UnixMillis>,
    message: Message,
}

impl Cluster<'_> {
    pub(super) fn history(&self) -> BTreeMap<usize, Archived> {
        let (view, mut all) = (HistoryView::new(&self.store, Q), BTreeMap::new());
        let (mut next_number, mut last_time) = (0, UnixMillis(0));
        for selected in view.select(&HistoryFilter::default(), 0) {
            assert!(selected.number >= next_number && selected.time >= last_time, "entries are out of order");
            (next_number, last_time) = (selected.number + selected.range.count(), selected.time);
            if let Some(purge) = selected.cause.actor.operation {
                let filter = HistoryFilter { operation: Some(purge.id), ..HistoryFilter::default() };
                let recorded: u64 = view.recorded(&filter, 0).map(|entries| entries.range.count()).sum();
                assert_eq!(recorded, purge.messages, "a purge must record its size");
            }
            let entry = Entry {
                reason: selected.cause.reason,
                removed_at: selected.time.0 - START_MS,
                deliveries: selected.cause.deliveries,
                by: remover(&selected.cause.actor),
                is_dead_lettered: selected.cause.dead_letter_exchange.as_deref() == Some("failed"),
                parked: selected.cause.parked,
            };
            for position in selected.range.iter() {
                let (lane, stored) = self.read_archived(position);
                let archived = Archived {
                    entry,
                    position,
                    arrived_at: stored.time,
                    due: lane.due_time(&stored),
                    message: stored.message,
                };
                assert!(
                    all.insert(number(&archived.message), archived).is_none(),
                    "a message has two entries"
                );
            }
        }
        all
    }

    /// Replays a batch, and repeats that if the leader has failed.
    pub(super) fn replay(&mut self, first: usize) {
        let entries = Vec::from_iter(self.history().split_off(&first).into_values().take(REPLAY_BATCH));
        let before = self.received();
        let mut next = self.published;
        let mut batch = Vec::new();
        for Archived { position, arrived_at, due, mut message, .. } in entries {
            if let Some(due) = due.filter(|due| *due > self.now) {
                let time = AMQPValue::LongLongInt(due.0 as i64);
                message.properties = with_header(&message.properties, DELIVERY_TIME, Some(&time));
            }
            mark_replayed(&mut message, self.now);
            // The copy has a number of its own. An entry that must be skipped keeps the number of a removed message.
            let max_bytes = self.directory.settings[&Q].max_length_bytes;
            if !before.contains(position) && max_bytes.is_none_or(|max| message.body.len() as u64 <= max) {
                message.body = vec![u8::try_from(next).unwrap(); message.body.len()].into();
                next += 1;
            }
            // The leader may leave this one out, so the number of the next copy is unknown.
            let is_last = message_key(&message).is_some();
            batch.push(ReplayedMessage::new(position, arrived_at, message));
            if is_last {
                break;
            }
        }
        let limits = self.directory.settings[&Q].history.or(self.store.index(Q).unwrap().limits());
        let ttl_ms = limits.map_or(0, |limits| limits.ttl_ms);
        let mut result = self.append(batch.clone(), ttl_ms);
        match self.change {
            Some(LeaderChange::CrashWithRecordInFlight { is_committed: false }) => {
                result = self.append(batch, ttl_ms)
            }
            Some(LeaderChange::CrashWithRecordInFlight { is_committed: true }) => {
                let skipped = result.appended + result.skipped;
                batch.truncate((skipped + result.oversized + result.superseded) as usize);
                assert_eq!(self.append(batch, ttl_ms), Appended { appended: 0, skipped, ..result });
            }
            _ => {}
        }
        assert_eq!(self.received().count(), before.count() + result.appended);
        self.published += result.appended as usize;
        let Appended { appended, skipped, superseded, .. } = result;
        self.actual.responses.push(Response::Replayed { appended, skipped, superseded });
    }

    pub(super) fn erase(&mut self, id: usize) {
        let positions = PositionSet::from_iter([PositionRange::one(self.history()[&id].position)]);
        for _ in 0..2 {
            let ticket = self.next_serial();
            self.leader.erase_history(Q, &positions, ticket);
            self.run();
            if self.committed == ticket {
                return;
            }
        }
        panic!("the erasure was never reported as committed");
    }

    fn read_archived(&self, position: Position) -> (QueueLane, StoredMessage) {
        let (lane, ranges) =
            stored_ranges(Q, &PositionSet::from_iter([PositionRange::one(position)])).remove(0);
        let stored = self.store.archived_message(lane, ranges[0].first).unwrap();
        (QueueLane { stored: lane, last: Position(0), is_stream: false }, stored)
    }

    fn received(&mut self) -> PositionSet {
        self.command(|cluster, ticket| cluster.leader.replayed(Q, Q, ticket)).into_iter().collect()
    }

    fn append(&mut self, messages: Vec<ReplayedMessage>, ttl_ms: u64) -> Appended {
        let selection = Some(SelectionId { id: self.next_serial(), is_operation: false });
        let batch = AppendReplayed { queue: Q, source: Q, ttl_ms, messages, selection };
        self.command(|cluster, ticket| {
            let is_queued = |lane, position| cluster.store.is_queued(lane, position);
            cluster.leader.append_replayed(cluster.now, &cluster.directory, batch.clone(), &is_queued, ticket)
        })
    }

    /// Executes a command until nothing is in flight. A new leader may refuse it until the takeover is complete.
    fn command<T>(&mut self, execute: impl Fn(&mut Self, u64) -> Result<T, ControlError>) -> T {
        let (ticket, term) = (self.next_serial(), self.config.term);
        let mut result = execute(self, ticket);
        if matches!(result, Err(ControlError::Loading)) && self.change.is_some() {
            self.attach(0);
            self.attach(1);
            self.step(Input::Tick);
            self.run();
            result = execute(self, ticket);
        }
        let result = result.unwrap();
        self.run();
        assert_eq!(self.committed == ticket, self.config.term == term, "a ticket must follow its commit");
        result
    }
}

fn remover(actor: &Actor) -> Option<Remover> {
    match (&*actor.user, &*actor.consumer) {
        ("", "") => None,
        ("ops", "") => Some(Remover::Operator),
        ("app", "") => Some(Remover::Get),
        ("app", tag) => Some(Remover::Consumer(tag.parse::<usize>().unwrap() - 1)),
        _ => panic!("unknown actor {actor:?}"),
    }
}
