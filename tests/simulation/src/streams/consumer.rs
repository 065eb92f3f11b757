//! Consumers, members of the group of single active consumers, and the auditors of the final streams.

use std::io;

use tokio::time::{Duration, Instant};

use super::ledger::{Start, Subscription};
use super::wire::{Client, Frame, Request, code, key};
use super::{Phase, Stream, StreamWorkload, invalid, pause, within};
use crate::network::Host;
use crate::rng::Rng;

const SUBSCRIPTION_ID: u8 = 3;
/// The key of the error response to Credit, which an inactive consumer may get.
const CREDIT_ERROR: u16 = 0x8000 | key::CREDIT;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// An ordinary consumer, which prefers this node.
    Reader(Option<Host>),
    GroupMember,
}

struct Consumer {
    workload: StreamWorkload,
    name: String,
    stream: Stream,
    role: Role,
    rng: Rng,
    /// The number of chunks that the server may still send.
    credit: u16,
    /// The current subscription, or `None` while the consumer is inactive.
    subscription: Option<Subscription>,
}

pub(super) async fn run(workload: StreamWorkload, number: usize, stream: Stream, role: Role, mut rng: Rng) {
    let (name, host) = match role {
        Role::Reader(host) => (format!("consumer{number}"), host),
        Role::GroupMember => (format!("member{number}"), None),
    };
    if role != Role::GroupMember {
        workload.ledger().consumer_started(&name, stream);
    }
    let mut consumer = Consumer::new(&workload, &name, stream, role, &mut rng);
    loop {
        let mut client = workload.connect(&name, host, &mut rng).await;
        let result = consumer.consume(&mut client).await;
        workload.ledger().member_left(&name);
        workload.end(&name, client, result, &mut rng).await;
    }
}

/// Reads a whole stream from one node, and then checks it.
pub(super) async fn audit(workload: StreamWorkload, stream: Stream, host: Host, mut rng: Rng) {
    let name = format!("auditor{host}-{}", stream.name());
    let mut consumer = Consumer::new(&workload, &name, stream, Role::Reader(Some(host)), &mut rng);
    loop {
        let mut client = workload.connect(&name, Some(host), &mut rng).await;
        match consumer.audit(&mut client).await {
            Ok(true) => break,
            Ok(false) => pause(&mut rng, 500).await,
            Err(error) => workload.end(&name, client, Err(error), &mut rng).await,
        }
    }
    workload.ledger().audits_running -= 1;
}

impl Consumer {
    fn new(workload: &StreamWorkload, name: &str, stream: Stream, role: Role, rng: &mut Rng) -> Self {
        let (workload, name) = (workload.clone(), name.to_owned());
        Self { workload, name, stream, role, rng: rng.fork(), credit: 0, subscription: None }
    }

    /// Subscribes and unsubscribes on one connection, until the consumer chooses to disconnect.
    async fn consume(&mut self, client: &mut Client) -> io::Result<()> {
        loop {
            let start = self.workload.ledger().random_start(self.stream, &mut self.rng);
            let max_credit = self.rng.of([1, 2, 5, 10]);
            self.subscribe(client, start, max_credit).await?;
            let leave_at = within(&mut self.rng, if self.role == Role::GroupMember { 9000 } else { 4000 });
            // A consumer that grants no credit for a while falls behind checkpoints and retention.
            let stall_ms = self.rng.of([2, 2, 2500]);
            let stalled_until = within(&mut self.rng, stall_ms);
            while self.workload.phase() > Phase::Faults || Instant::now() < leave_at {
                if Instant::now() >= stalled_until && self.subscription.is_some() {
                    self.renew_credit(client, max_credit).await?;
                }
                if let Some(frame) = client.next(Instant::now() + POLL_INTERVAL).await? {
                    self.on_frame(client, frame).await?;
                }
            }
            if self.rng.chance_permille(500) {
                return Ok(());
            }
            self.workload.ledger().member_left(&self.name);
            client.call(Request::call(key::UNSUBSCRIBE).u8(SUBSCRIPTION_ID), &[code::OK]).await?;
            // Frames that preceded the response belong to the old subscription.
            client.discard_deferred();
        }
    }

