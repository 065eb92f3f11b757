//! A client's socket with its input and output buffers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren_rpc::network::Wire;
use warren_types::DeliveryRef;

use super::SharedOutput;

/// The initial size of the read buffer. It is small because most connections are idle and send a few bytes at
/// a time.
const READ_MIN: usize = 512;
/// The size of the read buffer on a busy connection.
const READ_MAX: usize = 64 * 1024;
/// The maximum capacity of an output buffer that is kept for reuse once it is empty.
const OUTPUT_REUSE_MAX_BYTES: usize = 1024;
/// The size of the input or output from which the buffers are freed after a burst, however they are sized.
const BURST_MIN_BYTES: usize = 32 * 1024;
/// The initial size of the read buffer with [`Buffers::Retained`], which is also the minimum read size.
const RETAINED_READ_MIN: usize = 2 * 1024;
/// The sizes of frames that get a buffer of their own with [`Buffers::Retained`]. A client cannot make the server
/// allocate more by announcing a frame.
const LARGE_FRAME_BYTES: RangeInclusive<usize> = READ_MAX / 2..=256 * 1024;
/// How much is read beyond a large frame. That is usually enough to learn the size of the next one.
const READ_AHEAD_BYTES: usize = 4 * 1024;
/// The read size on a busy connection with [`Buffers::Bulk`].
const BULK_READ_MAX: usize = 256 * 1024;
/// The timeout for flushing the remaining output when the socket is closed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How a connection's buffers are sized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Buffers {
    /// Buffers start small and are freed when idle, for protocols with very many quiet connections.
    Compact,
    /// Buffers are large and are reused, which saves allocations and system calls per message.
    Retained,
    /// Like `Retained`, but reads grow much larger while the client keeps the socket full.
    Bulk,
}

