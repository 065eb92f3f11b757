//! Producers that publish single messages and sub-entry batches, and change their node with publishes in flight.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use tokio::time::{Duration, Instant};

use super::ledger::Counter;
use super::wire::{BATCH, Client, Frame, Request, code, key};
use super::{Phase, Stream, StreamWorkload, invalid, pause, within};
use crate::observations::MessageId;
use crate::rng::Rng;

const PUBLISHER_ID: u8 = 7;
/// The maximum number of unconfirmed entries.
const WINDOW: usize = 12;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Named,
    /// A named producer that forgets its messages on each connection, and reuses the ids that follow its sequence.
    Restarting,
    Unnamed,
}

struct Producer {
    workload: StreamWorkload,
    name: String,
    number: u32,
    stream: Stream,
    kind: Kind,
    rng: Rng,
    /// The number of the connection in message ids. A named producer's messages form one sequence, so it stays 0.
    connection: u32,
    /// The difference between consecutive publishing ids.
    id_step: u64,
    /// The publishing id before that of the first entry.
    base_id: u64,
    /// The numbers of each entry's messages.
    entries: Vec<Range<u32>>,
    /// The indexes of the entries that the server has never confirmed.
    unconfirmed: BTreeSet<usize>,
    /// The highest publishing id that a confirm or a query has reported as stored.
    stored_id: u64,
    /// The highest publishing id that the producer has used.
    sent_id: u64,
    /// The indexes of the entries that await a confirm on this connection.
    in_flight: BTreeSet<usize>,
    /// A second connection that gets a copy of every frame. It imitates an old connection whose node still forwards
    /// publishes while the producer resends them.
    mirror: Option<Client>,
    /// The previous connection of a restarting producer, and its last batch. Sending the batch late imitates a node that
    /// was paused before it read the batch.
    late_batch: Option<(Client, Request)>,
}

pub(super) async fn run(workload: StreamWorkload, number: u32, stream: Stream, kind: Kind, mut rng: Rng) {
    let name = format!("producer{number}");
    workload.ledger().producer_started(number);
    let mut producer = Producer {
        workload: workload.clone(),
        name: name.clone(),
        number,
        stream,
        kind,
        rng: rng.fork(),
        connection: 0,
        id_step: rng.of([1, 1, 3]),
        base_id: 0,
        entries: Vec::new(),
        unconfirmed: BTreeSet::new(),
        stored_id: 0,
        sent_id: 0,
        in_flight: BTreeSet::new(),
        mirror: None,
        late_batch: None,
    };
    while workload.phase() < Phase::Finishing || !producer.unconfirmed.is_empty() {
        let mut client = workload.connect(&name, None, &mut rng).await;
        let result = producer.publish(&mut client).await;
        producer.mirror = None;
        if kind == Kind::Restarting && result.is_ok() && workload.phase() == Phase::Faults {
            let first = producer.entries.len();
            producer.late_batch = Some((client, producer.build_frame(first, first + WINDOW)));
        } else {
            workload.end(&name, client, result, &mut rng).await;
        }
    }
    // The sequence must also outlast the last fault.
    let mut is_done = kind != Kind::Named;
    while !is_done {
        let mut client = workload.connect(&name, None, &mut rng).await;
        let result = producer.query_sequence(&mut client).await.map(drop);
        is_done = result.is_ok();
        workload.end(&name, client, result, &mut rng).await;
    }
    workload.ledger().producer_finished(number);
}

