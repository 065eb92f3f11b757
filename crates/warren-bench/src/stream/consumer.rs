//! Consumes chunks and checks that their offsets are contiguous. Messages are counted by chunk header; entries
//! are only inspected to measure latency or to verify them.

use std::sync::atomic::Ordering::SeqCst;

use bytes::BufMut as _;

use super::arguments::StreamArguments;
use super::client::{Client, Start, on_other_frame, truncated};
use super::input::Entries;
use super::report::Outcome;
use super::run::Run;
use super::template::stamp_ns;
use super::wire::{self, Chunk};
use crate::clock::monotonic_ns;
use crate::error::BenchError;
use crate::latency::Latency;
use crate::uri::BrokerUri;

/// When a consumer is finished.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    /// It has received as many messages as the publishers had confirmed when they finished.
    AllConfirmed,
    /// It has replayed the stream through this offset.
    Offset(u64),
}

/// A connection with one subscription.
#[derive(Debug)]
pub(super) struct Consumer {
    client: Client,
    goal: Goal,
    position: Position,
    /// Number of chunks whose credit has been returned.
    credited: u64,
    latency: Latency,
}

impl Consumer {
    pub(super) fn open(uri: &BrokerUri, arguments: &StreamArguments, goal: Goal) -> Result<Self, BenchError> {
        let needs_entries = arguments.verify || arguments.rate.is_some();
        let mut client = Client::open(uri, if needs_entries { Entries::Keep } else { Entries::Discard })?;
        if let Goal::AllConfirmed = goal {
            let start = if arguments.append { Start::Next } else { Start::First };
            client.subscribe(&arguments.stream, start, arguments.credit)?;
        }
        Ok(Self { client, goal, position: Position::default(), credited: 0, latency: Latency::new()? })
    }

    /// Consumes until the goal is reached.
    pub(super) fn run(mut self, run: &Run<'_>) -> Result<Outcome, BenchError> {
        if let Goal::Offset(_) = self.goal {
            // A replay subscribes only now, so that the broker sends nothing before the clock starts.
            self.client.subscribe(&run.arguments.stream, Start::First, run.arguments.credit)?;
        }
        let mut now_ns = monotonic_ns();
        let (mut end_ns, mut progress_ns) = (now_ns, now_ns);
        loop {
            self.process_frames(run, now_ns)?;
            let (is_behind, is_finished) = self.status(run, now_ns);
            if is_finished || run.is_aborted.load(SeqCst) {
                let chunks = self.position.chunks;
                return Ok(Outcome { client: self.client, end_ns, chunks, latency: self.latency });
            }
            self.return_credit(run.arguments.credit)?;
            let bytes = self.client.read()?;
            now_ns = monotonic_ns();
            if bytes > 0 {
                run.delivered_bytes.fetch_add(bytes as u64, SeqCst);
                end_ns = now_ns;
            }
            if bytes > 0 || !is_behind {
                progress_ns = now_ns;
            }
            run.check_stall(now_ns - progress_ns, &self.client.address, "Credit")?;
        }
    }

    /// Returns whether deliveries are outstanding, and whether the consumer is finished.
    fn status(&self, run: &Run<'_>, now_ns: u64) -> (bool, bool) {
        let is_partial = !self.client.input.is_frame_complete();
        match self.goal {
            Goal::AllConfirmed => {
                // In this order, the number of confirms is final if no publisher is active.
                let is_final = run.active_publishers.load(SeqCst) == 0;
                let is_behind = is_partial || self.position.messages < run.confirmed.load(SeqCst);
                (is_behind, is_final && !is_behind)
            }
            Goal::Offset(last) => {
                let is_behind = is_partial || self.position.next_offset.is_none_or(|next| next <= last);
                (is_behind, !is_behind || now_ns >= run.deadline_ns)
            }
        }
    }

    fn process_frames(&mut self, run: &Run<'_>, now_ns: u64) -> Result<(), BenchError> {
        let (address, before) = (&self.client.address, self.position.messages);
        while let Some((key, fields)) = self.client.input.next_frame() {
            if key != wire::DELIVER {
                on_other_frame(address, key, fields)?;
                continue;
            }
            let chunk = Chunk::parse(fields).ok_or_else(|| truncated(address))?;
            self.position.advance(&chunk).map_err(|detail| BenchError::protocol(address, &detail))?;
            if run.arguments.verify {
                verify(&chunk).map_err(|detail| BenchError::protocol(address, &detail))?;
            }
            if run.arguments.rate.is_some() {
                let record = |message: &[u8]| {
                    if let Some(sent_ns) = stamp_ns(message).filter(|sent_ns| *sent_ns >= run.warmup_end_ns) {
                        self.latency.record(sent_ns, now_ns);
                    }
                };
                chunk.for_each_entry(record).ok_or_else(|| truncated(address))?;
            }
        }
        run.delivered.fetch_add(self.position.messages - before, SeqCst);
        Ok(())
    }

    /// Returns credit once a quarter of it is used. RabbitMQ resumes sending only above half of the initial
    /// credit.
    fn return_credit(&mut self, initial: u16) -> Result<(), BenchError> {
        let used = u16::try_from(self.position.chunks - self.credited).unwrap_or(u16::MAX);
        if used <= initial / 4 {
            return Ok(());
        }
        self.credited += u64::from(used);
        self.client.send(&wire::frame(wire::CREDIT, |fields| {
            fields.put_u8(wire::ID);
            fields.put_u16(used);
        }))
    }
}

/// How far a consumer has read.
#[derive(Debug, Default)]
pub(super) struct Position {
    /// `None` before the first chunk, which can start at any offset.
    next_offset: Option<u64>,
    messages: u64,
    chunks: u64,
}

impl Position {
    /// Counts a chunk. Fails if it does not start where the previous one ended.
    pub(super) fn advance(&mut self, chunk: &Chunk<'_>) -> Result<(), String> {
        if let Some(expected) = self.next_offset.filter(|expected| *expected != chunk.first_offset) {
            return Err(format!("expected a chunk at offset {expected}, but got {}", chunk.first_offset));
        }
        self.next_offset = Some(chunk.first_offset.saturating_add(u64::from(chunk.records)));
        self.messages += u64::from(chunk.records);
        self.chunks += 1;
        Ok(())
    }
}

/// Checks a chunk's checksum and the lengths of its entries.
pub(super) fn verify(chunk: &Chunk<'_>) -> Result<(), String> {
    let offset = chunk.first_offset;
    if crc32fast::hash(chunk.data) != chunk.crc {
        return Err(format!("the chunk at offset {offset} has the wrong checksum"));
    }
    chunk.for_each_entry(|_| {}).ok_or_else(|| format!("the chunk at offset {offset} has malformed entries"))
}
