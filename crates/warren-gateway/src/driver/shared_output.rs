//! Output that is written from the buffers or the files in which it already is, instead of being copied.

use std::any::Any;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Buf as _;
use rustix::net::SendFlags;
use tokio::io::{AsyncWrite, Interest};
use tokio::net::TcpStream;
use warren_types::spare::Fifo;
use warren_types::stream::Payload;

/// The maximum number of buffers in a vectored write.
const WRITE_SLICES_MAX: usize = 64;

/// Returns whether the kernel can send a file to this stream, which rules out TLS.
pub(crate) fn can_send_files(stream: &dyn Any) -> bool {
    stream.is::<TcpStream>()
}

/// A queue of payloads, which the transport writes before the contents of its output buffer.
#[derive(Debug, Default)]
pub(crate) struct SharedOutput {
    /// None of the parts is empty.
    parts: Fifo<Payload>,
    bytes: usize,
}

impl SharedOutput {
    pub(crate) fn push(&mut self, part: impl Into<Payload>) {
        let part = part.into();
        if part.size() > 0 {
            self.bytes += part.size();
            self.parts.push_back(part);
        }
    }

    pub(crate) fn remaining(&self) -> usize {
        self.bytes
    }

    /// Writes from the front of the queue, which must not be empty, and removes what was written.
    pub(super) fn poll_write<S: AsyncWrite + Unpin + 'static>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let has_file = self.parts.iter().take(2).any(|part| matches!(part, Payload::File(_)));
        if let Some(socket) = (&*stream as &dyn Any).downcast_ref::<TcpStream>().filter(|_| has_file) {
            return self.poll_send_files(socket, context);
        }
        let buffers = self.parts.iter().map_while(|part| match part {
            Payload::Memory(bytes) => Some(IoSlice::new(bytes)),
            Payload::File(_) => None,
        });
        let slices: Vec<_> = buffers.take(WRITE_SLICES_MAX).collect();
        let count = ready!(Pin::new(stream).poll_write_vectored(context, &slices))?;
        self.advance(count);
        Poll::Ready(Ok(count))
    }

    /// Sends parts one by one until the socket is full, or no file is next.
    fn poll_send_files(&mut self, socket: &TcpStream, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut total = 0;
        loop {
            if total == 0 {
                ready!(socket.poll_write_ready(context))?;
            }
            let sent = match (self.parts.front(), self.parts.get(1)) {
                (Some(Payload::File(range)), _) => socket.try_io(Interest::WRITABLE, || {
                    Ok(rustix::fs::sendfile(
                        socket,
                        range.file.as_fd(),
                        Some(&mut { range.offset }),
                        range.length,
                    )?)
                }),
                // The frame's header waits for its data, so that it does not become a packet of its own.
                (Some(Payload::Memory(header)), Some(Payload::File(_))) => socket
                    .try_io(Interest::WRITABLE, || {
                        Ok(rustix::net::send(socket, header, SendFlags::MORE | SendFlags::NOSIGNAL)?)
                    }),
                _ => Ok(0),
            };
            match sent {
                Ok(count @ 1..) => {
                    self.advance(count);
                    total += count;
                }
                Err(error) if total == 0 && error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if total == 0 => return Poll::Ready(Err(error)),
                Ok(0) | Err(_) => return Poll::Ready(Ok(total)),
            }
        }
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(written) = self.parts.pop_front_if(|part| part.size() <= count) {
            count -= written.size();
        }
        match self.parts.front_mut() {
            Some(Payload::Memory(bytes)) => bytes.advance(count),
            Some(Payload::File(range)) => {
                (range.offset, range.length) = (range.offset + count as u64, range.length - count)
            }
            None => {}
        }
    }
}
