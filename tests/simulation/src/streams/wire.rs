//! A small stream protocol client. It reports a malformed or unexpected frame as [`io::ErrorKind::InvalidData`].

use std::collections::VecDeque;
use std::io;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Duration, Instant, timeout, timeout_at};
use warren_rpc::network::Wire;

use super::invalid;
use crate::network::Host;

/// The heartbeat interval in seconds. A client must tolerate silence for longer than its group takes to replace it.
const HEARTBEAT_S: u32 = 4;
/// A client detects that its node has restarted after a power failure only when it sends something.
const SEND_INTERVAL: Duration = Duration::from_millis(900);
const READ_TIMEOUT: Duration = Duration::from_secs(2 * HEARTBEAT_S as u64);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
const RESPONSE_FLAG: u16 = 0x8000;
/// The first byte of an uncompressed sub-entry batch.
pub(super) const BATCH: u8 = 0x80;

pub(super) mod key {
    pub(in crate::streams) const DECLARE_PUBLISHER: u16 = 1;
    pub(in crate::streams) const PUBLISH: u16 = 2;
    pub(in crate::streams) const PUBLISH_CONFIRM: u16 = 3;
    pub(in crate::streams) const PUBLISH_ERROR: u16 = 4;
    pub(in crate::streams) const QUERY_SEQUENCE: u16 = 5;
    pub(in crate::streams) const SUBSCRIBE: u16 = 7;
    pub(in crate::streams) const DELIVER: u16 = 8;
    pub(in crate::streams) const CREDIT: u16 = 9;
    pub(in crate::streams) const STORE_OFFSET: u16 = 10;
    pub(in crate::streams) const QUERY_OFFSET: u16 = 11;
    pub(in crate::streams) const UNSUBSCRIBE: u16 = 12;
    pub(in crate::streams) const CREATE: u16 = 13;
    pub(super) const SASL_HANDSHAKE: u16 = 18;
    pub(super) const SASL_AUTHENTICATE: u16 = 19;
    pub(super) const TUNE: u16 = 20;
    pub(super) const OPEN: u16 = 21;
    pub(super) const CLOSE: u16 = 22;
    pub(super) const HEARTBEAT: u16 = 23;
    pub(in crate::streams) const CONSUMER_UPDATE: u16 = 26;
    pub(in crate::streams) const STREAM_STATS: u16 = 28;
}

pub(super) mod code {
    pub(in crate::streams) const OK: u16 = 1;
    pub(in crate::streams) const STREAM_EXISTS: u16 = 5;
    pub(super) const NOT_AVAILABLE: u16 = 6;
    pub(in crate::streams) const PRECONDITION_FAILED: u16 = 17;
    pub(in crate::streams) const NO_OFFSET: u16 = 19;
}

/// A builder for a frame that the client sends.
#[derive(Clone)]
pub(super) struct Request {
    key: u16,
    fields: Vec<u8>,
}

impl Request {
    /// Starts a command that has no response.
    pub(super) fn new(key: u16) -> Self {
        Self { key, fields: Vec::new() }
    }

    /// Starts a request. Only one is in flight at a time, so its key can serve as the correlation id.
    pub(super) fn call(key: u16) -> Self {
        Self::new(key).u32(key.into())
    }

    /// Starts the successful response to a request from the server.
    pub(super) fn response(key: u16, correlation_id: u32) -> Self {
        Self::new(key | RESPONSE_FLAG).u32(correlation_id).u16(code::OK)
    }

    pub(super) fn raw(mut self, bytes: &[u8]) -> Self {
        self.fields.extend_from_slice(bytes);
        self
    }

    pub(super) fn u8(self, value: u8) -> Self {
        self.raw(&[value])
    }

