//! A client that publishes with confirms. It schedules some messages, and replaces, cancels or repeats others.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use super::ledger::{OnDuplicate, Published};
use super::settings::GROUP_HEADERS;
use super::{GroupWorkload, Settings, unexpected, within};
use crate::amqp::{Connection, Event, Method, Publish, Value};
use crate::observations::MessageId;
use crate::rng::Rng;

/// The maximum number of unconfirmed messages, apart from the backlog.
const WINDOW: usize = 16;
/// The priority that a quorum queue gives to messages without one.
const DEFAULT_PRIORITY: u8 = 4;
/// A body size at which the publishers saturate a narrow link.
const SATURATING_BODY_BYTES: usize = 16_000;

pub(super) struct Publisher {
    workload: GroupWorkload,
    rng: Rng,
    /// The last message that was published.
    id: MessageId,
    /// The numbers of the current connection's unconfirmed messages.
    in_flight: BTreeSet<u32>,
}

impl Publisher {
    pub(super) fn new(workload: GroupWorkload, publisher: u32, rng: Rng) -> Self {
        let id = MessageId { publisher, connection: 0, number: 0 };
        Self { workload, rng, id, in_flight: BTreeSet::new() }
    }

    pub(super) async fn run(mut self) {
        while !self.must_stop() {
            let mut connection = self.workload.connect(None, &mut self.rng).await;
            self.id = MessageId { connection: self.id.connection + 1, number: 0, ..self.id };
            self.in_flight.clear();
            let name = format!("publisher {}.{}", self.id.publisher, self.id.connection);
            self.workload.context.trace.record(format_args!("{name}: on node {}", connection.host));
            if let Err(error) = self.publish(&mut connection).await {
                self.workload.record_error(&name, &error);
            }
        }
        self.workload.context.controls.publishers.fetch_sub(1, Ordering::Relaxed);
    }

    fn must_stop(&self) -> bool {
        self.workload.context.controls.stop.load(Ordering::Relaxed)
    }

    async fn publish(&mut self, connection: &mut Connection) -> io::Result<()> {
        connection.client.call(Method::new(85, 10).octet(0), 85, 11).await?;
        let queues = self.workload.queues.clone();
        if (self.id.publisher, self.id.connection) == (0, 1) {
            for settings in queues.iter() {
                for _ in 0..settings.backlog {
                    self.send(connection, settings).await?;
                }
            }
        }
        let (mut due, leave_at) = (Instant::now(), within(&mut self.rng, 8000));
        loop {
            let is_stopping = self.must_stop();
            // Only the first connection waits for its confirms before it leaves, so that the backlog is complete.
            let may_leave = self.in_flight.is_empty() || (!is_stopping && self.id.connection > 1);
            if may_leave && (is_stopping || due >= leave_at) {
                return Ok(());
            }
            if Instant::now() >= due {
                due = within(&mut self.rng, 500);
                let count = if is_stopping { 0 } else { self.rng.of([1, 2, 4, 8]) };
                for _ in 0..count.min(WINDOW.saturating_sub(self.in_flight.len())) {
                    let Some(settings) = queues.get(self.rng.index(queues.len())) else { continue };
                    self.send(connection, settings).await?;
                }
            }
            match connection.next(due).await? {
                Some(Event::Method { class: 60, method: 80, mut arguments }) => {
                    let (tag, is_multiple) = (arguments.longlong() as u32, arguments.octet() & 1 == 1);
                    let first = if is_multiple { 0 } else { tag };
                    for number in Vec::from_iter(self.in_flight.range(first..=tag).copied()) {
                        self.in_flight.remove(&number);
                        self.workload.ledger().confirmed(MessageId { number, ..self.id });
                    }
                }
                // The queues are durable and have no length limit, so a nack is an error too.
                Some(event) => return Err(unexpected(&event)),
                None => {}
            }
        }
    }

    async fn send(&mut self, connection: &mut Connection, settings: &Settings) -> io::Result<()> {
        self.id.number += 1;
        self.in_flight.insert(self.id.number);
        let published = self.choose(settings);
        let mut headers = Vec::new();
        for (name, group) in GROUP_HEADERS.into_iter().zip(published.groups) {
            headers.extend(group.map(|group| (name, Value::Key(group))));
        }
        headers.extend(published.key.map(|key| ("x-message-key", Value::Key(key))));
        headers.extend(published.on_duplicate.map(|action| ("x-on-duplicate", Value::Text(action.name()))));
        if published.delay_ms > 0 {
            let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
            headers.push(("x-opt-delivery-time", Value::Number(now_ms + published.delay_ms)));
        }
        // A grouped queue ignores priorities, but an ungrouped quorum queue does not.
        let priority = if settings.grouping.is_some() { self.rng.of([0, 4, 9]) } else { DEFAULT_PRIORITY };
        let is_saturating = self.workload.context.controls.saturate.load(Ordering::Relaxed);
        let is_large = is_saturating && self.in_flight.len() <= WINDOW;
        let body = self.id.body(if is_large { SATURATING_BODY_BYTES } else { 16 + self.rng.index(100) });
        self.workload.ledger().published(self.id, connection.host, published);
        let publish =
            Publish { exchange: "", key: &settings.name(), priority, headers: &headers, expires_in_ms: None };
        connection.client.publish(publish, &body).await
    }

    fn choose(&mut self, settings: &Settings) -> Published {
        let rng = &mut self.rng;
        let groups = [(); 2].map(|()| rng.chance_permille(920).then(|| rng.range(0, settings.groups)));
        let has_key = settings.has_message_keys && rng.chance_permille(450);
        let is_scheduled = rng.chance_permille(if has_key { 300 } else { 60 });
        let delay_ms = if is_scheduled { rng.of([20, 300, 1000, 2000]) } else { 0 };
        let (mut key, mut on_duplicate) = (None, None);
        if has_key {
            use OnDuplicate::{Cancel, Drop, Replace};
            let ledger = self.workload.ledger();
            let used = rng.chance_permille(500).then(|| ledger.pick_key(settings.queue, rng)).flatten();
            on_duplicate = match used {
                Some(_) => {
                    rng.of([Some(Replace), Some(Replace), Some(Cancel), Some(Cancel), Some(Drop), None])
                }
                None => rng.of([Some(Replace), Some(Drop), None]),
            };
            key = Some(used.unwrap_or_else(|| ledger.new_key()));
        }
        Published { queue: settings.queue, groups, key, on_duplicate, delay_ms }
    }
}
