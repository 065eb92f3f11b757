//! Publishes without confirms, and consumes more slowly, while other nodes are maintained or fail.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use warren_broker::admin::{Operator, ParameterRecord};
use warren_broker::interfaces::links::{LinkAdmin as _, Owner};
use warren_links::LinkOperations;

use super::{AUTO_DELETE, DURABLE, EXCLUSIVE, connect, consume, declare, must_stop, publish};
use crate::amqp::{Client, Event, Method, Value};
use crate::clients::ClientContext;
use crate::network::Host;
use crate::rng::Rng;

/// The way that a flow's messages take. It ends in the queue of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    Durable,
    Transient,
    AutoDelete,
    Expiring,
    Exclusive,
    /// Through a durable queue with a TTL and a dead letter exchange.
    Delayed,
    /// The consumer rejects each message once, and it returns through such a queue.
    Retry,
    /// Through a durable queue and a worker, which replies to an exclusive queue and then acknowledges.
    Rpc,
    /// Through a durable queue and a shovel.
    Shovel,
}

impl Path {
    /// The paths that use no other node's memory.
    pub(crate) const REPLICATED: [Self; 5] =
        [Self::Durable, Self::Delayed, Self::Retry, Self::Rpc, Self::Shovel];
    pub(crate) const TRANSIENT: [Self; 4] =
        [Self::Transient, Self::AutoDelete, Self::Expiring, Self::Exclusive];
}

/// What a flow's client is promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promise {
    /// Every message arrives once, in order, and without the redelivered flag.
    Exact,
    /// Every message arrives.
    NoLoss,
}

/// Defines the shovel of [`Path::Shovel`].
pub(crate) async fn define_shovel(admin: Arc<Operator>) {
    let value = r#"{"src-uri":"amqp://","src-queue":"shovelled","dest-uri":"amqp://","dest-queue":"Shovel"}"#;
    let (vhost, component, name) = (Some("/".to_owned()), "shovel".to_owned(), "plain".to_owned());
    let definition = ParameterRecord { vhost, component, name, value: value.to_owned() };
    // If this fails, the flow is reported as stuck.
    if LinkOperations.bind_owner(&admin, &Owner::Operator, &definition).await.is_ok() {
        drop(admin.set_parameter(definition).await);
    }
}

