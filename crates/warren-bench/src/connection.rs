//! A benchmark connection: a non-blocking socket with its input and output buffers.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use crate::error::BenchError;
use crate::measurements::Measurements;
use crate::producer::FillOutcome;
use crate::protocol::{Protocol, Role};
use crate::socket::Socket;

/// A non-blocking connection of a producer or consumer.
#[derive(Debug)]
pub(crate) struct Connection<R> {
    socket: Socket,
    pub(crate) role: R,
    output: Vec<u8>,
    /// Number of bytes of `output` that have been written.
    written: usize,
    /// Whether the socket's send buffer is full.
    is_blocked: bool,
}

/// The event that a connection is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The connection is waiting for input or a timer.
    Idle,
    /// The connection is waiting for its socket to become writable.
    Blocked,
    /// The connection has more data to send immediately.
    Ready,
}

impl<R: Role> Connection<R> {
    /// Takes over an established connection.
    pub(crate) fn new(socket: Socket, role: R) -> Result<Self, BenchError> {
        socket
            .stream
            .set_nonblocking(true)
            .map_err(|source| socket.io_error("setting non-blocking mode", source))?;
        Ok(Self { socket, role, output: Vec::new(), written: 0, is_blocked: false })
    }

    /// Returns the socket, for registration with epoll.
    pub(crate) fn stream(&self) -> &TcpStream {
        &self.socket.stream
    }

    /// Processes the input that arrived during setup.
    pub(crate) fn start(&mut self, now_ns: u64, measurements: &mut Measurements) -> Result<(), BenchError> {
        let input = std::mem::take(&mut self.socket.input);
        self.process_input(&input, now_ns, measurements)
    }

    /// Reads from the socket once and processes the bytes. `scratch` is a read buffer shared by all
    /// connections. `clock` is called after the read to get the arrival time.
    pub(crate) fn read(
        &mut self,
        scratch: &mut [u8],
        clock: impl FnOnce() -> u64,
        measurements: &mut Measurements,
    ) -> Result<(), BenchError> {
        let held = self.socket.input.len();
        let Some((start, rest)) = scratch.split_at_mut_checked(held).filter(|(_, rest)| !rest.is_empty())
        else {
            return Err(BenchError::protocol(&self.socket.address, "a frame exceeds the negotiated size"));
        };
        start.copy_from_slice(&self.socket.input);
        let count = match self.socket.stream.read(rest) {
            Ok(0) => return Err(self.socket.io_error("reading", ErrorKind::UnexpectedEof.into())),
            Ok(count) => count,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                return Ok(());
            }
            Err(error) => return Err(self.socket.io_error("reading", error)),
        };
        self.socket.input.clear();
        let bytes = scratch.get(..held + count).unwrap_or_default();
        self.process_input(bytes, clock(), measurements)
    }

    fn process_input(
        &mut self,
        bytes: &[u8],
        now_ns: u64,
        measurements: &mut Measurements,
    ) -> Result<(), BenchError> {
        let used =
            self.role.process_input(bytes, &self.socket.address, now_ns, &mut self.output, measurements)?;
        self.socket.input.extend_from_slice(bytes.get(used..).unwrap_or_default());
        Ok(())
    }

    /// Flushes pending output, and then lets the producer publish more.
    pub(crate) fn drive(
        &mut self,
        now_ns: u64,
        measurements: &mut Measurements,
    ) -> Result<Readiness, BenchError> {
        self.flush()?;
        if self.is_blocked {
            return Ok(Readiness::Blocked);
        }
        let filled = match self.role.producer_mut() {
            Some(producer) => producer.fill(now_ns, &mut self.output, measurements),
            None => return Ok(Readiness::Idle),
        };
        self.flush()?;
        Ok(match (self.is_blocked, filled) {
            (true, _) => Readiness::Blocked,
            (false, FillOutcome::Chunk) => Readiness::Ready,
            (false, FillOutcome::All) => Readiness::Idle,
        })
    }

    fn flush(&mut self) -> Result<(), BenchError> {
        while let Some(rest) = self.output.get(self.written..).filter(|rest| !rest.is_empty()) {
            match self.socket.stream.write(rest) {
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.is_blocked = true;
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.socket.io_error("writing", error)),
            }
        }
        self.output.clear();
        self.written = 0;
        self.is_blocked = false;
        Ok(())
    }

    /// Whether all output has been written.
    pub(crate) fn is_flushed(&self) -> bool {
        self.output.is_empty()
    }

    /// Appends acknowledgements that were held back to be combined with later ones.
    pub(crate) fn flush_acks(&mut self) {
        self.role.flush_acks(&mut self.output);
    }

    /// Appends a heartbeat if one is due.
    pub(crate) fn keep_alive(&mut self, now_ns: u64) {
        self.role.keep_alive(now_ns, &mut self.output);
    }

    /// Sends the remaining output and closes the connection.
    pub(crate) fn end<D: Protocol<Role = R>>(mut self) -> Result<(), BenchError> {
        self.flush_acks();
        let rest = self.output.split_off(self.written);
        self.socket
            .stream
            .set_nonblocking(false)
            .map_err(|source| self.socket.io_error("closing", source))?;
        self.socket.send(&rest)?;
        D::end(self.socket)
    }
}
