//! Clients that consume or poll. They ack, requeue, reject, disconnect and switch nodes at random.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{COMMIT_TIMEOUT, ClientContext, HEARTBEAT_INTERVAL, READ_TIMEOUT};
use crate::amqp::{Client, Event, Method};
use crate::kinds::Kind;
use crate::network::Host;
use crate::observations::MessageId;
use crate::rng::Rng;

/// Consumes from one queue at a time until the run ends.
pub(crate) struct Consumer {
    pub(crate) number: u32,
    pub(crate) context: ClientContext,
    pub(crate) rng: Rng,
    /// The current queue.
    pub(crate) queue: usize,
    /// The last offset read from each stream.
    pub(crate) last_offsets: BTreeMap<usize, u64>,
}

/// A consumer's unacked deliveries, ordered by delivery tag.
#[derive(Default)]
struct UnackedDeliveries {
    open: BTreeMap<u64, MessageId>,
    /// On a transactional channel, the deliveries acknowledged since the last commit.
    transaction: Option<BTreeMap<u64, MessageId>>,
}

/// Number of acknowledgements after which a transaction is committed.
const MAX_ACKS_PER_COMMIT: usize = 12;

impl UnackedDeliveries {
    fn is_empty(&self) -> bool {
        self.open.is_empty() && self.transaction.as_ref().is_none_or(BTreeMap::is_empty)
    }
}

impl Consumer {
    pub(crate) async fn run(mut self) {
        loop {
            let (host, mut client) = self.context.connect(&mut self.rng).await;
            if self.is_draining() {
                self.queue = self.assigned_queue();
            }
            let ended = if self.context.kind(self.queue) == Kind::Stream {
                self.read(&mut client, host).await
            } else if self.rng.chance_permille(150) && !self.is_draining() {
                self.poll(&mut client, host).await
            } else {
                self.consume(&mut client, host).await
            };
            match ended {
                // Some clients end without closing their connection.
                Ok(()) if self.rng.chance_permille(700) => drop(client.close().await),
                Ok(()) => drop(client),
                Err(error) => {
                    self.context.trace.record(format_args!("consumer {} lost {host}: {error}", self.number));
                }
            }
            if !self.is_draining() && self.rng.chance_permille(300) {
                self.queue = self.rng.index(self.context.queues());
            }
            sleep(Duration::from_millis(self.rng.range(1, 500))).await;
        }
    }

    /// Returns the queue that this consumer drains at the end, chosen so that every queue has a consumer.
    pub(super) fn assigned_queue(&self) -> usize {
        self.number as usize % self.context.queues()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.context.controls.drain.load(Ordering::Relaxed)
    }

    /// Consumes a queue with `basic.consume`.
    async fn consume(&mut self, client: &mut Client, host: Host) -> io::Result<()> {
        let prefetch = self.rng.of([1, 3, 20, 100]);
        client.call(Method::new(60, 10).long(0).short(prefetch).octet(0), 60, 11).await?;
        let session = self.context.history.begin_session(self.queue, host, usize::from(prefetch));
        self.context.trace.record(format_args!(
            "consumer {} of q{} is on {host} as {session}, prefetch {prefetch}",
            self.number, self.queue
        ));
        let consume = Method::new(60, 20)
            .short(0)
            .shortstr(&self.context.name(self.queue))
            .shortstr("c")
            .octet(0)
            .table();
        client.send(1, consume).await?;
        let ended = self.handle(client, session).await;
        self.context.history.session_ended(session);
        ended
    }

