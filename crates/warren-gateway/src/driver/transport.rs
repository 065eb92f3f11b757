//! A client's socket with its input and output buffers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren_rpc::network::Wire;
use warren_types::DeliveryRef;

/// The initial size of the read buffer. It is small because most connections are idle and send a few bytes at
/// a time.
const READ_MIN: usize = 512;
/// The size of the read buffer on a busy connection.
const READ_MAX: usize = 64 * 1024;
/// The maximum capacity of an output buffer that is kept for reuse once it is empty.
const OUTPUT_REUSE_MAX_BYTES: usize = 1024;
/// The initial size of the read buffer with [`Buffers::Retained`], which is also the minimum read size.
const RETAINED_READ_MIN: usize = 2 * 1024;
/// The timeout for flushing the remaining output when the socket is closed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How a connection's buffers are sized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Buffers {
    /// Buffers start small and are freed when idle, for protocols with very many quiet connections.
    Compact,
    /// Buffers are large and are reused, which saves allocations and system calls per message.
    Retained,
}

/// A completed operation on the socket.
pub(super) enum Progress {
    Read(usize),
    Wrote(usize),
    EndOfInput,
    /// The socket accepts no more output. Its input can still be read.
    OutputDropped,
}

pub(super) struct Transport<S> {
    /// The socket, or `None` once it is being closed.
    stream: Option<S>,
    buffers: Buffers,
    pub(super) input: BytesMut,
    pub(super) out: BytesMut,
    read_size: usize,
    can_read: bool,
    can_write: bool,
    needs_flush: bool,
    /// Whether reading is polled before writing. The order alternates, so that neither starves the other.
    reads_first: bool,
    /// The total number of bytes written to the socket.
    written: u64,
    /// The deliveries in the output buffer, each with its end offset (on the same scale as `written`) and its
    /// size.
    deliveries: VecDeque<(u64, DeliveryRef, usize)>,
}

impl<S: Wire + 'static> Transport<S> {
    pub(super) fn new(stream: S, buffers: Buffers) -> Self {
        Self {
            stream: Some(stream),
            buffers,
            input: BytesMut::new(),
            out: BytesMut::new(),
            read_size: READ_MIN,
            can_read: true,
            can_write: true,
            needs_flush: false,
            reads_first: false,
            written: 0,
            deliveries: VecDeque::new(),
        }
    }

    /// Waits until a read (if `reads` is true) or a write (if `writes` is true) completes. This method is
    /// cancel safe.
    pub(super) async fn progress(&mut self, reads: bool, writes: bool) -> Progress {
        self.reads_first = !self.reads_first;
        poll_fn(|context| {
            for is_read in [self.reads_first, !self.reads_first] {
                let polled = match is_read {
                    true if reads && self.can_read => self.poll_read(context),
                    false if writes => self.poll_write(context),
                    true | false => Poll::Pending,
                };
                if polled.is_ready() {
                    return polled;
                }
            }
            Poll::Pending
        })
        .await
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Progress> {
        let Some(stream) = &mut self.stream else { return Poll::Pending };
        match (self.buffers, self.input.capacity() - self.input.len()) {
            (Buffers::Compact, 0) => self.input.reserve(self.read_size),
            (Buffers::Retained, _) if self.input.capacity() == 0 => self.input.reserve(RETAINED_READ_MIN),
            // A large frame doubles the buffer, so that its bytes are not copied with each read.
            (Buffers::Retained, ..RETAINED_READ_MIN) => self.input.reserve(READ_MAX.max(self.input.len())),
            (Buffers::Compact | Buffers::Retained, _) => {}
        }
        let Poll::Ready(read) = pin!(stream.read_buf(&mut self.input)).poll(context) else {
            if self.input.is_empty() && self.read_size > READ_MIN {
                (self.input, self.read_size) = (BytesMut::new(), READ_MIN);
            }
            return Poll::Pending;
        };
        let count = read.unwrap_or_default();
        self.can_read = count > 0;
        // A full buffer means that more input is waiting.
        if self.buffers == Buffers::Compact && self.input.len() == self.input.capacity() {
            self.read_size = (self.read_size * 4).min(READ_MAX);
        }
        Poll::Ready(if count > 0 { Progress::Read(count) } else { Progress::EndOfInput })
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<Progress> {
        let Some(stream) = &mut self.stream else { return Poll::Pending };
        if self.out.is_empty() {
            if self.needs_flush {
                self.can_write &= ready!(Pin::new(stream).poll_flush(context)).is_ok();
                self.needs_flush = false;
            }
            return Poll::Pending;
        }
        let count = match self.can_write {
            true => ready!(Pin::new(stream).poll_write(context, &self.out)).unwrap_or_default(),
            false => 0,
        };
        if count == 0 {
            // These deliveries are never reported as written, so they return to their queues.
            (self.can_write, self.needs_flush, self.out) = (false, false, BytesMut::new());
            self.deliveries.clear();
            return Poll::Ready(Progress::OutputDropped);
        }
        if self.buffers == Buffers::Compact
            && count == self.out.len()
            && self.out.capacity() > OUTPUT_REUSE_MAX_BYTES
        {
            self.out = BytesMut::new();
        } else {
            self.out.advance(count);
        }
        (self.written, self.needs_flush) = (self.written + count as u64, true);
        Poll::Ready(Progress::Wrote(count))
    }

    /// Records a delivery that ends at offset `end` of the output buffer.
    pub(super) fn track_delivery(&mut self, delivery: DeliveryRef, bytes: usize, end: usize) {
        self.deliveries.push_back((self.written + end as u64, delivery, bytes));
    }

    /// Removes and returns the deliveries that have been completely written to the socket.
    pub(super) fn take_written_deliveries(&mut self) -> Vec<(DeliveryRef, usize)> {
        let count = self.deliveries.partition_point(|(end, ..)| *end <= self.written);
        self.deliveries.drain(..count).map(|(_, delivery, bytes)| (delivery, bytes)).collect()
    }

    /// Removes and returns the deliveries that are still in the output buffer. It is called before the socket
    /// is closed, so these deliveries may still reach the client.
    pub(super) fn take_all_deliveries(&mut self) -> Vec<(DeliveryRef, usize)> {
        let last = self.written + self.out.len() as u64;
        self.deliveries
            .drain(..)
            .filter(|(end, ..)| *end <= last)
            .map(|(_, delivery, bytes)| (delivery, bytes))
            .collect()
    }

    /// Returns a future that writes the remaining output, closes the socket, and waits up to `linger` for the
    /// client to close its side. Returns `None` if the socket is already being closed.
    pub(super) fn close(&mut self, linger: Duration) -> Option<impl Future<Output = ()> + Send + use<S>> {
        let (mut stream, mut out) = (self.stream.take()?, std::mem::take(&mut self.out));
        let close = async move {
            stream.write_all_buf(&mut out).await?;
            stream.shutdown().await?;
            // With unread input, closing would reset the connection, and the client could lose the output.
            if !linger.is_zero() {
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
            }
            std::io::Result::Ok(())
        };
        Some(async move {
            let _client_is_gone = tokio::time::timeout(linger.max(FLUSH_TIMEOUT), close).await;
        })
    }
}