    /// Returns whether the stream was final, which it is not until retention has caught up.
    async fn audit(&mut self, client: &mut Client) -> io::Result<bool> {
        const MAX_CREDIT: u16 = 200;
        let seen_end = self.workload.ledger().seen_end(self.stream);
        let end = self.query_end(client).await?;
        self.subscribe(client, Start::First, MAX_CREDIT).await?;
        while self.subscription.as_ref().is_some_and(|read| read.next().unwrap_or(0) < end) {
            self.renew_credit(client, MAX_CREDIT).await?;
            if let Some(frame) = client.next(Instant::now() + POLL_INTERVAL).await? {
                self.on_frame(client, frame).await?;
            }
        }
        let read = self.subscription.take();
        Ok(read.is_some_and(|read| self.workload.ledger().audited(&read, end, seen_end)))
    }

    /// Returns the offset after the stream's last message.
    async fn query_end(&self, client: &mut Client) -> io::Result<u64> {
        let request = Request::call(key::STREAM_STATS).string(self.stream.name());
        let (_, mut stats) = client.call(request, &[code::OK]).await?;
        for _ in 0..stats.number(4)? {
            let (name, value) = (stats.sized(2)?, stats.number(8)?);
            if name == "committed_offset" {
                // An empty stream reports -1.
                return Ok(value.wrapping_add(1));
            }
        }
        Err(invalid("the statistics have no committed offset"))
    }

    async fn subscribe(&mut self, client: &mut Client, start: Start, credit: u16) -> io::Result<()> {
        let request = Request::call(key::SUBSCRIBE).u8(SUBSCRIPTION_ID).string(self.stream.name());
        let request = with_start(request, start).u16(credit);
        (self.credit, self.subscription) = (credit, None);
        if self.role == Role::GroupMember {
            let properties = [("single-active-consumer", "true"), ("name", "workers")];
            client.call(request.properties(&properties), &[code::OK]).await?;
            self.workload.ledger().member_joined(&self.name, client.host);
        } else {
            let mut subscription =
                self.workload.ledger().subscribe(&self.name, self.stream, client.host, start);
            client.call(request.properties(&[]), &[code::OK]).await?;
            subscription.accepted_ms = self.workload.context.trace.now_ms();
            self.subscription = Some(subscription);
        }
        Ok(())
    }

    async fn renew_credit(&mut self, client: &mut Client, max_credit: u16) -> io::Result<()> {
        if self.credit > 0 {
            return Ok(());
        }
        self.credit = max_credit;
        client.send(Request::new(key::CREDIT).u8(SUBSCRIPTION_ID).u16(max_credit)).await
    }

    async fn on_frame(&mut self, client: &mut Client, mut frame: Frame) -> io::Result<()> {
        let key = frame.key;
        match key {
            key::DELIVER if frame.number(1)? == u64::from(SUBSCRIPTION_ID) => {
                self.credit =
                    self.credit.checked_sub(1).ok_or_else(|| invalid("a chunk exceeds the credit"))?;
                let subscription =
                    self.subscription.as_mut().ok_or_else(|| invalid("an inactive consumer got a chunk"))?;
                self.workload.ledger().delivered_chunk(subscription, &frame.chunk()?);
                Ok(())
            }
            key::CONSUMER_UPDATE if self.role == Role::GroupMember => {
                let (id, _subscription, is_active) =
                    (frame.number(4)?, frame.number(1)?, frame.number(1)? == 1);
                self.subscription = self.workload.ledger().member_updated(&self.name, client.host, is_active);
                let response = Request::response(key::CONSUMER_UPDATE, id as u32);
                client
                    .send(match &self.subscription {
                        Some(subscription) => with_start(response, subscription.start),
                        None => response.u16(0),
                    })
                    .await
            }
            CREDIT_ERROR if self.role == Role::GroupMember => Ok(()),
            _ => Err(frame.unexpected()),
        }
    }
}

fn with_start(request: Request, start: Start) -> Request {
    match start {
        Start::First => request.u16(1),
        Start::Last => request.u16(2),
        Start::Next => request.u16(3),
        Start::Offset(offset) => request.u16(4).u64(offset),
        Start::BeyondEnd => request.u16(4).u64(1 << 40),
        Start::Timestamp(time_ms) => request.u16(5).u64(time_ms),
    }
}