    async fn handle(&mut self, client: &mut Client, session: u64) -> io::Result<()> {
        let slow_ms = self.rng.of([0, 5, 50]);
        let mut life = 5 + self.rng.range(0, 300);
        let mut held = UnackedDeliveries::default();
        if self.rng.chance_permille(150) {
            client.call(Method::new(90, 10), 90, 11).await?;
            held.transaction = Some(BTreeMap::new());
        }
        let mut silent = Duration::ZERO;
        let mut idle = 0;
        loop {
            let busy = !held.is_empty();
            let think_ms = if self.is_draining() { 0 } else { slow_ms };
            let wait = if busy {
                Duration::from_millis(self.rng.range(0, think_ms + 1))
            } else {
                HEARTBEAT_INTERVAL / 4
            };
            match timeout(wait, client.next()).await {
                Ok(event) => {
                    silent = Duration::ZERO;
                    if let Some((tag, id)) = self.take(event?, session)? {
                        held.open.insert(tag, id);
                        life = life.saturating_sub(1);
                    }
                }
                Err(_) if busy => self.settle(client, session, &mut held).await?,
                Err(_) => {
                    silent += wait;
                    idle += 1;
                    client.send_heartbeat().await?;
                    if silent > READ_TIMEOUT {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                }
            }
            let leaves =
                if self.is_draining() { self.queue != self.assigned_queue() } else { life == 0 || idle > 30 };
            if leaves {
                return Ok(());
            }
        }
    }

    /// Acks, rejects or requeues some of the unacked deliveries.
    async fn settle(
        &mut self,
        client: &mut Client,
        session: u64,
        held: &mut UnackedDeliveries,
    ) -> io::Result<()> {
        let UnackedDeliveries { open, transaction } = held;
        if let Some(acknowledged) = transaction {
            return self.transact(client, session, open, acknowledged).await;
        }
        let (history, kind) = (&self.context.history, self.rng.range(0, 100));
        let Some((&first, &id)) = open.first_key_value() else { return Ok(()) };
        let dead_letters = self.context.kind(self.queue).dead_letters();
        if !self.is_draining() {
            if dead_letters && (30..45).contains(&kind) {
                client.send(1, Method::new(60, 90).longlong(first).octet(0)).await?;
                history.returned_to_queue(session, id);
                open.remove(&first);
                return Ok(());
            }
            if kind < 6 || (dead_letters && kind < 20) {
                client.send(1, Method::new(60, 90).longlong(first).octet(1)).await?;
                history.returned_to_queue(session, id);
                open.remove(&first);
                return Ok(());
            }
            if !dead_letters && kind < 9 {
                let Some((&last, _)) = open.last_key_value() else { return Ok(()) };
                client.send(1, Method::new(60, 120).longlong(last).octet(3)).await?;
                std::mem::take(open).into_values().for_each(|id| history.returned_to_queue(session, id));
                return Ok(());
            }
        }
        let answered = acknowledge(client, open, kind < 30).await?;
        answered.into_values().for_each(|id| history.acknowledged(session, id));
        Ok(())
    }

    /// Acks within a transaction, then commits or rolls back. After a rollback the deliveries are unacked again.
    async fn transact(
        &mut self,
        client: &mut Client,
        session: u64,
        open: &mut BTreeMap<u64, MessageId>,
        acknowledged: &mut BTreeMap<u64, MessageId>,
    ) -> io::Result<()> {
        if !open.is_empty() && acknowledged.len() < MAX_ACKS_PER_COMMIT && self.rng.chance_permille(800) {
            acknowledged.extend(acknowledge(client, open, self.rng.chance_permille(300)).await?);
            return Ok(());
        }
        let ends = std::mem::take(acknowledged);
        let commits = self.is_draining() || self.rng.chance_permille(800);
        client.send(1, Method::new(90, if commits { 20 } else { 30 })).await?;
        if commits {
            ends.values().for_each(|id| self.context.history.record_ack_committing(session, *id));
        }
        loop {
            let event = timeout(COMMIT_TIMEOUT, client.next()).await;
            match event.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))? {
                Event::Method { class: 90, method: 21 | 31, .. } => break,
                other => open.extend(self.take(other, session)?),
            }
        }
        if commits {
            ends.into_values().for_each(|id| self.context.history.record_ack_committed(session, id));
        } else {
            open.extend(ends);
        }
        Ok(())
    }

    pub(super) fn take(&self, event: Event, session: u64) -> io::Result<Option<(u64, MessageId)>> {
        match event {
            Event::Message { tag, redelivered, offset, body, .. } => {
                let id = self.context.history.delivered(session, redelivered, offset, &body);
                Ok(id.map(|id| (tag, id)))
            }
            Event::Heartbeat | Event::Method { class: 60, method: 21, .. } => Ok(None),
            Event::Method { class, method, mut arguments } => {
                let (code, text) = (arguments.short(), arguments.shortstr());
                Err(io::Error::other(format!("{class}.{method} {code} {text}")))
            }
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    /// Takes messages with `basic.get`.
    async fn poll(&mut self, client: &mut Client, host: Host) -> io::Result<()> {
        let session = self.context.history.begin_session(self.queue, host, 0);
        self.context
            .trace
            .record(format_args!("consumer {} polls q{} on {host} as {session}", self.number, self.queue));
        let ended = self.get(client, session).await;
        self.context.history.session_ended(session);
        ended
    }

    async fn get(&mut self, client: &mut Client, session: u64) -> io::Result<()> {
        for _ in 0..self.rng.range(1, 60) {
            client
                .send(1, Method::new(60, 70).short(0).shortstr(&self.context.name(self.queue)).octet(0))
                .await?;
            let event = timeout(READ_TIMEOUT, async {
                loop {
                    match client.next().await {
                        Ok(Event::Heartbeat) => {}
                        other => return other,
                    }
                }
            });
            let event = event.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
            if let Event::Method { class: 60, method: 72, .. } = event {
                sleep(Duration::from_millis(self.rng.range(10, 300))).await;
                client.send_heartbeat().await?;
                continue;
            }
            if let Some((tag, id)) = self.take(event, session)? {
                client.send(1, Method::new(60, 80).longlong(tag).octet(0)).await?;
                self.context.history.acknowledged(session, id);
            }
        }
        Ok(())
    }
}

/// Acks the first unacked delivery, or all of them if `all` is set, and returns the acked deliveries.
pub(super) async fn acknowledge(
    client: &mut Client,
    open: &mut BTreeMap<u64, MessageId>,
    all: bool,
) -> io::Result<BTreeMap<u64, MessageId>> {
    let tag = if all { open.last_key_value() } else { open.first_key_value() };
    let Some((&tag, _)) = tag else { return Ok(BTreeMap::new()) };
    client.send(1, Method::new(60, 80).longlong(tag).octet(u8::from(all))).await?;
    let later = open.split_off(&(tag + 1));
    Ok(std::mem::replace(open, later))
}
