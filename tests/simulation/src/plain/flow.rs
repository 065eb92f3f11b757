//! Publishes without confirms, and consumes more slowly. While other nodes are only maintained, every message must
//! arrive once, in order, and without the redelivered flag.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use super::{AUTO_DELETE, DURABLE, EXCLUSIVE, connect, declare, must_stop, publish};
use crate::amqp::{Event, Method, Value};
use crate::clients::ClientContext;
use crate::network::Host;
use crate::rng::Rng;

/// The way that a flow's messages take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    Durable,
    Transient,
    AutoDelete,
    Expiring,
    Exclusive,
    /// Through a durable queue with a TTL and a dead letter exchange.
    Delayed,
}

impl Path {
    pub(crate) const ALL: [Self; 6] =
        [Self::Durable, Self::Transient, Self::AutoDelete, Self::Expiring, Self::Exclusive, Self::Delayed];
}

/// Runs a flow on `home`. Its shared queues are declared through `other`, which hosts them if they are transient.
pub(crate) async fn run(
    context: ClientContext,
    path: Path,
    (home, other): (Host, Host),
    mut rng: Rng,
) -> io::Result<u64> {
    let (mut client, mut declarer) = (connect(&context, home).await?, connect(&context, other).await?);
    let queue = format!("{path:?}");
    match path {
        Path::Durable | Path::Delayed => declare(&mut declarer, &queue, DURABLE, &[]).await?,
        Path::Transient => declare(&mut declarer, &queue, 0, &[]).await?,
        Path::AutoDelete => declare(&mut declarer, &queue, AUTO_DELETE, &[]).await?,
        Path::Expiring => declare(&mut declarer, &queue, 0, &[("x-expires", Value::Number(3000))]).await?,
        Path::Exclusive => declare(&mut client, &queue, EXCLUSIVE, &[]).await?,
    }
    let entry = if path == Path::Delayed {
        let arguments = [
            ("x-message-ttl", Value::Number(200)),
            ("x-dead-letter-exchange", Value::Text("")),
            ("x-dead-letter-routing-key", Value::Text("Delayed")),
        ];
        declare(&mut declarer, "delay", DURABLE, &arguments).await?;
        "delay"
    } else {
        &queue
    };
    declarer.close().await?;
    client.call(Method::new(60, 10).long(0).short(rng.of([1, 3, 10])).octet(0), 60, 11).await?;
    client.call(Method::new(60, 20).short(0).shortstr(&queue).shortstr("").octet(0).table(), 60, 21).await?;

    let (mut sent, mut received, mut held) = (0, 0, VecDeque::new());
    let mut ticks = tokio::time::interval(Duration::from_millis(rng.range(15, 40)));
    while !must_stop(&context) || received < sent {
        let event = tokio::select! {
            biased;
            event = client.next() => Some(event?),
            _ = ticks.tick() => None,
        };
        match event {
            None => {
                if must_stop(&context) {
                    client.send_heartbeat().await?;
                } else {
                    publish(&mut client, "", entry, sent).await?;
                    sent += 1;
                }
                if let Some(tag) = held.pop_front_if(|_| rng.chance_permille(900)) {
                    client.send(1, Method::new(60, 80).longlong(tag).octet(0)).await?;
                }
            }
            Some(Event::Message { tag, redelivered, body, .. }) => {
                let body = String::from_utf8_lossy(&body);
                if redelivered || body != received.to_string() {
                    return Err(io::Error::other(format!(
                        "expected {received}, got {body} with redelivered={redelivered}"
                    )));
                }
                received += 1;
                held.push_back(tag);
            }
            Some(Event::Heartbeat) => {}
            Some(other @ (Event::Method { .. } | Event::Returned { .. })) => {
                return Err(io::Error::other(format!("unexpected {other:?}")));
            }
        }
    }
    Ok(received)
}