impl Buffers {
    fn first_read_size(self) -> usize {
        if self == Self::Bulk { RETAINED_READ_MIN } else { READ_MIN }
    }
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
    /// The size of the frame at the start of `input`, or 0 if it is unknown.
    pub(super) next_frame_bytes: usize,
    /// The output that precedes `out`.
    pub(super) shared: SharedOutput,
    pub(super) out: BytesMut,
    /// Whether the buffers have grown for a burst.
    pub(super) has_grown: bool,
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
            next_frame_bytes: 0,
            shared: SharedOutput::default(),
            out: BytesMut::new(),
            has_grown: false,
            read_size: buffers.first_read_size(),
            can_read: true,
            can_write: true,
            needs_flush: false,
            reads_first: false,
            written: 0,
            deliveries: VecDeque::new(),
        }
    }

    pub(super) fn unwritten_bytes(&self) -> usize {
        self.shared.remaining() + self.out.len()
    }

    /// Returns the number of unread bytes, if the client has closed its side.
    pub(super) fn unread_bytes_if_closed(&self) -> Option<usize> {
        super::hang_up::unread_bytes_if_closed(self.stream.as_ref()?)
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
        let missing = self.next_frame_bytes.saturating_sub(self.input.len());
        match (self.buffers, self.input.capacity() - self.input.len()) {
            // Growing the buffer in steps would copy most of the frame.
            (Buffers::Retained, spare)
                if missing > 0 && LARGE_FRAME_BYTES.contains(&self.next_frame_bytes) =>
            {
                if spare < missing {
                    self.input.reserve(missing + READ_AHEAD_BYTES);
                }
            }
            (Buffers::Compact, 0) => self.input.reserve(self.read_size),
            (Buffers::Retained, _) if self.input.capacity() == 0 => self.input.reserve(RETAINED_READ_MIN),
            // A large frame doubles the buffer, so that its bytes are not copied with each read.
            (Buffers::Retained, ..RETAINED_READ_MIN) => self.input.reserve(READ_MAX.max(self.input.len())),
            (Buffers::Bulk, spare) if spare < self.read_size => self.input.reserve(self.read_size),
            (Buffers::Compact | Buffers::Retained | Buffers::Bulk, _) => {}
        }
        let Poll::Ready(read) = pin!(stream.read_buf(&mut self.input)).poll(context) else {
            if self.buffers == Buffers::Compact && self.input.is_empty() && self.read_size > READ_MIN {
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
        if self.buffers == Buffers::Bulk && count >= self.read_size {
            self.read_size = (self.read_size * 4).min(BULK_READ_MAX);
        }
        self.has_grown |= self.input.len() >= BURST_MIN_BYTES;
        Poll::Ready(if count > 0 { Progress::Read(count) } else { Progress::EndOfInput })
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<Progress> {
        let Some(stream) = &mut self.stream else { return Poll::Pending };
        let shared_bytes = self.shared.remaining();
        if self.out.is_empty() && shared_bytes == 0 {
            if self.needs_flush {
                self.can_write &= ready!(Pin::new(stream).poll_flush(context)).is_ok();
                self.needs_flush = false;
            }
            return Poll::Pending;
        }
        self.has_grown |= shared_bytes + self.out.len() >= BURST_MIN_BYTES;
        let count = match self.can_write {
            true if shared_bytes == 0 => {
                ready!(Pin::new(stream).poll_write(context, &self.out)).unwrap_or_default()
            }
            true => ready!(self.shared.poll_write(stream, context)).unwrap_or_default(),
            false => 0,
        };
        if count == 0 {
            // These deliveries are never reported as written, so they return to their queues.
            (self.can_write, self.needs_flush, self.out) = (false, false, BytesMut::new());
            self.shared = SharedOutput::default();
            self.deliveries.clear();
            return Poll::Ready(Progress::OutputDropped);
        }
        if shared_bytes == 0 {
            let is_large = self.buffers == Buffers::Compact && self.out.capacity() > OUTPUT_REUSE_MAX_BYTES;
            if is_large && count == self.out.len() {
                self.out = BytesMut::new();
            } else {
                self.out.advance(count);
            }
        }
        (self.written, self.needs_flush) = (self.written + count as u64, true);
        Poll::Ready(Progress::Wrote(count))
    }

    /// Frees the buffers that are not in use.
    pub(super) fn release_buffers(&mut self) {
        if self.out.is_empty() {
            self.out = BytesMut::new();
            self.deliveries.shrink_to_fit();
        }
        let is_reading = self.input.len() >= RETAINED_READ_MIN;
        if !is_reading {
            // Even an empty remainder keeps the whole allocation, which its capacity does not show.
            (self.input, self.read_size) = (BytesMut::from(&*self.input), self.buffers.first_read_size());
        }
        self.has_grown = is_reading || !self.out.is_empty();
    }

    /// Records a delivery that ends at offset `end` of the output buffer.
    pub(super) fn track_delivery(&mut self, delivery: DeliveryRef, bytes: usize, end: usize) {
        self.deliveries.push_back((self.written + (self.shared.remaining() + end) as u64, delivery, bytes));
    }

    /// Removes and returns the deliveries that have been completely written to the socket.
    pub(super) fn take_written_deliveries(&mut self) -> Vec<(DeliveryRef, usize)> {
        let count = self.deliveries.partition_point(|(end, ..)| *end <= self.written);
        self.deliveries.drain(..count).map(|(_, delivery, bytes)| (delivery, bytes)).collect()
    }

    /// Removes and returns the deliveries that are still in the output buffer. It is called before the socket
    /// is closed, so these deliveries may still reach the client.
    pub(super) fn take_all_deliveries(&mut self) -> Vec<(DeliveryRef, usize)> {
        let last = self.written + self.unwritten_bytes() as u64;
        self.deliveries
            .drain(..)
            .filter(|(end, ..)| *end <= last)
            .map(|(_, delivery, bytes)| (delivery, bytes))
            .collect()
    }

    /// Returns a future that writes the remaining output, closes the socket, and waits up to `linger` for the
    /// client to close its side. Returns `None` if the socket is already being closed.
    pub(super) fn close(&mut self, linger: Duration) -> Option<impl Future<Output = ()> + Send + use<S>> {
        let mut stream = self.stream.take()?;
        let (mut shared, mut out) = (std::mem::take(&mut self.shared), std::mem::take(&mut self.out));
        let close = async move {
            while shared.remaining() > 0 {
                if poll_fn(|context| shared.poll_write(&mut stream, context)).await? == 0 {
                    return Err(std::io::ErrorKind::WriteZero.into());
                }
            }
            stream.write_all_buf(&mut out).await?;
            stream.shutdown().await?;
            // With unread input, closing would reset the connection, and the client could lose the output.
            if !linger.is_zero() {
                tokio::time::timeout(linger, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await??;
            }
            std::io::Result::Ok(())
        };
        Some(async move {
            let _client_is_gone = tokio::time::timeout(linger.max(FLUSH_TIMEOUT), close).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn shared_output_precedes_the_output_buffer_across_partial_writes_and_the_close() {
        let (server, mut client) = tokio::io::duplex(100);
        let (mut transport, mut received) = (Transport::new(server, Buffers::Bulk), Vec::new());
        let expected: Vec<u8> = (0..=u8::MAX).cycle().take(1000).collect();
        let (shared, out) = expected.split_at(750);
        shared.chunks(7).for_each(|piece| transport.shared.push(Bytes::copy_from_slice(piece)));
        transport.out.extend_from_slice(out);
        while transport.unwritten_bytes() > 300 {
            assert!(matches!(transport.progress(false, true).await, Progress::Wrote(_)));
            while received.len() + transport.unwritten_bytes() < expected.len() {
                client.read_buf(&mut received).await.unwrap();
            }
        }
        let closing = transport.close(Duration::ZERO).unwrap();
        tokio::join!(closing, client.read_to_end(&mut received)).1.unwrap();
        assert_eq!(received, expected);
    }

    #[tokio::test]
    async fn only_a_plausible_frame_size_is_reserved() {
        for (announced, is_reserved) in [(100_000, true), (1 << 30, false)] {
            let (server, mut client) = tokio::io::duplex(1 << 20);
            let mut transport = Transport::new(server, Buffers::Retained);
            client.write_all(&vec![0; 1 << 20]).await.unwrap();
            transport.progress(true, false).await;
            transport.next_frame_bytes = announced;
            transport.progress(true, false).await;
            let read = transport.input.len();
            assert_eq!(read == announced + READ_AHEAD_BYTES, is_reserved, "read {read} bytes");
            assert!(transport.input.capacity() < 128 << 10);
        }
    }

    #[tokio::test]
    async fn bulk_reads_grow_under_load_and_shrink_afterwards() {
        let (server, mut client) = tokio::io::duplex(1 << 20);
        let (mut transport, mut sizes) = (Transport::new(server, Buffers::Bulk), Vec::new());
        client.write_all(&vec![0; 1 << 20]).await.unwrap();
        while sizes.iter().sum::<usize>() < 1 << 20 {
            transport.progress(true, false).await;
            sizes.push(transport.input.len());
            transport.input.clear();
        }
        assert!(sizes.len() <= 8 && sizes.iter().any(|size| *size >= BULK_READ_MAX), "{sizes:?}");
        assert!(transport.has_grown);
        for _ in 0..2 {
            client.write_all(b"x").await.unwrap();
            transport.progress(true, false).await;
            assert_eq!(transport.input.capacity() > 2 * RETAINED_READ_MIN, transport.has_grown);
            transport.release_buffers();
        }
        assert_eq!(transport.input, &b"xx"[..]);
    }
}
