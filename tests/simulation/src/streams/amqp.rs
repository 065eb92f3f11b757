//! An AMQP 0-9-1 publisher and consumer that share a stream with the stream protocol's clients.

use std::collections::BTreeSet;
use std::io;

use tokio::time::Instant;

use super::ledger::Start;
use super::{Phase, Stream, StreamWorkload, invalid, within};
use crate::amqp::{Connection, Event, Method, Publish, SEND_INTERVAL, Value};
use crate::observations::MessageId;
use crate::rng::Rng;

const STREAM: Stream = Stream::Events;
const CONSUMER: &str = "amqp-consumer";
const WINDOW: usize = 8;

async fn connect(workload: &StreamWorkload, name: &str, rng: &mut Rng) -> Connection {
    let (host, client) = workload.context.connect(rng).await;
    workload.record(format_args!("{name}: connected to node {host}"));
    Connection::new(client, host)
}

pub(super) async fn publish(workload: StreamWorkload, publisher: u32, mut rng: Rng) {
    workload.ledger().producer_started(publisher);
    let mut id = MessageId { publisher, connection: 0, number: 0 };
    while workload.phase() < Phase::Finishing {
        let mut connection = connect(&workload, "amqp-publisher", &mut rng).await;
        id.connection += 1;
        if let Err(error) = publish_on(&workload, &mut connection, id, &mut rng).await {
            workload.record_error("amqp-publisher", &error);
        }
    }
    workload.ledger().producer_finished(publisher);
}

async fn publish_on(
    workload: &StreamWorkload,
    connection: &mut Connection,
    mut id: MessageId,
    rng: &mut Rng,
) -> io::Result<()> {
    connection.client.call(Method::new(85, 10).octet(0), 85, 11).await?;
    let (mut due, leave_at, mut in_flight) = (Instant::now(), within(rng, 6000), BTreeSet::new());
    loop {
        let phase = workload.phase();
        if (phase == Phase::Finishing && in_flight.is_empty()) || (phase == Phase::Faults && due >= leave_at)
        {
            return Ok(());
        }
        if Instant::now() >= due {
            due = within(rng, 700);
            let count = if phase == Phase::Finishing { 0 } else { rng.of([1, 1, 3]) };
            for _ in 0..count.min(WINDOW - in_flight.len()) {
                id.number += 1;
                in_flight.insert(id.number);
                workload.ledger().published(STREAM, id);
                let publish = Publish {
                    exchange: "",
                    key: STREAM.name(),
                    priority: 0,
                    headers: &[],
                    expires_in_ms: None,
                };
                connection.client.publish(publish, &id.body(16 + rng.index(300))).await?;
            }
        }
        match connection.next(due).await? {
            Some(Event::Method { class: 60, method: method @ (80 | 120), mut arguments }) => {
                let (tag, is_multiple) = (arguments.longlong() as u32, arguments.octet() & 1 == 1);
                let first = if is_multiple { 0 } else { tag };
                for number in Vec::from_iter(in_flight.range(first..=tag).copied()) {
                    in_flight.remove(&number);
                    if method == 80 {
                        workload.ledger().confirmed(MessageId { number, ..id });
                    }
                }
            }
            Some(event) => return Err(invalid(format!("unexpected {event:?}"))),
            None => {}
        }
    }
}

pub(super) async fn consume(workload: StreamWorkload, mut rng: Rng) {
    workload.ledger().consumer_started(CONSUMER, STREAM);
    loop {
        let mut connection = connect(&workload, CONSUMER, &mut rng).await;
        if let Err(error) = consume_on(&workload, &mut connection, &mut rng).await {
            workload.record_error(CONSUMER, &error);
        }
    }
}

async fn consume_on(workload: &StreamWorkload, connection: &mut Connection, rng: &mut Rng) -> io::Result<()> {
    let prefetch = rng.of([6, 20, 100]);
    connection.client.call(Method::new(60, 10).long(0).short(prefetch).octet(0), 60, 11).await?;
    // A random offset is often in the middle of a chunk or a batch.
    let offset = workload.ledger().random_offset(STREAM, rng);
    let mut subscription =
        workload.ledger().subscribe(CONSUMER, STREAM, connection.host, Start::Offset(offset));
    let consume = Method::new(60, 20).short(0).shortstr(STREAM.name()).shortstr("c").octet(0);
    connection.client.call(consume.arguments(&[("x-stream-offset", Value::Number(offset))]), 60, 21).await?;
    let leave_at = within(rng, 6000);
    while workload.phase() > Phase::Faults || Instant::now() < leave_at {
        match connection.next(Instant::now() + SEND_INTERVAL).await? {
            Some(Event::Message { tag, offset: Some(offset), body, .. }) => {
                workload.ledger().delivered_message(&mut subscription, offset, &body);
                if tag % u64::from(prefetch / 2) == 0 {
                    connection.client.send(1, Method::new(60, 80).longlong(tag).octet(1)).await?;
                }
            }
            Some(event) => return Err(invalid(format!("unexpected {event:?}"))),
            None => {}
        }
    }
    Ok(())
}
