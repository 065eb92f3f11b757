//! Clients that publish, with confirms or in transactions.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{
    COMMIT_TIMEOUT, ClientContext, DELAYED_EXCHANGE, FANOUT_EXCHANGE, HEARTBEAT_INTERVAL, READ_TIMEOUT,
};
use crate::amqp::{Client, Event, Method, Publish, Value};
use crate::kinds::{PUBLISHER_HEADER, priority};
use crate::observations::{MessageId, PublishState, Published};
use crate::rng::Rng;

/// The number of recent deduplication keys from which a publisher may pick a duplicate.
const RECENT_KEY_WINDOW: u64 = 6;

/// A client that publishes with confirms until the simulation stops it.
pub(crate) struct Publisher {
    pub(crate) number: u32,
    pub(crate) context: ClientContext,
    pub(crate) rng: Rng,
    /// Number of deduplication keys used so far.
    pub(crate) keys: u64,
}

impl Publisher {
    pub(crate) async fn run(mut self) {
        let mut connection = 0;
        while !self.context.controls.stop.load(Ordering::Relaxed) {
            let (host, mut client) = self.context.connect(&mut self.rng).await;
            let connected_ms = self.context.trace.now_ms();
            connection += 1;
            self.context.trace.record(format_args!("publisher {} is on {host} as {connection}", self.number));
            let mut open = BTreeMap::new();
            let ended = if self.rng.chance_permille(200) {
                self.transact(&mut client, connection, &mut open).await
            } else {
                self.publish(&mut client, connection, &mut open).await
            };
            if client.was_shut_down() {
                self.context.history.closed_by_shutdown(host, connected_ms, open.values().copied());
            }
            for id in open.into_values() {
                self.context.history.record_unconfirmed(id);
            }
            match ended {
                Ok(()) => drop(client.close().await),
                Err(error) => {
                    self.context.trace.record(format_args!("publisher {} lost {host}: {error}", self.number))
                }
            }
        }
        self.context.controls.publishers.fetch_sub(1, Ordering::Relaxed);
    }

