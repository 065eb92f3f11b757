//! Producers that share a name and start at about the same time. Each reads the sequence and sends one new message with
//! the next id. The server may refuse the message, but must store it if it confirms it.

use std::io;

use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout};

use super::ledger::Counter;
use super::producer::encode;
use super::wire::{Client, Request, code, key};
use super::{Phase, Stream, StreamWorkload, pause};
use crate::observations::MessageId;
use crate::rng::Rng;

/// A stream remembers this many sequences that were read.
const RIVALS: u32 = 3;
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);

/// Where a producer reads the sequence from which it continues.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Source {
    #[default]
    OtherConnection,
    BeforeDeclaration,
    AfterDeclaration,
}

struct Rival {
    workload: StreamWorkload,
    name: String,
    message: MessageId,
    source: Source,
    /// The application keeps this when it has to connect again.
    sequence: Option<u64>,
    rng: Rng,
}

pub(super) async fn run(workload: StreamWorkload, publisher: u32, mut rng: Rng) {
    for round in 0.. {
        pause(&mut rng, 4000).await;
        if workload.phase() > Phase::Faults {
            return;
        }
        workload.ledger().producer_started(publisher);
        let mut rivals = JoinSet::new();
        for index in 0..rng.of([2, RIVALS]) {
            let rival = Rival {
                workload: workload.clone(),
                name: format!("rival{round}"),
                message: MessageId { publisher, connection: round * RIVALS + index, number: 0 },
                source: rng.of([
                    Source::OtherConnection,
                    Source::BeforeDeclaration,
                    Source::AfterDeclaration,
                ]),
                sequence: None,
                rng: rng.fork(),
            };
            rivals.spawn(timeout(ROUND_TIMEOUT, rival.run()));
        }
        rivals.join_all().await;
        workload.ledger().producer_finished(publisher);
    }
}

impl Rival {
    async fn run(mut self) {
        let mut is_declared = false;
        while !is_declared {
            let mut client = self.workload.connect(&self.name, None, &mut self.rng).await;
            let declared = self.declare(&mut client).await;
            is_declared = declared.is_ok();
            let result = if is_declared { self.publish(&mut client).await } else { declared };
            self.workload.end(&self.name, client, result, &mut self.rng).await;
        }
    }

    async fn declare(&mut self, client: &mut Client) -> io::Result<()> {
        if self.source == Source::OtherConnection && self.sequence.is_none() {
            let mut other = self.workload.connect(&self.name, None, &mut self.rng).await;
            self.read_sequence(&mut other).await?;
        }
        // Client libraries also read the sequence themselves.
        if self.source == Source::BeforeDeclaration || self.reads_again() {
            self.read_sequence(client).await?;
        }
        let declare = Request::call(key::DECLARE_PUBLISHER).u8(0).string(&self.name);
        client.call(declare.string(Stream::Events.name()), &[code::OK]).await?;
        self.hesitate().await;
        if self.source == Source::AfterDeclaration || self.reads_again() {
            self.read_sequence(client).await?;
        }
        Ok(())
    }

    fn reads_again(&mut self) -> bool {
        self.source == Source::OtherConnection && self.rng.chance_permille(300)
    }

    async fn read_sequence(&mut self, client: &mut Client) -> io::Result<()> {
        let query = Request::call(key::QUERY_SEQUENCE).string(&self.name).string(Stream::Events.name());
        let sequence = client.call(query, &[code::OK]).await?.1.number(8)?;
        self.workload.record(format_args!("{}: sequence is {sequence} for {}", self.name, self.message));
        self.sequence.get_or_insert(sequence);
        self.hesitate().await;
        Ok(())
    }

    async fn hesitate(&mut self) {
        let max_ms = self.rng.of([2, 50, 1000]);
        pause(&mut self.rng, max_ms).await;
    }

    async fn publish(&mut self, client: &mut Client) -> io::Result<()> {
        let id = self.sequence.unwrap_or(0) + 1;
        self.workload.record(format_args!("{}: sends {} with id {id}", self.name, self.message));
        self.workload.ledger().published(Stream::Events, self.message);
        client.send(Request::new(key::PUBLISH).u8(0).u32(1).u64(id).raw(&encode(self.message, 16))).await?;
        let mut frame = client.next(Instant::now() + ROUND_TIMEOUT).await?.ok_or(io::ErrorKind::TimedOut)?;
        match frame.key {
            key::PUBLISH_CONFIRM => self.workload.ledger().confirmed(self.message),
            key::PUBLISH_ERROR => {
                let (_publisher, _count, _id) = (frame.number(1)?, frame.number(4)?, frame.number(8)?);
                let is_used = frame.number(2)? == u64::from(code::PRECONDITION_FAILED);
                self.workload.ledger().count(Counter::UsedIds, is_used.into());
            }
            _ => return Err(frame.unexpected()),
        }
        Ok(())
    }
}