    pub(super) fn u16(self, value: u16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(super) fn u32(self, value: u32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(super) fn u64(self, value: u64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub(super) fn string(self, text: &str) -> Self {
        self.u16(text.len() as u16).raw(text.as_bytes())
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Self {
        self.u32(bytes.len() as u32).raw(bytes)
    }

    pub(super) fn properties(self, pairs: &[(&str, &str)]) -> Self {
        pairs.iter().fold(self.u32(pairs.len() as u32), |this, (key, value)| this.string(key).string(value))
    }
}

/// A frame from the server, from which the fields are read in order.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) key: u16,
    rest: Bytes,
}

/// A delivered chunk, with its batches unpacked.
pub(super) struct Chunk {
    pub(super) offset: u64,
    pub(super) time_ms: u64,
    /// The size of the encoded entries.
    pub(super) bytes: u64,
    pub(super) messages: Vec<Bytes>,
}

impl Frame {
    pub(super) fn take(&mut self, count: u64) -> io::Result<Bytes> {
        if (self.rest.len() as u64) < count {
            return Err(invalid(format!("frame {:#x} is truncated", self.key)));
        }
        Ok(self.rest.split_to(count as usize))
    }

    /// Reads an unsigned integer of `bytes` bytes.
    pub(super) fn number(&mut self, bytes: u64) -> io::Result<u64> {
        Ok(self.take(bytes)?.get_uint(bytes as usize))
    }

    /// Reads a field that has a length prefix of `prefix_bytes` bytes.
    pub(super) fn sized(&mut self, prefix_bytes: u64) -> io::Result<Bytes> {
        let length = self.number(prefix_bytes)?;
        self.take(length)
    }

    /// Reads a chunk, and verifies its checksum and counts.
    pub(super) fn chunk(&mut self) -> io::Result<Chunk> {
        let (magic, entries, records) = (self.number(2)?, self.number(2)?, self.number(4)?);
        let (time_ms, _epoch, offset) = (self.number(8)?, self.number(8)?, self.number(8)?);
        let (crc, bytes, _trailer) = (self.number(4)?, self.number(4)?, self.take(8)?);
        if magic != 0x5000 || bytes != self.rest.len() as u64 || crc != u64::from(crc32fast::hash(&self.rest))
        {
            return Err(invalid(format!("the chunk at offset {offset} has a wrong type, length or CRC")));
        }
        let mut messages = Vec::new();
        for _ in 0..entries {
            let mut count = 1;
            if self.rest.first() == Some(&BATCH) {
                (_, count, _) = (self.take(1)?, self.number(2)?, self.take(8)?);
            }
            for _ in 0..count {
                messages.push(self.sized(4)?);
            }
        }
        if records == 0 || records != messages.len() as u64 || !self.rest.is_empty() {
            return Err(invalid(format!("the chunk at offset {offset} has wrong counts")));
        }
        Ok(Chunk { offset, time_ms, bytes, messages })
    }

    pub(super) fn unexpected(&self) -> io::Error {
        invalid(format!("unexpected frame {:#x}: {:x}", self.key, self.rest.slice(..self.rest.len().min(32))))
    }
}

pub(super) struct Client {
    pub(super) host: Host,
    stream: Box<dyn Wire>,
    input: BytesMut,
    /// Frames that arrived while the client waited for a response.
    deferred: VecDeque<Frame>,
    last_read: Instant,
    last_write: Instant,
}

impl Client {
    /// Logs in and opens the default virtual host.
    pub(super) async fn open(stream: Box<dyn Wire>, host: Host) -> io::Result<Self> {
        let (now, input) = (Instant::now(), BytesMut::new());
        let mut this =
            Self { host, stream, input, deferred: VecDeque::new(), last_read: now, last_write: now };
        this.call(Request::call(key::SASL_HANDSHAKE), &[code::OK]).await?;
        let login = Request::call(key::SASL_AUTHENTICATE).string("PLAIN").bytes(b"\0guest\0guest");
        this.call(login, &[code::OK]).await?;
        let tune = this.next(now + READ_TIMEOUT).await?.ok_or(io::ErrorKind::TimedOut)?;
        if tune.key != key::TUNE {
            return Err(tune.unexpected());
        }
        this.send(Request::new(key::TUNE).u32(1 << 20).u32(HEARTBEAT_S)).await?;
        this.call(Request::call(key::OPEN).string("/"), &[code::OK]).await?;
        Ok(this)
    }

    pub(super) async fn send(&mut self, request: Request) -> io::Result<()> {
        let head = Request::new(0).u32(4 + request.fields.len() as u32).u16(request.key).u16(1);
        self.last_write = Instant::now();
        self.stream.write_all(&head.raw(&request.fields).fields).await
    }

    /// Sends a request, and returns the response's code and its other fields. Apart from "not available", a code
    /// that is not `expected` is a protocol violation.
    pub(super) async fn call(&mut self, request: Request, expected: &[u16]) -> io::Result<(u16, Frame)> {
        let key = request.key;
        self.send(request).await?;
        loop {
            let Some(mut frame) = self.read(Instant::now() + READ_TIMEOUT).await? else { continue };
            if frame.key != key | RESPONSE_FLAG {
                self.deferred.push_back(frame);
                continue;
            }
            return match (frame.number(4)?, frame.number(2)? as u16) {
                (id, _) if id != u64::from(key) => {
                    Err(invalid(format!("command {key} has a wrong correlation id")))
                }
                (_, code) if expected.contains(&code) => Ok((code, frame)),
                (_, code::NOT_AVAILABLE) => {
                    Err(io::Error::other(format!("command {key}: stream not available")))
                }
                (_, code) => {
                    Err(invalid(format!("command {key} failed with code {code} on node {}", self.host)))
                }
            };
        }
    }

    /// Returns the next frame other than a heartbeat, or `None` at `deadline`.
    pub(super) async fn next(&mut self, deadline: Instant) -> io::Result<Option<Frame>> {
        match self.deferred.pop_front() {
            Some(frame) => Ok(Some(frame)),
            None => self.read(deadline).await,
        }
    }

    pub(super) fn discard_deferred(&mut self) {
        self.deferred.clear();
    }

    pub(super) async fn close(mut self) {
        let close = Request::call(key::CLOSE).u16(code::OK).string("done");
        drop(timeout(CLOSE_TIMEOUT, self.call(close, &[code::OK])).await);
    }

    async fn read(&mut self, deadline: Instant) -> io::Result<Option<Frame>> {
        loop {
            if self.last_write.elapsed() >= SEND_INTERVAL {
                self.send(Request::new(key::HEARTBEAT)).await?;
            }
            match self.buffered_frame()? {
                Some(frame) if frame.key == key::HEARTBEAT => continue,
                Some(mut frame) if frame.key == key::CLOSE => {
                    let (id, code, reason) = (frame.number(4)?, frame.number(2)?, frame.sized(2)?);
                    self.send(Request::response(key::CLOSE, id as u32)).await?;
                    return Err(io::Error::other(format!("closed with code {code}: {reason:?}")));
                }
                Some(frame) => return Ok(Some(frame)),
                None => {}
            }
            let wake_at = deadline.min(self.last_write + SEND_INTERVAL);
            match timeout_at(wake_at, self.stream.read_buf(&mut self.input)).await {
                Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(Ok(_)) => self.last_read = Instant::now(),
                Ok(Err(error)) => return Err(error),
                Err(_) if self.last_read.elapsed() >= READ_TIMEOUT => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                Err(_) if wake_at == deadline => return Ok(None),
                Err(_) => {}
            }
        }
    }

    fn buffered_frame(&mut self) -> io::Result<Option<Frame>> {
        let size = self.input.first_chunk().map(|size| 4 + u32::from_be_bytes(*size) as usize);
        let Some(size) = size.filter(|size| *size <= self.input.len()) else { return Ok(None) };
        let mut frame = Frame { key: 0, rest: self.input.split_to(size).freeze().slice(4..) };
        frame.key = frame.number(2)? as u16;
        if frame.number(2)? == 1 { Ok(Some(frame)) } else { Err(frame.unexpected()) }
    }
}
