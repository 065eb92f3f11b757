//! A blocking stream protocol connection: the handshake, and the requests that set up a run.

use std::io::{self, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use bytes::BufMut as _;

use super::input::{Entries, Input};
use super::wire::{self, Fields, Metadata, put_map, put_string};
use crate::clock::{SECOND_NS, monotonic_ns};
use crate::error::BenchError;
use crate::socket::{self, RESPONSE_TIMEOUT_S, is_retryable};
use crate::uri::BrokerUri;

/// How long to retry while a stream has no leader, or a node has no replica of it yet.
const AVAILABILITY_TIMEOUT_NS: u64 = 15 * SECOND_NS;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Where a subscription starts. The values are the protocol's offset types.
#[derive(Clone, Copy, Debug)]
pub(super) enum Start {
    First = 1,
    Next = 3,
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) socket: TcpStream,
    pub(super) address: String,
    pub(super) input: Input,
    /// The broker's maximum frame size in bytes; 0 means unlimited.
    pub(super) frame_max: u32,
    correlation_id: u32,
}

impl Client {
    /// Connects, logs in and opens the vhost. Heartbeats are disabled.
    pub(super) fn open(uri: &BrokerUri, entries: Entries) -> Result<Self, BenchError> {
        let (socket, address, input) = (socket::connect(uri)?, uri.address(), Input::new(entries));
        let mut client = Self { socket, address, input, frame_max: 0, correlation_id: 0 };
        let properties = [("product".to_owned(), "warren bench".to_owned())];
        client.call(wire::PEER_PROPERTIES, "PeerProperties", |fields| put_map(fields, &properties))?;
        client.call(wire::SASL_HANDSHAKE, "SaslHandshake", |_| {})?;
        client.call(wire::SASL_AUTHENTICATE, "SaslAuthenticate", |fields| {
            let login = format!("\0{}\0{}", uri.user, uri.password);
            put_string(fields, "PLAIN");
            fields.put_u32(login.len() as u32);
            fields.put_slice(login.as_bytes());
        })?;
        let tune = client.receive(wire::TUNE, "SaslAuthenticate")?;
        client.frame_max = Fields(&tune).u32().ok_or_else(|| truncated(&client.address))?;
        client.send(&wire::frame(wire::TUNE | wire::RESPONSE, |fields| {
            fields.put_u32(client.frame_max);
            fields.put_u32(0);
        }))?;
        client.call(wire::OPEN, "Open", |fields| put_string(fields, &uri.vhost))?;
        Ok(client)
    }

    pub(super) fn create(&mut self, stream: &str, arguments: &[(String, String)]) -> Result<(), BenchError> {
        let fill = |fields: &mut Vec<u8>| {
            put_string(fields, stream);
            put_map(fields, arguments);
        };
        self.call(wire::CREATE, "Create", fill).map(drop)
    }

    /// Deletes the stream if it exists.
    pub(super) fn delete(&mut self, stream: &str) -> Result<(), BenchError> {
        match self.call(wire::DELETE, "Delete", |fields| put_string(fields, stream)) {
            Err(BenchError::Rejected { code: wire::NO_SUCH_STREAM, .. }) => Ok(()),
            result => result.map(drop),
        }
    }

    pub(super) fn exists(&mut self, stream: &str) -> Result<bool, BenchError> {
        Ok(self.metadata(stream)?.code != wire::NO_SUCH_STREAM)
    }

    /// Returns the stream's leader and replicas, once it has a leader.
    pub(super) fn locate(&mut self, stream: &str) -> Result<Metadata, BenchError> {
        self.retry(|client| {
            let metadata = client.metadata(stream)?;
            match (metadata.code, &metadata.leader) {
                (wire::OK, Some(_)) => Ok(metadata),
                (wire::OK, None) => Err(rejected(&client.address, "Metadata", wire::STREAM_NOT_AVAILABLE)),
                (code, _) => Err(rejected(&client.address, "Metadata", code)),
            }
        })
    }

