//! Publishes batches while the number of unconfirmed messages is below the window.

use std::collections::VecDeque;
use std::io::Write as _;
use std::ops::Range;
use std::sync::atomic::Ordering::SeqCst;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use super::arguments::StreamArguments;
use super::client::{Client, on_other_frame, truncated};
use super::input::Entries;
use super::report::Outcome;
use super::run::Run;
use super::template::Template;
use super::wire;
use crate::clock::{monotonic_ns, timespec};
use crate::error::BenchError;
use crate::latency::Latency;
use crate::pacing::Pacing;
use crate::socket::{READ_TIMEOUT, is_retryable};
use crate::uri::BrokerUri;
use crate::workers::worker_share;

/// A connection with one publisher.
#[derive(Debug)]
pub(super) struct Publisher {
    client: Client,
    template: Template,
    /// The part of the template that has yet to be written.
    unwritten: Range<usize>,
    sent: u64,
    confirmed: u64,
    /// For each unconfirmed write, the value of `sent` after it and the time of its first message.
    writes: VecDeque<(u64, u64)>,
    /// The time of the last confirm, or of the last write that found no message in flight.
    progress_ns: u64,
    latency: Latency,
}

impl Publisher {
    pub(super) fn open(uri: &BrokerUri, arguments: &StreamArguments) -> Result<Self, BenchError> {
        let mut client = Client::open(uri, Entries::Discard)?;
        let (batch, body_bytes) = (usize::from(arguments.batch), arguments.size as usize);
        let frame_bytes = Template::frame_bytes(batch, body_bytes);
        let frame_max = if client.frame_max == 0 { u32::MAX } else { client.frame_max };
        if frame_bytes > frame_max as usize {
            return Err(BenchError::Usage(format!(
                "a batch has {frame_bytes} bytes, but the maximum frame size is {frame_max}: \
                 lower --batch or --size"
            )));
        }
        client.declare_publisher(&arguments.stream)?;
        Ok(Self {
            client,
            template: Template::new(batch, body_bytes),
            unwritten: 0..0,
            sent: 0,
            confirmed: 0,
            writes: VecDeque::new(),
            progress_ns: 0,
            latency: Latency::new()?,
        })
    }

    /// Publishes the share of publisher `index`, and waits for its confirms.
    pub(super) fn run(mut self, run: &Run<'_>, index: usize) -> Result<Outcome, BenchError> {
        let (arguments, count) = (run.arguments, run.arguments.producers());
        let pacing =
            arguments.rate.map_or(Pacing::Unlimited, |rate| Pacing::fixed(rate, index, count, run.start_ns));
        let mut total = arguments.messages.map_or(u64::MAX, |total| worker_share(total, index, count));
        // A blocking write could deadlock with a broker that is blocked on sending confirms.
        self.set_nonblocking(true)?;
        while !run.is_aborted.load(SeqCst) {
            let now_ns = monotonic_ns();
            if now_ns >= run.deadline_ns {
                total = self.sent;
            }
            if self.confirmed == total {
                break;
            }
            if self.unwritten.is_empty() {
                self.prepare(self.sendable(arguments, &pacing, total), &pacing, now_ns);
            }
            self.write()?;
            if self.confirmed < self.sent {
                run.check_stall(now_ns.saturating_sub(self.progress_ns), &self.client.address, "Publish")?;
            }
            let can_send = self.unwritten.is_empty() && self.sendable(arguments, &pacing, total) > 0;
            let wake_ns = if can_send { pacing.due_ns(self.sent).unwrap_or(0) } else { u64::MAX };
            if self.wait(wake_ns)? {
                self.read_confirms(run)?;
            }
        }
        run.active_publishers.fetch_sub(1, SeqCst);
        self.set_nonblocking(false)?;
        Ok(Outcome { client: self.client, end_ns: self.progress_ns, chunks: 0, latency: self.latency })
    }

