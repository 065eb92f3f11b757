//! The source's side of the pump. It keeps reading while the destination is stalled, because RabbitMQ closes a
//! connection that is not read, and a quorum queue counts that as a failed delivery of every unacknowledged message.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

use super::AckMode;
use super::end::LinkEnd;
use super::window::{PREFETCH_BYTES, Window};
use crate::client::{ClientError, Delivery};

/// The maximum size of the buffered deliveries. It is reached only if messages are much larger than the window expects.
const BUFFER_MAX_BYTES: usize = 4 * PREFETCH_BYTES;
/// How long a full buffer may keep the link from reading. RabbitMQ allows 30 s.
const FULL_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum interval between two requests for the source's backlog.
const BACKLOG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A source, and its deliveries that have not been forwarded.
pub(super) struct Intake<E> {
    pub(super) end: E,
    /// `None` for a source whose prefetch is fixed.
    window: Option<Window>,
    buffer: VecDeque<Delivery>,
    bytes: usize,
    max_bytes: usize,
    /// When the link starts to discard deliveries, if the buffer stays full.
    discard_at: Option<Instant>,
    /// The tags of the deliveries that were read and discarded. They stay unacknowledged, and are requeued once all
    /// earlier ones have been forwarded.
    discarded: Option<RangeInclusive<u64>>,
    /// When the source may be asked for its backlog again, and whether it has delivered since the last request.
    backlog_check: (Instant, bool),
    /// A failure that occurred during [`Self::read_during`].
    failure: Option<ClientError>,
}

impl<E: LinkEnd> Intake<E> {
    pub(super) fn new(end: E, window: Option<Window>, mode: AckMode) -> Self {
        let max_bytes = match (&window, mode) {
            // Without acks, no prefetch applies, and whatever the link has read is lost when it stops.
            (_, AckMode::NoAck) => 0,
            (Some(_), AckMode::OnConfirm | AckMode::OnPublish) => BUFFER_MAX_BYTES,
            (None, AckMode::OnConfirm | AckMode::OnPublish) => PREFETCH_BYTES,
        };
        Self {
            end,
            window: window.filter(|_| mode != AckMode::NoAck),
            buffer: VecDeque::new(),
            bytes: 0,
            max_bytes,
            discard_at: None,
            discarded: None,
            backlog_check: (Instant::now(), false),
            failure: None,
        }
    }

    /// Drops the buffered deliveries.
    pub(super) fn into_end(self) -> E {
        self.end
    }

    /// Whether every delivery has been passed on.
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.discarded.is_none()
    }

    /// Whether the configured prefetch allows another message beside these.
    pub(super) fn admits(&self, unconfirmed: usize) -> bool {
        self.window.as_ref().is_none_or(|window| window.admits(unconfirmed))
    }

    /// Returns the next delivery to forward.
    pub(super) fn next(&mut self) -> Result<Option<Delivery>, ClientError> {
        let Some(delivery) = self.buffer.pop_front() else {
            return if self.discarded.is_none() { self.take() } else { Ok(None) };
        };
        self.bytes -= delivery.message.size();
        self.discard_at = self.discard_at.filter(|_| self.bytes >= self.max_bytes);
        Ok(Some(delivery))
    }

    /// Buffers the deliveries that have arrived.
    pub(super) fn fill(&mut self) -> Result<(), ClientError> {
        while self.reads_ahead()
            && let Some(delivery) = self.take()?
        {
            if self.discarded.is_some() || self.bytes >= self.max_bytes {
                let first = self.discarded.as_ref().map_or(delivery.tag, |tags| *tags.start());
                self.discarded = Some(first..=delivery.tag);
                continue;
            }
            self.bytes += delivery.message.size();
            self.buffer.push_back(delivery);
            if self.bytes >= self.max_bytes && self.window.is_some() {
                self.discard_at = Some(Instant::now() + FULL_TIMEOUT);
            }
        }
        self.failure.take().map_or(Ok(()), Err)
    }

    fn take(&mut self) -> Result<Option<Delivery>, ClientError> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        while let Some(event) = self.end.take()? {
            if let Some(delivery) = event.into_delivery()? {
                self.window.iter_mut().for_each(|window| window.on_delivery(delivery.message.size()));
                self.backlog_check.1 = true;
                return Ok(Some(delivery));
            }
        }
        Ok(None)
    }

    fn reads_ahead(&self) -> bool {
        self.bytes < self.max_bytes || self.discard_at.is_some_and(|due| due <= Instant::now())
    }

    /// Returns after any progress. `is_wanted` means that the link would forward a delivery. This method is cancel safe.
    pub(super) async fn wait(&mut self, is_wanted: bool) -> Result<(), ClientError> {
        let reads = is_wanted || self.reads_ahead();
        match self.discard_at.filter(|_| !reads) {
            Some(due) => tokio::time::timeout_at(due, self.end.wait(false)).await.unwrap_or(Ok(())),
            None => self.end.wait(reads).await,
        }
    }

    /// Keeps reading during a request to the destination. The next call of [`Self::fill`] reports a failure.
    pub(super) async fn read_during<T>(&mut self, request: impl Future<Output = T>) -> T {
        let mut request = std::pin::pin!(request);
        while self.failure.is_none() {
            tokio::select! {
                response = &mut request => return response,
                waited = self.wait(false) => self.failure = waited.and_then(|()| self.fill()).err(),
            }
        }
        request.await
    }

    /// Whether [`Self::resize`] needs to know if the source has a backlog. Returns true only once in a while.
    pub(super) fn starts_backlog_check(&mut self, now: Instant) -> bool {
        let (due, has_delivered) = self.backlog_check;
        let starts = has_delivered && due <= now && self.window.as_ref().is_some_and(Window::can_grow);
        if starts {
            self.backlog_check = (now + BACKLOG_CHECK_INTERVAL, false);
        }
        starts
    }

    /// Adjusts the prefetch. `forwarded` is the number of unacknowledged deliveries that have left the buffer.
    pub(super) fn resize(&mut self, forwarded: usize, has_backlog: bool) {
        let Some(window) = self.window.as_mut().filter(|_| !self.end.is_resizing()) else { return };
        let held = forwarded + self.buffer.len();
        if self.discarded.is_some() {
            // The prefetch must be low first, or the same deliveries would overflow the buffer again.
            if let Some(count) = window.pause() {
                return self.end.set_prefetch(count);
            }
            let Some(tags) = self.discarded.take_if(|_| held == 0) else { return };
            self.end.release(tags);
        }
        if let Some(count) = window.next_count(held, has_backlog) {
            self.end.set_prefetch(count);
        }
    }
}
