//! The publisher and the consumers of the queue.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;

use tokio::time::{Duration, Instant, sleep_until, timeout};
use warren_types::history::RemovalReason;

use super::ledger::ORDER_HEADER;
use super::{EXCHANGE, HistoryWorkload, QUEUE};
use crate::amqp::{Client, Connection, Event, Method, Publish, Value};
use crate::network::{CLIENTS, Port};
use crate::rng::Rng;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of unconfirmed messages.
const WINDOW: usize = 16;

impl HistoryWorkload {
    pub(super) async fn run_publisher(self, mut rng: Rng) {
        while !self.must_stop() {
            let connection = self.connect(&mut rng).await;
            let result = self.publish(connection, &mut rng).await;
            self.record_end("publisher", result);
        }
        self.context.controls.publishers.fetch_sub(1, Ordering::Relaxed);
    }

    /// Consumes with pauses, so that the operator finds a backlog. The last messages stay in the queue.
    pub(super) async fn run_consumer(self, mut rng: Rng) {
        while !self.must_stop() {
            let connection = self.connect(&mut rng).await;
            let result = self.consume(connection, &mut rng).await;
            self.record_end("consumer", result);
            sleep_until(within(&mut rng, 1500)).await;
        }
    }

    async fn publish(&self, mut connection: Connection, rng: &mut Rng) -> io::Result<()> {
        connection.client.call(Method::new(85, 10).octet(0), 85, 11).await?;
        let (mut in_flight, mut last_tag) = (BTreeMap::new(), 0);
        let (mut due, leave_at) = (Instant::now(), within(rng, 8000));
        while if self.must_stop() { !in_flight.is_empty() } else { due < leave_at } {
            if Instant::now() >= due {
                due = within(rng, if self.context.is_light { 300 } else { 800 });
                let count = if self.must_stop() { 0 } else { rng.of([1, 2, 4, 8]) };
                for _ in 0..count.min(WINDOW.saturating_sub(in_flight.len())) {
                    let exchange = rng.of(["", EXCHANGE]);
                    let (order, body) = self.ledger().publish(exchange, rng);
                    last_tag += 1;
                    in_flight.insert(last_tag, order);
                    let headers = &[(ORDER_HEADER, Value::Number(order as u64))];
                    let publish = Publish { exchange, key: QUEUE, priority: 4, headers, expires_in_ms: None };
                    connection.client.publish(publish, &body).await?;
                }
            }
            match connection.next(due).await? {
                Some(Event::Method { class: 60, method: method @ (80 | 120), mut arguments }) => {
                    let (tag, is_multiple) = (arguments.longlong(), arguments.octet() & 1 == 1);
                    let first = if is_multiple { 0 } else { tag };
                    for (_, order) in in_flight.extract_if(first..=tag, |_, _| true) {
                        if method == 80 {
                            self.ledger().confirmed(order);
                        }
                    }
                }
                Some(Event::Returned { body }) => self.ledger().returned(&body),
                Some(event) => return Err(unexpected(&event)),
                None => {}
            }
        }
        Ok(())
    }

    async fn consume(&self, mut connection: Connection, rng: &mut Rng) -> io::Result<()> {
        connection.client.send(1, Method::new(60, 10).long(0).short(rng.of([1, 3, 10])).octet(0)).await?;
        let consume = Method::new(60, 20).short(0).shortstr(QUEUE).shortstr("c").octet(0).table();
        connection.client.send(1, consume).await?;
        let (leave_at, max_hold_ms) = (within(rng, 2000), rng.of([5, 100, 400]));
        let mut unacked: BTreeMap<u64, (usize, Instant)> = BTreeMap::new();
        while Instant::now() < leave_at {
            match connection.next(unacked.values().map(|(_, at)| *at).fold(leave_at, Instant::min)).await? {
                Some(Event::Message { tag, body, .. }) => {
                    let order = self.ledger().delivered(&body);
                    unacked.extend(order.map(|order| (tag, (order, within(rng, max_hold_ms)))));
                }
                Some(Event::Method { class: 60, method: 11 | 21, .. }) | None => {}
                // The queue has been deleted.
                Some(
                    Event::Method { class: 20, method: 40, .. } | Event::Method { class: 60, method: 30, .. },
                ) => {
                    break;
                }
                Some(event) => return Err(unexpected(&event)),
            }
            let due: Vec<_> = unacked.extract_if(.., |_, (_, at)| *at <= Instant::now()).collect();
            for (tag, (order, _)) in due {
                let (reason, method) = match rng.range(0, 10) {
                    0 => (None, Method::new(60, 90).longlong(tag).octet(1)),
                    1..4 => (Some(RemovalReason::Rejected), Method::new(60, 90).longlong(tag).octet(0)),
                    _ => (Some(RemovalReason::Acked), Method::new(60, 80).longlong(tag).octet(0)),
                };
                reason.into_iter().for_each(|reason| self.ledger().settled(order, reason));
                connection.client.send(1, method).await?;
            }
        }
        Ok(())
    }

    /// Connects to a random node, retrying until it succeeds.
    pub(super) async fn connect(&self, rng: &mut Rng) -> Connection {
        loop {
            let host = 1 + rng.index(self.context.controls.nodes.load(Ordering::Relaxed));
            let opening =
                async { Client::open(self.context.net.connect(CLIENTS, host, Port::Amqp).await?).await };
            if let Ok(Ok(client)) = timeout(CONNECT_TIMEOUT, opening).await {
                return Connection::new(client, host);
            }
            sleep_until(within(rng, 300)).await;
        }
    }

    pub(super) fn record_end(&self, client: &str, result: io::Result<()>) {
        match result {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.context.history.violation(format_args!("protocol: {client} of {QUEUE}: {error}"));
            }
            Err(error) => self.context.trace.record(format_args!("{client} of {QUEUE}: {error}")),
            Ok(()) => {}
        }
    }
}

/// Returns a random time within the next `max_ms`.
pub(super) fn within(rng: &mut Rng, max_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(rng.range(1, max_ms))
}

pub(super) fn unexpected(event: &Event) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected {event:?}"))
}