    async fn publish(
        &mut self,
        client: &mut Client,
        connection: u32,
        open: &mut BTreeMap<u64, MessageId>,
    ) -> io::Result<()> {
        client.call(Method::new(85, 10).octet(0), 85, 11).await?;
        let pauses_ms = if self.context.is_light { [80, 200, 400] } else { [6, 30, 90] };
        let (window, pause_ms) =
            if self.is_saturating() { (120, 30) } else { (1 + self.rng.index(24), self.rng.of(pauses_ms)) };
        let life = 20 + self.rng.range(0, 400);
        let mut number: u32 = 0;
        let (mut silent, mut due) = (Duration::ZERO, Instant::now());
        loop {
            let stop = self.context.controls.stop.load(Ordering::Relaxed) || u64::from(number) >= life;
            if stop && open.is_empty() {
                return Ok(());
            }
            let wait = if stop || open.len() >= window {
                HEARTBEAT_INTERVAL
            } else if self.context.is_light && Instant::now() < due {
                // Under full load each confirm triggers a publish too, which is several times as expensive.
                due - Instant::now()
            } else {
                number += 1;
                let id = MessageId { publisher: self.number, connection, number };
                open.insert(u64::from(number), id);
                self.send(client, id, PublishState::Open).await?;
                // Some messages share a log entry.
                let is_burst = self.context.is_light && self.rng.chance_permille(500);
                let pause = Duration::from_millis(if is_burst { 0 } else { self.rng.range(0, pause_ms) });
                due = Instant::now() + pause;
                pause
            };
            match timeout(wait, client.next()).await {
                Ok(event) => {
                    silent = Duration::ZERO;
                    self.take(event?, open)?;
                }
                Err(_) => {
                    silent += wait;
                    if silent > READ_TIMEOUT {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    if wait == HEARTBEAT_INTERVAL {
                        client.send_heartbeat().await?;
                    }
                }
            }
        }
    }

    pub(super) fn is_saturating(&self) -> bool {
        self.context.controls.saturate.load(Ordering::Relaxed)
    }

    /// Publishes one message to one queue or to all, possibly with a delay.
    async fn send(&mut self, client: &mut Client, id: MessageId, state: PublishState) -> io::Result<()> {
        let length = if self.rng.chance_permille(20) {
            self.rng.range(2000, 60_000)
        } else {
            self.rng.range(16, if self.is_saturating() { 2000 } else { 200 })
        };
        let body = id.body(usize::try_from(length).unwrap_or(16));
        let targets = self.context.targets();
        let (mut due_ms, mut headers) = (0, vec![(PUBLISHER_HEADER, Value::Number(self.number.into()))]);
        let queues = if self.rng.chance_permille(100) {
            (0..targets).collect()
        } else {
            if self.rng.chance_permille(60) {
                let delay_ms = self.rng.of([30, 300, 1500, if self.context.is_light { 30 } else { 4000 }]);
                due_ms = self.context.trace.now_ms() + delay_ms;
                headers.push(("x-delay", Value::Number(delay_ms)));
            }
            vec![self.rng.index(targets)]
        };
        let key = if due_ms == 0 { self.key() } else { None };
        headers.extend(key.map(|key| ("x-deduplication-header", Value::Number(key))));
        let dead_letters = matches!(queues.as_slice(), [queue] if self.context.kind(*queue).dead_letters());
        let expires = dead_letters && due_ms == 0 && self.rng.chance_permille(200);
        let expires_in_ms = expires.then(|| self.rng.of([1, 20, 150, 1000]));
        let name = match queues.as_slice() {
            [queue] => self.context.name(*queue),
            _ => String::new(),
        };
        let exchange = match (due_ms, queues.len()) {
            (0, 1) => "",
            (0, _) => FANOUT_EXCHANGE,
            (_, _) => DELAYED_EXCHANGE,
        };
        self.context.history.published(id, Published { queues, due_ms, key }, state);
        let publish =
            Publish { exchange, key: &name, priority: priority(id), headers: &headers, expires_in_ms };
        client.publish(publish, &body).await
    }

    /// Picks a deduplication key, either new or recently used. Returns `None` for some messages, and always
    /// if no queue deduplicates.
    pub(super) fn key(&mut self) -> Option<u64> {
        if !self.context.queues.iter().any(|queue| queue.kind.traits().deduplicates)
            || self.rng.chance_permille(300)
        {
            return None;
        }
        let again = self.rng.chance_permille(300);
        if again && self.keys > 0 {
            let back = self.rng.range(0, RECENT_KEY_WINDOW.min(self.keys));
            return Some(u64::from(self.number) << 32 | (self.keys - back));
        }
        self.keys += 1;
        Some(u64::from(self.number) << 32 | self.keys)
    }

    /// Publishes in transactions, most of which are committed.
    async fn transact(
        &mut self,
        client: &mut Client,
        connection: u32,
        open: &mut BTreeMap<u64, MessageId>,
    ) -> io::Result<()> {
        client.call(Method::new(90, 10), 90, 11).await?;
        let mut number: u32 = 0;
        for _ in 0..self.rng.range(2, 30) {
            if self.context.controls.stop.load(Ordering::Relaxed) {
                break;
            }
            for _ in 0..self.rng.range(1, 9) {
                number += 1;
                let id = MessageId { publisher: self.number, connection, number };
                open.insert(u64::from(number), id);
                self.send(client, id, PublishState::Uncommitted).await?;
            }
            if self.rng.chance_permille(150) {
                sleep(Duration::from_millis(self.rng.range(0, 300))).await;
                client.call(Method::new(90, 30), 90, 31).await?;
                open.clear();
            } else {
                open.values().for_each(|id| self.context.history.record_commit(*id));
                self.commit(client).await?;
                std::mem::take(open).into_values().for_each(|id| self.context.history.confirmed(id));
            }
            let max_pause_ms = if self.context.is_light { 400 } else { 100 };
            sleep(Duration::from_millis(self.rng.range(0, max_pause_ms))).await;
        }
        Ok(())
    }

    async fn commit(&self, client: &mut Client) -> io::Result<()> {
        client.send(1, Method::new(90, 20)).await?;
        let answered = timeout(COMMIT_TIMEOUT, async {
            loop {
                match client.next().await? {
                    Event::Method { class: 90, method: 21, .. } => return Ok(()),
                    Event::Returned { body } => self.context.history.returned(&body),
                    Event::Heartbeat => {}
                    other => return Err(io::Error::other(format!("{other:?}"))),
                }
            }
        });
        answered.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    fn take(&self, event: Event, open: &mut BTreeMap<u64, MessageId>) -> io::Result<()> {
        match event {
            Event::Method { class: 60, method: method @ (80 | 120), mut arguments } => {
                let (tag, bits) = (arguments.longlong(), arguments.octet());
                let later = open.split_off(&(tag + 1));
                let mut answered = std::mem::replace(open, later);
                if bits & 1 == 0 {
                    let one = answered.remove(&tag);
                    open.extend(answered);
                    answered = one.map(|id| (tag, id)).into_iter().collect();
                }
                for id in answered.into_values() {
                    if method == 80 {
                        self.context.history.confirmed(id);
                    } else {
                        self.context.history.record_unconfirmed(id);
                    }
                }
                Ok(())
            }
            Event::Returned { body } => {
                self.context.history.returned(&body);
                Ok(())
            }
            Event::Heartbeat => Ok(()),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }
}