impl Producer {
    async fn publish(&mut self, client: &mut Client) -> io::Result<()> {
        let mut next = self.declare(client).await?;
        if self.kind == Kind::Named && self.workload.phase() == Phase::Faults && self.rng.chance_permille(300)
        {
            let mut mirror = self.workload.connect(&self.name, None, &mut self.rng).await;
            self.declare_on(&mut mirror).await?;
            self.mirror = Some(mirror);
        }
        let (pause_ms, leave_at) = (
            self.rng.of(if self.stream == Stream::Bounded { [200, 400, 400] } else { [250, 500, 900] }),
            within(&mut self.rng, if self.kind == Kind::Restarting { 2000 } else { 5000 }),
        );
        let mut due = Instant::now();
        loop {
            if (next > 0 || self.rng.chance_permille(300))
                && let Some((mut old, batch)) = self.late_batch.take()
                && old.send(batch).await.is_ok()
            {
                self.workload.record(format_args!("{}: the old connection sends a batch", self.name));
                self.workload.ledger().count(Counter::LateBatches, 1);
                // The node must read the batch before it notices the close.
                drop(tokio::spawn(old.close()));
            }
            let phase = self.workload.phase();
            if phase == Phase::Finishing && self.in_flight.is_empty() && next == self.entries.len() {
                return Ok(());
            }
            if Instant::now() >= due {
                for _ in 0..self.rng.of([1, 1, 3]) {
                    next = self.send_frame(client, next, phase).await?;
                    if self.mirror.is_some() {
                        // Separate frames let the two nodes overtake each other.
                        pause(&mut self.rng, 3).await;
                    }
                }
                if phase == Phase::Faults && Instant::now() >= leave_at {
                    return Ok(());
                }
                let is_resending = next < self.entries.len();
                due = within(&mut self.rng, if is_resending { 30 } else { pause_ms });
            }
            if let Some(frame) = client.next(due + Duration::from_millis(1)).await? {
                self.on_confirm(frame)?;
            }
        }
    }

    /// Declares the publisher, and returns the index of the first entry to send.
    async fn declare(&mut self, client: &mut Client) -> io::Result<usize> {
        self.in_flight.clear();
        if self.kind != Kind::Named {
            self.connection += 1;
            self.entries.clear();
            self.unconfirmed.clear();
        }
        self.declare_on(client).await?;
        if self.kind == Kind::Restarting {
            self.base_id = self.read_sequence(client).await?;
        }
        if self.kind == Kind::Named && self.rng.chance_permille(400) {
            return self.query_sequence(client).await;
        }
        let first_unconfirmed = self.unconfirmed.first().copied().unwrap_or(self.entries.len());
        Ok(first_unconfirmed.saturating_sub(self.rng.of([0, 2, 7])))
    }

    async fn declare_on(&mut self, client: &mut Client) -> io::Result<()> {
        let reference = if self.kind == Kind::Unnamed { "" } else { self.name.as_str() };
        let declare = Request::call(key::DECLARE_PUBLISHER).u8(PUBLISHER_ID).string(reference);
        client.call(declare.string(self.stream.name()), &[code::OK]).await.map(drop)
    }

    /// Returns the highest publishing id that the server reports as stored.
    async fn read_sequence(&mut self, client: &mut Client) -> io::Result<u64> {
        let query = Request::call(key::QUERY_SEQUENCE).string(&self.name).string(self.stream.name());
        let id = client.call(query, &[code::OK]).await?.1.number(8)?;
        self.workload.record(format_args!("{}: sequence is {id}", self.name));
        self.workload.ledger().count(Counter::SequenceQueries, 1);
        if id < self.stored_id || id > self.sent_id || id % self.id_step != 0 {
            self.workload.context.history.violation(format_args!(
                "sequence: node {} reports {id} for {}, but {} is stored and the highest id sent is {}",
                client.host, self.name, self.stored_id, self.sent_id
            ));
        }
        Ok(id)
    }

    /// Returns the number of entries that the server reports as stored, which then count as confirmed.
    async fn query_sequence(&mut self, client: &mut Client) -> io::Result<usize> {
        let count = (self.read_sequence(client).await? / self.id_step) as usize;
        let count = count.min(self.entries.len());
        while let Some(index) = self.unconfirmed.first().copied().filter(|index| *index < count) {
            self.record_stored(index);
        }
        Ok(count)
    }

