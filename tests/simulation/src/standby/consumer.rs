//! The clients that consume: they ack, reject or move each message.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use tokio::time::{Duration, Instant};

use super::ledger::Delivery;
use super::session::{REPLY_TIMEOUT, Session, take_covered};
use super::{Queue, StandbyWorkload};
use crate::amqp::{Event, Method};
use crate::network::Host;
use crate::observations::MessageId;
use crate::rng::Rng;

/// How often an idle consumer checks whether its session is over.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a consumer does with a delivery.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Ack,
    Reject,
    Move(Queue),
    /// Acks without a pause, at the end of the run.
    Drain,
}

struct Consumer {
    workload: StandbyWorkload,
    session: Session,
    queue: Queue,
    action: Action,
    /// The node that the simulation had chosen for this consumer when it connected.
    rush_host: Option<Host>,
    /// The deliveries that have not been processed yet, with their tags.
    held: VecDeque<(u64, MessageId)>,
    /// The delivery tags of the moving messages, by publish sequence number.
    moving: BTreeMap<u64, u64>,
    published: u64,
}

impl StandbyWorkload {
    pub(super) async fn consume(self, queue: Queue, mut rng: Rng) {
        while !self.is_stopped() {
            let action = match queue.next() {
                Some(Queue::DeadLetters) => Action::Reject,
                Some(target) => Action::Move(target),
                None => Action::Ack,
            };
            self.run_consumer(queue, action, &mut rng).await;
        }
    }

    /// Acks every message of a queue, until the run ends.
    pub(crate) async fn drain(self, queue: Queue, mut rng: Rng) {
        loop {
            self.run_consumer(queue, Action::Drain, &mut rng).await;
        }
    }

    fn rush_host_for(&self, action: Action) -> Option<Host> {
        self.rush_host.lock().filter(|_| matches!(action, Action::Move(_)))
    }

    async fn run_consumer(&self, queue: Queue, action: Action, rng: &mut Rng) {
        let rush_host = self.rush_host_for(action);
        let mut consumer = Consumer {
            workload: self.clone(),
            session: self.connect_preferring(rush_host, rng).await,
            rush_host,
            queue,
            action,
            held: VecDeque::new(),
            moving: BTreeMap::new(),
            published: 0,
        };
        let result = consumer.run(rng).await;
        consumer.session.finish(result);
    }
}

impl Consumer {
    async fn run(&mut self, rng: &mut Rng) -> io::Result<()> {
        if self.is_over() {
            return Ok(());
        }
        self.subscribe().await?;
        let mut next_at = Instant::now();
        let mut last_event = Instant::now();
        while !self.is_over() {
            let is_ready = !self.held.is_empty();
            if is_ready && (self.action == Action::Drain || Instant::now() >= next_at) {
                self.process().await?;
                let max_pause_ms = match (self.rush_host, self.queue.next()) {
                    (Some(_), _) => 100,
                    // This is slower than the publisher, so that the queue keeps a backlog.
                    (None, Some(_)) => 600,
                    (None, None) => 150,
                };
                next_at = Instant::now() + Duration::from_millis(rng.range(0, max_pause_ms));
                continue;
            }
            let poll_at = Instant::now() + IDLE_POLL_INTERVAL;
            if let Some(event) =
                self.session.next(if is_ready { next_at.min(poll_at) } else { poll_at }).await?
            {
                last_event = Instant::now();
                self.handle(event).await?;
            } else if self.action != Action::Drain && last_event.elapsed() > REPLY_TIMEOUT {
                return Ok(());
            }
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.action != Action::Drain
            && (self.session.is_over() || self.rush_host != self.workload.rush_host_for(self.action))
    }

    async fn subscribe(&mut self) -> io::Result<()> {
        if let Action::Move(_) = self.action {
            self.session.call(Method::new(85, 10).octet(0), 85, 11).await?;
        }
        let prefetch = if self.action == Action::Drain { 0 } else { 8 };
        self.session.call(Method::new(60, 10).long(0).short(prefetch).octet(0), 60, 11).await?;
        let consume = Method::new(60, 20).short(0).shortstr(&self.queue.to_string()).shortstr("c");
        self.session.call(consume.octet(0).table(), 60, 21).await.map(drop)
    }

    /// Processes the oldest delivery.
    async fn process(&mut self) -> io::Result<()> {
        let Some((tag, id)) = self.held.pop_front() else { return Ok(()) };
        match self.action {
            Action::Ack | Action::Drain => {
                self.workload.ledger().record_ack(id);
                self.session.send(ack(tag)).await
            }
            Action::Reject => {
                self.workload.ledger().record_move(id);
                self.session.send(Method::new(60, 90).longlong(tag).octet(0)).await
            }
            Action::Move(target) => {
                self.workload.ledger().record_move(id);
                self.published += 1;
                self.moving.insert(self.published, tag);
                self.session.publish(&target.to_string(), &id.body(16)).await
            }
        }
    }

    async fn handle(&mut self, event: Event) -> io::Result<()> {
        match event {
            Event::Message { tag, redelivered, body, .. } => {
                let delivery = Delivery {
                    queue: self.queue,
                    connection: self.session.number,
                    epoch: self.session.epoch,
                    is_redelivered: redelivered,
                };
                let id = self.workload.ledger().record_delivery(&delivery, &body);
                self.held.extend(id.map(|id| (tag, id)));
            }
            Event::Method { class: 60, method: 80, arguments } => {
                for tag in take_covered(&mut self.moving, arguments) {
                    self.session.send(ack(tag)).await?;
                }
            }
            Event::Returned { body } => self.workload.ledger().record_return(&body),
            // This includes a nack. Disconnecting requeues the message.
            other => return Err(io::Error::other(format!("unexpected {other:?}"))),
        }
        Ok(())
    }
}

fn ack(tag: u64) -> Method {
    Method::new(60, 80).longlong(tag).octet(0)
}