/// Runs a flow on `home`. Its shared queues are declared through `other`, which hosts them if they are transient.
pub(crate) async fn run(
    context: ClientContext,
    (path, promise): (Path, Promise),
    (home, other): (Host, Host),
    rng: Rng,
) -> io::Result<u64> {
    let (mut client, mut declarer) = (connect(&context, home).await?, connect(&context, other).await?);
    let queue = format!("{path:?}");
    let dead_letters_to = |queue| {
        [("x-dead-letter-exchange", Value::Text("")), ("x-dead-letter-routing-key", Value::Text(queue))]
    };
    let delays_for = |queue| [&dead_letters_to(queue)[..], &[("x-message-ttl", Value::Number(200))]].concat();
    match path {
        Path::Durable | Path::Delayed | Path::Shovel => declare(&mut declarer, &queue, DURABLE, &[]).await?,
        Path::Retry => {
            declare(&mut declarer, &queue, DURABLE, &dead_letters_to("rejected")).await?;
            declare(&mut declarer, "rejected", DURABLE, &delays_for("Retry")).await?;
        }
        Path::Transient => declare(&mut declarer, &queue, 0, &[]).await?,
        Path::AutoDelete => declare(&mut declarer, &queue, AUTO_DELETE, &[]).await?,
        Path::Expiring => declare(&mut declarer, &queue, 0, &[("x-expires", Value::Number(3000))]).await?,
        Path::Exclusive | Path::Rpc => declare(&mut client, &queue, EXCLUSIVE, &[]).await?,
    }
    let (entry, arguments) = match path {
        Path::Delayed => ("delay", delays_for("Delayed")),
        Path::Rpc => ("requests", Vec::new()),
        Path::Shovel => ("shovelled", Vec::new()),
        _ => (queue.as_str(), Vec::new()),
    };
    if entry != queue {
        declare(&mut declarer, entry, DURABLE, &arguments).await?;
    }
    declarer.close().await?;
    let worker = async {
        match path {
            Path::Rpc => reply(connect(&context, home).await?, entry, &queue, promise).await,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        checks = exchange(&context, client, (entry, &queue), (path, promise), rng) => checks,
        failure = worker => failure,
    }
}

/// Publishes to `entry` and consumes from `queue`, until every message has arrived.
async fn exchange(
    context: &ClientContext,
    mut client: Client,
    (entry, queue): (&str, &str),
    (path, promise): (Path, Promise),
    mut rng: Rng,
) -> io::Result<u64> {
    consume(&mut client, queue, rng.of([1, 3, 10])).await?;
    let (mut sent, mut missing, mut held) = (0, BTreeSet::new(), VecDeque::new());
    // The number of deliveries that were rejected, and that were final.
    let (mut rejected, mut received) = (0, 0);
    let interval_ms = rng.range(15, 40) * if promise == Promise::Exact { 1 } else { 10 };
    let mut ticks = tokio::time::interval(Duration::from_millis(interval_ms));
    while !must_stop(context) || !missing.is_empty() {
        let event = tokio::select! {
            biased;
            event = client.next() => Some(event?),
            _ = ticks.tick() => None,
        };
        match event {
            None => {
                if must_stop(context) {
                    client.send_heartbeat().await?;
                } else {
                    publish(&mut client, "", entry, sent).await?;
                    missing.insert(sent);
                    sent += 1;
                }
                if let Some(tag) = held.pop_front_if(|_| rng.chance_permille(900)) {
                    client.send(1, Method::new(60, 80).longlong(tag).octet(0)).await?;
                }
            }
            Some(Event::Message { tag, redelivered, body, properties, .. }) => {
                let is_final = path != Path::Retry || properties.has_header("x-death");
                let count = if is_final { &mut received } else { &mut rejected };
                // As in RabbitMQ, a message that was rejected earlier may have the flag.
                let number =
                    check(promise, *count, &body, redelivered && !(is_final && path == Path::Retry))?;
                *count += 1;
                if !is_final {
                    client.send(1, Method::new(60, 90).longlong(tag).octet(0)).await?;
                    continue;
                }
                missing.remove(&number);
                if promise == Promise::Exact {
                    held.push_back(tag);
                } else {
                    client.send(1, Method::new(60, 80).longlong(tag).octet(0)).await?;
                }
            }
            Some(Event::Heartbeat) => {}
            Some(other @ (Event::Method { .. } | Event::Returned { .. })) => {
                return Err(io::Error::other(format!("unexpected {other:?}")));
            }
        }
    }
    Ok(received)
}

/// Passes each request on as its reply. Returns only if that fails.
async fn reply(mut worker: Client, requests: &str, replies: &str, promise: Promise) -> io::Result<u64> {
    consume(&mut worker, requests, 1).await?;
    let mut received = 0;
    loop {
        match worker.next().await? {
            Event::Message { tag, redelivered, body, .. } => {
                publish(&mut worker, "", replies, check(promise, received, &body, redelivered)?).await?;
                worker.send(1, Method::new(60, 80).longlong(tag).octet(0)).await?;
                received += 1;
            }
            Event::Heartbeat => worker.send_heartbeat().await?,
            other @ (Event::Method { .. } | Event::Returned { .. }) => {
                return Err(io::Error::other(format!("the worker got {other:?}")));
            }
        }
    }
}

/// Returns a delivery's number.
fn check(promise: Promise, expected: u64, body: &[u8], redelivered: bool) -> io::Result<u64> {
    let number = String::from_utf8_lossy(body).parse().map_err(io::Error::other)?;
    if promise == Promise::Exact && (redelivered || number != expected) {
        return Err(io::Error::other(format!(
            "expected {expected}, got {number} with redelivered={redelivered}"
        )));
    }
    Ok(number)
}