    /// Returns an offset in the last committed chunk, or `None` if the stream is empty.
    pub(super) fn last_offset(&mut self, stream: &str) -> Result<Option<u64>, BenchError> {
        let response = self.call(wire::STREAM_STATS, "StreamStats", |fields| put_string(fields, stream))?;
        let parse = |mut fields: Fields<'_>| {
            let mut last = -1;
            for _ in 0..fields.u32()? {
                let (name, value) = (fields.string()?, fields.u64()?.cast_signed());
                // RabbitMQ reports the offset only since 4.3.
                if matches!(name, "committed_offset" | "committed_chunk_id") {
                    last = last.max(value);
                }
            }
            Some(u64::try_from(last).ok())
        };
        parse(Fields(&response)).ok_or_else(|| truncated(&self.address))
    }

    /// Declares an unnamed publisher, whose messages are not deduplicated.
    pub(super) fn declare_publisher(&mut self, stream: &str) -> Result<(), BenchError> {
        let fill = |fields: &mut Vec<u8>| {
            fields.put_u8(wire::ID);
            put_string(fields, "");
            put_string(fields, stream);
        };
        self.retry(|client| client.call(wire::DECLARE_PUBLISHER, "DeclarePublisher", fill)).map(drop)
    }

    pub(super) fn subscribe(&mut self, stream: &str, start: Start, credit: u16) -> Result<(), BenchError> {
        let fill = |fields: &mut Vec<u8>| {
            fields.put_u8(wire::ID);
            put_string(fields, stream);
            fields.put_u16(start as u16);
            fields.put_u16(credit);
            put_map(fields, &[]);
        };
        self.retry(|client| client.call(wire::SUBSCRIBE, "Subscribe", fill)).map(drop)
    }

    pub(super) fn close(mut self) -> Result<(), BenchError> {
        let fill = |fields: &mut Vec<u8>| {
            fields.put_u16(wire::OK);
            put_string(fields, "OK");
        };
        self.call(wire::CLOSE, "Close", fill).map(drop)
    }

    pub(super) fn send(&self, frame: &[u8]) -> Result<(), BenchError> {
        (&self.socket).write_all(frame).map_err(|source| self.io_error("writing", source))
    }

    /// Reads from the socket once. Returns the number of bytes, which is 0 if the read timed out.
    pub(super) fn read(&mut self) -> Result<usize, BenchError> {
        match self.input.read_from(&self.socket) {
            Err(error) if is_retryable(error.kind()) => Ok(0),
            result => result.map_err(|source| self.io_error("reading", source)),
        }
    }

    pub(super) fn io_error(&self, operation: &'static str, source: io::Error) -> BenchError {
        BenchError::Io { address: self.address.clone(), operation, source }
    }

    fn metadata(&mut self, stream: &str) -> Result<Metadata, BenchError> {
        let response = self.request(wire::METADATA, "Metadata", |fields| {
            fields.put_u32(1);
            put_string(fields, stream);
        })?;
        Metadata::parse(Fields(&response)).ok_or_else(|| truncated(&self.address))
    }

    /// Repeats `attempt` while the node reports that the stream is missing or unavailable, as it may shortly
    /// after another node has created the stream.
    fn retry<T>(&mut self, attempt: impl Fn(&mut Self) -> Result<T, BenchError>) -> Result<T, BenchError> {
        let deadline_ns = monotonic_ns() + AVAILABILITY_TIMEOUT_NS;
        loop {
            match attempt(self) {
                Err(BenchError::Rejected {
                    code: wire::NO_SUCH_STREAM | wire::STREAM_NOT_AVAILABLE, ..
                }) if monotonic_ns() < deadline_ns => thread::sleep(RETRY_INTERVAL),
                result => return result,
            }
        }
    }

    /// Sends a request, checks the response code and returns the fields that follow it.
    fn call(
        &mut self,
        key: u16,
        name: &'static str,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Vec<u8>, BenchError> {
        let response = self.request(key, name, fill)?;
        let mut fields = Fields(&response);
        match fields.u16().ok_or_else(|| truncated(&self.address))? {
            wire::OK => Ok(fields.0.to_vec()),
            code => Err(rejected(&self.address, name, code)),
        }
    }

    /// Sends a request and returns the fields that follow the correlation ID of its response.
    fn request(
        &mut self,
        key: u16,
        name: &'static str,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Vec<u8>, BenchError> {
        self.correlation_id += 1;
        self.send(&wire::frame(key, |fields| {
            fields.put_u32(self.correlation_id);
            fill(fields);
        }))?;
        let response = self.receive(key | wire::RESPONSE, name)?;
        let mut fields = Fields(&response);
        if fields.u32() != Some(self.correlation_id) {
            return Err(BenchError::protocol(&self.address, "a response has the wrong correlation ID"));
        }
        Ok(fields.0.to_vec())
    }

    /// Waits for a frame with the key `wanted`, and returns its fields.
    fn receive(&mut self, wanted: u16, request: &'static str) -> Result<Vec<u8>, BenchError> {
        let deadline_ns = monotonic_ns() + RESPONSE_TIMEOUT_S * SECOND_NS;
        while monotonic_ns() < deadline_ns {
            while let Some((key, fields)) = self.input.next_frame() {
                match key {
                    _ if key == wanted => return Ok(fields.0.to_vec()),
                    // These are still in flight when a run ends early.
                    wire::DELIVER | wire::PUBLISH_CONFIRM => {}
                    _ => on_other_frame(&self.address, key, fields)?,
                }
            }
            self.read()?;
        }
        Err(BenchError::Timeout { address: self.address.clone(), request, waited_s: RESPONSE_TIMEOUT_S })
    }
}

/// Handles a frame that the caller was not waiting for. Anything but a heartbeat ends the run.
pub(super) fn on_other_frame(address: &str, key: u16, mut fields: Fields<'_>) -> Result<(), BenchError> {
    let mut error = || {
        let (scope, code, text) = match key {
            wire::PUBLISH_ERROR => {
                let _publisher_count_and_publishing_id = fields.bytes(13)?;
                return Some(rejected(address, "Publish", fields.u16()?));
            }
            wire::METADATA_UPDATE => {
                let code = fields.u16()?;
                ("publisher or subscription", code, wire::describe(code))
            }
            wire::CLOSE => {
                let _correlation_id = fields.u32()?;
                ("connection", fields.u16()?, fields.string()?)
            }
            _ => return Some(BenchError::protocol(address, &format!("unexpected frame {key:#06x}"))),
        };
        Some(BenchError::Refused { address: address.to_owned(), scope, code, text: text.to_owned() })
    };
    if key == wire::HEARTBEAT { Ok(()) } else { Err(error().unwrap_or_else(|| truncated(address))) }
}

pub(super) fn truncated(address: &str) -> BenchError {
    BenchError::protocol(address, "a frame is truncated")
}

pub(super) fn rejected(address: &str, request: &'static str, code: u16) -> BenchError {
    let (address, text) = (address.to_owned(), wire::describe(code));
    if wire::is_access_refused(code) {
        BenchError::Denied { address, request, code, text }
    } else {
        BenchError::Rejected { address, request: request.to_owned(), code, text: text.to_owned() }
    }
}