    /// Sends a frame with the entries from index `first` on, and returns the index after them.
    async fn send_frame(&mut self, client: &mut Client, first: usize, phase: Phase) -> io::Result<usize> {
        let mut end = first + self.rng.of([1, 1, 2, 4]).min(WINDOW - self.in_flight.len());
        if phase == Phase::Finishing {
            end = end.min(self.entries.len());
        }
        if end == first {
            return Ok(end);
        }
        let duplicates = (first..end).filter(|index| self.id(*index) <= self.stored_id);
        if self.kind == Kind::Named {
            self.workload.ledger().count(Counter::Duplicates, duplicates.count() as u64);
        }
        let frame = self.build_frame(first, end);
        self.in_flight.extend(first..end);
        self.workload.record(format_args!(
            "{}: sends ids {}..={}",
            self.name,
            self.id(first),
            self.id(end - 1)
        ));
        if let Some(mirror) = &mut self.mirror {
            self.workload.ledger().count(Counter::MirroredFrames, 1);
            if mirror.send(frame.clone()).await.is_err() {
                self.mirror = None;
            }
        }
        client.send(frame).await?;
        Ok(end)
    }

    /// Builds a frame with the entries `first..end`, and creates those that do not exist yet.
    fn build_frame(&mut self, first: usize, end: usize) -> Request {
        while self.entries.len() < end {
            self.add_entry();
        }
        let mut frame = Request::new(key::PUBLISH).u8(PUBLISHER_ID).u32((end - first) as u32);
        for (index, numbers) in self.entries.iter().enumerate().take(end).skip(first) {
            let data: Vec<u8> = numbers.clone().flat_map(|number| self.encode(number)).collect();
            frame = frame.u64(self.id(index));
            frame = match numbers.len() {
                1 => frame.raw(&data),
                count => frame.u8(BATCH).u16(count as u16).u32(data.len() as u32).bytes(&data),
            };
        }
        frame
    }

    fn add_entry(&mut self) {
        self.sent_id = self.sent_id.max(self.id(self.entries.len()));
        let first = self.entries.last().map_or(0, |last| last.end);
        let numbers = first..first + self.rng.of([1, 1, 1, 2, 3]);
        let mut ledger = self.workload.ledger();
        ledger.count(Counter::Batches, u64::from(numbers.len() > 1));
        numbers.clone().for_each(|number| ledger.published(self.stream, self.message(number)));
        self.unconfirmed.insert(self.entries.len());
        self.entries.push(numbers);
    }

    fn on_confirm(&mut self, mut frame: Frame) -> io::Result<()> {
        // A delayed request from one of the producer's earlier connections can start a new epoch.
        if frame.key == key::PUBLISH_ERROR && self.kind != Kind::Unnamed {
            return Err(io::Error::other("the producer is fenced"));
        }
        if frame.key != key::PUBLISH_CONFIRM || frame.number(1)? != u64::from(PUBLISHER_ID) {
            return Err(frame.unexpected());
        }
        for _ in 0..frame.number(4)? {
            let id = frame.number(8)?;
            let index = ((id.saturating_sub(self.base_id) / self.id_step) as usize).wrapping_sub(1);
            if !self.in_flight.remove(&index) || self.id(index) != id {
                return Err(invalid(format!("id {id} is confirmed, but not in flight")));
            }
            self.record_stored(index);
        }
        Ok(())
    }

    fn record_stored(&mut self, index: usize) {
        self.stored_id = self.stored_id.max(self.id(index));
        if self.unconfirmed.remove(&index) {
            for number in self.entries.get(index).cloned().unwrap_or_default() {
                self.workload.ledger().confirmed(self.message(number));
            }
        }
    }

    fn id(&self, index: usize) -> u64 {
        self.base_id + (index as u64 + 1) * self.id_step
    }

    fn message(&self, number: u32) -> MessageId {
        MessageId { publisher: self.number, connection: self.connection, number }
    }

    /// A resent message has the same bytes.
    fn encode(&self, number: u32) -> Vec<u8> {
        // The store writes large chunks without copying them.
        let is_large = self.stream == Stream::Events && number % 61 == 60;
        let length = if is_large { 2500 } else { 16 + number * 7 % 40 };
        encode(self.message(number), length)
    }
}

/// Encodes a message as its length and an AMQP 1.0 data section.
pub(super) fn encode(message: MessageId, length: u32) -> Vec<u8> {
    let body = message.body(length as usize);
    [&(8 + length).to_be_bytes()[..], b"\x00\x53\x75\xb0", &length.to_be_bytes(), &body].concat()
}