    /// Returns the number of messages that the window allows in the next write.
    fn sendable(&self, arguments: &StreamArguments, pacing: &Pacing, total: u64) -> u64 {
        let free = u64::from(arguments.confirm_window) - (self.sent - self.confirmed);
        let allowed = match pacing {
            // Confirms for part of a batch must not make the following batches smaller.
            Pacing::Unlimited => free - free % u64::from(arguments.batch),
            Pacing::Fixed { .. } => free,
        };
        allowed.min(self.template.capacity()).min(total - self.sent)
    }

    /// Prepares a write of the messages that are due, up to `sendable`.
    fn prepare(&mut self, sendable: u64, pacing: &Pacing, now_ns: u64) {
        let count = match pacing {
            Pacing::Unlimited => sendable,
            Pacing::Fixed { .. } => {
                let ids = self.sent..self.sent + sendable;
                ids.map_while(|id| pacing.stamp_ns(id, now_ns)).count() as u64
            }
        };
        if count == 0 {
            return;
        }
        if self.writes.is_empty() {
            self.progress_ns = now_ns;
        }
        self.unwritten = 0..self.template.prepare(self.sent, count, |id| pacing.due_ns(id));
        self.writes.push_back((self.sent + count, pacing.due_ns(self.sent).unwrap_or(now_ns)));
        self.sent += count;
    }

    fn write(&mut self) -> Result<(), BenchError> {
        let bytes = self.template.bytes().get(self.unwritten.clone()).unwrap_or_default();
        if bytes.is_empty() {
            return Ok(());
        }
        match self.client.socket.write(bytes) {
            Ok(count) => self.unwritten.start += count,
            Err(error) if is_retryable(error.kind()) => {}
            Err(error) => return Err(self.client.io_error("writing", error)),
        }
        Ok(())
    }

    /// Waits until `wake_ns` or until the socket is ready. Returns whether the socket should be read.
    fn wait(&self, wake_ns: u64) -> Result<bool, BenchError> {
        let events = if self.unwritten.is_empty() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT };
        let timeout_ns = wake_ns.saturating_sub(monotonic_ns()).min(READ_TIMEOUT.as_nanos() as u64);
        let mut sockets = [PollFd::new(&self.client.socket, events)];
        match poll(&mut sockets, Some(&timespec(timeout_ns))) {
            Ok(_) => Ok(!sockets[0].revents().difference(PollFlags::OUT).is_empty()),
            Err(Errno::INTR) => Ok(false),
            Err(error) => Err(BenchError::System { operation: "poll a socket", source: error.into() }),
        }
    }

    fn read_confirms(&mut self, run: &Run<'_>) -> Result<(), BenchError> {
        self.client.read()?;
        let (now_ns, address, mut count) = (monotonic_ns(), &self.client.address, 0);
        while let Some((key, mut fields)) = self.client.input.next_frame() {
            if key == wire::PUBLISH_CONFIRM {
                let ids = fields.bytes(1).and_then(|_publisher| fields.u32());
                count += u64::from(ids.ok_or_else(|| truncated(address))?);
                self.progress_ns = now_ns;
            } else {
                on_other_frame(address, key, fields)?;
            }
        }
        self.confirmed += count;
        if self.confirmed > self.sent {
            return Err(BenchError::protocol(address, "more messages were confirmed than published"));
        }
        run.confirmed.fetch_add(count, SeqCst);
        while let Some((_, sent_ns)) = self.writes.pop_front_if(|(sent, _)| *sent <= self.confirmed) {
            if sent_ns >= run.warmup_end_ns {
                self.latency.record(sent_ns, now_ns);
            }
        }
        Ok(())
    }

    fn set_nonblocking(&self, is_nonblocking: bool) -> Result<(), BenchError> {
        let result = self.client.socket.set_nonblocking(is_nonblocking);
        result.map_err(|source| self.client.io_error("setting the blocking mode", source))
    }
}
