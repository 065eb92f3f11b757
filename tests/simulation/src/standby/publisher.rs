//! The clients that declare queues and publish with confirms.

use std::collections::BTreeMap;
use std::io;

use tokio::time::{Duration, Instant, sleep};

use super::session::{REPLY_TIMEOUT, Session, take_covered};
use super::{Queue, StandbyWorkload};
use crate::amqp::{Event, Method};
use crate::observations::MessageId;
use crate::rng::Rng;

/// A session in confirm mode.
struct Publisher {
    workload: StandbyWorkload,
    session: Session,
    published: u32,
}

impl StandbyWorkload {
    /// Declares the permanent queues, retrying until it succeeds.
    pub(crate) async fn declare(self, mut rng: Rng) {
        let mut session = self.connect(&mut rng).await;
        for queue in Queue::PERMANENT {
            // The simulation reads the plain queue from the replicas, which is simpler without priorities.
            let is_quorum = rng.chance_permille(500) && queue != Queue::Plain;
            while session.call(queue.declaration(is_quorum), 50, 11).await.is_err() {
                session = self.connect(&mut rng).await;
            }
            self.ledger().record_declare(queue, session.epoch);
        }
    }

    /// Publishes one message of `body_bytes` for each entry of `queues`, retrying until all are confirmed.
    pub(crate) async fn publish_burst(self, queues: Vec<Queue>, body_bytes: usize, mut rng: Rng) {
        while !self.is_stopped() {
            let mut publisher = Publisher::connect(&self, &mut rng).await;
            let result = publisher.publish(&queues, body_bytes).await;
            if result.is_ok() {
                return;
            }
            publisher.session.finish(result);
        }
    }

    pub(super) async fn publish_steadily(self, mut rng: Rng) {
        const QUEUES: [Queue; 6] =
            [Queue::Plain, Queue::Plain, Queue::Backlog, Queue::Source(0), Queue::Source(1), Queue::Rejected];
        while !self.is_stopped() {
            let mut publisher = Publisher::connect(&self, &mut rng).await;
            let mut result = Ok(());
            while result.is_ok() && !publisher.session.is_over() {
                let queues: Vec<Queue> = QUEUES.into_iter().filter(|_| rng.chance_permille(500)).collect();
                result = publisher.publish(&queues, 16 + rng.index(200)).await;
                sleep(Duration::from_millis(rng.range(0, 250))).await;
            }
            publisher.session.finish(result);
        }
    }

    pub(super) async fn declare_and_delete(self, mut rng: Rng) {
        for number in 0.. {
            sleep(Duration::from_millis(rng.range(100, 2500))).await;
            let mut publisher = Publisher::connect(&self, &mut rng).await;
            if self.is_stopped() {
                return;
            }
            let result = publisher.replace_temporary_queue(number, &mut rng).await;
            publisher.session.finish(result);
        }
    }
}

impl Publisher {
    async fn connect(workload: &StandbyWorkload, rng: &mut Rng) -> Self {
        loop {
            let mut session = workload.connect(rng).await;
            if session.call(Method::new(85, 10).octet(0), 85, 11).await.is_ok() {
                return Self { workload: workload.clone(), session, published: 0 };
            }
        }
    }

    /// Publishes one message for each entry of `queues`, and waits for the confirms.
    async fn publish(&mut self, queues: &[Queue], body_bytes: usize) -> io::Result<()> {
        let mut in_flight = BTreeMap::new();
        for queue in queues {
            self.published += 1;
            let id = MessageId { publisher: 0, connection: self.session.number, number: self.published };
            in_flight.insert(u64::from(id.number), id);
            self.workload.ledger().record_publish(id, *queue, self.session.epoch);
            self.session.publish(&queue.to_string(), &id.body(body_bytes)).await?;
        }
        let deadline = Instant::now() + REPLY_TIMEOUT;
        while !in_flight.is_empty() {
            match self.session.next(deadline).await? {
                Some(Event::Method { class: 60, method: 80, arguments }) => {
                    for id in take_covered(&mut in_flight, arguments) {
                        self.workload.ledger().record_confirm(id, self.session.epoch);
                    }
                }
                Some(Event::Method { class: 60, method: 120, arguments }) => {
                    take_covered(&mut in_flight, arguments);
                }
                Some(Event::Returned { body }) => self.workload.ledger().record_return(&body),
                Some(other) => return Err(io::Error::other(format!("unexpected {other:?}"))),
                None if Instant::now() >= deadline => return Err(io::ErrorKind::TimedOut.into()),
                None => {}
            }
        }
        Ok(())
    }

    /// Declares a queue and publishes to it, and sometimes deletes an earlier one.
    async fn replace_temporary_queue(&mut self, number: u32, rng: &mut Rng) -> io::Result<()> {
        let (queue, epoch) = (Queue::Temporary(number), self.session.epoch);
        self.workload.ledger().record_declare_request(queue);
        self.session.call(queue.declaration(rng.chance_permille(500)), 50, 11).await?;
        self.workload.ledger().record_declare(queue, epoch);
        self.publish(&[queue, queue], 16).await?;
        if number == 0 || rng.chance_permille(400) {
            return Ok(());
        }
        let earlier = Queue::Temporary(number - 1);
        self.workload.ledger().record_delete_request(earlier);
        self.session
            .call(Method::new(50, 40).short(0).shortstr(&earlier.to_string()).octet(0), 50, 41)
            .await?;
        self.workload.ledger().record_delete(earlier, epoch);
        Ok(())
    }
}
